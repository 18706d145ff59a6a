//! The result of a run: for people, for `--json`, and as exit code.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::finding::Finding;
use super::machine::{Operation, Phase};
use crate::backups::rotation::Rotation;
use crate::ids::{BackupId, NodeName, RunId};
use crate::manifest::BackupKind;
use crate::ports::data::reuse::Traffic;
use crate::restore::hold::Hold;
use crate::restore::replaced::Kept;
use crate::restore::served::Served;
use crate::text::{counted, human};

/// Outcome of a run. Each has its own exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Success.
    Done,
    /// Failed; the cluster is as it was found.
    Failed,
    /// Invalid arguments or configuration.
    Usage,
    /// Refused by preflight; nothing was changed.
    Refused,
    /// Failed; the operator has to act on the cluster.
    NeedsPerson,
    /// A backup is damaged.
    Damaged,
    /// Another run holds the lock.
    Locked,
    /// Success, but something needs attention: the cluster is worse than before, or rotation was withheld.
    Attention,
    /// Interrupted; the cluster is as it was found.
    Interrupted,
}

impl Outcome {
    /// The name in `--json`.
    pub fn as_str(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Failed => "failed",
            Outcome::Usage => "usage",
            Outcome::Refused => "refused",
            Outcome::NeedsPerson => "needs_person",
            Outcome::Damaged => "damaged",
            Outcome::Locked => "locked",
            Outcome::Attention => "attention",
            Outcome::Interrupted => "interrupted",
        }
    }

    /// Whether the run did what was asked for, including [`Outcome::Attention`].
    pub fn is_done(self) -> bool {
        matches!(self, Outcome::Done | Outcome::Attention)
    }

    /// The process's exit code, see docs/exit-codes.md.
    pub fn exit_code(self) -> u8 {
        match self {
            Outcome::Done => 0,
            Outcome::Failed => 1,
            Outcome::Usage => 2,
            Outcome::Refused => 3,
            Outcome::NeedsPerson => 4,
            Outcome::Damaged => 5,
            Outcome::Locked => 6,
            Outcome::Attention => 7,
            Outcome::Interrupted => 130,
        }
    }
}

/// A failure: where it happened, why, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The step, as the plan prints it.
    pub step: String,
    /// The node on which it failed, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The error with its causes.
    pub message: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.bare())?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

impl Report {
    /// Adds a text to the end of the verdict.
    #[doc(hidden)]
    pub fn add_to_verdict(&mut self, text: &str) {
        self.verdict += text;
        if let Some(cited) = &mut self.cited {
            cited.verdict += text;
        }
    }

    /// Corrects the bytes that a backup takes, which only a store knows that stores nothing twice.
    pub fn takes(&mut self, bytes: u64) {
        let told = |bytes| format!("{} stored of", human(bytes));
        self.verdict = self.verdict.replacen(&told(self.stored_bytes), &told(bytes), 1);
        self.stored_bytes = bytes;
    }
}

impl Failure {
    /// Its text without the hint.
    #[doc(hidden)]
    pub fn bare(&self) -> String {
        format!("{}: {}", self.step, self.message)
    }

    pub(crate) fn new(step: &str, node: Option<&NodeName>, message: String, hint: Option<String>) -> Self {
        Self {
            step: step.to_owned(),
            node: node.cloned(),
            message,
            hint,
        }
    }
}

/// The message of an error, followed by those of its causes.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

/// Requests to a bucket, for which most providers charge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// Objects written.
    pub writes: u64,
    /// Objects listed, a thousand at a time.
    pub lists: u64,
    /// Objects read, or a part of them.
    pub reads: u64,
    /// Objects removed.
    pub removals: u64,
    /// How many of these were repetitions, because the server had not answered.
    pub repeated: u64,
    /// Bytes sent.
    pub uploaded: u64,
    /// Bytes received.
    pub downloaded: u64,
}

impl fmt::Display for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {}, {}, {}; {} uploaded, {} downloaded",
            counted(self.writes, "write"),
            counted(self.lists, "listing"),
            counted(self.reads, "read"),
            counted(self.removals, "removal"),
            human(self.uploaded),
            human(self.downloaded)
        )?;
        match self.repeated {
            0 => Ok(()),
            repeated => write!(f, "; {} repeated", counted(repeated, "request was|requests were")),
        }
    }
}

/// Duration of one phase.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct PhaseTime {
    /// The phase that was timed.
    pub phase: Phase,
    /// Duration in seconds.
    pub seconds: f64,
}

/// What a run did on one node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NodeReport {
    /// Name of the node in kbo.toml.
    pub node: NodeName,
    /// Files that its snapshot hardlinked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linked_files: Option<u64>,
    /// Files that its snapshot copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_files: Option<u64>,
    /// Total size of its files in bytes.
    pub raw_bytes: u64,
    /// Bytes of them that it has read for its archives.
    pub read_bytes: u64,
    /// Total size of its archives in bytes.
    pub stored_bytes: u64,
}

/// The report of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// Its start time to the second, such as `20261221T213344Z`.
    pub run: RunId,
    /// What the run was asked to do.
    pub operation: Operation,
    /// The backup that was made or restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<BackupId>,
    /// Whether that backup holds configuration, data or both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<BackupKind>,
    /// How it ended.
    pub outcome: Outcome,
    /// Length of the window in seconds; `None` if nothing was stopped or the run ended before all nodes were ready.
    pub window_seconds: Option<f64>,
    /// For an instant backup: the longest freeze of any node, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen_ms: Option<u64>,
    /// The completed phases, in order.
    pub phases: Vec<PhaseTime>,
    /// One entry for each node that preflight examined, ordered by name.
    pub nodes: Vec<NodeReport>,
    /// Total size of the files in bytes.
    pub raw_bytes: u64,
    /// Bytes of them that were read for the archives. A backup to a repository skips what the previous one has.
    pub read_bytes: u64,
    /// Total size of the archives in bytes.
    pub stored_bytes: u64,
    /// Requests to the bucket of the repository; `None` without a bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<Requests>,
    /// Result of the rotation that followed the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    /// What a restore has sent to the nodes, and what they already had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// What Kafka was seen to serve of a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served: Option<Served>,
    /// The topics whose retention the run has extended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
    /// Replaced data that nodes keep, from this run or earlier ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Kept>,
    /// Data replaced by earlier runs that this run removed, because their nodes have been ready since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub discarded: Vec<Kept>,
    /// Warnings: worth knowing, but no reason to stop the run.
    pub warnings: Vec<String>,
    /// Problems that the operator should look at although the run succeeded. Not empty if the outcome is
    /// [`Outcome::Attention`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attention: Vec<String>,
    /// Nodes that were archived without a clean stop. The backup exists but does not count as good.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unclean: Vec<NodeName>,
    /// If the outcome is [`Outcome::NeedsPerson`]: the nodes that the run has stopped and has not seen ready again, and
    /// those that ran before it and were last seen down, whoever stopped them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_back: Vec<NodeName>,
    /// Why the nodes that the run has started again were not seen to have all their records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<String>,
    /// Findings of preflight.
    pub findings: Vec<Finding>,
    /// What went wrong, in order; failures of the undo come last.
    pub failures: Vec<Failure>,
    /// One-line summary for the operator.
    pub verdict: String,
    /// The failure that the verdict names.
    #[doc(hidden)]
    #[serde(skip)]
    pub cited: Option<Cited>,
}

/// A verdict without the hint of its failure, for those who show that on a line of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cited {
    /// The index in [`Report::failures`].
    pub failure: usize,
    /// All else of [`Report::verdict`].
    pub verdict: String,
}

/// The part of a verdict that names the nodes that are [not back](Report::not_back) after these runs. Empty if there are none.
pub fn not_back(reports: &[Report]) -> String {
    let names: BTreeSet<&NodeName> = reports.iter().flat_map(|report| &report.not_back).collect();
    let names: Vec<&str> = names.into_iter().map(NodeName::as_str).collect();
    match names.is_empty() {
        true => String::new(),
        false => format!("; down, or not seen ready: {}", names.join(", ")),
    }
}
