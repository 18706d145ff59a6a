//! An archive of files that are on no disk, such as the segments of a capture.

use std::io::Write;
use std::path::Path;

use jiff::Timestamp;
use kbo_core::manifest::{DirRecord, Hashed};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::topics::Metadata;
use kbo_disk::error::Error;
use kbo_disk::pipe;

use super::tar::Tar;
use crate::format::encoder::Options;
use crate::format::file_list::{self, OnDisk};
use crate::format::tar::{Item, ItemKind};
use crate::format::writer::{EntrySink, Output, PackSummary, Scanner, compress};

/// Buffers that hold a whole segment, so that it is compressed while the next one is fetched.
const DEPTH: usize = 16;

/// Takes the entries of a log dir. The files of a folder must follow it, in the order of their names.
pub(crate) struct Entries<'a> {
    tar: &'a mut Tar,
    scanner: Scanner,
    time: Timestamp,
}

impl Entries<'_> {
    pub(crate) fn folder(&mut self, path: &str) -> Result<(), Error> {
        self.add(path, ItemKind::Dir, 0o755, &[])
    }

    pub(crate) fn file(&mut self, path: &str, bytes: &[u8]) -> Result<(), Error> {
        self.add(
            path,
            ItemKind::File {
                size: bytes.len() as u64,
            },
            0o644,
            bytes,
        )
    }

    fn add(&mut self, path: &str, kind: ItemKind, mode: u32, bytes: &[u8]) -> Result<(), Error> {
        self.scanner.add(
            self.tar,
            Item {
                path: path.to_owned(),
                kind,
                mode,
                uid: 0,
                gid: 0,
                mtime: self.time,
            },
            bytes,
        )
    }
}

/// Writes what `fill` adds as one archive, and compresses it on another thread. `fill` returns the metadata for its index. `scratch` is a
/// name that the list of files can have for a moment.
pub(crate) fn write<E: From<Error>>(
    sink: &mut (dyn Write + Send),
    scratch: &Path,
    time: Timestamp,
    fill: impl FnOnce(&mut Entries<'_>) -> Result<Metadata, E>,
) -> Result<ArchiveReport, E> {
    let (list, (filler, mut drain)) = (OnDisk::at(scratch.to_owned())?, pipe::with_depth(DEPTH));
    let (sender, summary) = std::sync::mpsc::channel::<PackSummary>();
    std::thread::scope(|scope| {
        let compressor = scope.spawn(move || {
            let archive = compress(&mut drain, Options { level: 1, threads: 2 }, sink, &|_| {}, &|| false)?;
            let begin = |archive: &mut Output<'_>, length| archive.write_all(&file_list::head(length));
            summary
                .recv()
                .map_err(|_| Error::Interrupted)?
                .report(archive, Hashed::Bytes, begin, Output::finish)
        });
        let pack = move || {
            let mut tar = Tar::new(filler);
            let mut entries = Entries {
                tar: &mut tar,
                scanner: Scanner::new(list),
                time,
            };
            entries.scanner.begin_dir(DirRecord {
                path: "data".to_owned(),
                prefix: String::new(),
                name: None,
            });
            entries.folder("")?;
            let metadata = fill(&mut entries)?;
            entries.tar.finish(true)?;
            let _ = sender.send(entries.scanner.finish(Some(metadata)));
            Ok(())
        };
        // Each side sees the other's failure as an interruption.
        match (
            pack(),
            compressor
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        ) {
            (Err(cause), Err(Error::Interrupted) | Ok(_)) => Err(cause),
            (_, report) => Ok(report?),
        }
    })
}
