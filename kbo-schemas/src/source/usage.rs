//! Which schemas the records of some topics name.

use std::collections::{BTreeMap, BTreeSet};

use kbo_kafka::files::records::Record;

use crate::frame::{Frame, SchemaName, Side};

/// Names for the keys or the values of one topic. Beyond that the highest ids go: random bytes give those, and registries count from one.
const MOST_NAMES: usize = 10_000;
/// Ids from here on are more likely random bytes.
const UNLIKELY: i32 = 1 << 24;

#[derive(Default)]
pub struct Usage(BTreeMap<String, [Tally; 2]>);

#[derive(Default)]
struct Tally {
    names: BTreeSet<SchemaName>,
    payloads: u64,
    /// Those that very likely name a schema.
    framed: u64,
}

impl Tally {
    fn looks_framed(&self) -> bool {
        self.framed * 100 > self.payloads
    }
}

fn is_likely(name: SchemaName) -> bool {
    !matches!(name, SchemaName::Id(UNLIKELY..))
}

impl Usage {
    /// Takes the records of a topic.
    pub fn of(&mut self, topic: &str) -> impl FnMut(&Record<'_>) + use<'_> {
        let tallies = self.0.entry(topic.to_owned()).or_default();
        move |record| {
            for (side, tally) in Side::BOTH.into_iter().zip(&mut *tallies) {
                tally.payloads += u64::from(side.of(record).is_some());
                if let Some(frame) = Frame::of(record, side) {
                    tally.framed += u64::from(is_likely(frame.name) && !frame.may_be_a_number());
                    if tally.names.insert(frame.name) && tally.names.len() > MOST_NAMES {
                        tally.names.pop_last();
                    }
                }
            }
        }
    }

    /// The topics whose records look as if they named schemas.
    pub fn framed_topics(&self) -> Vec<String> {
        let framed = self
            .0
            .iter()
            .filter(|(_, tallies)| tallies.iter().any(Tally::looks_framed));
        framed.map(|(topic, _)| topic.clone()).collect()
    }

    /// All that may be named.
    pub(super) fn names(&self) -> BTreeSet<SchemaName> {
        self.0
            .values()
            .flatten()
            .flat_map(|tally| &tally.names)
            .copied()
            .collect()
    }

    pub(super) fn likely_names(&self) -> BTreeSet<SchemaName> {
        let framed = self.0.values().flatten().filter(|tally| tally.looks_framed());
        framed
            .flat_map(|tally| &tally.names)
            .copied()
            .filter(|name| is_likely(*name))
            .collect()
    }
}
