//! Converts a backup to a single file and back: a plain tar of its folder, streamed in constant memory.
//!
//! The tar contains `ID/`, `ID/manifest.json`, `ID/SHA256SUMS`, then the archives in the manifest's order, and nothing
//! else. The manifest comes first, so that a reader of the stream knows what must follow. Only the `ID/pin.json` of a named
//! backup precedes it.

mod aside;
mod export;
mod hand;
mod import;
mod mangled;
mod recode;
mod unpack;

use std::path::Path;
use std::sync::Arc;

pub(super) use export::{Unfinished, opened};
pub use export::{export, export_to_file};
pub(super) use hand::hand_out;
pub use import::import;
use kbo_core::ids::BackupName;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::{Pin, StoreError};
use kbo_core::ports::stream::StreamError;
use kbo_core::run::cancel::Cancel;
pub use mangled::mangled;
pub use recode::{recode_into, recode_with_list};
pub(super) use unpack::locate;
pub use unpack::{Receiver, unpack};

use crate::format::encoder::Options;

/// Called with an archive and the number of its bytes transferred so far.
type OnProgress = Arc<dyn Fn(&ArchiveRecord, u64) + Send + Sync>;

/// Chooses the pin of an imported backup by its manifest.
type ChoosePin = Arc<dyn Fn(&Manifest) -> Option<Pin> + Send + Sync>;

/// Cancellation, progress and form of a transfer.
#[derive(Clone)]
pub struct Transfer {
    cancel: Cancel,
    told: OnProgress,
    /// Compression of archives that come from a repository.
    compression: Option<Options>,
    name: Option<BackupName>,
    choose_pin: Option<ChoosePin>,
}

impl Default for Transfer {
    fn default() -> Self {
        Self::new(Cancel::default(), Arc::new(|_, _| {}))
    }
}

impl Transfer {
    /// Creates a transfer that `cancel` can interrupt and that reports to `told`, which is called often.
    pub fn new(cancel: Cancel, told: OnProgress) -> Self {
        Self {
            cancel,
            told,
            compression: None,
            name: None,
            choose_pin: None,
        }
    }

    /// Compresses exported archives. Those of a repository are not compressed there.
    #[must_use]
    pub fn compressed(self, options: Options) -> Self {
        Self {
            compression: Some(options),
            ..self
        }
    }

    /// Writes this name into an export. An import pins the backup under it.
    #[must_use]
    pub fn named(self, name: Option<BackupName>) -> Self {
        Self { name, ..self }
    }

    /// Lets an import that has no pin get one before the backup is visible, and so before any rotation.
    #[must_use]
    pub fn pinning(self, choose: impl Fn(&Manifest) -> Option<Pin> + Send + Sync + 'static) -> Self {
        Self {
            choose_pin: Some(Arc::new(choose)),
            ..self
        }
    }

    /// The same transfer, without reports of its progress.
    #[must_use]
    pub fn silent(&self) -> Self {
        Self {
            told: Arc::new(|_, _| {}),
            ..self.clone()
        }
    }

    fn moved(&self, archive: &ArchiveRecord, done: u64) {
        (self.told)(archive, done);
    }

    fn unless_interrupted(&self) -> Result<(), StoreError> {
        match self.cancel.is_asked() {
            true => Err(StreamError::Interrupted.into()),
            false => Ok(()),
        }
    }
}

/// Fails if `need` bytes do not fit on the filesystem of `path`.
fn fits(path: &Path, need: u64) -> Result<(), StoreError> {
    let free = super::space_at(path)?.free;
    if need <= free {
        return Ok(());
    }
    let path = path.display().to_string();
    Err(StoreError::DoesNotFit { path, need, free })
}
