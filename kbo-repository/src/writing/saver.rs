//! Saves blobs, each only once. Several archives fill the same packs at the same time.
//!
//! A pack has 16 MiB in a folder and 8 MiB in a bucket, or 4 MiB if more than six nodes send data at once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kbo_archive::format::chunked::{Chunk, check_each};
use kbo_core::manifest::Sha256;
use kbo_disk::Error as ArchiveError;
use kbo_disk::hash::Hasher;
use parking_lot::{Mutex, MutexGuard};

use super::intake::Queue;
use super::uploads::Uploads;
use crate::budget::Budget;
use crate::dataset::passed;
use crate::error::Error;
use crate::format::crypto::hash;
use crate::format::pack::Packing;
use crate::format::{BlobKind, Pack, pack};
use crate::repository::{Repository, compressed};
use crate::upkeep::losses::Lost;

/// Number of packs per index file.
const INDEXED: usize = 64;
/// More archives at the same time need most of the packs' memory for themselves.
const FEW: usize = 6;
/// So long may a chunk wait for a slow bucket before more are taken from the nodes.
const PATIENCE: Duration = Duration::from_secs(30);

/// Saves the blobs of one backup.
pub(crate) struct Saver {
    pub(crate) repository: Arc<Repository>,
    /// Indexed packs that are missing, damaged or out of reach. Their blobs are saved again.
    lost: Lost,
    pub(crate) budget: Budget,
    pub(crate) queue: Queue,
    /// The most archives that have arrived at the same time.
    archives: AtomicUsize,
    uploads: Uploads,
    /// The packs that are being filled.
    data: Mutex<Packing>,
    trees: Mutex<Packing>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Blobs that are on their way into the index: the first who comes saves them. For those that a node has still to send, the name of
    /// the archive that they are part of.
    claimed: HashMap<(BlobKind, Sha256), Option<Arc<str>>>,
    /// Packs that are not indexed yet.
    written: Vec<Pack>,
    /// Total size of the packs written, in bytes.
    added: u64,
}

impl Saver {
    pub(crate) fn new(repository: Arc<Repository>, lost: Lost) -> Self {
        Self {
            repository,
            lost,
            budget: Budget::new(PATIENCE),
            queue: Queue::default(),
            archives: AtomicUsize::new(0),
            uploads: Uploads::default(),
            data: Mutex::default(),
            trees: Mutex::default(),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // If a thread has panicked, its archive is incomplete and the backup is not committed.
        self.state.lock()
    }

    fn packing(&self, kind: BlobKind) -> MutexGuard<'_, Packing> {
        let packing = match kind {
            BlobKind::Data => &self.data,
            BlobKind::Tree => &self.trees,
        };
        packing.lock()
    }

    /// Whether an intact pack already contains the blob.
    pub(crate) fn has(&self, kind: BlobKind, id: Sha256) -> bool {
        let index = self.repository.index();
        index.find(kind, id).any(|(pack, _)| !self.lost.contains_key(&pack.id))
    }

    /// Whether the content of a blob, now that it is here, is to be saved.
    fn takes(&self, kind: BlobKind, id: Sha256) -> bool {
        match self.state().claimed.entry((kind, id)) {
            Entry::Occupied(mut claim) => claim.get_mut().take().is_some(),
            Entry::Vacant(_) if self.has(kind, id) => false,
            Entry::Vacant(claim) => {
                claim.insert(None);
                true
            }
        }
    }

    /// Saves a blob unless the repository already has it. Returns its id.
    pub(crate) fn save(&self, kind: BlobKind, content: &[u8]) -> Result<Sha256, Error> {
        let id = hash(content);
        if self.takes(kind, id) {
            self.pack(kind, id, content.len(), &compressed(content)?)?;
        }
        Ok(id)
    }

    /// A node offers chunks of an archive. Returns for each whether it has to send it. From now on, other nodes are told that the chunk is
    /// there: their backup is the same, and is only committed with this archive.
    pub(crate) fn offered(&self, archive: &Arc<str>, chunks: &[Sha256]) -> Vec<bool> {
        let mut state = self.state();
        let is_wanted = |id: &Sha256| match state.claimed.entry((BlobKind::Data, *id)) {
            Entry::Occupied(_) => false,
            Entry::Vacant(_) if self.has(BlobKind::Data, *id) => false,
            Entry::Vacant(claim) => {
                claim.insert(Some(Arc::clone(archive)));
                true
            }
        };
        chunks.iter().map(is_wanted).collect()
    }

    /// Compares frames with the names of their chunks.
    pub(crate) fn check(&self, frames: &[(Chunk, &[u8])]) -> Vec<Result<(), ArchiveError>> {
        check_each(frames, |pieces| match self.data.try_lock() {
            Some(mut packing) => packing.hash_beside(pieces),
            None => Hasher::update_each(pieces),
        })
    }

    /// Saves a chunk that has passed [`Self::check`].
    pub(crate) fn save_checked(&self, chunk: Chunk, frame: &[u8]) -> Result<(), ArchiveError> {
        match self.takes(BlobKind::Data, chunk.id) {
            true => self
                .pack(BlobKind::Data, chunk.id, chunk.length as usize, frame)
                .map_err(passed),
            false => Ok(()),
        }
    }

    /// Whether a chunk is in the repository, or on its way there.
    pub(crate) fn knows(&self, chunk: Chunk) -> bool {
        if self.state().claimed.contains_key(&(BlobKind::Data, chunk.id)) {
            return true;
        }
        let index = self.repository.index();
        let mut found = index.find(BlobKind::Data, chunk.id);
        found.any(|(pack, blob)| {
            let has_length = blob.uncompressed_length.is_none_or(|length| length == chunk.length);
            has_length && !self.lost.contains_key(&pack.id)
        })
    }

    /// A chunk that a node has offered for an archive and not sent.
    pub(crate) fn awaited(&self, archive: &Arc<str>) -> Option<Sha256> {
        let state = self.state();
        let mut claims = state.claimed.iter();
        claims.find_map(|((_, id), from)| (from.as_ref() == Some(archive)).then_some(*id))
    }

    /// So many archives are arriving now.
    pub(crate) fn expect_archives(&self, count: usize) {
        self.archives.fetch_max(count, Ordering::Relaxed);
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.archives.load(Ordering::Relaxed) > FEW
    }

    /// Half for a bucket, where five packs are in memory instead of two.
    fn pack_size(&self) -> usize {
        let size = if self.repository.backend().is_near() {
            pack::FULL
        } else {
            pack::FULL / 2
        };
        if self.is_crowded() { pack::FULL / 4 } else { size }
    }

    /// Puts a compressed blob into a pack.
    fn pack(&self, kind: BlobKind, id: Sha256, length: usize, frame: &[u8]) -> Result<(), Error> {
        loop {
            let mut packing = self.packing(kind);
            if packing.has_room(frame.len(), self.pack_size()) {
                return packing.add(self.repository.key(), (kind, id), length, frame);
            }
            self.write(packing)?;
        }
    }

    /// Writes a pack. Offers are answered meanwhile.
    fn write(&self, packing: MutexGuard<'_, Packing>) -> Result<(), Error> {
        let durable = self.uploads.add(&self.repository, packing)?;
        durable.map_or(Ok(()), |pack| self.note(pack))
    }

    /// Notes a pack that is durable, and writes an index file once there are enough.
    fn note(&self, pack: Pack) -> Result<(), Error> {
        let indexed = {
            let mut state = self.state();
            state.added += pack::size(&pack);
            state.written.push(pack);
            (state.written.len() >= INDEXED).then(|| std::mem::take(&mut state.written))
        };
        match indexed {
            Some(packs) => self.index(packs),
            None => Ok(()),
        }
    }

    /// Writes a file of the index. What is in it needs no claim any more.
    fn index(&self, packs: Vec<Pack>) -> Result<(), Error> {
        let blobs = packs.iter().flat_map(|pack| &pack.blobs);
        let blobs: Vec<_> = blobs.map(|blob| (blob.kind, blob.id)).collect();
        self.repository.save_index(packs)?;
        let mut state = self.state();
        for blob in &blobs {
            state.claimed.remove(blob);
        }
        Ok(())
    }

    /// Indexes the packs that are durable. Without that nobody uses them, and a prune leaves them for a day.
    pub(crate) fn index_written(&self) -> Result<(), Error> {
        // A bucket that does not answer may be why the backup ends. A pack that has failed is no reason to lose the others.
        if self.repository.backend().is_near()
            && let Ok(Some(pack)) = self.uploads.next(&self.repository)
        {
            self.note(pack)?;
        }
        let packs = std::mem::take(&mut self.state().written);
        if packs.is_empty() { Ok(()) } else { self.index(packs) }
    }

    /// Writes what is left, so that everything is durable and indexed. Returns the total number of bytes added.
    pub(crate) fn flush(&self) -> Result<u64, Error> {
        for kind in [BlobKind::Data, BlobKind::Tree] {
            let packing = self.packing(kind);
            if !packing.is_empty() {
                self.write(packing)?;
            }
        }
        while let Some(pack) = self.uploads.next(&self.repository)? {
            self.note(pack)?;
        }
        self.index_written()?;
        let state = self.state();
        let mut claims = state.claimed.iter();
        // An archive ends with a look at what it has offered. What a node offers after that would be missing from the others' archives.
        match claims.find_map(|((_, id), from)| Some((id, from.as_ref()?))) {
            Some((id, archive)) => {
                let why = format!("the node has offered chunk {id} and not sent it");
                Err(Error::damaged(format!("archive {archive}"), why))
            }
            None => Ok(state.added),
        }
    }
}

#[cfg(test)]
mod tests {
    use kbo_core::secret::Secret;

    use super::*;
    use crate::backend::Directory;

    #[test]
    fn a_backup_is_refused_if_a_chunk_was_offered_and_never_sent() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path().join("repository"));
        directory.create().unwrap();
        let repository = Repository::init(Arc::new(directory), &Secret::new("a")).unwrap();
        let saver = Saver::new(Arc::new(repository), Lost::new());
        let archive: Arc<str> = "b1.data.tar.zst".into();
        assert_eq!(saver.offered(&archive, &[hash(b"records")]), [true]);
        let refused = saver.flush().unwrap_err().to_string();
        assert!(refused.contains(&*archive) && refused.contains("not sent"), "{refused}");
        saver.save(BlobKind::Data, b"records").unwrap();
        saver.flush().unwrap();
    }
}
