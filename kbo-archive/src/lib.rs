//! Backups as bytes.
//!
//! | Module | Holds |
//! |---|---|
//! | [`mod@format`] | the archive format |
//! | [`topics`] | the topics, groups and records in a backup of any store |
//! | [`store`] | the store of backups, and the process that serves it |
//!
//! Each imports only those above it. All but [`store`] block.
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

pub mod format;
pub mod store;
pub mod topics;
