//! Imports a backup from a file into the store.

use std::io::Read;

use bytes::Bytes;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::{ArchiveWriter, BackupWriter, Pin, StoreError, Stored};
use tokio::runtime::Handle;

use super::unpack::{Receiver, unpack, wrong};
use super::{Transfer, fits};
use crate::store::DirStore;
use crate::store::durable::blocking;
use crate::store::layout::Layout;
use crate::store::private;
use crate::store::writer::{self, DirWriter};

/// Imports a backup from an exported file. It becomes visible only after every byte has been compared with the manifest,
/// and it keeps the exported manifest byte for byte. With `pin` it is pinned from that moment, so no rotation can remove
/// it first.
///
/// # Errors
/// [`StoreError::Taken`] if the store has a backup with this id; [`StoreError::Format`] if the file is not an export, is
/// truncated or damaged. After an error, nothing is left in the store.
pub async fn import(
    store: &DirStore,
    from: Box<dyn Read + Send>,
    pin: Option<&Pin>,
    transfer: &Transfer,
) -> Result<Manifest, StoreError> {
    let transfer = transfer.clone();
    let mut writing = Writing {
        layout: store.layout.clone(),
        runtime: Handle::current(),
        backup: None,
        archive: None,
        pin: pin.cloned(),
    };
    blocking(move || {
        let imported = unpack(from, &mut writing, &transfer).and_then(|(manifest, text)| {
            let backup = writing.backup.as_ref().ok_or_else(|| wrong("contains no backup"))?;
            writing.runtime.block_on(backup.commit_as(&manifest, text))?;
            Ok(manifest)
        });
        if imported.is_err() {
            writing.abandon();
        }
        imported
    })
    .await
}

/// The backup being written to the store.
struct Writing {
    layout: Layout,
    runtime: Handle,
    backup: Option<DirWriter>,
    archive: Option<Box<dyn ArchiveWriter>>,
    pin: Option<Pin>,
}

impl Writing {
    fn archive(&mut self) -> Result<&mut Box<dyn ArchiveWriter>, StoreError> {
        self.archive.as_mut().ok_or_else(|| wrong("unexpected archive content"))
    }

    fn abandon(&mut self) {
        self.archive = None;
        if let Some(backup) = &self.backup
            && let Err(error) = self.runtime.block_on(backup.abandon())
        {
            tracing::warn!(%error, "cannot remove the unfinished import: the next sweep will");
        }
    }
}

impl Receiver for Writing {
    fn pin(&mut self) -> Option<&mut Option<Pin>> {
        Some(&mut self.pin)
    }

    fn begin(&mut self, manifest: &Manifest) -> Result<(), StoreError> {
        fits(self.layout.root(), manifest.stored_bytes())?;
        private::close(&self.layout);
        self.backup = Some(writer::begin(
            &self.layout,
            &manifest.id,
            manifest.kind,
            self.pin.clone(),
        )?);
        Ok(())
    }

    fn archive(&mut self, record: &ArchiveRecord) -> Result<(), StoreError> {
        let backup = self.backup.as_ref().ok_or_else(|| wrong("unexpected archive"))?;
        self.archive = Some(self.runtime.block_on(backup.create(&record.name))?);
        Ok(())
    }

    fn content(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        let runtime = self.runtime.clone();
        runtime.block_on(self.archive()?.write(bytes))?;
        Ok(())
    }

    fn finish(&mut self) -> Result<Stored, StoreError> {
        let archive = self
            .archive
            .take()
            .ok_or_else(|| wrong("unexpected end of an archive"))?;
        self.runtime.block_on(archive.finish())
    }
}
