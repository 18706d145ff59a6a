//! The archive with the single files that a node mounts, such as a keystore.
//!
//! It is filed as the configuration of `NODE.mounted`. So stores treat it like any other, and nothing unpacks it into a node's directories.

use super::{ArchiveRecord, Manifest};
use crate::ids::NodeName;
use crate::inventory::Dataset;

/// The name under which a node's single files are archived; `None` if that would be too long.
pub(crate) fn owner_of_mounted(node: &NodeName) -> Option<NodeName> {
    format!("{node}.mounted").parse().ok()
}

impl Manifest {
    /// The archive with the single files that a node had mounted, each under its path in the container.
    pub fn mounted_files(&self, node: &NodeName) -> Option<&ArchiveRecord> {
        let owner = owner_of_mounted(node).filter(|owner| self.nodes.iter().all(|other| other.name != *owner))?;
        self.archive(&owner, Dataset::Config)
    }
}
