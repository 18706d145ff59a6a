//! Writes a capture: what a client has read of a cluster, as the export of one node that never ran.
//!
//! Its manifest has the format 4, or 5 with schemas, which no store takes. It has one archive of data, and `log_dir` says what is in there. The manifest must come
//! first in the file, and is known last. So the archive begins at a fixed place, and the manifest is filled up with line feeds. Until it is
//! written, the file begins with zeros, and no reader takes it for a backup.

mod fetched;
mod log_dir;
mod spool;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub use fetched::whole_batches;
use jiff::Timestamp;
use kbo_core::ids::{BackupId, InvalidId};
use kbo_core::inventory::{Dataset, Role};
use kbo_core::manifest::{
    ArchiveRecord, BackupKind, CAPTURE_FORMAT, CapturedSource, Consistency, Manifest, NodeRecord, SCHEMAS_FORMAT,
};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::whole::{MANIFEST, SUMS, checksums};
use kbo_disk::error::Error;
use kbo_disk::hash;
use kbo_disk::write_behind::Appender;
pub use log_dir::{LogDir, PartitionLog, SCHEMAS_FILE, id_text};
pub use spool::{Spool, Spooled};

use super::document::print_manifest;
use super::durable::{format, io as failed};
use super::transfer::{Unfinished, opened};
use crate::format::tar::{BLOCK, Item, ItemKind, padding};
use crate::format::writer::memory;

/// Where the archive begins.
const HEAD: usize = 8 << 10;

/// A capture that is not whole yet. Dropping it leaves nothing.
pub struct CaptureFile {
    unfinished: Unfinished,
    /// Its name once it is whole, and whether that may be taken.
    name: Option<(PathBuf, bool)>,
}

impl CaptureFile {
    /// Fails with [`StoreError::Taken`] if the file exists, unless `force` is set. Even then it stays until the new one is whole.
    pub fn create(path: &Path, force: bool) -> Result<Self, StoreError> {
        let irregular = || StoreError::Unsupported {
            path: path.display().to_string(),
            why: "a capture needs a regular file".to_owned(),
        };
        if path.metadata().is_ok_and(|meta| !meta.is_file()) {
            return Err(irregular());
        }
        let unfinished = opened(path, force, 0)?.1.ok_or_else(irregular)?;
        if unfinished.file.try_lock().is_ok() {
            sweep(&unfinished.temp);
        }
        Ok(Self {
            unfinished,
            name: Some((path.to_owned(), force)),
        })
    }

    /// One that is gone once its [readers](Self::reader) are, however the process ends.
    pub fn unnamed(folder: &Path) -> Result<Self, StoreError> {
        let (file, name) = tempfile::NamedTempFile::new_in(folder)
            .map_err(failed("create a file in", folder))?
            .into_parts();
        let (temp, target) = (name.to_path_buf(), PathBuf::new());
        Ok(Self {
            unfinished: Unfinished { file, temp, target },
            name: None,
        })
    }

    /// The file, for when it is written.
    pub fn reader(&self) -> Result<File, StoreError> {
        self.unfinished
            .file
            .try_clone()
            .map_err(failed("open", &self.unfinished.temp))
    }

    /// Makes it a copy of another file, and gives it its name.
    pub fn copy(self, mut other: impl io::Read) -> Result<u64, StoreError> {
        let bytes = io::copy(&mut other, &mut &self.unfinished.file).map_err(failed("write", &self.unfinished.temp))?;
        self.take_name().map(|()| bytes)
    }

    fn take_name(&self) -> Result<(), StoreError> {
        self.name
            .iter()
            .try_for_each(|(path, force)| self.unfinished.take_name(path, *force))
    }

    /// A spool on the same disk.
    pub fn spool(&self) -> Result<Spool, Error> {
        Spool::new(self.unfinished.temp.with_file_name("."))
    }

    /// Writes what `fill` puts into the log dir, and gives the file its name. Returns its manifest and its size.
    pub fn write<E: From<Error> + From<StoreError>>(
        self,
        begun: Timestamp,
        source: CapturedSource,
        fill: impl FnOnce(&mut LogDir<'_, '_>) -> Result<(), E>,
    ) -> Result<(Manifest, u64), E> {
        let Unfinished { file, temp, .. } = &self.unfinished;
        let path = self.name.as_ref().map_or(temp, |(path, _)| path);
        let (mut file, cluster) = (file, log_dir::derived_id(&format!("{begun}")));
        file.seek(SeekFrom::Start(HEAD as u64)).map_err(failed("write", path))?;
        let mut manifest =
            manifest(begun, &log_dir::id_text(cluster)).map_err(|error| format(path, error.to_string()))?;
        manifest.source = Some(source);
        let mut archive = Appender::new(file);
        let report = memory::write::<E>(&mut archive, &temp.with_extension("list"), begun, |entries| {
            let mut dir = LogDir::new(entries, cluster, begun);
            fill(&mut dir)?;
            if dir.schemas.is_some() {
                manifest.format = SCHEMAS_FORMAT;
            }
            Ok(dir.finish()?)
        })?;
        if let Some(damage) = report.damage.first() {
            return Err(Error::Damaged(format!("the cluster has served damaged records: {damage}")).into());
        }
        let node = manifest.nodes[0].name.clone();
        manifest.archives.push(ArchiveRecord {
            name: ArchiveRecord::file_name(&node, Dataset::Data),
            node,
            dataset: Dataset::Data,
            size: report.size,
            sha256: report.sha256,
            hashed: report.hashed,
            raw_size: report.raw_size,
            dirs: report.dirs,
            dir_sizes: report.dir_sizes,
            entries: report.entries,
            list: Some(report.list),
        });
        let mut finish = || {
            file.write_all(&vec![0; padding(report.size) + 2 * BLOCK])?;
            file.write_all_at(&head(&manifest)?, 0)?;
            file.stream_position()
        };
        let size = finish().map_err(failed("write", path))?;
        self.take_name()?;
        Ok((manifest, size))
    }
}

impl Drop for CaptureFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.unfinished.temp);
    }
}

/// Removes what killed captures of the same file have left, which has real records. A capture that runs holds a lock, and the unfinished
/// file of an export does not begin with zeros.
fn sweep(own: &Path) {
    let without_pid = |path: &Path| {
        (
            path.with_extension("").with_extension(""),
            path.extension().map(ToOwned::to_owned),
        )
    };
    let entries = own
        .parent()
        .and_then(|folder| folder.read_dir().ok())
        .into_iter()
        .flatten()
        .flatten();
    for other in entries
        .map(|entry| entry.path())
        .filter(|other| without_pid(other) == without_pid(own))
    {
        let (file, mut first) = (kbo_disk::regular::open(&other), [1]);
        if file.is_ok_and(|file| file.read_exact_at(&mut first, 0).is_ok() && first == [0] && file.try_lock().is_ok()) {
            let _ = std::fs::remove_file(other);
        }
    }
}

fn manifest(begun: Timestamp, cluster: &str) -> Result<Manifest, InvalidId> {
    let node = NodeRecord {
        name: "capture".parse()?,
        role: Role::Combined,
        node_id: Some(1),
        container: None,
        kafka_version: None,
        clean_stop: None,
        degraded: false,
        left_out: vec![],
    };
    Ok(Manifest {
        format: CAPTURE_FORMAT,
        id: BackupId::at(begun),
        kind: BackupKind::Data,
        cluster: "capture".parse()?,
        cluster_id: Some(cluster.parse()?),
        lineage: None,
        kbo_version: env!("CARGO_PKG_VERSION").to_owned(),
        created: begun,
        committed: begun,
        window: None,
        consistency: Consistency::default(),
        mode_chosen: false,
        source: None,
        caveats: vec![],
        damage: Some(vec![]),
        degraded: vec![],
        holds: vec![],
        nodes: vec![node],
        companions: vec![],
        archives: vec![],
    })
}

/// All of the tar before the bytes of its archive.
fn head(manifest: &Manifest) -> io::Result<Vec<u8>> {
    let (id, archive) = (&manifest.id, &manifest.archives[0]);
    let header = |path: String, kind, mode| {
        Item {
            path,
            kind,
            mode,
            uid: 0,
            gid: 0,
            mtime: id.time(),
        }
        .header()
    };
    let file = |name: &str, size: u64| header(format!("{id}/{name}"), ItemKind::File { size }, 0o644);
    let with = |text: &[u8]| {
        let (sums, mut bytes) = (
            checksums(manifest, hash::of(text)),
            header(id.to_string(), ItemKind::Dir, 0o755),
        );
        for (name, content) in [(MANIFEST, text), (SUMS, sums.as_bytes())] {
            bytes.extend(
                [
                    &file(name, content.len() as u64),
                    content,
                    &vec![0; padding(content.len() as u64)],
                ]
                .concat(),
            );
        }
        [bytes, file(&archive.name, archive.size)].concat()
    };
    let mut text = print_manifest(manifest)?;
    let room = HEAD
        .checked_sub(with(&text).len())
        .ok_or_else(|| io::Error::other("the manifest is too long"))?;
    text.resize(text.len() + room, b'\n');
    Ok(with(&text))
}
