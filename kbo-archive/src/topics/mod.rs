//! Looks into backups: which topics and groups they hold, and the records themselves. No Kafka is needed for it.
//!
//! While an archive is made, an indexer notes what passes. The notes are the archive's index, which [`look()`] reads to put together a
//! [`ClusterContents`](kbo_core::topics::ClusterContents). Archives of earlier versions have no index, so they are read as a whole. [`cat()`] reads the records
//! of a topic. Both get the archives from an [`Opened`] backup, whatever store holds it.

mod ahead;
mod blueprint;
mod cat;
mod decided;
mod digest;
pub mod live;
mod look;
mod metadata_log;
mod opened;
mod pick;
mod recount;
mod rewind;
mod shares;
mod tally;

pub use blueprint::Blueprint;
pub use cat::{Chosen, cat, hidden_records};
pub use decided::find_decided;
pub use digest::{Digest, Excerpt, committed_digests, digests};
pub use kbo_kafka::files::index::parse as parse_index;
pub use look::{holdings, look, unindexed};
pub use metadata_log::{metadata_log, newest_metadata};
pub use opened::{Files, Opened, Watch, pass};
pub(crate) use pick::pick;
pub use recount::recount;
pub use rewind::{Rewind, rewind};
pub use shares::find_shares;
pub use tally::{Counted, Tally, tally};

pub use crate::format::index_frame::read as read_index;

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
