//! Deadlines for requests to nodes: a node that hangs fails its step instead of blocking the run.
//!
//! Without them a frozen disk, a silent container engine or a half-open connection could prolong the run, and the
//! cluster's downtime, indefinitely. The deadline of each operation is in the table of [`operations`](super::operations); a stream has
//! none, but must not stand still.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::inventory::Runner;
use crate::ports::clock::Clock;
use crate::ports::decorator::{Ask, Asked, Decorator};
use crate::ports::node::*;
use crate::ports::operations::Limit;
use crate::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};

/// How long a stream may stand still.
const STALL: Duration = Duration::from_secs(300);
/// How often a stream is looked at within its limit. A stall is noticed up to one such interval late.
const LOOKS: u32 = 10;
/// Lower bound for copying, linking and hashing, in bytes per second. It limits snapshots that have to copy, and the
/// check of unpacked data.
const SLOWEST: u64 = 10 << 20;
/// Lower bound for linking, in files per second.
const SLOWEST_FILES: u64 = 500;

/// Decorates a [`NodeTransport`] with deadlines. A late request fails with [`NodeErrorKind::TimedOut`] and is dropped.
pub struct DeadlineNode {
    inner: Arc<dyn NodeTransport>,
    clock: Arc<dyn Clock>,
    /// Deadline for requests that move no data: inspecting the container, asking Kafka, renaming, reading small files.
    /// A stop gets Kafka's own timeout on top, since the engine still has to kill the process and to unmount.
    patience: Duration,
    /// Extra seconds for a snapshot, estimated from the last facts.
    snapshot: AtomicU64,
    /// Extra seconds for the next request: a stop that timed out may have to finish first.
    stopping: AtomicU64,
    runner: Runner,
}

impl DeadlineNode {
    /// Wraps `inner`. `patience` is the deadline for requests that move no data.
    pub fn new(inner: Arc<dyn NodeTransport>, clock: Arc<dyn Clock>, patience: Duration) -> Self {
        Self {
            inner,
            clock,
            patience,
            snapshot: AtomicU64::new(0),
            stopping: AtomicU64::new(0),
            runner: Runner::default(),
        }
    }

    /// Says what runs the node, for the hint if it hangs.
    #[must_use]
    pub fn run_by(self, runner: Runner) -> Self {
        Self { runner, ..self }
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
        NodeError::new(NodeErrorKind::TimedOut, text).hint(self.runner.why_it_hangs())
    }
}

#[async_trait]
impl Decorator for DeadlineNode {
    fn inner(&self) -> &dyn NodeTransport {
        &*self.inner
    }

    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError> {
        let (limit, what) = asked.deadline();
        let limit = match limit {
            Limit::Patience => self.patience,
            Limit::PatiencePlus(more) => self.patience + more,
            Limit::TwicePatiencePlus(more) => (self.patience + more) * 2,
            Limit::Linking => self.patience + Duration::from_secs(self.snapshot.load(Ordering::Relaxed)),
            Limit::Fixed(limit) => limit,
        };
        let answer = self.within(limit, what, ask()).await;
        match (asked, answer) {
            // Asked once more: one slow answer of an engine is no reason to undo a run.
            (Asked::Look | Asked::Probe, Err(error)) if error.kind == NodeErrorKind::TimedOut => {
                self.within(limit, what, ask()).await
            }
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
        let (stream, flow) = (sink, &Flow::default());
        let mut meter = Meter { stream, flow };
        tokio::select! {
            biased;
            done = self.inner.archive(request, &mut meter) => done,
            () = flow.stalled(&*self.clock, STALL) => Err(self.late(STALL, "send more of its archive")),
        }
    }

    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        // After the last byte the node still has to sync the data and read them back.
        let limit = STALL + Duration::from_secs(request.raw_size / SLOWEST);
        let (stream, flow) = (source, &Flow::default());
        let mut meter = Meter { stream, flow };
        tokio::select! {
            biased;
            done = self.inner.stage(request, &mut meter) => done,
            () = flow.stalled(&*self.clock, limit) => Err(self.late(limit, "unpack more of the archive")),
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

struct Meter<'f, 's, S: ?Sized> {
    stream: &'s mut S,
    flow: &'f Flow,
}

impl Flow {
    /// Completes when no chunk has moved for `limit`. Time that the other end of the stream spends on a chunk does not
    /// count.
    async fn stalled(&self, clock: &dyn Clock, limit: Duration) {
        let mut still = 0;
        while still < LOOKS {
            let before = self.count.load(Ordering::Relaxed);
            clock.expire(limit / LOOKS).await;
            let is_still = before == self.count.load(Ordering::Relaxed) && !self.elsewhere.load(Ordering::Relaxed);
            still = if is_still { still + 1 } else { 0 };
        }
    }

    /// Waits for the other end of the stream.
    async fn other_end<T>(&self, work: impl Future<Output = T>) -> T {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.elsewhere.store(true, Ordering::Relaxed);
        let done = work.await;
        self.count.fetch_add(1, Ordering::Relaxed);
        self.elsewhere.store(false, Ordering::Relaxed);
        done
    }
}

#[async_trait]
impl<'s> ByteSink for Meter<'_, '_, dyn ByteSink + 's> {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.flow.other_end(self.stream.write(chunk)).await
    }

    fn cut(&self) -> Option<CutKey> {
        self.stream.cut()
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        self.flow.other_end(self.stream.ask(query)).await
    }
}

#[async_trait]
impl<'s> ByteSource for Meter<'_, '_, dyn ByteSource + 's> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        self.flow.other_end(self.stream.next()).await
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    /// A stream that moves up to a certain second, and its time.
    struct Trickle {
        flow: Flow,
        until: u64,
        now: AtomicU64,
    }

    #[async_trait]
    impl Clock for Trickle {
        fn now(&self) -> Timestamp {
            Timestamp::UNIX_EPOCH
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(self.now.load(Ordering::Relaxed))
        }

        async fn sleep(&self, time: Duration) {
            if self.now.fetch_add(time.as_secs(), Ordering::Relaxed) < self.until {
                self.flow.other_end(async {}).await;
            }
        }
    }

    #[tokio::test]
    async fn a_stall_is_noticed_soon_after_its_limit_whenever_it_begins() {
        for until in [0, 1, 299, 301, 1000] {
            let stream = Trickle {
                flow: Flow::default(),
                until,
                now: AtomicU64::new(0),
            };
            stream.flow.stalled(&stream, STALL).await;
            let waited = stream.monotonic().as_secs() - until;
            assert!((300..=330).contains(&waited), "{waited} s after second {until}");
        }
    }
}
