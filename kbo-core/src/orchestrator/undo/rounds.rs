//! Undoes a run according to its journal.
//!
//! Steps are tried in rounds. If a node is out of reach, its steps are postponed, and the other nodes continue as far
//! as order and quorum allow. Postponed steps are retried with growing pauses, for as long as a node may take to become
//! ready.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::Undo;
use super::takeover::Looks;
use crate::ids::NodeName;
use crate::inventory::{Member, Node};
use crate::orchestrator::Orchestrator;
use crate::orchestrator::run::Halt;
use crate::plan::{Failing, Plan, Step};
use crate::planted::{self, Planted};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::run::cancel::Urgency;
use crate::run::journal::Entry;
use crate::run::machine::Event;
use crate::run::report::Failure;
use crate::run::stopped_by::StoppedBy;
use crate::run::undo::undo_steps;

/// Longest pause before postponed steps are retried.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// How long a companion waits for a broker or an earlier companion that is out of reach.
const COMPANIONS_WAIT: Duration = Duration::from_secs(30);

/// How often an undo may start over because it was suspended for longer than the nodes' grace period. After that the
/// operator is called.
const RESTARTS: usize = 5;

#[derive(Default)]
pub(super) struct UndoProgress {
    /// Remaining steps, in order.
    pending: Vec<Step>,
    /// Nodes that are out of reach, with their last failure.
    away: BTreeMap<NodeName, Failure>,
    /// Nodes whose data or container could not be restored. Nothing more is done to them.
    given_up: BTreeSet<NodeName>,
    /// Nodes that did not start. They are not waited for.
    pub(super) not_started: BTreeSet<NodeName>,
    /// Nodes that this undo has started.
    started: BTreeSet<NodeName>,
    /// Something could not be restored to its previous state.
    failed: bool,
    /// The controllers do not come up, so waiting for brokers is pointless.
    pub(super) no_quorum: bool,
    /// Companions no longer wait for those before them that are out of reach.
    is_overdue: bool,
}

/// Result of an attempt.
enum Attempt {
    Done,
    /// Postponed, with the failure if there was one.
    Postponed(Option<Failure>),
    /// Somebody else has stopped the container since. It stays down, and this is reported.
    LeftAlone,
    /// Failed for good.
    Failed,
}

impl Undo<'_> {
    /// Undoes the run according to its journal.
    pub(crate) async fn execute(&self) -> Event {
        if self.run.replaced().allow_undo().is_err() {
            return Event::UndoFailed;
        }
        let Ok(topics) = self.run.topics() else {
            return self.undo_where(|_, _| true).await;
        };
        let mut event = Box::pin(self.undo_nodes()).await;
        while event == Event::UndoDone && Box::pin(self.ask_for_swaps()).await {
            event = Box::pin(self.undo_nodes()).await;
        }
        if event == Event::UndoDone && self.tell_unasked() {
            return Event::UndoFailed;
        }
        if event == Event::UndoDone {
            event = Box::pin(topics.undo_topics()).await;
        }
        // They must not read topics that are half put back. If that has failed, their leases start them.
        if event == Event::UndoDone && !self.plan.companions.is_empty() {
            event = Box::pin(self.undo_where(|plan, step| plan.companion_started_by(step).is_some())).await;
        }
        event
    }

    /// Undoes what the run did to the nodes, and leaves the companions down.
    pub(crate) async fn undo_nodes(&self) -> Event {
        self.undo_where(|plan, step| plan.companion_started_by(step).is_none())
            .await
    }

    /// Takes those steps of the undo that are due.
    ///
    /// Nodes that do not hear from this process during their grace period undo the run on their own, even while it is
    /// being undone. This process's knowledge is then outdated, and it starts over from the state that the nodes have
    /// reached.
    async fn undo_where(&self, is_due: fn(&Plan, &Step) -> bool) -> Event {
        self.run.undoing.store(true, Ordering::Relaxed);
        let failures = self.run.results().failures.len();
        let mut tries = 1;
        loop {
            let event = self.undo_once(is_due).await;
            if event == Event::UndoDone {
                return event;
            }
            if !self.run.absences().lost || tries == RESTARTS {
                self.urge_stops();
                return event;
            }
            tries += 1;
            // The next try leaves the same nodes alone without saying why again.
            let left_alone = self.run.absences().left_alone.clone();
            let mut lasting = self.run.results().failures.split_off(failures);
            lasting.retain(|failure| failure.node.as_ref().is_some_and(|node| left_alone.contains(node)));
            self.run.results().failures.extend(lasting);
            self.run.warn(
                "some nodes have changed while kbo was suspended or could not reach them; checking them again"
                    .to_owned(),
            );
        }
    }

    async fn undo_once(&self, is_due: fn(&Plan, &Step) -> bool) -> Event {
        self.claim_for_undo().await;
        let mut course = UndoProgress::default();
        let has_lost = std::mem::take(&mut self.run.absences().lost);
        if self.entries.is_kept() {
            course.failed = !self.run.replaced().end_leases(self.o.settings.lease_grace).await
                && !self.run.replaced().is_known_to_all().await;
        } else if has_lost {
            // Some nodes are running on their old data again. The remaining ones must not run beside them.
            self.take_over(true).await;
        }
        Box::pin(self.run.harm().save_late()).await;
        let steps = undo_steps(&self.entries.all(), &self.o.cluster);
        self.run
            .journal_or_log(Entry::UndoStarted { at: self.o.clock.now() })
            .await;
        let concerned = steps.iter().filter_map(Step::node);
        let concerned: BTreeSet<&NodeName> = concerned
            .chain(self.run.up_with_away().iter().map(|node| &node.name))
            .collect();
        let looks = match steps.is_empty() {
            true => Looks::default(),
            false => self.look_at(concerned).await,
        };
        self.leave_what_others_stopped(&steps, &looks);
        course.pending = self.run.window().stop_what_is_on_trial(steps, &looks).await;
        course.pending.retain(|step| is_due(self.plan, step));
        self.run.window().put_in_order(&course.pending, Some(looks)).await;
        // The snapshots become a backup if the cluster does not come back, so they go only when that is known.
        let has_snapshots = self.run.backup().has_unsaved_snapshots();
        let waits = |step: &mut Step| has_snapshots && step.reversal().1 == Failing::Leftover;
        let mut sweeps: Vec<Step> = course.pending.extract_if(.., waits).collect();
        let Ok(away) = self.rounds(&mut course).await else {
            return Event::UndoFailed;
        };
        let has_started = !course.started.is_empty();
        if has_snapshots {
            self.have_stayed_up(&mut course).await;
        }
        if self.run.results().first_stop.is_some() && self.run.results().window.is_none() {
            self.run.close_window();
        }
        if has_started && away.is_empty() {
            Box::pin(self.run.harm().check_undo(!course.failed)).await;
        } else if has_started {
            self.run.harm().state().doubt = Some("a node does not answer".to_owned());
        }
        let has_wiped = self.run.harm().has_wiped();
        let is_down = course.failed || self.state().beyond_recovery;
        let may_rescue = away.is_empty() && !self.run.absences().lost && self.o.cancel.urgency() < Urgency::Hurry;
        if has_snapshots && (has_wiped || is_down) && may_rescue {
            Box::pin(self.run.backup().rescue()).await;
        }
        let are_needed = has_wiped && self.run.backup().has_unsaved_snapshots();
        for step in &mut sweeps {
            if let Step::Clean { keep_previous, .. } = step {
                *keep_previous |= are_needed;
            }
        }
        if !sweeps.is_empty() {
            sweeps.retain(|step| step.node().is_none_or(|name| !away.contains(name)));
            course.pending = sweeps;
            course.failed |= self.rounds(&mut course).await.is_err();
        }
        self.have_stayed_up(&mut course).await;
        if course.failed {
            Event::UndoFailed
        } else {
            Event::UndoDone
        }
    }

    /// Tries the pending steps until they are done or their time is over. Returns the nodes that have not answered, or an error if
    /// the undo cannot continue.
    async fn rounds(&self, course: &mut UndoProgress) -> Result<BTreeSet<NodeName>, ()> {
        // Nodes on which the run failed because they do not answer come last, so that the others need not wait for
        // them.
        let mut last = std::mem::take(&mut self.run.absences().silent);
        let mut pauses = Pauses::new(self.o);
        while !course.pending.is_empty() {
            let left = course.pending.len();
            course.is_overdue |= self.o.elapsed(pauses.from) >= COMPANIONS_WAIT;
            if self.round(course, &last).await.is_err() {
                self.give_up(course);
                return Err(());
            }
            let had_last = !std::mem::take(&mut last).is_empty();
            if course.pending.len() < left {
                // Progress restarts the time limit.
                pauses = Pauses::new(self.o);
            }
            if !course.pending.is_empty() && !had_last && !pauses.pause(course).await {
                break;
            }
        }
        let away = course.away.keys().cloned().collect();
        self.give_up(course);
        Ok(away)
    }

    /// Tries each step once, unless an earlier step stands in its way. Returns an error if the undo cannot continue.
    async fn round(&self, course: &mut UndoProgress, last: &BTreeSet<NodeName>) -> Result<(), ()> {
        let steps = std::mem::take(&mut course.pending);
        let mut held = last.clone();
        for part in self.plan.parts(&steps).collect::<Vec<_>>() {
            self.run.window().guard_stops(part).await.map_err(drop)?;
            let is_start = |step: &Step| matches!(step, Step::Start { .. }) && self.is_free(step, course, &held);
            if part.iter().any(is_start) {
                Box::pin(self.stop_late_comers(course)).await;
            }
            // Stops begin at the same moment. Those that fail are retried individually, since a stop is repeatable.
            let is_stop = |step: &Step| matches!(step, Step::Stop { .. });
            let are_free = part
                .iter()
                .all(|step| is_stop(step) && self.is_free(step, course, &held));
            if part.len() > 1 && are_free && self.try_together(part).await {
                continue;
            }
            let steps = part.iter().filter(|step| !course.is_vain(step, self.plan));
            let (due, later): (Vec<&Step>, Vec<&Step>) = steps.partition(|step| self.is_free(step, course, &held));
            course.pending.extend(later.into_iter().cloned());
            self.run.absences().away.clone_from(&held);
            let tried = join_all(due.iter().map(|step| self.undo_step(step))).await;
            let mut may_go_on = Ok(());
            for (step, tried) in due.into_iter().zip(tried) {
                may_go_on = may_go_on.and(self.conclude(step, tried, course, &mut held).await);
            }
            may_go_on?;
        }
        self.run.absences().away.clear();
        Ok(())
    }

    /// Before a start: a node that did not answer still has restored data, and its engine may have started it since.
    async fn stop_late_comers(&self, course: &mut UndoProgress) {
        let swaps = course
            .pending
            .iter()
            .filter(|step| matches!(step, Step::SwapBack { .. }));
        let looks = self.glance_at(swaps.filter_map(Step::node).collect()).await;
        let pending = std::mem::take(&mut course.pending);
        course.pending = self.run.window().stop_what_is_on_trial(pending, &looks).await;
        // A start may not wait for the stop of a companion without data, so that stop comes now.
        for name in self.o.cluster.members().rev().map(Member::name) {
            let stop = Step::stop(name);
            let is_due = looks.is_up(name) && self.plan.is_unswapped_companion(name) && course.pending.contains(&stop);
            if is_due && self.try_together(std::slice::from_ref(&stop)).await {
                course.pending.retain(|step| *step != stop);
            }
        }
    }

    /// Draws the consequences of a result for the following steps. Returns an error if the undo cannot continue.
    async fn conclude(
        &self,
        step: &Step,
        tried: Attempt,
        course: &mut UndoProgress,
        held: &mut BTreeSet<NodeName>,
    ) -> Result<(), ()> {
        match tried {
            Attempt::Done => {
                if let Some(node) = step.node().filter(|node| course.away.remove(*node).is_some()) {
                    self.o.monitor.event(MonitorEvent::Answering { node: node.clone() });
                }
                // The end of every run names the companions that are down.
                if let Step::Start { node } = step
                    && self.plan.companion_of(step).is_none()
                {
                    course.started.insert(node.clone());
                }
            }
            Attempt::LeftAlone => self.leave_alone(step, course).await,
            Attempt::Postponed(failure) => {
                let node = step.node().cloned();
                let known = course.away.len();
                course.away.extend(node.clone().zip(failure));
                // kbo may die while it waits for that node.
                if course.away.len() > known {
                    Box::pin(self.tell_if_a_controller_is_among(&course.away.keys().cloned().collect())).await;
                }
                held.extend(node);
                course.pending.push(step.clone());
                // After that claim, no step would notice any more that nodes have gone on alone.
                if course.away.len() > known && self.run.absences().lost {
                    return Err(());
                }
            }
            Attempt::Failed if self.run.absences().lost => return Err(()),
            Attempt::Failed => self.note(step, course).await?,
        }
        Ok(())
    }

    /// Whether no remaining step has to come before this one.
    fn is_free(&self, step: &Step, course: &UndoProgress, held: &BTreeSet<NodeName>) -> bool {
        let is_stop = |step: &Step| matches!(step, Step::Stop { .. });
        // While a node may be running on restored data, all others stay as they are. Old and restored nodes must not
        // run together, and all brokers stop before the first controller.
        let blocks = |step: &Step| is_stop(step) && step.node().is_some_and(|name| self.is_awaited(name));
        if course.pending.iter().any(blocks) && !planted::is(Planted::OldBesideNew) {
            return false;
        }
        if is_stop(step) {
            return true;
        }
        if step.node().is_some_and(|node| held.contains(node)) {
            return false;
        }
        let is_broker = |name: &NodeName| {
            let node = self.o.cluster.node(name);
            node.is_some_and(|node| !node.role.is_controller())
        };
        match step {
            Step::AwaitQuorum => self.may_have_quorum(held),
            Step::Start { node } if self.plan.companions.contains(node) => {
                // It must not read from a Kafka whose data are still to be swapped back.
                let is_needed = |step: &Step| match step {
                    Step::SwapBack { .. } => self.plan.companion_of(step).is_none(),
                    step => *step == Step::AwaitQuorum,
                };
                course.pending.is_empty() || course.is_overdue && !course.pending.iter().any(is_needed)
            }
            Step::Start { node } | Step::AwaitBroker { node } if is_broker(node) => {
                !course.pending.contains(&Step::AwaitQuorum)
            }
            Step::AwaitBroker { .. } => !course.pending.contains(&Step::AwaitQuorum),
            _ => true,
        }
    }

    /// Whether the reachable controllers form a majority of those that should be running.
    fn may_have_quorum(&self, held: &BTreeSet<NodeName>) -> bool {
        let controllers: Vec<&Node> = self.run.up_with_away();
        let controllers = controllers.iter().filter(|node| node.role.is_controller());
        let (away, there): (Vec<&Node>, Vec<&Node>) = controllers.partition(|node| held.contains(&node.name));
        away.is_empty() || there.len() >= self.o.cluster.majority()
    }

    async fn try_together(&self, steps: &[Step]) -> bool {
        let mark = self.run.results().failures.len();
        let done = self.run.together(steps).await.is_ok();
        if !done {
            self.run.results().failures.truncate(mark);
        }
        done
    }

    /// Performs a step of the undo. If the node may come back, the step is postponed. Otherwise it is tried twice,
    /// since the connection may have caused the failure.
    async fn undo_step(&self, step: &Step) -> Attempt {
        let postponed = |node, error: NodeError| {
            let failure = Failure::new(&step.to_string(), Some(node), error.message, error.hint);
            Attempt::Postponed(Some(failure))
        };
        // A stop does no harm, and all other steps wait for it.
        let asks = |node: &&NodeName| !matches!(step, Step::Stop { .. }) && self.is_unasked(node);
        if let Some(node) = step.node().filter(asks) {
            if Box::pin(self.ask_for_swaps()).await || self.run.absences().lost {
                let message = "the nodes are not as the journal has them".to_owned();
                let hint = "run `kbo recover` again".to_owned();
                self.run.add_failure(&step.to_string(), Some(node), message, Some(hint));
                return Attempt::Failed;
            }
            // A node that answers but cannot tell may start. Only a sweep would take away what a swap has replaced.
            let must_wait = |error: &&NodeError| error.kind.may_pass() || matches!(step, Step::Clean { .. });
            if let Some(error) = self.state().unasked.get(node).filter(must_wait) {
                return postponed(node, error.clone());
            }
        }
        // Removing files has a long deadline, which a disk that hangs would use up.
        if let Step::Clean { node, .. } = step
            && let Err(error) = Box::pin(self.claim_late(node)).await
        {
            return postponed(node, error);
        }
        match self.is_somebody_elses(step).await {
            Ok(true) => return Attempt::LeftAlone,
            Ok(false) => {}
            // The undo starts over, and asks again under a new lease.
            Err(error) if error.kind == NodeErrorKind::LeaseLost => {
                self.run.fail(&step.to_string(), step.node(), &error.into());
                return Attempt::Failed;
            }
            // The step would only wait for the same node again.
            Err(error) => {
                if let Some(node) = step.node().filter(|_| error.kind.may_pass()) {
                    return postponed(node, error);
                }
            }
        }
        let mut failures = vec![];
        for is_second in [false, true] {
            self.run.absences().silent.clear();
            match self.run.step(step).await {
                Ok(()) => return Attempt::Done,
                Err(Halt::Failed | Halt::Interrupted) => {}
            }
            let is_silent = step
                .node()
                .is_some_and(|node| self.run.absences().silent.contains(node));
            // Other steps of the same part may have failed in the meantime.
            failures.extend(self.run.withdrawn(step));
            if is_silent {
                return Attempt::Postponed(failures.pop());
            }
            let has_waited = self.plan.companion_started_by(step).is_some();
            if is_second || has_waited || matches!(step, Step::AwaitBroker { .. } | Step::AwaitQuorum) {
                break;
            }
        }
        self.run.results().failures.extend(failures);
        Attempt::Failed
    }

    /// Draws the consequences of a step that failed for good. Returns an error if the undo cannot continue.
    async fn note(&self, step: &Step, course: &mut UndoProgress) -> Result<(), ()> {
        let is_broker = matches!(step, Step::AwaitBroker { .. });
        match step.reversal().1 {
            Failing::Leftover => {}
            Failing::EndsUndo if step.node().is_some_and(|name| self.may_run_on(name)) => course.failed = true,
            Failing::EndsUndo => return Err(()),
            Failing::NotStarted if self.plan.companion_of(step).is_some() => {
                course.failed |= !self.tell_unready(step).await
            }
            Failing::LeavesNode => {
                course.given_up.extend(step.node().cloned());
                course.failed = true;
            }
            Failing::NotStarted => {
                course.not_started.extend(step.node().cloned());
                course.failed = true;
            }
            // After a second Ctrl-C the cluster is started without waiting until it is ready.
            Failing::Unready if is_broker && self.o.cancel.urgency() == Urgency::Hurry => {}
            // A controller that does not come up is for a person; the brokers run without it, if the others suffice.
            Failing::Unready => {
                course.failed = true;
                let is_lost = !self.o.majority_now(&self.run.up()).await;
                course.no_quorum = is_lost || is_broker && course.no_quorum;
            }
            Failing::Never => course.failed = true,
        }
        Ok(())
    }

    /// Reports containers that ended again after this undo had started them. Nobody may have waited for them, if there
    /// was no quorum or it formed without them.
    async fn have_stayed_up(&self, course: &mut UndoProgress) {
        let started = course.started.clone();
        if planted::is(Planted::EndedAgainUntold) {
            return;
        }
        let looks = self.look_at(&started).await;
        let ended = started
            .iter()
            .filter(|name| looks.of(name).is_some_and(|now| !now.state.is_up()));
        for name in ended.collect::<Vec<_>>() {
            course.started.remove(name);
            if self.plan.fenced.contains(name) {
                continue;
            }
            // If an operator has stopped a node that was ready, this is reported as such.
            let is_theirs = matches!(self.stopped_by(name).await, Ok(StoppedBy::Theirs(_)));
            if is_theirs && self.is_stopped_by_another(name).await.unwrap_or(false) {
                continue;
            }
            course.failed = true;
            let step = Step::start(name);
            let message = format!("its {} has exited again", self.o.cluster.runner(name));
            // For later undos of this run: the container was not stopped by an operator.
            let entry = Entry::Failed {
                at: self.o.clock.now(),
                step: step.clone(),
                error: message.clone(),
            };
            self.run.journal_or_log(entry).await;
            let hint = format!(
                "see {} for the reason, then run `kbo start {name}`",
                self.o.cluster.logs(name)
            );
            self.run.add_failure(&step.to_string(), Some(name), message, Some(hint));
        }
    }

    /// Reports the steps that could not be completed in time, with their node and what will happen to them.
    fn give_up(&self, course: &mut UndoProgress) {
        let left = std::mem::take(&mut course.pending);
        let is_sweeping = |step: &Step| step.reversal().1 == Failing::Leftover;
        course.failed |= left.iter().any(|step| !is_sweeping(step));
        for (node, mut failure) in std::mem::take(&mut course.away) {
            let others: Vec<String> = left
                .iter()
                .filter(|step| step.node() == Some(&node) && !is_sweeping(step))
                .map(ToString::to_string)
                .collect();
            if !others.is_empty() {
                let left = others.join(", ");
                let mut next = format!("{node} still has to: {left}; run `kbo recover` once it answers");
                if self.may_have_restored_metadata(&node) && self.o.cluster.start_order().len() > 1 {
                    next += &format!(
                        "; if {node} is gone for good, first switch it off, and remove or replace it in kbo.toml"
                    );
                } else {
                    next += " (its agent may do this earlier)";
                }
                failure.hint = Some(match failure.hint {
                    Some(hint) => format!("{hint}; {next}"),
                    None => next,
                });
            }
            self.run.results().failures.push(failure);
        }
    }
}

impl UndoProgress {
    /// Whether the step has become pointless.
    fn is_vain(&self, step: &Step, plan: &Plan) -> bool {
        let Some(node) = step.node() else { return false };
        self.given_up.contains(node)
            || matches!(step, Step::AwaitBroker { .. }) && self.not_started.contains(node)
            || self.no_quorum
                && plan.companion_of(step).is_none()
                && matches!(step, Step::Start { .. } | Step::AwaitBroker { .. })
    }
}

/// The pauses between rounds.
struct Pauses<'a> {
    o: &'a Orchestrator,
    from: Duration,
    next: Duration,
}

impl<'a> Pauses<'a> {
    fn new(o: &'a Orchestrator) -> Self {
        let (from, next) = (o.clock.monotonic(), Duration::from_secs(1));
        Self { o, from, next }
    }

    /// Waits before the next round. Returns false if the time limit has passed or the operator does not want to wait.
    async fn pause(&mut self, course: &UndoProgress) -> bool {
        let o = self.o;
        let limit = o.settings.ready_timeout;
        if o.cancel.urgency() == Urgency::Hurry || o.elapsed(self.from) >= limit {
            return false;
        }
        for (node, failure) in &course.away {
            o.monitor.event(MonitorEvent::Waiting(Waiting::NextTry {
                node: node.clone(),
                why: failure.message.clone(),
                seconds: self.next.as_secs(),
            }));
        }
        tokio::select! {
            biased;
            () = o.cancel.reached(Urgency::Hurry) => return false,
            () = o.clock.sleep(self.next) => {}
        }
        self.next = (self.next * 2).min(LONGEST_PAUSE);
        true
    }
}
