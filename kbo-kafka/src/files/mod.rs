//! Kafka's files, read without Kafka. docs/contributing/kafka-files.md has the facts behind them.
//!
//! | Module | Reads |
//! |---|---|
//! | [`rules`] | the names in a log dir, and says what a snapshot may do with each file |
//! | [`segment`], `records`, `codec` | record batches, and the records in them |
//! | [`metadata`] | the log of the quorum, `__cluster_metadata-0` |
//! | `commits` | the offsets of groups in `__consumer_offsets` |
//! | [`checkpoint`], `epochs`, [`meta_properties`], `lock` | the small files of log dirs and partitions |
//! | `indexer`, `index` | all of these while they are archived, into an index of topics |
//!
//! `encoding` writes records and batches, and `trim` cuts a batch.

pub mod checkpoint;
mod codec;
mod commits;
pub mod encoding;
pub mod epochs;
pub mod index;
pub mod indexer;
pub mod lock;
pub mod meta_properties;
pub mod metadata;
pub mod records;
pub mod rules;
pub mod segment;
pub mod trim;
