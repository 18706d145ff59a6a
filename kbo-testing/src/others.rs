//! Changes to a container of the fake cluster by others: an operator, or an engine that restarts.

use super::cluster::FakeCluster;
use super::lease::run_container;
use super::state::NodeState;
use kbo_core::ports::node::ContainerState;

impl FakeCluster {
    /// An operator stops a node's container.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn operator_stops(&self, name: &str) {
        let now = self.clock().elapsed();
        self.with(name, |node| {
            if node.container.is_up() {
                node.end(now);
            }
            node.stopped_by_hand = true;
            node.stopped_by_kbo = false;
        });
    }

    /// An operator starts a node's container.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn operator_starts(&self, name: &str) {
        let now = self.clock().elapsed();
        self.with(name, |node| started_by_another(node, now));
    }

    /// An operator removes a node's container.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn operator_removes(&self, name: &str) {
        self.operator_stops(name);
        self.with(name, |node| {
            node.container = ContainerState::Missing;
        });
    }

    /// An operator recreates a node's container without starting it.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn operator_recreates(&self, name: &str) {
        self.operator_removes(name);
        self.with(name, |node| {
            node.container = ContainerState::Stopped;
            node.made += 1;
        });
    }

    /// An operator pauses a node's container, or resumes it. Nothing happens while kbo has it frozen.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn operator_pauses(&self, name: &str, pauses: bool) {
        let now = self.clock().elapsed();
        self.with(name, |node| {
            let is_free = node.stopping.is_none() && !node.is_frozen(now);
            node.container = match (node.container, pauses) {
                (ContainerState::Running, true) if is_free => ContainerState::Paused,
                (ContainerState::Paused, false) => ContainerState::Running,
                (as_it_is, _) => as_it_is,
            };
        });
    }

    /// The engine of a node ends, together with its containers. Nobody intended this, so the run that is working on the
    /// container may start it again.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn engine_stops(&self, name: &str) {
        let now = self.clock().elapsed();
        self.with(name, |node| {
            if node.container.is_up() {
                node.falls(now);
            }
        });
    }

    /// The engine of a node restarts. Its containers end, and their restart policy decides which are started again.
    /// With `unless-stopped`, containers that were stopped through the engine stay down.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn engine_restarts(&self, name: &str) {
        let now = self.clock().elapsed();
        self.with(name, |node| {
            let was_up = node.container.is_up();
            if was_up {
                node.end(now);
            }
            let starts = match node.restart_policy {
                "always" => true,
                "unless-stopped" => !node.stopped_by_hand,
                _ => false,
            };
            if starts {
                started_by_another(node, now);
            } else if was_up {
                node.stopped_by_kbo = false;
            }
        });
    }
}

fn started_by_another(node: &mut NodeState, now: std::time::Duration) {
    if node.container == ContainerState::Stopped {
        run_container(node, now);
        node.stopped_by_kbo = false;
        node.started_by_another = true;
    }
}
