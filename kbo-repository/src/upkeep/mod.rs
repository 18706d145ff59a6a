//! Checks, repairs and prunes a repository.

pub(crate) mod check;
pub(crate) mod losses;
pub(crate) mod prune;
pub(crate) mod repair;
pub(crate) mod server;
pub(crate) mod stats;
pub(crate) mod totals;
pub(crate) mod verify;
