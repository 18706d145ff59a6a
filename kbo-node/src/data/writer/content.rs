//! The bytes of a file in a snapshot: its linked part, then its copied part.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::rc::Rc;

use kbo_core::manifest::Sha256;
use kbo_disk::error::{At, Error};
use kbo_kafka::files::segment::HEADER;

use crate::data::reuse::set_seal;
use crate::data::snapshot::index::{Check, Layout, LinkPart, PackPart};
use crate::data::tails::Anchor;

/// A link or a pack.
pub(super) struct OpenFile {
    path: PathBuf,
    file: File,
}

impl OpenFile {
    fn new(path: PathBuf) -> Result<Self, Error> {
        let file = kbo_disk::regular::open(&path).at("open", &path)?;
        Ok(Self { path, file })
    }

    /// False if the file ends too early.
    fn fills(&self, bytes: &mut [u8], at: u64) -> Result<bool, Error> {
        match self.file.read_exact_at(bytes, at) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| true).at("read", &self.path),
        }
    }
}

pub(super) struct Content<'a> {
    /// The path of the live file, as the operator knows it and as this process sees it.
    pub(super) name: String,
    pub(super) live: PathBuf,
    link: Option<(&'a LinkPart, OpenFile)>,
    pack: Option<(&'a PackPart, Rc<OpenFile>)>,
    read: Cell<u64>,
}

/// At most `most` of the bytes.
fn first(bytes: &mut [u8], most: u64) -> &mut [u8] {
    let count = bytes.len().min(usize::try_from(most).unwrap_or(usize::MAX));
    &mut bytes[..count]
}

impl<'a> Content<'a> {
    /// `last` is the pack that was opened last. Most files come from the same one.
    pub(super) fn open(
        (name, live): (String, PathBuf),
        layout: &Layout,
        (link, pack): (Option<&'a LinkPart>, Option<&'a PackPart>),
        last: &mut Option<Rc<OpenFile>>,
    ) -> Result<Self, Error> {
        // A companion may have had access to the index.
        if link.is_some_and(|link| link.name.contains('/')) || pack.is_some_and(|pack| pack.name.contains('/')) {
            return Err(Error::Damaged(format!(
                "the snapshot's index has {name} outside the snapshot"
            )));
        }
        let linked = link.map(|link| OpenFile::new(layout.links().join(&link.name)));
        let pack = pack.filter(|pack| pack.len > 0);
        if let Some(path) = pack.map(|pack| layout.folder.join(&pack.name))
            && last.as_ref().is_none_or(|last| last.path != path)
        {
            *last = Some(Rc::new(OpenFile::new(path)?));
        }
        Ok(Self {
            name,
            live,
            link: link.zip(linked.transpose()?),
            pack: pack.zip(last.clone()),
            read: Cell::new(0),
        })
    }

    /// Bytes that have been read from the disk.
    pub(super) fn bytes_read(&self) -> u64 {
        self.read.get()
    }

    /// Reads the first bytes of a range within the file, and returns their number. After both parts come [`PackPart::zeros`].
    pub(super) fn read(&self, bytes: &mut [u8], range: Range<u64>) -> Result<usize, Error> {
        let (mut bytes, at) = (first(bytes, range.end - range.start), range.start);
        let linked = self.link.as_ref().map_or(0, |(link, _)| link.len);
        match (&self.link, &self.pack) {
            (Some((_, open)), _) if at < linked => {
                bytes = first(bytes, linked - at);
                if !open.fills(bytes, at)? {
                    return Err(self.changed("it is shorter"));
                }
            }
            (_, Some((pack, open))) if at - linked < pack.len => {
                bytes = first(bytes, pack.len - (at - linked));
                if !open.fills(bytes, pack.at + (at - linked))? {
                    let (name, path) = (&self.name, open.path.display());
                    return Err(Error::Damaged(format!(
                        "the snapshot's copy of {name} in {path} is truncated"
                    )));
                }
            }
            _ => {
                bytes.fill(0);
                return Ok(bytes.len());
            }
        }
        self.read.set(self.read.get() + bytes.len() as u64);
        Ok(bytes.len())
    }

    /// A reader of a range within the file.
    pub(super) fn range(&self, range: Range<u64>) -> impl Read {
        Section(self, range)
    }

    /// To be called after the last read: if the linked part is unchanged now, it was unchanged while it was read.
    pub(super) fn prove_unchanged(&self) -> Result<(), Error> {
        let Some((link, open)) = &self.link else { return Ok(()) };
        let meta = open.file.metadata().at("access", &open.path)?;
        let mut now = [0; HEADER];
        Err(self.changed(match &link.check {
            _ if (meta.dev(), meta.ino()) != (link.dev, link.ino) => "it was replaced",
            _ if meta.len() < link.len => "it is shorter",
            Check::Unmodified { mtime } if (meta.len(), kbo_disk::tree::mtime(&meta)) != (link.len, *mtime) => {
                "it was modified"
            }
            Check::Tail { at, header } if !open.fills(&mut now, *at)? || hex::encode(now) != *header => {
                "records were overwritten"
            }
            Check::Private | Check::Unmodified { .. } | Check::Tail { .. } => return Ok(()),
        }))
    }

    /// Marks the live segment as verified, by its last batch as the snapshot has it.
    pub(super) fn seal(&self, last: Range<u64>, pieces: &[(u64, Sha256)]) {
        if let Some((_, open)) = &self.link
            && let Ok(anchor) = Anchor::of(self.range(last.clone()), last.start, last.end)
        {
            set_seal(&open.file, anchor, pieces);
        }
    }

    fn changed(&self, how: &'static str) -> Error {
        let path = self.name.clone();
        Error::Changed { path, how }
    }
}

struct Section<'a>(&'a Content<'a>, Range<u64>);

impl Read for Section<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(bytes, self.1.clone()).map_err(io::Error::other)?;
        self.1.start += count as u64;
        Ok(count)
    }
}
