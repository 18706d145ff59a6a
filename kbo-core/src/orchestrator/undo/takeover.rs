//! Examines many nodes at once for an undo. Nodes that do not answer are not asked again for now. So hanging nodes
//! delay the others by a single deadline, however many they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::Undo;
use crate::ids::NodeName;
use crate::planted::{self, Planted};
use crate::ports::node::{
    Claim, ClaimReport, ContainerNow, Held, NodeError, NodeErrorKind, NodeTransport, StartedAlone,
};
use crate::run::journal::Entry;

/// Deadline for a node that did not answer before.
pub(super) const KNOWN_SILENT: Duration = Duration::from_secs(10);

/// Deadline for a look that is repeated while the cluster is down.
const GLANCE: Duration = Duration::from_secs(2);

/// State of the containers, for the nodes that answered.
#[derive(Debug, Default)]
pub(crate) struct Looks(BTreeMap<NodeName, ContainerNow>);

impl Looks {
    pub(crate) fn of(&self, name: &NodeName) -> Option<&ContainerNow> {
        self.0.get(name)
    }

    /// Whether the node has reported that its container is running.
    pub(crate) fn is_up(&self, name: &NodeName) -> bool {
        self.of(name).is_some_and(|now| now.state.is_up())
    }
}

impl Undo<'_> {
    /// Examines the containers of these nodes. Nodes known not to answer get a short deadline.
    pub(crate) async fn look_at(&self, nodes: impl IntoIterator<Item = &NodeName>) -> Looks {
        let looks: Vec<_> = nodes
            .into_iter()
            .map(|name| async move { (name.clone(), self.look_once(name).await) })
            .collect();
        let mut answered = BTreeMap::new();
        for (name, now) in join_all(looks).await {
            match now {
                Ok(now) => drop(answered.insert(name, now)),
                Err(error) => self.note_silent(&name, &error),
            }
        }
        Looks(answered)
    }

    /// The same for nodes that are known not to answer. Those that still do not are left out.
    pub(super) async fn glance_at(&self, nodes: Vec<&NodeName>) -> Looks {
        self.look_within(GLANCE, nodes).await
    }

    pub(super) async fn look_within(&self, limit: Duration, nodes: Vec<&NodeName>) -> Looks {
        let looks = nodes.into_iter().map(|name| async move {
            let now = self.run.window().look_within(limit, name).await?.ok()?;
            Some((name.clone(), now))
        });
        Looks(
            join_all(looks.collect::<Vec<_>>())
                .await
                .into_iter()
                .flatten()
                .collect(),
        )
    }

    /// Examines a container, with one deadline and no retry.
    pub(crate) async fn look_once(&self, name: &NodeName) -> Result<ContainerNow, NodeError> {
        let look = || async { self.in_time(name, self.run.window().look(name)).await };
        self.o.while_awake(self.o.settings.node_timeout, look).await
    }

    pub(crate) async fn in_time<T>(
        &self,
        name: &NodeName,
        answer: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        let limit = match self.run.absences().silent.contains(name) {
            true => KNOWN_SILENT,
            false => self.o.settings.node_timeout,
        };
        self.o.within(limit, answer).await.ok_or_else(|| {
            let text = format!("{name} did not answer within {} s", limit.as_secs());
            NodeError::new(NodeErrorKind::TimedOut, text).hint(self.o.cluster.runner(name).why_it_hangs())
        })?
    }

    pub(super) fn note_silent(&self, name: &NodeName, error: &NodeError) {
        tracing::warn!("{name}: {error}");
        self.run.absences().note_error(Some(name), error);
    }

    /// Claims the nodes for an undo. It is fine if they have undone their part already, or are doing so. A node that
    /// cannot be claimed now will fail in its steps.
    pub(super) async fn claim_for_undo(&self) {
        let silent = self.run.absences().silent.clone();
        let claim = self.run.claim_of(!self.entries.is_kept()).await;
        let claim_all = || async {
            self.run.absences().silent.clone_from(&silent);
            self.claim_all_but(&BTreeSet::new(), &claim).await;
        };
        Box::pin(self.o.while_awake(self.o.settings.node_timeout, claim_all)).await;
        let unclaimed = self.state().unclaimed.clone();
        Box::pin(self.tell_if_a_controller_is_among(&unclaimed)).await;
    }

    pub(super) async fn claim_all_but(&self, left_out: &BTreeSet<NodeName>, claim: &Claim) {
        let claims = self.run.on_claimed(
            |_, name| !left_out.contains(name),
            |name, node| async move { self.ask_claim(&name, &*node, claim).await },
        );
        for (name, report) in claims.await {
            match report {
                Ok(report) => self.note_claim(&name, report).await,
                Err(error) => {
                    self.note_silent(&name, &error);
                    self.state().unclaimed.extend(error.kind.may_pass().then_some(name));
                }
            }
        }
    }

    /// Claims a node again if it has not answered before. Fails if it still does not.
    pub(super) async fn claim_late(&self, name: &NodeName) -> Result<(), NodeError> {
        let is_unclaimed = self.state().unclaimed.contains(name);
        let Some(node) = self.o.nodes.get(name).filter(|_| is_unclaimed) else {
            return Ok(());
        };
        let claim = self.run.claim_of(!self.entries.is_kept()).await;
        self.run.absences().silent.insert(name.clone());
        match self.ask_claim(name, &**node, &claim).await {
            Ok(report) => self.note_claim(name, report).await,
            Err(error) if error.kind.may_pass() => return Err(error),
            // The step will say what is wrong.
            Err(error) => self.note_silent(name, &error),
        }
        Ok(())
    }

    async fn ask_claim(
        &self,
        name: &NodeName,
        node: &dyn NodeTransport,
        claim: &Claim,
    ) -> Result<ClaimReport, NodeError> {
        // A companion that has not agreed to anything may have come back on its own.
        let claim = Claim {
            undoing: claim.undoing || self.plan.starts_late(name),
            ..claim.clone()
        };
        self.in_time(name, node.claim(&claim)).await
    }

    async fn note_claim(&self, name: &NodeName, report: ClaimReport) {
        self.state().unclaimed.remove(name);
        if !report.holds {
            self.state().unleased.insert(name.clone());
        }
        // The node has returned to its previous state or is about to, so this process's knowledge of it is outdated.
        self.run.absences().lost |= report.fired && !planted::is(Planted::UndoneAloneUnknown);
        report
            .undone
            .iter()
            .for_each(|undone| self.run.tell_undone(name, undone));
        for alone in report.started.into_iter().filter(|alone| alone.run == *self.run.id()) {
            self.run.absences().lost |= !planted::is(Planted::UndoneAloneUnknown);
            self.note_started_alone(name, alone).await;
        }
    }

    /// A start by the node's agent, under this run's lease, counts as a start by the run. It is recorded only once,
    /// since the run may have started the container itself since.
    async fn note_started_alone(&self, name: &NodeName, alone: StartedAlone) {
        let is_noted = self.entries.all().iter().any(|entry| {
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
        self.run.journal_or_log(entry).await;
    }

    /// Records that this process undoes the run of a dead one, or a run that nodes have begun to undo on their own. If
    /// data may have been swapped, also records whether the nodes have undone all of it. If so, the running cluster
    /// need not be stopped again.
    pub(super) async fn take_over(&self, has_swapped: bool) {
        self.run.undoing.store(true, Ordering::Relaxed);
        let entry = Entry::TakenOver {
            at: self.o.clock.now(),
            nothing_left: has_swapped && self.holds_nothing().await,
        };
        self.run.journal_or_log(entry).await;
    }

    /// Whether all nodes answer and none holds swapped data of the run.
    async fn holds_nothing(&self) -> bool {
        let mut all = self.holdings().await.into_iter();
        all.all(|(_, held)| held.is_some_and(|held| held.swapped.is_empty()))
    }

    /// What each node holds of the run; `None` if it does not answer.
    async fn holdings(&self) -> Vec<(NodeName, Option<Held>)> {
        let held = self.run.on_claimed(
            |plan, name| !plan.is_unswapped_companion(name) || plan.streams.contains_key(name),
            |name, node| async move { self.in_time(&name, node.holds(self.run.id())).await },
        );
        let noted = |(name, held): (NodeName, Result<Held, NodeError>)| {
            let held = held.inspect_err(|error| self.note_silent(&name, error)).ok();
            (name, held)
        };
        held.await.into_iter().map(noted).collect()
    }
}
