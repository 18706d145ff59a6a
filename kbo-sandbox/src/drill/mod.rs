//! The sandbox of a rehearsal: a backup's cluster in throwaway containers of one engine.
//!
//! One container holds the others. It runs kbo itself ([`serve`]), has a volume for the data, and has no network but its own loopback
//! interface. The nodes' containers share that interface, its volume and its process namespace. So nothing gets in or out whatever
//! addresses the backup names, and the kernel ends every node with the holder, which ends with its standard input.
//!
//! | module | runs | purpose |
//! |---|---|---|
//! | `sandbox` | on the central machine | creates the containers, and gives the holder its orders |
//! | `line` | on both | carries the orders and the archives |
//! | `holder` | in the holder | takes the orders: unpacks the archives, and clears up at the end |
//! | `setup`, `loopback` | in the holder | the nodes' configuration and addresses |
//! | `inquiry`, `logs` | in the holder | waits for the cluster and reads it; [`kbo_core::rehearsal`] says what is wrong |
//!
//! A rehearsal is not a run: there is nothing to lock, journal or undo.

#[cfg(target_os = "linux")]
pub(crate) mod holder;
#[cfg(target_os = "linux")]
mod inquiry;
pub(crate) mod logs;
#[cfg(target_os = "linux")]
mod loopback;
pub(crate) mod sandbox;
#[cfg(target_os = "linux")]
pub(crate) mod setup;

use std::path::{Path, PathBuf};
use std::time::Duration;

#[cfg(target_os = "linux")]
pub use holder::serve;
use kbo_core::ids::NodeName;
#[cfg(target_os = "linux")]
use kbo_core::inventory::Dataset;
use kbo_core::manifest::Manifest;
use kbo_core::topics::Holdings;
pub use sandbox::{LABEL, Sandbox};
use serde::{Deserialize, Serialize};

pub use crate::line::Line;

/// Parts of the keys that a rehearsal leaves out: addresses, paths, secrets, and plugins, which are not in a backup and talk to others.
const LEFT_OUT: &str = "listener ssl sasl security password delegation.token super.users class reporters config.providers \
    remote. rsm. rlmm. confluent. quorum.voters quorum.bootstrap quorum.auto.join log.dir max.connection broker.id zookeeper";

pub(crate) fn is_left_out(key: &str) -> bool {
    LEFT_OUT.split_whitespace().any(|part| key.contains(part))
}

/// Where the holder's volume is mounted, in all containers.
const ROOT: &str = "/drill";
/// The host name of all containers.
const HOST: &str = "kbo-drill";

/// The backup to rehearse, and how.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Subject {
    /// Its manifest, without the nodes that are not to be started.
    pub manifest: Manifest,
    /// The index of each node's data, by the node's name.
    pub holdings: Vec<(String, Holdings)>,
    /// Whether only the ends of each partition are read.
    pub sample: bool,
    /// Most heap of each node, in MiB.
    pub heap: u64,
    /// Time for all nodes to start.
    pub ready_timeout: Duration,
    /// Time in which a cluster that runs has to get on: another replica in sync, or an answer to a request.
    pub patience: Duration,
}

/// What the engine's machine has left, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// `MemAvailable`, or less if the container has a limit.
    pub memory: u64,
    /// On the disk of its volumes.
    pub disk: u64,
}

/// What the holder is told, besides unpacking.
#[derive(Debug, Serialize, Deserialize)]
enum Order {
    /// Tell what the machine has left.
    Room,
    /// Note what the files hold, and configure the nodes.
    Prepare(Box<Subject>),
    /// Wait for the nodes, which have been started, and compare what they serve.
    Judge,
    /// Stay when standard input ends.
    Keep,
}

/// The nodes are ready to be started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Prepared {
    /// What the rehearsal cannot show.
    pub warnings: Vec<String>,
    /// `host:port` of the brokers, within the containers.
    pub brokers: Vec<String>,
}

/// The folder of a node in the volume.
fn home(node: &NodeName) -> PathBuf {
    Path::new(ROOT).join(node.as_str())
}

/// The folder in which an archive's paths begin.
#[cfg(target_os = "linux")]
fn unpacked(root: impl AsRef<Path>, node: &NodeName, dataset: Dataset) -> PathBuf {
    root.as_ref().join(node.as_str()).join(dataset.to_string())
}
