//! Writes a [`Selection`] of an archive, for either kind of store.

use std::io::{self, Write};

use kbo_core::ports::data::reuse::{CatalogFile, SMALLEST, Selection};

use super::{Chunk, Outline, Writer, compress};
use crate::format::tar::{Item, ItemKind};

/// Most pieces of a file in a catalog, so that it fits into a message. The rest of the file is fetched.
const MOST_PIECES: usize = 1 << 14;

/// Adds a file to a [`Selection::Catalog`], unless it is small.
///
/// # Errors
/// Fails if the output does.
pub fn write_catalog(mut file: CatalogFile, out: &mut dyn Write) -> io::Result<()> {
    file.pieces.truncate(MOST_PIECES);
    if file.size() < SMALLEST {
        return Ok(());
    }
    serde_json::to_writer(&mut *out, &file)?;
    out.write_all(b"\n")
}

/// Takes all entries of an archive, and writes what is selected as an archive in chunks, with an empty list of files.
pub struct SelectionWriter<'a, W: Write> {
    selection: &'a Selection,
    writer: Writer<W>,
    outline: Outline,
    entries: u64,
    /// Bytes of the current file that are still to be left out.
    skipped: u64,
}

#[expect(clippy::missing_errors_doc, reason = "each method fails if the output does")]
impl<'a, W: Write> SelectionWriter<'a, W> {
    /// Begins the archive.
    pub fn new(selection: &'a Selection, out: W) -> io::Result<Self> {
        Ok(Self {
            selection,
            writer: Writer::new(out)?,
            outline: Outline::default(),
            entries: 0,
            skipped: 0,
        })
    }

    /// The next entry begins.
    pub fn entry(&mut self, item: &Item) -> io::Result<()> {
        let skipped = self.selection.skipped(self.entries, &item.path);
        self.entries += 1;
        self.skipped = skipped.unwrap_or(u64::MAX).min(item.size());
        if skipped.is_none() {
            return Ok(());
        }
        let mut rest = item.clone();
        if let ItemKind::File { size } = &mut rest.kind {
            *size -= self.skipped;
        }
        self.outline.entry(&rest);
        self.writer.entry(&rest)
    }

    /// Whether the next byte of the file is selected, and with it all that follow.
    pub fn is_selected(&self) -> bool {
        self.skipped == 0
    }

    /// Passes over the next bytes if none of them is selected. Returns whether it has.
    pub fn skip(&mut self, length: u64) -> bool {
        self.skipped
            .checked_sub(length)
            .inspect(|left| self.skipped = *left)
            .is_some()
    }

    /// The next bytes of the file, at most a chunk.
    pub fn content(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.skip(bytes.len() as u64) {
            return Ok(());
        }
        let rest = &bytes[usize::try_from(std::mem::take(&mut self.skipped)).map_err(io::Error::other)?..];
        let chunk = Chunk {
            id: kbo_disk::hash::of(rest),
            length: u32::try_from(rest.len()).map_err(io::Error::other)?,
        };
        self.chunk(chunk, &compress(rest)?)
    }

    /// The next chunk of the file as it is stored, if it [is selected](Self::is_selected).
    pub fn chunk(&mut self, chunk: Chunk, frame: &[u8]) -> io::Result<()> {
        self.outline.chunk(chunk);
        self.writer.chunk(chunk, frame)
    }

    /// Ends the archive. The caller has verified what it has read: a node stages nothing without this end.
    pub fn finish(mut self) -> io::Result<()> {
        self.outline.list(0);
        self.writer.list(0)?;
        self.writer.finish(self.outline.size(), self.outline.sha256())
    }
}
