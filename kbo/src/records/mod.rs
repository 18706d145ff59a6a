//! Reads the topics in backups: shows, compares and replays them.

pub(crate) mod comparison;
pub(crate) mod replay;
pub(crate) mod schemas;
pub(crate) mod topics;
