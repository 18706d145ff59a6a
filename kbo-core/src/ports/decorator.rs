//! Decorators of a node's ports, such as deadlines and injected faults. The delegation is written once, here.

use std::pin::Pin;

use async_trait::async_trait;

use crate::ids::{NodeName, RunId};
use crate::inventory::Dataset;
use crate::ports::node::*;
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::ports::stream::{ByteSink, ByteSource};

/// A transport that wraps another one and adds something around each operation.
///
/// Implementing it provides all ports of a node.
#[async_trait]
pub trait Decorator: Send + Sync {
    /// The wrapped transport.
    fn inner(&self) -> &dyn NodeTransport;

    /// Performs an operation by calling `ask`: once, or repeatedly if the operation is idempotent.
    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError>;

    /// Wraps an archive that is read from the node.
    async fn pass_archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink)
    -> Result<ArchiveReport, NodeError>;

    /// Wraps an archive that is written to the node.
    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError>;

    /// Receives the facts that the node has reported.
    fn saw(&self, _facts: &NodeFacts) {}
}

/// Calls the wrapped transport.
pub type Ask<'a, T> = &'a (dyn Fn() -> Answer<'a, T> + Send + Sync + 'a);

/// The result of that call.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, NodeError>> + Send + 'a>>;

/// The operation, with its request if a decorator depends on it. Archive streams have their own methods.
#[derive(Debug, Clone, Copy)]
#[expect(
    missing_docs,
    reason = "they are the operations of the ports, where they are explained"
)]
pub enum Asked<'a> {
    Facts(&'a FactsRequest),
    Space,
    ProveClean,
    Snapshot,
    Format,
    Swap,
    SwapBack,
    Clean,
    Look,
    Stop(&'a StopRequest),
    Start,
    Container(&'a ContainerRequest),
    Kafka,
    QuorumSetup,
    Listeners,
    Topics(&'a TopicsRequest),
    Files(&'a FilesRequest),
    Fence(&'a FenceRequest),
    Claim(&'a Claim),
    Holds,
    Agree,
    EndLease,
    Release,
}

impl<D: Decorator> Named for D {
    fn name(&self) -> &NodeName {
        self.inner().name()
    }
}

#[async_trait]
impl<D: Decorator> NodeData for D {
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        let facts = self
            .pass(Asked::Facts(request), &|| self.inner().facts(request))
            .await?;
        self.saw(&facts);
        Ok(facts)
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        self.pass(Asked::Space, &|| self.inner().space(datasets)).await
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        self.pass(Asked::ProveClean, &|| self.inner().prove_clean()).await
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        self.pass(Asked::Snapshot, &|| self.inner().snapshot(request)).await
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        self.pass_archive(request, sink).await
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        self.pass_stage(request, source).await
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.pass(Asked::Format, &|| self.inner().format(request)).await
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.pass(Asked::Swap, &|| self.inner().swap(request)).await
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.pass(Asked::SwapBack, &|| self.inner().swap_back(request)).await
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        self.pass(Asked::Clean, &|| self.inner().clean(request)).await
    }
}

#[async_trait]
impl<D: Decorator> NodeContainer for D {
    async fn look(&self) -> Result<ContainerNow, NodeError> {
        self.pass(Asked::Look, &|| self.inner().look()).await
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        self.pass(Asked::Stop(request), &|| self.inner().stop(request)).await
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        self.pass(Asked::Start, &|| self.inner().start()).await
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        self.pass(Asked::Container(request), &|| self.inner().container(request))
            .await
    }
}

#[async_trait]
impl<D: Decorator> NodeKafka for D {
    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        self.pass(Asked::Kafka, &|| self.inner().kafka(question)).await
    }

    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError> {
        self.pass(Asked::QuorumSetup, &|| self.inner().quorum_setup(properties))
            .await
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        self.pass(Asked::Topics(request), &|| self.inner().topics(request))
            .await
    }

    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        // Requests about files count as the one about topics that does the same work, and takes as long.
        let alike = match request {
            ServingRequest::Keep { run, topics } => Some(TopicsRequest::SetAside {
                run: run.clone(),
                topics: topics.clone(),
            }),
            ServingRequest::Displaced { run, .. } => Some(TopicsRequest::CheckUndone(run.clone())),
            ServingRequest::StageDisplaced { run, .. } => Some(TopicsRequest::StageAside {
                run: run.clone(),
                partitions: vec![],
            }),
            _ => None,
        };
        let asked = alike.as_ref().map_or(Asked::Kafka, Asked::Topics);
        self.pass(asked, &|| self.inner().serving(request)).await
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        self.pass(Asked::Listeners, &|| self.inner().listeners(handshake)).await
    }
}

#[async_trait]
impl<D: Decorator> NodeFiles for D {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        self.pass(Asked::Files(request), &|| self.inner().files(request)).await
    }
}

#[async_trait]
impl<D: Decorator> Fence for D {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        self.pass(Asked::Fence(request), &|| self.inner().fence(request)).await
    }
}

#[async_trait]
impl<D: Decorator> NodeLease for D {
    async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError> {
        self.pass(Asked::Claim(claim), &|| self.inner().claim(claim)).await
    }

    async fn holds(&self, run: &RunId) -> Result<Held, NodeError> {
        self.pass(Asked::Holds, &|| self.inner().holds(run)).await
    }

    async fn agree(&self, run: &RunId) -> Result<(), NodeError> {
        self.pass(Asked::Agree, &|| self.inner().agree(run)).await
    }

    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError> {
        self.pass(Asked::EndLease, &|| self.inner().end_lease(run)).await
    }

    async fn release(&self) -> Result<(), NodeError> {
        self.pass(Asked::Release, &|| self.inner().release()).await
    }
}
