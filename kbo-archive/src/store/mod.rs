//! A store of backups as a plain directory tree, readable without kbo by `ls`, `sha256sum -c`, `zstd` and `tar`.
//!
//! ```text
//! STORE/kbo-store.json                                                    format number, the store's id
//! STORE/{cluster,config,data}/{rotated,pinned}/YYYY/MM/DD/ID/             one backup
//!     NODE.DATASET.tar.zst ...  SHA256SUMS  manifest.json                 in the order in which they are written
//!     health.json                                                         what checks have found wrong, if anything
//! STORE/.kbo/lock-CLUSTER                                                 a kernel lock, with its owner's record
//! STORE/.kbo/changes-CLUSTER                                              the part of that lock that a run releases once it only archives
//! STORE/.kbo/journal/CLUSTER/RUN.jsonl                                    unfinished runs; finished ones are in `done/`
//! STORE/.kbo/last/CLUSTER/KIND.json                                      the results of the last runs of a kind
//! STORE/.kbo/identity/CLUSTER.json                                        the cluster id that belongs to this name
//! STORE/.kbo/writing/ID                                                   a kernel lock for each backup being written
//! ```
//!
//! A directory without `manifest.json` is not a backup: no listing shows it, and [`BackupStore::sweep`] removes it once
//! its writer is dead. The same holds while its claim in `.kbo/writing` exists: the writer has not confirmed it yet.
//! Backups are found by searching, not through an index, so one that was moved by hand between `rotated/` and `pinned/`
//! is found there.
//!
//! A pin that kbo 0.1 wrote has no checksum, so damage to it goes unnoticed until the pin gets a new reason.

mod archive;
mod archives;
pub mod capture;
mod control;
mod deep;
mod document;
mod durable;
mod health;
mod identity;
mod journal;
mod last;
mod layout;
mod list;
mod lock;
mod opened;
mod outgoing;
mod pins;
mod private;
mod process;
mod read;
mod read_lock;
mod restores;
mod sealed;
mod select;
mod selection;
mod served;
mod share;
mod sweep;
mod thread;
mod transfer;
mod verify;
mod verify_store;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
pub use document::{parse_manifest, print_manifest};
use durable::{blocking, io};
use kbo_core::backups::health::Verdict;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, FileRecord, Manifest};
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed, Pin, Space, StoreError};
use kbo_core::ports::stream::ByteSource;
pub use kbo_core::ports::whole::{ArchiveVerdict, VerifyProgress, VerifyReport};
use kbo_core::ports::whole::{Depth, ExportSink};
use layout::Layout;
pub use opened::OpenBackup;
pub use outgoing::Outgoing;
pub use process::{ProcessStore, Services, StoreProgram, serve};
pub use select::{PassedOver, SelectError, Selected, Selector, Wanted, Why, mentions, select};
pub use served::{Pruned, Served, ServedWriter};
pub use thread::on_thread;
pub use transfer::{
    Receiver, Transfer, export, export_to_file, import, mangled, recode_into, recode_with_list, unpack,
};
pub use verify::{ArchiveSource, verify_backup, verify_deep, verify_held};
pub use verify_store::verify_store;

/// A store in a directory. Opening it changes nothing; the first lock or backup creates it.
#[derive(Debug, Clone)]
pub struct DirStore {
    layout: Layout,
    /// Pid of the process on whose behalf this one works.
    on_behalf_of: Option<u32>,
}

impl DirStore {
    /// Opens the store at `root`, which need not exist yet.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self {
            layout: Layout::new(root.into()),
            on_behalf_of: None,
        }
    }

    /// The same store, used on behalf of another process. Locks name that process as their owner.
    #[must_use]
    pub fn on_behalf_of(self, pid: u32) -> Self {
        Self {
            on_behalf_of: Some(pid),
            ..self
        }
    }

    /// Begins a backup. Unlike `begin`, it returns the concrete type, which only works in this process.
    async fn begin_here(&self, id: &BackupId, kind: BackupKind) -> Result<writer::DirWriter, StoreError> {
        let (layout, id) = (self.layout.clone(), id.clone());
        blocking(move || writer::begin(&layout, &id, kind, None)).await
    }

    /// The same store, readable even if `kbo-store.json` is damaged, so that further damage can be reported.
    #[must_use]
    pub fn even_if_damaged(&self) -> Self {
        Self {
            layout: self.layout.tolerant(),
            ..self.clone()
        }
    }

    /// The directory that holds the whole store.
    pub fn root(&self) -> &Path {
        self.layout.root()
    }

    /// The folder of a committed backup, wherever it is in the tree.
    ///
    /// # Errors
    /// [`StoreError::NoSuchBackup`], an unsupported store format, or a folder that cannot be read.
    pub async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError> {
        let (layout, id) = (self.layout.clone(), id.clone());
        blocking(move || Ok(layout.find(&id)?.dir)).await
    }

    /// The file list of an archive in a committed backup.
    ///
    /// # Errors
    /// Fails if there is no such archive or its list is damaged.
    pub async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
        let (layout, id, archive) = (self.layout.clone(), id.clone(), archive.to_owned());
        blocking(move || archives::files(&layout, &id, &archive)).await
    }

    /// Whether other users can read the store. The next lock or import restricts the permissions.
    ///
    /// # Errors
    /// Fails if the check does not complete.
    pub async fn is_open_to_others(&self) -> Result<bool, StoreError> {
        let layout = self.layout.clone();
        blocking(move || Ok(private::is_open(&layout))).await
    }
}

#[async_trait]
impl BackupStore for DirStore {
    async fn space(&self) -> Result<Option<Space>, StoreError> {
        let root = self.layout.root().to_owned();
        blocking(move || space_at(&root).map(Some)).await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        Ok(Box::new(self.begin_here(id, kind).await?))
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        let layout = self.layout.clone();
        blocking(move || list::list(&layout)).await
    }

    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        let (layout, id) = (self.layout.clone(), id.clone());
        blocking(move || {
            let found = layout.find(&id)?;
            document::read(&found.dir, &id)
        })
        .await
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        let (layout, id, archive) = (self.layout.clone(), id.clone(), archive.to_owned());
        blocking(move || {
            let path = layout.find(&id)?.archive(&archive)?;
            Ok(Box::new(read::FileSource::open(path)?) as Box<dyn ByteSource>)
        })
        .await
    }

    async fn open_selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        let (layout, id, archive) = (self.layout.clone(), id.clone(), archive.to_owned());
        blocking(move || selection::open(&layout, &id, &archive, selection)).await
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        let (layout, id, pin) = (self.layout.clone(), id.clone(), pin.clone());
        blocking(move || pins::pin(&layout, &id, &pin)).await
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        let (layout, id) = (self.layout.clone(), id.clone());
        blocking(move || pins::unpin(&layout, &id)).await
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        let (layout, id) = (self.layout.clone(), id.clone());
        blocking(move || pins::remove(&layout, &id)).await
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        let layout = self.layout.clone();
        blocking(move || sweep::sweep(&layout)).await
    }

    async fn verify(&self, id: &BackupId, depth: Depth, progress: &VerifyProgress) -> Result<VerifyReport, StoreError> {
        verify::verify(self, id, depth, Arc::clone(progress)).await
    }

    async fn export(&self, id: &BackupId, to: &mut dyn ExportSink) -> Result<Manifest, StoreError> {
        transfer::hand_out(&self.layout, id, to).await
    }

    async fn note(&self, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
        let (layout, id, verdict) = (self.layout.clone(), id.clone(), verdict.clone());
        blocking(move || health::note(&layout, &id, &verdict)).await
    }
}

/// The space at `root`, or at its nearest existing parent if the store does not exist yet.
///
/// # Errors
/// The filesystem does not tell.
pub fn space_at(root: &Path) -> Result<Space, StoreError> {
    let nearest = root.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let stat = rustix::fs::statvfs(nearest).map_err(|errno| io("query the free space of", nearest)(errno.into()))?;
    Ok(Space {
        free: stat.f_bavail * stat.f_frsize,
        size: stat.f_blocks * stat.f_frsize,
    })
}
