//! The centre's end of the pipe: a node behind a carrier.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kbo_core::agent::Standing;
use kbo_core::ids::NodeName;
use kbo_core::ports::login::TokenSource;
use kbo_core::ports::node::*;
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use kbo_core::secret::Secret;
use kbo_core::text::counted;
use kbo_kafka::client::sasl::token;
use tokio::sync::Mutex;

use super::connection::Connection;
use super::keep_alive::KeepAlive;
use super::limits::ClientLimits;
use super::proto::{Frame, Parts, Progress, ProtoError, Reply, Request, decode, encode};
use super::slot::Slot;
use super::spec::{NodeSpec, ProgressSink};
use super::wire::send_data;
use crate::carriers::Carrier;
use crate::systemd::systemctl::Systemctl;

/// A node behind a carrier.
///
/// The first call connects. If the connection broke between two calls, the next call reconnects. If it breaks during a
/// call, the client reconnects and repeats the call once, provided that this is safe ([`Request::may_be_repeated`]).
/// Otherwise the call fails with [`NodeErrorKind::Unreachable`], and the node undoes its part unless a later call takes
/// over the lease. While a run holds the node's lease, a broken idle connection is replaced immediately.
///
/// Dropping a call's future also drops the connection.
pub struct RemoteNode<C> {
    spec: NodeSpec,
    carrier: Arc<C>,
    limits: ClientLimits,
    progress: Option<ProgressSink>,
    /// The local systemd that runs the node's container, if the agent has no access to it.
    systemd: Option<Systemctl>,
    slot: Arc<Mutex<Slot>>,
    tender: OnceLock<KeepAlive>,
    /// A second connection, for requests that cannot wait while the first one transfers an archive. It belongs to no
    /// run and holds no lease.
    beside: Arc<Mutex<Option<Connection>>>,
}

/// Time limit for the goodbye on the second connection, on which nothing depends.
const GOODBYE: Duration = Duration::from_secs(2);

pub(super) const WRONG_REPLY: ProtoError = ProtoError::Unexpected("reply to another request");

/// Why a call failed.
enum Failed {
    /// The node reported an error. The connection still works.
    There(NodeError),
    /// The connection failed.
    Connection(ProtoError),
}

impl From<ProtoError> for Failed {
    fn from(error: ProtoError) -> Self {
        Failed::Connection(error)
    }
}

impl<C: Carrier + 'static> Named for RemoteNode<C> {
    fn name(&self) -> &NodeName {
        &self.spec.node
    }
}

impl<C: Carrier + 'static> RemoteNode<C> {
    /// Creates a node from `spec`, which has the directories as configured, that is reached through `carrier`.
    pub fn new(spec: NodeSpec, carrier: C) -> Self {
        Self {
            spec,
            carrier: Arc::new(carrier),
            limits: ClientLimits::default(),
            progress: None,
            systemd: None,
            slot: Arc::default(),
            tender: OnceLock::new(),
            beside: Arc::default(),
        }
    }

    /// Reports the progress of archiving and staging to `progress`.
    #[must_use]
    pub fn with_progress(mut self, progress: ProgressSink) -> Self {
        self.progress = Some(progress);
        self
    }

    /// Replaces the default timeouts.
    #[must_use]
    pub fn with_limits(mut self, limits: ClientLimits) -> Self {
        self.limits = limits;
        self
    }

    /// Asks the local systemd which unit runs the container. For a local engine, whose agent runs in a container and
    /// cannot ask.
    #[must_use]
    pub fn with_systemd_of_here(mut self) -> Self {
        self.systemd = Some(Systemctl::default());
        self
    }

    /// Starts replacing broken idle connections as soon as the run holds the node's lease.
    fn tends(&self, slot: &Slot) {
        if slot.standing.bound.is_some() {
            self.tender.get_or_init(|| {
                let (slot, carrier) = (Arc::clone(&self.slot), Arc::clone(&self.carrier));
                KeepAlive::new(slot, carrier, self.spec.clone(), self.limits.clone())
            });
        }
    }

    /// Performs a call without bulk data.
    pub(super) async fn call(&self, request: Request) -> Result<Reply, NodeError> {
        match &request {
            Request::Space(_) => return self.call_beside(request).await,
            // Check the limits before creating a message that is too large to send.
            Request::Files(files) => files.0.check()?,
            _ => {}
        }
        let mut reply = self.send_request(&request).await?;
        match (&request, &mut reply) {
            (Request::EndLease(_), Reply::Done) => self.slot.lock().await.leased = None,
            (_, Reply::Kafka(KafkaAnswer::ClientEndpoints(endpoints))) => {
                let logins = endpoints
                    .listeners
                    .iter_mut()
                    .flatten()
                    .filter_map(|one| one.sasl.as_mut()?.tokens());
                for source in logins.filter(|source| **source == TokenSource::Centre) {
                    *source = self.token_command().unwrap_or(TokenSource::Centre);
                }
            }
            (Request::Facts(_), Reply::Facts(facts)) => {
                if let (Some(systemd), None, Ok(Some(container))) = (&self.systemd, &facts.unit, &facts.container) {
                    facts.unit = systemd.unit_of(&self.spec.container, container).await;
                }
            }
            _ => {}
        }
        Ok(reply)
    }

    pub(super) async fn pass_archive(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let mut connection = self.connected(&mut slot).await?;
        let outcome = self.receive(&mut connection, request, sink).await;
        self.settle(&mut slot.connection, connection, outcome).await
    }

    pub(super) async fn pass_stage(
        &self,
        request: &StageRequest,
        source: &mut dyn ByteSource,
    ) -> Result<StageReport, NodeError> {
        let mut slot = self.slot.lock().await;
        let mut connection = self.connected(&mut slot).await?;
        slot.sending(Some(&request.run));
        self.tends(&slot);
        let outcome = self.send(&mut connection, request, source).await;
        self.settle(&mut slot.connection, connection, outcome).await
    }

    pub(super) async fn pass_release(&self) -> Result<(), NodeError> {
        let released = self.give_back().await;
        self.close_beside().await;
        self.carrier.closed().await;
        released
    }

    /// Sends a request, and once more over a new connection if that is safe.
    async fn send_request(&self, request: &Request) -> Result<Reply, NodeError> {
        let mut repeat = request.may_be_repeated();
        let mut slot = self.slot.lock().await;
        slot.before(request);
        loop {
            // The connection leaves the slot during the call, so that a dropped call does not leave a half-used
            // connection behind.
            let mut connection = self.connected(&mut slot).await?;
            let bound = slot.standing.bound.clone();
            slot.sending(request.takes_lease());
            if request.ends_lease() {
                // The node may carry out this request even if the answer is lost. The next connection must not expect
                // the lease then.
                slot.standing.lets_go();
            }
            match self.exchange(&mut connection, request).await {
                Ok(reply) => {
                    slot.connection = Some(connection);
                    if let Reply::Claim(report) = &reply {
                        slot.standing.is_answered(report);
                    }
                    self.tends(&slot);
                    return Ok(reply);
                }
                Err(Failed::There(error)) => {
                    slot.connection = Some(connection);
                    slot.standing.bound = bound;
                    return Err(error);
                }
                Err(Failed::Connection(error)) => {
                    let error = self.lost(connection, &error).await;
                    if !repeat {
                        return Err(error);
                    }
                    repeat = false;
                    tracing::warn!(node = %self.spec.node, %error, "reconnecting");
                }
            }
        }
    }

    /// Performs a call over the second connection, and reconnects if necessary.
    async fn call_beside(&self, request: Request) -> Result<Reply, NodeError> {
        let mut beside = Arc::clone(&self.beside).lock_owned().await;
        let (mut beside, mut connection) = match beside.take().take_if(|connection| connection.is_good()) {
            Some(connection) => (beside, connection),
            None => {
                // The caller gives up as soon as its archives are done. A helper container that is left half made would stay, so a task
                // completes it, and holds the lock for which the release waits.
                let (carrier, spec, limits) = (Arc::clone(&self.carrier), self.spec.clone(), self.limits.clone());
                let opening = tokio::spawn(async move {
                    let opened = Connection::open(&carrier, &spec, &limits, Standing::default()).await;
                    opened.map(|connection| (beside, connection))
                });
                opening
                    .await
                    .map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))??
            }
        };
        let outcome = self.exchange(&mut connection, &request).await;
        self.settle(&mut beside, connection, outcome).await
    }

    /// Gives up the lease first. Everything else that remains open undoes nothing.
    async fn give_back(&self) -> Result<(), NodeError> {
        let (unheard, has_deeds) = {
            let mut slot = self.slot.lock().await;
            let is_cut_off = !slot.connection.as_mut().is_some_and(Connection::is_good);
            let held = slot.leased.clone().or_else(|| slot.standing.bound.clone());
            // From here on, no connection is restored to keep the lease.
            slot.standing.lets_go();
            (held.filter(|_| is_cut_off), slot.leased.is_some())
        };
        if let Some(run) = unheard {
            // An agent that lost its connection may still be about to undo changes that are now final.
            match self.end_lease(&run).await {
                Err(error) if has_deeds => return Err(error),
                // A lease that only has a claim undoes nothing, and ends after its grace period.
                Err(error) => {
                    tracing::debug!(node = %self.spec.node, %error, "the lease remains until its grace period ends")
                }
                Ok(()) => {}
            }
        }
        let mut slot = self.slot.lock().await;
        let Some(mut connection) = slot.connection.take() else {
            return Ok(());
        };
        let said = async {
            connection.send(Frame::Goodbye).await?;
            self.reply(&mut connection).await
        };
        match said.await {
            Ok(_) => {
                slot.leased = None;
                slot.standing.lets_go();
                Ok(())
            }
            Err(Failed::There(error)) => Err(error),
            Err(Failed::Connection(_)) if slot.leased.is_none() => Ok(()),
            Err(Failed::Connection(error)) => Err(self.lost(connection, &error).await),
        }
    }

    /// Ends the second connection. Its agent has nothing to undo, so the goodbye may get lost.
    async fn close_beside(&self) {
        if let Some(mut connection) = self.beside.lock().await.take()
            && connection.send(Frame::Goodbye).await.is_ok()
        {
            let _ = tokio::time::timeout(GOODBYE, self.reply(&mut connection)).await;
        }
    }

    fn token_command(&self) -> Option<TokenSource> {
        let source = self.spec.kafka.sasl.clone()?.tokens().cloned();
        source.filter(|source| matches!(source, TokenSource::Command(_)))
    }

    async fn exchange(&self, connection: &mut Connection, request: &Request) -> Result<Reply, Failed> {
        // The command's failure only counts if the agent does log in.
        if matches!(request, Request::Kafka(_) | Request::Topics(_) | Request::Serving(_))
            && let Some(source) = self.token_command()
            && let Ok(token) = tokio::task::spawn_blocking(move || token::current(&source)).await
        {
            let token = token
                .as_ref()
                .map(Secret::expose)
                .map_err(|error| NodeError::new(NodeErrorKind::Refused, error.to_string()));
            connection.send(Frame::Token(encode(&token)?)).await?;
        }
        connection.send(Frame::Request(encode(request)?)).await?;
        self.reply(connection).await
    }

    /// Waits for the reply and handles progress messages meanwhile.
    async fn reply(&self, connection: &mut Connection) -> Result<Reply, Failed> {
        let mut parts = Parts::default();
        loop {
            match connection.next().await? {
                Frame::Progress(json) => self.report(&json)?,
                Frame::Part(json) => parts.add(&json)?,
                Frame::Reply(json) => return finish(&json, parts),
                other => return Err(ProtoError::Unexpected(other.name()).into()),
            }
        }
    }

    fn report(&self, json: &[u8]) -> Result<(), ProtoError> {
        let progress: Progress = decode(json)?;
        if let Some(sink) = &self.progress {
            sink(&self.spec.node, &progress.what, progress.done, progress.total);
        }
        Ok(())
    }

    /// Returns the current connection if it still works, otherwise a new one.
    ///
    /// A new connection first claims this run's lease, so that the agent of the lost connection undoes nothing.
    async fn connected(&self, slot: &mut Slot) -> Result<Connection, NodeError> {
        if let Some(mut connection) = slot.connection.take() {
            if connection.is_good() {
                return Ok(connection);
            }
            tracing::warn!(node = %self.spec.node, carrier = %self.carrier.describe(), "the connection was lost; reconnecting");
        }
        Connection::open(&self.carrier, &self.spec, &self.limits, slot.standing.clone()).await
    }

    /// Creates the error for a connection that broke during a call. It includes the agent's last output on standard
    /// error.
    async fn lost(&self, connection: Connection, error: &ProtoError) -> NodeError {
        let text = format!(
            "the connection to the agent on {} ({}) was lost: {error}",
            self.spec.node,
            self.carrier.describe()
        );
        let kind = match error {
            ProtoError::Ended | ProtoError::Broken(_) | ProtoError::Silent(_) => NodeErrorKind::Unreachable,
            _ => NodeErrorKind::Agent,
        };
        NodeError::new(kind, connection.with_complaints(text).await)
    }

    /// Keeps the connection after the call, or turns its failure into an error.
    async fn settle<T>(
        &self,
        place: &mut Option<Connection>,
        connection: Connection,
        outcome: Result<T, Failed>,
    ) -> Result<T, NodeError> {
        let answer = match outcome {
            Ok(value) => Ok(value),
            Err(Failed::There(error)) => Err(error),
            Err(Failed::Connection(error)) => return Err(self.lost(connection, &error).await),
        };
        *place = Some(connection);
        answer
    }

    async fn receive(
        &self,
        connection: &mut Connection,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, Failed> {
        let cut = sink.cut();
        let request = match cut {
            Some(key) => Request::ArchiveChunks(request.clone(), key),
            None => Request::Archive(request.clone()),
        };
        connection.send(Frame::Request(encode(&request)?)).await?;
        let mut parts = Parts::default();
        let mut received = 0;
        let mut refused: Option<StreamError> = None;
        let reply = loop {
            match connection.next().await? {
                Frame::Data(bytes) => {
                    received += bytes.len() as u64;
                    // After the sink has failed, the agent still sends data that were on their way, and then its reply.
                    if refused.is_none()
                        && let Err(error) = sink.write(bytes).await
                    {
                        refused = Some(error);
                        connection.send(Frame::Abort).await?;
                    }
                }
                // An agent that has been told to stop waits for no answer.
                Frame::Query(_) if refused.is_some() => {}
                Frame::Query(json) => match sink.ask(decode(&json)?).await {
                    Ok(response) => connection.send(Frame::Response(encode(&response)?)).await?,
                    Err(error) => {
                        refused = Some(error);
                        connection.send(Frame::Abort).await?;
                    }
                },
                Frame::Progress(json) => self.report(&json)?,
                Frame::Part(json) => parts.add(&json)?,
                Frame::Reply(json) => break finish(&json, parts),
                other => return Err(ProtoError::Unexpected(other.name()).into()),
            }
        };
        if let Some(error) = refused {
            return Err(Failed::There(stream_failed("take the archive", error)));
        }
        match reply? {
            // Chunks have a count of their own, and fewer of them arrive.
            Reply::Archive(report) if report.size == received || cut.is_some() => Ok(report),
            Reply::Archive(report) => {
                let text = format!(
                    "the archive has {} bytes, but only {} received",
                    report.size,
                    counted(received, "was|were")
                );
                Err(Failed::There(NodeError::new(NodeErrorKind::Damaged, text)))
            }
            _ => Err(WRONG_REPLY.into()),
        }
    }

    async fn send(
        &self,
        connection: &mut Connection,
        request: &StageRequest,
        source: &mut dyn ByteSource,
    ) -> Result<StageReport, Failed> {
        let request = encode(&Request::Stage(request.clone()))?;
        connection.send(Frame::Request(request)).await?;
        let outbox = connection.outbox().clone();
        let mut broken: Option<StreamError> = None;
        let early = loop {
            let next = match self.watching(connection, source.next()).await? {
                Watched::Done(next) => next,
                Watched::Reply(json) => break Some(json),
            };
            match next {
                Ok(Some(bytes)) => match self.watching(connection, send_data(&outbox, bytes)).await? {
                    Watched::Done(sent) => sent?,
                    Watched::Reply(json) => break Some(json),
                },
                Ok(None) => {
                    connection.send(Frame::End).await?;
                    break None;
                }
                Err(error) => {
                    broken = Some(error);
                    connection.send(Frame::Abort).await?;
                    break None;
                }
            }
        };
        let reply = match early {
            Some(json) => {
                connection.send(Frame::Abort).await?;
                finish(&json, Parts::default())
            }
            None => self.reply(connection).await,
        };
        match (reply, broken) {
            (Err(Failed::Connection(error)), _) => Err(error.into()),
            (_, Some(error)) => Err(Failed::There(stream_failed("read the archive", error))),
            (Ok(Reply::Stage(report)), None) => Ok(report),
            (Ok(_), None) => Err(WRONG_REPLY.into()),
            (Err(error), None) => Err(error),
        }
    }

    /// Waits for `doing` and reads from the agent at the same time. An early reply means that the operation has failed.
    /// Progress messages must be read, otherwise both ends could block on writing.
    async fn watching<T>(
        &self,
        connection: &mut Connection,
        doing: impl Future<Output = T>,
    ) -> Result<Watched<T>, ProtoError> {
        // Pinned instead of recreated in each iteration, because a source may not survive being dropped in the middle
        // of a chunk.
        let mut doing = std::pin::pin!(doing);
        loop {
            tokio::select! {
                biased;
                frame = connection.next() => match frame? {
                    Frame::Progress(json) => self.report(&json)?,
                    Frame::Reply(json) => return Ok(Watched::Reply(json)),
                    other => return Err(ProtoError::Unexpected(other.name())),
                },
                done = &mut doing => return Ok(Watched::Done(done)),
            }
        }
    }
}

/// The event that came first.
enum Watched<T> {
    Done(T),
    Reply(Bytes),
}

fn finish(json: &[u8], parts: Parts) -> Result<Reply, Failed> {
    parts.finish(json)?.map_err(Failed::There)
}

fn stream_failed(what: &str, error: StreamError) -> NodeError {
    let kind = match &error {
        StreamError::Interrupted => NodeErrorKind::Interrupted,
        StreamError::Io { source, .. } if source.kind() == std::io::ErrorKind::StorageFull => NodeErrorKind::NoSpace,
        StreamError::Io { .. } | StreamError::Other(_) => NodeErrorKind::Io,
    };
    let mut message = format!("could not {what}: {error}");
    if let Some(source) = std::error::Error::source(&error) {
        message = format!("{message}: {source}");
    }
    NodeError::new(kind, message)
}

pub(super) fn violation(error: ProtoError) -> NodeError {
    NodeError::new(NodeErrorKind::Agent, error.to_string())
}
