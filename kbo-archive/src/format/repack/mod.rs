//! Splits an archive into entries and chunks, and reassembles it byte for byte, so that its hash in the manifest stays valid.
//!
//! This needs an archive with uncompressed content, as nodes create it at level 0. [`recode`] converts others, both ways.

mod relist;

use std::io::{self, Read, Write};

use kbo_core::manifest::{ArchiveRecord, FileList, Hashed};
use kbo_disk::error::Error;
use kbo_disk::pipe::{Drain, pipe};

use self::relist::ListBuilder;
use crate::format::chunk::{CutKey, Cutter};
use crate::format::encoder::{Encoder, Options};
use crate::format::tar::{BLOCK, Reader, padding};
pub use crate::format::tar::{Item, ItemKind};
use crate::format::{file_list, plain};

/// Size of the pieces in which the file list is passed on, in bytes.
const PIECE: usize = 1 << 20;

/// Receives the parts of an archive in their order.
pub trait Parts: Send {
    /// An entry begins.
    ///
    /// # Errors
    /// Fails if the entry is out of order or cannot be saved.
    fn entry(&mut self, item: &Item) -> Result<(), Error>;

    /// The next chunk of the file or the list that has begun last.
    ///
    /// # Errors
    /// Fails if it cannot be saved.
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Error>;

    /// After the last entry, the list of the archive's files begins: so many bytes, compressed as it is.
    ///
    /// # Errors
    /// Fails if it cannot be saved.
    fn list(&mut self, length: u32) -> Result<(), Error>;
}

/// First bytes of an archive that can be split.
pub const HEAD: [u8; 6] = plain::HEAD;

/// Splits an archive whose [`HEAD`] has already been read, up to its end.
///
/// # Errors
/// Returns the errors of the source and of `parts`, and [`Error::Damaged`] if the archive could not be reassembled identically.
pub fn take_apart(source: &mut (dyn Read + Send), key: CutKey, parts: &mut dyn Parts) -> Result<(), Error> {
    let (filler, drain) = pipe();
    let mut frame = plain::Decoder::new(source);
    let parted = &mut *parts;
    let (filled, taken) = std::thread::scope(|scope| {
        let taker = scope.spawn(move || split(drain, key, parted));
        let filled = filler.copy_from(&mut frame);
        drop(filler);
        let taken = taker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (filled, taken)
    });
    // If the source has failed, the error of the other thread is only a consequence.
    filled.map_err(Error::unread)?;
    taken?;

    let mut head = [0; file_list::HEAD];
    source.read_exact(&mut head).map_err(Error::unread)?;
    let [.., a, b, c, d] = head;
    let length = u32::from_le_bytes([a, b, c, d]);
    if head != file_list::head(length) {
        return Err(Error::Damaged("the archive has no list of its files".to_owned()));
    }
    parts.list(length)?;
    let mut list = source.take(u64::from(length) + 1);
    let mut done = 0;
    loop {
        let mut piece = Vec::with_capacity(PIECE.min(length as usize + 1));
        (&mut list)
            .take(PIECE as u64)
            .read_to_end(&mut piece)
            .map_err(Error::unread)?;
        if piece.is_empty() {
            break;
        }
        done += piece.len() as u64;
        if done <= u64::from(length) {
            parts.chunk(&piece)?;
        }
    }
    match done == u64::from(length) {
        true => Ok(()),
        false => Err(Error::Damaged(
            "the archive does not end with the list of its files".to_owned(),
        )),
    }
}

fn split(drain: Drain, key: CutKey, parts: &mut dyn Parts) -> Result<(), Error> {
    let damaged = |path: &str, why: &dyn std::fmt::Display| {
        let path = if path.is_empty() { "." } else { path };
        Error::Damaged(format!("the archive is damaged at {path}: {why}"))
    };
    let mut tar = Reader::new(drain);
    let mut last = String::new();
    let mut uncut = vec![];
    while let Some(item) = tar.header().map_err(|error| damaged(&last, &error))? {
        if tar.raw != item.header() {
            return Err(damaged(&item.path, &"its header is not one that kbo writes"));
        }
        parts.entry(&item)?;
        let mut cutter = Cutter::new(key, &item.path);
        let mut left = item.size();
        while left > 0 {
            let bytes = tar.content(left).map_err(|error| damaged(&item.path, &error))?;
            uncut.extend_from_slice(bytes);
            let count = bytes.len();
            tar.consume(count);
            left -= count as u64;
            while let Some(length) = cutter.cut(&uncut, left == 0) {
                parts.chunk(&uncut[..length])?;
                uncut.drain(..length);
            }
        }
        let mut left = padding(item.size());
        while left > 0 {
            let bytes = tar.content(left as u64).map_err(|error| damaged(&item.path, &error))?;
            if bytes.iter().any(|byte| *byte != 0) {
                return Err(damaged(&item.path, &"data follows it"));
            }
            let count = bytes.len();
            tar.consume(count);
            left -= count;
        }
        last = item.path;
    }
    let end = tar.position;
    match tar.only_zeros_follow() {
        Ok(true) if tar.position == end => Ok(()),
        Ok(_) => Err(damaged("its end", &"it goes on there")),
        Err(error) => Err(damaged("its end", &error)),
    }
}

/// Puts an archive together: entries with their content, then the list of them.
pub struct Assembler<W: Write> {
    out: plain::Encoder<W>,
    /// Number of bytes in the last file.
    padding: usize,
    /// Whether the list has begun, which is behind the frame with the files.
    is_list: bool,
}

impl<W: Write> Assembler<W> {
    /// Begins an archive.
    ///
    /// # Errors
    /// Returns the errors of the output.
    pub fn new(out: W) -> io::Result<Self> {
        Ok(Self {
            out: plain::Encoder::new(out)?,
            padding: 0,
            is_list: false,
        })
    }

    /// Writes the header of the next entry. The content of a file follows.
    ///
    /// # Errors
    /// Returns the errors of the output.
    pub fn entry(&mut self, item: &Item) -> io::Result<()> {
        self.pad()?;
        self.padding = padding(item.size());
        self.out.write_all(&item.header())
    }

    /// More of a file's content, or of the list.
    ///
    /// # Errors
    /// Returns the errors of the output.
    pub fn content(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.is_list {
            true => self.out.get_mut().write_all(bytes),
            false => self.out.write_all(bytes),
        }
    }

    /// Ends the files. The list follows, with so many bytes.
    ///
    /// # Errors
    /// Returns the errors of the output.
    pub fn list(&mut self, length: u32) -> io::Result<()> {
        self.pad()?;
        self.out.write_all(&[0; 2 * BLOCK])?;
        self.is_list = true;
        self.out.end()?.write_all(&file_list::head(length))
    }

    /// The output so far. The last bytes may still be buffered until the file list begins.
    pub fn get_mut(&mut self) -> &mut W {
        self.out.get_mut()
    }

    fn pad(&mut self) -> io::Result<()> {
        let padding = std::mem::take(&mut self.padding);
        self.out.write_all(&[0; BLOCK][..padding])
    }
}

/// Rewrites an archive with other compression settings. Its content stays the same. So does its file list, unless that lacks the hashes
/// of segments ([`Hashed::Chunks`]). Returns the list of the new archive.
///
/// # Errors
/// Returns the errors of source and output.
pub fn recode(
    archive: &ArchiveRecord,
    source: &mut dyn Read,
    options: Options,
    out: &mut dyn Write,
) -> Result<Option<FileList>, Error> {
    // An archive of kbo 0.1.0 has no list.
    let listed = archive.list.map_or(0, |list| list.size + file_list::HEAD as u64);
    let content = archive.size.saturating_sub(listed);
    let mut encoder = Encoder::new(&mut *out, options).map_err(Error::failed_to_write)?;
    let mut decoder = zstd::Decoder::new((&mut *source).take(content)).map_err(Error::unread)?;
    let builder = match archive.hashed {
        Hashed::Bytes => copy(&mut decoder, &mut encoder).map(|()| None)?,
        Hashed::Chunks => Some(ListBuilder::of(&mut decoder, &mut encoder)?),
    };
    drop(decoder);
    encoder.finish().map_err(Error::failed_to_write)?;
    match builder {
        None => copy(source, out).map(|()| archive.list),
        Some(builder) => builder.finish(archive, source, out).map(Some),
    }
}

/// Unlike [`io::copy`], it tells which side has failed.
fn copy(source: &mut dyn Read, out: &mut dyn Write) -> Result<(), Error> {
    let mut buffer = vec![0; PIECE];
    loop {
        match source.read(&mut buffer).map_err(Error::unread)? {
            0 => return Ok(()),
            count => out.write_all(&buffer[..count]).map_err(Error::failed_to_write)?,
        }
    }
}
