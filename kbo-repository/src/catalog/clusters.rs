//! The clusters that have backups in a repository, with the kbo.toml of each: all that a new machine needs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kbo_core::run::report::chain;

use super::backups;
use super::backups::Backup;
use crate::error::Error;
use crate::repository::Repository;

/// A cluster that has backups in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownCluster {
    /// `cluster.name` of its backups.
    pub name: String,
    /// How many backups there are.
    pub backups: usize,
    /// When the newest one was made.
    pub latest: Timestamp,
    /// The kbo.toml of the newest backup that carries one, without its secrets.
    pub definition: Option<String>,
    /// Whether its newest backups were copied here from another repository, as those in a second one are.
    pub is_copied: bool,
}

impl Repository {
    /// All clusters, by name.
    ///
    /// # Errors
    /// The repository cannot be read. A backup that is damaged is passed over, with a warning.
    pub fn clusters(&self) -> Result<Vec<KnownCluster>, Error> {
        self.refresh()?;
        let mut by_name: BTreeMap<String, Vec<Backup>> = BTreeMap::new();
        for backup in backups::list(self)? {
            by_name.entry(backup.cluster.clone()).or_default().push(backup);
        }
        let known = |(name, backups): (String, Vec<Backup>)| {
            let mut definition = None;
            for backup in backups.iter().rev() {
                match backups::definition(self, backup) {
                    Ok(found) => definition = found,
                    Err(error) if error.may_pass() => return Err(error),
                    Err(error) => tracing::warn!("the kbo.toml of backup {} is lost: {}", backup.id, chain(&error)),
                }
                if definition.is_some() {
                    break;
                }
            }
            Ok(KnownCluster {
                name,
                backups: backups.len(),
                latest: backups.last().map_or(Timestamp::UNIX_EPOCH, |backup| backup.id.time()),
                definition,
                is_copied: backups.iter().rev().find_map(Backup::is_copy).unwrap_or(false),
            })
        };
        by_name.into_iter().map(known).collect()
    }
}
