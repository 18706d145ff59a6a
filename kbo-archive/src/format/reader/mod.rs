//! Reads archives: to verify every hash and header against the file list, or to unpack them (`kbo_node::data::stage`).
//!
//! The caller's thread reads, hashes and decompresses the source. A second thread parses the tar and hashes the files.

mod checker;

use std::fmt;
use std::io::{self, Read, Write};

use kbo_core::manifest::{ArchiveRecord, FileRecord, Hashed, Sha256};
use kbo_core::ports::data::reuse::Delivery;
use kbo_core::ports::node::StageRequest;
use kbo_core::text::counted;
use kbo_disk::error::Error;
use kbo_disk::hash::Hasher;
use kbo_disk::pipe::{Drain, Feed, Filler, pipe};

use self::checker::Checker;
use crate::format::chunked::{self, MAGIC};
use crate::format::tar::{Item, Reader};

/// Refuse frames that need a window larger than 2^n bytes to decompress. zstd level 19 uses 23.
pub(crate) const MAX_WINDOW_LOG: u32 = 25;

/// Bytes decompressed per step. The output of a failed step is lost, so small steps locate damage more precisely.
const STEP: usize = 32 << 10;

/// A difference between an archive and its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The path within the archive; `None` for the archive as a whole.
    pub file: Option<String>,
    /// What is wrong.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.file.as_deref() {
            Some("") => write!(f, ".: {}", self.what),
            Some(file) => write!(f, "{file}: {}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

/// Reads an archive to its end and reports every difference from its records; nothing for a sound archive. Damage does
/// not stop the check: the rest is checked too, as far as it can be decompressed.
///
/// `entries` come from the archive's file list, or from a manifest of format 1, in the same order. `progress` receives
/// the number of bytes decompressed so far. `cancel` is polled regularly.
///
/// # Errors
/// Fails if the source cannot be read, with [`Error::Interrupted`] after `cancel`, and with [`Error::Damaged`] if the
/// file list itself is damaged.
pub fn verify_archive(
    archive: &ArchiveRecord,
    entries: &mut Entries<'_>,
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<Vec<Finding>, Error> {
    verify_archive_with(None, true, archive, entries, source, progress, cancel)
}

/// Entries of a file list, read one by one.
pub type Entries<'a> = dyn Iterator<Item = Result<FileRecord, Error>> + Send + 'a;

/// The entries, as long as they have no more bytes than the manifest records.
pub(crate) fn declared<'a>(
    archive: &ArchiveRecord,
    entries: &'a mut Entries<'a>,
) -> impl Iterator<Item = Result<FileRecord, Error>> + Send + use<'a> {
    let mut left = archive.raw_size;
    entries.map(move |entry| {
        let entry = entry?;
        left = left.checked_sub(Item::of(&entry).size()).ok_or_else(oversized)?;
        Ok(entry)
    })
}

pub(crate) fn oversized() -> Error {
    Error::Damaged("the archive unpacks to more than its manifest says".to_owned())
}

/// Like [`verify_archive`], and passes the files to `handler`.
pub(crate) fn verify_archive_with(
    handler: Option<&mut dyn Handler>,
    is_sorted: bool,
    archive: &ArchiveRecord,
    entries: &mut Entries<'_>,
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<Vec<Finding>, Error> {
    let source = Input::new(source, archive.sha256_of_bytes());
    let fill = |filler| {
        decompress(
            source,
            archive.unpacked_size(),
            Damage::ReadOn,
            &filler,
            progress,
            cancel,
        )
    };
    let entries = &mut declared(archive, entries);
    let (checked, (size, sha256)) = piped(fill, |drain| {
        let mut forget = Forget;
        let mut checker = Checker::new(
            Reader::new(drain),
            archive,
            entries,
            handler.map_or(&mut forget as &mut dyn Handler, |handler| handler),
            is_sorted,
        )?;
        checker.run().map(|()| checker.into_findings())
    })?;
    let of_all = if size != archive.size {
        Some(format!(
            "the archive has {}, but the manifest records {}",
            counted(size, "byte"),
            archive.size
        ))
    } else if archive.sha256_of_bytes().is_some_and(|wanted| wanted != sha256) {
        Some(format!(
            "the archive's SHA-256 is {sha256}, but the manifest records {}",
            archive.sha256
        ))
    } else {
        None
    };
    let of_all = of_all.map(|what| Finding { file: None, what });
    Ok(of_all.into_iter().chain(checked).collect())
}

/// Verifies an archive without its file list, by its own hash. Returns the first fault.
///
/// # Errors
/// As for [`unpack`].
pub(crate) fn verify_alone(
    archive: &ArchiveRecord,
    source: &mut dyn Read,
    cancel: &dyn Fn() -> bool,
) -> Result<(), Error> {
    unpack(archive, &mut Forget, source, &|_| {}, cancel)
}

/// Reads an archive to its end and passes its entries to `handler`. The archive is verified by its own hash, which covers
/// every byte. Without one, the source has to verify it: see [`ArchiveRecord::sha256_of_bytes`].
///
/// # Errors
/// Fails if the source or the handler fails, with [`Error::Interrupted`] after `cancel`, and with [`Error::Damaged`] if
/// the archive does not match its record.
pub(crate) fn unpack(
    archive: &ArchiveRecord,
    handler: &mut dyn Handler,
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(), Error> {
    let wanted = archive.sha256_of_bytes();
    unpack_by(wanted, handler, |filler| {
        decompress(
            Input::new(source, wanted),
            archive.unpacked_size(),
            Damage::Ends,
            &filler,
            progress,
            cancel,
        )
    })
}

/// Like `unpack`, for an archive as a node receives it: whole, or in chunks.
pub fn unpack_received(
    request: &StageRequest,
    handler: &mut dyn Handler,
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(), Error> {
    let wanted = Some(request.sha256);
    let mut head = Vec::with_capacity(MAGIC.len());
    let mut first = (&mut *source).take(MAGIC.len() as u64);
    first.read_to_end(&mut head).map_err(Error::unread)?;
    if head != MAGIC {
        let mut whole = head.as_slice().chain(source);
        return unpack_by(wanted, handler, |filler| {
            decompress(
                Input::new(&mut whole, wanted),
                u64::MAX,
                Damage::Ends,
                &filler,
                progress,
                cancel,
            )
        });
    }
    // The store has verified a selection by the manifest, and ends it with a hash of its own.
    let (wanted, hashed) = match request.changes.delivery {
        Delivery::Rest(_) | Delivery::Repair => (None, Hashed::Chunks),
        _ => (wanted, request.hashed),
    };
    unpack_by(wanted, handler, |filler| {
        let mut tar = Feed::new(filler);
        match chunked::join(source, hashed, &mut tar, progress, cancel) {
            Ok(sum) => Ok(tar.flush().ok().map(|()| sum)),
            Err(Error::Stream {
                doing: Error::WRITE, ..
            }) => Ok(None),
            Err(error) => Err(error),
        }
    })
}

fn unpack_by(
    wanted: Option<Sha256>,
    handler: &mut dyn Handler,
    fill: impl FnOnce(Filler) -> FillResult,
) -> Result<(), Error> {
    let ((), (_, sha256)) = piped(fill, |drain| hand_over(&mut Reader::new(drain), handler))?;
    match wanted.filter(|wanted| *wanted != sha256) {
        None => Ok(()),
        Some(wanted) => Err(Error::Damaged(format!(
            "the archive is damaged: its SHA-256 is {sha256} instead of {wanted}"
        ))),
    }
}

/// Copies a tar, and passes its entries to `handler` on the way.
pub(crate) fn copy_tar(tar: &mut dyn Read, out: &mut dyn Write, handler: &mut dyn Handler) -> Result<(), Error> {
    let fill = |filler: Filler| loop {
        let mut buffer = filler.buffer();
        let count = tar.read(buffer.room()).map_err(Error::unread)?;
        if count == 0 {
            return Ok(Some(()));
        }
        out.write_all(buffer.fill(count)).map_err(Error::failed_to_write)?;
        if filler.send(Ok(buffer)).is_err() {
            return Ok(None);
        }
    };
    piped(fill, |drain| hand_over(&mut Reader::new(drain), handler)).map(drop)
}

/// Passes on the entries of an archive without comparing them with records.
fn hand_over(input: &mut Reader, handler: &mut dyn Handler) -> Result<(), Error> {
    let mut last = "its beginning".to_owned();
    let damaged = |at: &str, why: &dyn fmt::Display| Error::Damaged(format!("the archive is damaged at {at}: {why}"));
    while let Some(item) = input.header().map_err(|error| damaged(&last, &error))? {
        handler.begin(&item)?;
        last.clone_from(&item.path);
        let read = input.pieces(item.size(), |bytes| handler.content(bytes))?;
        read.map_err(|error| damaged(&last, &error))?;
        handler.end(&item)?;
        input.end(&item).map_err(|error| damaged(&last, &error))?;
    }
    match input.only_zeros_follow() {
        Ok(true) => Ok(()),
        Ok(false) => Err(damaged("its end", &"unexpected data follow")),
        Err(error) => Err(damaged("its end", &error)),
    }
}

/// Receives the entries of an archive.
pub trait Handler: Send {
    fn begin(&mut self, _item: &Item) -> Result<(), Error> {
        Ok(())
    }
    fn content(&mut self, _bytes: &[u8]) -> Result<(), Error> {
        Ok(())
    }
    fn end(&mut self, _item: &Item) -> Result<(), Error> {
        Ok(())
    }
}

struct Forget;

impl Handler for Forget {}

/// What to do after bytes that cannot be decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// Read on: the archive's own hash covers all of it.
    ReadOn,
    /// Stop reading.
    Ends,
}

/// The size and hash of an archive whose tar has gone into a pipe, or `None` if the other end of the pipe is gone.
type FillResult = Result<Option<(u64, Sha256)>, Error>;

/// Feeds the tar of an archive to `take`, which runs on a thread of its own. Returns the results of both. `fill` has none if it finds
/// the pipe closed.
fn piped<T: Send, F>(
    fill: impl FnOnce(Filler) -> Result<Option<F>, Error>,
    take: impl FnOnce(Drain) -> Result<T, Error> + Send,
) -> Result<(T, F), Error> {
    let (filler, drain) = pipe();
    let (unpacked, taken) = std::thread::scope(|scope| {
        let taker = scope.spawn(move || take(drain));
        let unpacked = fill(filler);
        (
            unpacked,
            taker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    });
    // If the source failed or was interrupted, that is the cause, whatever `take` reports. If `take` failed, `fill`
    // found the pipe closed and returned `Ok(None)`.
    match (unpacked, taken) {
        (Ok(Some(filled)), taken) => Ok((taken?, filled)),
        (Ok(None), Ok(_)) => Err(Error::Interrupted),
        (Ok(None), Err(error)) | (Err(error), _) => Err(error),
    }
}

/// Decompresses the source into the pipe. It is damaged if it has more than `most` bytes.
fn decompress(
    hashing: Input<'_>,
    most: u64,
    damage: Damage,
    filler: &Filler,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> FillResult {
    let mut decoder = zstd::Decoder::new(hashing).map_err(Error::unread)?;
    decoder.window_log_max(MAX_WINDOW_LOG).map_err(Error::unread)?;
    let mut done = 0;
    let mut more = true;
    while more {
        if cancel() {
            return Err(Error::Interrupted);
        }
        let mut buffer = filler.buffer();
        let mut error = None;
        while !buffer.is_full() && more {
            let room = buffer.room();
            let step = room.len().min(STEP);
            match decoder.read(&mut room[..step]) {
                Ok(count) => {
                    buffer.fill(count);
                    done += count as u64;
                    more = count > 0;
                }
                Err(why) => {
                    error = Some(why);
                    more = false;
                }
            }
        }
        if done > most {
            return Err(oversized());
        }
        if let Some(source) = decoder.get_mut().get_mut().failed.take() {
            return Err(Error::unread(source));
        }
        let error =
            error.map(|why| io::Error::new(io::ErrorKind::InvalidData, format!("it cannot be decompressed: {why}")));
        let is_over = error.is_some() && damage == Damage::Ends;
        if filler.send(Ok(buffer)).is_err() || error.is_some_and(|error| filler.send(Err(error)).is_err()) || is_over {
            return Ok(None);
        }
        progress(done);
    }
    let mut hashing = decoder.finish().into_inner();
    let mut rest = vec![0; 1 << 18];
    while hashing.read(&mut rest).map_err(Error::unread)? > 0 {
        if cancel() {
            return Err(Error::Interrupted);
        }
    }
    Ok(Some((
        hashing.size,
        Sha256(hashing.hasher.unwrap_or_default().finish()),
    )))
}

/// Hashes and counts the bytes read from the source. It also keeps the source's errors apart from the decoder's.
struct Input<'a> {
    source: &'a mut dyn Read,
    size: u64,
    /// `None` if there is no hash to compare with, because the source checks the chunks.
    hasher: Option<Hasher>,
    failed: Option<io::Error>,
}

impl<'a> Input<'a> {
    fn new(source: &'a mut dyn Read, wanted: Option<Sha256>) -> Self {
        Self {
            source,
            size: 0,
            hasher: wanted.map(|_| Hasher::default()),
            failed: None,
        }
    }
}

impl Read for Input<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.source.read(bytes) {
                Ok(count) => {
                    self.size += count as u64;
                    self.hasher.iter_mut().for_each(|hasher| hasher.update(&bytes[..count]));
                    return Ok(count);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    let same = io::Error::new(error.kind(), error.to_string());
                    self.failed = Some(error);
                    return Err(same);
                }
            }
        }
    }
}
