//! Reads a node's metadata log out of a backup.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;

use kbo_core::manifest::ArchiveRecord;
use kbo_core::topics::Holdings;
use kbo_disk::error::Error;
use kbo_kafka::files::metadata;
use kbo_kafka::files::metadata::Image;

use super::look::{METADATA, count_metadata, within};
use super::opened::{Files, Opened, Watch};
use crate::format::paths;

/// The state at the end of the metadata log in an archive of data; `None` if it has no such log.
///
/// # Errors
/// Fails if the archive cannot be read, or if it or the log is damaged.
pub fn metadata_log(backup: &dyn Opened, archive: &ArchiveRecord, watch: &Watch<'_>) -> Result<Option<Image>, Error> {
    let dirs = archive.dirs.iter();
    let folders: Vec<String> = dirs.map(|dir| paths::archive_path(&dir.prefix, METADATA)).collect();
    let mut log = Log::default();
    let read = backup.read(archive, Some(&folders), &mut log, watch);
    read.map_err(|error| within(archive, error))?;
    if log.files.is_empty() {
        return Ok(None);
    }
    let image = metadata::read_files(&log.files, |bytes| Ok(Cursor::new(Arc::clone(bytes))));
    image.map(Some).map_err(|why| within(archive, Error::Damaged(why.0)))
}

/// The same for the archive whose log is the longest. `nodes` is what each archive holds, with its name.
pub fn newest_metadata(
    backup: &dyn Opened,
    nodes: &[(String, Holdings)],
    watch: &Watch<'_>,
) -> Result<Option<Image>, Error> {
    let described = nodes
        .iter()
        .filter_map(|(name, held)| Some((held.metadata.as_ref()?.end, name)));
    let newest = described.max_by_key(|(end, _)| *end).map(|(_, name)| name);
    let archive = backup
        .manifest()
        .archives
        .iter()
        .find(|archive| Some(&archive.name) == newest);
    archive.map_or(Ok(None), |archive| metadata_log(backup, archive, watch))
}

/// The segments and snapshots of the log, by name.
#[derive(Default)]
struct Log {
    files: BTreeMap<String, Arc<[u8]>>,
    passing: (String, Vec<u8>),
    bytes: u64,
}

impl Files for Log {
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, Error> {
        let name = path.rsplit('/').next().unwrap_or(path);
        if !name.ends_with(".log") && !name.ends_with(".checkpoint") {
            return Ok(false);
        }
        count_metadata(&mut self.bytes, size)?;
        self.passing = (name.to_owned(), vec![]);
        Ok(true)
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.passing.1.extend_from_slice(bytes);
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        let (name, bytes) = std::mem::take(&mut self.passing);
        self.files.insert(name, bytes.into());
        Ok(())
    }
}
