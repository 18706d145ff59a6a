//! Compares an archive with its file list, entry by entry. Both have the same order, so neither is ever in memory as a
//! whole.

use std::cmp::Ordering;
use std::io;

use kbo_core::manifest::{ArchiveRecord, FileKind, FileRecord, Sha256};
use kbo_core::text::counted;
use kbo_disk::error::{Error, Findings};
use kbo_sha256::Hasher;

use super::{Entries, Finding, Handler};
use crate::format::paths;
use crate::format::tar::{HeaderError, Item, Reader};

/// The recorded entries, one ahead of the archive. The order is by directory, then by path.
struct ListCursor<'a, 'e> {
    archive: &'a ArchiveRecord,
    entries: &'a mut Entries<'e>,
    next: Option<(Place, FileRecord)>,
    last: Option<Place>,
    /// A capture has its entries in the order in which they became known.
    is_sorted: bool,
    /// The number of entries from `next` on.
    left: u64,
}

/// The position of an entry: the number of its directory, and the path in it.
type Place = (usize, String);

impl<'a, 'e> ListCursor<'a, 'e> {
    fn new(archive: &'a ArchiveRecord, entries: &'a mut Entries<'e>, is_sorted: bool) -> Result<Self, Error> {
        let mut recorded = Self {
            archive,
            entries,
            next: None,
            last: None,
            is_sorted,
            // Counts the call of `take` below, which only loads the first entry.
            left: archive.entries + 1,
        };
        recorded.take()?;
        Ok(recorded)
    }

    fn place(&self, path: &str) -> Option<Place> {
        paths::locate(&self.archive.dirs, path).map(|(dir, inner)| (dir, inner.to_owned()))
    }

    fn peek(&self) -> Option<&FileRecord> {
        self.next.as_ref().map(|(_, record)| record)
    }

    /// Returns the next entry.
    fn take(&mut self) -> Result<Option<FileRecord>, Error> {
        let following = self.entries.next().transpose()?;
        let following = match following {
            None => None,
            Some(record) => {
                let place = self.place(&record.path);
                let behind = self.next.as_ref().map(|(place, _)| place);
                match place {
                    Some(place) if !self.is_sorted || behind.is_none_or(|behind| *behind < place) => {
                        Some((place, record))
                    }
                    _ => {
                        let what = format!("the file list is out of order at `{}`", record.path);
                        return Err(Error::Damaged(what));
                    }
                }
            }
        };
        self.left = self.left.saturating_sub(1);
        let taken = std::mem::replace(&mut self.next, following);
        Ok(taken.map(|(place, record)| {
            self.last = Some(place);
            record
        }))
    }
}

/// Compares the entries of an archive with their records.
pub(super) struct Checker<'a, 'e> {
    input: Reader,
    recorded: ListCursor<'a, 'e>,
    handler: &'a mut dyn Handler,
    findings: Findings<Finding>,
}

impl<'a, 'e> Checker<'a, 'e> {
    pub(super) fn new(
        input: Reader,
        archive: &'a ArchiveRecord,
        entries: &'a mut Entries<'e>,
        handler: &'a mut dyn Handler,
        is_sorted: bool,
    ) -> Result<Self, Error> {
        Ok(Self {
            input,
            recorded: ListCursor::new(archive, entries, is_sorted)?,
            handler,
            findings: Findings::default(),
        })
    }

    pub(super) fn into_findings(self) -> Vec<Finding> {
        self.findings.finish(|more| Finding {
            file: None,
            what: format!("and {}", counted(more, "more finding")),
        })
    }

    /// Reads the archive to its end, or as far as possible.
    pub(super) fn run(&mut self) -> Result<(), Error> {
        loop {
            let start = self.input.position;
            let item = match self.input.header() {
                Ok(Some(item)) => item,
                Ok(None) => break,
                Err(HeaderError::Stream(error)) => {
                    self.unreadable(&error);
                    return Ok(());
                }
                Err(HeaderError::Bad(what)) => match self.guess(start, &what)? {
                    Some(item) => item,
                    None => return Ok(()),
                },
            };
            let Some(record) = self.expect(&item)? else {
                if let Err(error) = self.input.skip(item.size()).and_then(|()| self.input.end(&item)) {
                    self.unreadable(&error);
                    return Ok(());
                }
                continue;
            };
            let comparable = self.compare(&record, &item);
            if let Err(error) = self.content(&record, &item, comparable)? {
                // Name the file in which the data break off.
                self.broken(&record.path, &error, self.recorded.left);
                return Ok(());
            }
        }
        while let Some(missing) = self.recorded.take()? {
            self.find(Some(&missing.path), "is missing from the archive");
        }
        match self.input.only_zeros_follow() {
            Ok(true) => {}
            Ok(false) => self.find(None, "unexpected data follow the archive's end"),
            Err(error) => self.find(None, &format!("the archive is damaged after its last file: {error}")),
        }
        Ok(())
    }

    fn find(&mut self, file: Option<&str>, what: &str) {
        let (file, what) = (file.map(str::to_owned), what.to_owned());
        self.findings.add(Finding { file, what });
    }

    /// Reports that the readable data end before the recorded entries do.
    fn unreadable(&mut self, error: &io::Error) {
        match self.recorded.peek().map(|record| record.path.clone()) {
            None => self.find(None, &format!("the end of the archive is damaged: {error}")),
            Some(path) => self.broken(&path, error, self.recorded.left.saturating_sub(1)),
        }
    }

    fn broken(&mut self, path: &str, error: &io::Error, behind: u64) {
        let behind = match behind {
            0 => String::new(),
            more => format!(", nor can the {} after it", counted(more, "entry|entries")),
        };
        let what = format!("cannot be read{behind}: the archive is damaged there: {error}");
        self.find(Some(path), &what);
    }

    /// Replaces the damaged header at `start` with the recorded one, if reading can continue after it.
    fn guess(&mut self, start: u64, what: &str) -> Result<Option<Item>, Error> {
        let Some(record) = self.recorded.peek() else {
            self.find(None, &format!("the end of the archive is damaged: {what}"));
            return Ok(None);
        };
        let item = Item::of(record);
        self.find(Some(&item.path), &format!("has {what}"));
        let rest = (item.header().len() as u64).checked_sub(self.input.position - start);
        match rest.map(|rest| self.input.skip(rest)) {
            Some(Ok(())) => Ok(Some(item)),
            Some(Err(error)) => {
                self.unreadable(&error);
                Ok(None)
            }
            None => {
                self.recorded.take()?;
                while let Some(behind) = self.recorded.take()? {
                    self.find(Some(&behind.path), "cannot be located after the damage");
                }
                Ok(None)
            }
        }
    }

    /// Returns the record of an entry; `None` for an unexpected entry.
    fn expect(&mut self, item: &Item) -> Result<Option<FileRecord>, Error> {
        let place = self.recorded.place(&item.path);
        while let (Some(place), Some((next, _))) = (&place, &self.recorded.next) {
            match place.cmp(next) {
                Ordering::Equal => return self.recorded.take(),
                Ordering::Less => break,
                Ordering::Greater => {
                    if let Some(missing) = self.recorded.take()? {
                        self.find(Some(&missing.path), "is missing from the archive");
                    }
                }
            }
        }
        let what = match place.is_some() && place <= self.recorded.last {
            true => "is in the archive twice or out of order",
            false => "is in the archive, but not recorded",
        };
        self.find(Some(&item.path), what);
        Ok(None)
    }

    /// Compares the metadata. Returns whether the content can be compared with the record too.
    fn compare(&mut self, record: &FileRecord, item: &Item) -> bool {
        let wanted = Item::of(record);
        if wanted == *item {
            return true;
        }
        let mut differences = Vec::new();
        for (what, differs) in [
            ("type, size or target", wanted.kind != item.kind),
            ("mode", wanted.mode != item.mode),
            ("owner", (wanted.uid, wanted.gid) != (item.uid, item.gid)),
            ("modification time", wanted.mtime != item.mtime),
        ] {
            if differs {
                differences.push(what);
            }
        }
        let what = format!("differs from the file list in: {}", differences.join(", "));
        self.find(Some(&record.path), &what);
        wanted.kind == item.kind
    }

    /// Passes an entry's content to the handler. The inner result is the error from reading it.
    fn content(&mut self, record: &FileRecord, item: &Item, comparable: bool) -> Result<io::Result<()>, Error> {
        self.handler.begin(item)?;
        let mut hashing = match record.kind {
            FileKind::File { sha256, .. } if comparable => sha256.map(|wanted| (Hasher::default(), wanted)),
            _ => None,
        };
        let read = self.input.pieces(item.size(), |bytes| {
            hashing.iter_mut().for_each(|(hasher, _)| hasher.update(bytes));
            self.handler.content(bytes)
        })?;
        if read.is_err() {
            return Ok(read);
        }
        if let Some((hasher, sha256)) = hashing {
            let found = Sha256(hasher.finish());
            if found != sha256 {
                let what = format!("has SHA-256 {found} instead of {sha256}");
                self.find(Some(&record.path), &what);
            }
        }
        self.handler.end(item)?;
        Ok(self.input.end(item))
    }
}
