//! The environment of a simulation: the cluster, the wires, and the faults that affect them.

mod restarts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::SignedDuration;
use kbo_core::agent::Operation;
use kbo_core::backups::retention::Policies;
use kbo_core::ids::{BackupId, NodeName};
use kbo_core::ports::clock::Clock;
use kbo_core::ports::node::LinkProbe;
use kbo_core::run::cancel::Cancel;
use parking_lot::Mutex;

use super::centre::Screen;
use super::executor::{Group, Tasks};
use super::lease_store::{Board, Seat};
use super::line::{SILENCE, Wire};
use super::scenario::{Fault, FaultKind, When, Who};
use crate::{FakeClock, FakeCluster, FakeHost, MemoryStore};

/// The group of tasks without an owner.
const NATURE: Group = 0;

/// The group of the first node. Each centre has its own group, starting with [`CENTRES`].
const NODES: Group = 1;
pub(super) const CENTRES: Group = 1000;

/// Time from the end of a stop to kbo's look at the container. What others do in between counts as part of that stop.
const UNTIL_THE_LOOK: Duration = Duration::from_millis(2);

/// The machine of a node.
#[derive(Default)]
struct Premises {
    board: Board,
    wires: Vec<Weak<Wire>>,
    away_until: Duration,
    /// The end of its last reboot.
    off_until: Duration,
    group: Group,
}

/// The centre that is currently working.
#[derive(Clone, Default)]
pub(super) struct Centre {
    pub(super) group: Group,
    pub(super) cancel: Cancel,
    pub(super) side: Side,
}

/// Selects the store of a centre.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Side {
    #[default]
    First,
    Beside,
}

/// The fate of a request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fate {
    pub(super) slow: Duration,
    pub(super) loses_answer: bool,
    /// Whether a bit is flipped in the stream of the request.
    pub(super) flips_bit: bool,
}

/// The complete environment.
pub(super) struct Stage {
    pub(super) cluster: FakeCluster,
    /// What both centres have in kbo.toml.
    pub(super) retention: Policies,
    pub(super) store: MemoryStore,
    /// The store of the second centre.
    pub(super) beside: MemoryStore,
    pub(super) tasks: Tasks,
    premises: Mutex<BTreeMap<NodeName, Premises>>,
    centre: Mutex<Centre>,
    /// Faults that are still to occur.
    planned: Mutex<Vec<(When, Fault)>>,
    /// Time of the last fault that waits for the clock.
    last_due: Mutex<Duration>,
    /// Number of requests in this act, by operation.
    asked: Mutex<BTreeMap<Operation, u64>>,
    operations: AtomicU64,
    holders: AtomicU64,
    /// What went on, where somebody wants to know.
    trace: Option<Mutex<Vec<(Duration, String)>>>,
    /// Nodes that were changed by something other than kbo, with the description of the change.
    meddled: Mutex<BTreeMap<NodeName, &'static str>>,
    was_meddled: AtomicBool,
    /// Whether a stopped node was started before all snapshots had been taken.
    voided: AtomicBool,
    /// The backups that earlier acts have left unfinished.
    abandoned: Mutex<Vec<BackupId>>,
    /// Nodes to which kbo has sent a start that has not been answered.
    starting: Mutex<BTreeSet<NodeName>>,
    /// What the first centre has printed in this act for a person's attention. It stays there if the centre dies.
    pub(super) screen: Arc<Screen>,
}

/// A start on its way to a node.
pub(super) struct StartUnderWay<'a>(&'a Stage, &'a NodeName);

impl Drop for StartUnderWay<'_> {
    fn drop(&mut self) {
        self.0.starting.lock().remove(self.1);
    }
}

impl Stage {
    pub(super) fn new(cluster: FakeCluster, retention: Policies, tasks: Tasks, is_told: bool) -> Arc<Self> {
        let names: Vec<NodeName> = cluster.states().into_keys().collect();
        let premises = names.into_iter().zip(NODES..).map(|(name, group)| {
            let premises = Premises {
                group,
                ..Premises::default()
            };
            (name, premises)
        });
        Arc::new(Self {
            premises: Mutex::new(premises.collect()),
            cluster,
            retention,
            store: MemoryStore::default(),
            beside: MemoryStore::default(),
            tasks,
            centre: Mutex::default(),
            planned: Mutex::default(),
            last_due: Mutex::default(),
            asked: Mutex::default(),
            operations: AtomicU64::new(0),
            holders: AtomicU64::new(0),
            trace: is_told.then(Mutex::default),
            meddled: Mutex::default(),
            was_meddled: AtomicBool::new(false),
            voided: AtomicBool::new(false),
            abandoned: Mutex::default(),
            starting: Mutex::default(),
            screen: Arc::default(),
        })
    }

    pub(super) fn clock(&self) -> FakeClock {
        self.cluster.clock().clone()
    }

    pub(super) fn nature(&self) -> Group {
        NATURE
    }

    pub(super) fn group_of(&self, node: &NodeName) -> Group {
        self.premises.lock()[node].group
    }

    pub(super) fn board(&self, node: &NodeName) -> Board {
        self.premises.lock()[node].board.clone()
    }

    pub(super) fn host(&self, node: &NodeName, holder: String) -> FakeHost {
        let board = self.board(node);
        FakeHost {
            name: node.clone(),
            cluster: self.cluster.clone(),
            alone: Arc::default(),
            is_late: Arc::default(),
            seat: Some(Seat { board, holder }),
        }
    }

    pub(super) fn new_holder(&self) -> String {
        format!("a{}", self.holders.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn connected(&self, node: &NodeName, wire: &Arc<Wire>) {
        if let Some(premises) = self.premises.lock().get_mut(node) {
            premises.wires.retain(|wire| wire.strong_count() > 0);
            premises.wires.push(Arc::downgrade(wire));
        }
    }

    pub(super) fn is_away(&self, node: &NodeName) -> bool {
        self.premises.lock()[node].away_until > self.clock().elapsed()
    }

    /// Adds a line to the log.
    pub(super) fn say(&self, what: fmt::Arguments<'_>) {
        if let Some(trace) = &self.trace {
            let mut trace = trace.lock();
            trace.append(&mut self.cluster.world().deeds);
            trace.push((self.cluster.clock().elapsed(), what.to_string()));
        }
    }

    /// The whole log, with times.
    pub(super) fn trace(&self) -> Vec<String> {
        let Some(trace) = &self.trace else { return vec![] };
        let mut trace = trace.lock();
        trace.append(&mut self.cluster.world().deeds);
        let told = |(at, what): &(Duration, String)| format!("{:>12.3} {what}", at.as_secs_f64());
        trace.iter().map(told).collect()
    }

    pub(super) fn meddled(&self) -> BTreeMap<NodeName, &'static str> {
        self.meddled.lock().clone()
    }

    pub(super) fn was_ever_meddled(&self) -> bool {
        self.was_meddled.load(Ordering::Relaxed)
    }

    pub(super) fn forget_meddlers(&self) {
        self.meddled.lock().clear();
    }

    /// Starts an act: this centre works from now on, and these faults occur at its operations.
    pub(super) fn begins(self: &Arc<Self>, centre: Centre, troubles: &[(When, Fault)]) {
        *self.centre.lock() = centre;
        self.store.cuts_short(false);
        self.operations.store(0, Ordering::Relaxed);
        self.voided.store(false, Ordering::Relaxed);
        *self.abandoned.lock() = self.store.unfinished();
        self.screen.clear();
        self.asked.lock().clear();
        *self.planned.lock() = troubles.to_vec();
        self.set_timers(|when| match when {
            When::After(time) => Some(time),
            _ => None,
        });
    }

    /// Hands the planned faults for which `delay` has an answer over to the clock.
    fn set_timers(self: &Arc<Self>, delay: fn(When) -> Option<Duration>) {
        self.planned.lock().retain(|(when, befallen)| {
            let Some(time) = delay(*when) else { return true };
            let (stage, clock, befallen) = (Arc::clone(self), self.clock(), befallen.clone());
            let mut last_due = self.last_due.lock();
            *last_due = last_due.max(clock.elapsed() + time + Duration::from_millis(1));
            self.tasks.spawn(NATURE, async move {
                clock.sleep(time).await;
                stage.strike(&befallen, &stage.numbered(0), &mut Fate::default());
            });
            false
        });
    }

    /// Waits until the timed faults of this act have occurred.
    pub(super) async fn timers(&self) {
        let left = self.last_due.lock().saturating_sub(self.clock().elapsed());
        if !left.is_zero() {
            self.clock().sleep(left).await;
        }
    }

    fn numbered(&self, number: usize) -> NodeName {
        let premises = self.premises.lock();
        let names: Vec<&NodeName> = premises.keys().collect();
        names[number % names.len()].clone()
    }

    /// Registers the start of an operation, and triggers the faults planned for it.
    pub(super) fn operation(self: &Arc<Self>, node: &NodeName, operation: Operation) -> Fate {
        self.say(format_args!("{node}: {}", operation.name()));
        let nth = {
            let mut asked = self.asked.lock();
            let count = asked.entry(operation).or_default();
            *count += 1;
            *count - 1
        };
        self.comes(node, Some(When::Nth(operation, nth)))
    }

    pub(super) fn start_under_way<'a>(&'a self, node: &'a NodeName) -> StartUnderWay<'a> {
        self.starting.lock().insert(node.clone());
        StartUnderWay(self, node)
    }

    /// Like [`Stage::operation`], in the middle of a stream.
    pub(super) fn moment(self: &Arc<Self>, node: &NodeName) -> Fate {
        self.comes(node, None)
    }

    fn comes(self: &Arc<Self>, node: &NodeName, nth: Option<When>) -> Fate {
        let number = When::Number(self.operations.fetch_add(1, Ordering::Relaxed));
        let is_due = |when: &When| *when == number || Some(*when) == nth;
        let due: Vec<Fault> = {
            let mut planned = self.planned.lock();
            let due = planned.iter().filter(|(when, _)| is_due(when));
            let due = due.map(|(_, what)| what.clone()).collect();
            planned.retain(|(when, _)| !is_due(when));
            due
        };
        let mut fate = Fate::default();
        for befallen in due {
            self.strike(&befallen, node, &mut fate);
        }
        fate
    }

    /// Triggers a fault. `at` is the node of the current operation.
    pub(super) fn strike(self: &Arc<Self>, befallen: &Fault, at: &NodeName, fate: &mut Fate) {
        let node = match &befallen.who {
            Who::OfTheOperation => at.clone(),
            Who::Node(number) => self.numbered(*number),
        };
        self.set_timers(|when| match when {
            When::AfterFault(time) => Some(time),
            _ => None,
        });
        self.say(format_args!("!! {node}: {:?}", befallen.what));
        let now = self.clock().elapsed();
        let name = node.as_str();
        match befallen.what {
            FaultKind::Cut => self.each_wire(&node, |wire| wire.cut()),
            FaultKind::HalfOpen => self.each_wire(&node, |wire| wire.mute(self)),
            FaultKind::Away(time) => {
                self.away(&node, now + time);
                self.each_wire(&node, |wire| wire.cut());
            }
            FaultKind::Slow(time) => fate.slow = time,
            FaultKind::AnswerLost => fate.loses_answer = true,
            FaultKind::Reboot(time) => self.reboot(&node, time),
            FaultKind::AgentsKilled => self.kill_agents(&node),
            FaultKind::AgentsKilledAfter(time) => {
                let (stage, clock) = (Arc::clone(self), self.clock());
                self.tasks.spawn(NATURE, async move {
                    clock.sleep(time).await;
                    stage.kill_agents(&node);
                });
            }
            FaultKind::EngineRestarts(time) => {
                self.meddle(&node, "its engine has restarted");
                self.cluster.with(name, |node| node.engine_absent = now + time);
                self.engine_restarts(&node, time);
            }
            FaultKind::EngineHangs(time) => self.cluster.with(name, |node| node.engine_absent = now + time),
            FaultKind::ContainerDies => {
                self.meddle(&node, "its container has died");
                self.cluster.with(name, |node| {
                    if node.container.is_up() {
                        node.falls(now);
                    }
                });
            }
            FaultKind::EndsLikeAJob(time) => self.for_a_while(&node, time, |node, on| {
                (node.exits, node.exit_code) = (on, on.then_some(0))
            }),
            FaultKind::RefusesToStart(time) => self.for_a_while(&node, time, |node, on| node.exits = on),
            FaultKind::StopsSlowly => self
                .cluster
                .with(name, |node| node.stop_takes = Duration::from_secs(400)),
            FaultKind::DiskFull(time) => self.cluster.with(name, |node| node.disk_full = now + time),
            FaultKind::DiskHangs(time) => self.cluster.with(name, |node| node.disk_hangs = now + time),
            FaultKind::WorkUnreadable(time) => self.for_a_while(&node, time, |node, on| node.work_unreadable = on),
            FaultKind::NodeClock(seconds) => {
                self.cluster
                    .with(name, |node| node.skew = SignedDuration::from_secs(seconds));
            }
            FaultKind::CentreClock(seconds) => self.cluster.clock().set_on(SignedDuration::from_secs(seconds)),
            FaultKind::OperatorStops => self.operator_stops(&node),
            FaultKind::OperatorStarts => {
                self.meddle(&node, "an operator has started it");
                self.note_void(&node);
                self.cluster.operator_starts(name);
            }
            FaultKind::OperatorStartsAndStops => self.operator_starts_and_stops(&node),
            FaultKind::OperatorStopsInView => self.stop_in_view(&node),
            FaultKind::LinksRefused => self.cluster.with(name, |node| {
                node.link = LinkProbe::Fails("no links here".to_owned());
            }),
            FaultKind::BitFlips => fate.flips_bit = true,
            FaultKind::FreezesLate(time) => self.for_a_while(&node, time, |node, on| {
                node.freezes_late = Duration::from_millis(if on { 700 } else { 0 });
            }),
            FaultKind::CannotFreeze(time) => self.for_a_while(&node, time, |node, on| node.cannot_freeze = on),
            FaultKind::OperatorPauses(time) => {
                self.meddle(&node, "an operator has paused it");
                self.cluster.operator_pauses(name, true);
                let (stage, clock) = (Arc::clone(self), self.clock());
                self.tasks.spawn(NATURE, async move {
                    clock.sleep(time).await;
                    stage.cluster.operator_pauses(node.as_str(), false);
                });
            }
            FaultKind::StoreFull => self.store.full_after(40),
            FaultKind::Interrupt => self.centre.lock().cancel.ask(),
            FaultKind::CentreDies => self.tasks.kill(self.centre.lock().group),
            FaultKind::CentreFrozen(time) => self.freeze_centre(time),
            FaultKind::NeverInSync(time) => self.for_a_while(&node, time, |node, on| {
                node.in_sync_after = (!on).then_some(Duration::from_secs(3));
            }),
            FaultKind::CentreLosesPower => {
                self.mute_all();
                self.tasks.kill(self.centre.lock().group);
            }
        }
    }

    /// Whether the backup of this act is void.
    pub(super) fn is_voided(&self) -> bool {
        self.voided.load(Ordering::Relaxed)
    }

    /// Called before a node is started by others. If the node is stopped for snapshots that are not complete, the
    /// backup is void.
    fn note_void(&self, node: &NodeName) {
        // Until its backup has begun, the act recovers earlier runs.
        let is_old = |id: &BackupId| self.abandoned.lock().contains(id);
        if self.store.unfinished().iter().all(is_old) {
            return;
        }
        let world = self.cluster.world();
        let is_at_rest = world.nodes[node].stopped_by_kbo && !world.nodes[node].container.is_up();
        let has_snapshot = |node: &crate::NodeState| node.work.values().any(|work| !work.snapshot.is_empty());
        let is_taken = world
            .nodes
            .values()
            .filter(|node| node.stopped_by_kbo)
            .all(has_snapshot);
        if is_at_rest && !is_taken {
            self.voided.store(true, Ordering::Relaxed);
        }
    }

    /// Ends all lasting faults.
    pub(super) fn mend(&self) {
        for premises in self.premises.lock().values_mut() {
            premises.away_until = Duration::ZERO;
        }
        self.cluster.with_all(|node| {
            (node.engine_absent, node.disk_full, node.disk_hangs, node.cut_off_until) = Default::default();
            (node.exits, node.cannot_freeze, node.freezes_late) = Default::default();
            node.in_sync_after = Some(Duration::from_secs(3));
            node.skew = SignedDuration::ZERO;
            node.link = LinkProbe::Works;
            node.stop_takes = Duration::from_secs(if node.is_broker() { 8 } else { 1 });
        });
        self.store.full_after(1 << 40);
        self.planned.lock().clear();
    }

    fn each_wire(&self, node: &NodeName, deed: impl Fn(&Arc<Wire>)) {
        let wires: Vec<Arc<Wire>> = {
            let premises = self.premises.lock();
            premises[node].wires.iter().filter_map(Weak::upgrade).collect()
        };
        wires.iter().for_each(deed);
    }

    fn kill_agents(&self, node: &NodeName) {
        self.tasks.kill(self.group_of(node));
        self.each_wire(node, |wire| wire.cut());
    }

    fn away(&self, node: &NodeName, until: Duration) {
        if let Some(premises) = self.premises.lock().get_mut(node) {
            premises.away_until = premises.away_until.max(until);
        }
        self.cluster
            .with(node.as_str(), |node| node.cut_off_until = node.cut_off_until.max(until));
    }

    fn meddle(&self, node: &NodeName, what: &'static str) {
        self.was_meddled.store(true, Ordering::Relaxed);
        self.meddled.lock().insert(node.clone(), what);
    }

    /// A node that was down does not count as meddled with: kbo can tell what happened, so it has to report it.
    fn operator_starts_and_stops(&self, node: &NodeName) {
        if self.cluster.with(node.as_str(), |node| node.container.is_up()) {
            return self.operator_stops(node);
        }
        self.note_void(node);
        let now = self.clock().elapsed();
        let is_unseen = self
            .cluster
            .with(node.as_str(), |node| now < node.since + UNTIL_THE_LOOK);
        // No engine starts a container on condition that nobody has touched it since the last look.
        let is_unseen = is_unseen || self.starting.lock().contains(node);
        // After a reboot nothing keeps systemd from forgetting a service.
        let is_unseen = is_unseen
            || self.cluster.with(node.as_str(), |node| {
                node.is_service && node.has_rebooted && !node.is_kept_in_memory
            });
        self.cluster.operator_starts(node.as_str());
        self.stop_in_view(node);
        self.cluster.with(node.as_str(), |node| node.fell |= is_unseen);
    }

    fn stop_in_view(&self, node: &NodeName) {
        self.was_meddled.store(true, Ordering::Relaxed);
        self.cluster.operator_stops(node.as_str());
    }

    /// Stopping a stopped container changes nothing.
    fn operator_stops(&self, node: &NodeName) {
        let (name, now) = (node.as_str(), self.clock().elapsed());
        let (is_up, has_settled) = self
            .cluster
            .with(name, |node| (node.container.is_up(), node.has_settled(now)));
        if !is_up {
            return;
        }
        self.meddle(node, "an operator has stopped it");
        self.cluster.operator_stops(name);
        if !has_settled {
            // Whoever has just started it cannot distinguish this from a failed start.
            self.cluster.with(name, |node| node.fell = true);
        }
    }

    fn freeze_centre(self: &Arc<Self>, time: Duration) {
        let group = self.centre.lock().group;
        // Its connections stay open without transferring anything.
        if time > SILENCE {
            self.mute_all();
        }
        let now = self.clock().elapsed();
        self.cluster.world().suspended = now..now + time;
        self.tasks.freeze(group);
        let (tasks, clock) = (self.tasks.clone(), self.clock());
        self.tasks.spawn(NATURE, async move {
            clock.sleep(time).await;
            tasks.thaw(group);
        });
    }

    /// Mutes all connections to all nodes.
    fn mute_all(self: &Arc<Self>) {
        let all: Vec<NodeName> = self.premises.lock().keys().cloned().collect();
        all.iter().for_each(|node| self.each_wire(node, |wire| wire.mute(self)));
    }

    fn for_a_while(self: &Arc<Self>, node: &NodeName, time: Duration, set: fn(&mut crate::NodeState, bool)) {
        self.cluster.with(node.as_str(), |node| set(node, true));
        let (stage, node, clock) = (Arc::clone(self), node.clone(), self.clock());
        self.tasks.spawn(NATURE, async move {
            clock.sleep(time).await;
            stage.cluster.with(node.as_str(), |node| set(node, false));
        });
    }

    /// Takes the cluster as it is. A node that has fallen may still be started by a lease that its run could not end.
    pub(super) fn as_found(&self) {
        let premises = self.premises.lock();
        let leased = premises
            .iter()
            .filter(|(_, premises)| !premises.board.leases().is_empty());
        let mut fallen: Vec<&str> = leased.map(|(name, _)| name.as_str()).collect();
        fallen.retain(|name| self.cluster.with(name, |node| node.fell));
        self.cluster.as_found();
        for name in fallen {
            self.cluster.with(name, |node| node.fell = true);
        }
    }

    /// All leases and work folders that are left.
    pub(super) fn leftovers(&self) -> Vec<String> {
        let mut left = self.cluster.leftovers();
        for (name, premises) in &*self.premises.lock() {
            let leases = premises.board.leases();
            left.extend(
                leases
                    .iter()
                    .map(|slip| format!("{name}: lease of {} ({:?})", slip.run, slip.state)),
            );
        }
        left
    }
}
