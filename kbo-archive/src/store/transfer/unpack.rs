//! Reads an exported file. It may come from anywhere, so everything in it must match its manifest. No name in it becomes
//! a path before it has been checked against the manifest.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest, OLDEST_FORMAT, Sha256};
use kbo_core::ports::clock::now;
use kbo_core::ports::store::{Pin, StoreError, Stored};
use kbo_core::text::counted;
use kbo_disk::pipe::{Filler, pipe};
use kbo_disk::section::Section;
use sha2::Digest;

use super::Transfer;
use crate::format::tar::{HeaderError, Item, ItemKind, Reader, padding};
use crate::store::document::{self, Lists, MANIFEST, PIN, SUMS};
use crate::store::durable::{format, io as failed};
use crate::store::pins::LONGEST_PIN;
use crate::store::sealed;
use crate::store::verify::{MAX_SUMS, compare_sums};

/// Upper limit for a manifest. Several million files take a gigabyte.
pub(super) const MAX_MANIFEST: u64 = 1 << 30;

/// Receives the content of an exported file. Nothing is complete until [`unpack`] has returned.
pub trait Receiver {
    /// The pin that the backup will get, if this receiver pins. The name of an export is put there before [`Self::begin`].
    fn pin(&mut self) -> Option<&mut Option<Pin>> {
        None
    }

    /// The manifest, already checked. Called first, and once.
    ///
    /// # Errors
    /// Fails if the backup is not wanted.
    fn begin(&mut self, manifest: &Manifest) -> Result<(), StoreError>;

    /// The beginning of an archive. Called once per archive in the manifest.
    ///
    /// # Errors
    /// Fails if the archive cannot be stored.
    fn archive(&mut self, record: &ArchiveRecord) -> Result<(), StoreError>;

    /// The next bytes of the archive.
    ///
    /// # Errors
    /// Fails if the bytes cannot be stored.
    fn content(&mut self, bytes: Bytes) -> Result<(), StoreError>;

    /// The end of the archive. The result is compared with the manifest.
    ///
    /// # Errors
    /// Fails if the archive cannot be stored.
    fn finish(&mut self) -> Result<Stored, StoreError>;
}

/// Reads an exported file to its end. Returns the manifest, parsed and as the original bytes.
///
/// # Errors
/// [`StoreError::Format`] if the file is not an export, is truncated or damaged; also errors of the receiver.
pub fn unpack(
    from: Box<dyn Read + Send>,
    receiver: &mut dyn Receiver,
    transfer: &Transfer,
) -> Result<(Manifest, Vec<u8>), StoreError> {
    let mut tar = Tar {
        reader: reader(from)?,
        transfer,
    };
    let (manifest, text, _) = tar.manifest(receiver.pin())?;
    if manifest.is_capture() {
        return Err(StoreError::Unsupported {
            path: LABEL.to_owned(),
            why: document::other_format(manifest.format),
        });
    }
    if let (Some(pin @ None), Some(choose)) = (receiver.pin(), &transfer.choose_pin) {
        *pin = choose(&manifest);
    }
    receiver.begin(&manifest)?;
    tar.rest(&manifest, &text, |tar, record| tar.archive(record, receiver))?;
    Ok((manifest, text))
}

/// An exported file whose archives are not read yet.
pub(in crate::store) struct Located {
    pub(in crate::store) manifest: Manifest,
    pub(in crate::store) lists: Lists,
    /// Where each archive begins.
    pub(in crate::store) starts: HashMap<String, u64>,
}

/// Checks an exported file as [`unpack`] does, but skips the bytes of its archives.
pub(in crate::store) fn locate(file: &Arc<File>, size: u64) -> Result<Located, StoreError> {
    let from = |start: u64| {
        let left = size.checked_sub(start).ok_or_else(|| wrong("truncated"))?;
        let mut reader = reader(Box::new(Section::new(Arc::clone(file), start, left)))?;
        reader.position = start;
        Ok::<_, StoreError>(reader)
    };
    let mut tar = Tar {
        reader: from(0)?,
        transfer: &Transfer::default(),
    };
    let ((manifest, text, lists), mut starts) = (tar.manifest(None)?, HashMap::new());
    tar.rest(&manifest, &text, |tar, record| {
        starts.insert(record.name.clone(), tar.reader.position);
        tar.reader = from(tar.reader.position.saturating_add(record.size))?;
        tar.padding(record.size)
    })?;
    Ok(Located {
        manifest,
        lists,
        starts,
    })
}

fn reader(from: Box<dyn Read + Send>) -> Result<Reader, StoreError> {
    let (filler, drain) = pipe();
    // A separate thread, so that reading and writing overlap. It ends with the file, or when the receiver is done.
    let reading = thread::Builder::new().name("kbo-import".to_owned());
    reading
        .spawn(move || fill(from, &filler))
        .map_err(failed("start a thread to read", Path::new(LABEL)))?;
    Ok(Reader::new(drain))
}

const LABEL: &str = "the imported file";

pub(super) fn wrong(why: impl Into<String>) -> StoreError {
    format(Path::new(LABEL), why)
}

fn unreadable(error: io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => wrong("truncated"),
        _ => failed("read", Path::new(LABEL))(error),
    }
}

fn fill(mut from: Box<dyn Read + Send>, filler: &Filler) {
    if let Err(error) = filler.copy_from(&mut from) {
        // The receiver may be gone.
        let _ = filler.send(Err(error));
    }
}

struct Tar<'a> {
    reader: Reader,
    transfer: &'a Transfer,
}

/// A file in the tar: the id of its backup, its name and its size.
struct Entry {
    id: BackupId,
    name: String,
    size: u64,
}

impl Tar<'_> {
    /// Returns the next file and skips folders.
    fn next(&mut self) -> Result<Option<Entry>, StoreError> {
        loop {
            self.transfer.unless_interrupted()?;
            let item = match self.reader.header() {
                Ok(Some(item)) => item,
                Ok(None) => return Ok(None),
                Err(HeaderError::Stream(error)) => return Err(unreadable(error)),
                Err(HeaderError::Bad(what)) => return Err(wrong(format!("not written by `kbo export`: {what}"))),
            };
            if let Some(entry) = placed(&item)? {
                return Ok(Some(entry));
            }
        }
    }

    fn manifest(&mut self, pin: Option<&mut Option<Pin>>) -> Result<(Manifest, Vec<u8>, Lists), StoreError> {
        let empty = || wrong("contains no backup");
        let mut first = self.next()?.ok_or_else(empty)?;
        if first.name == PIN {
            let exported = sealed::unseal::<Pin>(&self.small(&first, LONGEST_PIN)?);
            let name = exported.map_err(|why| wrong(format!("{PIN}: {why}")))?.name;
            if let Some(pin) = pin.filter(|_| name.is_some()) {
                let (reason, by) = pin.take().map(|own| (own.reason, own.by)).unwrap_or_default();
                *pin = Some(Pin {
                    reason,
                    since: now(),
                    by,
                    name,
                });
            }
            first = self.next()?.ok_or_else(empty)?;
        }
        if first.name != MANIFEST {
            return Err(wrong(format!(
                "the first entry is {}, not {MANIFEST}: only files written by `kbo export` can be imported",
                first.name
            )));
        }
        let text = self.small(&first, MAX_MANIFEST)?;
        let refused = |why| wrong(format!("{MANIFEST}: {why}"));
        let manifest = document::parse_exported(&text, &first.id).map_err(|why| refused(why.0))?;
        document::of_files(&manifest).map_err(|why| refused(why.0))?;
        let lists = match manifest.format {
            OLDEST_FORMAT => serde_json::from_slice(&text).map_err(|error| refused(error.to_string()))?,
            _ => Lists::default(),
        };
        Ok((manifest, text, lists))
    }

    /// Reads everything after the manifest. Each file must occur exactly once, and nothing else may.
    fn rest(
        &mut self,
        manifest: &Manifest,
        text: &[u8],
        mut take: impl FnMut(&mut Self, &ArchiveRecord) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let sha256 = Sha256(sha2::Sha256::digest(text).into());
        let mut awaited: Vec<&ArchiveRecord> = manifest.archives.iter().collect();
        let mut summed = false;
        while let Some(entry) = self.next()? {
            let name = &entry.name;
            if entry.id != manifest.id {
                return Err(wrong(format!(
                    "contains more than one backup: {name} belongs to {}",
                    entry.id
                )));
            }
            if name == SUMS && !summed {
                let text = String::from_utf8_lossy(&self.small(&entry, MAX_SUMS)?).into_owned();
                if let Some(finding) = compare_sums(&text, manifest, sha256).first() {
                    return Err(wrong(format!("damaged: {finding}")));
                }
                summed = true;
                continue;
            }
            let Some(at) = awaited.iter().position(|archive| &archive.name == name) else {
                return Err(wrong(format!("`{name}` is not in the manifest, or occurs twice")));
            };
            let record = awaited.swap_remove(at);
            if entry.size != record.size {
                return Err(wrong(format!(
                    "{name} has {}, but the manifest records {}",
                    counted(entry.size, "byte"),
                    record.size
                )));
            }
            take(self, record)?;
        }
        if let Some(missing) = awaited.first() {
            return Err(wrong(format!("{} is missing", missing.name)));
        }
        if !summed {
            return Err(wrong(format!("{SUMS} is missing")));
        }
        match self.reader.only_zeros_follow().map_err(unreadable)? {
            true => Ok(()),
            false => Err(wrong("unexpected data follow the end of the archive")),
        }
    }

    fn archive(&mut self, record: &ArchiveRecord, receiver: &mut dyn Receiver) -> Result<(), StoreError> {
        let name = &record.name;
        receiver.archive(record)?;
        let mut done = 0;
        while done < record.size {
            self.transfer.unless_interrupted()?;
            let bytes = self.reader.content(record.size - done).map_err(unreadable)?;
            let chunk = Bytes::copy_from_slice(bytes);
            let count = chunk.len();
            receiver.content(chunk)?;
            self.reader.consume(count);
            done += count as u64;
            self.transfer.moved(record, done);
        }
        let stored = receiver.finish()?;
        if (stored.size, stored.sha256) != (record.size, record.sha256) {
            return Err(wrong(format!(
                "{name} is damaged: its SHA-256 is {}, but the manifest records {}",
                stored.sha256, record.sha256
            )));
        }
        self.padding(record.size)
    }

    /// Reads a file into memory.
    fn small(&mut self, entry: &Entry, most: u64) -> Result<Vec<u8>, StoreError> {
        if entry.size > most {
            return Err(wrong(format!("{} is too large: {} bytes", entry.name, entry.size)));
        }
        // Grow with the data that arrive, whatever size the header claims.
        let mut text = Vec::new();
        while (text.len() as u64) < entry.size {
            self.transfer.unless_interrupted()?;
            let bytes = self
                .reader
                .content(entry.size - text.len() as u64)
                .map_err(unreadable)?;
            text.extend_from_slice(bytes);
            let count = bytes.len();
            self.reader.consume(count);
        }
        self.padding(entry.size)?;
        Ok(text)
    }

    fn padding(&mut self, size: u64) -> Result<(), StoreError> {
        self.reader.skip(padding(size) as u64).map_err(unreadable)
    }
}

/// Parses `ID/NAME`; `None` for the folder itself. Everything else is refused.
fn placed(item: &Item) -> Result<Option<Entry>, StoreError> {
    let path = item.path.strip_prefix("./").unwrap_or(&item.path);
    let (id, name) = path.split_once('/').unwrap_or((path, ""));
    let foreign = || wrong(format!("unexpected entry {:?}", item.path));
    match (&item.kind, name) {
        (ItemKind::Dir, "") if id.is_empty() || id == "." => Ok(None),
        (ItemKind::Dir, "") => id.parse::<BackupId>().map(|_| None).map_err(|_| foreign()),
        (ItemKind::File { size }, name) if !name.is_empty() && !name.contains('/') => Ok(Some(Entry {
            id: id.parse().map_err(|_| foreign())?,
            name: name.to_owned(),
            size: *size,
        })),
        _ => Err(foreign()),
    }
}
