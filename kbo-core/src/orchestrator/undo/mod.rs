//! The undo of a run that has failed, and the recovery of runs whose process has died. [`crate::run::undo`] derives the steps from the journal.
//!
//! What somebody else has stopped stays down. It is reported, and no quorum waits for it. Brokers are not started if their controllers are
//! left down: the run then needs a person, and names them.

pub(super) mod bad_journals;
mod companions;
pub(super) mod dead_runs;
mod left_down;
mod lost_controllers;
pub(super) mod recovery;
mod removed;
mod rounds;
pub(super) mod takeover;
mod unrecorded;

use std::collections::{BTreeMap, BTreeSet};

use takeover::Looks;

use super::run::{Part, Run};
use crate::ids::NodeName;
use crate::plan::Step;
use crate::ports::node::{ContainerNow, ContainerState, NodeError};
use crate::run::stopped_by::{RECREATE, StoppedBy, has_failed_to_start, is_stop_in_doubt, stopped_by};

/// The part of a run that undoes it.
pub(crate) type Undo<'a> = Part<'a, UndoState>;

impl Run<'_> {
    pub(super) fn undo(&self) -> Undo<'_> {
        self.part()
    }
}

/// What an undo knows of the nodes beside the journal. Some of it is learnt before the undo begins.
#[derive(Default)]
pub(crate) struct UndoState {
    /// Brokers that this run has stopped stay down because somebody else has stopped their controllers. Or topics
    /// cannot be put back, or a companion exits. No recovery would mend that.
    pub(super) beyond_recovery: bool,
    /// Nodes that had no lease of the run when its undo began, and that it has not stopped since.
    pub(super) unleased: BTreeSet<NodeName>,
    /// Nodes that have not answered the undo's claim. Their disks may hang, so they get no request with a long deadline.
    pub(super) unclaimed: BTreeSet<NodeName>,
    /// Nodes that may have swapped partitions without a record in the journal, with the reason why they have not told yet.
    unasked: BTreeMap<NodeName, NodeError>,
}

impl Undo<'_> {
    /// Who stopped the container. One that is running counts as ours.
    async fn stopped_by(&self, name: &NodeName) -> Result<StoppedBy, NodeError> {
        let now = self.look_once(name).await?;
        let Some(node) = self.o.cluster.member(name).filter(|_| !now.state.is_up()) else {
            return Ok(StoppedBy::Ours);
        };
        let whose = stopped_by(&self.entries.all(), node, &now);
        // An agent that stops a container keeps the lease until it has started it again.
        let is_unleased = self.state().unleased.contains(name) && self.run.lease(name).is_some();
        if whose == StoppedBy::Ours && is_unleased && self.is_stop_in_doubt(name, &now) {
            let doubt = "is down, and neither the journal nor the node has a record of who stopped it";
            return Ok(StoppedBy::OursPerhaps(doubt.to_owned()));
        }
        // systemd forgets a unit that has stopped, and with it a start that the journal lacks. A lease would have outlived kbo's own stop.
        // A stop that is meant to last takes none, but keeps a service from being forgotten for an hour.
        let is_unproven = match self.run.lease(name) {
            Some(_) => is_unleased,
            None => !self.o.cluster.runner(name).is_container(),
        };
        let is_forgotten = now.incarnation.is_none() && node.role().is_some();
        if whose == StoppedBy::Ours && is_unproven && is_forgotten && self.entries.is_taken_over() {
            return Ok(match has_failed_to_start(&self.entries.all(), node) {
                true => StoppedBy::OursPerhaps("ended before this run had seen it ready".to_owned()),
                false => StoppedBy::Theirs("may have been started and stopped".to_owned()),
            });
        }
        Ok(whose)
    }

    /// See [`is_stop_in_doubt`].
    fn is_stop_in_doubt(&self, name: &NodeName, now: &ContainerNow) -> bool {
        let node = self.o.cluster.member(name);
        node.is_some_and(|node| is_stop_in_doubt(&self.entries.all(), node, now))
    }

    /// Checked before a start in an undo. If somebody else has stopped the container, this is reported once.
    ///
    /// # Errors
    /// Fails if the container cannot be inspected.
    pub(super) async fn is_stopped_by_another(&self, name: &NodeName) -> Result<bool, NodeError> {
        if self.run.absences().left_alone.contains(name) {
            return Ok(true);
        }
        Ok(match self.stopped_by(name).await? {
            StoppedBy::Theirs(what) => {
                self.run.absences().left_alone.insert(name.clone());
                let remedy = match self.run.seen().get(name).map(|now| now.state) {
                    Some(ContainerState::Missing) => RECREATE.to_owned(),
                    _ => format!("`kbo start {name}` starts it"),
                };
                self.run.attend(format!(
                    "{} {what} since run {} stopped it: it stays down; {remedy}",
                    self.o.cluster.called(name),
                    self.run.id()
                ));
                true
            }
            StoppedBy::OursPerhaps(what) => {
                let text = format!("{} {what}; kbo starts it anyway", self.o.cluster.called(name));
                self.run.attend(text);
                false
            }
            StoppedBy::Ours => false,
        })
    }

    /// Reports a companion that the undo has started in vain. That does not keep the journal open: a broken application would block every
    /// later run, also the restore that mends it. Returns false if its host does not answer.
    async fn tell_unready(&self, start: &Step) -> bool {
        let Some(name) = start.node() else { return false };
        let Ok(now) = self.look_once(name).await else {
            return false;
        };
        self.run.results().named_down.insert(name.clone());
        if !now.state.is_up() {
            self.state().beyond_recovery = true;
        } else if let Some(failure) = self.run.withdrawn(start) {
            self.run
                .attend(format!("{name} runs again, but is not ready: {}", failure.message));
        }
        true
    }

    /// Finds the nodes that are down, or that the undo stops, although it does not have to start them: something else has
    /// stopped them, during the run or before it. They do not count towards a quorum.
    fn leave_what_others_stopped(&self, steps: &[Step], looks: &Looks) {
        for node in self.run.up_with_away() {
            if steps.is_empty() || steps.contains(&Step::start(&node.name)) {
                continue;
            }
            if looks.of(&node.name).is_some_and(|now| !now.state.is_up()) {
                self.run.absences().left_alone.insert(node.name.clone());
                let text = format!(
                    "{} is down, but this run has not stopped it: it stays down",
                    self.o.cluster.called(&node.name)
                );
                self.run.attend(text);
            } else if !self.facts.was_up(&node.name) && steps.contains(&Step::stop(&node.name)) {
                self.run.absences().left_alone.insert(node.name.clone());
            }
        }
    }
}
