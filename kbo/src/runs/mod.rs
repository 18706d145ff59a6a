//! Plans runs for the orchestrator, and executes them under a lock.

pub(crate) mod backup;
pub(crate) mod containers;
pub(crate) mod harm;
pub(crate) mod mode;
pub(crate) mod names;
pub(crate) mod onto;
pub(crate) mod plan;
pub(crate) mod power;
pub(crate) mod recovery;
pub(crate) mod reset;
pub(crate) mod serving;
pub(crate) mod session;
pub(crate) mod topic_restore;
