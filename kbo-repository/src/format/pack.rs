//! Packs: a sequence of sealed blobs, followed by a sealed header that lists them.

use kbo_core::flaw::Defect;
use kbo_core::manifest::Sha256;
use kbo_disk::hash::{Hasher, Pieces, with_spare_lane};

use super::crypto::{Key, OVERHEAD};
use crate::error::Error;
use crate::format::{Blob, BlobKind, Pack};

/// Bytes of the blobs in a pack, unless a single one has more.
pub(crate) const FULL: usize = 16 << 20;

/// Room for a pack that is being filled. The allocator takes so much from the system, and returns it at once. What is smaller it would keep
/// for each thread that has ever filled a pack. Pages that are not written take no memory.
const ROOM: usize = 33 << 20;

/// Size of a header entry, for compressed and for uncompressed blobs.
const COMPRESSED: usize = 1 + 4 + 4 + 32;
const STORED: usize = 1 + 4 + 32;

/// The header, before it is sealed.
pub fn list(blobs: &[Blob]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(blobs.len() * COMPRESSED);
    for blob in blobs {
        let kind = match (blob.kind, blob.uncompressed_length) {
            (BlobKind::Data, None) => 0,
            (BlobKind::Tree, None) => 1,
            (BlobKind::Data, Some(_)) => 2,
            (BlobKind::Tree, Some(_)) => 3,
        };
        bytes.push(kind);
        bytes.extend(blob.length.to_le_bytes());
        bytes.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        bytes.extend(blob.id.0);
    }
    bytes
}

/// Parses a header; `None` if it is invalid.
pub fn parse(mut bytes: &[u8]) -> Option<Vec<Blob>> {
    let (mut blobs, mut offset) = (vec![], 0_u32);
    while let Some((&kind, rest)) = bytes.split_first() {
        let number = |bytes: &[u8]| Some(u32::from_le_bytes(bytes.get(..4)?.try_into().ok()?));
        let length = number(rest)?;
        let (kind, uncompressed_length, entry) = match kind {
            0 => (BlobKind::Data, None, STORED),
            1 => (BlobKind::Tree, None, STORED),
            2 => (BlobKind::Data, Some(number(rest.get(4..)?)?), COMPRESSED),
            3 => (BlobKind::Tree, Some(number(rest.get(4..)?)?), COMPRESSED),
            _ => return None,
        };
        let id = Sha256(bytes.get(entry - 32..entry)?.try_into().ok()?);
        blobs.push(Blob {
            id,
            kind,
            offset,
            length,
            uncompressed_length,
        });
        offset = offset.checked_add(length)?;
        bytes = &bytes[entry..];
    }
    Some(blobs)
}

/// The size of a pack's file.
pub(crate) fn size(pack: &Pack) -> u64 {
    let entry = |blob: &Blob| match blob.uncompressed_length {
        Some(_) => COMPRESSED as u64,
        None => STORED as u64,
    };
    let blobs: u64 = pack.blobs.iter().map(|blob| u64::from(blob.length) + entry(blob)).sum();
    blobs + OVERHEAD as u64 + 4
}

/// A pack that is being filled.
#[derive(Default)]
pub(crate) struct Packing {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
    /// Has the first `hashed` of the bytes.
    hasher: Hasher,
    hashed: usize,
}

impl Packing {
    /// An empty one, in the memory of an earlier one.
    pub(crate) fn within(mut bytes: Vec<u8>) -> Self {
        bytes.clear();
        Self {
            bytes,
            ..Self::default()
        }
    }

    /// Adds pieces to other hashes, and advances the pack's own in a lane that they leave empty.
    pub(crate) fn hash_beside(&mut self, pieces: Pieces<'_>) {
        self.hashed += with_spare_lane(pieces, &mut self.hasher, &self.bytes[self.hashed..]);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.blobs.is_empty()
    }

    /// Whether a frame of this length belongs into this pack, and not into the next one.
    pub(crate) fn has_room(&self, frame: usize, full: usize) -> bool {
        self.is_empty() || self.bytes.len() + frame + OVERHEAD <= full
    }

    /// Seals a blob that is already compressed, and adds it. `raw` is the length of its content.
    pub(crate) fn add(
        &mut self,
        key: &Key,
        (kind, id): (BlobKind, Sha256),
        raw: usize,
        frame: &[u8],
    ) -> Result<(), Error> {
        let small = |number: usize| u32::try_from(number).map_err(|_| Error::damaged("a chunk", "it is too long"));
        let blob = Blob {
            id,
            kind,
            offset: small(self.bytes.len())?,
            length: small(frame.len() + OVERHEAD)?,
            uncompressed_length: Some(small(raw)?),
        };
        self.bytes.reserve_exact(ROOM.saturating_sub(self.bytes.len()));
        key.seal_onto(frame, &mut self.bytes)?;
        self.blobs.push(blob);
        Ok(())
    }

    /// Returns the complete file with its index entry.
    pub(crate) fn finish(mut self, key: &Key) -> Result<(Pack, Vec<u8>), Error> {
        let list = key.seal(&list(&self.blobs))?;
        self.bytes.extend_from_slice(&list);
        let length = u32::try_from(list.len()).map_err(|_| Error::damaged("a pack", "it has too many chunks"))?;
        self.bytes.extend(length.to_le_bytes());
        self.hasher.update(&self.bytes[self.hashed..]);
        let pack = Pack {
            id: Sha256(self.hasher.finish()),
            blobs: self.blobs,
        };
        Ok((pack, self.bytes))
    }
}

/// Reads the header at the end of a pack.
pub(crate) fn contents(file: &[u8], key: &Key) -> Result<Vec<Blob>, Defect> {
    let listed = file.split_last_chunk::<4>().and_then(|(rest, length)| {
        let length = u32::from_le_bytes(*length) as usize;
        rest.len().checked_sub(length).map(|at| &rest[at..])
    });
    let sealed = listed.ok_or("it is cut short")?;
    let list = key.open(sealed).map_err(|error| error.to_string())?;
    let list = list.ok_or("the list of its chunks is damaged")?;
    parse(&list).ok_or_else(|| "the list of its chunks cannot be read".into())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_list_is_read_as_it_was_written(
            entries in vec((any::<bool>(), 0_u32..1 << 20, any::<Option<u32>>(), any::<[u8; 32]>()), 0..20),
            noise in vec(any::<u8>(), 0..200),
        ) {
            let mut offset = 0;
            let blob = |(is_tree, length, uncompressed_length, id): &(bool, u32, Option<u32>, [u8; 32])| {
                let begins = offset;
                offset += length;
                Blob {
                    id: Sha256(*id),
                    kind: if *is_tree { BlobKind::Tree } else { BlobKind::Data },
                    offset: begins,
                    length: *length,
                    uncompressed_length: *uncompressed_length,
                }
            };
            let blobs: Vec<Blob> = entries.iter().map(blob).collect();
            let written = list(&blobs);
            prop_assert_eq!(parse(&written), Some(blobs));
            prop_assert!(written.is_empty() || parse(&written[..written.len() - 1]).is_none());
            let _ = parse(&noise);
        }
    }
}
