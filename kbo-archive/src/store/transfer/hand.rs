//! Exports a backup from a directory store, byte for byte.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kbo_core::ids::BackupId;
use kbo_core::manifest::{Manifest, OLDEST_FORMAT, Sha256};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::ByteSource;
use kbo_core::ports::whole::ExportSink;
use kbo_core::text::counted;
use kbo_sha256::Hasher;

use super::unpack::MAX_MANIFEST;
use crate::store::document::{self, Lists, MANIFEST, SUMS};
use crate::store::durable::{blocking, format, io as failed};
use crate::store::layout::Layout;
use crate::store::read::FileSource;
use crate::store::read_lock::{self, ReadLock};

/// Exports a backup, and checks every archive against the manifest while it is read.
pub(in crate::store) async fn hand_out(
    layout: &Layout,
    id: &BackupId,
    to: &mut dyn ExportSink,
) -> Result<Manifest, StoreError> {
    let (layout, id) = (layout.clone(), id.clone());
    let Source { manifest, files, _lock } = blocking(move || Source::open(&layout, &id)).await?;
    to.begin(&manifest, files.iter().map(|file| file.size).sum()).await?;
    for file in files {
        to.file(&file.name, file.size).await?;
        let record = manifest.archives.iter().find(|archive| archive.name == file.name);
        let path = file.path.clone();
        let sha256 = copy(file, to).await?;
        if record.is_some_and(|record| record.sha256 != sha256) {
            return Err(format(
                &path,
                "the backup is damaged: the archive does not match the manifest (`kbo verify` names the damaged files)",
            ));
        }
    }
    Ok(manifest)
}

/// The open files of a backup. No rotation can remove it, and a pin that moves its folder has no effect.
struct Source {
    manifest: Manifest,
    files: Vec<Opened>,
    _lock: ReadLock,
}

struct Opened {
    name: String,
    path: PathBuf,
    file: File,
    size: u64,
}

/// Reads the manifest and checks it as an import does, so that an export that could not be imported fails now.
fn importable(dir: &Path, id: &BackupId) -> Result<Manifest, StoreError> {
    let path = dir.join(MANIFEST);
    let size = fs::metadata(&path).map_err(failed("access", &path))?.len();
    if size > MAX_MANIFEST {
        let why = format!(
            "the manifest has {size} bytes, but kbo import accepts no more than {MAX_MANIFEST}: copy the backup's folder instead"
        );
        return Err(format(&path, why));
    }
    let read = document::read(dir, id).and_then(|manifest| {
        if manifest.format == OLDEST_FORMAT {
            Lists::read(dir)?;
        }
        Ok(manifest)
    });
    read.map_err(|error| match error {
        StoreError::Format { path, why } => StoreError::Format {
            path,
            why: format!("the backup is damaged: {why}"),
        },
        error => error,
    })
}

impl Source {
    /// Opens all files before anything is written, so that missing files and wrong sizes are found early.
    fn open(layout: &Layout, id: &BackupId) -> Result<Self, StoreError> {
        let reading = read_lock::hold(layout, id)?;
        let dir = &reading.found.dir;
        let manifest = importable(dir, id)?;
        let names = [MANIFEST, SUMS].into_iter();
        let names = names.chain(manifest.archives.iter().map(|archive| archive.name.as_str()));
        let open = |name: &str| {
            let path = dir.join(name);
            let file = kbo_disk::regular::open(&path).map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => format(&path, "the backup is damaged: the file is missing"),
                _ => failed("open", &path)(error),
            })?;
            let size = file.metadata().map_err(failed("access", &path))?.len();
            Ok(Opened {
                name: name.to_owned(),
                size,
                path,
                file,
            })
        };
        let files = names.map(open).collect::<Result<Vec<_>, StoreError>>()?;
        for archive in &manifest.archives {
            let found = files.iter().find(|file| file.name == archive.name);
            if let Some(file) = found.filter(|file| file.size != archive.size) {
                let why = format!(
                    "the backup is damaged: the file has {}, but the manifest records {}",
                    counted(file.size, "byte"),
                    archive.size
                );
                return Err(format(&file.path, why));
            }
        }
        Ok(Self {
            manifest,
            files,
            _lock: reading,
        })
    }
}

/// Passes on exactly so many bytes as were announced, and hashes them.
async fn copy(from: Opened, to: &mut dyn ExportSink) -> Result<Sha256, StoreError> {
    let mut source = FileSource::of(from.file, from.path.clone());
    let (mut left, mut hasher) = (from.size, Hasher::default());
    while left > 0 {
        let Some(mut chunk) = source.next().await? else {
            return Err(format(&from.path, "the file was truncated while it was read"));
        };
        chunk.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        left -= chunk.len() as u64;
        hasher.update(&chunk);
        to.write(chunk).await?;
    }
    Ok(Sha256(hasher.finish()))
}
