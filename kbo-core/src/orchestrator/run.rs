//! State of a run in progress: what it uses, the results of its steps, and its failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use jiff::Timestamp;

use super::gated::Gate;
use super::serving::Serving;
use super::window::StartedByOthers;
use super::{Orchestrator, Prepared};
use crate::ids::{NodeName, RunId};
use crate::inventory::Node;
use crate::journal::Entry;
use crate::kept::Kept;
use crate::machine::Operation;
use crate::manifest::{ArchiveRecord, FenceProof, Window};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::journal::Journal;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{
    Claim, CleanStopProof, ContainerNow, ContainerState, Holders, NodeError, NodeErrorKind, SnapshotReport,
};
use crate::ports::store::{BackupWriter, StoreError, StoreLock};
use crate::ports::stream::StreamError;
use crate::report::{Failure, PhaseTime, chain};

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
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

/// Results of a run's steps.
#[derive(Default)]
pub(super) struct Results {
    pub(super) proofs: BTreeMap<NodeName, CleanStopProof>,
    /// Nodes without proof of a clean stop that were degraded before the backup, as accepted by the operator.
    pub(super) accepted: BTreeSet<NodeName>,
    pub(super) snapshots: BTreeMap<NodeName, SnapshotReport>,
    pub(super) archives: Vec<ArchiveRecord>,
    /// The archives of the restored backup that nodes have found whole, by name.
    pub(super) staged: BTreeSet<String>,
    /// The brokers that hold the cluster's data, according to the longest metadata log in the archives.
    pub(super) holders: Option<Holders>,
    pub(super) damage: Vec<String>,
    pub(super) caveats: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) attention: Vec<String>,
    pub(super) failures: Vec<Failure>,
    pub(super) window: Option<Window>,
    /// Proof that all nodes were frozen at the same instant.
    pub(super) fence: Option<FenceProof>,
    /// When the latest freeze ended, proven or not, by the monotonic clock.
    pub(super) last_thaw: Option<Duration>,
    /// Partitions that were degraded during the proven freeze, besides those that preflight knew of.
    pub(super) degraded: Vec<String>,
    pub(super) entries: Vec<Entry>,
    pub(super) phases: Vec<PhaseTime>,
    pub(super) first_stop: Option<(Timestamp, Duration)>,
    pub(super) interrupted: bool,
    pub(super) committed: bool,
    /// Brokers that this run has stopped stay down because somebody else has stopped their controllers. Or topics
    /// cannot be put back. No recovery would mend either.
    pub(super) beyond_recovery: bool,
    /// See [`Report::not_back`](crate::report::Report::not_back). It is known at the end of the run.
    pub(super) not_back: Vec<NodeName>,
    /// Nodes that had no lease of the run when its undo began.
    pub(super) unleased: BTreeSet<NodeName>,
    /// Nodes have undone their part of the run on their own while the run went on.
    pub(super) lost: bool,
    /// Replaced data that nodes keep after the run, from this or earlier runs.
    pub(super) kept: Vec<Kept>,
    /// Data replaced by earlier runs that this run has removed.
    pub(super) discarded: Vec<Kept>,
    /// Nodes that could not be told that the run is kept, and why.
    pub(super) unforgotten: BTreeMap<NodeName, NodeError>,
}

/// State of a run in progress.
pub(super) struct Run<'a> {
    pub(super) o: &'a Orchestrator,
    pub(super) prepared: Prepared,
    pub(super) journal: Box<dyn Journal>,
    /// The lock of the cluster's runs, to be shared once the run only makes archives; none where a dead run is undone.
    pub(super) lock: Option<&'a dyn StoreLock>,
    pub(super) results: Mutex<Results>,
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
    /// Nodes where a step failed for a reason that may resolve itself.
    silent: Mutex<BTreeSet<NodeName>>,
    /// Nodes that the undo skips for now.
    away: Mutex<BTreeSet<NodeName>>,
    /// Nodes that hold nothing of the run any more.
    unpinned: Mutex<BTreeSet<NodeName>>,
    /// State of each container when this run last inspected it.
    seen: Mutex<BTreeMap<NodeName, ContainerNow>>,
    /// Nodes that somebody else has stopped. They stay down.
    left_alone: Mutex<BTreeSet<NodeName>>,
    pub(super) ran: StartedByOthers,
    pub(super) serving: Mutex<Serving>,
}

/// Why a run does not continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Halt {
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
        let seen = prepared.facts.nodes.iter().filter_map(|(name, facts)| {
            let container = facts.as_ref().ok()?.container.as_ref().ok()?;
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
        let seen = Mutex::new(seen.collect());
        let results = Mutex::new(Results {
            entries,
            ..Results::default()
        });
        Self {
            o,
            prepared,
            journal,
            lock: None,
            results,
            failed: Arc::new(AtomicBool::new(false)),
            undoing: AtomicBool::new(false),
            unwritten: AtomicBool::new(false),
            claimed: OnceLock::new(),
            writer,
            begun: (o.clock.now(), o.clock.monotonic()),
            silent: Mutex::default(),
            away: Mutex::default(),
            unpinned: Mutex::default(),
            seen,
            left_alone: Mutex::default(),
            ran: StartedByOthers::default(),
            serving: Mutex::default(),
        }
    }

    /// State of each container when this run last inspected it.
    pub(super) fn seen(&self) -> MutexGuard<'_, BTreeMap<NodeName, ContainerNow>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nodes that somebody else has stopped. They stay down.
    pub(super) fn left_alone(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.left_alone.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn silent(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn away(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.away.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn unpinned(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.unpinned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn results(&self) -> MutexGuard<'_, Results> {
        // The results collected so far remain valid if another task has panicked.
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_restore(&self) -> bool {
        self.prepared.plan.operation == Operation::Restore
    }

    pub(super) fn id(&self) -> &RunId {
        &self.prepared.plan.run
    }

    pub(super) fn is_undoing(&self) -> bool {
        self.undoing.load(Ordering::Relaxed)
    }

    /// Nodes that should be running at the end, without those that the undo skips for now.
    pub(super) fn up(&self) -> Vec<&'a Node> {
        let away = self.away().clone();
        let mut up = self.up_with_away();
        up.retain(|node| !away.contains(&node.name));
        up
    }

    /// Nodes that should be running at the end, without those that somebody else has stopped.
    pub(super) fn up_with_away(&self) -> Vec<&'a Node> {
        let starts = |name: &NodeName| {
            self.prepared
                .plan
                .steps()
                .any(|step| matches!(step, Step::Start { node } if node == name))
        };
        let left_alone = self.left_alone().clone();
        self.o
            .cluster
            .start_order()
            .iter()
            .filter(|node| self.was_up(&node.name) || starts(&node.name))
            .filter(|node| !left_alone.contains(&node.name))
            .collect()
    }

    pub(super) fn gate(&self) -> Gate {
        Gate::new(self.o.cancel.clone(), Arc::clone(&self.failed))
    }

    pub(super) fn writer(&self) -> Result<&dyn BackupWriter, StepError> {
        self.writer
            .as_deref()
            .ok_or_else(|| StepError::Other("the plan makes no backup".to_owned()))
    }

    pub(super) async fn journal(&self, entry: Entry) -> Result<(), StoreError> {
        // An intent counts even if it could not be written. The entry that makes the run irreversible counts only if it
        // was.
        if !matches!(entry, Entry::Kept { .. }) {
            self.results().entries.push(entry.clone());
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
            self.results().entries.push(entry);
        }
        Ok(())
    }

    pub(super) fn fail(&self, step: &str, node: Option<&NodeName>, error: &StepError) {
        if matches!(error, StepError::Node(error) if error.kind == NodeErrorKind::LeaseLost) {
            self.results().lost = true;
        }
        let failure = Failure {
            step: step.to_owned(),
            node: node.cloned(),
            message: chain(error),
            hint: error.hint(),
        };
        if let (Some(node), StepError::Node(error)) = (node, error)
            && error.kind.may_pass()
        {
            self.silent().insert(node.clone());
        }
        self.results().failures.push(failure);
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

    pub(super) fn close_window(&self) {
        let mut results = self.results();
        if let Some((from, since)) = results.first_stop {
            let seconds = self.o.clock.monotonic().saturating_sub(since).as_secs_f64();
            results.window = Some(Window {
                from,
                to: self.o.clock.now(),
                seconds,
            });
        }
    }
}
