//! The agent's program on its way into a container.

use std::fs::File;
use std::io::{self, Read};

use bytes::Bytes;
use futures_util::stream::{self, Stream};

use super::helper::PROGRAM;
use crate::binary::AgentBinary;

/// The program as a tar stream that extracts to `/kbo-agent`. It is read while it is sent, since it has tens of MB and
/// every node needs one.
pub(super) fn archive(binary: &AgentBinary) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
    let mut header = tar::Header::new_ustar();
    header.set_path(PROGRAM)?;
    header.set_size(binary.size);
    header.set_mode(0o755);
    header.set_cksum();
    // Pad to a multiple of 512 bytes, followed by two empty blocks.
    let padding = (512 - binary.size % 512) % 512 + 1024;
    let chunks = std::iter::once(Ok(Bytes::copy_from_slice(header.as_bytes())))
        .chain(Chunks {
            file: binary.reader()?,
            left: binary.size,
        })
        .chain(std::iter::once(Ok(Bytes::from(vec![
            0;
            usize::try_from(padding)
                .unwrap_or(1024)
        ]))));
    Ok(stream::iter(chunks))
}

/// Reads a file of known size in chunks.
struct Chunks {
    file: File,
    left: u64,
}

impl Iterator for Chunks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        let mut buffer = vec![0; usize::try_from(self.left).unwrap_or(usize::MAX).min(256 * 1024)];
        if let Err(error) = self.file.read_exact(&mut buffer) {
            self.left = 0;
            return Some(Err(error));
        }
        self.left -= buffer.len() as u64;
        Some(Ok(buffer.into()))
    }
}
