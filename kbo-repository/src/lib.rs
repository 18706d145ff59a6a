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
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

mod backend;
mod budget;
mod catalog;
mod dataset;
mod error;
mod format;
mod keys;
mod locks;
mod reading;
mod repository;
mod store;
mod upkeep;
mod writing;

pub use backend::{Backend, Bucket, Directory, Entry, Kind, RemoteChecksum, access_key};
pub use catalog::clusters::KnownCluster;
pub use error::Error;
pub use format::pack::{list as list_pack, parse as parse_pack};
pub use format::tree::{Followed, Link, Node, Tree};
pub use format::{Blob, BlobKind, Config, IndexFile, Pack, Snapshot};
pub use keys::KeyInfo;
pub use keys::init::{Created, create, create_like, write_password};
pub use keys::password::{PUBLISHED, new_password, password, password_for};
pub use locks::Lock;
pub use repository::Repository;
pub use store::Store;
pub use upkeep::check::{Checked, CheckedSnapshot, Part};
pub use upkeep::repair::Repaired;
pub use upkeep::server::ByServer;
pub use upkeep::stats::Stats;
pub use upkeep::verify::{Inspected, Reading};
