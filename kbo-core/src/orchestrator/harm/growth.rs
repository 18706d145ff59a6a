//! Names the topics that have grown since a restore started the companions. One that writes sample records at each start writes them twice.

use std::time::Duration;

use futures_util::future::join_all;

use super::Harm;
use super::baseline::LOOK;
use crate::ids::NodeName;
use crate::plan::Check;
use crate::ports::node::{Probe, ProbeRequest};
use crate::served::Ends;
use crate::text::some_of;

/// How long a companion without a test of its readiness is watched at most. It is still starting while it keeps a processor busy.
const WATCH: Duration = Duration::from_secs(15);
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
        let grown = loop {
            let grown = self
                .ends_now()
                .await
                .map(|now| now.grown_since(&before))
                .unwrap_or_default();
            if !grown.is_empty() || !is_busy || self.o.elapsed(from) >= WATCH || self.o.cancel.is_asked() {
                break grown;
            }
            self.o.clock.sleep(INTERVAL).await;
            let earlier = std::mem::replace(&mut worked, self.work().await);
            let has_worked =
                |(then, now): (&Option<Duration>, &Option<Duration>)| then.is_some_and(|then| *now > Some(then + BUSY));
            is_busy = earlier.iter().zip(&worked).any(has_worked);
        };
        if !grown.is_empty() {
            let started = self.plan.companions.iter().filter(|name| self.plan.starts(name));
            self.run.warn(format!(
                "topics have grown since {} started: {}; if a companion writes sample records at each start, they are there twice now, and the label kbo.companion=false leaves it alone (with a kbo.toml: take out its [[companion]])",
                some_of(&Vec::from_iter(started.map(NodeName::to_string))),
                some_of(&grown)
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
