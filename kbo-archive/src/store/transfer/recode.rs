//! Converts archives between a repository, where they are uncompressed, and any other place, where they are compressed.
//! Their content stays the same, and each is checked against its record while it is read.

use std::io::{self, BufWriter, Read, Write};
use std::path::Path;

use bytes::Bytes;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, FileList, FileRecord, Hashed, Manifest, Sha256};
use kbo_core::ports::store::{ArchiveWriter, BackupStore, StoreError, Stored};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use kbo_core::ports::whole::{ExportSink, export_documents};
use kbo_disk::error::Error;
use kbo_sha256::Hasher;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::Transfer;
use super::aside::Aside;
use crate::format::encoder::Options;
use crate::format::file_list;
use crate::format::repack::recode;
use crate::store::durable::{blocking, format};

/// Bytes that are passed on at once.
const PIECE: usize = 512 << 10;
/// Pieces under way.
const DEPTH: usize = 4;

/// Copies an archive, compressed as `options` say. Returns the record of the copy.
///
/// # Errors
/// [`StoreError::Format`] if it is not what its record says; those of source and target.
pub async fn recode_into(
    source: Box<dyn ByteSource>,
    archive: &ArchiveRecord,
    options: Options,
    transfer: &Transfer,
    to: Box<dyn ArchiveWriter>,
) -> Result<ArchiveRecord, StoreError> {
    let from = Input::new(source, archive, archive.name.clone(), transfer);
    into(from, options, vec![], to).await
}

/// Like [`recode_into`], for an archive of kbo 0.1.0, whose `files` are in its manifest. The copy ends with their list.
///
/// # Errors
/// As for [`recode_into`].
pub async fn recode_with_list(
    source: Box<dyn ByteSource>,
    (archive, files): (&ArchiveRecord, &[FileRecord]),
    options: Options,
    transfer: &Transfer,
    to: Box<dyn ArchiveWriter>,
) -> Result<ArchiveRecord, StoreError> {
    let (list, end) = file_list::of(files).map_err(|source| unwritten(archive, source))?;
    let from = Input::new(source, archive, archive.name.clone(), transfer);
    let copy = into(from, options, end, to).await?;
    Ok(ArchiveRecord {
        list: Some(list),
        ..copy
    })
}

/// Rewrites an archive, followed by `end`.
async fn into(
    from: Input,
    options: Options,
    end: Vec<u8>,
    to: Box<dyn ArchiveWriter>,
) -> Result<ArchiveRecord, StoreError> {
    let (runtime, archive) = (Handle::current(), from.archive.clone());
    blocking(move || {
        let mut to = BufWriter::with_capacity(PIECE, Output { sink: to, runtime });
        let list = from.recode(options, &mut to)?;
        let (Output { mut sink, runtime }, _) = to.into_parts();
        runtime.block_on(async {
            if !end.is_empty() {
                sink.write(end.into()).await?;
            }
            Ok(rewritten(archive, sink.finish().await?, list))
        })
    })
    .await
}

/// The record of an archive that has been written anew.
fn rewritten(archive: ArchiveRecord, Stored { size, sha256 }: Stored, list: Option<FileList>) -> ArchiveRecord {
    ArchiveRecord {
        size,
        sha256,
        hashed: Hashed::Bytes,
        list,
        ..archive
    }
}

/// Exports a backup of a repository in the form of a store of archives: compressed.
///
/// The manifest goes first and has the size and the hash of each archive, so all are compressed before it. They wait in the folder `aside`
/// if that has room for them and for the export. Otherwise each is compressed a second time.
pub(super) async fn hand_out_compressed(
    store: &dyn BackupStore,
    id: &BackupId,
    (options, aside): (Options, Option<&Path>),
    transfer: &Transfer,
    to: &mut dyn ExportSink,
) -> Result<Manifest, StoreError> {
    let stored = store.manifest(id).await?;
    let most = stored.stored_bytes().saturating_mul(2);
    let mut aside = aside.and_then(|folder| Aside::create(folder, most));
    let mut manifest = stored.clone();
    for archive in &mut manifest.archives {
        let told = format!("{}, measured", archive.name);
        let from = Input::new(store.open(id, &archive.name).await?, archive, told, transfer);
        let (stored, list) = packed(from, options, aside.as_mut().map(|aside| aside as _)).await?;
        *archive = rewritten(archive.clone(), stored, list);
    }
    export_documents(&manifest, to).await?;
    for (stored, archive) in stored.archives.iter().zip(&manifest.archives) {
        to.file(&archive.name, archive.size).await?;
        let Stored { size, sha256 } = match &mut aside {
            Some(aside) => aside.pass(archive.size, to).await?,
            None => {
                // The receiver reports the progress.
                let source = store.open(id, &archive.name).await?;
                let from = Input::new(source, stored, String::new(), &transfer.silent());
                packed(from, options, Some(&mut *to)).await?.0
            }
        };
        if (size, sha256) != (archive.size, archive.sha256) {
            let why = "it has changed since it was measured: export the backup again";
            return Err(format(Path::new(&archive.name), why));
        }
    }
    Ok(manifest)
}

/// Compresses an archive in a thread of its own, and passes it on where it goes somewhere. Also returns its list.
async fn packed(
    from: Input,
    options: Options,
    mut to: Option<&mut dyn ByteSink>,
) -> Result<(Stored, Option<FileList>), StoreError> {
    let (pieces, mut arriving) = mpsc::channel(DEPTH);
    let packing = blocking(move || from.recode(options, &mut BufWriter::with_capacity(PIECE, Pieces(pieces))));
    let taking = async move {
        let (mut size, mut hasher) = (0, Hasher::default());
        while let Some(piece) = arriving.recv().await {
            size += piece.len() as u64;
            hasher.update(&piece);
            if let Some(to) = &mut to {
                to.write(piece).await?;
            }
        }
        let sha256 = Sha256(hasher.finish());
        Ok::<Stored, StoreError>(Stored { size, sha256 })
    };
    let (packed, taken) = tokio::join!(packing, taking);
    // If the output failed, the thread's own error is only a consequence.
    let stored = taken?;
    packed.map(|list| (stored, list))
}

/// An archive being read where that may block.
struct Input {
    source: Box<dyn ByteSource>,
    runtime: Handle,
    piece: Bytes,
    hasher: Hasher,
    done: u64,
    /// Whether the source has failed. Any other error of a read is the decoder's, and means damage.
    has_failed: bool,
    archive: ArchiveRecord,
    /// The same record, under the name that progress reports use.
    told: ArchiveRecord,
    transfer: Transfer,
}

impl Input {
    fn new(source: Box<dyn ByteSource>, archive: &ArchiveRecord, told: String, transfer: &Transfer) -> Self {
        Self {
            source,
            runtime: Handle::current(),
            piece: Bytes::new(),
            hasher: Hasher::default(),
            done: 0,
            has_failed: false,
            archive: archive.clone(),
            told: ArchiveRecord {
                name: told,
                ..archive.clone()
            },
            transfer: transfer.clone(),
        }
    }

    /// Rewrites the whole archive. Returns the list of the new one.
    fn recode(mut self, options: Options, to: &mut dyn Write) -> Result<Option<FileList>, StoreError> {
        let archive = self.archive.clone();
        let recoded = recode(&archive, &mut self, options, to).map_err(|error| match error {
            Error::Stream {
                doing: Error::READ,
                source,
            } if !self.has_failed => format(Path::new(&archive.name), format!("the archive is damaged: {source}")),
            error => failed(&archive, error),
        });
        // The error of an interrupted stream is only a consequence.
        self.transfer.unless_interrupted()?;
        let list = recoded?;
        let found = Sha256(self.hasher.finish());
        if self.done != archive.size || archive.sha256_of_bytes().is_some_and(|wanted| wanted != found) {
            let why = format!(
                "the archive is damaged: its SHA-256 is {found}, but the manifest records {}",
                archive.sha256
            );
            return Err(format(Path::new(&archive.name), why));
        }
        to.flush().map(|()| list).map_err(|source| unwritten(&archive, source))
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            if self.transfer.unless_interrupted().is_err() {
                return Err(io::Error::other(StreamError::Interrupted));
            }
            match self.runtime.block_on(self.source.next()) {
                Ok(Some(piece)) => self.piece = piece,
                Ok(None) => return Ok(0),
                Err(error) => {
                    self.has_failed = true;
                    return Err(of_stream(error));
                }
            }
            self.hasher.update(&self.piece);
            self.done += self.piece.len() as u64;
            self.transfer.moved(&self.told, self.done);
        }
        let piece = self.piece.split_to(self.piece.len().min(buffer.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

/// An archive being written where that may block.
struct Output {
    sink: Box<dyn ArchiveWriter>,
    runtime: Handle,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.runtime.block_on(self.sink.write(Bytes::copy_from_slice(bytes)));
        written.map(|()| bytes.len()).map_err(of_stream)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes on what is written.
struct Pieces(mpsc::Sender<Bytes>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keeps the kind, by which a full disk is recognised.
fn of_stream(error: StreamError) -> io::Error {
    match error {
        StreamError::Io { context, source } => io::Error::new(source.kind(), format!("{context}: {source}")),
        error => io::Error::other(error),
    }
}

fn unwritten(archive: &ArchiveRecord, source: io::Error) -> StoreError {
    let path = archive.name.clone();
    match source.kind() {
        io::ErrorKind::StorageFull => StoreError::NoSpace { path },
        _ => StoreError::Io {
            action: "write",
            path,
            source,
        },
    }
}

fn failed(archive: &ArchiveRecord, error: Error) -> StoreError {
    match error {
        Error::Stream {
            doing: Error::WRITE,
            source,
        } => unwritten(archive, source),
        Error::Stream { doing, source } => StoreError::Io {
            action: doing,
            path: archive.name.clone(),
            source,
        },
        error => format(Path::new(&archive.name), error.to_string()),
    }
}
