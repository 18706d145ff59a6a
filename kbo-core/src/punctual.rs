//! Deadlines for requests to nodes: a node that hangs fails its step instead of blocking the run.
//!
//! Without them a frozen disk, a silent container engine or a half-open connection could prolong the run, and the
//! cluster's downtime, indefinitely.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::ports::clock::Clock;
use crate::ports::decorator::{Ask, Asked, Decorator};
use crate::ports::node::*;
use crate::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};

/// Facts include a look at every file of the directories. Nothing is stopped meanwhile.
const FACTS: Duration = Duration::from_secs(1800);
/// Extra time for starting a container compared with inspecting it: the engine inspects it first.
const START: Duration = Duration::from_secs(40);
/// Pulling an image or formatting log dirs.
const CONTAINER: Duration = Duration::from_secs(2400);
/// Removing files, while the cluster runs.
const CLEAN: Duration = Duration::from_secs(1800);
/// A claim at the beginning of a run. Nothing is stopped yet, but the node may have to finish a stop and undo a dead
/// run first.
const CLAIM: Duration = Duration::from_secs(1800);
/// Copying whole partitions, while the cluster runs.
const COPY: Duration = Duration::from_secs(6 * 3600);
/// Requests about the lease.
const LEASE: Duration = Duration::from_secs(30);
/// How long a stream may stand still.
const STALL: Duration = Duration::from_secs(300);
/// Lower bound for copying, linking and hashing, in bytes per second. It limits snapshots that have to copy, and the
/// check of unpacked data.
const SLOWEST: u64 = 10 << 20;
/// Lower bound for linking, in files per second.
const SLOWEST_FILES: u64 = 500;

/// Decorates a [`NodeTransport`] with deadlines. A late request fails with [`NodeErrorKind::TimedOut`] and is dropped.
pub struct PunctualNode {
    inner: Arc<dyn NodeTransport>,
    clock: Arc<dyn Clock>,
    /// Deadline for requests that move no data: inspecting the container, asking Kafka, renaming, reading small files.
    /// A stop gets Kafka's own timeout on top, since the engine still has to kill the process and to unmount.
    patience: Duration,
    /// Extra seconds for a snapshot, estimated from the last facts.
    snapshot: AtomicU64,
    /// Extra seconds for the next request: a stop that timed out may have to finish first.
    stopping: AtomicU64,
}

impl PunctualNode {
    /// Wraps `inner`. `patience` is the deadline for requests that move no data.
    pub fn new(inner: Arc<dyn NodeTransport>, clock: Arc<dyn Clock>, patience: Duration) -> Self {
        Self {
            inner,
            clock,
            patience,
            snapshot: AtomicU64::new(0),
            stopping: AtomicU64::new(0),
        }
    }

    /// The deadline of an operation, and the operation's name for messages.
    fn limit(&self, asked: Asked<'_>) -> (Duration, &'static str) {
        let patience = self.patience;
        let snapshot = patience + Duration::from_secs(self.snapshot.load(Ordering::Relaxed));
        match asked {
            Asked::Facts(request) if request.datasets.is_empty() => (patience, "inspect its container and directories"),
            Asked::Facts(_) => (FACTS, "inspect its container and directories"),
            Asked::Space => (patience, "report its free space"),
            Asked::ProveClean => (patience, "check its clean stop"),
            Asked::Snapshot => (snapshot, "take a snapshot"),
            Asked::Format => (CONTAINER, "format its log dirs"),
            Asked::Swap => (patience, "swap its directories"),
            Asked::SwapBack => (patience, "swap its directories back"),
            Asked::Clean => (CLEAN, "remove work folders"),
            Asked::Look => (patience, "tell its container's state"),
            Asked::Stop(request) => (request.timeout + patience, "stop its container"),
            Asked::Start => (patience + START, "start its container"),
            Asked::Container(ContainerRequest::Create(_) | ContainerRequest::Replace { .. }) => {
                (CONTAINER, "change or compare its container")
            }
            Asked::Container(_) => ((patience + START) * 2, "change or compare its container"),
            Asked::Kafka => (patience, "ask its Kafka"),
            Asked::QuorumSetup => (patience, "read its properties file"),
            Asked::Listeners => (patience, "list its listeners"),
            Asked::Topics(TopicsRequest::Admin(_)) => (patience, "ask its Kafka"),
            Asked::Topics(TopicsRequest::CheckUndone(_)) => (FACTS, "read the partitions that it keeps"),
            Asked::Topics(TopicsRequest::SetAside { .. }) => (snapshot, "set partitions aside"),
            Asked::Topics(TopicsRequest::StageAside { .. }) => (COPY, "stage the partitions that were set aside"),
            Asked::Files(_) => (patience, "read or write files"),
            Asked::Fence(FenceRequest::Link { .. }) => (snapshot, "link for an instant backup"),
            Asked::Fence(FenceRequest::Keep { .. }) => (snapshot, "keep for an instant backup"),
            // The node thaws by itself long before this deadline.
            Asked::Fence(FenceRequest::Freeze { .. }) => (LEASE, "freeze for an instant backup"),
            Asked::Fence(FenceRequest::Thaw { .. }) => (LEASE, "thaw for an instant backup"),
            // During an undo the other nodes, and with them the cluster, wait for this answer.
            Asked::Claim(claim) if claim.undoing => (patience, "accept the run's claim"),
            Asked::Claim(_) => (CLAIM, "accept the run's claim"),
            Asked::Holds => (LEASE, "confirm its lease"),
            Asked::Agree => (LEASE, "keep the swapped data"),
            Asked::EndLease | Asked::Release => (LEASE, "release its lease"),
        }
    }

    async fn within<T>(
        &self,
        limit: Duration,
        what: &str,
        operation: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        let limit = limit + Duration::from_secs(self.stopping.load(Ordering::Relaxed));
        tokio::select! {
            biased;
            done = operation => {
                if !done.as_ref().is_err_and(|error| error.kind == NodeErrorKind::Unreachable) {
                    self.stopping.store(0, Ordering::Relaxed);
                }
                done
            }
            () = self.clock.expire(limit) => Err(self.late(limit, what)),
        }
    }

    fn late(&self, limit: Duration, what: &str) -> NodeError {
        let text = format!(
            "{} did not answer within {} s when asked to {what}",
            self.inner.name(),
            limit.as_secs()
        );
        NodeError::new(NodeErrorKind::TimedOut, text)
            .hint("its container engine or one of its disks hangs; run `docker ps` and `ls` on the data directory there to see which")
    }

    /// Completes when no chunk has moved for `limit`. Time that the other end of the stream spends on a chunk does not
    /// count.
    async fn stalled(&self, limit: Duration, flow: &Flow) {
        loop {
            let before = flow.count.load(Ordering::Relaxed);
            self.clock.expire(limit).await;
            let is_same = before == flow.count.load(Ordering::Relaxed);
            if is_same && !flow.elsewhere.load(Ordering::Relaxed) {
                return;
            }
        }
    }
}

#[async_trait]
impl Decorator for PunctualNode {
    fn inner(&self) -> &dyn NodeTransport {
        &*self.inner
    }

    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError> {
        let (limit, what) = self.limit(asked);
        let answer = self.within(limit, what, ask()).await;
        match (asked, answer) {
            // Asked once more: one slow answer of an engine is no reason to undo a run.
            (Asked::Look, Err(error)) if error.kind == NodeErrorKind::TimedOut => self.within(limit, what, ask()).await,
            (Asked::Stop(_), Err(error))
                if matches!(error.kind, NodeErrorKind::Unreachable | NodeErrorKind::TimedOut) =>
            {
                self.stopping.store(limit.as_secs(), Ordering::Relaxed);
                Err(error)
            }
            (_, answer) => answer,
        }
    }

    async fn pass_archive(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        let flow = Flow::default();
        let mut counted = Counted {
            stream: sink,
            flow: &flow,
        };
        tokio::select! {
            biased;
            done = self.inner.archive(request, &mut counted) => done,
            () = self.stalled(STALL, &flow) => Err(self.late(STALL, "send more of its archive")),
        }
    }

    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        // After the last byte the node still has to sync the data and read them back.
        let limit = STALL + Duration::from_secs(request.raw_size / SLOWEST);
        let flow = Flow::default();
        let mut counted = Counted {
            stream: source,
            flow: &flow,
        };
        tokio::select! {
            biased;
            done = self.inner.stage(request, &mut counted) => done,
            () = self.stalled(limit, &flow) => Err(self.late(limit, "unpack more of the archive")),
        }
    }

    fn saw(&self, facts: &NodeFacts) {
        if facts.dirs.is_empty() {
            return;
        }
        let seconds = facts.dirs.iter().map(|dir| {
            let copied = match dir.link {
                LinkProbe::Fails(_) => dir.bytes,
                LinkProbe::Works | LinkProbe::NoFolder(_) | LinkProbe::Untried => dir.copied_bytes,
            };
            copied / SLOWEST + dir.files / SLOWEST_FILES
        });
        self.snapshot.store(seconds.sum(), Ordering::Relaxed);
    }
}

/// Progress of a stream.
#[derive(Default)]
struct Flow {
    count: AtomicU64,
    /// Whether the other end of the stream is handling a chunk. It has its own deadlines.
    elsewhere: AtomicBool,
}

struct Counted<'f, 's, S: ?Sized> {
    stream: &'s mut S,
    flow: &'f Flow,
}

impl<S: ?Sized> Counted<'_, '_, S> {
    fn leaves(&self) {
        self.flow.count.fetch_add(1, Ordering::Relaxed);
        self.flow.elsewhere.store(true, Ordering::Relaxed);
    }

    fn is_back(&self) {
        self.flow.count.fetch_add(1, Ordering::Relaxed);
        self.flow.elsewhere.store(false, Ordering::Relaxed);
    }
}

#[async_trait]
impl<'s> ByteSink for Counted<'_, '_, dyn ByteSink + 's> {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.leaves();
        let written = self.stream.write(chunk).await;
        self.is_back();
        written
    }

    fn cut(&self) -> Option<CutKey> {
        self.stream.cut()
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        self.leaves();
        let response = self.stream.ask(query).await;
        self.is_back();
        response
    }
}

#[async_trait]
impl<'s> ByteSource for Counted<'_, '_, dyn ByteSource + 's> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        self.leaves();
        let chunk = self.stream.next().await;
        self.is_back();
        chunk
    }
}
