//! Chunks between their arrival and their pack. The content of each is hashed here, so no node can replace what others use.
//!
//! They wait until there are enough to fill the lanes of the hash. All archives of a backup share that queue, so its memory does not grow
//! with their number. Whoever fills it starts a thread, which checks all that is in it while more arrives, and tells each archive
//! of its own failures.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Scope;
use std::time::Duration;

use bytes::Bytes;
use kbo_archive::format::chunked::{Chunk, is_common};
use kbo_disk::Error as ArchiveError;
use kbo_disk::hash::portion;
use parking_lot::{Mutex, MutexGuard};

use super::saver::Saver;
use crate::budget::Budget;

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

#[derive(Default)]
struct Waiting {
    arrivals: Vec<Arrival>,
    /// Closes when those before them are in their pack. A restore reads a bucket faster if the chunks keep their order.
    earlier: Option<Receiver<()>>,
}

/// The chunks of a backup that nobody has checked yet.
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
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
pub(crate) struct Intake<'a, 'e> {
    scope: &'a Scope<'a, 'e>,
    saver: &'a Saver,
    failures: Sender<Failure>,
    failed: Receiver<Failure>,
}

fn frame_bytes(arrivals: &[Arrival]) -> usize {
    arrivals.iter().map(|one| one.frame.len()).sum()
}

impl<'a, 'e> Intake<'a, 'e> {
    pub(crate) fn new(scope: &'a Scope<'a, 'e>, saver: &'a Saver) -> Self {
        let (failures, failed) = channel();
        Self {
            scope,
            saver,
            failures,
            failed,
        }
    }

    fn queue(&self) -> MutexGuard<'a, Waiting> {
        self.saver.queue.waiting.lock()
    }

    /// Takes a chunk that was sent, or only named. Returns the failures so far, which may be of earlier chunks.
    pub(crate) fn add(&self, chunk: Chunk, frame: Bytes) -> impl Iterator<Item = Failure> {
        let refusal = if frame.is_empty() {
            (!self.saver.knows(chunk)).then_some("was not sent, and the repository has none of this hash and length")
        } else if is_common(&frame) {
            let (mut queue, failures) = (self.queue(), self.failures.clone());
            let all = &mut queue.arrivals;
            all.push(Arrival { chunk, frame, failures });
            let content: usize = all.iter().map(|one| one.chunk.length as usize).sum();
            if content >= portion() || frame_bytes(all) >= MOST_BYTES || all.len() >= MOST_CHUNKS {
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

    fn empty(&self, mut queue: MutexGuard<'_, Waiting>) {
        let (saver, arrivals, (saving, saved)) = (self.saver, std::mem::take(&mut queue.arrivals), channel());
        let (bytes, earlier) = (frame_bytes(&arrivals), queue.earlier.replace(saved));
        // Many archives leave no memory for more to arrive meanwhile. The least count limits the threads, too.
        let memory = (
            saver.is_crowded().then(|| saver.budget.charge(bytes)),
            saver.queue.taken.reserve(bytes.max(MOST_BYTES / 4)),
        );
        drop(queue);
        self.scope.spawn(move || {
            let _until_saved = (memory, saving);
            let checked = saver.check(&Vec::from_iter(arrivals.iter().map(|one| (one.chunk, &one.frame[..]))));
            let _ = earlier.map(|earlier| earlier.recv());
            for (one, checked) in arrivals.into_iter().zip(checked) {
                if let Err(error) = checked.and_then(|()| saver.save_checked(one.chunk, &one.frame)) {
                    // Its archive may have failed already.
                    drop(one.failures.send((one.chunk, error)));
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kbo_core::secret::Secret;

    use super::*;
    use crate::backend::Directory;
    use crate::format::BlobKind;
    use crate::format::crypto::hash;
    use crate::repository::{Repository, compressed};
    use crate::upkeep::losses::Lost;

    #[test]
    fn a_forged_chunk_fails_its_own_archive_whoever_checks_it() {
        let temp = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp.path().join("repository"));
        directory.create().unwrap();
        let repository = Repository::init(Arc::new(directory), &Secret::new("a")).unwrap();
        let saver = Saver::new(Arc::new(repository), Lost::new());
        let ids = [b"forged", b"honest"].map(|content| hash(content));
        std::thread::scope(|scope| {
            let [forger, honest] = ids.map(|id| {
                let (intake, frame) = (Intake::new(scope, &saver), compressed(b"honest").unwrap());
                assert_eq!(intake.add(Chunk { id, length: 6 }, frame.into()).count(), 0);
                intake
            });
            assert_eq!([honest.finish().count(), forger.finish().count()], [0, 1]);
        });
        saver.flush().unwrap();
        assert_eq!(ids.map(|id| saver.has(BlobKind::Data, id)), [false, true]);
    }
}
