//! Runs many tasks on one thread. A seed determines their order, and time moves when all of them wait.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::{Mutex, MutexGuard};

use crate::FakeClock;

/// A task. A play uses a single thread from beginning to end.
type Work = Pin<Box<dyn Future<Output = ()>>>;

/// Tasks that die together: those of a process, or of all processes on a machine.
pub(super) type Group = u32;

/// Number of polls after which a simulation counts as endless.
const TOO_MANY: u64 = 3_000_000;

thread_local! {
    /// Tasks that were started since the executor last checked.
    static NEW: RefCell<Vec<(Group, Work)>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
struct Inbox {
    doomed: Vec<Group>,
    frozen: Vec<Group>,
    ready: Vec<u64>,
}

/// A handle to the executor. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<Inbox>>);

impl Tasks {
    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.0.lock()
    }

    /// Starts a task.
    pub(super) fn spawn(&self, group: Group, work: impl Future<Output = ()> + 'static) {
        NEW.with_borrow_mut(|new| new.push((group, Box::pin(work))));
    }

    /// Suspends all tasks of a group, like SIGSTOP.
    pub(super) fn freeze(&self, group: Group) {
        self.inbox().frozen.push(group);
    }

    /// Resumes the tasks of a group.
    pub(super) fn thaw(&self, group: Group) {
        self.inbox().frozen.retain(|frozen| *frozen != group);
    }

    /// Ends all tasks of a group immediately, like SIGKILL.
    pub(super) fn kill(&self, group: Group) {
        NEW.with_borrow_mut(|new| new.retain(|(of, _)| *of != group));
        self.inbox().doomed.push(group);
    }
}

struct Call {
    task: u64,
    tasks: Tasks,
    is_asleep: AtomicBool,
}

impl Wake for Call {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_asleep.swap(false, Ordering::Relaxed) {
            self.tasks.inbox().ready.push(self.task);
        }
    }
}

struct Task {
    group: Group,
    work: Work,
    call: Arc<Call>,
}

/// Runs all tasks on one thread, in an order that the seed decides.
pub(super) struct Executor {
    tasks: Tasks,
    clock: FakeClock,
    order: fastrand::Rng,
    running: BTreeMap<u64, Task>,
    ready: Vec<u64>,
    begun: u64,
}

impl Drop for Executor {
    /// Tasks that this play has started must not be left to the next one.
    fn drop(&mut self) {
        self.running.clear();
        drop(NEW.take());
    }
}

impl Executor {
    /// Creates an executor for a driven clock.
    pub(super) fn new(tasks: Tasks, clock: FakeClock, seed: u64) -> Self {
        Self {
            tasks,
            clock,
            order: fastrand::Rng::with_seed(seed),
            running: BTreeMap::new(),
            ready: Vec::new(),
            begun: 0,
        }
    }

    /// Runs until `is_over` returns true.
    ///
    /// # Errors
    /// Fails if all tasks wait for something that never happens, or if the simulation does not end.
    pub(super) fn run(&mut self, is_over: impl Fn() -> bool) -> Result<(), String> {
        for _ in 0..TOO_MANY {
            self.take_in();
            if is_over() {
                return Ok(());
            }
            match self.drawn() {
                Some(at) => {
                    let id = self.ready.swap_remove(at);
                    self.poll(id);
                }
                None if self.clock.next_moment() => {}
                None => return Err("all tasks wait for something that never happens".to_owned()),
            }
        }
        Err(format!("no end after {TOO_MANY} turns"))
    }

    /// Where in `ready` the next one is.
    fn drawn(&mut self) -> Option<usize> {
        let inbox = self.tasks.inbox();
        if inbox.frozen.is_empty() {
            return (!self.ready.is_empty()).then(|| self.order.usize(..self.ready.len()));
        }
        let may_run = |id: &u64| (self.running.get(id)).is_none_or(|task| !inbox.frozen.contains(&task.group));
        let able: Vec<usize> = (0..self.ready.len()).filter(|at| may_run(&self.ready[*at])).collect();
        (!able.is_empty()).then(|| able[self.order.usize(..able.len())])
    }

    fn poll(&mut self, id: u64) {
        let Some(task) = self.running.get_mut(&id) else { return };
        task.call.is_asleep.store(true, Ordering::Relaxed);
        let waker = Waker::from(Arc::clone(&task.call));
        if let Poll::Ready(()) = task.work.as_mut().poll(&mut Context::from_waker(&waker)) {
            self.running.remove(&id);
        }
    }

    fn take_in(&mut self) {
        loop {
            let doomed = {
                let mut inbox = self.tasks.inbox();
                self.ready.append(&mut inbox.ready);
                std::mem::take(&mut inbox.doomed)
            };
            let new = NEW.take();
            if new.is_empty() && doomed.is_empty() {
                return;
            }
            let dead: Vec<Task> = {
                let ids: Vec<u64> = (self.running.iter())
                    .filter(|(_, task)| doomed.contains(&task.group))
                    .map(|(id, _)| *id)
                    .collect();
                ids.iter().filter_map(|id| self.running.remove(id)).collect()
            };
            // Dropping them may wake other tasks, which the next iteration handles.
            drop(dead);
            for (group, work) in new {
                let id = self.begun;
                self.begun += 1;
                let call = Arc::new(Call {
                    task: id,
                    tasks: self.tasks.clone(),
                    is_asleep: AtomicBool::new(false),
                });
                self.running.insert(id, Task { group, work, call });
                self.ready.push(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kbo_core::ports::clock::Clock;

    use super::*;

    fn order_of(seed: u64) -> (Vec<u32>, Duration) {
        let clock = FakeClock::driven();
        let tasks = Tasks::default();
        let mut executor = Executor::new(tasks.clone(), clock.clone(), seed);
        let told = Arc::new(Mutex::new(vec![]));
        for number in 0..6_u32 {
            let (clock, told) = (clock.clone(), Arc::clone(&told));
            tasks.spawn(number, async move {
                clock.sleep(Duration::from_secs(10 * u64::from(number % 2))).await;
                told.lock().push(number);
            });
        }
        tasks.kill(5);
        executor.run(|| told.lock().len() == 5).unwrap();
        let told = told.lock().clone();
        (told, clock.elapsed())
    }

    #[test]
    fn a_seed_decides_the_order_of_those_who_are_ready_and_time_moves_when_all_wait() {
        let (order, elapsed) = order_of(1);
        assert_eq!(elapsed, Duration::from_secs(10));
        let first: Vec<u32> = order.iter().take(3).map(|number| number % 2).collect();
        assert_eq!(first, [0, 0, 0]);
        assert_eq!(order_of(1).0, order);
        assert!((2..20).any(|seed| order_of(seed).0 != order));
    }

    #[test]
    fn who_waits_for_what_never_comes_is_told() {
        let tasks = Tasks::default();
        let mut executor = Executor::new(tasks.clone(), FakeClock::driven(), 1);
        tasks.spawn(0, std::future::pending());
        assert!(executor.run(|| false).unwrap_err().contains("never happens"));
    }
}
