//! The data that requests and reports are made of: names, the configuration, manifests, plans, findings and topics.

pub use kbo_core::belonging::Belonging;
pub use kbo_core::config::raw::Raw;
pub use kbo_core::config::{Access, Config, Ssh, WantedSsh, clear_tcp};
pub use kbo_core::health::{Check, Fault};
pub use kbo_core::hold::Hold;
pub use kbo_core::ids::{BackupId, ClusterId, NodeName, RunId, ScheduleName};
pub use kbo_core::inventory::Dataset;
pub use kbo_core::kept::Kept;
pub use kbo_core::last_run::RunRecord;
pub use kbo_core::machine::{Operation, Phase};
pub use kbo_core::manifest::{FenceProof, FileKind, FileRecord, Manifest};
pub use kbo_core::orchestrator::{CreateRequest, Formatting, Quorum, RefusedJournal, RotationRequest, Settings};
pub use kbo_core::plan::{Plan, PlannedPhase, PlannedTopics, Previous, Step};
pub use kbo_core::ports::clock::now;
pub use kbo_core::ports::monitor::{LISTENER_DETAILS, Monitor, MonitorEvent, Waiting};
pub use kbo_core::ports::store::{Listed, Pin, Place};
pub use kbo_core::preflight::{Finding, FindingKind, Severity};
pub use kbo_core::retention::Condition;
pub use kbo_core::ssh_config::HostText;
pub use kbo_core::topics::{Codec, Partition, Topic, is_internal};
