//! The way of chunks out of a repository.

pub(crate) mod downloads;
pub(crate) mod output;
pub(crate) mod shared_downloads;
