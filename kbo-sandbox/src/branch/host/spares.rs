//! The Kafkas for a template's next branches, which start while the last ones are used.
//!
//! A start keeps about one processor busy. So each request that has to wait adds a spare, until all processors have one.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::server::Server;

/// Each takes the memory of a branch.
const MOST: usize = 4;
/// With less free memory, a second spare might take the place of a branch.
const PLENTY: u64 = 2 << 30;
/// After so long without a request, one spare is enough again.
const LULL: Duration = Duration::from_secs(30);

/// If its start has failed, the next request finds out why.
pub(crate) type Spare = JoinHandle<Option<Server>>;

#[derive(Default)]
pub(crate) struct Spares {
    /// Oldest first.
    queue: Vec<Spare>,
    /// How many there should be.
    demand: usize,
    last_request: Option<Instant>,
}

impl Spares {
    /// The most spares on this machine, if so many bytes of its memory are free.
    pub(crate) fn limit(memory: u64) -> usize {
        if memory < PLENTY {
            return 1;
        }
        thread::available_parallelism().map_or(1, |processors| processors.get().min(MOST))
    }

    /// The one that is ready, or will be first.
    pub(crate) fn take(&mut self, limit: usize, now: Instant) -> Option<Spare> {
        let ready = self.queue.iter().position(Spare::is_finished);
        if ready.is_none() {
            self.demand += 1;
        }
        (self.demand, self.last_request) = (self.demand.min(limit), Some(now));
        (!self.queue.is_empty()).then(|| self.queue.remove(ready.unwrap_or(0)))
    }

    pub(crate) fn refill(&mut self, start: impl Fn() -> Option<Server> + Clone + Send + 'static) {
        for _ in self.queue.len()..self.demand {
            self.queue.extend(thread::Builder::new().spawn(start.clone()));
        }
    }

    pub(crate) fn is_in_a_lull(&self, now: Instant) -> bool {
        self.last_request.is_some_and(|last| now - last >= LULL)
    }

    /// Takes out all but one, as far as they have started.
    pub(crate) fn retire(&mut self) -> Vec<Server> {
        self.demand = 1;
        let needless = self
            .queue
            .extract_if(self.queue.len().min(1).., |spare| spare.is_finished());
        needless.filter_map(|spare| spare.join().ok()?).collect()
    }

    /// Whether one is starting for which this thread can wait. Its spares do not wait for each other.
    pub(crate) fn is_starting(&self) -> bool {
        let is_own = |spare: &Spare| spare.thread().id() == thread::current().id();
        !self.queue.iter().any(is_own) && !self.queue.iter().all(Spare::is_finished)
    }
}

#[test]
fn spares_follow_the_requests_that_wait_and_retire_in_a_lull() {
    static GATE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let (mut spares, now) = (Spares::default(), Instant::now());
    let request = |spares: &mut Spares| {
        spares.take(3, now);
        spares.refill(|| {
            let _open = GATE.lock();
            Some(Server::without_kafka())
        });
        spares.queue.len()
    };
    let settle = |spares: &Spares| {
        while spares.is_starting() {
            thread::yield_now();
        }
    };
    assert_eq!(request(&mut spares), 1);
    settle(&spares);
    let closed = GATE.lock();
    assert_eq!([(); 4].map(|()| request(&mut spares)), [1, 2, 3, 3]);
    drop(closed);
    settle(&spares);
    assert_eq!([now, now + LULL].map(|time| spares.is_in_a_lull(time)), [false, true]);
    assert_eq!(spares.retire().len(), 2);
    assert_eq!(request(&mut spares), 1);
}
