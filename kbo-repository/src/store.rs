//! One cluster's backups in a repository, behind the port of a backup store.

mod opened;
mod selection;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use kbo_archive::format::{file_list, reader};
use kbo_archive::store::{ArchiveSource, Pruned, Served, ServedWriter, space_at, verify_held};
use kbo_core::backups::health::Verdict;
use kbo_core::config::repository::{LOCK_WAIT, Password, Repository as Settings};
use kbo_core::flaw::Defect;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::{ArchiveRecord, BackupKind, FileRecord, Manifest};
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed, Pin, Space, StoreError};
use kbo_core::ports::stream::ByteSource;
use kbo_core::ports::whole::{Depth, VerifyProgress, VerifyReport};
use kbo_core::run::report::Requests;
use kbo_core::secret::Secret;
use parking_lot::Mutex;

use crate::backend::append_only::{AppendOnly, refused};
use crate::backend::{self, Backend, Kind};
use crate::catalog::backups::{Backup, StoredAs};
use crate::catalog::cache::Cache;
use crate::catalog::listing::{listing, steadily};
use crate::catalog::{backups, overview};
use crate::dataset::{assemble, assemble_in_chunks};
use crate::error::{Error, blocking};
use crate::keys::password::password_for;
use crate::locks::{self, Guard};
use crate::repository::Repository;
use crate::upkeep::prune::{can_wait, prune};
use crate::writing::stream::Outgoing;
use crate::writing::writer::Writer;

/// The backups of one cluster in a repository that several clusters may share. It is opened on first use.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    wait: Duration,
    cache: Option<PathBuf>,
}

struct Shared {
    backend: Arc<dyn Backend>,
    password: PasswordOf,
    cluster: ClusterName,
    /// kbo.toml, as new backups carry it.
    definition: Option<String>,
    opened: Mutex<Option<Arc<Repository>>>,
}

#[derive(Clone)]
enum PasswordOf {
    Settings(Password),
    Given(Secret),
}

impl Store {
    /// The repository in `[storage]` of kbo.toml.
    pub fn new(settings: &Settings, cluster: ClusterName) -> Self {
        let password = PasswordOf::Settings(settings.password.clone());
        let store = Self::of(backend::of(settings), password, cluster, settings.definition.clone());
        let store = match settings.append_only {
            true => store.append_only(),
            false => store,
        };
        store.waits(settings.lock_wait).caches(settings.cache.clone())
    }

    /// A repository on any backend.
    pub fn over(backend: Arc<dyn Backend>, password: Secret, cluster: ClusterName) -> Self {
        Self::of(backend, PasswordOf::Given(password), cluster, None)
    }

    fn of(backend: Arc<dyn Backend>, password: PasswordOf, cluster: ClusterName, definition: Option<String>) -> Self {
        Self {
            shared: Arc::new(Shared {
                backend,
                password,
                cluster,
                definition,
                opened: Mutex::default(),
            }),
            wait: LOCK_WAIT,
            cache: None,
        }
    }

    /// Removes nothing but its own locks.
    #[must_use]
    pub fn append_only(self) -> Self {
        let backend = Arc::new(AppendOnly(Arc::clone(&self.shared.backend)));
        self.sibling(backend, self.shared.cluster.clone())
    }

    /// Waits up to `limit` for others to unlock the repository. Without this, it waits up to 1,900 s.
    #[must_use]
    pub fn waits(self, limit: Duration) -> Self {
        Self { wait: limit, ..self }
    }

    /// Keeps an encrypted cache in `folder` once there are many backups, if the current user owns the parent of that folder.
    #[must_use]
    pub fn caches(self, folder: Option<PathBuf>) -> Self {
        Self { cache: folder, ..self }
    }

    /// The backups of another cluster in the same repository.
    pub(crate) fn of_cluster(&self, cluster: ClusterName) -> Self {
        self.sibling(Arc::clone(&self.shared.backend), cluster)
    }

    /// A store with the same password and patience, not opened yet.
    fn sibling(&self, backend: Arc<dyn Backend>, cluster: ClusterName) -> Self {
        let shared = &self.shared;
        // It defines only its own cluster.
        let definition = shared.definition.clone().filter(|_| cluster == shared.cluster);
        Self::of(backend, shared.password.clone(), cluster, definition)
            .waits(self.wait)
            .caches(self.cache.clone())
    }

    pub(crate) fn wait(&self) -> Duration {
        self.wait
    }

    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.shared.cluster
    }

    /// Begins a backup that is pinned from its first moment on, if there is a `pin`.
    pub(crate) async fn writer(&self, id: &BackupId, kind: BackupKind, pin: Option<Pin>) -> Result<Writer, StoreError> {
        let (id, wait) = (id.clone(), self.wait);
        self.without_index(move |repository, cluster| Writer::begin(repository, cluster, &id, kind, pin, wait))
            .await
    }

    /// Opens the repository if necessary, and reads the current index.
    ///
    /// # Errors
    /// Fails if it cannot be opened or read.
    pub fn opened(&self) -> Result<Arc<Repository>, Error> {
        self.unlocked(true)
    }

    fn unlocked(&self, needs_index: bool) -> Result<Arc<Repository>, Error> {
        let shared = &self.shared;
        let mut opened = shared.opened.lock();
        let repository = match opened.clone() {
            Some(repository) => repository,
            None => {
                let password = match &shared.password {
                    PasswordOf::Settings(from) => password_for(&*shared.backend, from)?,
                    PasswordOf::Given(password) => password.clone(),
                };
                let mut repository = Repository::open(Arc::clone(&shared.backend), &password)?;
                if let Some(folder) = &self.cache {
                    repository.cache = Cache::within(folder, &repository);
                }
                let repository = Arc::new(repository.carrying(shared.definition.clone()));
                *opened = Some(Arc::clone(&repository));
                repository
            }
        };
        if needs_index {
            repository.refresh()?;
        }
        Ok(repository)
    }

    /// Runs an operation on a thread that may block.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Repository>, &ClusterName) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        let work = move || work(&store.opened()?, store.cluster());
        blocking("finish an operation on", work).await
    }

    /// The same for one that needs no index, or reads it itself.
    async fn without_index<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Repository>, &ClusterName) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        blocking("finish an operation on", move || {
            work(&store.unlocked(false)?, store.cluster())
        })
        .await
    }

    /// An archive of a backup, opened by `open`.
    async fn source(&self, id: &BackupId, archive: &str, open: Open) -> Result<Box<dyn ByteSource>, StoreError> {
        let (id, name, wait) = (id.clone(), archive.to_owned(), self.wait);
        self.with(move |repository, cluster| {
            let lock = reading(repository, wait)?;
            let backup = find(repository, cluster, &id)?;
            let record = record(repository, &backup, &name)?;
            let archive = open(repository, &backup, &record, lock)?;
            Ok(Box::new(archive) as Box<dyn ByteSource>)
        })
        .await
    }
}

/// A way to open an archive.
type Open = fn(&Arc<Repository>, &Backup, &ArchiveRecord, Option<Guard>) -> Result<Outgoing, Error>;

/// Stops a verification when its caller is gone.
#[derive(Default)]
struct Ends(Arc<AtomicBool>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.store(true, std::sync::atomic::Ordering::Relaxed);
    }
}

/// Finds a backup of this cluster.
pub(crate) fn find(repository: &Repository, cluster: &ClusterName, id: &BackupId) -> Result<Backup, StoreError> {
    let (backups, unreadable) = backups::survey_for(repository, id)?;
    let ours = |backup: &Backup| backup.id == *id && backup.cluster == cluster.as_str();
    let absent = || match unreadable.into_iter().find(|snapshot| snapshot.id == *id) {
        Some(snapshot) => Error::damaged(format!("backup {id}"), snapshot.why).into(),
        None => StoreError::NoSuchBackup(id.clone()),
    };
    backups.into_iter().find(ours).ok_or_else(absent)
}

/// Waits for others to unlock the repository, and keeps them from pruning what is about to be read. A repository that cannot be written is
/// read without a lock.
pub(crate) fn reading(repository: &Arc<Repository>, wait: Duration) -> Result<Option<Guard>, Error> {
    let lock = match Guard::shared(repository, None, wait) {
        Ok(lock) => Some(lock),
        Err(error @ Error::Locked { .. }) => return Err(error),
        Err(error) => {
            tracing::warn!("the repository is read without a lock: {error}");
            None
        }
    };
    // That prune may have moved everything.
    repository.refresh()?;
    Ok(lock)
}

/// Replaces snapshots while no prune can run. A prune could miss the new snapshot in its listing, and find the old one deleted.
/// It would then delete the data of both.
pub(crate) fn replacing<T>(
    repository: &Arc<Repository>,
    wait: Duration,
    work: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let lock = Guard::shared(repository, None, wait)?;
    let done = work();
    // Release the lock before returning, so that it does not block the next operation.
    lock.release();
    done
}

/// Opens an archive.
fn outgoing(
    repository: &Arc<Repository>,
    backup: &Backup,
    archive: &ArchiveRecord,
    lock: Option<Guard>,
) -> Result<Outgoing, Error> {
    let found = backups::find(repository, backup, archive)?;
    let (repository, record) = (Arc::clone(repository), archive.clone());
    assembling(archive, lock, move |out| {
        let by_chunks = match &found {
            StoredAs::Apart(parts) => Some(assemble(&repository, parts, out)?),
            StoredAs::Whole(node) => {
                for id in node.content.iter().flatten() {
                    let chunk = repository.blob(crate::format::BlobKind::Data, *id)?;
                    out.write_all(&chunk).map_err(Error::io("write", "the archive"))?;
                }
                None
            }
        };
        // Whoever reads the bytes cannot check such a hash.
        if !record.hashed.is_bytes() && by_chunks != Some(record.sha256) {
            let why = "its entries and chunks are not those that the manifest records";
            return Err(Error::damaged(format!("archive {}", record.name), why));
        }
        Ok(())
    })
}

/// Opens an archive for a node: in chunks, if it was taken apart.
fn outgoing_for_node(
    repository: &Arc<Repository>,
    backup: &Backup,
    archive: &ArchiveRecord,
    lock: Option<Guard>,
) -> Result<Outgoing, Error> {
    let StoredAs::Apart(parts) = backups::find(repository, backup, archive)? else {
        return outgoing(repository, backup, archive, lock);
    };
    let (repository, whole) = (Arc::clone(repository), (archive.size, archive.sha256));
    assembling(archive, lock, move |out| {
        assemble_in_chunks(&repository, &parts, whole, out)
    })
}

/// Starts the thread that puts an archive together.
fn assembling(
    archive: &ArchiveRecord,
    lock: Option<Guard>,
    write: impl FnOnce(&mut dyn Write) -> Result<(), Error> + Send + 'static,
) -> Result<Outgoing, Error> {
    let started = Outgoing::start(move |out| {
        let written = write(out);
        // Release the lock before the last piece is sent: a caller that has read the whole archive must not leave one behind.
        if let Some(lock) = lock {
            lock.release();
        }
        written
    });
    started.map_err(Error::io("start a thread that reads", &archive.name))
}

/// A backup whose archives are being verified.
struct InRepository {
    repository: Arc<Repository>,
    backup: Backup,
}

impl ArchiveSource for InRepository {
    fn archive<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<dyn std::io::Read + 'a>, Defect> {
        match outgoing(&self.repository, &self.backup, archive, None) {
            Ok(archive) => Ok(Box::new(archive)),
            Err(error) => Err(kbo_core::run::report::chain(&error).into()),
        }
    }

    fn entries<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<reader::Entries<'a>>, Defect> {
        let list = backups::find(&self.repository, &self.backup, archive)
            .and_then(|found| backups::file_list(&self.repository, &found, archive));
        let list = list.map_err(|error| kbo_core::run::report::chain(&error))?;
        Ok(Box::new(listed(list, archive)?))
    }
}

/// Reads the entries of a file list that is stored separately.
fn listed(list: Vec<u8>, archive: &ArchiveRecord) -> Result<file_list::Entries<std::io::Cursor<Vec<u8>>>, Defect> {
    let alone = ArchiveRecord {
        size: list.len() as u64,
        ..archive.clone()
    };
    file_list::read(std::io::Cursor::new(list), &alone).map_err(|error| Defect(error.to_string()))
}

#[async_trait]
impl BackupStore for Store {
    async fn space(&self) -> Result<Option<Space>, StoreError> {
        if !self.shared.backend.is_near() {
            return Ok(None);
        }
        let root = self.shared.backend.root().to_owned();
        blocking("read the free space of", move || space_at(&root).map(Some)).await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        Ok(Box::new(self.writer(id, kind, None).await?))
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        self.without_index(|repository, _| Ok(steadily(repository, listing)?))
            .await
    }

    async fn overview(&self) -> Result<Vec<Listed>, StoreError> {
        self.without_index(|repository, _| Ok(steadily(repository, overview)?))
            .await
    }

    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        let id = id.clone();
        self.with(move |repository, cluster| {
            let backup = find(repository, cluster, &id)?;
            Ok(backups::manifest(repository, &backup)?)
        })
        .await
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.source(id, archive, outgoing).await
    }

    async fn open_for_node(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.source(id, archive, outgoing_for_node).await
    }

    async fn open_selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        self.selection(id, archive, selection).await
    }

    async fn verify(&self, id: &BackupId, depth: Depth, progress: &VerifyProgress) -> Result<VerifyReport, StoreError> {
        let ends = Ends::default();
        let (id, progress, cancelled) = (id.clone(), Arc::clone(progress), Arc::clone(&ends.0));
        let wait = self.wait;
        self.with(move |repository, cluster| {
            let lock = reading(repository, wait)?;
            let backup = find(repository, cluster, &id)?;
            let manifest = backups::manifest(repository, &backup)?;
            let held = InRepository {
                repository: Arc::clone(repository),
                backup,
            };
            let report = verify_held(&held, &manifest, depth, &progress, &cancelled);
            if let Some(lock) = lock {
                lock.release();
            }
            Ok(report)
        })
        .await
    }

    async fn note(&self, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
        let (store, id, verdict) = (self.clone(), id.clone(), verdict.clone());
        self.with(move |repository, _| store.record(repository, &id, verdict))
            .await
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        let (id, pin, wait) = (id.clone(), pin.clone(), self.wait);
        self.with(move |repository, cluster| {
            replacing(repository, wait, || {
                let backup = find(repository, cluster, &id)?;
                let is_new = !backup.is_pinned();
                // A prune that finds nothing is not an error.
                if is_new || pin.reason.is_some() || pin.name.is_some() {
                    retag(repository, &backup, Some(&pin))?;
                }
                Ok(is_new)
            })
        })
        .await
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        let (id, wait) = (id.clone(), self.wait);
        self.with(move |repository, cluster| {
            replacing(repository, wait, || {
                let backup = find(repository, cluster, &id)?;
                if !backup.is_pinned() {
                    return Ok(false);
                }
                if repository.backend().is_append_only() {
                    let instead = "unpin the backup where it is rotated";
                    return Err(refused(&**repository.backend(), instead).into());
                }
                retag(repository, &backup, None)?;
                Ok(true)
            })
        })
        .await
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        let id = id.clone();
        self.without_index(move |repository, cluster| {
            let backup = find(repository, cluster, &id)?;
            if backup.is_pinned() {
                return Err(StoreError::Format {
                    path: format!("backup {id}"),
                    why: "the backup is pinned: unpin it first".to_owned(),
                });
            }
            if repository.backend().is_append_only() {
                let instead = "delete the backup from a machine that is allowed to";
                return Err(refused(&**repository.backend(), instead).into());
            }
            // The chunks stay until the next prune, so readers are not disturbed.
            let mut names = backup.snapshots.iter().map(|(name, _)| *name);
            Ok(names.try_for_each(|name| repository.remove(Kind::Snapshot, name))?)
        })
        .await
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        self.without_index(|repository, cluster| {
            let (_, dead) = locks::living(repository)?;
            let ours = dead
                .into_iter()
                .filter_map(|lock| lock.kbo)
                .filter(|claim| claim.cluster == cluster.as_str());
            let mut swept: Vec<BackupId> = ours.filter_map(|claim| claim.backup.parse().ok()).collect();
            swept.sort();
            Ok(swept)
        })
        .await
    }
}

fn record(repository: &Repository, backup: &Backup, archive: &str) -> Result<ArchiveRecord, StoreError> {
    let manifest = backups::manifest(repository, backup)?;
    let record = manifest.archives.into_iter().find(|record| record.name == archive);
    record.ok_or_else(|| StoreError::Format {
        path: format!("backup {}", backup.id),
        why: format!("it has no archive {archive}"),
    })
}

/// Writes the snapshot with another pin, and then removes the one before. Where nothing is removed, the last pin counts.
fn retag(repository: &Repository, backup: &Backup, pin: Option<&Pin>) -> Result<(), Error> {
    let (first, _) = &backup.snapshots[0];
    let changed = backups::with_pin(Some(*first), backup.snapshot(), pin);
    backup.replace(repository, changed, backup.record.clone())
}

#[async_trait]
impl Served for Store {
    async fn begin_served(&self, id: &BackupId, kind: BackupKind) -> Result<Arc<dyn ServedWriter>, StoreError> {
        Ok(Arc::new(self.writer(id, kind, None).await?))
    }

    async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError> {
        let id = id.clone();
        self.with(move |repository, cluster| {
            find(repository, cluster, &id)?;
            Ok(repository.backend().root().to_owned())
        })
        .await
    }

    async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
        let (id, name) = (id.clone(), archive.to_owned());
        self.with(move |repository, cluster| {
            let backup = find(repository, cluster, &id)?;
            let record = record(repository, &backup, &name)?;
            let found = backups::find(repository, &backup, &record)?;
            let list = backups::file_list(repository, &found, &record)?;
            let damaged = |why: String| StoreError::Format {
                path: name.clone(),
                why,
            };
            let entries = listed(list, &record).map_err(|why| damaged(why.0))?;
            let entries: Result<Vec<FileRecord>, kbo_disk::Error> = entries.collect();
            entries.map_err(|error| damaged(error.to_string()))
        })
        .await
    }

    fn requests(&self) -> Option<Requests> {
        self.shared.backend.requests()
    }

    async fn tidy(&self, removed: usize) -> Result<Option<Pruned>, StoreError> {
        if self
            .without_index(move |repository, _| Ok(can_wait(repository, removed)))
            .await?
        {
            return Ok(None);
        }
        self.prune().await.map(Some)
    }

    async fn prune(&self) -> Result<Pruned, StoreError> {
        self.with(|repository, _| Ok(prune(repository)?)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_of_another_cluster_do_not_carry_this_kbo_toml() {
        let mut settings = Settings::in_folder("/nowhere", Password::Published);
        settings.definition = Some("of prod".to_owned());
        let store = Store::new(&settings, "prod".parse().unwrap());
        let carried = |name: &str| store.of_cluster(name.parse().unwrap()).shared.definition.clone();
        assert_eq!(carried("prod").as_deref(), Some("of prod"));
        assert_eq!(carried("dev"), None);
    }
}
