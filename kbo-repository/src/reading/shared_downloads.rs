//! Keeps the readers of replicas so close together that one download serves them all.
//!
//! A reader *follows* another if that one has lately read the chunk at which it is. Whoever comes to a chunk first waits for its
//! followers, and follows nobody meanwhile. So no two wait for each other.
//! Where all nodes have the same partitions, the waits cost nothing: a restore takes as long as its slowest node in any case.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use kbo_core::manifest::Sha256;
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Chunks that are remembered of each reader. Whoever is further behind downloads for itself.
const TRAIL: usize = 512;
/// Chunks of its own during which a reader still follows: the segments of replicas end at different batches.
const DETOUR: usize = 4;
/// Smaller chunks are files that many partitions have alike, so they do not show where a reader is.
const SMALL: usize = 16 << 10;

pub(crate) struct SharedDownloads {
    /// Bytes by which a reader may be ahead of its followers.
    lead: u64,
    /// Nobody waits for a reader that has not moved for so long, nor longer at one chunk: a silent stream counts as hung.
    patience: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    arrivals: u64,
    readers: BTreeMap<u64, Progress>,
}

#[derive(Default)]
struct Progress {
    bytes: u64,
    /// The number of chunks in a row to which it has come first.
    detour: usize,
    /// Its last chunks, each with `bytes` after it.
    trail: VecDeque<(Sha256, u64)>,
    /// The readers that it follows, each with the place in their bytes at which it is, and since when.
    leaders: BTreeMap<u64, (u64, Instant)>,
}

/// A reader's place in the convoy, until it is dropped.
pub(crate) struct Member<'a> {
    downloads: &'a SharedDownloads,
    number: u64,
}

impl SharedDownloads {
    pub(crate) fn new(lead: usize, patience: Duration) -> Self {
        Self {
            lead: lead as u64,
            patience,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    pub(crate) fn join(&self) -> Member<'_> {
        let mut state = self.state();
        state.arrivals += 1;
        Member {
            downloads: self,
            number: state.arrivals,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Member<'_> {
    /// Goes on to a chunk of this length, once its followers are near.
    pub(crate) fn advance(&self, id: Sha256, length: usize) {
        if length < SMALL {
            return;
        }
        let mut state = self.downloads.state();
        let others = state.readers.iter().filter(|(number, _)| **number != self.number);
        let leaders = BTreeMap::from_iter(others.filter_map(|(number, other)| {
            let (_, place) = other.trail.iter().rfind(|(known, _)| *known == id)?;
            Some((*number, (*place, Instant::now())))
        }));
        let own = state.readers.entry(self.number).or_default();
        let (is_first, place) = (leaders.is_empty(), own.bytes);
        own.bytes += length as u64;
        own.detour = if is_first { own.detour + 1 } else { 0 };
        if !is_first || own.detour > DETOUR {
            own.leaders = leaders;
        }
        if own.trail.len() == TRAIL {
            own.trail.pop_front();
        }
        let reached = own.bytes;
        own.trail.push_back((id, reached));
        // A slow reader that came here first would learn only at its next chunk that it has been overtaken.
        for (number, other) in &mut state.readers {
            if *number != self.number && other.trail.back().is_some_and(|(last, _)| *last == id) {
                other.leaders.insert(self.number, (reached, Instant::now()));
            }
        }
        self.downloads.changed.notify_all();
        let begun = Instant::now();
        while is_first
            && let Some(time) = self.delay(&state, place)
            && let Some(left) = self.downloads.patience.checked_sub(begun.elapsed())
        {
            state.readers.entry(self.number).or_default().leaders.clear();
            self.downloads.changed.wait_for(&mut state, time.min(left));
        }
    }

    /// For how long it waits at this place if no follower moves.
    fn delay(&self, state: &State, place: u64) -> Option<Duration> {
        let followers = state
            .readers
            .values()
            .filter_map(|other| other.leaders.get(&self.number));
        followers
            .filter(|(theirs, _)| theirs + self.downloads.lead < place)
            .filter_map(|(_, since)| self.downloads.patience.checked_sub(since.elapsed()))
            .max()
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        self.downloads.state().readers.remove(&self.number);
        self.downloads.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOREVER: Duration = Duration::from_secs(3600);

    fn read(member: &Member<'_>, chunks: impl IntoIterator<Item = u8>) {
        for chunk in chunks {
            member.advance(Sha256([chunk; 32]), SMALL);
        }
    }

    #[test]
    fn a_reader_stays_near_its_follower_until_that_ends() {
        let downloads = SharedDownloads::new(2 * SMALL, FOREVER);
        let [first, second] = [downloads.join(), downloads.join()];
        read(&first, [0]);
        read(&second, [0]);
        let reached = || downloads.state().readers[&first.number].trail.len();
        std::thread::scope(|scope| {
            scope.spawn(|| read(&first, 1..200));
            for chunk in 1..100 {
                let allowed = usize::from(chunk) + 4;
                while reached() < allowed {
                    std::thread::yield_now();
                }
                assert_eq!(reached(), allowed);
                read(&second, [chunk]);
            }
            drop(second);
        });
    }

    #[test]
    fn a_reader_that_is_overtaken_follows_at_once() {
        let downloads = SharedDownloads::new(2 * SMALL, FOREVER);
        let [slow, fast] = [downloads.join(), downloads.join()];
        read(&slow, [0]);
        read(&fast, [0, 1]);
        assert!(fast.delay(&downloads.state(), u64::MAX).is_some());
    }

    #[test]
    fn nobody_waits_for_a_reader_that_stands_still_or_has_turned_off() {
        for (patience, chunks) in [
            (Duration::from_millis(1), &[0][..]),
            (FOREVER, &[0, 251, 252, 253, 254, 255]),
        ] {
            let downloads = SharedDownloads::new(SMALL, patience);
            let [first, second] = [downloads.join(), downloads.join()];
            read(&first, 0..9);
            read(&second, chunks.iter().copied());
            read(&first, 9..99);
            assert_eq!(first.delay(&downloads.state(), u64::MAX), None);
        }
    }
}
