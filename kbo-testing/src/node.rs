//! A transport to a node of the fake cluster.

mod session;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::agent::Host as _;
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::data::reuse::{ReuseReport, ReuseRequest};
use kbo_core::ports::listener::ListenerFacts;
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource};
use parking_lot::{Mutex, MutexGuard};

use self::session::Session;
use super::clock::breathe;
use super::cluster::{FakeCluster, World};
use super::facts;
use super::host::FakeHost;
use super::state::{Lease as Promise, NodeState};

/// Grace period of a lease until a stop sets another one.
const GRACE: Duration = Duration::from_secs(120);

/// A transport to a node of a [`FakeCluster`].
#[derive(Debug)]
pub struct FakeNode {
    host: FakeHost,
    session: Mutex<Session>,
}

impl FakeNode {
    pub(super) fn new(name: NodeName, cluster: FakeCluster) -> Self {
        Self {
            host: FakeHost {
                name,
                cluster,
                alone: Arc::default(),
                is_late: Arc::default(),
                seat: None,
            },
            session: Mutex::default(),
        }
    }

    async fn world(&self) -> Result<MutexGuard<'_, World>, NodeError> {
        breathe().await;
        let world = self.host.cluster.world();
        if world.nodes[&self.host.name].unreachable {
            let message = format!("{} cannot be reached", self.host.name);
            return Err(NodeError::new(NodeErrorKind::Unreachable, message).hint("is the machine on?"));
        }
        let bound = self.session().bound.clone();
        if let Some(run) = bound
            && world.nodes[&self.host.name]
                .lease
                .as_ref()
                .is_none_or(|lease| lease.run != run)
        {
            return Err(NodeError::lease_lost(&self.host.name, &run));
        }
        Ok(world)
    }

    fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock()
    }

    /// Fails if another owner holds the node. Called before every change; `run` is the run that makes it, if any.
    fn own(&self, world: &World, run: Option<&RunId>) -> Result<(), NodeError> {
        let session = self.session();
        match &world.nodes[&self.host.name].lease {
            Some(lease) if Some(&lease.run) != run && !session.knows(lease) => {
                Err(NodeError::taken(&self.host.name, &lease.run, lease.owner.as_ref()))
            }
            _ => Ok(()),
        }
    }

    /// Whether another run of the same centre holds the node and keeps it.
    fn is_beside(&self, world: &World, run: &RunId) -> bool {
        let session = self.session();
        let lease = world.nodes[&self.host.name].lease.as_ref();
        lease.is_some_and(|lease| lease.run != *run && session.knows(lease) && !session.holds(lease))
    }

    /// Takes the lease for a run, unless the run already has it.
    fn bind<'w>(&self, world: &'w mut World, run: &RunId) -> Result<&'w mut NodeState, NodeError> {
        self.own(world, Some(run))?;
        let mut session = self.session();
        let owner = session.claim.as_ref().map(|claim| claim.owner.clone());
        let undoing = session.claim.as_ref().is_some_and(|claim| claim.undoing);
        session.bound = (!undoing).then(|| run.clone());
        let node = self.node(world);
        let fresh = || Promise {
            run: run.clone(),
            owner,
            start: false,
            agreed: false,
            on_trial: false,
            grace: GRACE,
        };
        if node.lease.as_ref().is_none_or(|lease| lease.run != *run) {
            node.lease = Some(fresh());
        }
        Ok(node)
    }

    /// Adjusts a clean-up: the run that holds the node's lease does not count as an orphan.
    fn may_clean(&self, world: &mut World, request: &CleanRequest) -> Result<CleanRequest, NodeError> {
        match request {
            CleanRequest::Run(run)
            | CleanRequest::RunKeepingPrevious(run)
            | CleanRequest::RunKeepingUntilReady(run) => {
                self.own(world, Some(run))?;
                self.session().bound = None;
                self.node(world).forget_alone(request, std::slice::from_ref(run));
            }
            CleanRequest::Kept(_) => self.own(world, None)?,
            CleanRequest::Orphans { keep } => {
                let leased = self.node(world).lease.as_ref().map(|lease| lease.run.clone());
                let request = CleanRequest::Orphans {
                    keep: keep.iter().cloned().chain(leased).collect(),
                };
                self.node(world).forget_alone(&request, &[]);
                return Ok(request);
            }
        }
        Ok(request.clone())
    }

    fn node<'a>(&self, world: &'a mut World) -> &'a mut NodeState {
        world.nodes.get_mut(&self.host.name).expect("a node of the cluster")
    }
}

#[async_trait]
impl Fence for FakeNode {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        {
            let mut world = self.world().await?;
            // A thaw is never refused.
            if !matches!(request, FenceRequest::Thaw { .. }) {
                self.bind(&mut world, request.run())?;
            }
        }
        self.host.fence(request).await
    }
}

impl Named for FakeNode {
    fn name(&self) -> &NodeName {
        &self.host.name
    }
}

#[async_trait]
impl NodeData for FakeNode {
    async fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        drop(self.world().await?);
        self.host.reuse(request).await
    }

    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        let mut world = self.world().await?;
        let node = self.node(&mut world);
        let now = self.host.cluster.clock().now();
        let leases = {
            let session = self.session();
            let others = node.lease.iter().filter(|lease| !session.knows(lease));
            let facts = |lease: &Promise| LeaseFacts {
                run: lease.run.clone(),
                owner: lease.owner.clone(),
                is_alive: true,
                window_open: lease.start || node.is_swapped(&lease.run),
            };
            others.map(facts).collect()
        };
        Ok(facts::of(node, &self.host.name, request, now, leases))
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        drop(self.world().await?);
        self.host.space(datasets).await
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        drop(self.world().await?);
        self.host.prove_clean().await
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        {
            let mut world = self.world().await?;
            // If two runs of the same centre use the node, only the one that archives has a lease here. The other one
            // has nothing to undo.
            if request.datasets != [Dataset::Config] || !self.is_beside(&world, &request.run) {
                self.bind(&mut world, &request.run)?;
            }
        }
        self.host.snapshot(request).await
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        drop(self.world().await?);
        self.host.archive(request, sink).await
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        self.bind(&mut *self.world().await?, &request.run)?;
        self.host.stage(request, source).await
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.bind(&mut *self.world().await?, &request.run)?;
        self.host.format(request).await
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.bind(&mut *self.world().await?, &request.run)?;
        self.host.swap(request).await
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        drop(self.world().await?);
        self.host.swap_back(request).await
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        let request = self.may_clean(&mut *self.world().await?, request)?;
        self.host.clean(&request).await
    }
}

#[async_trait]
impl NodeContainer for FakeNode {
    async fn probe(&self, request: &ProbeRequest) -> Result<Probe, NodeError> {
        drop(self.world().await?);
        self.host.probe(request).await
    }

    async fn look(&self) -> Result<ContainerNow, NodeError> {
        drop(self.world().await?);
        self.host.look().await
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        {
            let mut world = self.world().await?;
            let container = world.nodes[self.name()].container;
            if container != ContainerState::Missing {
                self.own(&world, Some(&request.run))?;
            }
            if let Some(lease) = request.lease.as_ref().filter(|_| container != ContainerState::Missing) {
                let node = self.bind(&mut world, &request.run)?;
                if let Some(promise) = &mut node.lease {
                    promise.grace = lease.grace;
                    promise.on_trial = lease.turn.on_trial;
                    promise.start |= container.is_up();
                }
            }
        }
        self.host.stop(request).await
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        {
            let world = self.world().await?;
            if world.nodes[self.name()].container == ContainerState::Stopped {
                self.own(&world, None)?;
            }
        }
        let outcome = self.host.start().await?;
        let mut world = self.host.cluster.world();
        let node = self.node(&mut world);
        // The container is up, so only restored data would still have to be undone.
        if outcome == StartOutcome::Started
            && let Some(run) = node.lease.as_ref().map(|held| held.run.clone())
            && !node.is_swapped(&run)
            && let Some(held) = &mut node.lease
        {
            held.on_trial &= !self.session().claim.as_ref().is_some_and(|claim| claim.undoing);
            held.start &= held.on_trial;
        }
        Ok(outcome)
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        drop(self.world().await?);
        self.host.container(request).await
    }
}

#[async_trait]
impl NodeKafka for FakeNode {
    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        drop(self.world().await?);
        self.host.serving(request).await
    }

    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        drop(self.world().await?);
        self.host.kafka(question).await
    }

    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError> {
        drop(self.world().await?);
        self.host.quorum_setup(properties).await
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        drop(self.world().await?);
        self.host.topics(request).await
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        drop(self.world().await?);
        self.host.listeners(handshake).await
    }
}

#[async_trait]
impl NodeFiles for FakeNode {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        request.check()?;
        drop(self.world().await?);
        self.host.files(request).await
    }
}

#[async_trait]
impl NodeLease for FakeNode {
    async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError> {
        {
            let mut session = self.session();
            if claim.undoing || session.bound != claim.run {
                session.bound = None;
            }
            session.claim = Some(claim.clone());
        }
        let mut world = self.world().await?;
        self.own(&world, None)?;
        let begins = claim.run.as_ref().filter(|_| !claim.undoing);
        let begins = begins.filter(|run| !self.is_beside(&world, run));
        if let Some(run) = begins {
            self.bind(&mut world, run)?;
        }
        let node = self.node(&mut world);
        if let Some(lease) = &mut node.lease
            && claim.undoing
        {
            lease.agreed = false;
        }
        Ok(ClaimReport {
            fired: false,
            holds: begins.is_some()
                || node
                    .lease
                    .as_ref()
                    .is_some_and(|lease| Some(&lease.run) == claim.run.as_ref()),
            undone: vec![],
            started: node.started_alone(claim, self.host.cluster.clock().elapsed()),
        })
    }

    async fn holds(&self, run: &RunId) -> Result<Held, NodeError> {
        self.own(&*self.world().await?, Some(run))?;
        Ok(Held {
            swapped: self.host.swapped(run).await?,
        })
    }

    async fn agree(&self, run: &RunId) -> Result<(), NodeError> {
        let mut world = self.world().await?;
        self.own(&world, Some(run))?;
        if let Some(lease) = &mut self.node(&mut world).lease {
            lease.agreed = true;
        }
        Ok(())
    }

    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError> {
        self.session().bound = None;
        let mut world = self.world().await?;
        self.own(&world, Some(run))?;
        self.node(&mut world).lease = None;
        Ok(())
    }

    async fn release(&self) -> Result<(), NodeError> {
        let mut world = self.world().await?;
        let mut session = self.session();
        let node = self.node(&mut world);
        node.lease.take_if(|lease| session.holds(lease));
        session.bound = None;
        Ok(())
    }
}
