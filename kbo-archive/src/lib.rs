//! Everything that kbo does with bytes on disk: the files of a node, archives, and the store.
//!
//! On a node, a backup uses these modules in order: [`facts`] inspects the directories, [`clean`] checks that Kafka
//! stopped cleanly, [`snapshot`] captures the files by the [`rules`], and [`writer`] streams them as an archive. In a
//! restore, [`stage`] unpacks and verifies the archive, [`swap`] renames the directories (`contents` exchanges single
//! entries of a mount point), and [`kept`] manages the replaced data. [`partitions`] does the same for single topics.
//!
//! For a repository, [`repack`] splits an archive into the pieces of [`chunk`] and reassembles it;
//! [`chunked`] carries them between a node and the centre. [`topics`] looks into a backup. [`recovery`] tells how far a
//! starting Kafka is. [`reader`] verifies
//! an archive without unpacking it, using the [`file_list`] at its end. [`files`] replaces small files in a directory,
//! all or none. Everything here is synchronous and blocks.

pub mod atomic;
mod changing;
pub mod checkpoint;
pub mod chunk;
pub mod chunked;
pub mod clean;
mod contents;
mod copy;
mod deep;
pub mod error;
pub mod facts;
pub mod file_list;
pub mod files;
mod folder;
pub mod kept;
mod kept_name;
mod lock;
pub mod metadata;
pub mod metaprops;
pub mod partitions;
mod pipe;
mod plain;
pub mod reader;
mod records;
pub mod recovery;
pub mod regular;
pub mod repack;
pub mod rules;
mod seekable;
pub mod segment;
pub mod snapshot;
pub mod stage;
mod staged;
pub mod standard_streams;
pub mod store;
pub mod swap;
mod tarfmt;
pub mod topics;
mod tree;
mod unpacked;
pub mod work;
mod write_behind;
pub mod writer;

pub use error::Error;
pub use lock::holder as lock_holder;
pub use work::DirSpec;
