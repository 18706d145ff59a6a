//! Keeps a broker's stop from taking five minutes.
//!
//! `BrokerServer.shutdown` waits that long for the quorum's permission. The last combined nodes take their quorum with them, so they get
//! their signals on one [`Cue`]. If a broker is left without a quorum all the same, its agent ends the wait (`attach.rs`).
//!
//! The leader of a quorum writes a record twice a second, and every node copies it. So a node's own metadata log shows whether it has a
//! quorum, without credentials and without the central machine. A broker closes its ports as soon as its wait is over.

mod attach;
mod cue;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use attach::AttachError;
pub(crate) use attach::Wait;
pub use attach::serve_attach;
pub(crate) use cue::Cue;
use kbo_archive::format::chunk::has_batches;
use kbo_core::ports::monitor::{NODE_NOTE, NODE_WARNING};
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, LogDirLock, NodeError, StopRequest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::processes::Processes;
use crate::data::facts::log_dir_facts;
use crate::local::{LocalNode, blocking};

const LOOK: Duration = Duration::from_millis(250);
/// Longer than the two seconds after which Kafka itself gives its leader up.
const SILENCE: Duration = Duration::from_secs(3);
/// A quorum that works has answered by then, even after an election, or if it had to fence a dead broker first.
const OVERDUE: Duration = Duration::from_secs(15);
/// Pauses after a broker was not found waiting, and after its JVM could not be asked.
const AGAIN: Duration = Duration::from_secs(1);
const AFTER_FAILURE: Duration = Duration::from_secs(15);
/// How long a finished stop waits for the result of an attempt, which may be what has finished it.
const RESULT: Duration = Duration::from_secs(2);

const ENDED: &str = "its broker waited in vain for the quorum's permission to stop; kbo has ended that wait";
const UNSIGNALLED: &str =
    "kbo waits for its broker, which has no quorum, to begin its shutdown; a hook or a script may hold the signal back";
const REMEDY: &str = "with controlled.shutdown.enable=false in its settings, Kafka stops without that permission";

/// The newest segment of the metadata log, with its size.
type LogEnd = Option<(PathBuf, u64)>;

/// Tells from the metadata log when a stopping broker can no longer expect its permission.
struct QuorumWatch {
    may_lack_quorum: bool,
    begun: Instant,
    grown: Instant,
    end: LogEnd,
}

impl QuorumWatch {
    fn new(may_lack_quorum: bool, now: Instant) -> Self {
        Self {
            may_lack_quorum,
            begun: now,
            grown: now,
            end: None,
        }
    }

    fn is_lost(&mut self, end: LogEnd, now: Instant) -> bool {
        if end != self.end {
            (self.end, self.grown) = (end, now);
        }
        let is_silent_for = |time| self.end.is_some() && now - self.grown >= time;
        if self.may_lack_quorum {
            // Before Kafka 3.7, a leader without followers goes on writing.
            is_silent_for(SILENCE) || now - self.begun >= OVERDUE
        } else {
            is_silent_for(OVERDUE)
        }
    }
}

impl LocalNode {
    /// Awaits `stop`, and meanwhile ends the broker's wait if its quorum is gone.
    pub(crate) async fn assist<T>(&self, request: &StopRequest, stop: impl Future<Output = T>) -> T {
        let is_broker = !self.is_companion() && self.spec.role.is_broker();
        let attempt = Mutex::new(());
        let (mut stop, mut watch) = (Box::pin(stop), Box::pin(self.watch_stop(request, &attempt)));
        let stopped = tokio::select! {
            biased;
            stopped = &mut stop => stopped,
            () = &mut watch, if is_broker => return stop.await,
        };
        tokio::select! {
            biased;
            _ = timeout(RESULT, attempt.lock()) => {}
            () = watch, if is_broker => {}
        }
        stopped
    }

    /// Returns once it has ended the wait. It holds `attempt` while it tries that.
    async fn watch_stop(&self, request: &StopRequest, attempt: &Mutex<()>) {
        let (mut watch, mut has_warned) = (QuorumWatch::new(request.may_lack_quorum, Instant::now()), false);
        let mut pause = LOOK;
        loop {
            sleep(pause).await;
            let is_lost = watch.is_lost(self.metadata_end().await, Instant::now());
            pause = if is_lost { AGAIN } else { LOOK };
            if !is_lost || !self.may_be_waiting().await {
                continue;
            }
            let under_way = attempt.lock().await;
            let warning = match self.end_wait().await {
                Ok(Wait::Ended) => return self.tell(NODE_NOTE, ENDED),
                Ok(Wait::Absent) if watch.grown.elapsed() < OVERDUE => continue,
                Ok(Wait::Absent) => UNSIGNALLED.to_owned(),
                Err(error) => {
                    pause = AFTER_FAILURE;
                    format!(
                        "its broker waits up to five minutes for the quorum's permission to stop; kbo cannot end that wait: {}; {REMEDY}",
                        error.message
                    )
                }
            };
            drop(under_way);
            if !has_warned && self.may_be_waiting().await {
                has_warned = true;
                self.tell(NODE_WARNING, &warning);
            }
        }
    }

    async fn metadata_end(&self) -> LogEnd {
        let dirs = self.spec.log_dirs();
        let newest = move || {
            let logs = dirs
                .iter()
                .flat_map(|dir| dir.path.join("__cluster_metadata-0").read_dir());
            let files = logs.flatten().flatten().map(|entry| entry.path());
            let segment = files.filter(|file| has_batches(&file.to_string_lossy())).max()?;
            let size = segment.metadata().ok()?.len();
            Some((segment, size))
        };
        kbo_archive::store::on_thread(newest).await.ok()?
    }

    /// False if the broker's port is closed. One that does not let kbo in may be waiting like any other.
    async fn may_be_waiting(&self) -> bool {
        let answer = async { self.prober().await?.ask(KafkaQuestion::Alive).await }.await;
        match answer {
            Ok(answer) => answer == KafkaAnswer::Alive,
            Err(_) => self.has_locked_logs().await,
        }
    }

    async fn has_locked_logs(&self) -> bool {
        let dirs = self.spec.log_dirs();
        let is_locked = move || dirs.iter().any(|dir| log_dir_facts(dir).lock == LogDirLock::Held);
        kbo_archive::store::on_thread(is_locked).await.unwrap_or(false)
    }

    async fn end_wait(&self) -> Result<Wait, NodeError> {
        if let Some(pod) = &self.pod {
            return pod.end_wait().await;
        }
        let container = self.inspect().await?.ok_or_else(|| self.missing())?;
        let (kafka, _) = Processes::of(container.home()).kafka().ok_or(AttachError::Unseen)?;
        blocking(move || attach::end_wait(kafka)).await
    }

    /// The reply to the stop would come too late for this.
    fn tell(&self, kind: &str, text: &str) {
        self.progress_of(format!("{kind}{text}"), 0)(0);
    }
}
