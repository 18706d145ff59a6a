//! A run in progress: what all operations share.
//!
//! [`Run`] has the plan and the journal, and collects warnings and failures. What only one subject needs is a [`Part`] with a state
//! of its own, in that subject's folder.

pub(super) mod claim;
mod entries;
mod gate;
pub(super) mod hurry;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) use entries::Entries;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};

use super::{Facts, Orchestrator, Prepared};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Dataset, Node};
use crate::manifest::Window;
use crate::plan::{Plan, Step};
use crate::planted::{self, Planted};
use crate::ports::journal::Journal;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{Claim, ContainerNow, ContainerState, Lease, NodeError, NodeErrorKind};
use crate::ports::store::{BackupWriter, StoreError, StoreLock};
use crate::ports::stream::StreamError;
use crate::preflight::Finding;
use crate::run::cancel::Urgency;
use crate::run::journal::Entry;
use crate::run::machine::Operation;
use crate::run::report::{Failure, PhaseTime, chain};

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Other(String),
    #[error("{0}")]
    Interrupted(String),
}

impl StepError {
    pub(super) fn hint(&self) -> Option<String> {
        match self {
            StepError::Node(error) => error.hint.clone(),
            StepError::Store(StoreError::Unresponsive { .. }) => Some(
                "this run's end could not be recorded; check the store's disk (findmnt, dmesg, fsfreeze --unfreeze), then run `kbo recover`"
                    .to_owned(),
            ),
            StepError::Store(error) if is_full(error) => Some("make room in the store (storage.cold)".to_owned()),
            _ => None,
        }
    }

    pub(super) fn is_interruption(&self) -> bool {
        match self {
            StepError::Node(error) => error.kind == NodeErrorKind::Interrupted,
            StepError::Interrupted(_) => true,
            _ => false,
        }
    }
}

fn is_full(error: &StoreError) -> bool {
    match error {
        StoreError::NoSpace { .. } => true,
        StoreError::Io { source, .. } | StoreError::Stream(StreamError::Io { source, .. }) => {
            source.kind() == std::io::ErrorKind::StorageFull
        }
        _ => false,
    }
}

/// A failure that waiting does not mend.
pub(super) fn wrong(text: String, hint: impl Into<String>) -> StepError {
    NodeError::new(NodeErrorKind::State, text).hint(hint).into()
}

/// State that the concurrent steps of a run share. It is never locked across an await, nor twice in one statement.
#[derive(Default)]
pub(crate) struct Shared<T>(Mutex<T>);

impl<T: Default> Shared<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        // What was collected so far remains valid if another task has panicked.
        self.0.lock()
    }

    pub(super) fn take(&self) -> T {
        std::mem::take(&mut self.lock())
    }
}

/// What changes during a run: a state of each type, made when it is first asked for. So the run need not know its subjects.
#[derive(Default)]
pub(super) struct States(OnceLock<(Box<dyn Any + Send + Sync>, Box<States>)>);

impl States {
    pub(super) fn of<S: Default + Send + 'static>(&self) -> &Shared<S> {
        let (state, others) = self.0.get_or_init(|| (Box::<Shared<S>>::default(), Box::default()));
        state.downcast_ref().unwrap_or_else(|| others.of())
    }
}

/// Which nodes a run cannot count on.
#[derive(Default)]
pub(super) struct Absences {
    /// What this process knows of the nodes is outdated, as when they have undone their part on their own while the run went on.
    pub(super) lost: bool,
    /// Nodes where a step failed for a reason that may resolve itself.
    pub(super) silent: BTreeSet<NodeName>,
    /// Nodes that the undo skips for now.
    pub(super) away: BTreeSet<NodeName>,
    /// Nodes that somebody else has stopped. They stay down.
    pub(super) left_alone: BTreeSet<NodeName>,
}

impl Absences {
    /// Learns from a failed request whether the lease is lost, or the node may answer later.
    pub(super) fn note_error(&mut self, node: Option<&NodeName>, error: &NodeError) {
        self.lost |= error.kind == NodeErrorKind::LeaseLost;
        self.silent.extend(node.filter(|_| error.kind.may_pass()).cloned());
    }
}

/// A run as one subject sees it: with that subject's state `S`, and its methods.
pub(crate) struct Part<'a, S> {
    pub(crate) run: &'a Run<'a>,
    pub(crate) o: &'a Orchestrator,
    pub(crate) plan: &'a Plan,
    pub(crate) facts: &'a Facts,
    pub(crate) entries: &'a Entries,
    state: &'a Shared<S>,
}

impl<'a, S: Default> Part<'a, S> {
    pub(super) fn state(&self) -> MutexGuard<'a, S> {
        self.state.lock()
    }
}

/// What the report of any run has.
#[derive(Default)]
pub(super) struct Results {
    pub(super) warnings: Vec<String>,
    pub(super) attention: Vec<String>,
    pub(super) failures: Vec<Failure>,
    pub(super) window: Option<Window>,
    pub(super) phases: Vec<PhaseTime>,
    pub(super) first_stop: Option<(Timestamp, Duration)>,
    pub(super) interrupted: bool,
    /// Whether the run may hold the only copy of the data, so that only a second Ctrl-C ends it.
    pub(super) must_finish: bool,
    /// The lines of `attention` about companions that did not become ready.
    pub(super) failed_starts: Vec<String>,
    /// Companions that have been reported as down or not ready.
    pub(super) named_down: BTreeSet<NodeName>,
    /// See [`Report::not_back`](crate::run::report::Report::not_back). It is known at the end of the run.
    pub(super) not_back: Vec<NodeName>,
}

/// State of a run in progress.
pub(crate) struct Run<'a> {
    pub(super) o: &'a Orchestrator,
    pub(super) plan: Plan,
    pub(super) facts: Facts,
    pub(super) findings: Vec<Finding>,
    pub(super) states: States,
    entries: Entries,
    pub(super) journal: Box<dyn Journal>,
    /// The lock of the cluster's runs, to be shared once the run only makes archives; none where a dead run is undone.
    pub(super) lock: Option<&'a dyn StoreLock>,
    /// Set by the first failure among parallel steps, so that the streams of the others end early.
    pub(super) failed: Arc<AtomicBool>,
    pub(super) undoing: AtomicBool,
    /// Whether the journal has failed during the undo and this has been reported.
    pub(super) unwritten: AtomicBool,
    /// The claim that the run makes to its nodes.
    pub(super) claimed: OnceLock<Claim>,
    /// The backup that is being written.
    pub(super) writer: Option<Arc<dyn BackupWriter>>,
    /// Start of the run, by the wall clock and by the monotonic clock.
    pub(super) begun: (Timestamp, Duration),
    /// State of each container when this run last inspected it.
    seen: Shared<BTreeMap<NodeName, ContainerNow>>,
}

/// Why a run does not continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halt {
    /// A step failed.
    Failed,
    /// The operator interrupted the run.
    Interrupted,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        o: &'a Orchestrator,
        prepared: Prepared,
        journal: Box<dyn Journal>,
        entries: Vec<Entry>,
        writer: Option<Arc<dyn BackupWriter>>,
    ) -> Self {
        let Prepared { plan, findings, facts } = prepared;
        let seen = facts.reached().filter_map(|(name, facts)| {
            let container = facts.container.as_ref().ok()?;
            let now = match container {
                Some(container) => ContainerNow {
                    state: container.state,
                    // Without this there would be nothing to compare with later.
                    incarnation: Some(container.incarnation.clone()?),
                },
                None => ContainerNow {
                    state: ContainerState::Missing,
                    incarnation: None,
                },
            };
            Some((name.clone(), now))
        });
        let seen = Shared(Mutex::new(seen.collect()));
        Self {
            o,
            plan,
            facts,
            findings,
            states: States::default(),
            entries: Entries::of(entries),
            journal,
            lock: None,
            failed: Arc::new(AtomicBool::new(false)),
            undoing: AtomicBool::new(false),
            unwritten: AtomicBool::new(false),
            claimed: OnceLock::new(),
            writer,
            begun: (o.clock.now(), o.clock.monotonic()),
            seen,
        }
    }

    /// State of each container when this run last inspected it.
    pub(super) fn seen(&self) -> MutexGuard<'_, BTreeMap<NodeName, ContainerNow>> {
        self.seen.lock()
    }

    /// The run as the subject with this state sees it.
    pub(super) fn part<S: Default + Send + 'static>(&self) -> Part<'_, S> {
        self.part_for(self.o, &self.plan, &self.facts, self.states.of())
    }

    /// The same for work within the run that has a plan of its own.
    pub(super) fn part_for<'p, S>(
        &'p self,
        o: &'p Orchestrator,
        plan: &'p Plan,
        facts: &'p Facts,
        state: &'p Shared<S>,
    ) -> Part<'p, S> {
        Part {
            run: self,
            o,
            plan,
            facts,
            entries: self.entries(),
            state,
        }
    }

    pub(super) fn entries(&self) -> &Entries {
        &self.entries
    }

    pub(super) fn results(&self) -> MutexGuard<'_, Results> {
        self.states.of().lock()
    }

    pub(super) fn absences(&self) -> MutexGuard<'_, Absences> {
        self.states.of().lock()
    }

    pub(super) fn is_restore(&self) -> bool {
        self.plan.operation == Operation::Restore
    }

    pub(super) fn id(&self) -> &RunId {
        &self.plan.run
    }

    /// From which urgency on the run gives up its work.
    pub(super) fn interruption(&self) -> Urgency {
        // The way back from a stop leads through the backup that the start needs.
        let has_stopped = || self.entries.has_begun(|step| matches!(step, Step::Stop { .. }));
        if self.must_save() && has_stopped() || self.results().must_finish {
            Urgency::Hurry
        } else {
            Urgency::Gentle
        }
    }

    /// Whether the nodes hold the only copy of records that have to be in the store before a start.
    pub(super) fn must_save(&self) -> bool {
        self.plan.safeguard.saves_in_window()
            && !self.entries.has_finished(&Step::Commit)
            && !self.o.settings.trusts_restarts
    }

    pub(super) fn is_undoing(&self) -> bool {
        self.undoing.load(Ordering::Relaxed)
    }

    /// Nodes that should be running at the end, without those that the undo skips for now.
    pub(super) fn up(&self) -> Vec<&'a Node> {
        let away = self.absences().away.clone();
        let mut up = self.up_with_away();
        up.retain(|node| !away.contains(&node.name));
        up
    }

    /// Nodes that should be running at the end, without those that somebody else has stopped.
    pub(super) fn up_with_away(&self) -> Vec<&'a Node> {
        let left_alone = self.absences().left_alone.clone();
        let is_due =
            |name: &NodeName| (self.facts.was_up(name) || self.plan.starts(name)) && !left_alone.contains(name);
        self.o.cluster.select(|node| is_due(&node.name))
    }

    pub(super) async fn journal(&self, entry: Entry) -> Result<(), StoreError> {
        // An intent counts even if it could not be written. The entry that makes the run irreversible counts only if it
        // was.
        if !matches!(entry, Entry::Kept { .. }) {
            self.entries().all().push(entry.clone());
        }
        if let Err(error) = self.journal.append(&entry).await {
            // The undo follows from the entries that exist, and its steps are repeatable. An undo without a record is
            // better than none.
            if !self.is_undoing() {
                return Err(error);
            }
            if !self.unwritten.swap(true, Ordering::Relaxed) {
                self.warn(format!("the journal cannot be written: {}", chain(&error)));
            }
        }
        if matches!(entry, Entry::Kept { .. }) {
            self.entries().all().push(entry);
        }
        Ok(())
    }

    /// For an entry without which the run can go on.
    pub(super) async fn journal_or_log(&self, entry: Entry) {
        if let Err(error) = self.journal(entry).await {
            tracing::warn!("the journal cannot be written: {}", chain(&error));
        }
    }

    /// Records the failure of a step, and what it tells the undo of the node.
    pub(super) fn fail(&self, step: &str, node: Option<&NodeName>, error: &StepError) -> Halt {
        if let StepError::Node(error) = error {
            self.absences().note_error(node, error);
        }
        self.add_failure(step, node, chain(error), error.hint());
        Halt::Failed
    }

    pub(super) fn add_failure(&self, step: &str, node: Option<&NodeName>, message: String, hint: Option<String>) {
        self.results().failures.push(Failure::new(step, node, message, hint));
    }

    pub(super) fn warn(&self, text: String) {
        self.o.monitor.event(MonitorEvent::Warning {
            message: text.clone(),
            attention: false,
        });
        self.results().warnings.push(text);
    }

    /// Records something that needs attention at the end; the run continues.
    pub(super) fn attend(&self, text: String) {
        self.o.monitor.event(MonitorEvent::Warning {
            message: text.clone(),
            attention: true,
        });
        if !planted::is(Planted::AttentionUntold) {
            self.results().attention.push(text);
        }
    }

    /// Removes the latest failure of a step, because it does not count as a failure of the run. Other steps may have
    /// failed since.
    pub(super) fn withdrawn(&self, step: &Step) -> Option<Failure> {
        let text = step.to_string();
        let failures = &mut self.results().failures;
        let at = failures
            .iter()
            .rposition(|failure| failure.node.as_ref() == step.node() && failure.step == text)?;
        Some(failures.remove(at))
    }

    pub(crate) fn stops_controller(&self, step: &Step) -> bool {
        let node = step.node().and_then(|name| self.o.cluster.node(name));
        matches!(step, Step::Stop { .. }) && node.is_some_and(|node| node.role.is_controller())
    }

    /// The controllers, if all of them get other log dirs. One that has joined kbo.toml since the run began does not count.
    fn replaced_voters(&self) -> Vec<&Node> {
        let is_swapped = |name: &NodeName| {
            let mut steps = self.plan.steps();
            steps.any(|step| matches!(step, Step::Swap { node, datasets, .. } if node == name && datasets.contains(&Dataset::Data)))
        };
        let is_voter = |node: &Node| node.role.is_controller() && self.facts.prior.contains_key(&node.name);
        let controllers = self.o.cluster.select(is_voter);
        let are_replaced = self.plan.topics.is_none() && controllers.iter().all(|node| is_swapped(&node.name));
        if are_replaced { controllers } else { vec![] }
    }

    pub(crate) fn is_replaced_voter(&self, name: &NodeName) -> bool {
        self.replaced_voters().iter().any(|voter| voter.name == *name)
    }

    /// How many controllers an agent has to reach now. A node alone has nobody to wait for.
    fn voters_to_watch(&self) -> usize {
        if self.o.cluster.select(|_| true).len() == 1 {
            return 0;
        }
        let voters = self.replaced_voters().into_iter();
        voters.filter(|voter| self.facts.was_up(&voter.name)).count()
    }

    /// A stop that is meant to last takes no lease.
    pub(crate) fn lease(&self, name: &NodeName) -> Option<Lease> {
        let lasting = matches!(self.plan.operation, Operation::Stop | Operation::Remove);
        let mut turn = self.plan.turn(name);
        turn.precaution = self.plan.safeguard.precaution(name);
        turn.with_controllers = self.replaced_voters().iter().any(|voter| voter.name != *name);
        if !self.must_save() {
            turn.note_backup();
        }
        (!lasting).then_some(Lease {
            grace: self.o.settings.lease_grace,
            turn,
        })
    }

    /// Expected `node.id` of these nodes after the run: from the restored backup if there is one, else from kbo.toml or
    /// `meta.properties`.
    pub(crate) fn node_ids(&self, nodes: &[&Node]) -> BTreeSet<i32> {
        let from_backup = |name: &NodeName| {
            if let Some(topics) = &self.plan.topics {
                return topics.brokers.get(name).copied();
            }
            let source = self.facts.source.as_ref()?;
            source.nodes.iter().find(|node| &node.name == name)?.node_id
        };
        nodes
            .iter()
            .filter_map(|node| {
                from_backup(&node.name)
                    .or(node.node_id)
                    .or_else(|| self.facts.node_id(&node.name))
            })
            .collect()
    }

    pub(super) fn close_window(&self) {
        let window = self.window_until_now();
        self.results().window = window;
    }

    /// The window, or what has passed of it.
    pub(super) fn window_so_far(&self) -> Option<Window> {
        let closed = self.results().window;
        closed.or_else(|| self.window_until_now())
    }

    fn window_until_now(&self) -> Option<Window> {
        let (from, since) = self.results().first_stop?;
        Some(Window {
            from,
            to: self.o.clock.now(),
            seconds: self.o.elapsed(since).as_secs_f64(),
        })
    }
}
