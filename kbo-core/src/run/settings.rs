//! Timeouts and limits of runs.

use std::collections::BTreeSet;
use std::time::Duration;

use super::floor::FreeFloor;
use crate::backups::retention::Policies;
use crate::ids::NodeName;
use crate::manifest::BackupKind;
use crate::plan::{Mode, Overlap};

/// Timeouts, limits and options of runs.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// Time for Kafka to stop before the engine kills it. A clean stop of a broker can take five minutes.
    pub stop_timeout: Duration,
    /// Time for the quorum or a broker to become ready.
    pub ready_timeout: Duration,
    /// Time for all ISRs to become complete after the start.
    pub isr_timeout: Duration,
    /// How long a node waits for a vanished kbo before it undoes its part of the run.
    pub lease_grace: Duration,
    /// Time for the store's disk to answer before the run continues without it.
    pub store_timeout: Duration,
    /// Time for a node's engine or disk to answer requests that move no data.
    pub node_timeout: Duration,
    /// Polling interval.
    pub poll: Duration,
    /// Maximum number of nodes that archive or stage at the same time.
    pub parallel_nodes: usize,
    /// Number of nodes that may stop or start at the same time.
    pub overlap: Overlap,
    /// zstd level.
    pub level: i32,
    /// Compression threads on a node; 0 for one per CPU.
    pub threads: u32,
    /// Preflight warns if less than this percentage of a disk is free.
    pub warn_free_percent: u8,
    /// Free space that every node must retain while archives are made.
    pub node_free_floor: FreeFloor,
    /// The mode of backups that somebody has asked for. Without one kbo chooses, and stops Kafka only if that is harmless.
    pub mode: Option<Mode>,
    /// Asks for cold backups unless `mode` names one.
    pub insists_on_cold: bool,
    /// Whether a restore of topics may restart brokers although other topics could lose records.
    pub allow_restart: bool,
    /// Whether to stop and start nodes although their set-up looks as if that did harm.
    pub trusts_restarts: bool,
    /// A node that was frozen for an instant backup thaws by itself after this time.
    pub freeze_limit: Duration,
    /// Accept nodes that did not stop cleanly, and record this in the manifest.
    pub allow_unclean: bool,
    /// Back up a degraded cluster: a dead broker, an offline log dir, partitions without a leader.
    pub allow_degraded: bool,
    /// Accept that a backup lacks the segments in tiered storage.
    pub allow_remote_segments: bool,
    /// `node.id` of brokers and controllers that are gone for good but still registered or listed as replicas.
    pub retired: BTreeSet<i32>,
    /// Retention policies for the rotation after a backup; `None` for no rotation.
    pub retention: Option<Policies>,
    /// Whether new backups go into a repository.
    pub has_repository: bool,
    /// Whether nothing is deleted in the repository: another machine rotates it.
    pub append_only: bool,
    /// Whether a backup to a repository also reads what the previous backup has.
    pub reads_all: bool,
    /// Whether a backup is the seed of a test suite. It marks its segments as verified on the nodes, so that a reset need not hash them.
    pub is_seed: bool,
    /// Whether the cluster is opened for backups alone. Instant ones then reach the nodes of a local engine faster.
    pub only_backs_up: bool,
    /// Each companion with each node or companion on its machine, as far as kbo.toml shows that.
    pub same_machine: BTreeSet<(NodeName, NodeName)>,
}

impl Settings {
    /// The mode that was asked for in either way.
    pub fn named_mode(&self) -> Option<Mode> {
        self.mode.or(self.insists_on_cold.then_some(Mode::Cold))
    }

    /// Whether the mode of such a backup is left to kbo.
    pub fn chooses_mode(&self, kind: BackupKind) -> bool {
        kind != BackupKind::Config && self.named_mode().is_none()
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            stop_timeout: Duration::from_secs(360),
            ready_timeout: Duration::from_secs(300),
            isr_timeout: Duration::from_secs(120),
            lease_grace: Duration::from_secs(120),
            store_timeout: Duration::from_secs(30),
            node_timeout: Duration::from_secs(150),
            poll: Duration::from_millis(200),
            parallel_nodes: 16,
            overlap: Overlap::default(),
            level: 1,
            threads: 0,
            warn_free_percent: 20,
            node_free_floor: FreeFloor::Usual,
            mode: None,
            insists_on_cold: false,
            allow_restart: false,
            trusts_restarts: false,
            freeze_limit: Duration::from_millis(500),
            allow_unclean: false,
            allow_degraded: false,
            allow_remote_segments: false,
            retired: BTreeSet::new(),
            retention: None,
            has_repository: false,
            append_only: false,
            reads_all: false,
            is_seed: false,
            only_backs_up: false,
            same_machine: BTreeSet::new(),
        }
    }
}
