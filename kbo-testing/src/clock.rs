//! A clock on which time passes only when somebody waits.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use jiff::{SignedDuration, Timestamp};
use kbo_core::ports::clock::Clock;
use parking_lot::{Mutex, MutexGuard};

/// 2026-11-22T03:00:00Z, a typical time for backups.
const START: i64 = 1_795_316_400;

/// Number of turns after which work that races against a time limit counts as late.
const PATIENCE: u32 = 200;

/// A fake clock. Normally, a sleep moves it forward immediately. A driven clock only moves when its driver calls
/// [`FakeClock::next_moment`], and then to the next time that somebody waits for. Clones share the clock.
#[derive(Debug, Clone, Default)]
pub struct FakeClock(Arc<Mutex<Hands>>);

#[derive(Debug, Default)]
struct Hands {
    /// Time that has passed.
    elapsed: Duration,
    /// Correction of the wall clock since then.
    set_on: SignedDuration,
    /// Active time limits by their end. The number distinguishes limits with the same end.
    limits: BTreeSet<(Duration, u64)>,
    /// Number of keys that have been assigned.
    counted: u64,
    /// For a clock in real time: when it was created.
    created: Option<Instant>,
    /// For a driven clock: the sleeping tasks by the time at which they wake up.
    sleepers: Option<BTreeMap<(Duration, u64), Waker>>,
}

/// An active time limit.
struct Limit<'c> {
    clock: &'c FakeClock,
    key: (Duration, u64),
}

impl Limit<'_> {
    /// Whether the limit has been reached. If several are active, only the earliest one can expire.
    fn is_over(&self) -> bool {
        let mut hands = self.clock.hands();
        if hands.limits.first() == Some(&self.key) {
            hands.elapsed = hands.elapsed.max(self.key.0);
        }
        hands.elapsed >= self.key.0
    }
}

impl Drop for Limit<'_> {
    fn drop(&mut self) {
        self.clock.hands().limits.remove(&self.key);
    }
}

/// A sleeping task. Dropping this cancels the sleep.
struct Sleeper<'c> {
    clock: &'c FakeClock,
    key: (Duration, u64),
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        if let Some(sleepers) = &mut self.clock.hands().sleepers {
            sleepers.remove(&self.key);
        }
    }
}

impl FakeClock {
    /// Creates a clock that only [`FakeClock::next_moment`] moves.
    pub fn driven() -> Self {
        let hands = Hands {
            sleepers: Some(BTreeMap::new()),
            ..Hands::default()
        };
        Self(Arc::new(Mutex::new(hands)))
    }

    /// Creates a clock that also moves with the system's, and shows its time of day.
    pub(super) fn in_real_time() -> Self {
        let hands = Hands {
            created: Some(Instant::now()),
            ..Hands::default()
        };
        Self(Arc::new(Mutex::new(hands)))
    }

    fn is_in_real_time(&self) -> bool {
        self.hands().created.is_some()
    }

    /// Moves a driven clock to the next time that somebody waits for, and wakes all tasks that wait for it. Returns
    /// false if nobody waits.
    pub fn next_moment(&self) -> bool {
        let woken: Vec<Waker> = {
            let mut hands = self.hands();
            let Some(sleepers) = &mut hands.sleepers else {
                return false;
            };
            let Some((&(at, _), _)) = sleepers.first_key_value() else {
                return false;
            };
            let later = sleepers.split_off(&(at, u64::MAX));
            let woken = std::mem::replace(sleepers, later);
            hands.elapsed = hands.elapsed.max(at);
            woken.into_values().collect()
        };
        woken.into_iter().for_each(Waker::wake);
        true
    }

    /// Lets time pass. Only use this on a driven clock before anybody waits.
    pub fn advance(&self, time: Duration) {
        self.hands().elapsed += time;
    }

    /// Lets time pass for an action. A driven clock waits, any other advances immediately.
    pub async fn pass(&self, time: Duration) {
        match self.is_driven() {
            true => self.sleep(time).await,
            false => self.advance(time),
        }
    }

    fn is_driven(&self) -> bool {
        self.hands().sleepers.is_some()
    }

    /// Waits for this time on a driven clock.
    async fn until(&self, at: Duration) {
        let key = {
            let mut hands = self.hands();
            hands.counted += 1;
            (at, hands.counted)
        };
        let _entry = Sleeper { clock: self, key };
        poll_fn(|context| {
            let mut hands = self.hands();
            if hands.elapsed >= at {
                return Poll::Ready(());
            }
            if let Some(sleepers) = &mut hands.sleepers {
                sleepers.insert(key, context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Moves the wall clock forward, or back if `by` is negative. Does not affect the monotonic clock.
    pub fn set_on(&self, by: SignedDuration) {
        self.hands().set_on += by;
    }

    fn hands(&self) -> MutexGuard<'_, Hands> {
        self.0.lock()
    }

    /// Time since the clock was created.
    pub fn elapsed(&self) -> Duration {
        let hands = self.hands();
        hands.elapsed + hands.created.map_or(Duration::ZERO, |created| created.elapsed())
    }
}

/// Wall-clock time after `elapsed`, unless the clock has been changed.
pub(super) fn wall_time(elapsed: Duration) -> Timestamp {
    let start = Timestamp::from_second(START).unwrap_or(Timestamp::UNIX_EPOCH);
    start.saturating_add(elapsed).unwrap_or(start)
}

#[async_trait]
impl Clock for FakeClock {
    fn now(&self) -> Timestamp {
        let now = if self.is_in_real_time() {
            Timestamp::now()
        } else {
            wall_time(self.elapsed())
        };
        now.saturating_add(self.hands().set_on).unwrap_or(now)
    }

    fn monotonic(&self) -> Duration {
        self.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        if self.is_driven() {
            let at = self.elapsed() + time;
            return self.until(at).await;
        }
        self.advance(time);
        breathe().await;
    }

    /// The fakes never take real time. So work that is not done after this many turns waits for something that never
    /// happens.
    async fn expire(&self, time: Duration) {
        if self.is_in_real_time() {
            return tokio::time::sleep(time).await;
        }
        if self.is_driven() {
            return self.sleep(time).await;
        }
        let limit = {
            let mut hands = self.hands();
            hands.counted += 1;
            let key = (hands.elapsed + time, hands.counted);
            hands.limits.insert(key);
            Limit { clock: self, key }
        };
        loop {
            for _ in 0..PATIENCE {
                breathe().await;
            }
            if limit.is_over() {
                return;
            }
        }
    }
}

/// Lets every other task take a turn, in any runtime.
pub async fn breathe() {
    let mut yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
