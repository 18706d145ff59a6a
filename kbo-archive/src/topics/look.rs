//! Puts together what a backup holds.

use std::collections::BTreeMap;
use std::io::Cursor;

use kbo_core::manifest::ArchiveRecord;
use kbo_core::topics::{ClusterContents, Holdings, Metadata};
use kbo_disk::error::Error;
use kbo_kafka::files::indexer::Indexer;
use kbo_kafka::files::segment::Verifier;
use kbo_kafka::files::{index, metadata};

use super::opened::{Files, Opened, Watch};
use crate::format::chunk::has_batches;

/// The folder of the metadata log in a log dir.
pub(super) const METADATA: &str = "__cluster_metadata-0";

/// Most bytes of a metadata log that are read.
const LONGEST_METADATA: u64 = 2 << 30;

/// Adds the size of a file to that of a metadata log which is read into memory.
pub(super) fn count_metadata(bytes: &mut u64, size: u64) -> Result<(), Error> {
    *bytes = bytes.saturating_add(size);
    if *bytes > LONGEST_METADATA {
        return Err(Error::state("the metadata log is longer than 2 GiB"));
    }
    Ok(())
}

/// Bytes of data that [`look`] has to read because their archives have no index.
///
/// # Errors
/// Fails if an archive cannot be read.
pub fn unindexed(backup: &dyn Opened) -> Result<u64, Error> {
    let mut bytes = 0;
    for archive in backup.manifest().log_archives() {
        if backup.index(archive)?.is_none() {
            bytes += archive.raw_size;
        }
    }
    Ok(bytes)
}

/// Puts together what a backup holds. Archives without an index are read as a whole.
///
/// # Errors
/// Fails if an archive is damaged or cannot be read.
pub fn look(backup: &dyn Opened, watch: &Watch<'_>) -> Result<ClusterContents, Error> {
    let nodes = holdings(backup, watch)?.into_iter();
    Ok(ClusterContents::of(
        nodes.map(|(archive, held)| (archive.name.clone(), held)).collect(),
    ))
}

/// What each archive of data holds.
///
/// # Errors
/// As for [`look`].
pub fn holdings<'a>(backup: &'a dyn Opened, watch: &Watch<'_>) -> Result<Vec<(&'a ArchiveRecord, Holdings)>, Error> {
    let mut nodes = vec![];
    for archive in backup.manifest().log_archives() {
        let holdings = match backup.index(archive)? {
            Some(index) => index::parse(&index).map_err(|error| within(archive, error))?,
            None => scan(backup, archive, watch)?,
        };
        nodes.push((archive, holdings));
    }
    Ok(nodes)
}

/// Names the archive that is damaged.
pub(super) fn within(archive: &ArchiveRecord, error: Error) -> Error {
    match error {
        Error::Damaged(what) => Error::Damaged(format!("{}: {what}", archive.name)),
        error => error,
    }
}

/// Reads an archive to its end, and gathers what its index would have.
fn scan(backup: &dyn Opened, archive: &ArchiveRecord, watch: &Watch<'_>) -> Result<Holdings, Error> {
    let mut scan = Scan::default();
    backup
        .read(archive, None, &mut scan, watch)
        .map_err(|error| within(archive, error))?;
    let metadata = scan.read_metadata();
    match scan.indexer.finish(metadata) {
        empty if empty.is_empty() => Ok(Holdings::default()),
        index => index::parse(&index),
    }
}

#[derive(Default)]
struct Scan {
    indexer: Indexer,
    verifier: Option<Verifier>,
    /// The files of the metadata log, by name.
    metadata: BTreeMap<String, Vec<u8>>,
    /// The one that is passing.
    passing: Option<String>,
    /// Their size.
    metadata_bytes: u64,
}

impl Scan {
    /// Reads the metadata log. If that fails, the replicas still tell which topics there are.
    fn read_metadata(&self) -> Option<Metadata> {
        if self.metadata.is_empty() {
            return None;
        }
        match metadata::read_files(&self.metadata, |bytes| Ok(Cursor::new(bytes.clone()))) {
            Ok(image) => Some(image.metadata()),
            Err(why) => {
                tracing::warn!("the metadata log cannot be read: {why}");
                None
            }
        }
    }
}

impl Files for Scan {
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, Error> {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        let is_metadata = folder.rsplit('/').next() == Some(METADATA);
        self.indexer.begin(path, size);
        self.passing = None;
        self.verifier = None;
        if is_metadata {
            if file.ends_with(".log") || file.ends_with(".checkpoint") {
                count_metadata(&mut self.metadata_bytes, size)?;
                self.passing = Some(file.to_owned());
            }
        } else if has_batches(file) {
            self.verifier = Some(Verifier::default().keeping(self.indexer.keep()));
        }
        Ok(true)
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let indexer = &mut self.indexer;
        if let Some(file) = &self.passing {
            self.metadata.entry(file.clone()).or_default().extend_from_slice(bytes);
        } else if let Some(verifier) = &mut self.verifier {
            verifier.feed_each(bytes, &mut |batch| indexer.batch(&batch));
        } else {
            indexer.text(bytes);
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        self.indexer.end();
        Ok(())
    }
}
