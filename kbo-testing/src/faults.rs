//! Planned faults at numbered operations. Everything that counts operations together shares them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::ports::clock::Clock;
use kbo_core::ports::node::NodeErrorKind;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::FakeClock;

/// The time at which a fault occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// Before the operation has had any effect.
    Before,
    /// In the middle of a stream. For other operations, the same as `Before`.
    During,
    /// After the operation is complete, but before its answer.
    After,
}

/// The effect of a fault.
#[derive(Clone)]
pub enum Effect {
    /// The operation fails immediately.
    Fail(NodeErrorKind),
    /// The operation fails after this time.
    SlowFail(Duration, NodeErrorKind),
    /// This and all later operations fail on the same node, or on the store.
    Die(NodeErrorKind),
    /// The node is unreachable for this time.
    Away(Duration),
    /// This and all later operations on the same node never return.
    Freeze,
    /// The operation never returns. [`Faults::struck`] does, so that a test can drop the run.
    Hang,
    /// The store's disk hangs. This operation fails after the given time, and all later ones immediately, as after a
    /// process that was given up.
    GiveUp(Duration),
    /// Calls a function, and continues with the operation.
    Call(Arc<dyn Fn() + Send + Sync>),
}

impl fmt::Debug for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Effect::Fail(kind) => write!(f, "Fail({kind:?})"),
            Effect::SlowFail(time, kind) => write!(f, "SlowFail({time:?}, {kind:?})"),
            Effect::Die(kind) => write!(f, "Die({kind:?})"),
            Effect::Away(time) => write!(f, "Away({time:?})"),
            Effect::Freeze => f.write_str("Freeze"),
            Effect::Hang => f.write_str("Hang"),
            Effect::GiveUp(time) => write!(f, "GiveUp({time:?})"),
            Effect::Call(_) => f.write_str("Call"),
        }
    }
}

#[derive(Debug, Default)]
struct Inner {
    planned: Vec<(usize, Moment, Effect)>,
    /// Faults for the next operation of a name, as `operations` has it.
    awaited: BTreeMap<String, Effect>,
    operations: Vec<String>,
    dead: BTreeSet<String>,
    frozen: BTreeSet<String>,
    frozen_engines: BTreeSet<String>,
    away: BTreeMap<String, Duration>,
    struck: usize,
}

/// Counts operations and triggers the planned faults. Clones share the count.
#[derive(Debug, Clone)]
pub struct Faults {
    inner: Arc<Mutex<Inner>>,
    hung: Arc<Notify>,
    clock: FakeClock,
}

/// An operation in progress.
#[derive(Debug)]
pub(super) struct Ticket {
    at: usize,
    who: String,
}

impl Faults {
    /// Creates a counter without faults.
    pub fn none(clock: &FakeClock) -> Self {
        Self {
            inner: Arc::default(),
            hung: Arc::default(),
            clock: clock.clone(),
        }
    }

    /// Adds a fault at the operation with the number `at`, counted from 0.
    #[must_use]
    pub fn and(self, at: usize, moment: Moment, effect: Effect) -> Self {
        self.inner().planned.push((at, moment, effect));
        self
    }

    /// Adds a fault before the next call of an operation on a node, by its name in [`Self::operations`], such as `stop`.
    #[must_use]
    pub fn at(self, node: &str, operation: &str, effect: Effect) -> Self {
        self.inner().awaited.insert(format!("{node}: {operation}"), effect);
        self
    }

    /// From now on, no operation of `who` returns.
    pub fn freeze(&self, who: &str) {
        self.inner().frozen.insert(who.to_owned());
    }

    /// From now on, the engine of `who` accepts requests without answering.
    pub fn freeze_engine(&self, who: &str) {
        self.inner().frozen_engines.insert(who.to_owned());
    }

    /// Number of operations started so far.
    pub fn count(&self) -> usize {
        self.inner().operations.len()
    }

    /// All operations started so far, in order, with node and name.
    pub fn operations(&self) -> Vec<String> {
        self.inner().operations.clone()
    }

    /// Number of planned faults that have occurred.
    pub fn struck_count(&self) -> usize {
        self.inner().struck
    }

    /// Returns as soon as an operation hangs.
    pub async fn struck(&self) {
        self.hung.notified().await;
    }

    /// Removes all faults and their lasting effects.
    pub fn mend(&self) {
        let mut inner = self.inner();
        inner.planned.clear();
        inner.awaited.clear();
        inner.dead.clear();
        inner.frozen.clear();
        inner.frozen_engines.clear();
        inner.away.clear();
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) async fn begin(&self, who: &str, what: &str) -> Result<Ticket, NodeErrorKind> {
        let now = self.clock.elapsed();
        let (ticket, is_dead, is_frozen) = {
            let mut inner = self.inner();
            let (at, operation) = (inner.operations.len(), format!("{who}: {what}"));
            let awaited = inner.awaited.remove(&operation);
            inner.planned.extend(awaited.map(|effect| (at, Moment::Before, effect)));
            inner.operations.push(operation);
            let ticket = Ticket {
                at,
                who: who.to_owned(),
            };
            let is_away = inner.away.get(who).is_some_and(|until| now < *until);
            let is_engines = matches!(
                what,
                "look" | "facts" | "stop" | "start" | "kafka" | "container" | "probe" | "serving"
            );
            let is_frozen = inner.frozen.contains(who) || is_engines && inner.frozen_engines.contains(who);
            (ticket, inner.dead.contains(who) || is_away, is_frozen)
        };
        if is_frozen {
            return std::future::pending().await;
        }
        if is_dead {
            return Err(NodeErrorKind::Unreachable);
        }
        self.strike(&ticket, Moment::Before).await?;
        Ok(ticket)
    }

    pub(super) async fn end(&self, ticket: &Ticket) -> Result<(), NodeErrorKind> {
        self.strike(ticket, Moment::After).await
    }

    pub(super) async fn strike(&self, ticket: &Ticket, moment: Moment) -> Result<(), NodeErrorKind> {
        let effect = {
            let mut inner = self.inner();
            let planned = inner
                .planned
                .iter()
                .find(|(at, when, _)| (*at, *when) == (ticket.at, moment));
            let effect = planned.map(|(_, _, effect)| effect.clone());
            inner.struck += usize::from(effect.is_some());
            match effect {
                Some(Effect::Die(_) | Effect::GiveUp(_)) => drop(inner.dead.insert(ticket.who.clone())),
                Some(Effect::Freeze) => drop(inner.frozen.insert(ticket.who.clone())),
                Some(Effect::Away(time)) => {
                    let until = self.clock.elapsed() + time;
                    inner.away.insert(ticket.who.clone(), until);
                }
                _ => {}
            }
            effect
        };
        match effect {
            None => Ok(()),
            Some(Effect::Fail(kind) | Effect::Die(kind)) => Err(kind),
            Some(Effect::Away(_)) => Err(NodeErrorKind::Unreachable),
            Some(Effect::Freeze) => std::future::pending().await,
            Some(Effect::SlowFail(time, kind)) => {
                self.clock.sleep(time).await;
                Err(kind)
            }
            Some(Effect::GiveUp(time)) => {
                self.clock.sleep(time).await;
                Err(NodeErrorKind::TimedOut)
            }
            Some(Effect::Hang) => {
                self.hung.notify_one();
                std::future::pending().await
            }
            Some(Effect::Call(call)) => {
                call();
                Ok(())
            }
        }
    }
}
