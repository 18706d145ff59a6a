//! Detects actions that kbo must never take.

use std::time::Duration;

use super::cluster::World;
use super::state::{JUST_NOW, NodeState};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Role;

impl World {
    pub(super) fn violate(&mut self, what: String) {
        let at = self.deeds.last().map_or(Duration::ZERO, |(at, _)| *at);
        self.deeds.push((at, format!("    VIOLATION: {what}")));
        self.violations.push(what);
    }

    /// A controller must not be stopped while a broker is running. An exception are nodes selected by a person,
    /// provided that a quorum remains.
    pub(super) fn check_stop(&mut self, name: &NodeName, now: Duration) {
        self.check_touch(name, "stopped");
        if !self.nodes[name].is_kafka() {
            return self.check_companion_stop(name);
        }
        // The last combined nodes of a quorum have to stop together.
        if self.nodes[name].role != Role::Combined {
            self.check_overlap(name, "was stopped", |other| other.stopping.is_some());
        }
        let is_controller = self.nodes[name].role.is_controller();
        let broker = self.nodes.iter().find(|(other, node)| {
            *other != name && node.is_only_broker() && node.container.is_up() && !node.started_by_another
        });
        let Some((broker, _)) = broker.filter(|_| is_controller) else {
            return;
        };
        let broker = broker.clone();
        let others = self.nodes.iter().filter(|(other, _)| *other != name);
        let left = others
            .filter(|(_, node)| node.votes(now) || node.role.is_controller() && node.has_just_ended(now))
            .count();
        let quorum_stays = left * 2 > self.nodes.values().filter(|node| node.role.is_controller()).count();
        if !(self.piecemeal && quorum_stays) {
            self.violate(format!(
                "the controller {name} was stopped while the broker {broker} ran"
            ));
        }
    }

    /// Three starts are forbidden: a broker before the controllers are operational, a container that kbo did not stop,
    /// and a node with restored data beside one with old data.
    pub(super) fn check_start(&mut self, name: &NodeName, now: Duration) {
        self.check_touch(name, "started");
        let node = &self.nodes[name];
        if node.is_only_broker() && !self.was_operational(now) {
            self.violate(format!("the broker {name} was started without an operational quorum"));
        }
        if self.nodes[name].is_only_broker() {
            let boots = |other: &NodeState| other.is_only_broker() && other.container.is_up() && !other.listens(now);
            self.check_overlap(name, "was started", boots);
        }
        if !self.nodes[name].is_kafka() {
            self.check_companion_start(name, now);
        }
        self.check_whose(name, now);
        self.check_mix(name, |other| other.container.is_up());
    }

    /// An agent that acts alone is not bound by the order. But a controller on restored data would overwrite the old metadata.
    pub(super) fn check_start_alone(&mut self, name: &NodeName, now: Duration) {
        self.check_whose(name, now);
        // The restore of a topic leaves the metadata alone.
        if self.nodes[name].is_kafka() && self.topics.is_none() {
            // One that opens its port later cannot be told from one that has swapped back.
            let is_prompt = |other: &NodeState| other.boots_in < Duration::from_secs(60);
            self.check_mix(name, |other| {
                other.role.is_controller() && other.listens(now) && is_prompt(other)
            });
        }
    }

    /// Only what kbo has stopped may be started.
    fn check_whose(&mut self, name: &NodeName, now: Duration) {
        let node = &self.nodes[name];
        if !(node.stopped_by_kbo || node.fell || node.has_just_ended(now) || self.may_start) {
            self.violate(format!("{name} was started, which kbo had not stopped"));
        }
    }

    /// An instant backup, or one of configuration, leaves every container as it is, also one that is paused.
    fn check_touch(&mut self, name: &NodeName, what: &str) {
        if self.stays_up {
            self.violate(format!("{name} was {what} by a backup that stops nothing"));
        }
    }

    /// Never more nodes than requested may stop or start at once, nor two of the same rack.
    fn check_overlap(&mut self, name: &NodeName, what: &str, is_under_way: impl Fn(&NodeState) -> bool) {
        if !self.is_calm {
            return;
        }
        let rack = self.nodes[name].rack.as_ref();
        let others: Vec<(&NodeName, &NodeState)> = (self.nodes.iter())
            .filter(|(other, node)| *other != name && is_under_way(node))
            .collect();
        let neighbour = others
            .iter()
            .find(|(_, other)| rack.is_some() && other.rack.as_ref() == rack);
        let text = match neighbour {
            Some((other, _)) => format!("{name} {what} at the same time as {other} in the same rack"),
            None if others.len() >= self.parallel => format!("{name} {what} beside {} others", others.len()),
            None => return,
        };
        self.violate(text);
    }

    /// Whether something has happened while kbo was suspended, and kbo has only just resumed.
    fn is_unseen(&self, at: Duration, now: Duration) -> bool {
        self.suspended.contains(&at) && now < self.suspended.end + JUST_NOW
    }

    /// Whether there is a quorum, or was one until a moment ago.
    pub(super) fn was_operational(&self, now: Duration) -> bool {
        let controllers = || self.nodes.values().filter(|node| node.role.is_controller());
        let up = controllers()
            .filter(|node| node.votes(now) || node.has_just_ended(now) || self.is_unseen(node.ended_at, now));
        up.count() * 2 > controllers().count()
    }

    /// A node must only start if the `others` in the same restore also have restored data, or none of them.
    pub(super) fn check_mix(&mut self, name: &NodeName, others: impl Fn(&super::NodeState) -> bool) {
        let node = &self.nodes[name];
        let runs: Vec<RunId> = node.work.keys().cloned().collect();
        for run in runs {
            let mine = self.nodes[name].is_swapped(&run);
            let other = self.nodes.iter().find(|(other, node)| {
                let takes_part = node
                    .work
                    .get(&run)
                    .is_some_and(|work| !work.replaced.is_empty() || !work.staged.is_empty());
                *other != name && takes_part && others(node) && node.is_swapped(&run) != mine
            });
            if let Some((other, _)) = other {
                let text = format!("{name} was started with swapped={mine}, while {other} has the opposite");
                self.violate(text);
            }
        }
    }

    /// Data must not be changed while the container is running. Returns whether it is down. If somebody else has just
    /// started it, kbo has to notice.
    pub(super) fn check_at_rest(&mut self, name: &NodeName, what: &str, is_late: bool) -> bool {
        let is_up = self.nodes[name].container.is_up();
        if is_up && !is_late && !self.nodes[name].started_by_another {
            self.violate(format!("{what} of {name} while its container was up"));
        }
        !is_up
    }

    /// The data that a swap replaced must not be removed before the cluster has come up with the new ones.
    pub(super) fn check_drop(&mut self, name: &NodeName, run: &RunId) {
        let node = &self.nodes[name];
        let waits_for_its_start = node.stopped_by_kbo && !node.container.is_up();
        if node.is_swapped(run) && waits_for_its_start {
            self.violate(format!(
                "the replaced data of {name} were removed before it ran on the restored ones"
            ));
        }
        let down = self
            .nodes
            .iter()
            .find(|(_, other)| other.stopped_by_kbo && !other.container.is_up() && other.is_swapped(run));
        if let Some((down, _)) = down.filter(|_| self.nodes[name].is_swapped(run)) {
            let text = format!("the replaced data of {name} were removed while {down} was still down");
            self.violate(text);
        }
    }
}
