//! Members of a dead run that the configuration no longer names. A recovery cannot undo anything there.

use std::time::Duration;

use super::Undo;
use crate::ids::NodeName;
use crate::run::undo::{forgotten, left_swapped, unconfigured};

/// Kafka lists a broker that has died until its session ends, by default for 9 s.
const UNTIL_FENCED: Duration = Duration::from_secs(15);

impl Undo<'_> {
    /// Whether the others may go back without them. Reports why not, or what is left on them.
    pub(super) async fn may_leave_removed(&self) -> bool {
        let (entries, cluster) = (self.run.entries().all().clone(), &self.o.cluster);
        let unconfigured = unconfigured(&entries, cluster);
        for name in &unconfigured {
            let message =
                format!("the run has replaced the data of {name}, and the configuration no longer names them");
            let hint = format!("name them again in kbo.toml, or without one run `kbo recover --with-data {name}`");
            self.run.add_failure("undo the run", Some(name), message, Some(hint));
        }
        let swapped = left_swapped(&entries, cluster);
        let running = self.still_running(&swapped).await;
        for name in &running {
            // It would be the only replica in sync while the others go back, and they would cut their logs to match it.
            let message = format!("{name} is no longer in kbo.toml, but still runs, perhaps on restored partitions");
            let hint = format!("stop {name} or name it again in kbo.toml, then run `kbo recover`");
            self.run.add_failure("undo the run", Some(name), message, Some(hint));
        }
        if !unconfigured.is_empty() || !running.is_empty() {
            return false;
        }
        let run = self.run.id();
        for name in &swapped {
            self.run.attend(format!(
                "{name} was changed by run {run} and is no longer in kbo.toml: it may hold restored data that the others lack; \
                 see that it is down, and never start it on its log dirs"
            ));
        }
        for name in forgotten(&entries, cluster)
            .iter()
            .filter(|name| !swapped.contains(name))
        {
            self.run.attend(format!(
                "{name} was stopped by run {run} and is no longer in kbo.toml: it may be down, and kbo does not start it"
            ));
        }
        true
    }

    /// Those of these brokers that Kafka lists as alive. Only a restore of topics has recorded their ids.
    async fn still_running<'n>(&self, brokers: &'n [NodeName]) -> Vec<&'n NodeName> {
        let id = |name| self.run.plan.topics.as_ref()?.brokers.get(name);
        let mut running: Vec<&NodeName> = brokers.iter().filter(|name| id(*name).is_some()).collect();
        let (others, from) = (
            self.o.cluster.select(|node| node.role.is_broker()),
            self.o.clock.monotonic(),
        );
        while !running.is_empty() {
            let listed = self.o.registered(&others).await.unwrap_or_default();
            running.retain(|name| listed.iter().any(|one| Some(&one.id) == id(*name) && !one.fenced));
            if running.is_empty() || self.o.elapsed(from) > UNTIL_FENCED {
                break;
            }
            self.o.clock.sleep(Duration::from_secs(1)).await;
        }
        running
    }
}
