//! Records of runs and backups.

use jiff::Timestamp;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, Consistency, FORMAT, Manifest};
use kbo_core::run::report::Outcome;

/// The record of a configuration backup of the cluster `dev`. A test changes the fields that it is about.
///
/// # Panics
/// Never: `dev` is a name.
pub fn run_record(ended: Timestamp, outcome: Outcome) -> RunRecord {
    RunRecord {
        cluster: "dev".parse().expect("a name"),
        kind: RunKind::Config,
        schedule: None,
        started: ended,
        ended,
        outcome,
        exit_code: outcome.exit_code(),
        id: None,
        window_seconds: None,
        frozen_ms: None,
        raw_bytes: 0,
        stored_bytes: 0,
        good: true,
        uncopied: None,
        rehearsal: None,
        reasons: vec![],
        verdict: String::new(),
    }
}

/// The manifest of a backup without nodes and archives. A test adds what it needs.
///
/// # Panics
/// Panics if `cluster` is not a valid name.
pub fn manifest(id: &BackupId, kind: BackupKind, cluster: &str) -> Manifest {
    Manifest {
        format: FORMAT,
        id: id.clone(),
        kind,
        cluster: cluster.parse().expect("a name"),
        cluster_id: None,
        lineage: None,
        kbo_version: "0.1.0".to_owned(),
        created: id.time(),
        committed: id.time(),
        window: None,
        consistency: Consistency::default(),
        mode_chosen: false,
        source: None,
        caveats: vec![],
        damage: Some(vec![]),
        degraded: vec![],
        holds: vec![],
        nodes: vec![],
        companions: vec![],
        archives: vec![],
    }
}
