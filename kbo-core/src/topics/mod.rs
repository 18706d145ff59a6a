//! What a backup holds of Kafka: topics, partitions, configuration, consumer groups, ACLs and users, as one typed picture.
//!
//! The files of each node tell what that node held ([`Holdings`]). A [`ClusterContents`] puts the nodes together and chooses the replica of each
//! partition that is to be read. [`diff()`] compares two pictures.

mod diff;
mod holdings;
mod until;

pub use contents::{ClusterContents, Held, Partition, Topic, is_internal, is_of_a_vendor, is_topic_name};
pub use diff::{Difference, Subject, diff};
pub use holdings::{
    Acl, Assigned, Codec, Committed, Deletion, Endings, Holdings, Metadata, Replica, Segment, TopicMetadata,
    Transaction,
};
pub use until::{Cut, Until};

/// Kafka's topic of committed offsets.
pub const COMMITS: &str = "__consumer_offsets";

mod contents;
#[cfg(test)]
mod tests;
