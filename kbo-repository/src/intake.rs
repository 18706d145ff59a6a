//! Chunks between their arrival and their pack. The content of each is hashed here, so no node can replace what others use.
//!
//! They wait until there are enough to fill the lanes of the hash. All archives of a backup share that queue, so its memory does not grow
//! with their number. The thread that fills it checks all that is in it, and tells each archive of its own failures.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kbo_archive::Error as ArchiveError;
use kbo_archive::disk::hash::portion;
use kbo_archive::format::chunked::{Chunk, is_common};

use crate::budget::Budget;
use crate::saver::Saver;

/// The queue is full with so many bytes of frames, or with so many chunks.
const MOST_BYTES: usize = 10 << 20;
const MOST_CHUNKS: usize = 256;

/// A chunk that is not saved, and why.
pub(crate) type Failure = (Chunk, ArchiveError);

struct Arrival {
    chunk: Chunk,
    frame: Bytes,
    failures: Sender<Failure>,
}

/// The chunks of a backup that nobody has checked yet.
pub(crate) struct Queue {
    waiting: Mutex<Vec<Arrival>>,
    /// Those that threads have taken. They wait for no node, so there is no reason to lose patience.
    taken: Budget,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            taken: Budget::new(Duration::MAX),
        }
    }
}

/// The way of one archive or copy into the queue.
pub(crate) struct Intake<'a> {
    saver: &'a Saver,
    failures: Sender<Failure>,
    failed: Receiver<Failure>,
}

fn frame_bytes(arrivals: &[Arrival]) -> usize {
    arrivals.iter().map(|one| one.frame.len()).sum()
}

impl<'a> Intake<'a> {
    pub(crate) fn new(saver: &'a Saver) -> Self {
        let (failures, failed) = channel();
        Self {
            saver,
            failures,
            failed,
        }
    }

    fn queue(&self) -> MutexGuard<'a, Vec<Arrival>> {
        self.saver.queue.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a chunk that was sent, or only named. Returns the failures so far, which may be of earlier chunks.
    pub(crate) fn add(&self, chunk: Chunk, frame: Bytes) -> impl Iterator<Item = Failure> {
        let refusal = if frame.is_empty() {
            (!self.saver.knows(chunk)).then_some("was not sent, and the repository has none of this hash and length")
        } else if is_common(&frame) {
            let (mut queue, failures) = (self.queue(), self.failures.clone());
            queue.push(Arrival { chunk, frame, failures });
            let content: usize = queue.iter().map(|one| one.chunk.length as usize).sum();
            if content >= portion() || frame_bytes(&queue) >= MOST_BYTES || queue.len() >= MOST_CHUNKS {
                self.empty(queue);
            }
            None
        } else {
            Some("is compressed in a way that not every program can read")
        };
        let refusal = refusal.map(|why| (chunk, ArchiveError::Damaged(format!("chunk {} {why}", chunk.id))));
        self.failed.try_iter().chain(refusal)
    }

    /// Returns the remaining failures. They end when all chunks of this intake are saved, also those that another thread has taken.
    pub(crate) fn finish(self) -> impl Iterator<Item = Failure> + use<> {
        self.empty(self.queue());
        self.failed.into_iter()
    }

    fn empty(&self, mut queue: MutexGuard<'_, Vec<Arrival>>) {
        let arrivals = std::mem::take(&mut *queue);
        let _memory = self.saver.budget.charge(frame_bytes(&arrivals));
        let _turn = self.saver.queue.taken.reserve(frame_bytes(&arrivals));
        drop(queue);
        let checked = self
            .saver
            .check(&Vec::from_iter(arrivals.iter().map(|one| (one.chunk, &one.frame[..]))));
        for (one, checked) in arrivals.into_iter().zip(checked) {
            if let Err(error) = checked.and_then(|()| self.saver.save_checked(one.chunk, &one.frame)) {
                // Its archive may have failed already.
                drop(one.failures.send((one.chunk, error)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kbo_core::secret::Secret;

    use super::*;
    use crate::backend::Directory;
    use crate::crypto::hash;
    use crate::format::BlobKind;
    use crate::losses::Lost;
    use crate::repository::{Repository, compressed};

    #[test]
    fn a_forged_chunk_fails_its_own_archive_whoever_checks_it() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path().join("repository"));
        directory.create().unwrap();
        let repository = Repository::init(Arc::new(directory), &Secret::new("a")).unwrap();
        let saver = Saver::new(Arc::new(repository), Lost::new());
        let ids = [b"forged", b"honest"].map(|content| hash(content));
        let [forger, honest] = ids.map(|id| {
            let (intake, frame) = (Intake::new(&saver), compressed(b"honest").unwrap());
            assert_eq!(intake.add(Chunk { id, length: 6 }, frame.into()).count(), 0);
            intake
        });
        assert_eq!([honest.finish().count(), forger.finish().count()], [0, 1]);
        saver.flush().unwrap();
        assert_eq!(ids.map(|id| saver.has(BlobKind::Data, id)), [false, true]);
    }
}
