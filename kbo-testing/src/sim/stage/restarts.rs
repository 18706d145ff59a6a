//! Restarts of a node's machine or engine.

use std::sync::Arc;
use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::ports::clock::Clock;

use super::{NATURE, Stage};

impl Stage {
    /// All processes on the node die. Its container restarts according to its restart policy.
    pub(super) fn reboot(self: &Arc<Self>, node: &NodeName, time: Duration) {
        self.meddle(node, "its machine has rebooted");
        let until = self.clock().elapsed() + time;
        self.away(node, until);
        if let Some(premises) = self.premises.lock().get_mut(node) {
            premises.off_until = premises.off_until.max(until);
        }
        self.tasks.kill(self.group_of(node));
        self.each_wire(node, |wire| wire.mute(self));
        self.cluster.with(node.as_str(), |node| {
            (node.is_kept_in_memory, node.has_rebooted) = (false, true)
        });
        self.engine_restarts(node, time);
    }

    /// The engine stops its containers, and starts them after this time as their restart policies say.
    pub(super) fn engine_restarts(self: &Arc<Self>, node: &NodeName, time: Duration) {
        self.cluster.engine_stops(node.as_str());
        let (stage, node, clock) = (Arc::clone(self), node.clone(), self.clock());
        self.tasks.spawn(NATURE, async move {
            clock.sleep(time).await;
            // A later reboot is under way, and starts the containers at its own end.
            if stage.premises.lock()[&node].off_until > clock.elapsed() {
                return;
            }
            stage.meddle(&node, "its engine has started it");
            // Nobody intends the end of what has been started in between, either.
            stage.cluster.engine_stops(node.as_str());
            stage.cluster.engine_restarts(node.as_str());
        });
    }
}
