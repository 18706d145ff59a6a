//! Names the topics that have grown since a restore started the companions. One that writes sample records at each start writes them twice.
//!
//! The changelog and repartition topics of Kafka Streams are left out, and so are topics whose names begin with `_`.

use std::time::Duration;

use futures_util::future::join_all;

use super::Harm;
use super::baseline::LOOK;
use crate::ids::NodeName;
use crate::plan::Check;
use crate::ports::node::{Probe, ProbeRequest};
use crate::restore::served::Ends;
use crate::text::some_of;

/// How long a companion without a test of its readiness is watched at most. It is still starting while it keeps a processor busy.
const WATCH: Duration = Duration::from_secs(15);
/// Once a topic has changed, further ones are waited for this long. An application may write for ever.
const NEXT_TOPIC: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(500);
/// The processor time in one interval from which on it counts as busy.
const BUSY: Duration = Duration::from_millis(50);

impl Harm<'_> {
    async fn ends_now(&self) -> Option<Ends> {
        let mut brokers = self.run.up();
        brokers.retain(|node| node.role.is_broker());
        let partitions = self.o.within(LOOK, self.o.partitions_now(&brokers)).await??;
        let (ends, doubt) = self.o.ends(&brokers, partitions.iter()).await;
        doubt.is_none().then_some(ends)
    }

    /// Before a companion starts.
    pub(crate) async fn note_ends(&self) {
        let is_first = self.state().before_companions.is_none();
        if is_first && Check::TopicsGrown.is_due(self.plan) {
            let ends = self.ends_now().await;
            self.state().before_companions = Some(ends);
        }
    }

    pub(crate) async fn name_grown_topics(&self) {
        let Some(before) = self.state().before_companions.take().flatten() else {
            return;
        };
        let (from, mut worked) = (self.o.clock.monotonic(), self.work().await);
        let mut is_busy = worked.iter().any(Option::is_some);
        let (mut named, mut named_at) = (0, from);
        let (grown, deleted) = loop {
            let now = self.ends_now().await;
            let changes = now.map(|now| (now.grown_since(&before), now.deleted_since(&before)));
            let (grown, deleted) = changes.unwrap_or_default();
            if grown.len() + deleted.len() > named {
                (named, named_at) = (grown.len() + deleted.len(), self.o.clock.monotonic());
            }
            let is_over = named > 0 && self.o.elapsed(named_at) >= NEXT_TOPIC;
            if is_over || !is_busy || self.o.elapsed(from) >= WATCH || self.o.cancel.is_asked() {
                break (grown, deleted);
            }
            self.o.clock.sleep(INTERVAL).await;
            let earlier = std::mem::replace(&mut worked, self.work().await);
            let has_worked =
                |(then, now): (&Option<Duration>, &Option<Duration>)| then.is_some_and(|then| *now > Some(then + BUSY));
            is_busy = earlier.iter().zip(&worked).any(has_worked);
        };
        let started = self.plan.companions.iter().filter(|name| self.plan.starts(name));
        let listed = |names: Vec<&NodeName>| some_of(&Vec::from_iter(names.into_iter().map(NodeName::to_string)));
        // A Streams application that is left alone keeps its state.
        let suspects = listed(
            started
                .clone()
                .filter(|name| !self.plan.streams.contains_key(*name))
                .collect(),
        );
        let (started, label) = (
            listed(started.collect()),
            "the label kbo.companion=false leaves it alone (with a kbo.toml: take out its [[companion]])",
        );
        if !grown.is_empty() {
            let mut text = format!("topics have grown since {started} started: {}", some_of(&grown));
            if !suspects.is_empty() {
                text = format!(
                    "{text}; if {suspects} writes sample records at each start, they are there twice now, and {label}"
                );
            }
            self.run.warn(text);
        }
        if !deleted.is_empty() {
            self.run.attend(format!(
                "restored topics have been deleted since {started} started: {}; if a companion does that at each start, {label}",
                some_of(&deleted)
            ));
        }
    }

    /// The processor time of each companion that cannot show that it is ready.
    async fn work(&self) -> Vec<Option<Duration>> {
        let (names, request) = (self.state().unprobed.clone(), &ProbeRequest { asks_for_work: true });
        let asked = names.iter().map(|name| async move {
            match self.o.within(LOOK, self.o.transport(name).ok()?.probe(request)).await? {
                Ok(Probe::HasWorked(time)) => Some(time),
                _ => None,
            }
        });
        join_all(asked.collect::<Vec<_>>()).await
    }
}
