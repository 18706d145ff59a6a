//! The agent's side of the connection.

mod frames;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_core::agent::{Agent, AgentTimes, Leases, Standing};
use kbo_core::ports::node::{ArchiveRequest, Cause, NodeData, NodeError, NodeErrorKind, StageRequest};
use kbo_core::ports::stream::{ByteSource, CutKey};
use kbo_transport::agent::proto::{Frame, Open, ProtoError, Reply, Request, decode_and_wipe};
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::agent::wire::{Inbox, Outbox, spawn_reader, spawn_writer, write_hello};
use kbo_transport::carriers::docker::inside::{NAME_VARIABLE, SOCKET_IN_HELPER};
use kbo_transport::system_clock::SystemClock;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::frames::{FrameSink, FrameSource, Incoming, progress, send_reply};
use super::lease_store::{DiskLeaseStore, new_holder};
use crate::local::{EngineSocket, Freezing, LocalNode, Runtime};

/// A client that can be heard is never quiet for so long.
const PROMPT: Duration = Duration::from_secs(15);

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
    pub engine: Option<Arc<dyn Runtime>>,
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
    write_hello(&mut writer).await.map_err(broken)?;
    let prompt = PROMPT.min(limits.silence / 4);
    let (inbox, mut reading) = spawn_reader(reader, limits.silence);
    let (outbox, writing) = spawn_writer(writer, limits.heartbeat, Frame::Heartbeat);

    let in_job = super::keeper::enrol(kbo_transport::kubernetes::Sign::Clients);
    let served = match Session::open(inbox, outbox, limits).await {
        Ok(mut session) => Ok((session.run().await, session.agent)),
        Err(error) => Err(error),
    };
    if !matches!(served, Ok((Gone::Vanished(_), _))) && in_job.is_some() {
        // `kubectl exec` can lose the last output of a process that ends before the client has closed the stream.
        let _ = (&mut reading).await;
    }
    reading.abort();
    drop(in_job);
    if let Ok((Gone::Vanished(why), mut agent)) = served {
        // From here on, nobody reads the output of this process.
        writing.abort();
        super::stdio::silence_stderr();
        tracing::warn!(node = %agent.node.spec().node, %why, "the client vanished");
        // After a longer pause, sshd or a proxy may have closed the connection for lack of a network.
        agent.node.saw_hangup = reading.await.is_ok_and(|waited| waited < prompt);
        agent.vanished().await;
        return Ok(());
    }
    // The last reply must have been sent before the process exits.
    let _ = tokio::time::timeout(Duration::from_secs(5), writing).await;
    match served {
        // The client has received this error, and the agent itself has not failed.
        Err(error) if matches!(error.kind, NodeErrorKind::LeaseLost | NodeErrorKind::Taken) => Ok(()),
        served => served.map(drop),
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
        let located = async {
            test_way_to_engine().await?;
            node.find_shelters().await?;
            node.lease_folder().await
        };
        let folder = match located.await {
            Ok(folder) => folder,
            Err(error) => {
                let error = node.spec().retold_error(error);
                send_reply(&outbox, Err(error.clone())).await;
                return Err(error);
            }
        };
        let clock = Arc::new(SystemClock::default());
        let lease_store = DiskLeaseStore::new(node.spec().node.clone(), folder).recognising(node.spec());
        let leases = Leases::new(Box::new(lease_store), new_holder(), clock.clone());
        let mut agent = Agent::new(node, leases, standing, limits.times, clock);
        let begun = agent.come_again().await;
        let session = Self { agent, inbox, outbox };
        session.reply(begun.clone().map(|()| Reply::Done)).await;
        begun.map(|()| session)
    }

    fn reply(&self, reply: Result<Reply, NodeError>) -> impl Future<Output = ()> {
        send_reply(
            &self.outbox,
            reply.map_err(|error| self.agent.node.spec().retold_error(error)),
        )
    }

    async fn run(&mut self) -> Gone {
        loop {
            let frame = match self.inbox.recv().await {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return Gone::Vanished(error),
                None => return Gone::Vanished(ProtoError::Ended),
            };
            let outcome = match frame {
                Frame::Request(json) => match decode_and_wipe(json) {
                    Ok(request) => self.answer(request).await,
                    Err(error) => Err(error),
                },
                Frame::Token(json) => decode_and_wipe(json).map(kbo_kafka::client::sasl::token::receive),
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
        let (reply, lost) = match request {
            Request::Archive(request) => self.archive(&request, None).await,
            Request::ArchiveChunks(request, key) => self.archive(&request, Some(key)).await,
            Request::Stage(request) => (Ok(None), self.stage(&request).await),
            request => (request.perform(&mut self.agent).await.map(Some), Ok(())),
        };
        tracing::debug!(seconds = started.elapsed().as_secs_f64(), ok = reply.is_ok(), "end");
        // `stage` has already replied, so that the client may learn of a failure before it has sent everything.
        if let Some(reply) = reply.transpose() {
            self.reply(reply).await;
        }
        lost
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
    async fn stage(&mut self, request: &StageRequest) -> Result<(), ProtoError> {
        let mut source = FrameSource {
            inbox: &mut self.inbox,
            state: Incoming::Open,
        };
        let staged = self.agent.stage(request, &mut source).await;
        let staged = staged.map_err(|error| self.agent.node.spec().retold_error(error));
        send_reply(&self.outbox, staged.map(Reply::Stage)).await;
        loop {
            match source.state {
                Incoming::Done => return Ok(()),
                Incoming::Lost(error) => return Err(error),
                Incoming::Open => _ = source.next().await,
            }
        }
    }
}

/// In a helper: fails unless the socket leads to an engine that has this helper.
async fn test_way_to_engine() -> Result<(), NodeError> {
    let Ok(helper) = std::env::var(NAME_VARIABLE) else {
        return Ok(());
    };
    let why = match EngineSocket::new(SOCKET_IN_HELPER).raw(&helper).await {
        Ok(Some(_)) => return Ok(()),
        Ok(None) => "another engine listens there".to_owned(),
        Err(error) => error.message,
    };
    Err(NodeError::new(NodeErrorKind::Engine, why).caused_by(Cause::NoWayToEngine))
}
