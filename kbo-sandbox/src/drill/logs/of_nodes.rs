//! The folders of the nodes, as the container that holds them sees them.

use std::fs;
use std::fs::File;
use std::io::{BufRead, BufReader};

use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_kafka::settings::version::version_in;

use super::last_errors;
use crate::drill::{ROOT, home};

/// The version of the Kafka that a node has started.
pub(crate) fn version(node: &NodeName) -> Option<String> {
    version_in(&fs::read_to_string(home(node).join("jars")).ok()?.replace('\n', " "))
}

/// If a node has ended: a finding with its last errors, or an error if the backup is not to blame.
pub(crate) fn ended(node: &NodeName) -> Result<Option<String>, NodeError> {
    let Ok(status) = fs::read_to_string(home(node).join("ended")) else {
        return Ok(None);
    };
    let said = errors(node).unwrap_or_else(|| "its log has no error".to_owned());
    let failed = |kind, why: &str, hint: &str| Err(NodeError::new(kind, format!("{node}: {why}")).hint(hint));
    match status.trim() {
        "127" => failed(
            NodeErrorKind::State,
            "its image has no Java, or no jars of Kafka where images usually have them",
            "name another one with --image, such as apache/kafka of the same version",
        ),
        // SIGKILL, SIGTERM, or `ExitOnOutOfMemoryError`.
        "137" | "143" | "3" => failed(
            NodeErrorKind::State,
            "Kafka was killed or ran out of memory",
            "rehearse on a machine with more memory (--on)",
        ),
        status => Ok(Some(format!("{node}: Kafka ended with status {status}: {said}"))),
    }
}

/// Fails if the volume is full. Kafka may not have been able to log that.
pub(crate) fn check_disk() -> Result<(), NodeError> {
    match rustix::fs::statvfs(ROOT) {
        Ok(disk) if disk.f_bavail.saturating_mul(disk.f_frsize) < 16 << 20 => {
            let error = NodeError::new(NodeErrorKind::NoSpace, "the engine's disk is full");
            Err(error.hint("make room, or rehearse on another machine (--on)"))
        }
        _ => Ok(()),
    }
}

/// How many steps a node has logged of loading and recovering its partitions.
pub(crate) fn loaded(node: &NodeName) -> usize {
    let log = File::open(home(node).join("kafka.log")).into_iter();
    let lines = log.flat_map(|log| BufReader::new(log).split(b'\n').map_while(Result::ok));
    lines
        .filter(|line| String::from_utf8_lossy(line).contains("LogLoader"))
        .count()
}

/// The partitions from which a node's retention has deleted records. Before 3.8, Kafka runs it once whatever it is told.
pub(crate) fn expired(node: &NodeName) -> Vec<String> {
    File::open(home(node).join("kafka.log")).map_or_else(|_| vec![], |log| expired_in(BufReader::new(log)))
}

fn expired_in(log: impl BufRead) -> Vec<String> {
    let partition = |line: Vec<u8>| {
        let line = String::from_utf8_lossy(&line);
        let (name, rest) = line.split_once("Log partition=")?.1.split_once(',')?;
        (rest.contains("Incremented log start offset") && rest.contains("due to segment deletion"))
            .then(|| name.to_owned())
    };
    log.split(b'\n').map_while(Result::ok).filter_map(partition).collect()
}

/// The last errors in a node's log, in one line.
pub(crate) fn errors(node: &NodeName) -> Option<String> {
    last_errors(BufReader::new(File::open(home(node).join("kafka.log")).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_retention_has_deleted_counts_as_expired() {
        let line = |name: &str, why: &str| {
            format!(
                "[2026-01-01 10:00:30,000] INFO [UnifiedLog partition={name}, dir=/data] Incremented log start offset to 9 due to {why}\n"
            )
        };
        let log = line("orders-0", "segment deletion") + &line("orders-1", "leader offset increment");
        assert_eq!(expired_in(log.as_bytes()), ["orders-0"]);
    }

    #[test]
    fn the_errors_of_a_log_are_told_with_their_causes_and_without_their_stacks() {
        let log = "[2026-01-01 10:00:00,000] INFO KafkaConfig values:\n\tnode.id = 4\nmore\n\
            [2026-01-01 10:00:01,000] ERROR Exiting Kafka\njava.lang.RuntimeException: no\n\tat kafka.Kafka.main\n\
            Caused by: java.io.IOException: torn\n[2026-01-01 10:00:02,000] INFO shutting down\n";
        let told = "ERROR Exiting Kafka; java.lang.RuntimeException: no; Caused by: java.io.IOException: torn";
        assert_eq!(last_errors(log.as_bytes()).as_deref(), Some(told));
        assert_eq!(last_errors(&log.as_bytes()[..70]), None);
    }
}
