//! zstd frames with uncompressed blocks.
//!
//! A repository compresses chunks itself, and has to return archives byte for byte. Compressed bytes depend on the version of
//! zstd, but these frames depend on their content alone. Every zstd can read them.

use std::io::{self, Read, Write};

/// Size of a block in bytes. Only the last one may be shorter.
pub const BLOCK: usize = 128 << 10;

/// Magic number, no flags, a window of 128 KiB (RFC 8878, 3.1.1).
pub(crate) const HEAD: [u8; 6] = [0x28, 0xB5, 0x2F, 0xFD, 0x00, 0x38];

/// The header of a block: the flag of the last one, its type (two bits, 0 for raw) and its size.
pub(crate) fn header(length: usize, is_last: bool) -> [u8; 3] {
    let [a, b, c, ..] = (length << 3 | usize::from(is_last)).to_le_bytes();
    [a, b, c]
}

/// Writes one frame.
pub struct Encoder<W: Write> {
    out: W,
    block: Vec<u8>,
}

impl<W: Write> Encoder<W> {
    pub(crate) fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&HEAD)?;
        Ok(Self {
            out,
            block: Vec::with_capacity(BLOCK),
        })
    }

    fn pass(&mut self, is_last: bool) -> io::Result<()> {
        self.out.write_all(&header(self.block.len(), is_last))?;
        self.out.write_all(&self.block)?;
        self.block.clear();
        Ok(())
    }

    /// Ends the frame. Returns the output, to which more may be written.
    pub(crate) fn end(&mut self) -> io::Result<&mut W> {
        self.pass(true)?;
        Ok(&mut self.out)
    }

    /// The output, without what is still to be written.
    pub(crate) fn get_mut(&mut self) -> &mut W {
        &mut self.out
    }

    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.end()?;
        Ok(self.out)
    }
}

/// Bytes of a frame with so many bytes of content.
pub(crate) fn length(content: u64) -> u64 {
    let blocks = content.div_ceil(BLOCK as u64).max(1);
    HEAD.len() as u64 + 3 * blocks + content
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A block is written when more data arrives, because only then it is known not to be the last one.
        if self.block.len() == BLOCK && !bytes.is_empty() {
            self.pass(false)?;
        }
        let taken = bytes.len().min(BLOCK - self.block.len());
        self.block.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a frame whose [`HEAD`] has already been read. Data after the frame stays in the source.
pub(crate) struct Decoder<'a> {
    source: &'a mut (dyn Read + Send),
    /// Bytes left in the current block.
    left: usize,
    has_begun: bool,
    is_last: bool,
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(source: &'a mut (dyn Read + Send)) -> Self {
        Self {
            source,
            left: 0,
            has_begun: false,
            is_last: false,
        }
    }

    /// Refuses frames that [`Encoder`] would write differently, because they could not be restored identically.
    fn block(&mut self) -> io::Result<()> {
        let mut header = [0; 4];
        self.source.read_exact(&mut header[..3])?;
        let header = u32::from_le_bytes(header);
        let length = (header >> 3) as usize;
        let is_last = header & 1 == 1;
        let fits = match is_last {
            true => length <= BLOCK && (length > 0 || !self.has_begun),
            false => length == BLOCK,
        };
        if header >> 1 & 3 != 0 || !fits {
            let why = "the archive is neither compressed nor plain as kbo writes it";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        (self.left, self.is_last, self.has_begun) = (length, is_last, true);
        Ok(())
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.left == 0 {
            if self.is_last {
                return Ok(0);
            }
            self.block()?;
        }
        let most = buffer.len().min(self.left);
        let count = self.source.read(&mut buffer[..most])?;
        if count == 0 && most > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(content: &[u8], pieces: usize) -> Vec<u8> {
        let mut encoder = Encoder::new(vec![]).unwrap();
        for piece in content.chunks(pieces) {
            encoder.write_all(piece).unwrap();
        }
        encoder.finish().unwrap()
    }

    #[test]
    fn every_zstd_reads_it_and_the_same_content_is_always_the_same_bytes() {
        for length in [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let bytes = packed(&content, 1 << 20);
            assert_eq!(bytes, packed(&content, 1000), "{length}");
            assert_eq!(bytes.len() as u64, super::length(length as u64));
            assert!(zstd::decode_all(&bytes[..]).unwrap() == content, "{length}");
            let followed = [&bytes[6..], b"more"].concat();
            let mut source = &followed[..];
            let mut read = vec![];
            Decoder::new(&mut source).read_to_end(&mut read).unwrap();
            assert!(read == content, "{length}");
            assert_eq!(source, b"more", "what follows stays");
        }
    }

    #[test]
    fn frames_that_would_not_be_written_so_are_refused() {
        let block = |length: usize, flags: u32| {
            let header = (u32::try_from(length).unwrap() << 3 | flags).to_le_bytes();
            [&header[..3], &vec![7; length]].concat()
        };
        let read = |frame: &[u8]| Decoder::new(&mut &*frame).read_to_end(&mut vec![]);
        assert!(read(&block(5, 1)).is_ok());
        for bad in [
            // Compressed, repeated, too short in the middle, empty at the end, truncated.
            block(5, 1 | 2 << 1),
            block(5, 1 | 1 << 1),
            [block(5, 0), block(5, 1)].concat(),
            [block(BLOCK, 0), block(0, 1)].concat(),
            block(5, 1)[..6].to_vec(),
            vec![],
        ] {
            assert!(read(&bad).is_err());
        }
    }
}
