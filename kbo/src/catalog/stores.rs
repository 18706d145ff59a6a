//! Combines the store of archives and the repository into one store of backups.

use std::cmp::Ordering as Order;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::future::join_all;
use kbo_archive::store::{DirStore, ProcessStore, Served};
use kbo_core::backups::health::Verdict;
use kbo_core::backups::last_run::RunKind;
use kbo_core::config::Storage;
use kbo_core::config::repository::Repository;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::{BackupKind, FileRecord, Manifest};
use kbo_core::orchestrator::condition;
use kbo_core::ports::control::Control;
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed, Pin, Place, Space, StoreError};
use kbo_core::ports::stream::{ByteSource, StreamError};
use kbo_core::ports::whole::{Depth, VerifyProgress, VerifyReport};
use kbo_core::run::cancel::Urgency;
use kbo_core::run::report::{Requests, chain};
use parking_lot::{Mutex, MutexGuard};

/// One of the stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// The store of archives, `storage.cold`.
    Store,
    /// The repository, `storage.repository`.
    Repository,
}

impl StoreKind {
    /// Its name in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Repository => "repository",
        }
    }
}

/// All backups of a central machine. New ones go to the repository if there is one.
///
/// A backup that is in both stores is listed once. Each store has its own process, so that a disk that hangs affects only one of
/// them.
///
/// This is the port that runs use. [`Backups`](super::Backups) has the operations of the command line, and records what they find.
#[derive(Clone)]
pub struct Stores {
    /// It has the results of the runs, also if its backups are left out.
    cold: ProcessStore,
    /// The selected stores, starting with the one for new backups.
    selected: Vec<(StoreKind, ProcessStore)>,
    shared: Arc<Shared>,
}

struct Shared {
    cluster: ClusterName,
    /// Where each backup's manifest was read. Its archives come from the same store: their bytes differ in the other one.
    sources: Mutex<HashMap<BackupId, StoreKind>>,
    /// Backups that were deleted from the repository since [`Stores::tidy`] was last called.
    removed: AtomicUsize,
    /// Whether its next call must not leave the prune to a later run.
    prunes_at_once: AtomicBool,
    /// The cluster's newest backup in the last listing of the repository, and the bytes that it has added.
    newest: Mutex<Option<(BackupId, u64)>>,
    /// The settings of the repository, if there is one.
    settings: Option<Repository>,
}

/// Makes a store of a repository, for the process that works on it.
pub fn repository(settings: Repository, cluster: ClusterName) -> Arc<dyn Served> {
    Arc::new(kbo_repository::Store::new(&settings, cluster))
}

/// Whether a backup's manifest names this cluster.
pub(super) fn is_of(backup: &Listed, cluster: &ClusterName) -> bool {
    backup.manifest.as_ref().is_ok_and(|its| its.cluster == *cluster)
}

/// Like [`is_of`], but a backup without a manifest may be any cluster's.
pub(super) fn may_be_of(backup: &Listed, cluster: &ClusterName) -> bool {
    backup.manifest.is_err() || is_of(backup, cluster)
}

impl Stores {
    /// The stores of a configuration. `cold` is the store of archives.
    pub fn new(cold: ProcessStore, storage: &Storage, cluster: &ClusterName) -> Self {
        let repository = storage.repository();
        let of_repository = repository.map(|settings| (StoreKind::Repository, cold.repository(settings, cluster)));
        let of_archives = storage.includes_archives().then(|| (StoreKind::Store, cold.clone()));
        Self {
            selected: of_repository.into_iter().chain(of_archives).collect(),
            cold,
            shared: Arc::new(Shared {
                cluster: cluster.clone(),
                sources: Mutex::default(),
                removed: AtomicUsize::new(0),
                prunes_at_once: AtomicBool::new(false),
                newest: Mutex::default(),
                settings: repository.cloned(),
            }),
        }
    }

    /// One of the stores; `None` if no repository is configured.
    pub fn get(&self, which: StoreKind) -> Option<&ProcessStore> {
        match which {
            StoreKind::Store => Some(&self.cold),
            _ => self.all().find(|(kind, _)| *kind == which).map(|(_, store)| store),
        }
    }

    /// The file list of an archive.
    ///
    /// # Errors
    /// Fails if there is no such archive, or if its list is damaged.
    pub async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
        self.holder(id).await?.files(id, archive).await
    }

    /// The directory of a backup, or of the repository that contains it.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if a store cannot be read.
    pub async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError> {
        self.holder(id).await?.folder(id).await
    }

    /// The store from which a backup is read.
    ///
    /// # Errors
    /// As for [`Self::folder`].
    pub async fn which(&self, id: &BackupId) -> Result<StoreKind, StoreError> {
        if let Some(which) = self.sources().get(id) {
            return Ok(*which);
        }
        self.found(id).await.map(|(which, _)| which)
    }

    /// The store that [`Self::which`] has named, accessed by this process.
    pub(super) fn local(&self, which: StoreKind) -> Box<dyn BackupStore> {
        match self.shared.settings.as_ref().filter(|_| which == StoreKind::Repository) {
            Some(settings) => Box::new(kbo_repository::Store::new(settings, self.shared.cluster.clone())),
            None => Box::new(DirStore::new(self.cold.root())),
        }
    }

    /// Bytes that a backup has added to the repository, if it is there.
    pub(crate) async fn added(&self, id: &BackupId) -> Option<u64> {
        if let Some((_, added)) = self.newest().take_if(|(newest, _)| newest == id) {
            return Some(added);
        }
        let listed = self.get(StoreKind::Repository)?.overview().await.ok()?;
        self.ours(&listed, id)?.stored_bytes()
    }

    /// The requests to the repository's bucket so far, if there is one.
    pub(crate) async fn requests(&self) -> Option<Requests> {
        self.get(StoreKind::Repository)?.requests().await
    }

    /// Finds this cluster's backup in a listing.
    pub(crate) fn ours<'a>(&self, listed: &'a [Listed], id: &BackupId) -> Option<&'a Listed> {
        let cluster = &self.shared.cluster;
        listed.iter().find(|its| its.id == *id && is_of(its, cluster))
    }

    /// Has the next [`Self::tidy`] prune, however few backups were deleted.
    pub(super) fn prune_at_once(&self) {
        self.shared.prunes_at_once.store(true, Ordering::Relaxed);
    }

    /// Frees the space of deleted backups in the repository. Returns a warning if that fails. This may take long, so the
    /// caller must not hold the cluster's lock.
    pub(crate) async fn tidy(&self) -> Option<String> {
        let removed = self.shared.removed.swap(0, Ordering::Relaxed);
        let at_once = self.shared.prunes_at_once.swap(false, Ordering::Relaxed);
        let repository = self.get(StoreKind::Repository).filter(|_| removed > 0)?;
        let pruned = if at_once {
            repository.prune().await.map(Some)
        } else {
            repository.tidy(removed).await
        };
        match pruned {
            Ok(None) => tracing::info!("few backups were deleted, so a later rotation prunes the repository"),
            Ok(Some(pruned)) => tracing::info!(packs = pruned.files, bytes = pruned.bytes, "pruned the repository"),
            Err(error @ StoreError::RepositoryLocked { .. }) => {
                tracing::info!("pruning of the repository is postponed: {}", chain(&error));
            }
            Err(error) => {
                let why = chain(&error);
                return Some(format!(
                    "cannot free the space of deleted backups ({why}); run `kbo repository prune` later"
                ));
            }
        }
        None
    }

    async fn list_all(&self, is_abridged: bool) -> Result<Vec<Listed>, StoreError> {
        let lists = join_all(self.all().map(|(_, store)| self.list_of(store, is_abridged))).await;
        // If one of them failed silently, `latest` would be an older backup.
        let lists: Vec<_> = lists.into_iter().rev().collect::<Result<_, _>>()?;
        Ok(lists.into_iter().reduce(merged).unwrap_or_default())
    }

    /// The backups of one store. kbo 0.2 recorded a failed rehearsal only with its run, so that is added to their health.
    async fn list_of(&self, store: &ProcessStore, is_abridged: bool) -> Result<Vec<Listed>, StoreError> {
        let mut listed = if is_abridged { store.overview() } else { store.list() }.await?;
        if let Some(backup) = listed.iter().rfind(|backup| is_of(backup, &self.shared.cluster))
            && let Place::Repository { added: Some(added) } = backup.place
        {
            *self.newest() = Some((backup.id.clone(), added));
        }
        // Those who show the rehearsals say if they cannot be read.
        let runs = self.cold.last_runs(&self.shared.cluster, RunKind::Drill).await;
        let runs = runs.unwrap_or_default();
        for backup in listed.iter_mut().filter(|backup| is_of(backup, &self.shared.cluster)) {
            if let Some((run, rehearsal)) = runs.rehearsal_of(&backup.id)
                && matches!(rehearsal.kbo_version.get(..4), Some("0.1." | "0.2."))
                && !rehearsal.has_passed()
            {
                backup.health.take(&Verdict::of_rehearsal(rehearsal), run.ended);
            }
        }
        Ok(listed)
    }

    fn newest(&self) -> MutexGuard<'_, Option<(BackupId, u64)>> {
        self.shared.newest.lock()
    }

    fn sources(&self) -> MutexGuard<'_, HashMap<BackupId, StoreKind>> {
        self.shared.sources.lock()
    }

    /// The store for new backups.
    fn target(&self) -> &ProcessStore {
        self.all().next().map_or(&self.cold, |(_, store)| store)
    }

    fn all(&self) -> impl Iterator<Item = (StoreKind, &ProcessStore)> {
        self.selected.iter().map(|(kind, store)| (*kind, store))
    }

    /// Whether a store has this backup of this cluster. Backups of two clusters have the same id if they were made in the same
    /// second.
    async fn has(&self, store: &ProcessStore, id: &BackupId) -> bool {
        match store.manifest(id).await {
            Ok(manifest) => manifest.cluster == self.shared.cluster,
            Err(StoreError::NoSuchBackup(_)) => false,
            // If its cluster is unknown, it counts as this one's.
            Err(_) => true,
        }
    }

    /// Finds a backup. This cluster's come first, and readable ones before unreadable ones. Of two copies the better one is used,
    /// as in a listing.
    async fn found(&self, id: &BackupId) -> Result<(StoreKind, Manifest), StoreError> {
        let (mut copies, mut of_other) = (vec![], None);
        let mut failure = StoreError::NoSuchBackup(id.clone());
        for (which, store) in self.all() {
            match store.manifest(id).await {
                Ok(manifest) if manifest.cluster == self.shared.cluster => copies.push((which, manifest)),
                Ok(manifest) => of_other = Some((which, manifest)),
                Err(StoreError::NoSuchBackup(_)) => {}
                Err(error) => failure = error,
            }
        }
        if copies.len() > 1 {
            let known = self.sources().get(id).copied();
            let better = match known {
                Some(which) => which,
                None => self.better(id).await?,
            };
            copies.retain(|(which, _)| *which == better);
        }
        let found = copies.pop().or(of_other).ok_or(failure)?;
        self.sources().insert(id.clone(), found.0);
        Ok(found)
    }

    /// The store with the better copy of a backup. Only a listing tells whether a copy is complete.
    async fn better(&self, id: &BackupId) -> Result<StoreKind, StoreError> {
        let (mut better, mut best) = (StoreKind::Repository, None);
        for (which, store) in self.all() {
            let listed = store.overview().await?;
            let found = self.ours(&listed, id).map(condition);
            if found > best {
                (better, best) = (which, found);
            }
        }
        Ok(better)
    }

    /// Changes each copy of a backup. Returns whether `change` has returned true for any.
    async fn change_copies<'a, F: Future<Output = Result<bool, StoreError>>>(
        &'a self,
        id: &BackupId,
        change: impl Fn(&'a ProcessStore) -> F,
    ) -> Result<bool, StoreError> {
        let mut has_changed = None;
        for (_, store) in self.all() {
            if self.has(store, id).await {
                has_changed = Some(change(store).await? || has_changed == Some(true));
            }
        }
        has_changed.ok_or_else(|| StoreError::NoSuchBackup(id.clone()))
    }

    async fn holder(&self, id: &BackupId) -> Result<&ProcessStore, StoreError> {
        let which = self.which(id).await?;
        self.get(which).ok_or_else(|| StoreError::NoSuchBackup(id.clone()))
    }
}

#[async_trait]
impl BackupStore for Stores {
    async fn space(&self) -> Result<Option<Space>, StoreError> {
        self.target().space().await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        let Some(repository) = self.get(StoreKind::Repository) else {
            return self.cold.begin(id, kind).await;
        };
        tokio::select! {
            biased;
            begun = repository.begin(id, kind) => begun,
            // It may wait for minutes until others have unlocked the repository.
            () = repository.cancel().reached(Urgency::Gentle) => Err(StreamError::Interrupted.into()),
        }
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        self.list_all(false).await
    }

    async fn overview(&self) -> Result<Vec<Listed>, StoreError> {
        self.list_all(true).await
    }

    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        self.found(id).await.map(|(_, manifest)| manifest)
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.holder(id).await?.open(id, archive).await
    }

    async fn archive_files(&self, id: &BackupId, archive: &str) -> Result<Option<Vec<FileRecord>>, StoreError> {
        self.files(id, archive).await.map(Some)
    }

    async fn open_for_node(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.holder(id).await?.open_for_node(id, archive).await
    }

    async fn open_selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        self.holder(id).await?.open_selection(id, archive, selection).await
    }

    async fn verify(&self, id: &BackupId, depth: Depth, progress: &VerifyProgress) -> Result<VerifyReport, StoreError> {
        let (which, _) = self.found(id).await?;
        match depth {
            Depth::Bytes => self.holder(id).await?.verify(id, depth, progress).await,
            // The process of a store only hands out bytes.
            Depth::Records => self.local(which).verify(id, depth, progress).await,
        }
    }

    /// A verdict on the bytes is about the copy that was read, one on the content about all.
    async fn note(&self, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
        if !verdict.check.is_of_content() {
            return self.holder(id).await?.note(id, verdict).await;
        }
        let mut noted = Ok(());
        for (_, store) in self.all() {
            if self.has(store, id).await {
                noted = noted.and(store.note(id, verdict).await);
            }
        }
        noted
    }

    fn part(&self, place: Place) -> Option<&dyn BackupStore> {
        match place {
            Place::Store => Some(&self.cold),
            _ => Some(self.get(StoreKind::Repository)?),
        }
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        self.change_copies(id, |store| store.pin(id, pin)).await
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        self.change_copies(id, |store| store.unpin(id)).await
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        let mut result = Err(StoreError::NoSuchBackup(id.clone()));
        // Only the store's copy is removed if the repository is append-only.
        let append_only = self.shared.settings.as_ref().is_some_and(|its| its.append_only);
        for (which, store) in self.all() {
            match which {
                StoreKind::Store if self.has(store, id).await => store.remove(id).await?,
                // A repository finds only the cluster's own backups.
                StoreKind::Repository if !append_only => {
                    match store.remove(id).await {
                        Err(StoreError::NoSuchBackup(_)) => continue,
                        removed => removed?,
                    }
                    self.shared.removed.fetch_add(1, Ordering::Relaxed);
                }
                _ => continue,
            }
            result = Ok(());
        }
        self.sources().remove(id);
        result
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        let mut swept = self.cold.sweep().await?;
        if let Some(repository) = self.get(StoreKind::Repository) {
            match repository.sweep().await {
                Ok(more) => swept.extend(more),
                // If the run needs the repository, the next operation on it fails with the same error.
                Err(error) => tracing::warn!("the repository was not swept: {}", chain(&error)),
            }
        }
        swept.sort();
        swept.dedup();
        Ok(swept)
    }
}

/// Merges the backups of both stores, oldest first. A backup that is in both is listed once, as the better of its copies. Only
/// equal copies count for both stores.
fn merged(of_store: Vec<Listed>, of_repository: Vec<Listed>) -> Vec<Listed> {
    let cluster = |backup: &Listed| backup.manifest.as_ref().ok().map(|manifest| manifest.cluster.clone());
    let mut listed = of_repository;
    for backup in of_store {
        let is_same = |other: &&mut Listed| {
            other.id == backup.id && cluster(other).is_some() && cluster(other) == cluster(&backup)
        };
        let Some(copy) = listed.iter_mut().find(is_same) else {
            listed.push(backup);
            continue;
        };
        let pin = copy.pin.clone().or(backup.pin.clone());
        let is_pinned = copy.pinned || backup.pinned;
        let worse = |copy: &Listed| Some((copy.place, copy.damage()?));
        match (condition(copy).cmp(&condition(&backup)), copy.place) {
            (Order::Equal, Place::Repository { added }) => copy.place = Place::Both { added },
            (Order::Equal, _) => {}
            (Order::Greater, _) => copy.worse_copy = worse(&backup),
            (Order::Less, _) => {
                let worse_copy = worse(copy);
                *copy = Listed { worse_copy, ..backup };
            }
        }
        (copy.pin, copy.pinned) = (pin, is_pinned);
    }
    listed.sort_by(|one, other| one.id.cmp(&other.id));
    listed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(second: i64, cluster: &str, place: Place) -> Listed {
        let created = jiff::Timestamp::from_second(1_700_000_000 + second).unwrap();
        let manifest = kbo_testing::manifest(&BackupId::at(created), BackupKind::Cluster, cluster);
        Listed {
            id: manifest.id.clone(),
            kind: manifest.kind,
            pinned: false,
            pin: None,
            missing: None,
            health: Default::default(),
            worse_copy: None,
            place,
            manifest: Ok(manifest),
        }
    }

    const ADDED: Option<u64> = Some(7);

    fn places(listed: &[Listed]) -> Vec<&'static str> {
        listed.iter().map(|backup| backup.place.as_str()).collect()
    }

    #[test]
    fn a_backup_in_both_stores_is_one_and_those_of_two_clusters_are_two() {
        let in_store = vec![
            backup(1, "dev", Place::Store),
            backup(2, "dev", Place::Store),
            backup(3, "test", Place::Store),
        ];
        let in_repository = vec![
            backup(2, "dev", Place::Repository { added: ADDED }),
            backup(3, "dev", Place::Repository { added: ADDED }),
        ];
        let listed = merged(in_store, in_repository);
        assert_eq!(places(&listed), ["store", "store, repository", "repository", "store"]);
    }

    #[test]
    fn of_two_copies_the_whole_one_counts_and_a_pin_of_either() {
        let mut in_store = backup(1, "dev", Place::Store);
        in_store.pinned = true;
        let mut in_repository = backup(1, "dev", Place::Repository { added: ADDED });
        in_repository.missing = Some("a pack is gone".to_owned());
        let listed = merged(vec![in_store], vec![in_repository]);
        assert_eq!(places(&listed), ["store"]);
        assert!(listed[0].missing.is_none() && listed[0].pinned);
    }
}
