//! Compresses a tar in independent zstd frames, so that reading can begin at any of them.
//!
//! ```text
//! archive = frame | frame | ... | skippable( seek table ) | skippable( list )
//! ```
//!
//! Up to the list, this is zstd's seekable format (`contrib/seekable_format`), which every decompressor reads as one stream. The table is not
//! part of the list, because it describes the compression: whatever compresses an archive again drops it and writes a new one. The archive's
//! SHA-256 covers it like every other byte. An archive of one frame has no table.
//!
//! A damaged table is recognised by frames of unequal size, which takes at least three frames. So a damaged table in an archive of
//! two frames may fail a replay, although the records are intact.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use kbo_core::manifest::ArchiveRecord;
use zstd::stream::raw::{self, InBuffer, Operation, OutBuffer};

use crate::format::file_list;
use crate::format::reader::MAX_WINDOW_LOG;

/// Magic numbers of the table's skippable frame, and of its end.
const SKIPPABLE: u32 = 0x184D_2A5E;
const SEEKABLE: u32 = 0x8F92_EAB1;

/// Bytes of a table before its entries, of each entry, and behind them.
const HEAD: u64 = 8;
const ENTRY: u64 = 8;
const FOOT: u64 = 9;

/// Most frames in a table that is read: enough for 64 TiB.
const MOST_FRAMES: u32 = 1 << 22;

/// Writes frames, and their table.
pub struct Encoder<W> {
    out: W,
    zstd: raw::Encoder<'static>,
    buffer: Vec<u8>,
    /// Bytes of content in a full frame.
    full: u32,
    /// Sizes of the frames that have ended, and of the current one: compressed and not.
    frames: Vec<[u32; 2]>,
    current: [u32; 2],
}

impl<W: Write> Encoder<W> {
    pub(crate) fn new(out: W, zstd: raw::Encoder<'static>, full: u32) -> Self {
        Self {
            out,
            zstd,
            buffer: vec![0; 128 << 10],
            full,
            frames: vec![],
            current: [0; 2],
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.end_frame()?;
        if self.frames.len() > 1 {
            self.out.write_all(&table(&self.frames))?;
        }
        Ok(self.out)
    }

    fn end_frame(&mut self) -> io::Result<()> {
        while self.step(|zstd, output| zstd.finish(output, false))? > 0 {}
        self.frames.push(std::mem::take(&mut self.current));
        self.zstd.reinit()
    }

    /// Calls zstd, and passes on its output.
    fn step(
        &mut self,
        call: impl FnOnce(&mut raw::Encoder<'static>, &mut OutBuffer<'_, [u8]>) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut output = OutBuffer::around(&mut self.buffer[..]);
        let left = call(&mut self.zstd, &mut output)?;
        self.current[0] += output.pos() as u32;
        self.out.write_all(output.as_slice()).map(|()| left)
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.current[1] == self.full && !bytes.is_empty() {
            self.end_frame()?;
        }
        let count = bytes.len().min((self.full - self.current[1]) as usize);
        let mut input = InBuffer::around(&bytes[..count]);
        while input.pos() < count {
            self.step(|zstd, output| zstd.run(&mut input, output))?;
        }
        self.current[1] += count as u32;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn table(frames: &[[u32; 2]]) -> Vec<u8> {
    let length = frames.len() as u64 * ENTRY + FOOT;
    let numbers = [
        &[SKIPPABLE, length as u32],
        frames.as_flattened(),
        &[frames.len() as u32],
    ]
    .concat();
    // No flags: the frames have their own checksums.
    numbers
        .into_iter()
        .flat_map(u32::to_le_bytes)
        .chain([0])
        .chain(SEEKABLE.to_le_bytes())
        .collect()
}

/// Reads the tar of an archive from any position.
pub(crate) struct Decoder<R> {
    zstd: zstd::stream::zio::Reader<BufReader<R>, raw::Decoder<'static>>,
    /// Where each frame begins: in the archive, and in the tar.
    starts: Vec<(u64, u64)>,
    /// The position in the tar.
    at: u64,
}

impl<R: Read + Seek> Decoder<R> {
    /// Returns `None` for an archive without a table, or with one that does not fit it. Either can be read from its beginning.
    pub(crate) fn open(mut file: R, archive: &ArchiveRecord) -> io::Result<Option<Self>> {
        let end = archive
            .list
            .and_then(|list| archive.size.checked_sub(list.size)?.checked_sub(file_list::HEAD as u64));
        let is_whole = file.seek(SeekFrom::End(0))? == archive.size;
        let Some(end) = end.filter(|end| is_whole && *end >= HEAD + FOOT) else {
            return Ok(None);
        };
        let mut foot = [0; FOOT as usize];
        file.seek(SeekFrom::Start(end - FOOT))?;
        file.read_exact(&mut foot)?;
        let [a, b, c, d, _, magic @ ..] = foot;
        let count = u32::from_le_bytes([a, b, c, d]);
        let length = HEAD + u64::from(count) * ENTRY + FOOT;
        if magic != SEEKABLE.to_le_bytes() || count > MOST_FRAMES || length > end {
            return Ok(None);
        }
        let mut file = BufReader::with_capacity(128 << 10, file);
        file.seek(SeekFrom::Start(end - length + HEAD))?;
        let (mut starts, mut next) = (Vec::<(u64, u64)>::new(), (0, 0));
        for _ in 0..count {
            let mut sizes = [[0; 4]; 2];
            file.read_exact(sizes.as_flattened_mut())?;
            let [compressed, content] = sizes.map(|size| u64::from(u32::from_le_bytes(size)));
            starts.push(next);
            next = (next.0 + compressed, next.1 + content);
        }
        file.rewind()?;
        let mut zstd = raw::Decoder::new()?;
        zstd.set_parameter(raw::DParameter::WindowLogMax(MAX_WINDOW_LOG))?;
        let zstd = zstd::stream::zio::Reader::new(file, zstd);
        // All frames but the last have the same size of content.
        let full = starts.get(1).map_or(0, |(_, start)| *start);
        let is_even = (0_u64..)
            .zip(&starts)
            .all(|(number, (_, start))| *start == number * full);
        Ok((is_even && next.0 == end - length).then_some(Self { zstd, starts, at: 0 }))
    }

    /// Moves forward to a position in the tar. Frames on the way are not read.
    pub(crate) fn skip_to(&mut self, position: u64) -> io::Result<()> {
        let begun = self.starts.partition_point(|(_, start)| *start <= position);
        if let Some(&(in_archive, in_tar)) = self.starts[..begun].last().filter(|(_, start)| *start > self.at) {
            self.zstd.reader_mut().seek(SeekFrom::Start(in_archive))?;
            self.zstd.operation_mut().reinit()?;
            self.at = in_tar;
        }
        let between = position.saturating_sub(self.at);
        io::copy(&mut self.take(between), &mut io::sink()).map(drop)
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.zstd.read(buffer).inspect(|count| self.at += *count as u64)
    }
}
