//! File primitives that know nothing of Kafka or of archives.
//!
//! [`atomic`] writes a file whole or not at all. [`regular`] opens files without blocking: a named pipe can block like a dead
//! disk, and for longer, so it serves the store, work folders, keys, passwords and kbo.toml. `folder` works relative to an open
//! directory, and `tree` lists one that changes meanwhile. `output` and `write_behind` write unpacked files. `pipe`, `hash` and
//! [`standard_streams`] carry bytes. `patch` brings the copy of a file up to date. [`system`] has what differs between Linux and macOS.
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

pub mod atomic;
pub mod claim;
pub mod error;
pub mod folder;
pub mod hash;
pub mod mounts;
pub mod output;
pub mod patch;
pub mod pipe;
pub mod regular;
pub mod renames;
pub mod section;
pub mod standard_streams;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod strike;
pub mod system;
pub mod tree;
pub mod write_behind;

pub use error::Error;
