//! A backup being written into a repository.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kbo_archive::store::ServedWriter;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::store::{ArchiveWriter, BackupWriter, Pin, StoreError, Stored};
use kbo_core::text::counted;
use parking_lot::{Mutex, MutexGuard};

use super::hints::{Hints, Notes, Parent};
use super::saver::Saver;
use super::stream::{Incoming, Kept};
use crate::catalog::backups;
use crate::catalog::backups::compose;
use crate::error::blocking;
use crate::format::Snapshot;
use crate::locks::{self, Claim, Guard};
use crate::repository::Repository;
use crate::upkeep::losses::Lost;
use crate::upkeep::{check, losses};

/// A backup being written. It exists once its snapshot is written. Until then its lock names it, so that a sweep can find it.
#[derive(Clone)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
}

struct Shared {
    saver: Arc<Saver>,
    parent: Arc<Parent>,
    cluster: ClusterName,
    id: BackupId,
    kind: BackupKind,
    /// The backup is pinned from its first moment on.
    pin: Option<Pin>,
    state: Mutex<State>,
}

struct State {
    /// The archives that were begun, with the result of those that are complete.
    archives: BTreeMap<String, Option<(Stored, Kept)>>,
    phase: Phase,
    lock: Option<Guard>,
}

enum Phase {
    Writing,
    /// Everything is durable except the snapshot, which makes the backup exist.
    Published(Box<Snapshot>),
    Committed,
    Abandoned,
}

impl Writer {
    /// Begins a backup, which is pinned from the start if there is a `pin`. Waits up to `wait` for others to unlock the repository.
    pub(crate) fn begin(
        repository: &Arc<Repository>,
        cluster: &ClusterName,
        id: &BackupId,
        kind: BackupKind,
        pin: Option<Pin>,
        wait: Duration,
    ) -> Result<Self, StoreError> {
        let claim = Claim {
            cluster: cluster.to_string(),
            backup: id.to_string(),
        };
        let prepared = || -> Result<(Lost, Parent), StoreError> {
            // The lock prevents prunes from here on, so everything in the index stays.
            repository.refresh()?;
            let (living, _) = locks::living(repository)?;
            let claims = living
                .iter()
                .filter(|(_, lock)| lock.kbo.as_ref() == Some(&claim))
                .count();
            let there = backups::list(repository)?;
            if claims > 1
                || there
                    .iter()
                    .any(|backup| backup.id == *id && backup.cluster == cluster.as_str())
            {
                return Err(StoreError::Taken(id.to_string()));
            }
            let parent = Parent::new(Arc::clone(repository), &there, cluster, id);
            Ok((losses::current(repository, &there)?, parent))
        };
        let lock = Guard::shared(repository, Some(&claim), wait)?;
        let (lost, parent) = match prepared() {
            Ok(prepared) => prepared,
            Err(error) => {
                lock.release();
                return Err(error);
            }
        };
        Ok(Self {
            shared: Arc::new(Shared {
                saver: Arc::new(Saver::new(Arc::clone(repository), lost)),
                parent: Arc::new(parent),
                cluster: cluster.clone(),
                id: id.clone(),
                kind,
                pin,
                state: Mutex::new(State {
                    archives: BTreeMap::new(),
                    phase: Phase::Writing,
                    lock: Some(lock),
                }),
            }),
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let shared = Arc::clone(&self.shared);
        blocking("finish an operation on", move || work(&shared)).await
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn refused(&self, why: impl Into<String>) -> StoreError {
        StoreError::Format {
            path: format!("backup {}", self.id),
            why: why.into(),
        }
    }

    fn still_writing(&self) -> Result<(), StoreError> {
        match self.state().phase {
            Phase::Writing => Ok(()),
            Phase::Published(_) => Err(self.refused("the backup is about to be committed")),
            Phase::Committed => Err(self.refused("the backup is committed already")),
            Phase::Abandoned => Err(self.refused("the backup was abandoned")),
        }
    }

    /// Returns the archives if the manifest describes them as they were received.
    fn agreeing(&self, manifest: &Manifest) -> Result<BTreeMap<String, (Stored, Kept)>, String> {
        if (&manifest.id, manifest.kind, &manifest.cluster) != (&self.id, self.kind, &self.cluster) {
            return Err(format!(
                "it was begun as a {} backup {} of {}, and its manifest says {} backup {} of {}",
                self.kind, self.id, self.cluster, manifest.kind, manifest.id, manifest.cluster
            ));
        }
        let mut archives = BTreeMap::new();
        for (name, arrived) in &self.state().archives {
            let arrived = arrived
                .clone()
                .ok_or_else(|| format!("archive `{name}` was not finished"))?;
            archives.insert(name.clone(), arrived);
        }
        for record in &manifest.archives {
            let (stored, kept) = archives
                .get(&record.name)
                .ok_or_else(|| format!("archive `{}` was never written", record.name))?;
            if (stored.size, stored.sha256, kept.hashed()) != (record.size, record.sha256, record.hashed) {
                return Err(format!(
                    "archive `{}` arrived as {} with sha256 {}, the manifest says {} and {}",
                    record.name,
                    counted(stored.size, "byte"),
                    stored.sha256,
                    counted(record.size, "byte"),
                    record.sha256
                ));
            }
        }
        match archives
            .keys()
            .find(|name| manifest.archives.iter().all(|record| record.name != **name))
        {
            Some(name) => Err(format!(
                "archive `{name}` was written, but the manifest does not name it"
            )),
            None => Ok(archives),
        }
    }

    /// Makes everything durable and indexed, except the snapshot.
    fn publish(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.still_writing()?;
        let archives = self.agreeing(manifest).map_err(|why| self.refused(why))?;
        let mut snapshot = compose(&self.saver, manifest, &archives)?;
        if let Some(pin) = &self.pin {
            snapshot = backups::with_pin(None, &snapshot, Some(pin));
        }
        // A disk fault, or a program that ignores locks, may have removed data that this backup reuses.
        let repository = &self.saver.repository;
        repository.refresh()?;
        // The packs of a bucket were listed when the backup began.
        let is_near = repository.backend().is_near();
        let lost = if is_near {
            losses::listed(repository)?
        } else {
            Lost::new()
        };
        if let Some(missing) = check::missing(repository, snapshot.tree, &lost) {
            return Err(self.refused(format!(
                "the repository has lost data since the backup began: {missing}; run the backup again"
            )));
        }
        self.state().phase = Phase::Published(Box::new(snapshot));
        Ok(())
    }

    fn confirm(&self) -> Result<(), StoreError> {
        let snapshot = match &self.state().phase {
            Phase::Published(snapshot) => snapshot.clone(),
            _ => return Err(self.refused("the backup has no manifest that could be confirmed")),
        };
        backups::put(&self.saver.repository, &snapshot)?;
        self.end(Phase::Committed);
        Ok(())
    }

    fn end(&self, phase: Phase) {
        let lock = {
            let mut state = self.state();
            state.phase = phase;
            state.lock.take()
        };
        if let Some(lock) = lock {
            lock.release();
        }
    }
}

#[async_trait]
impl BackupWriter for Writer {
    async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError> {
        let shared = &self.shared;
        shared.still_writing()?;
        if !crate::format::tree::is_name(archive) {
            return Err(shared.refused(format!("`{archive}` is not a valid archive name")));
        }
        if shared.state().archives.insert(archive.to_owned(), None).is_some() {
            return Err(shared.refused(format!("archive `{archive}` is written twice")));
        }
        let (backup, name) = (Arc::clone(shared), archive.to_owned());
        let saver = Arc::clone(&shared.saver);
        saver.expect_archives(
            shared
                .state()
                .archives
                .values()
                .filter(|arrived| arrived.is_none())
                .count(),
        );
        let notes = Arc::new(Notes::new(Arc::clone(&saver)));
        let hints = Hints::new(Arc::clone(&shared.parent), archive, Arc::clone(&notes));
        let finished = move |(stored, mut kept)| {
            if let Kept::Apart(saved) = &mut kept {
                saved.notes = notes.finish();
            }
            backup.state().archives.insert(name, Some((stored, kept)));
        };
        Ok(Box::new(Incoming::start(archive, saver, hints, finished)?))
    }

    async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.publish(manifest).await?;
        self.confirm().await
    }

    async fn abandon(&self) -> Result<(), StoreError> {
        self.blocking(|shared| {
            if matches!(shared.state().phase, Phase::Committed) {
                return Err(shared.refused("a committed backup cannot be abandoned"));
            }
            // No backup refers to the data that it has added. The next backup reuses it, or the next prune removes it.
            if let Err(error) = shared.saver.index_written() {
                tracing::warn!(
                    "what the backup has stored stays unused for a day: {}",
                    kbo_core::run::report::chain(&error)
                );
            }
            shared.end(Phase::Abandoned);
            Ok(())
        })
        .await
    }
}

#[async_trait]
impl ServedWriter for Writer {
    async fn publish(&self, manifest: &Manifest) -> Result<(), StoreError> {
        let manifest = manifest.clone();
        self.blocking(move |shared| shared.publish(&manifest)).await
    }

    async fn confirm(&self) -> Result<(), StoreError> {
        self.blocking(Shared::confirm).await
    }
}
