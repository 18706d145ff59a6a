//! What only the command line needs. It changes in any release.

pub use kbo_core::config::RepositoryName;
pub use kbo_core::{flaw, text};
pub use kbo_disk::system;

pub use crate::catalog::stores::StoreKind;
pub use crate::runs::backup::new_pin;

pub mod backups {
    pub use crate::catalog::{
        BackupSummary, ByServer, Chosen, Endpoint, Inspected, Part, ReadError, Record, RehearsalRecord, SecondStatus,
        replica_warnings,
    };
    pub use crate::records::comparison::Side;
}

pub mod branch {
    pub use crate::sandboxes::branch::{BranchList, BranchState, Branches, Extent, LIVE, Running};
}

pub mod certs {
    pub use crate::setup::certs::{Facts, RestartKind, Severity};
}

pub mod config {
    pub use crate::setup::config::{SECTIONS, is_absent, is_anywhere, names_section};
}

pub mod containers {
    pub use crate::runs::containers::{bodies, bodies_in_backup, formatting, new_cluster_id};
}

pub mod discovery {
    pub use crate::setup::discovery::{find, is_note, locate_with_data};
}

pub mod files {
    pub use crate::files::{open_log, output, publish};
}

pub mod hooks {
    pub use crate::monitoring::hooks::{Confirm, HookRun, RunHooks, plan_before_hooks};
}

pub mod import {
    pub use crate::setup::import::{Overrides, Scope, Source, import, import_files};
}

pub mod init {
    pub use crate::setup::init::{Hosts, Init, Operator, Source};
}

pub mod kubernetes {
    pub use crate::setup::kubernetes::{Rights, role};
}

pub mod schemas {
    pub use kbo_schemas::{Cells, CsvWriter, Decoder, LineWriter, Rendered, Side};
}

pub mod seed {
    pub use kbo_kafka::client::credentials::brokers_in;

    pub use crate::sandboxes::seed::{Unpacked, is_folder_name, mangled};
}

pub mod replay {
    pub use crate::records::replay::Reached;
}

pub mod report {
    pub use crate::monitoring::report::Level;
}

pub mod schedule {
    pub use crate::monitoring::schedule::{
        Calendar, InstallAction, ScheduleStatus, Scheduler, mount_failure, user_name,
    };
}

pub mod ssh_setup {
    pub use crate::setup::ssh_setup::{HostReport, Hosts, Operator, SetupReport, SshSetup, hosts_of};
}

pub mod status {
    pub use crate::monitoring::status::{Cause, ContainerState, Listed, LockOwner, condition, role_of};
}

pub mod stores {
    pub use crate::catalog::stores::repository;
}

pub mod types {
    pub use kbo_core::backups::belonging::Belonging;
    pub use kbo_core::backups::health::{Check, Fault};
    pub use kbo_core::backups::last_run::RunRecord;
    pub use kbo_core::backups::retention::Condition;
    pub use kbo_core::config::raw::Raw;
    pub use kbo_core::ids::ScheduleName;
    pub use kbo_core::inventory::{Companion, Member, Readiness};
    pub use kbo_core::manifest::{FenceProof, FileKind, FileRecord};
    pub use kbo_core::orchestrator::{CreateRequest, Formatting, Quorum, RefusedJournal, RotationRequest};
    pub use kbo_core::plan::{Plan, PlannedPhase};
    pub use kbo_core::ports::clock::now;
    pub use kbo_core::ports::monitor::{Monitor, Waiting};
    pub use kbo_core::ports::store::Place;
    pub use kbo_core::restore::replaced::Kept;
    pub use kbo_core::topics::{Codec, is_internal};
}
