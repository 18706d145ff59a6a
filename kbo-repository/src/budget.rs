//! The memory for chunks on their way to or from the nodes. A chunk has up to 8 MiB and is authenticated as a whole, so many nodes take
//! turns. Three hardly ever wait.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// No further chunk is admitted from so many bytes on. It is more than one chunk, so a single slow node holds up nobody.
const LIMIT: usize = 10 << 20;
/// Smaller chunks are not worth a turn.
const SMALL: usize = 64 << 10;

/// Admits chunks in the order of their arrival.
pub(crate) struct Budget {
    /// After this time a reservation no longer counts, so that streams that stand still do not stop the others.
    patience: Duration,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    tickets: u64,
    /// The ticket that is admitted next.
    turn: u64,
    /// How many reservations there have been.
    reservations: u64,
    /// Number, bytes and time of admission, oldest first.
    held: VecDeque<(u64, usize, Instant)>,
}

/// Memory for one chunk, until it is dropped.
pub(crate) struct Reservation<'a> {
    budget: &'a Budget,
    number: u64,
}

impl Budget {
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            patience,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits until there is room. The caller holds no other reservation.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<Reservation<'_>> {
        if bytes < SMALL {
            return None;
        }
        let mut state = self.state();
        let ticket = state.tickets;
        state.tickets += 1;
        while state.turn != ticket || state.held.iter().map(|(_, bytes, _)| bytes).sum::<usize>() >= LIMIT {
            let oldest = state
                .held
                .front()
                .map_or(Duration::ZERO, |(_, _, since)| since.elapsed());
            self.changed.wait_for(&mut state, self.patience.saturating_sub(oldest));
            state.held.retain(|(_, _, since)| since.elapsed() < self.patience);
        }
        state.turn += 1;
        self.changed.notify_all();
        Some(self.hold(&mut state, bytes))
    }

    /// Counts bytes that are in memory already, so that further chunks wait for them.
    pub(crate) fn charge(&self, bytes: usize) -> Reservation<'_> {
        self.hold(&mut self.state(), bytes)
    }

    fn hold(&self, state: &mut State, bytes: usize) -> Reservation<'_> {
        state.reservations += 1;
        let number = state.reservations;
        state.held.push_back((number, bytes, Instant::now()));
        Reservation { budget: self, number }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.budget.state().held.retain(|(number, ..)| *number != self.number);
        self.budget.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixteen_streams_take_turns() {
        let budget = Budget::new(Duration::from_secs(600));
        std::thread::scope(|scope| {
            let _first = [(); 2].map(|()| budget.reserve(LIMIT / 2));
            for _ in 2..16 {
                scope.spawn(|| {
                    let _own = budget.reserve(LIMIT / 2);
                    assert!(budget.state().held.len() <= 2);
                });
            }
            while budget.state().tickets < 16 {
                std::thread::yield_now();
            }
            assert_eq!(budget.state().turn, 2);
        });
        assert!(budget.state().held.is_empty());
    }

    #[test]
    fn streams_that_stand_still_do_not_stop_the_others() {
        let budget = Budget::new(Duration::from_millis(1));
        let _all = [(); 3].map(|()| budget.reserve(LIMIT));
        assert_eq!(budget.state().held.len(), 1);
    }
}
