//! The way of a backup into a repository.

pub(crate) mod copy;
pub(crate) mod fill;
pub(crate) mod hints;
pub(crate) mod import;
pub(crate) mod intake;
pub(crate) mod saver;
pub(crate) mod stream;
pub(crate) mod uploads;
pub(crate) mod writer;
