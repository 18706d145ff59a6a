//! What a stop and a start of a node would do to its data or its clients.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something in a node's set-up that makes a restart harmful.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hazard {
    /// What happens at each start.
    pub deed: Deed,
    /// The line or the setting that does it, without secrets.
    pub place: String,
}

/// What happens at each start of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// A log dir is emptied.
    Empties {
        /// Its path in the container.
        dir: String,
    },
    /// The log dirs are formatted with a new cluster id. That fails if they have one.
    DrawsId,
    /// The log dirs are formatted without `--ignore-formatted`. That fails if they are.
    InsistsOnFormat,
    /// A StatefulSet waits until its first pod is ready, and that needs the later pods for its quorum.
    AwaitsLaterPods,
    /// The engine chooses the port that Kafka advertises.
    DrawsPort {
        /// The port on the machine, until the next stop.
        outer: u16,
        /// The port in the container.
        inner: String,
    },
}

impl Hazard {
    /// A deed, and the line or the setting that does it.
    pub fn new(deed: Deed, place: String) -> Self {
        Self { deed, place }
    }

    pub(crate) fn wipes(&self) -> bool {
        matches!(self.deed, Deed::Empties { .. })
    }

    /// How a container without it differs. `id` is the cluster id of the node's data.
    pub(crate) fn remedy(&self, id: &str) -> String {
        let place = &self.place;
        match &self.deed {
            Deed::Empties { .. } => format!("without {place}"),
            Deed::DrawsId => format!("with the fixed cluster id {id} for {place}"),
            Deed::InsistsOnFormat => format!("with --ignore-formatted for {place}"),
            Deed::AwaitsLaterPods => {
                format!(
                    "without {place} (a probe of the controller's port is safe), or with `podManagementPolicy: Parallel` (to change that, delete the StatefulSet with `--cascade=orphan`, and apply it again)"
                )
            }
            Deed::DrawsPort { outer, inner } => {
                format!(
                    "with a fixed port (`-p {outer}:{inner}`; in Testcontainers, bind the port instead of exposing it)"
                )
            }
        }
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = &self.place;
        match &self.deed {
            Deed::Empties { dir } => write!(f, "{place} empties the log dir {dir} at each start"),
            Deed::DrawsId => write!(
                f,
                "{place} formats with a new cluster id at each start, which fails on a log dir that has one"
            ),
            Deed::InsistsOnFormat => write!(f, "{place} fails on a log dir that is formatted"),
            Deed::AwaitsLaterPods => write!(
                f,
                "{place} needs a quorum, and with `OrderedReady` the other voters are not created before this pod is ready"
            ),
            Deed::DrawsPort { outer, .. } => {
                write!(
                    f,
                    "{place} has the port {outer}, and the engine draws another at each start, where no client looks"
                )
            }
        }
    }
}

/// What is known of a start that kbo cannot call harmless.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRisk {
    /// The gravest reason.
    pub doubt: Doubt,
    /// Whether records that the node has written in its present set-up have outlived a start. That ends the doubt.
    pub has_survivors: bool,
    /// Whether the start can reach kbo's snapshots, and the data that a restore replaces.
    pub is_exposed: bool,
}

/// Something in a node's start whose effect on the log dirs kbo cannot tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// What it may do.
    pub suspicion: Suspicion,
    /// The program and its line, without arguments.
    pub place: String,
}

/// What a start may do, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Suspicion {
    /// It has Kafka delete or reset something, perhaps long after the start. Other records survive that, so they do not end the doubt.
    Deletion,
    /// It writes into files that may be segments.
    Overwrite,
    /// It removes or moves what may be records.
    Removal,
    /// It runs a program that kbo cannot read.
    Program,
    /// It formats with arguments that kbo cannot resolve.
    Format,
}

impl StartRisk {
    /// A doubt about which nothing reassuring is known.
    pub fn new(doubt: Doubt) -> Self {
        Self {
            doubt,
            has_survivors: false,
            is_exposed: true,
        }
    }
}

impl Doubt {
    /// A suspicion, and the program that raises it.
    pub fn new(suspicion: Suspicion, place: String) -> Self {
        Self { suspicion, place }
    }

    /// The one whose suspicion weighs most.
    pub fn gravest(all: Vec<Self>) -> Option<Self> {
        all.into_iter().min_by_key(|doubt| doubt.suspicion)
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = &self.place;
        match self.suspicion {
            Suspicion::Deletion => write!(f, "{place} may delete or reset something in Kafka"),
            Suspicion::Overwrite => write!(f, "{place} may overwrite records"),
            Suspicion::Removal => write!(f, "{place} may remove records"),
            Suspicion::Program => write!(f, "kbo cannot read {place}"),
            Suspicion::Format => write!(f, "kbo cannot resolve the arguments of {place}"),
        }
    }
}
