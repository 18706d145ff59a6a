//! The topics, groups and records in a backup.

use std::sync::Arc;

use kbo_archive::topics::{Opened, Watch, cat, find_decided, look, recount, unindexed};
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::orchestrator::note;
use kbo_core::run::report::chain;
use kbo_core::text::some_of;
use kbo_core::topics::{ClusterContents, Topic};
use kbo_schemas::Schemas;

use super::{BackupEvent, Backups, Chosen, ReadError, Record};
use crate::Error;
use crate::access::transports::blocking;
use crate::records::schemas;

const UNWATCHED: Watch<'static> = Watch {
    progress: &|_, _| {},
    cancel: &|| false,
};

/// An open backup and what it holds, from [`Backups::contents`].
#[derive(Clone)]
#[non_exhaustive]
pub struct Contents {
    /// The id of the backup.
    pub id: BackupId,
    /// Reads its archives, as for [`Cluster::replay`](crate::Cluster::replay).
    pub backup: Arc<dyn Opened>,
    /// Its topics and groups.
    pub picture: ClusterContents,
    /// How a command line names it.
    pub(crate) argument: String,
}

impl Backups {
    /// Looks into a backup. One of an earlier version has no index, and is read as a whole. Damage is recorded as found by
    /// the command `by`.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if it is damaged.
    pub async fn contents(&self, id: BackupId, by: &str) -> Result<Contents, Error> {
        let backup = self.cluster.examine(&id, by).await?;
        let (backups, opened) = (self.clone(), Arc::clone(&backup));
        let title = format!("reading {id}, which has no index of its topics");
        let looking = blocking(move || {
            let bytes = unindexed(&*opened)?;
            let _task = (bytes > 0).then(|| backups.task(&title, bytes));
            let progress = &|archive: &str, done| (backups.watch)(BackupEvent::Bytes(archive, done));
            look(&*opened, &Watch { progress, ..UNWATCHED })
        });
        let picture = looking.await?;
        // Damage in an index shows only when it is parsed, after it has been read.
        if let Err(ReadError::Damaged(why)) = &picture {
            note(self.cluster.stores(), &id, &Verdict::failed(Check::Bytes, by, why)).await;
        }
        let picture = picture?;
        Ok(Contents {
            argument: id.to_string(),
            id,
            backup,
            picture,
        })
    }
}

impl Contents {
    /// Makes it look as a branch of it does, where the transactions have ended that were open. This blocks.
    pub(crate) fn end_transactions(&mut self, watch: &Watch<'_>) -> Result<(), ReadError> {
        let names = Vec::from_iter(self.picture.topics.keys().cloned());
        find_decided(&*self.backup, &mut self.picture, &names, watch)?;
        let partitions = self
            .picture
            .topics
            .values_mut()
            .flat_map(|topic| topic.partitions.values_mut());
        partitions
            .filter_map(|partition| partition.held.as_mut())
            .for_each(|held| held.replica.end_transactions());
        Ok(())
    }

    /// One of its topics.
    ///
    /// # Errors
    /// Fails if it has none of this name.
    #[doc(hidden)]
    pub fn topic(&self, name: &str) -> Result<&Topic, Error> {
        self.picture.topics.get(name).ok_or_else(|| {
            let text = format!("backup {} has no topic {name}", self.argument);
            Error::usage(text).hint(format!("`kbo topics {}` lists its topics", self.argument))
        })
    }

    /// Passes each chosen record to `take` with its partition, until that returns false. This blocks.
    ///
    /// # Errors
    /// Fails if the backup is damaged, or if `take` fails.
    #[doc(hidden)]
    pub fn records(
        &self,
        chosen: &Chosen,
        mut take: impl FnMut(i32, &Record<'_>) -> Result<bool, ReadError> + Send,
    ) -> Result<(), ReadError> {
        cat(&*self.backup, &self.picture, chosen, &UNWATCHED, &mut take)
    }

    /// Its schemas, and a warning about those that are left out. This blocks.
    ///
    /// # Errors
    /// Fails if the backup is damaged.
    #[doc(hidden)]
    pub fn schemas(&self) -> Result<(Schemas, Option<String>), ReadError> {
        schemas::of_backup(&*self.backup, &self.picture, &UNWATCHED)
    }

    /// Takes deleted records out of the numbers of some topics, reading at most `most_bytes`. Returns a warning about those that
    /// may still be in them. This blocks.
    #[doc(hidden)]
    pub fn recount(&mut self, is_wanted: &dyn Fn(&str) -> bool, most_bytes: u64) -> Option<String> {
        const INEXACT: &str = "numbers and first times may include deleted records";
        match recount(&*self.backup, &mut self.picture, is_wanted, most_bytes, &UNWATCHED) {
            Ok(beyond) if beyond.is_empty() => None,
            Ok(beyond) => {
                let names: Vec<String> = beyond.iter().map(ToString::to_string).collect();
                Some(format!("{INEXACT}, unless you name the topics: {}", some_of(&names)))
            }
            // The list of a damaged backup is worth having.
            Err(error) => Some(format!("{INEXACT}: {}", chain(&error))),
        }
    }
}

/// Warns of partitions that a backup lacks, or has only as they were on a broker that was behind, or perhaps with deleted records.
pub fn replica_warnings(picture: &ClusterContents, is_shown: &dyn Fn(&str) -> bool) -> Vec<String> {
    let (mut missing, mut behind, mut deleted) = (vec![], vec![], vec![]);
    for (name, topic) in picture.topics.iter().filter(|(name, _)| is_shown(name)) {
        for (number, partition) in &topic.partitions {
            match &partition.held {
                None => missing.push(format!("{name}-{number}")),
                Some(held) if !held.is_in_sync => behind.push(format!("{name}-{number}")),
                Some(held) => {
                    let deletion = held.replica.deletion;
                    deleted.extend(deletion.map(|one| format!("{name}-{number} before offset {}", one.before)));
                }
            }
        }
    }
    let warning = |names: Vec<String>, text| (!names.is_empty()).then(|| format!("{text} {}", some_of(&names)));
    let missing = warning(missing, "the backup has no replica of");
    let behind = warning(
        behind,
        "no replica in the backup was in sync, so the latest records may be missing:",
    );
    let deleted = warning(
        deleted,
        "these records may have been deleted in the minute before the backup:",
    );
    [missing, behind, deleted].into_iter().flatten().collect()
}
