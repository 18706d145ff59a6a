//! The stores of a configuration, and those of them that a command works on.

use std::path::{Path, PathBuf};

use super::raw::Raw;
use super::repository::Repository;
use super::{Config, ConfigError};
use crate::backups::retention::Policies;

/// Location of the backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// `storage.cold`: the store of archives. It also has the locks and journals of all runs.
    pub cold: PathBuf,
    /// The repositories, in the order of their names.
    pub repositories: Vec<NamedRepository>,
    /// The repository that commands work on, if there is one of this name.
    pub selected: RepositoryName,
}

/// The name of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepositoryName {
    /// `storage.repository`: new backups go there instead of the store of archives.
    First,
    /// `[second]`: where `kbo copy` copies the backups of the first.
    Second,
}

/// A repository of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRepository {
    /// By which it is selected.
    pub name: RepositoryName,
    /// Where it is, and what opens it.
    pub settings: Repository,
    /// How long it keeps backups, unless that is as `[retention]` says.
    pub retention: Option<Policies>,
}

pub(super) fn repositories(raw: &Raw, home: Option<&Path>) -> Result<Vec<NamedRepository>, ConfigError> {
    let first = super::repository::repository(raw, home)?;
    let second = super::second::second(raw, first.as_ref(), home)?;
    let first = first.map(|settings| NamedRepository {
        name: RepositoryName::First,
        settings,
        retention: None,
    });
    Ok(first.into_iter().chain(second).collect())
}

impl Storage {
    /// A store of archives alone.
    pub fn in_folder(cold: PathBuf) -> Self {
        Self {
            cold,
            repositories: vec![],
            selected: RepositoryName::First,
        }
    }

    /// The repository with this name.
    pub fn named(&self, name: RepositoryName) -> Option<&NamedRepository> {
        self.repositories.iter().find(|one| one.name == name)
    }

    /// The selected repository.
    pub fn repository(&self) -> Option<&Repository> {
        self.named(self.selected).map(|one| &one.settings)
    }

    /// The repository to which the backups of the selected one are copied.
    pub fn copy_target(&self) -> Option<&NamedRepository> {
        self.repositories.iter().find(|one| one.name != self.selected)
    }

    /// Whether commands also work on the backups in the store of archives. They count as one store with the first repository.
    pub fn includes_archives(&self) -> bool {
        self.selected == RepositoryName::First
    }
}

impl Config {
    /// Has whatever works on backups work on this repository. `None` if there is none.
    #[must_use]
    pub fn selecting(mut self, name: RepositoryName) -> Option<Self> {
        self.storage.selected = self.storage.named(name)?.name;
        Some(self)
    }

    /// How long a repository keeps backups.
    pub fn retention_in(&self, name: RepositoryName) -> Policies {
        self.storage
            .named(name)
            .and_then(|one| one.retention)
            .unwrap_or(self.retention)
    }

    /// How long the selected stores keep backups.
    pub fn selected_retention(&self) -> Policies {
        self.retention_in(self.storage.selected)
    }
}
