//! Chunks on their way out of a bucket, for restores and copies.
//!
//! A reader names the chunks that it needs next, and they are downloaded while it works, neighbours by one request. Replicas need the same
//! chunks, so the readers share what was downloaded last, and go in a [`SharedDownloads`].
//!
//! Verifications do not come by here. They ask the bucket each time.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kbo_core::manifest::Sha256;
use parking_lot::Mutex;

use super::output::is_usual;
use super::shared_downloads::{Member, SharedDownloads};
use crate::backend::{Backend, Kind};
use crate::budget::{Budget, Reservation};
use crate::format::{Blob, BlobKind};
use crate::repository::Repository;

/// What is in memory, with what is kept for readers that are behind: bytes, and ranges.
const KEPT: (usize, usize) = (24 << 20, 1024);
/// Of that, the bytes that are downloaded ahead, for all readers together.
const AHEAD: usize = 16 << 20;
/// Bytes by which a reader may be ahead of its replicas. Ranges are forgotten as a whole, so this is far less than what is kept.
const LEAD: usize = 1 << 20;
/// How long it waits for them at each chunk. That is less than any `limits.store_timeout_seconds`.
const WAIT: Duration = Duration::from_millis(800);
/// A node that takes longer for a chunk is busy with something else.
const PATIENCE: Duration = Duration::from_secs(5);
/// A reader asks for so many chunks at once, and is twice as many ahead at most.
const STEP: usize = 4;
/// Shorter ranges are left to the bucket's own read-ahead, which also finds the files that follow.
const SHORT: usize = 256 << 10;

/// What the readers of a repository share.
pub(crate) struct Downloads {
    state: Mutex<State>,
    /// For decrypted chunks, also those of a folder.
    budget: Budget,
    downloads: SharedDownloads,
}

impl Default for Downloads {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            budget: Budget::new(PATIENCE),
            downloads: SharedDownloads::new(LEAD, WAIT),
        }
    }
}

#[derive(Default)]
struct State {
    /// Oldest first.
    ranges: Vec<Arc<Range>>,
}

/// Chunks beside each other in a pack.
struct Range {
    pack: Sha256,
    from: usize,
    length: usize,
    /// `None` if the download has failed. Each reader then tries by itself, and learns why.
    content: OnceLock<Option<Vec<u8>>>,
}

impl Range {
    /// Where a chunk is in it.
    fn place(&self, pack: Sha256, blob: &Blob) -> Option<std::ops::Range<usize>> {
        let from = (blob.offset as usize).checked_sub(self.from)?;
        let end = from + blob.length as usize;
        (pack == self.pack && end <= self.length).then_some(from..end)
    }

    /// Downloads it, or waits for whoever does.
    fn content(&self, backend: &dyn Backend) -> Option<&[u8]> {
        let (name, from) = (self.pack.to_string(), self.from as u64);
        let download = || match self.length < SHORT {
            true => backend.read_at(Kind::Pack, &name, from, self.length).ok(),
            false => backend.read_only_at(Kind::Pack, &name, from, self.length).ok(),
        };
        self.content.get_or_init(download).as_deref()
    }
}

impl State {
    fn find(&self, (pack, blob): &(Sha256, Blob)) -> Option<Arc<Range>> {
        self.ranges
            .iter()
            .rfind(|range| range.place(*pack, blob).is_some())
            .cloned()
    }

    /// How many of these chunks a reader may wait for.
    fn room_for(&self, chunks: &[Option<(Sha256, Blob)>]) -> usize {
        let awaited = self.ranges.iter().filter(|range| is_awaited(range));
        let mut bytes: usize = awaited.map(|range| range.length).sum();
        let mut fits = |chunk: &(Sha256, Blob)| {
            let mut awaited = self.ranges.iter().filter(|range| is_awaited(range));
            if awaited.any(|range| range.place(chunk.0, &chunk.1).is_some()) {
                return true;
            }
            bytes += chunk.1.length as usize;
            bytes <= if self.find(chunk).is_some() { KEPT.0 } else { AHEAD }
        };
        chunks
            .iter()
            .take_while(|chunk| chunk.as_ref().is_none_or(&mut fits))
            .count()
    }

    /// Adds ranges for those of the chunks that are in none yet, and returns them.
    fn add(&mut self, chunks: impl Iterator<Item = (Sha256, Blob)>) -> Vec<Arc<Range>> {
        let mut lacking: Vec<_> = chunks.filter(|chunk| self.find(chunk).is_none()).collect();
        lacking.sort_by_key(|(pack, blob)| (*pack, blob.offset));
        lacking.dedup();
        let neighbours = lacking.chunk_by(|(pack, blob), (other, next)| {
            pack == other && blob.offset.checked_add(blob.length) == Some(next.offset)
        });
        let range = |chunks: &[(Sha256, Blob)]| Range {
            pack: chunks[0].0,
            from: chunks[0].1.offset as usize,
            length: chunks.iter().map(|(_, blob)| blob.length as usize).sum(),
            content: OnceLock::new(),
        };
        let new: Vec<Arc<Range>> = neighbours.map(range).map(Arc::new).collect();
        self.ranges.extend(new.iter().cloned());
        new
    }

    /// Forgets the oldest ranges that no reader waits for.
    fn trim(&mut self) {
        let mut bytes: usize = self.ranges.iter().map(|range| range.length).sum();
        while (bytes > KEPT.0 || self.ranges.len() > KEPT.1)
            && let Some(oldest) = self.ranges.iter().position(|range| !is_awaited(range))
        {
            bytes -= self.ranges.remove(oldest).length;
        }
    }
}

fn is_awaited(range: &Arc<Range>) -> bool {
    Arc::strong_count(range) > 1
}

/// A chunk in a range.
struct Expected {
    blob: Blob,
    range: Arc<Range>,
}

/// One reader of chunks.
pub(crate) struct Reader<'a> {
    repository: &'a Repository,
    /// An entry for each of its next chunks; `None` for one that is not downloaded this way.
    expected: VecDeque<Option<Expected>>,
    /// For the chunk that it has read last.
    reservation: Option<Reservation<'a>>,
    member: Member<'a>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        let expected = VecDeque::new();
        Self {
            repository,
            expected,
            reservation: None,
            member: repository.downloads.downloads.join(),
        }
    }

    /// These chunks are read next, in this order. It is told before each of them.
    pub(crate) fn expect(&mut self, coming: &[Sha256]) {
        self.download(coming, 0);
    }

    fn place(&self, id: Sha256) -> Option<(Sha256, Blob)> {
        let index = self.repository.index();
        let found = index.find(BlobKind::Data, id).find(|(_, blob)| is_usual(blob));
        found.map(|(pack, blob)| (pack.id, blob))
    }

    /// Begins to download as many chunks as there is room for, and `least` in any case.
    fn download(&mut self, coming: &[Sha256], least: usize) {
        let (repository, known) = (self.repository, self.expected.len());
        if repository.backend().is_near() || known > STEP {
            return;
        }
        let mut places: Vec<_> = coming
            .iter()
            .take(2 * STEP)
            .skip(known)
            .map(|id| self.place(*id))
            .collect();
        let mut state = repository.downloads.state.lock();
        places.truncate(state.room_for(&places).max(least));
        let new = state.add(places.iter().flatten().copied());
        self.expected.extend(places.into_iter().map(|place| {
            let (place, range) = place.and_then(|place| Some((place, state.find(&place)?)))?;
            Some(Expected { blob: place.1, range })
        }));
        state.trim();
        for range in new.into_iter().filter(|range| range.length >= SHORT) {
            let backend = Arc::clone(repository.backend());
            let thread = std::thread::Builder::new().name("kbo-repository-download".to_owned());
            // Without a thread, the reader downloads it when it gets there.
            let _ = thread.spawn(move || range.content(&*backend).is_some());
        }
    }

    /// Gives up the memory for the chunk that it has read last.
    pub(crate) fn release(&mut self) {
        self.reservation = None;
    }

    /// Waits for the memory for the next chunk, and returns it as it is stored, decrypted. `None` if it is in a folder, or has not
    /// arrived whole: the caller reads it then.
    pub(crate) fn next(&mut self, id: Sha256) -> Option<(Blob, Vec<u8>)> {
        self.release();
        let length = self.place(id).map_or(0, |(_, blob)| blob.length as usize);
        if !self.repository.backend().is_near() {
            self.member.advance(id, length);
        }
        self.reservation = self.repository.downloads.budget.reserve(length);
        self.download(&[id], 1);
        let Expected { blob, range } = self.expected.pop_front()?.filter(|next| next.blob.id == id)?;
        let sealed = range.content(&**self.repository.backend())?;
        let sealed = sealed.get(range.place(range.pack, &blob)?)?;
        Some((blob, self.repository.key().open(sealed).ok()??))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixteen_readers_share_the_room_for_downloads_and_keep_what_they_wait_for() {
        let chunk = |pack: u8| {
            let id = Sha256([pack; 32]);
            (
                id,
                Blob {
                    id,
                    kind: BlobKind::Data,
                    offset: 0,
                    length: 2 << 20,
                    uncompressed_length: None,
                },
            )
        };
        let bytes = |state: &State| state.ranges.iter().map(|range| range.length).sum::<usize>();
        let (mut state, mut awaited) = (State::default(), vec![]);
        for reader in 0..16 {
            let coming: Vec<_> = (0..8).map(|at| Some(chunk(reader * 8 + at))).collect();
            let room = state.room_for(&coming);
            awaited.extend(state.add(coming.into_iter().take(room).flatten()));
        }
        assert_eq!(bytes(&state), AHEAD);
        assert_eq!(state.room_for(&[Some(chunk(0))]), 1, "a replica joins a download");
        state.add((128..=255).map(chunk));
        state.trim();
        assert_eq!(bytes(&state), KEPT.0);
        assert!(awaited.iter().all(is_awaited));
    }
}
