//! The ports of a node behind a carrier: each operation is a request to its agent.

use async_trait::async_trait;
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource};

use super::{RemoteNode, unexpected};
use crate::agent::proto::{Call, Reply, Request, decode};
use crate::carrier::Carrier;

fn done(reply: Reply) -> Result<(), NodeError> {
    match reply {
        Reply::Done => Ok(()),
        other => Err(NodeError::new(NodeErrorKind::Agent, unexpected(&other).to_string())),
    }
}

/// The methods of the port differ only in the variant of the reply.
macro_rules! call {
    ($self:ident, $request:expr, $variant:path) => {
        match $self.call($request).await? {
            $variant(value) => Ok(value),
            other => Err(NodeError::new(NodeErrorKind::Agent, unexpected(&other).to_string())),
        }
    };
}

impl<C: Carrier + 'static> Named for RemoteNode<C> {
    fn name(&self) -> &NodeName {
        &self.spec.node
    }
}

#[async_trait]
impl<C: Carrier + 'static> NodeData for RemoteNode<C> {
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        let mut facts = call!(self, Request::Facts(request.clone()), Reply::Facts).map(|facts| *facts)?;
        if let (Some(systemd), None, Ok(Some(container))) = (&self.systemd, &facts.unit, &facts.container) {
            facts.unit = systemd.unit_of(&self.spec.container, container).await;
        }
        Ok(facts)
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        match self.call_beside(Request::Space(datasets.to_vec())).await? {
            Reply::Space(dirs) => Ok(dirs),
            other => Err(NodeError::new(NodeErrorKind::Agent, unexpected(&other).to_string())),
        }
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        call!(self, Request::ProveClean, Reply::Proof)
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        call!(self, Request::Snapshot(request.clone()), Reply::Snapshot)
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let mut connection = self.connected(&mut slot).await?;
        let outcome = self.receive(&mut connection, request, sink).await;
        self.settle(&mut slot, connection, outcome).await
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let mut connection = self.connected(&mut slot).await?;
        slot.sending(Some(&request.run));
        self.tends(&slot);
        let outcome = self.send(&mut connection, request, source).await;
        self.settle(&mut slot, connection, outcome).await
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        call!(self, Request::Format(request.clone()), Reply::Format)
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        call!(self, Request::Swap(request.clone()), Reply::Swap)
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        call!(self, Request::SwapBack(request.clone()), Reply::Swap)
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        call!(self, Request::Clean(request.clone()), Reply::Clean)
    }
}

#[async_trait]
impl<C: Carrier + 'static> NodeContainer for RemoteNode<C> {
    async fn look(&self) -> Result<ContainerNow, NodeError> {
        call!(self, Request::Look, Reply::Look)
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        call!(self, Request::Stop(request.clone()), Reply::Stop)
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        call!(self, Request::Start, Reply::Start)
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        call!(self, Request::Container(request.clone()), Reply::Container)
    }
}

#[async_trait]
impl<C: Carrier + 'static> NodeKafka for RemoteNode<C> {
    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        call!(self, Request::Kafka(question), Reply::Kafka)
    }

    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError> {
        call!(self, Request::QuorumSetup(properties.to_owned()), Reply::QuorumSetup)
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        call!(self, Request::Topics(request.clone()), Reply::Topics)
    }

    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        let (question, call) = (Request::Kafka(KafkaQuestion::Topics), Call::Serving(request.clone()));
        let answer = match self.call_as(&question, &call).await? {
            Reply::Kafka(KafkaAnswer::Topics(text)) => decode(text.as_bytes()),
            other => Err(unexpected(&other)),
        };
        answer.map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        call!(self, Request::Listeners(handshake), Reply::Listeners)
    }
}

#[async_trait]
impl<C: Carrier + 'static> NodeFiles for RemoteNode<C> {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        // Check the limits before creating a message that is too large to send.
        request.check()?;
        call!(self, Request::Files(request.into()), Reply::Files)
    }
}

#[async_trait]
impl<C: Carrier + 'static> NodeLease for RemoteNode<C> {
    async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError> {
        call!(self, Request::Claim(Box::new(claim.clone())), Reply::Claim)
    }

    async fn holds(&self, run: &RunId) -> Result<Held, NodeError> {
        call!(self, Request::Holds(run.clone()), Reply::Holds)
    }

    async fn agree(&self, run: &RunId) -> Result<(), NodeError> {
        done(self.call(Request::Agree(run.clone())).await?)
    }

    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError> {
        done(self.call(Request::EndLease(run.clone())).await?)?;
        self.slot.lock().await.leased = None;
        Ok(())
    }

    async fn release(&self) -> Result<(), NodeError> {
        let released = self.give_back().await;
        self.close_beside().await;
        self.carrier.closed().await;
        released
    }
}

#[async_trait]
impl<C: Carrier + 'static> Fence for RemoteNode<C> {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        call!(self, Request::Fence(request.clone()), Reply::Fence)
    }
}
