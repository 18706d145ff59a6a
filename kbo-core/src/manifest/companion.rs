//! Companions in the manifest. Their archives are like any other, but no file in them is Kafka's, whatever its name.

use serde::{Deserialize, Serialize};

use super::{ArchiveRecord, FORMAT, Manifest, STACK_FORMAT};
use crate::ids::NodeName;
use crate::inventory::Dataset;

/// A companion with data at the time of the backup. Its environment is not recorded: kbo cannot tell the secrets in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompanionRecord {
    /// Its name in kbo.toml.
    pub name: NodeName,
    /// Name of its container.
    pub container: String,
    /// Name of that container's image.
    pub image: String,
    /// Its service, in a Compose project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// In a cold backup: whether it was killed, so that its data are what a power cut leaves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub killed: bool,
}

impl CompanionRecord {
    /// A companion outside of Compose that was not killed.
    pub fn new(name: NodeName, container: impl Into<String>, image: impl Into<String>) -> Self {
        Self {
            name,
            container: container.into(),
            image: image.into(),
            service: None,
            killed: false,
        }
    }
}

impl Manifest {
    /// The format in which this version writes it.
    pub fn current_format(&self) -> u32 {
        if self.companions.is_empty() {
            FORMAT
        } else {
            STACK_FORMAT
        }
    }

    /// The companion of this name, if the backup holds its data.
    pub fn companion(&self, name: &NodeName) -> Option<&CompanionRecord> {
        self.companions.iter().find(|companion| companion.name == *name)
    }

    /// The archives of Kafka's log dirs.
    pub fn log_archives(&self) -> Vec<&ArchiveRecord> {
        let data = self.archives.iter().filter(|archive| archive.dataset == Dataset::Data);
        data.filter(|archive| self.companion(&archive.node).is_none()).collect()
    }

    /// The part of the backup that goes into the directories of Kafka's nodes.
    #[must_use]
    pub fn without_companions(&self) -> Self {
        let mut kafka = self.clone();
        kafka.companions.clear();
        kafka.archives.retain(|archive| self.companion(&archive.node).is_none());
        for mounted in self.nodes.iter().filter_map(|node| self.mounted_files(&node.name)) {
            kafka.archives.retain(|archive| archive.name != mounted.name);
        }
        if kafka.format == super::STACK_FORMAT {
            kafka.format = FORMAT;
        }
        kafka
    }
}
