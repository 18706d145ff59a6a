//! The window of a run without faults is as long as its nodes take to stop and to boot, and hardly longer.

use std::collections::BTreeMap;
use std::time::Duration;

use super::stage::Stage;
use kbo_core::ids::NodeName;

/// Time that kbo may add for each node: for its polls, for a broker to get in sync, and for a swap in mount points.
const OWN: Duration = Duration::from_secs(5);

/// The nodes that run before a command, and how often each has been started.
pub(super) struct Running(BTreeMap<NodeName, u32>);

impl Running {
    pub(super) fn now(stage: &Stage) -> Self {
        let world = stage.cluster.world();
        let up = world.nodes.iter().filter(|(_, node)| node.container.is_up());
        Self(up.map(|(name, node)| (name.clone(), node.starts)).collect())
    }

    /// Checks the time from the first of these nodes that went down to the last that listened again, by the nodes' own
    /// records.
    pub(super) fn were_back_in_time(&self, stage: &Stage) -> Result<(), String> {
        let world = stage.cluster.world();
        let nodes = self.0.iter().map(|(name, starts)| (&world.nodes[name], *starts));
        // Nodes record only their last stop, and a companion stays down through both of a restore that is undone.
        let is_undone = nodes.clone().any(|(node, starts)| node.starts > starts + 1);
        let nodes = nodes.filter(|(node, _)| node.is_kafka() || !is_undone);
        let (mut from, mut to, mut bound) = (Duration::MAX, Duration::ZERO, Duration::ZERO);
        for (node, _) in nodes.filter(|(node, starts)| node.starts > *starts) {
            from = from.min(node.ended_at.saturating_sub(node.stop_takes));
            to = to.max(node.started_at + node.boots_in);
            bound += node.stop_takes + node.boots_in + OWN;
        }
        match to.saturating_sub(from) {
            window if window > bound => Err(format!(
                "without any faults, the window took {} s instead of at most {} s",
                window.as_secs(),
                bound.as_secs()
            )),
            _ => Ok(()),
        }
    }
}
