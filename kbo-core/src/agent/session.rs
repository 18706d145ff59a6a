//! The session of one client on one node: it checks who may change what, and records each change before making it.
//!
//! If the connection breaks during a slow swap, the new connection does not continue after the swap. The run loses its lease and is
//! undone, and the restore has to be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::holdouts::observable_voters;
use super::host::Host;
use super::leases::{Claimant, Leases, Taken};
use super::pending_undo::PendingUndo;
use super::standing::Standing;
use super::undo::{self, UndoLimits};
use crate::ids::RunId;
use crate::planted::{self, Planted};
use crate::ports::clock::Clock;
use crate::ports::data::reuse::{CompareMode, ReuseReport, ReuseRequest};
use crate::ports::node::{
    Claim, ClaimReport, ContainerNow, ContainerReport, ContainerRequest, FactsRequest, FenceReport, FenceRequest,
    FormatReport, FormatRequest, NodeError, NodeErrorKind, NodeFacts, Probe, ProbeRequest, SnapshotReport,
    SnapshotRequest, StageReport, StageRequest, StartedAlone, TopicsAnswer, TopicsRequest,
};
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::ports::stream::ByteSource;

/// Time limits of the agent.
#[derive(Debug, Clone)]
pub struct AgentTimes {
    /// How long the agent waits for a lost client if the run has stopped nothing.
    pub grace: Duration,
    /// How long a request waits while another agent undoes something on this node.
    pub patience: Duration,
    /// Time limits of an undo.
    pub undo: UndoLimits,
}

impl Default for AgentTimes {
    fn default() -> Self {
        Self {
            grace: Duration::from_secs(20),
            patience: Duration::from_secs(60),
            undo: UndoLimits::default(),
        }
    }
}

/// Interval for checking whether another agent is done.
const LOOK: Duration = Duration::from_millis(250);

/// Time limit for an inspection that only serves to clean up.
const GLANCE: Duration = Duration::from_secs(5);

/// The agent of a node, with one client.
pub struct Agent<H> {
    /// The node. Requests that change nothing can go to it directly.
    pub node: H,
    pub(super) leases: Leases,
    pub(super) standing: Standing,
    pub(super) times: AgentTimes,
    pub(super) clock: Arc<dyn Clock>,
    /// Why this agent could not undo dead runs.
    pub(super) given_up: BTreeMap<RunId, String>,
}

impl<H: Host> Agent<H> {
    /// Creates an agent. `standing` is what the node knows about the client from earlier connections.
    pub fn new(node: H, leases: Leases, standing: Standing, times: AgentTimes, clock: Arc<dyn Clock>) -> Self {
        Self {
            node,
            leases,
            standing,
            times,
            clock,
            given_up: BTreeMap::new(),
        }
    }

    /// Facts about the node, including the leases of other agents.
    ///
    /// # Errors
    /// Fails if the node reports an error.
    pub async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        let mut facts = self.node.facts(request).await?;
        facts.leases = self.leases.facts()?;
        Ok(facts)
    }

    /// Takes a snapshot in the run's work folder.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn snapshot(&mut self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        self.begin(&request.run).await?;
        self.node.snapshot(request).await
    }

    /// Performs a step of a fence. Nothing may delay a request to freeze or to thaw.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error. A request to thaw is never refused.
    pub async fn fence(&mut self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        match request {
            FenceRequest::Link { run, .. } => self.begin(run).await?,
            FenceRequest::Freeze { .. } | FenceRequest::Keep { .. } => self.still_holds()?,
            FenceRequest::Thaw { .. } => {}
        }
        self.node.fence(request).await
    }

    /// Unpacks an archive from `source` into the run's work folder.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn stage(
        &mut self,
        request: &StageRequest,
        source: &mut dyn ByteSource,
    ) -> Result<StageReport, NodeError> {
        self.begin(&request.run).await?;
        let staged = self.node.stage(request, source).await?;
        // On a machine that is restored from nothing, there was no place for the lease before.
        self.bind(&request.run, self.times.grace, |_| {}).await?;
        Ok(staged)
    }

    /// Formats log dirs in the run's work folder.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn format(&mut self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.begin(&request.run).await?;
        let formatted = self.node.format(request).await?;
        self.bind(&request.run, self.times.grace, |_| {}).await?;
        Ok(formatted)
    }

    /// Compares or changes the container.
    ///
    /// # Errors
    /// Fails if the lease is lost or the engine reports an error.
    pub async fn container(&mut self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        if !matches!(request, ContainerRequest::Compare(_)) {
            self.own(None).await?;
        }
        self.node.container(request).await
    }

    /// Inspects or changes topics.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn topics(&mut self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        match request {
            TopicsRequest::Admin(_) | TopicsRequest::CheckUndone(_) => self.still_holds()?,
            TopicsRequest::SetAside { run, .. } | TopicsRequest::StageAside { run, .. } => self.own(Some(run)).await?,
        }
        self.node.topics(request).await
    }

    /// Compares the node's files with a backup. Unless that is only a look, it uses the run's work folder and takes the lease.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn reuse(&mut self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        match request.scrutiny {
            CompareMode::Estimate | CompareMode::Seal => self.still_holds()?,
            _ => self.begin(&request.run).await?,
        }
        self.node.reuse(request).await
    }

    /// Asks whether the companion is ready.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn probe(&mut self, request: &ProbeRequest) -> Result<Probe, NodeError> {
        self.still_holds()?;
        self.node.probe(request).await
    }

    /// Inspects or changes what Kafka serves.
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn serving(&mut self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        let has_own_data = |pending: &PendingUndo| pending.swapped.is_empty() && !pending.fired;
        match request {
            ServingRequest::Keep { run, .. } => self.own(Some(run)).await?,
            ServingRequest::StageDisplaced { run, .. } => self.begin(run).await?,
            // A start may have removed the lease together with the node's own data, and the run has to see that.
            ServingRequest::Topics(_) if self.leases.pending_undos().iter().any(has_own_data) => {}
            _ => self.still_holds()?,
        }
        self.node.serving(request).await
    }

    /// The client has ended the session properly. There is nothing to undo.
    pub fn goodbye(&mut self) {
        self.leases.drop_all();
    }

    /// The client has vanished. Waits for the grace period of each pending undo, then undoes what nobody has taken over.
    pub async fn vanished(mut self) {
        undo::undo(&self.node, &mut self.leases, &self.times.undo, &*self.clock).await;
    }

    /// Called when a client reconnects for a run. Before any other request, takes the lease from the agent that lost
    /// the client: that agent must not start an undo while its client is alive. If the lease no longer exists, the run
    /// has lost it.
    ///
    /// # Errors
    /// [`NodeErrorKind::Taken`] and [`NodeErrorKind::LeaseLost`].
    pub async fn come_again(&mut self) -> Result<(), NodeError> {
        if let Some(claim) = &self.standing.claim {
            self.leases.set_owner(claim.owner.clone());
        }
        let Some(run) = self.standing.bound.clone() else {
            return Ok(());
        };
        if planted::is(Planted::ReconnectTakesNothing) {
            return Ok(());
        }
        match self.leases.take(&self.claimant(Some(&run))).await? {
            Taken::ByAnother(pending) => Err(self.taken(&pending)),
            _ => {
                self.await_inherited_stop().await;
                self.still_holds()
            }
        }
    }

    /// The claimant for `run`, or for the current run.
    pub(super) fn claimant(&self, run: Option<&RunId>) -> Claimant {
        let claim = self.standing.claim.as_ref();
        let known = claim.iter().flat_map(|claim| claim.run.iter().chain(&claim.known));
        Claimant {
            owner: claim.map(|claim| claim.owner.clone()),
            runs: known.chain(&self.standing.bound).chain(run).cloned().collect(),
        }
    }

    fn taken(&self, pending: &PendingUndo) -> NodeError {
        NodeError::taken(self.node.name(), &pending.run, pending.owner.as_ref())
    }

    /// Whether somebody else has the run's lease, or had begun to undo the run before this session took over.
    fn is_lost(&self, run: &RunId) -> bool {
        let has_fired = self.leases.has_fired(run) && !planted::is(Planted::FiredLeaseGoesOn);
        !self.leases.is_ours(run) || has_fired
    }

    /// An agent also seizes its lease for a swap, so a seized lease need not have expired.
    fn lost(&self, run: &RunId) -> NodeError {
        let node = self.node.name();
        if !self.leases.is_seized_by_another(run) {
            return NodeError::lease_lost(node, run);
        }
        let text = format!(
            "{node} is no longer held for run {run}: its connection broke, and its previous agent is still in a swap or an undo"
        );
        NodeError::new(NodeErrorKind::LeaseLost, text)
            .hint("check the network to the node and its disks, then run the command again")
    }

    /// Fails if this session no longer holds the run's lease.
    pub(super) fn still_holds(&self) -> Result<(), NodeError> {
        match &self.standing.bound {
            Some(run) if self.is_lost(run) && !planted::is(Planted::LostLeaseUnnoticed) => Err(self.lost(run)),
            _ => Ok(()),
        }
    }

    /// Called before any change. Takes over this run's leases from other agents, and fails if somebody else holds the
    /// node or the run has lost its lease.
    ///
    /// # Errors
    /// [`NodeErrorKind::Taken`] and [`NodeErrorKind::LeaseLost`].
    pub(super) async fn own(&mut self, run: Option<&RunId>) -> Result<(), NodeError> {
        let claimant = self.claimant(run);
        let deadline = self.clock.monotonic() + self.times.patience;
        loop {
            match self.leases.take(&claimant).await? {
                Taken::Done => {
                    self.await_inherited_stop().await;
                    return self.still_holds();
                }
                Taken::ByAnother(pending) => return Err(self.taken(&pending)),
                Taken::Busy => {}
            }
            // A run that has already lost the lease does not wait. Only the process that undoes it does.
            self.still_holds()?;
            if self.clock.monotonic() > deadline {
                let text = "the node is still busy with a run that lost its connection";
                let hint = "try again in a minute; if this persists, check whether one of the node's disks hangs";
                return Err(NodeError::new(NodeErrorKind::TimedOut, text).hint(hint));
            }
            self.clock.sleep(LOOK).await;
        }
    }

    /// Takes the node's lease for the run, or changes it.
    pub(super) async fn bind(
        &mut self,
        run: &RunId,
        grace: Duration,
        change: impl FnOnce(&mut PendingUndo),
    ) -> Result<(), NodeError> {
        self.leases.note(run, grace, change)?;
        // A lease that exists only in this process cannot be found by the next agent, and would count as lost.
        if self.leases.is_lasting(run) {
            self.standing.binds(run);
        }
        Ok(())
    }

    /// Claims the node for the client. First undoes what dead runs have left here.
    ///
    /// # Errors
    /// [`NodeErrorKind::Taken`], [`NodeErrorKind::LeaseLost`], or an error of the node.
    pub async fn claim(&mut self, claim: Claim) -> Result<ClaimReport, NodeError> {
        self.standing.claims(&claim);
        self.leases.set_owner(claim.owner.clone());
        self.own(None).await?;
        if claim.undoing {
            // A start may have removed the lease. The undo needs a new one.
            if let Some(run) = claim.run.as_ref().filter(|run| !self.leases.is_ours(run)) {
                self.leases.abandon(run);
            }
            for pending in self
                .leases
                .pending_undos()
                .iter()
                .filter(|pending| Some(&pending.run) == claim.run.as_ref())
            {
                self.leases.note(&pending.run, pending.grace, |pending| {
                    pending.agreed = false;
                    if claim.running_voters == 0 {
                        pending.lose_voters();
                    }
                })?;
            }
        }
        if claim.returns_data {
            self.return_data_of_the_dead().await?;
        }
        // The undo of another run may concern only this node, and has not looked at the controllers.
        let leaves_dead = claim.leaves_dead || claim.undoing && self.has_dead_restore()?;
        let undone = match leaves_dead {
            true => self.tell_dead().await?,
            false => self.undo_dead().await?,
        };
        if claim.run.is_some() && !claim.undoing && !leaves_dead {
            self.refuse_data_of_the_dead()?;
        }
        let mut report = ClaimReport {
            undone,
            ..ClaimReport::default()
        };
        report.fired = claim.run.as_ref().is_some_and(|run| self.leases.has_fired(run));
        if let Some(run) = claim.run.as_ref().filter(|_| !claim.undoing) {
            let grace = claim.grace.max(self.times.grace);
            self.shows(run, grace).await?;
            let is_due =
                |pending: &PendingUndo| pending.run == *run && pending.voters.is_empty() && !pending.is_grave();
            if claim.running_voters > 0 && self.leases.pending_undos().iter().any(is_due) {
                let voters = observable_voters(&self.node, claim.running_voters).await;
                // Without them, the node stays down if it has to undo the run alone.
                let _ = (self.leases.note(run, grace, |pending| pending.voters = voters)).inspect_err(
                    |error| tracing::warn!(%run, %error, "cannot record the addresses of the controllers"),
                );
            }
        }
        report.started = self.started_alone(&claim).await?;
        report.holds = claim.run.as_ref().is_some_and(|run| self.renew(run, claim.undoing));
        self.standing.is_answered(&report);
        Ok(report)
    }

    /// Takes a lease at the beginning of a run, before there is anything to undo. It shows other centres that the node
    /// is in use. And if kbo is gone for too long, the run loses all its nodes together, including those that it has
    /// not touched yet.
    ///
    /// # Errors
    /// [`NodeErrorKind::Taken`] if another centre has claimed the node at the same moment and has precedence.
    async fn shows(&mut self, run: &RunId, grace: Duration) -> Result<(), NodeError> {
        let is_new = !self.leases.is_ours(run);
        if let Err(error) = self.leases.note(run, grace, |pending| pending.claiming = is_new) {
            // The disk may be full. That is no reason to refuse the run.
            tracing::warn!(%run, %error, "cannot write the lease; other centres do not see this run");
            return Ok(());
        }
        if is_new {
            if let Err(error) = self.own(Some(run)).await {
                self.leases.drop_run(run);
                return Err(error);
            }
            self.leases.note(run, grace, |pending| pending.claiming = false)?;
        }
        Ok(())
    }

    /// Whether the run holds its lease. If the lease had expired, the answer to an undo's claim reports this. From then
    /// on it is a normal lease again.
    fn renew(&mut self, run: &RunId, undoing: bool) -> bool {
        let Some(pending) = self
            .leases
            .pending_undos()
            .into_iter()
            .find(|pending| pending.run == *run)
        else {
            return false;
        };
        if let Err(error) = self
            .leases
            .note(run, pending.grace, |pending| pending.fired &= !undoing)
        {
            // The disk may be full. In that case the undo will not notice if the node acts on its own.
            tracing::warn!(%run, %error, "cannot record that the lease is held again");
            return false;
        }
        !self.is_lost(run) && self.leases.is_lasting(run)
    }

    /// The container now. A claim does not wait for a hanging engine.
    pub(super) async fn glance(&self) -> Option<ContainerNow> {
        tokio::select! {
            biased;
            looked = self.node.look() => looked.ok(),
            () = self.clock.expire(GLANCE) => None,
        }
    }

    /// Containers that agents have started on their own for the runs of the claim. Notes of other runs are removed if
    /// the container has been started since, as they are obsolete.
    async fn started_alone(&mut self, claim: &Claim) -> Result<Vec<StartedAlone>, NodeError> {
        let all = self.leases.started_alone()?;
        let is_named = |alone: &StartedAlone| claim.run.iter().chain(&claim.known).any(|run| *run == alone.run);
        let (named, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_named);
        if others.is_empty() {
            return Ok(named);
        }
        if let Some(now) = self.glance().await {
            let is_over = |alone: &StartedAlone| match (&now.incarnation, &alone.container.incarnation) {
                (Some(now), Some(then)) => !now.is_unstarted_since(then),
                _ => true,
            };
            self.leases.remove_notes(|alone| !is_named(alone) && is_over(alone))?;
        }
        Ok(named)
    }

    /// Called before the run uses its work folder.
    ///
    /// # Errors
    /// Fails if the lease is lost or the disk reports an error.
    async fn begin(&mut self, run: &RunId) -> Result<(), NodeError> {
        self.own(Some(run)).await?;
        self.bind(run, self.times.grace, |_| {}).await
    }
}
