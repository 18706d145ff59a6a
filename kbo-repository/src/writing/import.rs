//! Imports an exported backup into the repository. Its archives arrive compressed. They are stored uncompressed, so that their chunks are
//! those that the repository has already.

use std::collections::BTreeMap;
use std::io::{self, Read};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_archive::format::encoder::Options;
use kbo_archive::store::{Receiver, Transfer, recode_into, unpack};
use kbo_core::manifest::{ArchiveRecord, FORMAT, Manifest, Sha256};
use kbo_core::ports::store::{BackupWriter, Pin, StoreError, Stored};
use kbo_core::ports::stream::{ByteSource, StreamError};
use kbo_disk::hash::Hasher;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::writer::Writer;
use crate::error::{Error, blocking};
use crate::store::Store;

/// Pieces under way.
const DEPTH: usize = 16;

/// The form of archives in a repository.
const PLAIN: Options = Options { level: 0, threads: 1 };

impl Store {
    /// Imports a backup from a file that `kbo export` has written, of whatever cluster. It exists once every byte has been compared with the
    /// manifest. With `pin` it is pinned from that moment, so no rotation can remove it first.
    ///
    /// # Errors
    /// [`StoreError::Taken`] if the repository has it; [`StoreError::Format`] if the file is no export, is truncated or damaged;
    /// [`StoreError::Unsupported`] for a backup of kbo 0.1.
    pub async fn import(
        &self,
        from: Box<dyn Read + Send>,
        pin: Option<&Pin>,
        transfer: &Transfer,
    ) -> Result<Manifest, StoreError> {
        let transfer = transfer.clone();
        let mut importing = Importing {
            store: self.clone(),
            runtime: Handle::current(),
            transfer: transfer.silent(),
            pin: pin.cloned(),
            backup: None,
            archive: None,
            stored: BTreeMap::new(),
        };
        blocking(ACTION, move || {
            let imported = unpack(from, &mut importing, &transfer).and_then(|(manifest, _)| importing.commit(manifest));
            if imported.is_err() {
                importing.abandon();
            }
            imported
        })
        .await
    }
}

const ACTION: &str = "import a backup into";

fn failed(source: io::Error) -> StoreError {
    Error::io(ACTION, "the repository")(source).into()
}

fn unexpected() -> StoreError {
    failed(io::Error::other("the archives are not in order"))
}

/// A backup on its way into the repository.
struct Importing {
    store: Store,
    runtime: Handle,
    transfer: Transfer,
    pin: Option<Pin>,
    backup: Option<Writer>,
    archive: Option<Archive>,
    /// The archives as they are stored.
    stored: BTreeMap<String, ArchiveRecord>,
}

/// The archive that arrives.
struct Archive {
    name: String,
    pieces: mpsc::Sender<Bytes>,
    storing: JoinHandle<Result<ArchiveRecord, StoreError>>,
    size: u64,
    hasher: Hasher,
}

impl Importing {
    /// Why an archive is not stored any more, or as what it is.
    fn stored(&self, storing: JoinHandle<Result<ArchiveRecord, StoreError>>) -> Result<ArchiveRecord, StoreError> {
        let stored = self.runtime.block_on(storing);
        stored.unwrap_or_else(|join| Err(failed(io::Error::other(join))))
    }

    fn commit(&self, mut manifest: Manifest) -> Result<Manifest, StoreError> {
        for archive in &mut manifest.archives {
            *archive = self.stored.get(&archive.name).ok_or_else(unexpected)?.clone();
        }
        let backup = self.backup.as_ref().ok_or_else(unexpected)?;
        self.runtime.block_on(backup.commit(&manifest))?;
        Ok(manifest)
    }

    fn abandon(&mut self) {
        // Its end without the last piece ends what stores it.
        self.archive = None;
        if let Some(backup) = &self.backup
            && let Err(error) = self.runtime.block_on(backup.abandon())
        {
            tracing::warn!("the unfinished import stays until the next sweep: {error}");
        }
    }
}

impl Receiver for Importing {
    fn pin(&mut self) -> Option<&mut Option<Pin>> {
        Some(&mut self.pin)
    }

    fn begin(&mut self, manifest: &Manifest) -> Result<(), StoreError> {
        if manifest.format < FORMAT {
            return Err(StoreError::Unsupported {
                path: format!("backup {}", manifest.id),
                why: "kbo 0.1 made it, and its archives do not list their files; import it with --to store, then `kbo copy` it"
                    .to_owned(),
            });
        }
        let store = self.store.of_cluster(manifest.cluster.clone());
        let begun = store.writer(&manifest.id, manifest.kind, self.pin.take());
        self.backup = Some(self.runtime.block_on(begun)?);
        Ok(())
    }

    fn archive(&mut self, record: &ArchiveRecord) -> Result<(), StoreError> {
        let backup = self.backup.as_ref().ok_or_else(unexpected)?;
        let sink = self.runtime.block_on(backup.create(&record.name))?;
        let (pieces, arriving) = mpsc::channel(DEPTH);
        let (record, transfer) = (record.clone(), self.transfer.clone());
        let name = record.name.clone();
        let storing = self.runtime.spawn(async move {
            let source = Box::new(Arriving(arriving));
            recode_into(source, &record, PLAIN, &transfer, sink).await
        });
        self.archive = Some(Archive {
            name,
            pieces,
            storing,
            size: 0,
            hasher: Hasher::default(),
        });
        Ok(())
    }

    fn content(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        let archive = self.archive.as_mut().ok_or_else(unexpected)?;
        archive.size += bytes.len() as u64;
        archive.hasher.update(&bytes);
        if archive.pieces.blocking_send(bytes).is_ok() {
            return Ok(());
        }
        // It has failed, and says why.
        let archive = self.archive.take().ok_or_else(unexpected)?;
        self.stored(archive.storing)?;
        Err(unexpected())
    }

    fn finish(&mut self) -> Result<Stored, StoreError> {
        let archive = self.archive.take().ok_or_else(unexpected)?;
        drop(archive.pieces);
        let (size, sha256) = (archive.size, Sha256(archive.hasher.finish()));
        self.stored.insert(archive.name, self.stored(archive.storing)?);
        Ok(Stored { size, sha256 })
    }
}

/// What arrives, for whoever stores it.
struct Arriving(mpsc::Receiver<Bytes>);

#[async_trait]
impl ByteSource for Arriving {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        Ok(self.0.recv().await)
    }
}
