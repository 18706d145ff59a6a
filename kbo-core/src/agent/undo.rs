//! How a node undoes its part of a run after its client has vanished. It waits for somebody to take over, then returns
//! to its previous state.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::companion::Keeper;
use super::holdouts::Holdouts;
use super::host::Host;
use super::leases::{Claimant, Leases};
use super::pending_undo::PendingUndo;
use crate::ids::RunId;
use crate::inventory::Dataset;
use crate::planted::{self, Planted};
use crate::ports::clock::Clock;
use crate::ports::container::Precaution;
use crate::ports::node::{
    CleanRequest, ContainerNow, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind, SnapshotRequest, StartOutcome,
    StartedAlone, StopOutcome, StopRequest, SwapRequest,
};
use crate::run::stopped_by::disturbance;

/// Time limits of an undo by the agent.
#[derive(Debug, Clone)]
pub struct UndoLimits {
    /// How long a broker waits for its controllers before it starts without them, or tells its client.
    pub controllers: Duration,
    /// How long a node that has swapped back waits before it starts, so that the other nodes can swap back too.
    pub settle: Duration,
    /// How long a failing step is retried.
    pub retry: Duration,
    /// How long the agent watches a container that it has started until it is ready.
    pub ready: Duration,
    /// Polling interval.
    pub poll: Duration,
}

impl Default for UndoLimits {
    fn default() -> Self {
        Self {
            controllers: Duration::from_secs(600),
            settle: Duration::from_secs(20),
            retry: Duration::from_secs(600),
            ready: Duration::from_secs(600),
            poll: Duration::from_millis(500),
        }
    }
}

/// Time for Kafka to stop if the data on which it runs will be discarded.
const DISCARDED: Duration = Duration::from_secs(10);

/// Waits for the grace period of each pending undo, then carries out those that nobody has taken over.
pub(super) async fn undo(node: &dyn Host, leases: &mut Leases, limits: &UndoLimits, clock: &dyn Clock) {
    for pending in leases.pending_undos() {
        let is_watched = awaits_controllers(node, &pending);
        let holdouts = if is_watched {
            Holdouts::unknown()
        } else {
            Holdouts::none()
        };
        let is_over = tokio::select! {
            biased;
            never = holdouts.watch(node, &pending, limits, clock), if is_watched => match never {},
            is_over = undo_one(node, leases, &pending, &holdouts, limits, clock) => is_over,
        };
        if is_over {
            leases.drop_run(&pending.run);
        }
    }
    for pending in leases.pending_undos() {
        if let Some(alone) = pending
            .alone
            .filter(|alone| !alone.on_trial && node.companion().is_none())
        {
            watch(node, leases, &alone, limits, clock).await;
        }
    }
}

/// Records whether the started container becomes ready. If it is down later, somebody has stopped it.
async fn watch(node: &dyn Host, leases: &mut Leases, alone: &StartedAlone, limits: &UndoLimits, clock: &dyn Clock) {
    let until = clock.monotonic() + limits.ready;
    while leases.is_ours(&alone.run) {
        let as_started = node.look().await.is_ok_and(|now| {
            let pair = now.incarnation.as_ref().zip(alone.container.incarnation.as_ref());
            now.state.is_up() && pair.is_some_and(|(now, then)| now.is_unstarted_since(then))
        });
        if as_started && is_ready(node).await {
            return leases.note_ready(&alone.run);
        }
        if clock.monotonic() > until {
            return;
        }
        clock.sleep(limits.poll * 4).await;
    }
}

/// Whether the node's Kafka is ready: a broker if it serves requests, a controller if it answers at all. A controller
/// does not always know the leader (Kafka 4.1 omits it from the error).
async fn is_ready(node: &dyn Host) -> bool {
    let question = match node.role().is_broker() {
        true => KafkaQuestion::Alive,
        false => KafkaQuestion::Quorum,
    };
    match node.kafka(question).await {
        Ok(KafkaAnswer::Alive | KafkaAnswer::NotLeader(_)) => true,
        Ok(KafkaAnswer::Quorum(quorum)) => quorum.high_watermark >= 0,
        _ => false,
    }
}

/// Waits for `time`. Returns false as soon as somebody else has taken over the run's lease.
async fn is_kept_for(time: Duration, leases: &Leases, run: &RunId, limits: &UndoLimits, clock: &dyn Clock) -> bool {
    let until = clock.monotonic() + time;
    while clock.monotonic() < until {
        if !leases.is_ours(run) {
            return false;
        }
        clock
            .sleep(limits.poll.min(until.saturating_sub(clock.monotonic())))
            .await;
    }
    true
}

/// Returns whether the pending undo is over, because it is done or somebody else has taken it.
async fn undo_one(
    node: &dyn Host,
    leases: &mut Leases,
    pending: &PendingUndo,
    holdouts: &Holdouts,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> bool {
    let run = &pending.run;
    tracing::warn!(%run, ?pending, "lost the client; waiting for somebody to take over");
    if !planted::is(Planted::NoGrace) && !is_kept_for(pending.grace, leases, run, limits, clock).await {
        return true;
    }
    let keeper = Keeper {
        node,
        pending,
        clock,
        limits,
        is_awaited: false,
    };
    if pending.agreed {
        // Only the run's journal tells whether all nodes have agreed. This one keeps its data and runs on them.
        let started = start_again(node, leases, pending, Occasion::Alone(holdouts), limits, clock).await;
        keeper.keep_up(leases, started).await;
        return !leases.is_ours(run);
    }
    let carried = carry_out(node, leases, pending, Occasion::Alone(holdouts), limits, clock).await;
    match keeper.keep_up(leases, carried).await {
        UndoOutcome::Out { left_down, started } => {
            match left_down {
                None => tracing::warn!(%run, "the node is back in its previous state"),
                Some(what) => tracing::warn!(%run, "the node's data are back in their previous state; {what}"),
            }
            let Some(started) = started else { return true };
            leases.leave_note(run, started);
            false
        }
        UndoOutcome::BySomebodyElse => true,
        UndoOutcome::Withheld | UndoOutcome::Failed(_) => false,
    }
}

/// Why a pending undo is carried out.
#[derive(Clone, Copy)]
pub(super) enum Occasion<'a> {
    /// The client has vanished.
    Alone(&'a Holdouts),
    /// A client without the run's journal asks all nodes at once. For a restore it has first had them [return their data](return_data).
    Claim,
}

/// Result of carrying out a pending undo.
pub(super) enum UndoOutcome {
    /// Done. The lease is still held.
    Out {
        /// What somebody else did to the container. For this reason it was not started.
        left_down: Option<String>,
        /// The container that was started.
        started: Option<StartedAlone>,
    },
    /// Somebody else has taken over the pending undo.
    BySomebodyElse,
    /// The node stays down, because its start may wipe the only copy of its records. The pending undo remains.
    Withheld,
    /// Failed; the pending undo remains.
    Failed(String),
}

/// Returns the node to the state described by its pending undo, without waiting. Restored data stay if the nodes of the dead
/// run had agreed to keep them.
pub(super) async fn carry_out(
    node: &dyn Host,
    leases: &mut Leases,
    pending: &PendingUndo,
    occasion: Occasion<'_>,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> UndoOutcome {
    let has_to_settle = has_to_settle(node, pending);
    let mut pending = pending.clone();
    let run = &pending.run.clone();
    if let Err(outcome) = return_data(node, leases, &mut pending, limits, clock).await {
        return outcome;
    }
    if has_to_settle && let Err(outcome) = settle(leases, &pending, occasion, limits, clock).await {
        return outcome;
    }
    // Nodes that the run has swapped already would take a controller that comes up earlier for one on restored data.
    let is_watched = pending.start && pending.turn.with_controllers && node.role().is_controller();
    if is_watched && !has_to_settle && !is_kept_for(limits.settle, leases, run, limits, clock).await {
        return UndoOutcome::BySomebodyElse;
    }
    let started = start_again(node, leases, &pending, occasion, limits, clock).await;
    if !matches!(started, UndoOutcome::Out { .. }) {
        return started;
    }
    // A recovery takes a new lease after a restore has ended its own. Only the journal knows what is to become of the replaced data.
    let is_undecided = !pending.agreed && !planted::is(Planted::NotSwappedBackAlone);
    if is_undecided && !node.swapped(run).await.is_ok_and(|swapped| swapped.is_empty()) {
        return started;
    }
    // If new data are kept, the replaced ones stay until all nodes have been ready. One node alone does not remove
    // them.
    let request = match pending.agreed {
        true => CleanRequest::RunKeepingUntilReady(run.clone()),
        false => CleanRequest::Run(run.clone()),
    };
    let cleaned = async {
        if !planted::is(Planted::WipedSnapshotDropped) {
            node.rescue(run).await?;
        }
        node.clean(&request).await
    };
    if let Err(error) = cleaned.await {
        tracing::error!(%run, %error, "cannot remove the work folder");
    }
    started
}

/// The first half of an undo: stops a container that is on trial, and swaps its data back.
#[expect(clippy::result_large_err, reason = "it is returned once in an undo")]
pub(super) async fn return_data(
    node: &dyn Host,
    leases: &mut Leases,
    pending: &mut PendingUndo,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> Result<(), UndoOutcome> {
    if !pending.is_on_trial() || planted::is(Planted::NotSwappedBackAlone) {
        return Ok(());
    }
    let run = &pending.run.clone();
    if !leases.seize(run) {
        return Err(UndoOutcome::BySomebodyElse);
    }
    // This comes first: if the run reconnects in the middle of the undo, it must notice that it has lost the lease.
    if let Err(error) = leases.note(run, pending.grace, |pending| {
        (pending.fired, pending.taken_back) = (true, true)
    }) {
        // A full disk is no reason to leave the node as it is.
        tracing::warn!(%run, %error, "cannot record that the undo has begun");
    }
    if let Err(why) = take_back(node, leases, pending, limits, clock).await {
        // Keep the lease for `kbo recover`. Starting on the new data now could split the cluster in two.
        leases.yield_back(run);
        return Err(UndoOutcome::Failed(why));
    }
    let left = pending.left.clone();
    let noted = leases.note(run, pending.grace, |pending| {
        pending.swapped.clear();
        pending.turn.on_trial = false;
        pending.left = left;
    });
    if let Err(error) = noted {
        // Whoever finds the old entry finds nothing left to swap back.
        tracing::warn!(%run, %error, "cannot record that the data are swapped back");
    }
    if !leases.yield_back(run) {
        return Err(UndoOutcome::BySomebodyElse);
    }
    Ok(())
}

/// Whether Kafka is to start on its old data while other nodes may still have the restored ones.
fn has_to_settle(node: &dyn Host, pending: &PendingUndo) -> bool {
    let is_swapped_back = pending.is_on_trial() || pending.taken_back;
    is_swapped_back && pending.start && node.companion().is_none() && !planted::is(Planted::StartBesideRestored)
}

/// Whether the controllers have to swap back before that start.
pub(super) fn awaits_controllers(node: &dyn Host, pending: &PendingUndo) -> bool {
    pending.turn.with_controllers && has_to_settle(node, pending)
}

/// Waits until the other nodes have had the time to swap back too, and no controller is known to run on restored data.
#[expect(clippy::result_large_err, reason = "it is returned once in an undo")]
async fn settle(
    leases: &Leases,
    pending: &PendingUndo,
    occasion: Occasion<'_>,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> Result<(), UndoOutcome> {
    let run = &pending.run;
    // Another agent may notice the loss a minute later. To wait much longer would keep the recovery of another centre out.
    let until = clock.monotonic() + pending.grace.max(limits.settle * 3);
    let mut pause = limits.settle;
    while is_kept_for(pause, leases, run, limits, clock).await {
        let Occasion::Alone(holdouts) = occasion else {
            return Ok(());
        };
        let running = holdouts.now().await;
        if running.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        if clock.monotonic() > until {
            let why = "a controller may still run on the restored data; run `kbo recover`";
            tracing::error!(%run, ?running, "the container stays down, because {why}");
            return Err(UndoOutcome::Failed(why.to_owned()));
        }
        pause = limits.poll;
    }
    Err(UndoOutcome::BySomebodyElse)
}

/// Starts the container if required, once its controllers are up.
async fn start_again(
    node: &dyn Host,
    leases: &mut Leases,
    pending: &PendingUndo,
    occasion: Occasion<'_>,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> UndoOutcome {
    let run = &pending.run;
    if pending.start && !is_kept_for(pending.turn.delay, leases, run, limits, clock).await {
        return UndoOutcome::BySomebodyElse;
    }
    // This may take long, and somebody may take over in the meantime.
    let lacks_quorum = pending.start && !controllers(node, leases, pending, limits, clock).await;
    if !leases.seize(run) {
        return UndoOutcome::BySomebodyElse;
    }
    let mut dead = leases.dead(&Claimant::default()).unwrap_or_default().into_iter();
    if pending.start && dead.any(|(_, other)| other.run != *run && other.taken_back && other.has_data_to_return()) {
        leases.yield_back(run);
        let why = "the node stays down, because it still has the data of an unfinished restore";
        return UndoOutcome::Failed(why.to_owned());
    }
    let (mut left_down, mut started) = (None, None);
    if pending.start && !is_safe_to_start(node, pending, limits, clock).await {
        tracing::error!(%run, "the container stays down, because its start may wipe its data");
        leases.yield_back(run);
        return UndoOutcome::Withheld;
    }
    // The controllers may have failed to swap back. Without a client, a restart policy may still bring the broker up after them.
    let is_told = matches!(occasion, Occasion::Claim) && awaits_controllers(node, pending);
    if lacks_quorum && is_told && !node.state().await.is_ok_and(|state| state.is_up()) {
        leases.yield_back(run);
        let why = "too few controllers answer, so the broker stays down; mend them, then run `kbo recover` again";
        return UndoOutcome::Failed(why.to_owned());
    }
    if pending.start {
        let tried = AtomicBool::new(false);
        match persist(limits, clock, "start", || {
            start_unless_stopped_by_another(node, pending, &tried)
        })
        .await
        {
            Ok(Started::LeftDown(what)) => left_down = Some(what),
            Ok(Started::Now(container)) => {
                started = Some(StartedAlone {
                    run: run.clone(),
                    container,
                    ready: false,
                    on_trial: pending.agreed,
                });
            }
            Ok(Started::Unknown) => {}
            Err(why) => {
                leases.yield_back(run);
                return UndoOutcome::Failed(why);
            }
        }
    }
    if pending.agreed {
        if let Some(alone) = started.clone() {
            let noted = leases.note(run, pending.grace, |pending| {
                pending.left = Some(alone.container.clone());
                pending.alone = Some(alone);
            });
            let _ = noted
                .inspect_err(|error| tracing::warn!(%run, %error, "cannot record the container that was started here"));
        }
        leases.yield_back(run);
    }
    UndoOutcome::Out { left_down, started }
}

/// Takes the precaution that the run has asked for, as far as a node can.
async fn is_safe_to_start(node: &dyn Host, pending: &PendingUndo, limits: &UndoLimits, clock: &dyn Clock) -> bool {
    let Some(precaution) = pending.turn.precaution.filter(|_| !pending.agreed) else {
        return true;
    };
    if planted::is(Planted::StartUnguarded) {
        return true;
    }
    let request = SnapshotRequest {
        run: pending.run.clone(),
        datasets: vec![Dataset::Data],
    };
    let is_safe = persist(limits, clock, "take a snapshot", || async {
        if node.state().await?.is_up() {
            return Ok(true);
        }
        if precaution == Precaution::Backup {
            return Ok(false);
        }
        match node.snapshot(&request).await {
            Err(error) if error.kind == NodeErrorKind::Engine => Err(error),
            taken => Ok(taken
                .inspect_err(|error| tracing::error!(%error, "cannot take a snapshot"))
                .is_ok()),
        }
    });
    is_safe.await == Ok(true) || precaution == Precaution::SpareSnapshot
}

enum Started {
    /// The container after the start.
    Now(ContainerNow),
    /// Somebody else had already started it, or the engine cannot distinguish its runs.
    Unknown,
    /// What somebody else did to the container. For this reason it was not started.
    LeftDown(String),
}

/// Starts the container that kbo has stopped, unless somebody else has started and stopped it since. `tried` is set
/// once a start was attempted: a container that is down after that has failed to start.
async fn start_unless_stopped_by_another(
    node: &dyn Host,
    pending: &PendingUndo,
    tried: &AtomicBool,
) -> Result<Started, NodeError> {
    let now = node.look().await?;
    let was_tried = tried.load(Ordering::Relaxed);
    if let Some(left) = &pending.left
        && !was_tried
        && !node.runner().stops_only_by_kbo()
        && !planted::is(Planted::LeaseStartsAnything)
        && !now.state.is_up()
        // A unit may create the container only after kbo's own start has returned.
        && left.incarnation.is_some()
        && let Some(what) = disturbance(left, &now)
    {
        let (runner, container) = (node.runner(), node.container_name());
        return Ok(Started::LeftDown(format!(
            "the {runner} {container} {what}; it stays down"
        )));
    }
    tried.store(true, Ordering::Relaxed);
    if node.start().await? == StartOutcome::AlreadyRunning && !was_tried {
        return Ok(Started::Unknown);
    }
    let now = node.look().await.ok().filter(|now| now.incarnation.is_some());
    Ok(now.map_or(Started::Unknown, Started::Now))
}

/// Stops the container and swaps its data back. If it was down already, somebody else has left it so, and `pending.left` stays.
async fn take_back(
    node: &dyn Host,
    leases: &mut Leases,
    pending: &mut PendingUndo,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> Result<(), String> {
    let look = || persist(limits, clock, "swap back", || node.look());
    let before = look().await?;
    let has_stopped = AtomicBool::new(before.state.is_up());
    if before.state.is_up() {
        pending.left = Some(before);
        // Whoever takes over after the death of this agent must know whose stop it was.
        if let Err(error) = leases.note(&pending.run, pending.grace, |noted| {
            noted.left.clone_from(&pending.left)
        }) {
            tracing::warn!(run = %pending.run, %error, "cannot record that the container is being stopped");
        }
    }
    persist(limits, clock, "swap back", || swap_back(node, pending, &has_stopped)).await?;
    if has_stopped.into_inner()
        && let Ok(now) = look().await
    {
        pending.left = Some(now);
    }
    Ok(())
}

/// `has_stopped` stays set if a later step fails and this is repeated.
async fn swap_back(node: &dyn Host, pending: &PendingUndo, has_stopped: &AtomicBool) -> Result<(), NodeError> {
    let request = StopRequest {
        run: pending.run.clone(),
        timeout: DISCARDED,
        lease: None,
        may_lack_quorum: true,
    };
    if node.stop(&request).await? == StopOutcome::Stopped {
        has_stopped.store(true, Ordering::Relaxed);
    }
    if pending.swapped.is_empty() {
        return Ok(());
    }
    node.swap_back(&SwapRequest {
        run: pending.run.clone(),
        datasets: pending.swapped.clone(),
        previous_of: None,
        streams: vec![],
    })
    .await
    .map(|_| ())
}

/// Retries a step until the time limit, since the engine may still be starting. Returns the last error as text.
async fn persist<T, F, Fut>(limits: &UndoLimits, clock: &dyn Clock, what: &str, step: F) -> Result<T, String>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<T, NodeError>>,
{
    let until = clock.monotonic() + limits.retry;
    loop {
        let error = match step().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        tracing::error!(what, %error, "undoing failed");
        // Only the centre can repair, and it cannot take the lease over while this goes on.
        if error.kind == NodeErrorKind::Damaged {
            return Err(format!(
                "cannot {what}: {error}; run `kbo recover` on the machine that began the restore"
            ));
        }
        if clock.monotonic() > until {
            return Err(format!("cannot {what}: {error}"));
        }
        clock.sleep(limits.poll * 4).await;
    }
}

/// Waits until a majority of the controllers accepts connections, as a quorum requires. Returns false if it does not come,
/// or if somebody else has taken over the pending undo.
async fn controllers(
    node: &dyn Host,
    leases: &Leases,
    pending: &PendingUndo,
    limits: &UndoLimits,
    clock: &dyn Clock,
) -> bool {
    let until = clock.monotonic() + limits.controllers;
    let mut waited = false;
    loop {
        if !leases.is_ours(&pending.run) {
            return false;
        }
        let up = node.reachable(&pending.wait_for).await.len();
        if up * 2 > pending.wait_for.len() || pending.wait_for.is_empty() {
            return true;
        }
        if clock.monotonic() > until {
            tracing::error!(controllers = ?pending.wait_for, up, "controllers do not come up");
            return false;
        }
        if !waited {
            tracing::warn!(controllers = ?pending.wait_for, up, "waiting for controllers");
            waited = true;
        }
        clock.sleep(limits.poll).await;
    }
}
