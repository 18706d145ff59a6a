//! File primitives that know nothing of Kafka or of archives.
//!
//! [`atomic`] writes a file whole or not at all. [`regular`] opens files without blocking: a named pipe can block like a dead
//! disk, and for longer, so it serves the store, work folders, keys, passwords and kbo.toml. `folder` works relative to an open
//! directory, and `tree` lists one that changes meanwhile. `output` and `write_behind` write unpacked files. `pipe`, `hash` and
//! [`standard_streams`] carry bytes. `patch` brings the copy of a file up to date.

pub mod atomic;
#[doc(hidden)]
pub mod claim;
pub(crate) mod folder;
pub mod hash;
pub(crate) mod output;
pub(crate) mod patch;
pub(crate) mod pipe;
pub mod regular;
pub(crate) mod renames;
pub(crate) mod section;
pub mod standard_streams;
pub(crate) mod tree;
pub(crate) mod write_behind;
