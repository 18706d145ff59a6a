//! Ownership of the nodes: the claim at the beginning of a run, and the point of no return at its end.
//!
//! Either all nodes keep the swapped data or none does:
//!
//! 1. Each node confirms that it is still swapped for this run.
//! 2. Each node agrees to keep the data. From then on it does not swap back on its own.
//! 3. The journal records that all have agreed. This is the point of no return.
//! 4. The nodes end their leases.
//!
//! If a node does not agree, the whole run is undone. If a node has agreed but cannot be told to end its lease, it runs
//! on the restored data until `kbo recover` reaches it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;

use super::Orchestrator;
use super::run::{Halt, Run, StepError};
use crate::cancel::Urgency;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::journal::Entry;
use crate::machine::{Operation, Phase};
use crate::plan::{Plan, Step};
use crate::planted::{self, Planted};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{Claim, LeftUndone, NodeError, NodeErrorKind, NodeTransport, Owner, StartedAlone};
use crate::report::chain;

/// First pause before a node is asked again. It grows up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// Interval between messages about the nodes that have not answered a claim yet.
const SAY_EVERY: Duration = Duration::from_secs(10);

impl Orchestrator {
    /// This process, as the nodes see it.
    pub(super) async fn owner_for(&self, purpose: String) -> Owner {
        let centre = self.control.id().await;
        let centre = centre.inspect_err(|error| tracing::warn!("this centre's id is unknown: {}", chain(error)));
        Owner {
            store: centre.ok().flatten().unwrap_or_default(),
            cluster: self.name.to_string(),
            since: self.clock.now(),
            purpose,
            ..self.owner.clone()
        }
    }

    /// The owner of this process, for preflight.
    pub(super) async fn asker(&self) -> Owner {
        self.owner_for(String::new()).await
    }

    /// While `work` is running, regularly reports which nodes have not answered, and what may delay them.
    pub(super) async fn telling<T>(&self, waiting: &Unanswered, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.clock.expire(SAY_EVERY) => {
                    for name in waiting.nodes() {
                        self.monitor.event(MonitorEvent::Waiting(Waiting::Claim { node: name }));
                    }
                }
            }
        }
    }

    /// Repeats `attempt` until it succeeds, fails permanently, or `within` has passed.
    pub(super) async fn persistently<T, Fut>(&self, within: Duration, attempt: impl Fn() -> Fut) -> Result<T, NodeError>
    where
        Fut: Future<Output = Result<T, NodeError>>,
    {
        let from = self.clock.monotonic();
        let mut pause = FIRST_PAUSE;
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_final = matches!(error.kind, NodeErrorKind::LeaseLost | NodeErrorKind::Taken);
            let hurry = self.cancel.urgency() >= Urgency::Hurry;
            let spent = self.clock.monotonic().saturating_sub(from) + pause;
            if is_final || hurry || spent > within {
                return Err(error);
            }
            tracing::warn!("trying again in {} s: {error}", pause.as_secs());
            self.clock.sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

/// Nodes that have not answered yet.
#[derive(Default)]
pub(super) struct Unanswered(Mutex<BTreeSet<NodeName>>);

impl Unanswered {
    fn nodes(&self) -> BTreeSet<NodeName> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) async fn during<T>(&self, name: NodeName, answer: impl Future<Output = T>) -> T {
        let nodes = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes().insert(name.clone());
        let answer = answer.await;
        nodes().remove(&name);
        answer
    }
}

/// Whether the run of a journal is kept: it has passed the point of no return and was not swapped back since.
pub(super) fn is_kept(entries: &[Entry]) -> bool {
    entries.iter().fold(false, |kept, entry| match entry {
        Entry::Kept { .. } => true,
        Entry::Intent {
            step: Step::SwapBack { .. },
            ..
        } => false,
        _ => kept,
    })
}

impl Run<'_> {
    /// The nodes for which the plan has steps.
    fn concerned(&self) -> BTreeMap<NodeName, Arc<dyn NodeTransport>> {
        let named: BTreeSet<&NodeName> = self.prepared.plan.steps().filter_map(|step| step.node()).collect();
        let nodes = self.o.nodes.iter().filter(|(name, _)| named.contains(name));
        nodes.map(|(name, node)| (name.clone(), Arc::clone(node))).collect()
    }

    pub(super) async fn on_concerned<T, Fut>(
        &self,
        ask: impl Fn(NodeName, Arc<dyn NodeTransport>) -> Fut,
    ) -> Vec<(NodeName, T)>
    where
        Fut: Future<Output = T>,
    {
        let asked = self.concerned().into_iter().map(|(name, node)| {
            let answer = ask(name.clone(), node);
            async move { (name, answer.await) }
        });
        join_all(asked).await
    }

    /// The store is asked only once, before anything is stopped, since it may hang during the window.
    pub(super) async fn claim_of(&self, undoing: bool) -> Claim {
        if let Some(claim) = self.claimed.get() {
            return Claim {
                undoing,
                ..claim.clone()
            };
        }
        let mut known = self.o.known_runs().await;
        if !known.contains(self.id()) {
            known.push(self.id().clone());
        }
        let claim = Claim {
            run: Some(self.id().clone()),
            owner: self.o.owner_for(purpose(&self.prepared.plan)).await,
            known,
            undoing,
            grace: self.o.settings.lease_grace,
            leaves_dead: false,
        };
        self.claimed.get_or_init(|| claim).clone()
    }

    /// Claims all nodes of the run before anything is changed. The run ends here if a node is in use by somebody else
    /// or does not answer.
    pub(super) async fn claim(&self) -> Result<(), Halt> {
        let mut nodes = self.concerned();
        // If two centres start at the same moment, one should get all nodes instead of each getting some. The first
        // node decides.
        let first = nodes.pop_first().into_iter().collect();
        self.claim_all(first).await?;
        self.claim_all(nodes).await
    }

    async fn claim_all(&self, nodes: BTreeMap<NodeName, Arc<dyn NodeTransport>>) -> Result<(), Halt> {
        let claim = self.claim_of(false).await;
        let within = self.o.settings.poll;
        let waiting = Unanswered::default();
        let claims = join_all(nodes.into_iter().map(|(name, node)| {
            let (claim, waiting) = (&claim, &waiting);
            async move {
                let claimed = self.o.persistently(within.max(FIRST_PAUSE * 2), || node.claim(claim));
                let claimed = waiting.during(name.clone(), claimed).await;
                (name, claimed)
            }
        }));
        let mut whole = true;
        for (name, report) in self.o.telling(&waiting, claims).await {
            match report {
                Ok(report) => report.undone.iter().for_each(|undone| self.tell_undone(&name, undone)),
                Err(error) => {
                    self.fail("claim the node", Some(&name), &error.into());
                    whole = false;
                }
            }
        }
        if whole { Ok(()) } else { Err(Halt::Failed) }
    }

    pub(super) fn tell_undone(&self, name: &NodeName, undone: &LeftUndone) {
        self.warn(format!("{name}: {undone}"));
    }

    /// A start by the node's agent, under this run's lease, counts as a start by the run. It is recorded only once,
    /// since the run may have started the container itself since.
    pub(super) async fn note_started_alone(&self, name: &NodeName, alone: StartedAlone) {
        let is_noted = self.results().entries.iter().any(|entry| {
            matches!(entry, Entry::StartedAlone { node, container, .. }
                if node == name && container.incarnation == alone.container.incarnation)
        });
        if is_noted {
            return;
        }
        let entry = Entry::StartedAlone {
            at: self.o.clock.now(),
            node: name.clone(),
            container: alone.container,
            ready: alone.ready,
            on_trial: alone.on_trial,
        };
        if let Err(error) = self.journal(entry).await {
            tracing::warn!("the journal cannot be written: {}", chain(&error));
        }
    }

    /// Whether the phase that has just ended has put data in place, so that the run must now decide whether to keep
    /// them.
    pub(super) fn is_at_return(&self, phase: Phase) -> bool {
        match self.prepared.plan.operation {
            Operation::Restore => phase == Phase::Starting,
            Operation::Format => phase == Phase::Swapping,
            _ => false,
        }
    }

    /// Whether the run is past its point of no return. After that it only checks and cleans up.
    pub(super) fn is_kept(&self) -> bool {
        let results = self.results();
        is_kept(&results.entries)
    }

    /// The point of no return, passed by all nodes or none.
    pub(super) async fn keep(&self) -> Result<(), Halt> {
        let id = self.id();
        // No node waits for an answer longer than its grace period.
        let within = self.o.settings.lease_grace;
        let what = "keep the new data";
        let held = self
            .on_concerned(|name, node| async move { self.confirm(&name, &*node, within).await })
            .await;
        self.all(what, held)?;
        let agreed = self
            .on_concerned(|_, node| async move {
                let agreed = self.o.persistently(within, || node.agree(id)).await;
                agreed.map_err(StepError::from)
            })
            .await;
        self.all(what, agreed)?;
        let at = self.o.clock.now();
        let kept = match self.journal(Entry::Keeping { at }).await {
            Ok(()) => self.journal(Entry::Kept { at }).await,
            Err(error) => Err(error),
        };
        kept.map_err(|error| {
            self.fail(what, None, &error.into());
            Halt::Failed
        })?;
        if !planted::is(Planted::NoPointOfNoReturn) {
            self.forget(within).await;
        }
        Ok(())
    }

    /// Confirms that a node is still swapped for this run.
    async fn confirm(&self, name: &NodeName, node: &dyn NodeTransport, within: Duration) -> Result<(), StepError> {
        let held = self.o.persistently(within, || node.holds(self.id())).await?;
        let wanted: Vec<Dataset> = self.swapped_datasets(name);
        if wanted.iter().all(|dataset| held.swapped.contains(dataset)) {
            return Ok(());
        }
        Err(NodeError::lease_lost(name, self.id()).into())
    }

    fn all(&self, what: &str, answers: Vec<(NodeName, Result<(), StepError>)>) -> Result<(), Halt> {
        let mut whole = true;
        for (name, answer) in answers {
            if let Err(error) = answer {
                self.fail(what, Some(&name), &error);
                whole = false;
            }
        }
        if whole { Ok(()) } else { Err(Halt::Failed) }
    }

    /// Ends the leases of a run that is kept. A node that cannot be reached has agreed, so it keeps its data. It is
    /// tried again at the end.
    pub(super) async fn forget(&self, within: Duration) -> bool {
        let id = self.id();
        let forgotten = self
            .on_concerned(|_, node| async move { self.o.persistently(within, || node.end_lease(id)).await })
            .await;
        let failed = forgotten
            .into_iter()
            .filter_map(|(name, answer)| Some((name, answer.err()?)));
        let unforgotten: BTreeMap<NodeName, NodeError> = failed.collect();
        let whole = unforgotten.is_empty();
        self.results().unforgotten = unforgotten;
        whole
    }

    /// Last attempt to tell the remaining nodes that the run is kept. Returns whether all of them know.
    pub(super) async fn is_known_to_all(&self) -> bool {
        let all_know = self.results().unforgotten.is_empty();
        if all_know || self.forget(FIRST_PAUSE).await {
            return true;
        }
        let left = self.results().unforgotten.clone();
        for (name, error) in left {
            let text = format!(
                "{name} could not be told that the cluster keeps the new data: {error}. It swaps nothing back by \
                 itself and starts on the new data; its lease and the replaced data stay there until `kbo recover` reaches it"
            );
            self.fail("end the lease", Some(&name), &StepError::Other(text));
        }
        false
    }
}

/// Short description of a run.
fn purpose(plan: &Plan) -> String {
    match (plan.operation, &plan.backup) {
        (Operation::ColdBackup | Operation::HotBackup | Operation::InstantBackup, _) => "backup".to_owned(),
        (Operation::Restore, Some((id, _))) => format!("restore of {id}"),
        (Operation::Restore, None) => match plan.previous_of() {
            Some(run) => format!("return to the data replaced by run {run}"),
            None => "restore".to_owned(),
        },
        (Operation::Stop, _) => "stop".to_owned(),
        (Operation::Start, _) => "start".to_owned(),
        (Operation::Restart, _) => "restart".to_owned(),
        (Operation::RollingRestart, _) => "rolling restart".to_owned(),
        (Operation::Create, _) => "run".to_owned(),
        (Operation::Remove, _) => "remove".to_owned(),
        (Operation::Format, _) => "format".to_owned(),
    }
}
