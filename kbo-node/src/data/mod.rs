//! The directories of a node, and what a run does with them in its [`work`] folders.
//!
//! In a backup, [`facts`] inspects the directories, [`clean`] checks that Kafka stopped cleanly, [`snapshot`] captures the
//! files, and [`writer`] streams them as an archive.
//!
//! In a restore, [`stage`] unpacks and verifies the archive, [`swap`] renames the directories (`mount_point` exchanges single
//! entries), and [`previous_data`] manages what they replaced. [`partitions`] does the same for single topics. [`recovery`]
//! tells how far a starting Kafka is. [`reuse`] finds what need not be fetched, `tails` lets two log dirs share a segment, and
//! `repair` mends one that was truncated all the same. `streams` sets the state of Kafka Streams applications aside. `origin` tells the
//! next backup which archive a file came from.
//!
//! `shelter` moves the work folders out of the reach of a start, and `survivors` tells whether records have outlived one.
//! [`anonymous`] finds the producers whose records a stop could lose.
//!
//! [`files`] replaces small files in a directory, such as certificates, all or none.

pub mod anonymous;
mod changes;
pub mod clean;
pub mod companion;
mod copy;
pub mod facts;
pub mod files;
mod mount_point;
mod origin;
pub mod partitions;
pub mod previous_data;
mod previous_name;
pub mod recovery;
mod repair;
pub mod reuse;
pub mod shelter;
pub mod snapshot;
pub mod stage;
mod stage_marker;
pub mod streams;
pub mod survivors;
pub mod swap;
mod tails;
pub mod work;
pub mod writer;
