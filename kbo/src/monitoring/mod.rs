//! The state of a cluster and its backups, and the runs that nobody watches.

pub(crate) mod check;
pub(crate) mod hooks;
pub(crate) mod metrics;
pub(crate) mod report;
pub(crate) mod schedule;
pub(crate) mod status;
