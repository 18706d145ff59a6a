//! Findings about data that nodes keep from earlier restores. They should surprise nobody, and a further restore tells
//! what happens to them.

use super::{Judge, Purpose};
use crate::restore::replaced::Kept;

impl Judge<'_> {
    pub(super) fn replaced(&mut self) {
        let facts = self.input.facts.iter();
        let facts = facts.filter_map(|(name, facts)| Some((name, facts.as_ref().ok()?)));
        let facts: Vec<_> = facts.collect();
        for (name, error) in Kept::unknown(facts.iter().copied()) {
            let text = format!("cannot tell whether {name} keeps data replaced by earlier restores: {error}");
            let hint = "make the directory that holds it readable for the user of kbo's agent";
            let Some(node) = self.input.cluster.member(name) else {
                continue;
            };
            match self.input.purpose {
                Purpose::Restore { .. } | Purpose::Format => self.refuse(node, text).advise(hint),
                _ => self.warn(node, text).advise(hint),
            }
        }
        for kept in Kept::of(self.input.cluster, facts) {
            let until = match kept.until_ready {
                true => "until all these nodes have been ready on the new data",
                false => "until they are discarded",
            };
            let text = format!("{kept} are kept since {:.0}, {until}", kept.since);
            let hint = kept.commands();
            match self.input.purpose {
                Purpose::Restore { .. } => {
                    let then = match kept.until_ready {
                        true => {
                            "they stay in addition to the data that this restore replaces, and are removed once all nodes have been ready"
                        }
                        false => "they stay in addition to the data that this restore replaces",
                    };
                    self.warn(None, format!("{text}; {then}")).advise(hint);
                }
                _ => self.note(None, format!("{text} ({hint})")),
            }
        }
    }
}
