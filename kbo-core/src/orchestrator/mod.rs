//! The orchestrator: prepares a run (facts, preflight, plan) and executes it over the ports.
//!
//! It takes two steps, so that a plan can be shown or refused before anything is changed:
//!
//! 1. [`Orchestrator::prepare_backup`] and its siblings collect the facts and make the plan.
//! 2. [`Orchestrator::execute`] carries it out under the cluster's lock, journals every step, and undoes a failed run.
//!
//! | Where | What |
//! |---|---|
//! | `facts.rs`, `prepare.rs`, `requests.rs` | the look at the cluster, what all plans share, and how nodes are asked |
//! | `driver/` | the execution of any plan; `steps.rs` and `checks.rs` lead from the runbook to the subjects below |
//! | `backup/`, `restore/`, `containers/` | the plans and steps of these operations |
//! | `replaced/` | the point of no return, and the data that a restore has replaced |
//! | `undo/` | the undo of a failed run, and the recovery of dead ones |
//! | `window/` | containers that others start or stop during a run |
//! | `harm/` | what a start has done to records, ports and topics |
//! | `readiness/` | the waits for Kafka and its companions |
//! | `companions.rs`, `space.rs` | companions that fail, and disks that fill |
//! | `rotation/`, `reformats.rs`, `mounts.rs` | which backups expire, which history they belong to, and which mounts they hold |
//! | `run/` | what all subjects share of a run: journal, claims and results. It knows none of them |
//!
//! The large entry points return boxed futures. The body of an `async fn` is compiled in each crate that awaits it, so
//! every test program would compile the whole orchestrator again after each change.

mod backup;
mod companions;
mod containers;
mod driver;
mod facts;
mod harm;
mod mounts;
mod prepare;
mod readiness;
mod reformats;
mod replaced;
mod requests;
mod rest;
mod restore;
mod rotation;
mod run;
mod space;
mod undo;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use backup::fence::REST;
pub use containers::CreateRequest;
pub use containers::format::{Formatting, Quorum};
pub use facts::Facts;
pub use replaced::KeptData;
pub use restore::topics::TopicRestoreRequest;
pub use restore::{IndexReader, ServingOptions};
pub use rotation::verification::note;
pub use undo::bad_journals::RefusedJournal;
pub use undo::dead_runs::LeftOnNode;
pub use undo::recovery::Recovered;

pub use crate::backups::retention::condition;
pub use crate::backups::rotation::{Rotation, RotationRequest};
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
use crate::run::cancel::Cancel;
pub use crate::run::settings::Settings;

/// A cluster with its store, and everything needed to work on them.
#[derive(Clone)]
pub struct Orchestrator {
    /// `cluster.name`. The store keeps locks and journals under it.
    pub name: ClusterName,
    /// Kafka's cluster id, if configured.
    pub cluster_id: Option<ClusterId>,
    /// The nodes and their order.
    pub cluster: Cluster,
    /// Connections to the nodes and companions.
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
    /// Whether the data of companions stay as they are. They are still stopped and started.
    pub kafka_only: bool,
    /// Whether to override `restore.keep_config`, as a restore of the configuration alone does.
    pub replaces_config: bool,
}
