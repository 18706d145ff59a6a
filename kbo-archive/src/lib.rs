//! Everything that kbo does with bytes on disk: the files of a node, archives, and the store.
//!
//! Each module imports only those above it in this table, and [`error`]. All but [`store`] are synchronous and block.
//!
//! | Module | Holds |
//! |---|---|
//! | `system` | what differs between Linux and macOS |
//! | [`disk`] | file primitives |
//! | [`kafka`] | readers of Kafka's files |
//! | [`mod@format`] | the archive format |
//! | [`node`] | the directories of a node: snapshot, archive, stage and swap |
//! | [`topics`] | the topics, groups and records in a backup of any store |
//! | [`store`] | the store of backups, and the process that serves it |

pub mod disk;
pub mod error;
pub mod format;
pub mod kafka;
pub mod node;
pub mod store;
#[doc(hidden)]
pub mod system;
pub mod topics;

pub use error::Error;
pub use kafka::lock::holder as lock_holder;
pub use node::work::DirSpec;

// Released paths. This crate itself imports by folder.
pub use disk::{atomic, regular, standard_streams};
pub use format::{chunk, file_list, reader, repack};
pub use kafka::{checkpoint, meta_properties as metaprops, metadata, rules, segment};
pub use node::{clean, facts, files, partitions, previous_data as kept, recovery, snapshot, stage, swap, work, writer};

/// An archive in chunks: [its format](crate::format::chunked), and [how a node sends it](crate::node::writer::chunks).
pub mod chunked {
    pub use crate::format::chunked::*;
    pub use crate::node::writer::chunks::{Receiver, write};
}
