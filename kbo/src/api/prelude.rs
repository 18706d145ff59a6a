//! The types most programs need, without names that are common in other crates: `use kbo::prelude::*`.

pub use crate::types::{Dataset, MonitorEvent, Operation, Phase, Previous};
pub use crate::{BackupKind, Cancel, Event, Kbo, Outcome, Power, Restore, Wanted};
