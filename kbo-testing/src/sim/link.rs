//! The client's side: implements the node port over connections that can break. It reacts to a broken connection by the
//! same rules as `RemoteNode` in kbo-transport ([`Standing`], [`Operation::may_be_repeated`]).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::agent::{Operation, Standing};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::data::reuse::{ReuseReport, ReuseRequest};
use kbo_core::ports::listener::ListenerFacts;
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::line::{Connection, Job, Lost, SimAgent, lost};
use super::stage::{Fate, Stage};

/// The action of an agent for a call.
type Deed<T> = Arc<
    dyn for<'a> Fn(&'a mut SimAgent) -> Pin<Box<dyn Future<Output = Result<T, NodeError>> + Send + 'a>> + Send + Sync,
>;

#[derive(Default)]
struct Slot {
    connection: Option<Connection>,
    leased: Option<RunId>,
    standing: Standing,
}

/// A node as seen from the centre.
pub(super) struct Link {
    stage: Arc<Stage>,
    node: NodeName,
    slot: Mutex<Slot>,
    beside: Mutex<Option<Connection>>,
}

/// Maximum number of chunks in transit.
const WINDOW: usize = 4;

impl Link {
    pub(super) fn new(stage: Arc<Stage>, node: NodeName) -> Self {
        Self {
            stage,
            node,
            slot: Mutex::default(),
            beside: Mutex::default(),
        }
    }

    /// A call without bulk data. `takes` is the run that holds the node's lease afterwards.
    async fn call<T: Send + 'static>(
        &self,
        operation: Operation,
        takes: Option<&RunId>,
        deed: Deed<T>,
    ) -> Result<T, NodeError> {
        let mut slot = self.slot.lock().await;
        self.call_over(&mut slot, operation, takes, deed).await
    }

    async fn call_over<T: Send + 'static>(
        &self,
        slot: &mut Slot,
        operation: Operation,
        takes: Option<&RunId>,
        deed: Deed<T>,
    ) -> Result<T, NodeError> {
        let mut repeat = operation.may_be_repeated();
        let mut fate = self.stage.operation(&self.node, operation);
        loop {
            let connection = self.connected(slot).await?;
            if let Some(run) = takes {
                slot.leased = Some(run.clone());
                slot.standing.binds(run);
            }
            match self.exchange(&connection, std::mem::take(&mut fate), &deed).await {
                Ok(answer) => {
                    slot.connection = Some(connection);
                    return answer;
                }
                Err(Lost) if repeat => repeat = false,
                Err(Lost) => return Err(lost(&self.node)),
            }
        }
    }

    async fn exchange<T: Send + 'static>(
        &self,
        connection: &Connection,
        fate: Fate,
        deed: &Deed<T>,
    ) -> Result<Result<T, NodeError>, Lost> {
        self.stage.clock().sleep(fate.slow + WAY).await;
        let (answers, answered) = oneshot::channel();
        let (deed, wire) = (Arc::clone(deed), Arc::clone(&connection.wire));
        let job: Job = Box::new(move |agent| {
            Box::pin(async move {
                let answer = deed(agent).await;
                if fate.loses_answer {
                    wire.cut();
                }
                wire.answers(answers, answer);
            })
        });
        connection.request(job, answered).await
    }

    async fn connected(&self, slot: &mut Slot) -> Result<Connection, NodeError> {
        match slot.connection.take() {
            Some(connection) if connection.is_good() => Ok(connection),
            _ => Connection::open(&self.stage, &self.node, slot.standing.clone()).await,
        }
    }

    async fn call_beside<T: Send + 'static>(&self, operation: Operation, deed: Deed<T>) -> Result<T, NodeError> {
        let fate = self.stage.operation(&self.node, operation);
        let mut beside = self.beside.lock().await;
        let connection = match beside.take().filter(Connection::is_good) {
            Some(connection) => connection,
            None => Connection::open(&self.stage, &self.node, Standing::default()).await?,
        };
        match self.exchange(&connection, fate, &deed).await {
            Ok(answer) => {
                *beside = Some(connection);
                answer
            }
            Err(Lost) => Err(lost(&self.node)),
        }
    }
}

/// Time that a request takes to reach its agent.
const WAY: Duration = Duration::from_millis(1);

/// Passes clones of the arguments to a method of the agent, or of its node.
macro_rules! asks {
    ($self:ident, $operation:ident, $takes:expr, |$agent:ident $(, $argument:ident)*| $call:expr) => {{
        let takes = $takes;
        $(let $argument = $argument.clone();)*
        let deed: Deed<_> = Arc::new(move |$agent| {
            $(let $argument = $argument.clone();)*
            Box::pin(async move { $call.await })
        });
        $self.call(Operation::$operation, takes, deed)
    }};
}

#[async_trait]
impl Fence for Link {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        asks!(self, Fence, Some(request.run()), |agent, request| agent.fence(&request)).await
    }
}

impl Named for Link {
    fn name(&self) -> &NodeName {
        &self.node
    }
}

#[async_trait]
impl NodeData for Link {
    async fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        asks!(self, Reuse, None, |agent, request| agent.reuse(&request)).await
    }

    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        asks!(self, Facts, None, |agent, request| agent.facts(&request)).await
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        let datasets = datasets.to_vec();
        let deed: Deed<Vec<DirSpace>> = Arc::new(move |agent| {
            let datasets = datasets.clone();
            Box::pin(async move { agent.node.space(&datasets).await })
        });
        self.call_beside(Operation::Space, deed).await
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        asks!(self, ProveClean, None, |agent| agent.node.prove_clean()).await
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        asks!(self, Snapshot, Some(&request.run), |agent, request| agent
            .snapshot(&request))
        .await
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let fate = self.stage.operation(&self.node, Operation::Archive);
        let connection = self.connected(&mut slot).await?;
        let (chunks, mut received) = mpsc::channel(WINDOW);
        let request = request.clone();
        let deed: Deed<ArchiveReport> = Arc::new(move |agent| {
            let (request, mut sink) = (request.clone(), Outgoing(chunks.clone()));
            Box::pin(async move { agent.node.archive(&request, &mut sink).await })
        });
        let mut exchange = Box::pin(self.exchange(&connection, fate, &deed));
        let mut refused = None;
        let mut flips_bit = fate.flips_bit;
        let answer = loop {
            tokio::select! {
                biased;
                Some(chunk) = received.recv(), if refused.is_none() => {
                    flips_bit |= self.stage.moment(&self.node).flips_bit;
                    if let Err(error) = sink.write(arriving(chunk, std::mem::take(&mut flips_bit))).await {
                        received.close();
                        refused = Some(error);
                    }
                }
                answer = &mut exchange => break answer,
            }
        };
        drop(exchange);
        let answer = answer.map_err(|Lost| lost(&self.node))?;
        slot.connection = Some(connection);
        if let Some(error) = refused {
            return Err(stream_failed(error));
        }
        let report = answer?;
        while let Ok(chunk) = received.try_recv() {
            sink.write(chunk).await.map_err(stream_failed)?;
        }
        Ok(report)
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let fate = self.stage.operation(&self.node, Operation::Stage);
        let connection = self.connected(&mut slot).await?;
        slot.leased = Some(request.run.clone());
        slot.standing.binds(&request.run);
        let (chunks, received) = mpsc::channel(WINDOW);
        let received = Arc::new(Mutex::new(received));
        let request = request.clone();
        let deed: Deed<StageReport> = Arc::new(move |agent| {
            let (request, received) = (request.clone(), Arc::clone(&received));
            Box::pin(async move {
                let mut received = received.lock().await;
                agent.stage(&request, &mut Incoming(&mut received)).await
            })
        });
        let exchange = self.exchange(&connection, fate, &deed);
        let sending = async {
            let mut flips_bit = fate.flips_bit;
            loop {
                let chunk = source.next().await;
                let (failed, is_last) = match &chunk {
                    Ok(chunk) => (None, chunk.is_none()),
                    Err(error) => (Some(error.to_string()), true),
                };
                flips_bit |= self.stage.moment(&self.node).flips_bit;
                let chunk = chunk.map(|chunk| chunk.map(|chunk| arriving(chunk, std::mem::take(&mut flips_bit))));
                if chunks.send(chunk).await.is_err() || is_last {
                    return failed;
                }
            }
        };
        let (answer, failed) = tokio::join!(exchange, async {
            tokio::select! {
                biased;
                failed = sending => failed,
                () = connection_lost(&connection) => None,
            }
        });
        let answer = answer.map_err(|Lost| lost(&self.node))?;
        slot.connection = Some(connection);
        match failed {
            Some(error) => Err(NodeError::new(NodeErrorKind::Io, error)),
            None => answer,
        }
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        asks!(self, Format, Some(&request.run), |agent, request| agent
            .format(&request))
        .await
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        asks!(self, Swap, Some(&request.run), |agent, request| agent.swap(&request)).await
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        asks!(self, SwapBack, None, |agent, request| agent.swap_back(&request)).await
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        let report = asks!(self, Clean, None, |agent, request| agent.clean(request)).await?;
        if !matches!(request, CleanRequest::Kept(_) | CleanRequest::Orphans { .. }) {
            self.slot.lock().await.standing.lets_go();
        }
        Ok(report)
    }
}

/// A stop whose intent is in the journal. If it fails, or its centre dies, nobody can tell who has stopped the container.
struct UnansweredStop<'l>(Option<&'l Link>);

impl Drop for UnansweredStop<'_> {
    fn drop(&mut self) {
        if let Some(link) = self.0 {
            link.stage.cluster.with(link.node.as_str(), |node| node.fell = true);
        }
    }
}

#[async_trait]
impl NodeContainer for Link {
    async fn probe(&self, request: &ProbeRequest) -> Result<Probe, NodeError> {
        // Faults that aim at the questions of a start hit this one too.
        asks!(self, Kafka, None, |agent, request| agent.probe(&request)).await
    }

    async fn look(&self) -> Result<ContainerNow, NodeError> {
        asks!(self, Look, None, |agent| agent.node.look()).await
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        let takes = request.lease.is_some().then_some(&request.run);
        let mut unanswered = UnansweredStop(Some(self));
        let outcome = asks!(self, Stop, takes, |agent, request| agent.stop(&request)).await;
        unanswered.0.take_if(|_| outcome.is_ok());
        outcome
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        let _under_way = self.stage.start_under_way(&self.node);
        asks!(self, Start, None, |agent| agent.start()).await
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        asks!(self, Container, None, |agent, request| agent.container(&request)).await
    }
}

#[async_trait]
impl NodeKafka for Link {
    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        // Faults that aim at the questions of a start hit this one too.
        asks!(self, Kafka, None, |agent, request| agent.serving(&request)).await
    }

    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        asks!(self, Kafka, None, |agent, question| agent.node.kafka(question)).await
    }

    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError> {
        let properties = &properties.to_owned();
        asks!(self, QuorumSetup, None, |agent, properties| agent
            .node
            .quorum_setup(&properties))
        .await
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        asks!(self, Topics, None, |agent, request| agent.topics(&request)).await
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        asks!(self, Listeners, None, |agent, handshake| agent
            .node
            .listeners(handshake))
        .await
    }
}

#[async_trait]
impl NodeFiles for Link {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        asks!(self, Files, None, |agent, request| agent.node.files(&request)).await
    }
}

#[async_trait]
impl NodeLease for Link {
    async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError> {
        self.slot.lock().await.standing.claims(claim);
        let report = asks!(self, Claim, None, |agent, claim| agent.claim(claim)).await?;
        self.slot.lock().await.standing.is_answered(&report);
        Ok(report)
    }

    async fn holds(&self, run: &RunId) -> Result<Held, NodeError> {
        asks!(self, Holds, None, |agent, run| agent.holds(&run)).await
    }

    async fn agree(&self, run: &RunId) -> Result<(), NodeError> {
        asks!(self, Agree, None, |agent, run| agent.agree(&run)).await
    }

    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError> {
        self.slot.lock().await.standing.lets_go();
        asks!(self, EndLease, None, |agent, run| agent.end_lease(&run)).await
    }

    async fn release(&self) -> Result<(), NodeError> {
        let unheard = {
            let slot = self.slot.lock().await;
            let is_cut_off = !slot.connection.as_ref().is_some_and(Connection::is_good);
            slot.leased.clone().filter(|_| is_cut_off)
        };
        if let Some(run) = unheard {
            self.end_lease(&run).await?;
        }
        let mut slot = self.slot.lock().await;
        if let Some(beside) = self.beside.lock().await.take() {
            let _ = beside.goodbye().await;
        }
        let Some(connection) = slot.connection.take() else {
            return Ok(());
        };
        match connection.goodbye().await {
            Ok(()) => {
                slot.leased = None;
                slot.standing.lets_go();
                Ok(())
            }
            Err(Lost) if slot.leased.is_none() => Ok(()),
            Err(Lost) => Err(lost(&self.node)),
        }
    }
}

async fn connection_lost(connection: &Connection) {
    connection.wire.breaks().await;
}

/// The chunk as it arrives, possibly with a flipped bit.
fn arriving(chunk: Bytes, flips_bit: bool) -> Bytes {
    if !flips_bit {
        return chunk;
    }
    let mut bytes = chunk.to_vec();
    let middle = bytes.len() / 2;
    if let Some(byte) = bytes.get_mut(middle) {
        *byte ^= 1;
    }
    bytes.into()
}

fn stream_failed(error: StreamError) -> NodeError {
    match error {
        StreamError::Interrupted => NodeError::new(NodeErrorKind::Interrupted, "interrupted"),
        error => NodeError::new(NodeErrorKind::Io, kbo_core::run::report::chain(&error)),
    }
}

/// An archive on its way to the centre.
struct Outgoing(mpsc::Sender<Bytes>);

#[async_trait]
impl ByteSink for Outgoing {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        let sent = self.0.send(chunk).await;
        sent.map_err(|_| StreamError::Other("the client has ended the archive".to_owned()))
    }
}

/// An archive on its way to the node.
struct Incoming<'r>(&'r mut mpsc::Receiver<Result<Option<Bytes>, StreamError>>);

#[async_trait]
impl ByteSource for Incoming<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        let broken = || StreamError::Other("the client was lost in the middle of an archive".to_owned());
        self.0.recv().await.ok_or_else(broken)?
    }
}
