//! The Compose project in or below whose folder a command runs.

use std::path::{Path, PathBuf};

use super::{COMPOSE_FILES, glance, project_in};
use crate::setup::config;

pub(crate) struct Project {
    pub(crate) folder: PathBuf,
    /// Whether it has or had Kafka nodes. If not, its file speaks of Kafka, or of other files that may.
    pub(crate) is_known: bool,
}

/// The nearest project with Kafka.
pub(crate) async fn enclosing_project() -> Option<Project> {
    let (here, engine) = (std::env::current_dir().ok()?, glance().await);
    for folder in here.ancestors() {
        let is_known = project_in(folder, engine.as_ref()).await.is_some();
        if is_known || file_with(folder, &["kafka", "include:", "extends:"]).is_some() {
            let folder = folder.to_owned();
            return Some(Project { folder, is_known });
        }
    }
    None
}

/// A folder's Compose file, if it speaks of Kafka.
pub(super) fn file_with_kafka(folder: &Path) -> Option<PathBuf> {
    file_with(folder, &["kafka"])
}

fn file_with(folder: &Path, words: &[&str]) -> Option<PathBuf> {
    let has_one = |text: &str| words.iter().any(|word| text.contains(word));
    let mut files = COMPOSE_FILES.iter().map(|name| folder.join(name));
    files.find(|file| config::read(file).is_ok_and(|text| has_one(&text.to_lowercase())))
}
