//! Looks into backups: which topics and groups they hold, and the records themselves. No Kafka is needed for it.
//!
//! While an archive is made, an indexer notes what passes. The notes are the archive's index, which [`look()`] reads to put together a
//! [`Picture`](kbo_core::topics::Picture). Archives of earlier versions have no index, so they are read as a whole. [`cat()`] reads the records
//! of a topic. Both get the archives from an [`Opened`] backup, whatever store holds it.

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

pub use crate::format::index_frame::read as read_index;
pub use crate::kafka::index::parse as parse_index;
pub use crate::kafka::records::{Record, records_of};
pub use cat::{Chosen, cat, hidden_records};
pub use decided::find_decided;
pub use digest::{Digest, Excerpt, digests};
pub use look::{holdings, look, unindexed};
pub use metadata_log::metadata_log;
pub use opened::{Files, Opened, Watch, pass};
pub use recount::recount;
pub use rewind::{Rewind, rewind};
pub use shares::find_shares;
pub use tally::{Counted, Tally, tally};
#[doc(hidden)]
pub use {blueprint::Blueprint, metadata_log::newest_metadata};

pub(crate) use pick::pick;

#[cfg(test)]
pub(crate) mod tests;
