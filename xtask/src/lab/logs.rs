//! Kafka's logs after a failure. The containers are gone by the time somebody reads of it.

use std::fs;

use anyhow::{Context, Result};

use super::Lab;
use super::kafka::Node;
use crate::say;

/// So many of a node's errors are shown.
const MOST: usize = 10;

impl Lab {
    /// Shows the last errors of each node, and saves its whole log in a directory that is named after what has `failed`.
    pub(crate) fn keep_logs(&self, failed: &str) {
        for node in self.nodes() {
            if let Err(error) = self.keep_log(node, failed) {
                say(&format!("{}: its log is not kept: {error:#}", node.name));
            }
        }
    }

    pub(super) fn log_of(&self, node: &Node) -> Result<String> {
        let said = self.docker(node)?.args(["logs", &node.name]).finish()?;
        // The JVM prints uncaught errors to stderr, as docker does its own.
        Ok(said.stdout + &said.stderr)
    }

    fn keep_log(&self, node: &Node, failed: &str) -> Result<()> {
        let log = self.log_of(node)?;
        for error in last_errors(&log) {
            say(&format!("{}: {error}", node.name));
        }
        let name = failed.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let dir = self.dir().with_file_name("failed").join(name);
        let path = dir.join(format!("{}.log", node.name));
        let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, log));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        say(&format!("{}: its log is in {}", node.name, path.display()));
        Ok(())
    }
}

/// Returns the last errors in a log, each with the line after it.
fn last_errors(log: &str) -> Vec<String> {
    let lines: Vec<&str> = log.lines().collect();
    let errors = lines.windows(2).rev().filter(|pair| pair[0].contains(" ERROR "));
    let mut errors: Vec<String> = errors.take(MOST).map(|pair| pair.join("\n  ")).collect();
    errors.reverse();
    errors
}
