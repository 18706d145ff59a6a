//! Decompresses the content of record batches, in all of Kafka's codecs.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use kbo_core::topics::Codec;
use lz4_flex::frame::FrameDecoder;
use twox_hash::XxHash32;

use super::segment::Keep;

/// Largest zstd window, as a power of two in bytes. Kafka's own producers use at most 27, at level 22.
const WINDOW_LOG: u32 = 27;

/// Opens compressed content for reading.
pub(super) fn open(codec: Codec, content: &[u8]) -> io::Result<Box<dyn BufRead + '_>> {
    Ok(match codec {
        Codec::None => Box::new(content),
        Codec::Gzip => Box::new(BufReader::new(MultiGzDecoder::new(content))),
        Codec::Snappy => Box::new(BufReader::new(Snappy::new(content))),
        Codec::Lz4 => Box::new(FrameDecoder::new(content)),
        Codec::Zstd => {
            let mut decoder = zstd::Decoder::with_buffer(content)?;
            decoder.window_log_max(WINDOW_LOG)?;
            Box::new(BufReader::new(decoder))
        }
    })
}

/// An LZ4 frame from a message of magic 0, with the right checksum in its header. Kafka computed it wrongly there (KAFKA-3160).
pub(super) fn mended_lz4(frame: &[u8]) -> Vec<u8> {
    let mut frame = frame.to_vec();
    if let [_, _, _, _, flags, block, checksum, ..] = &mut frame[..] {
        let [_, _, second, _] = XxHash32::oneshot(0, &[*flags, *block]).to_be_bytes();
        *checksum = second;
    }
    frame
}

/// Snappy as Kafka frames it: a header of 16 bytes, then blocks, each with its length. Some clients write one block without any of that.
struct Snappy<'a> {
    rest: &'a [u8],
    is_framed: bool,
    block: io::Cursor<Vec<u8>>,
}

/// What Kafka's framing begins with, and its length with two version numbers behind it.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER: usize = 16;

impl<'a> Snappy<'a> {
    fn new(content: &'a [u8]) -> Self {
        let is_framed = content.starts_with(SNAPPY_MAGIC) && content.len() >= SNAPPY_HEADER;
        Self {
            rest: if is_framed { &content[SNAPPY_HEADER..] } else { content },
            is_framed,
            block: io::Cursor::default(),
        }
    }

    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let damaged = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
        let mut length = self.rest.len();
        if self.is_framed {
            let (head, rest) = self
                .rest
                .split_first_chunk::<4>()
                .ok_or_else(|| damaged("a snappy block has no length"))?;
            (length, self.rest) = (u32::from_be_bytes(*head) as usize, rest);
        }
        let (block, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(|| damaged("a snappy block is truncated"))?;
        self.rest = rest;
        // Three bytes become 64 at most. The decoder would reserve whatever the block claims.
        let claimed = snap::raw::decompress_len(block).map_err(io::Error::other)?;
        if claimed > block.len().saturating_mul(22) {
            return Err(damaged("a snappy block claims more than it can hold"));
        }
        if claimed > Keep::MOST {
            return Err(damaged("a snappy block is larger than 256 MiB"));
        }
        snap::raw::Decoder::new()
            .decompress_vec(block)
            .map_err(io::Error::other)
    }
}

impl Read for Snappy<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.block.read(buffer)? {
                0 if !buffer.is_empty() && !self.rest.is_empty() => self.block = io::Cursor::new(self.next_block()?),
                count => return Ok(count),
            }
        }
    }
}
