//! Chunks on their way out of a bucket, for restores and copies.
//!
//! A reader names the chunks that it needs next, and they are downloaded while it works, neighbours by one request. Replicas need the same
//! chunks at about the same time, so the readers share what was downloaded last. If the bucket is the slowest part, that keeps them
//! together: whoever is ahead waits for the bucket, and the others catch up.
//!
//! Verifications do not come by here. They ask the bucket each time.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use kbo_core::manifest::Sha256;

use crate::backend::{Backend, Kind};
use crate::format::{Blob, BlobKind};
use crate::output::is_usual;
use crate::repository::Repository;

/// What is kept for readers that are behind: bytes, and ranges.
const KEPT: (usize, usize) = (64 << 20, 1024);
/// A reader asks for so many chunks at once, and is twice as many ahead at most.
const STEP: usize = 4;
/// Shorter ranges are left to the bucket's own read-ahead, which also finds the files that follow.
const SHORT: usize = 256 << 10;

/// What the readers of a repository share.
#[derive(Default)]
pub(crate) struct Downloads(Mutex<State>);

#[derive(Default)]
struct State {
    /// Those that are kept, and those that a reader still waits for.
    all: Vec<Weak<Range>>,
    kept: VecDeque<Arc<Range>>,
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
        let mut newest_first = self.all.iter().rev().filter_map(Weak::upgrade);
        newest_first.find(|range| range.place(*pack, blob).is_some())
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
        self.all.extend(new.iter().map(Arc::downgrade));
        self.kept.extend(new.iter().cloned());
        new
    }

    /// Forgets the oldest ranges. Those that a reader waits for stay with it.
    fn trim(&mut self) {
        let mut bytes: usize = self.kept.iter().map(|range| range.length).sum();
        while bytes > KEPT.0 || self.kept.len() > KEPT.1 {
            bytes -= self.kept.pop_front().map_or(bytes, |range| range.length);
        }
        self.all.retain(|range| range.strong_count() > 0);
    }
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
}

impl<'a> Reader<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        let expected = VecDeque::new();
        Self { repository, expected }
    }

    /// These chunks are read next, in this order. It is told before each of them.
    pub(crate) fn expect(&mut self, coming: &[Sha256]) {
        let (repository, known) = (self.repository, self.expected.len());
        if repository.backend().is_near() || known > STEP {
            return;
        }
        let place = |id: &Sha256| {
            let index = repository.index();
            let found = index.find(BlobKind::Data, *id).find(|(_, blob)| is_usual(blob));
            found.map(|(pack, blob)| (pack.id, blob))
        };
        let places: Vec<_> = coming.iter().take(2 * STEP).skip(known).map(place).collect();
        let mut state = repository.downloads.0.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// The next chunk as it is stored, decrypted. `None` if it was not expected, or has not arrived whole.
    pub(crate) fn next(&mut self, id: Sha256) -> Option<(Blob, Vec<u8>)> {
        let Expected { blob, range } = self.expected.pop_front()?.filter(|next| next.blob.id == id)?;
        let sealed = range.content(&**self.repository.backend())?;
        let sealed = sealed.get(range.place(range.pack, &blob)?)?;
        Some((blob, self.repository.key().open(sealed).ok()??))
    }
}
