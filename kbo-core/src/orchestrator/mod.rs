//! The orchestrator: prepares a run (facts, preflight, plan) and executes it over the ports.
//!
//! It takes two steps, so that a plan can be shown or refused before anything is changed:
//!
//! 1. [`Orchestrator::prepare_backup`] and its siblings collect the facts and make the plan.
//! 2. [`Orchestrator::execute`] carries it out under the cluster's lock, journals every step, and undoes a failed run.
//!
//! The large entry points return boxed futures. The body of an `async fn` is compiled in each crate that awaits it, so
//! every test program would compile the whole orchestrator again after each change.

mod aftermath;
mod containers;
mod coordinators;
mod dead;
mod execute;
mod exits;
mod fence;
mod formatting;
mod gated;
mod gather;
mod history;
mod keeping;
mod kept;
mod log_dirs;
mod looks;
mod mounts;
mod others;
mod outcome;
mod phases;
mod prepare;
mod proof;
mod readiness;
mod record;
mod recover;
mod refused;
mod rotation;
mod run;
mod serving;
mod space;
mod steps;
mod topics;
mod undoing;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cancel::Cancel;
use crate::ids::{ClusterId, ClusterName, NodeName};
use crate::inventory::{Cluster, Dataset};
use crate::manifest::Manifest;
use crate::plan::{Plan, Previous};
use crate::ports::clock::Clock;
use crate::ports::control::Control;
use crate::ports::monitor::Monitor;
use crate::ports::node::{NodeTransport, Owner};
use crate::ports::store::BackupStore;
use crate::preflight::Finding;

pub use crate::rotation::{Rotation, RotationRequest};
pub use crate::settings::Settings;
pub use containers::CreateRequest;
pub use dead::LeftOnNode;
pub use formatting::{Formatting, Quorum};
pub use gather::Facts;
pub use kept::KeptData;
pub use proof::note;
pub use recover::Recovered;
pub use refused::RefusedJournal;
pub use rotation::condition;
pub use serving::{IndexReader, ServingOptions};
pub use topics::TopicRestoreRequest;

/// A cluster with its store, and everything needed to work on them.
pub struct Orchestrator {
    /// `cluster.name`. The store keeps locks and journals under it.
    pub name: ClusterName,
    /// Kafka's cluster id, if configured.
    pub cluster_id: Option<ClusterId>,
    /// The nodes and their order.
    pub cluster: Cluster,
    /// Connections to the nodes.
    pub nodes: BTreeMap<NodeName, Arc<dyn NodeTransport>>,
    /// Locks, journals and results of the last runs.
    pub control: Arc<dyn Control>,
    /// The store that holds the backups.
    pub store: Arc<dyn BackupStore>,
    /// Source of the time and of all waits.
    pub clock: Arc<dyn Clock>,
    /// Receiver of progress events.
    pub monitor: Arc<dyn Monitor>,
    /// Cancellation by the operator.
    pub cancel: Cancel,
    /// Timeouts, limits and options.
    pub settings: Settings,
    /// Version of kbo, recorded in manifests.
    pub kbo_version: String,
    /// This process as the nodes see it: host, user and pid. Each run adds the rest.
    pub owner: Owner,
}

/// A run that has been checked and planned, and can be executed. All that it decides is in the plan.
#[derive(Debug)]
#[non_exhaustive]
pub struct Prepared {
    /// The phases and steps.
    pub plan: Plan,
    /// Findings of preflight. If one of them is a refusal, [`Orchestrator::execute`] refuses the run.
    pub findings: Vec<Finding>,
    /// The facts on which the plan is based.
    pub facts: Facts,
}

/// A request for a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupRequest {
    /// Which datasets to back up: configuration, data or both.
    pub kind: crate::manifest::BackupKind,
}

/// A request for a restore.
#[derive(Debug, Clone)]
pub struct RestoreRequest {
    /// Manifest of the backup.
    pub manifest: Manifest,
    /// The datasets to restore.
    pub datasets: Vec<Dataset>,
    /// Whether the backup may be of a cluster with another id.
    pub other_cluster: bool,
    /// What happens to the replaced data.
    pub previous: Previous,
}
