//! Archives that wait in a file without a name, one after the other, until the manifest of their export is written.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::manifest::Sha256;
use kbo_core::ports::store::{StoreError, Stored};
use kbo_core::ports::stream::{ByteSink, StreamError};
use kbo_core::run::report::chain;
use kbo_sha256::Hasher;

use super::fits;
use crate::store::durable::{blocking, io as failed};

/// Bytes that are read at once.
const PIECE: u32 = 512 << 10;

pub(super) struct Aside {
    file: Arc<File>,
    folder: PathBuf,
    /// Bytes that have been passed on.
    passed: u64,
}

impl Aside {
    /// `None` if the folder has less than `need` bytes free, or takes no file.
    pub(super) fn create(folder: &Path, need: u64) -> Option<Self> {
        fits(folder, need).ok()?;
        let path = folder.join(format!(".kbo-export.{}.unfinished", std::process::id()));
        let mut options = File::options();
        let file = options.read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = Arc::new(file.ok()?);
        fs::remove_file(path).ok()?;
        let folder = folder.to_owned();
        Some(Self {
            file,
            folder,
            passed: 0,
        })
    }

    /// Passes on the next archive, which has this size. Returns what it was like.
    pub(super) async fn pass(&mut self, size: u64, to: &mut dyn ByteSink) -> Result<Stored, StoreError> {
        let (end, mut hasher) = (self.passed + size, Hasher::default());
        while self.passed < end {
            let (file, folder, at) = (Arc::clone(&self.file), self.folder.clone(), self.passed);
            let mut piece = vec![0; u32::try_from(end - at).unwrap_or(PIECE).min(PIECE) as usize];
            let piece = blocking(move || {
                let read = file.read_exact_at(&mut piece, at);
                read.map(|()| piece)
                    .map_err(failed("read a temporary file in", &folder))
            })
            .await?;
            hasher.update(&piece);
            self.passed += piece.len() as u64;
            to.write(piece.into()).await?;
        }
        let sha256 = Sha256(hasher.finish());
        Ok(Stored { size, sha256 })
    }
}

#[async_trait]
impl ByteSink for Aside {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        let (file, folder) = (Arc::clone(&self.file), self.folder.clone());
        let written = blocking(move || {
            (&*file)
                .write_all(&chunk)
                .map_err(failed("write a temporary file in", &folder))
        });
        written.await.map_err(|error| StreamError::Other(chain(&error)))
    }
}
