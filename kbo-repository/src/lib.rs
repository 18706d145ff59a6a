//! A deduplicating repository in restic's format 2. restic can list, check, restore and prune it.
//!
//! ```text
//! config  keys/ID  locks/ID  snapshots/ID  index/ID  data/XX/ID        ID is the SHA-256 of the file; config has no name
//!
//! sealed(x) = nonce[16] | AES-256-CTR(x) | Poly1305-AES of that[16]
//! pack      = sealed(zstd(chunk)) ... | sealed(list of them) | u32le length of the sealed list
//! index, snapshots, locks = sealed(2 | zstd(JSON))        config = sealed(JSON)        keys = JSON
//! ```
//!
//! [`Store`] keeps one cluster's backups in it. Archives are split into files (`dataset`) and these into chunks that replicas
//! share (`kbo_archive::format::chunk`), and are reassembled byte for byte. A backup exists once its snapshot does.
//!
//! The feature `s3`, on by default, brings the client for a [`Bucket`]. Without it the type remains, and refuses every access.

mod append_only;
mod backend;
mod backups;
mod budget;
mod cache;
mod catalog;
mod check;
mod clusters;
mod convoy;
mod copy;
mod crypto;
mod dataset;
mod downloads;
mod error;
mod fill;
mod format;
mod health;
mod hints;
mod import;
mod index;
mod init;
mod intake;
mod keys;
mod listing;
mod locks;
mod losses;
mod output;
mod pack;
mod password;
mod prune;
mod remembered;
mod repair;
mod repository;
mod saver;
mod server;
mod stats;
mod store;
mod stream;
mod totals;
mod tree;
mod uploads;
mod verify;
mod walk;
mod writer;

pub use backend::{Backend, Bucket, Directory, Entry, Kind, Vouched};
pub use check::{Checked, CheckedSnapshot, Part};
pub use clusters::KnownCluster;
pub use error::Error;
pub use format::{Blob, BlobKind, Config, IndexFile, Pack, Snapshot};
pub use init::{Created, create, create_like, write_password};
pub use keys::KeyInfo;
pub use locks::Lock;
pub use pack::{list as list_pack, parse as parse_pack};
pub use password::{PUBLISHED, new_password, password, password_for};
pub use repair::Repaired;
pub use repository::Repository;
pub use server::ByServer;
pub use stats::Stats;
pub use store::Store;
pub use tree::{Followed, Link, Node, Tree};
pub use verify::{Inspected, Reading};
