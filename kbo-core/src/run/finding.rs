//! Notes, warnings and refusals about a run that has not begun.

use serde::Serialize;

use crate::ids::NodeName;

/// Whether a finding refuses the run. Ordered from the least to the most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// For information.
    Note,
    /// Worth a look, but the run continues.
    Warning,
    /// The run is refused.
    Refusal,
}

/// What a finding is about, for callers that react to it. Its message may change between versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingKind {
    /// The node's container, or a network of it, does not exist.
    NoContainer,
    /// The node's container is stopped, and the run does not start it.
    StaysDown,
    /// The node has another cluster id than its peers, kbo.toml or the backup.
    OtherCluster,
    /// The cluster is a copy that must not start yet.
    UnfinishedCopy,
    /// A disk is too full for the run, or nearly so.
    LowSpace,
    /// Nothing but people reacts to it.
    Other,
    /// A restart of the node would harm its data or its clients.
    HarmfulRestart,
    /// kbo cannot tell whether a restart of the node keeps its data.
    DoubtfulRestart,
    /// Some nodes run, but too few controllers for a quorum.
    LostQuorum,
    /// The node's Kafka has no listener whose SASL mechanism kbo supports.
    UnsupportedMechanism,
    /// kbo has no credentials for the node's Kafka.
    NoCredentials,
    /// kbo gets no token for a listener, or one that Kafka refuses.
    NoValidToken,
    /// It speaks against an instant backup, and not against a cold one.
    NoFreeze,
    /// A stop could lose records that producers write meanwhile.
    LossyStop,
    /// The backup was taken after a reformat that nobody has adopted.
    AfterReformat,
}

/// A result of preflight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Whether it refuses the run.
    pub severity: Severity,
    /// The node concerned; `None` for the cluster or the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The problem.
    pub message: String,
    /// How to solve it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Whether it ends when the clients of a topic stop.
    #[serde(skip)]
    pub is_of_clients: bool,
    /// What it is about. `--json` does not show it.
    #[serde(skip)]
    pub kind: FindingKind,
}

impl Finding {
    pub(crate) fn new(severity: Severity, message: impl Into<String>) -> Self {
        Self {
            severity,
            node: None,
            message: message.into(),
            hint: None,
            is_of_clients: false,
            kind: FindingKind::Other,
        }
    }

    /// A reason to refuse the run.
    pub fn refusal(message: impl Into<String>) -> Self {
        Self::new(Severity::Refusal, message)
    }

    /// A problem that does not prevent the run.
    pub fn warning(message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, message)
    }

    /// Something worth knowing before the run.
    pub fn note(message: impl Into<String>) -> Self {
        Self::new(Severity::Note, message)
    }

    /// Names the node concerned.
    #[must_use]
    pub fn on(mut self, node: &NodeName) -> Self {
        self.node = Some(node.clone());
        self
    }

    /// Adds what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn of_kind(self, kind: FindingKind) -> Self {
        Self { kind, ..self }
    }

    /// Marks it as one that ends when the clients of a topic stop.
    #[must_use]
    pub(crate) fn of_clients(mut self) -> Self {
        self.is_of_clients = true;
        self
    }

    /// The finding with its severity: `refused: b1: its disk is full`.
    pub fn weighed(&self) -> String {
        let weight = match self.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Refusal => "refused",
        };
        format!("{weight}: {self}")
    }
}

impl std::error::Error for Finding {}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(node) = &self.node {
            write!(f, "{node}: ")?;
        }
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}
