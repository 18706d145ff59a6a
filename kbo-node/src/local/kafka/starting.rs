//! The progress of a Kafka that does not serve yet. On an instant backup's data, as after a crash, it first recovers
//! its partitions, which may take minutes. Until then it opens no port, so only its log and its files show how far it
//! is.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{Delay, KafkaAnswer, NodeContainer as _, NodeError};

use crate::data::recovery;
use crate::local::{LocalNode, blocking};

/// How long an engine has to hand the log over: whoever waits for Kafka waits for this, too.
pub(crate) const BRIEFLY: Duration = Duration::from_secs(2);

/// Errors that Kafka logs while a cluster starts after a crash, and that pass by themselves.
const PASSING: [&str; 2] = ["CONTROLLER_REGISTRATION", "Could not find offset index file"];

/// Characters of an error that are shown.
const SHOWN: usize = 200;

/// What the log of a starting Kafka says.
#[derive(Debug, Default, PartialEq, Eq)]
struct StartupLog {
    /// How many partitions it has loaded, and how many there are; zeros if it does not say.
    loaded: (u64, u64),
    /// What it last said that is a reason to wait.
    reason: Option<String>,
}

impl LocalNode {
    /// Why its Kafka does not serve yet, according to its log and its files.
    pub(crate) async fn starting(&self, why: Delay) -> KafkaAnswer {
        let said = tokio::time::timeout(BRIEFLY, self.runtime.said(&self.spec.container)).await;
        let said = said.ok().and_then(Result::ok);
        let StartupLog { mut loaded, reason } = said.map(|said| StartupLog::of(&said)).unwrap_or_default();
        if loaded.1 == 0 {
            // Not every Kafka logs that, or logs to its container.
            loaded = self.loaded().await.unwrap_or_default();
        }
        let why = match reason {
            Some(reason) => why.because(reason),
            None => why,
        };
        match loaded {
            (loaded, of) if loaded < of => KafkaAnswer::Loading { loaded, of, why },
            _ => KafkaAnswer::NotYet(why),
        }
    }

    /// The partitions that the files show as loaded since the container was started, and all of them. None if it is down.
    async fn loaded(&self) -> Result<(u64, u64), NodeError> {
        let now = self.look().await?;
        let started = now.incarnation.filter(|_| now.state.is_up());
        let since = started.and_then(|incarnation| incarnation.started.parse::<Timestamp>().ok());
        let Some(Ok(since)) = since.map(SystemTime::try_from) else {
            return Ok((0, 0));
        };
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        blocking(move || Ok::<_, NodeError>(recovery::loaded(&dirs, since))).await
    }
}

impl StartupLog {
    /// Reads the log since the last start. A later line replaces the reason of an earlier one.
    fn of(log: &str) -> Self {
        let (mut dirs, mut said) = (BTreeMap::new(), Self::default());
        for line in log.lines() {
            if let Some((dir, counts)) = counts(line) {
                dirs.insert(dir, counts);
                said.loaded = dirs.values().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
                said.reason = None;
            } else if line.contains("DUPLICATE_BROKER_REGISTRATION") {
                said.reason = Some("it registers when its old session has ended, after some 10 s".to_owned());
            } else if is_error(line) && !PASSING.iter().any(|passing| line.contains(passing)) {
                let shown: String = line.chars().take(SHOWN).collect();
                said.reason = Some(format!("its log says: {shown}"));
            }
        }
        said
    }
}

/// Of `Completed load of ... (12/38 completed in /data)`, as Kafka 3 and 4 log it for each partition: the log dir and the two numbers.
fn counts(line: &str) -> Option<(&str, (u64, u64))> {
    let (before, after) = line.rsplit_once(" completed in ")?;
    let (done, all) = before.rsplit('(').next()?.split_once('/')?;
    Some((after.split(')').next()?, (done.parse().ok()?, all.parse().ok()?)))
}

/// Whether the line's level, which follows the time, calls for a person's attention.
fn is_error(line: &str) -> bool {
    let mut words = line.split_whitespace().take(4);
    words.any(|word| matches!(word, "ERROR" | "FATAL"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOADED: &str = "[2026-11-28 10:00:01,120] INFO Completed load of Log(dir=/data/a/orders-1, topicId=x, topic=orders, partition=1, \
                          highWatermark=0, lastStableOffset=0, logStartOffset=0, logEndOffset=70) with 1 segments, local-log-start-offset 0 and \
                          log-end-offset 70 in 12ms (";

    fn loaded(counts: &str) -> String {
        format!("{LOADED}{counts}) (kafka.log.LogManager)\n")
    }

    #[test]
    fn partitions_are_counted_over_all_log_dirs() {
        let mut log = loaded("1/20 completed in /data/a") + &loaded("3/18 completed in /data/b");
        log.push_str(&loaded("9/20 completed in /data/a"));
        assert_eq!(StartupLog::of(&log).loaded, (12, 38));
        log.push_str(&loaded("18/18 completed in /data/b"));
        log.push_str(&loaded("20/20 completed in /data/a"));
        assert_eq!(StartupLog::of(&log).loaded, (38, 38));
    }

    #[test]
    fn an_old_session_is_waited_for_and_an_error_is_shown_unless_it_passes() {
        let reason = |log: &str| StartupLog::of(log).reason.unwrap_or_default();
        let duplicate = "[2026-11-28 10:00:02,000] INFO [BrokerLifecycleManager id=4] Unable to register broker 4 because the controller returned \
                         error DUPLICATE_BROKER_REGISTRATION (kafka.server.BrokerLifecycleManager)\n";
        let passing = "[2026-11-28 10:00:03,000] ERROR [ControllerApis nodeId=1] Unexpected error handling request \
                       RequestHeader(apiKey=CONTROLLER_REGISTRATION) (kafka.server.ControllerApis)\n";
        let waits = reason(&format!("{duplicate}{passing}"));
        assert!(waits.contains("old session"), "{waits}");
        let fatal = "[2026-11-28 10:00:04,000] ERROR Exiting Kafka due to fatal exception (kafka.Kafka$)\n";
        let failed = reason(&format!("{duplicate}{fatal}"));
        assert!(failed.contains("fatal exception"), "{failed}");
        assert_eq!(
            StartupLog::of("no log of Kafka's, and 3/4 of a line"),
            StartupLog::default()
        );
    }
}
