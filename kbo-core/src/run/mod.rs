//! What every run has: its phases, its journal and the undo that follows from it, its limits and its report.

pub mod cancel;
pub(crate) mod finding;
pub mod floor;
pub mod hazard;
pub(crate) mod job;
pub mod journal;
pub mod machine;
pub mod report;
pub mod settings;
pub mod stopped_by;
pub mod undo;
