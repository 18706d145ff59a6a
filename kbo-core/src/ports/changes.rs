//! How restored files differ from their backup: in a copy of its cluster, and where configuration is kept.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::ClusterId;
use crate::ports::data::reuse::Delivery;

/// Most bytes of changed files in one dataset. As JSON they take four times as many, and have to fit into a message of
/// 4 MiB.
pub const MAX_BYTES: usize = 768 << 10;

/// Changes to a dataset. A node applies them while it stages the archive, so the unchanged files never exist there.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The new content of files, by their paths in the archive. Owner, mode and time stay.
    pub files: BTreeMap<String, Vec<u8>>,
    /// The `cluster.id` for the `meta.properties` of every directory.
    pub cluster_id: Option<ClusterId>,
    /// If only some directories are restored: for each one of the node its index in the archive, or `None` if it is not touched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<Vec<Option<usize>>>,
    /// How much of the archive arrives. This also holds for single partitions.
    #[serde(default, skip_serializing_if = "Delivery::is_whole")]
    pub delivery: Delivery,
}

impl Changes {
    /// Whether the archive is staged as it is.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.cluster_id.is_none() && self.only.is_none() && self.delivery.is_whole()
    }
}

// Written by hand, since Kafka's properties contain passwords.
impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Changes({:?}, {:?})", self.files.keys(), self.cluster_id)
    }
}
