//! The agent's side of the connection.

mod frames;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_core::agent::{Agent, AgentTimes, Leases, Standing};
use kbo_core::ports::node::KafkaAnswer;
use kbo_core::ports::node::{
    ArchiveRequest, NodeContainer, NodeData, NodeError, NodeErrorKind, NodeFiles, NodeKafka, StageRequest,
};
use kbo_core::ports::serving::ServingRequest;
use kbo_core::ports::stream::{ByteSource, CutKey};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::frames::{FrameSink, FrameSource, Incoming, progress, send_reply};
use super::proto::{Call, Frame, Hello, MAGIC, Open, ProtoError, Reply, Request, decode_and_wipe, encode};
use super::shelf::{DiskShelf, new_holder};
use super::wire::{Inbox, Outbox, spawn_reader, spawn_writer};
use crate::local::{Engine, Freezing, LocalNode, NodeSpec};
use crate::system_clock::SystemClock;

/// Timeouts of the agent, and replacements for tests.
#[derive(Clone)]
pub struct AgentLimits {
    /// Idle time after which a heartbeat is sent.
    pub heartbeat: Duration,
    /// Time without a frame after which the client counts as dead. A machine that loses power does not close its
    /// connections.
    pub silence: Duration,
    /// Timeouts of the operations, with and without a client.
    pub times: AgentTimes,
    /// Replaces the engine behind the socket that the client specifies.
    pub engine: Option<Arc<dyn Engine>>,
    /// The mechanism that freezes containers.
    pub freezing: Freezing,
}

impl Default for AgentLimits {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_secs(5),
            silence: Duration::from_secs(60),
            times: AgentTimes::default(),
            engine: None,
            freezing: Freezing::default(),
        }
    }
}

/// Serves one client until it says goodbye. If the client disappears instead, undoes its unfinished work on the node.
///
/// # Errors
/// Fails if the stream or the protocol fails before a node has been opened. Later errors are sent to the client.
pub async fn serve<R, W>(reader: R, mut writer: W, limits: AgentLimits) -> Result<(), NodeError>
where
    R: AsyncRead + Send + Unpin + 'static,
    W: AsyncWrite + Send + Unpin + 'static,
{
    let broken = |error: ProtoError| NodeError::new(NodeErrorKind::Agent, format!("cannot reach the client: {error}"));
    writer.write_all(MAGIC).await.map_err(|error| broken(error.into()))?;
    let (inbox, reading) = spawn_reader(reader, limits.silence);
    let (outbox, writing) = spawn_writer(writer, limits.heartbeat, Frame::Heartbeat);
    let hello = encode(&Hello::ours()).map_err(broken)?;
    let _ = outbox.send(Frame::Hello(hello)).await;

    let served = Session::open(inbox, outbox, limits).await;
    if let Ok(mut session) = served {
        let gone = session.run().await;
        let Session {
            agent, inbox, outbox, ..
        } = session;
        drop((inbox, outbox));
        // From here on, nobody reads the output of this process.
        reading.abort();
        match gone {
            Gone::Goodbye => {}
            Gone::Vanished(why) => {
                writing.abort();
                super::stdio::silence_stderr();
                tracing::warn!(node = %agent.node.spec().node, %why, "the client vanished");
                agent.vanished().await;
                return Ok(());
            }
        }
        // The last reply must have been sent before the process exits.
        let _ = tokio::time::timeout(Duration::from_secs(5), writing).await;
        return Ok(());
    }
    reading.abort();
    let _ = tokio::time::timeout(Duration::from_secs(5), writing).await;
    match served {
        // The client has received this error, and the agent itself has not failed.
        Err(error) if matches!(error.kind, NodeErrorKind::LeaseLost | NodeErrorKind::Taken) => Ok(()),
        served => served.map(|_| ()),
    }
}

/// The way in which a session ended.
enum Gone {
    /// The client said goodbye. Nothing has to be undone.
    Goodbye,
    /// The client disappeared. Its unfinished work has to be undone.
    Vanished(ProtoError),
}

/// A session with one client about one node.
struct Session {
    agent: Agent<LocalNode>,
    inbox: Inbox,
    outbox: Outbox,
}

impl Session {
    async fn open(mut inbox: Inbox, outbox: Outbox, limits: AgentLimits) -> Result<Self, NodeError> {
        let opened = match inbox.recv().await {
            Some(Ok(Frame::Open(json))) => decode_and_wipe::<Open>(json),
            Some(Ok(other)) => Err(ProtoError::Unexpected(other.name())),
            Some(Err(error)) => Err(error),
            None => Err(ProtoError::Ended),
        };
        let (standing, spec): (Standing, NodeSpec) = match opened {
            Ok(mut open) => (open.take_standing(), open.into()),
            Err(error) => {
                let error = NodeError::new(NodeErrorKind::Agent, format!("the agent could not start: {error}"));
                send_reply(&outbox, Err(error.clone())).await;
                return Err(error);
            }
        };
        let mut node = LocalNode::new(spec, Some(progress(&outbox))).with_freezing(limits.freezing.clone());
        if let Some(engine) = &limits.engine {
            node = node.with_engine(engine.clone());
        }
        if let Err(error) = node.find_unmounted().await {
            send_reply(&outbox, Err(error.clone())).await;
            return Err(error);
        }
        let clock = Arc::new(SystemClock::default());
        let shelf = DiskShelf::new(node.spec().node.clone(), node.work_root()).recognising(node.spec());
        let leases = Leases::new(Box::new(shelf), new_holder(), clock.clone());
        let mut agent = Agent::new(node, leases, standing, limits.times, clock);
        let begun = agent.come_again().await;
        let session = Self { agent, inbox, outbox };
        send_reply(&session.outbox, begun.clone().map(|()| Reply::Done)).await;
        begun.map(|()| session)
    }

    async fn run(&mut self) -> Gone {
        loop {
            let frame = match self.inbox.recv().await {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return Gone::Vanished(error),
                None => return Gone::Vanished(ProtoError::Ended),
            };
            let outcome = match frame {
                Frame::Request(json) => match Call::decode(json) {
                    Ok(Call::Request(request)) => self.answer(request).await,
                    Ok(Call::Serving(request)) => self.serving(&request).await,
                    Err(error) => Err(error),
                },
                // The abort was sent before the client received the reply.
                Frame::Abort => Ok(()),
                Frame::Goodbye => {
                    self.agent.goodbye();
                    send_reply(&self.outbox, Ok(Reply::Done)).await;
                    return Gone::Goodbye;
                }
                other => Err(ProtoError::Unexpected(other.name())),
            };
            if let Err(error) = outcome {
                let text = format!("the client violated the protocol: {error}");
                send_reply(&self.outbox, Err(NodeError::new(NodeErrorKind::Agent, text))).await;
                return Gone::Vanished(error);
            }
        }
    }

    /// Carries out a request and replies. An error means that the connection failed, and ends the session.
    async fn answer(&mut self, request: Request) -> Result<(), ProtoError> {
        tracing::debug!(request = request.operation().name(), "begin");
        let started = Instant::now();
        let mut lost = Ok(());
        let reply = match request {
            Request::Archive(request) => {
                let (reply, connection) = self.archive(&request, None).await;
                lost = connection;
                reply
            }
            Request::ArchiveChunks(request, key) => {
                let (reply, connection) = self.archive(&request, Some(key)).await;
                lost = connection;
                reply
            }
            Request::Stage(request) => {
                let (reply, connection) = self.stage(&request).await;
                lost = connection;
                reply
            }
            request => self.carry_out(request).await,
        };
        tracing::debug!(seconds = started.elapsed().as_secs_f64(), ok = reply.is_ok(), "end");
        // `stage` has already replied, so that the client may learn of a failure before it has sent everything.
        if let Some(reply) = reply.transpose() {
            send_reply(&self.outbox, reply).await;
        }
        lost
    }

    async fn serving(&mut self, request: &ServingRequest) -> Result<(), ProtoError> {
        let reply = match self.agent.serving(request).await {
            Ok(answer) => Ok(serde_json::to_string(&answer).map_err(super::json::unencodable)?),
            Err(error) => Err(error),
        };
        send_reply(&self.outbox, reply.map(|text| Reply::Kafka(KafkaAnswer::Topics(text)))).await;
        Ok(())
    }

    /// Performs the operations without bulk data.
    async fn carry_out(&mut self, request: Request) -> Result<Option<Reply>, NodeError> {
        Ok(Some(match request {
            Request::Facts(request) => Reply::Facts(Box::new(self.agent.facts(&request).await?)),
            Request::Space(datasets) => Reply::Space(self.agent.node.space(&datasets).await?),
            Request::Look => Reply::Look(self.agent.node.look().await?),
            Request::Stop(request) => Reply::Stop(self.agent.stop(&request).await?),
            Request::Start => Reply::Start(self.agent.start().await?),
            Request::Kafka(question) => Reply::Kafka(self.agent.node.kafka(question).await?),
            Request::ProveClean => Reply::Proof(self.agent.node.prove_clean().await?),
            Request::Snapshot(request) => Reply::Snapshot(self.agent.snapshot(&request).await?),
            Request::Fence(request) => Reply::Fence(self.agent.fence(&request).await?),
            Request::Swap(request) => Reply::Swap(self.agent.swap(&request).await?),
            Request::SwapBack(request) => Reply::Swap(self.agent.swap_back(&request).await?),
            Request::Clean(request) => Reply::Clean(self.agent.clean(request).await?),
            Request::Container(request) => Reply::Container(self.agent.container(&request).await?),
            Request::QuorumSetup(properties) => Reply::QuorumSetup(self.agent.node.quorum_setup(&properties).await?),
            Request::Format(request) => Reply::Format(self.agent.format(&request).await?),
            Request::Files(request) => Reply::Files(self.agent.node.files(&request.into()).await?),
            Request::Topics(request) => Reply::Topics(self.agent.topics(&request).await?),
            Request::Listeners(handshake) => Reply::Listeners(self.agent.node.listeners(handshake).await?),
            Request::Claim(claim) => Reply::Claim(self.agent.claim(*claim).await?),
            Request::Holds(run) => Reply::Holds(self.agent.holds(&run).await?),
            Request::Agree(run) => {
                self.agent.agree(&run).await?;
                Reply::Done
            }
            Request::EndLease(run) => {
                self.agent.end_lease(&run).await?;
                Reply::Done
            }
            Request::Archive(_) | Request::ArchiveChunks(..) | Request::Stage(_) => {
                return Err(NodeError::new(NodeErrorKind::Agent, "this operation needs a stream"));
            }
        }))
    }

    /// Sends an archive until it is complete, an error occurs, or the client aborts.
    async fn archive(
        &mut self,
        request: &ArchiveRequest,
        cut: Option<CutKey>,
    ) -> (Result<Option<Reply>, NodeError>, Result<(), ProtoError>) {
        let stop = CancellationToken::new();
        let (answer, answers) = mpsc::channel(1);
        let mut sink = FrameSink {
            outbox: self.outbox.clone(),
            stop: stop.clone(),
            cut,
            answers,
        };
        let mut archive = std::pin::pin!(self.agent.node.archive(request, &mut sink));
        let mut lost = Ok(());
        let report = loop {
            tokio::select! {
                report = &mut archive => break report,
                frame = self.inbox.recv(), if !stop.is_cancelled() => {
                    lost = match frame {
                        // There is one answer to each query.
                        Some(Ok(Frame::Response(json))) if answer.try_send(json.clone()).is_ok() => continue,
                        Some(Ok(Frame::Abort)) => Ok(()),
                        Some(Ok(other)) => Err(ProtoError::Unexpected(other.name())),
                        Some(Err(error)) => Err(error),
                        None => Err(ProtoError::Ended),
                    };
                    stop.cancel();
                }
            }
        };
        (report.map(|report| Some(Reply::Archive(report))), lost)
    }

    /// Receives an archive. Sends the reply itself, because after an error the client must be told while it is still
    /// sending.
    async fn stage(&mut self, request: &StageRequest) -> (Result<Option<Reply>, NodeError>, Result<(), ProtoError>) {
        let mut source = FrameSource {
            inbox: &mut self.inbox,
            state: Incoming::Open,
        };
        let staged = self.agent.stage(request, &mut source).await;
        send_reply(&self.outbox, staged.map(Reply::Stage)).await;
        let lost = loop {
            match std::mem::replace(&mut source.state, Incoming::Done) {
                Incoming::Done => break Ok(()),
                Incoming::Lost(error) => break Err(error),
                Incoming::Open => {
                    source.state = Incoming::Open;
                    let _ = source.next().await;
                }
            }
        };
        (Ok(None), lost)
    }
}
