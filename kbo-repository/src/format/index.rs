//! The location of every blob. The whole index is kept in memory, sorted by id: 56 bytes per blob.

use std::collections::{HashMap, HashSet};

use kbo_core::manifest::Sha256;

use super::pack;
use crate::format::{Blob, BlobKind, Pack};

/// A blob with the number of its pack.
#[derive(Debug, Clone, Copy)]
struct Located {
    blob: Blob,
    pack: u32,
}

/// A pack listed in the index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Known {
    pub(crate) id: Sha256,
    /// The size that its file must have.
    pub(crate) size: u64,
}

/// The combined index of the repository.
#[derive(Default)]
pub(crate) struct Index {
    packs: Vec<Known>,
    numbers: HashMap<Sha256, u32>,
    /// Sorted by id. A blob that is in several packs has several entries.
    blobs: Vec<Located>,
    /// The index files that have been read.
    pub(crate) files: HashSet<Sha256>,
    /// Whether one of them is damaged.
    pub(crate) is_damaged: bool,
}

impl Index {
    /// Adds the content of an index file. Call [`Index::sort`] afterwards.
    pub(crate) fn add(&mut self, file: Sha256, packs: Vec<Pack>) {
        self.files.insert(file);
        for pack in packs {
            let known = Known {
                id: pack.id,
                size: pack::size(&pack),
            };
            if let Some(number) = self.number(known) {
                let located = |blob| Located { blob, pack: number };
                self.blobs.extend(pack.blobs.into_iter().map(located));
            }
        }
    }

    /// Adds what another part of the index names. [`Index::sort`] is to follow.
    pub(crate) fn join(&mut self, more: Self) {
        let numbers: Vec<Option<u32>> = more.packs.into_iter().map(|pack| self.number(pack)).collect();
        let located = |located: Located| {
            let pack = numbers[located.pack as usize]?;
            Some(Located { pack, ..located })
        };
        self.blobs.extend(more.blobs.into_iter().filter_map(located));
        self.files.extend(more.files);
        self.is_damaged |= more.is_damaged;
    }

    /// The number of a new pack; none for a known one. After a prune that was cut short, two files name the same pack.
    fn number(&mut self, pack: Known) -> Option<u32> {
        let number = u32::try_from(self.packs.len()).ok()?;
        if self.numbers.contains_key(&pack.id) {
            return None;
        }
        self.numbers.insert(pack.id, number);
        self.packs.push(pack);
        Some(number)
    }

    /// Sorts the blobs in their place: a second list of them would take as much memory again.
    pub(crate) fn sort(&mut self) {
        self.blobs.sort_unstable_by_key(|located| located.blob.id);
    }

    /// Finds the packs that contain a blob, with its location in each.
    pub(crate) fn find(&self, kind: BlobKind, id: Sha256) -> impl Iterator<Item = (Known, Blob)> {
        let from = self.blobs.partition_point(|located| located.blob.id < id);
        let same = self.blobs[from..]
            .iter()
            .take_while(move |located| located.blob.id == id);
        let of_kind = same.filter(move |located| located.blob.kind == kind);
        of_kind.map(|located| (self.packs[located.pack as usize], located.blob))
    }

    pub(crate) fn packs(&self) -> &[Known] {
        &self.packs
    }

    pub(crate) fn has_pack(&self, pack: Sha256) -> bool {
        self.numbers.contains_key(&pack)
    }

    /// Every blob with its pack.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = (Sha256, &Blob)> {
        self.blobs
            .iter()
            .map(|located| (self.packs[located.pack as usize].id, &located.blob))
    }
}
