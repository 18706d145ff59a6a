//! The companions of the fake cluster, and what kbo must never do to them.

use std::time::Duration;

use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{ContainerState, Probe};

use super::cluster::{FakeCluster, World};
use super::state::{NodeState, Work};

impl FakeCluster {
    /// The companions that have run on while Kafka's data were exchanged, and so hold a state that Kafka no longer has.
    pub fn stale(&self) -> Vec<NodeName> {
        let world = self.world();
        let stale = world.nodes.iter().filter(|(_, node)| node.is_stale);
        stale.map(|(name, _)| name.clone()).collect()
    }
}

impl NodeState {
    pub(super) fn probe(&self, now: Duration) -> Probe {
        match self.container {
            ContainerState::Running if self.no_health_check => Probe::Running,
            _ if self.listens(now) => Probe::Ready,
            ContainerState::Running if now > self.since + Duration::from_secs(60) => {
                Probe::Unhealthy("its health check fails".to_owned())
            }
            _ => Probe::NotYet("its health check fails".to_owned()),
        }
    }

    fn is_booting(&self, now: Duration) -> bool {
        self.container.is_up() && !self.listens(now)
    }
}

impl World {
    /// The data of `name` were swapped, or swapped back. Agents that act alone cannot wait for each other, so what they
    /// have started is exempt. So is a format, which stops nothing and warns of running companions.
    pub(super) fn outdate_companions(&mut self, name: &NodeName, run: &RunId) {
        if self.nodes[name].is_kafka() && self.format.as_ref() != Some(run) {
            for companion in self.nodes.values_mut().filter(|node| !node.is_kafka()) {
                companion.is_stale |= companion.container.is_up() && !companion.started_alone;
            }
        }
    }

    /// Companions stop last to first. A backup stops only those with data.
    pub(super) fn check_companion_stop(&mut self, name: &NodeName) {
        let (place, has_data) = (self.nodes[name].companion, self.nodes[name].has_data());
        if self.is_backing_up && !has_data {
            self.violate(format!("{name} has no data, and was stopped by a backup"));
        }
        self.forbid_when_calm(name, "was stopped before", |other| {
            // An undo need not stop again what has been restarted on the previous data.
            let is_untouched = other.container.is_up() && !other.stopped_by_kbo;
            other.companion > place && is_untouched && (other.has_data() || !has_data)
        });
    }

    /// A companion starts once Kafka and the companions before it are ready.
    pub(super) fn check_companion_start(&mut self, name: &NodeName, now: Duration) {
        self.check_memories(name);
        let place = self.nodes[name].companion;
        // Kafka may never come if it has lost a controller that kbo must not start.
        let is_lost = |node: &NodeState| node.role.is_controller() && !node.container.is_up() && !node.stopped_by_kbo;
        if self.nodes.values().any(is_lost) && !self.was_operational(now) {
            return;
        }
        self.forbid_when_calm(name, "was started without waiting for", |other| {
            other.companion < place && other.stopped_by_kbo && !other.listens(now)
        });
    }

    /// On a restored cluster, a companion meets neither its own Streams state nor the members of the backup.
    fn check_memories(&mut self, name: &NodeName) {
        let broker = self
            .nodes
            .values()
            .find(|node| node.is_broker() && node.container.is_up());
        let is_restored = |(run, work): &(&RunId, &Work)| {
            work.replaced.contains_key(&Dataset::Data) && self.format.as_ref() != Some(run)
        };
        let restored = broker.and_then(|broker| broker.work.iter().find(is_restored));
        let Some((run, _)) = restored.filter(|_| self.is_calm && self.topics.is_none()) else {
            return;
        };
        let companion = &self.nodes[name];
        let is_aside = companion
            .work
            .get(run)
            .is_some_and(|work| work.replaced.contains_key(&Dataset::StreamsState));
        if companion.streams.is_some() && !is_aside {
            self.violate(format!(
                "{name} was started with the Streams state of the replaced data"
            ));
        } else if self.serving.is_proven && self.serving.has_members {
            self.violate(format!("{name} has to wait for the members of the backup"));
        }
    }

    /// At the end of a run: if all of Kafka has its old data back, so has a Streams application its state.
    pub(super) fn check_streams_state(&mut self, name: &NodeName, run: &RunId) {
        let kafka = || self.nodes.values().filter(|node| node.is_kafka());
        let is_undone =
            kafka().any(|node| node.swapped_back.as_ref() == Some(run)) && !kafka().any(|node| node.is_swapped(run));
        let companion = &self.nodes[name];
        if is_undone && companion.streams.is_some() && companion.is_swapped(run) {
            self.violate(format!("{name} keeps the Streams state of an undone restore"));
        }
    }

    /// The point of no return follows the readiness of all companions with restored data.
    pub(super) fn check_companions_ready(&mut self, name: &NodeName, run: &RunId, now: Duration) {
        self.forbid_when_calm(name, "lost its replaced data without waiting for", |other| {
            !other.is_kafka() && other.has_data() && other.is_swapped(run) && other.is_booting(now)
        });
    }

    /// A companion that fails must not keep the others down, so their order binds only where nothing obstructs kbo.
    fn forbid_when_calm(&mut self, name: &NodeName, what: &str, is_in_the_way: impl Fn(&NodeState) -> bool) {
        let others = self
            .nodes
            .iter()
            .filter(|(_, other)| self.is_calm && is_in_the_way(other));
        for text in Vec::from_iter(others.map(|(other, _)| format!("{name} {what} {other}"))) {
            self.violate(text);
        }
    }
}
