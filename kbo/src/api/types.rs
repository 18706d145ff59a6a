//! The data that requests and reports are made of: names, the configuration, manifests, findings and topics.

pub use kbo_core::config::{Access, Config};
pub use kbo_core::ids::{BackupId, BackupName, ClusterId, ClusterName, NodeName, RunId};
pub use kbo_core::inventory::{Dataset, Role};
pub use kbo_core::manifest::{ArchiveRecord, Manifest, NodeRecord};
pub use kbo_core::orchestrator::Settings;
pub use kbo_core::plan::{Mode, Previous, Step};
pub use kbo_core::ports::monitor::MonitorEvent;
pub use kbo_core::ports::store::{Listed, Pin};
pub use kbo_core::preflight::{Finding, Severity};
pub use kbo_core::restore::hold::Hold;
pub use kbo_core::restore::served::Served;
pub use kbo_core::run::machine::{Operation, Phase};
pub use kbo_core::run::report::Failure;
pub use kbo_core::topics::{ClusterContents, Partition, Topic, Until};
