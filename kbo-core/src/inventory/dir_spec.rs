//! A directory of a node, as its agent gets it.

use std::path::PathBuf;

use super::Dataset;

/// A directory of a dataset: as configured, and as reached from this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirSpec {
    /// The dataset it belongs to.
    pub dataset: Dataset,
    /// The configured path, used in manifests and reports.
    pub label: String,
    /// The path for this process. It differs from `label` if the node's files are mounted elsewhere.
    pub path: PathBuf,
    /// Its name in kbo.toml, for an additional configuration directory without Kafka's properties file.
    pub name: Option<String>,
    /// Whether it is a companion's. Then no rule for Kafka's files applies, whatever their names.
    pub of_companion: bool,
}

impl DirSpec {
    /// Whether it has Kafka's data.
    pub fn is_log_dir(&self) -> bool {
        self.dataset == Dataset::Data && !self.of_companion
    }
}
