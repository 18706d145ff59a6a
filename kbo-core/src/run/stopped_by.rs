//! Who stopped a container: this run or somebody else? kbo starts only what it has stopped itself.
//!
//! The answer comes from the run's journal and the container's current state. If somebody else started the container
//! after this run had stopped it, and it is down again, that was not this run's doing. The same holds if it ended after
//! the run had seen it ready. A start by the node's agent, under the run's lease, counts as a start by the run.
//!
//! The container's id and the engine's `StartedAt` tell one run of a container from the next ([`Incarnation`]). The journal records
//! them for each stop, start and new container.
//!
//! An agent that has started a container waits until its Kafka serves, ten minutes at most, and leaves a note. Whoever undoes the run
//! journals that note ([`Entry::StartedAlone`]), so the undo still depends on the journal alone. If the container is down again:
//!
//! | Its `StartedAt` | Seen ready by the agent | Counts as |
//! |---|---|---|
//! | as in the note | no | down because of kbo: it is started |
//! | as in the note | yes | stopped by somebody else: left down and reported |
//! | different | either | started and stopped by somebody else: left down and reported |
//!
//! An engine that dies after its node was ready cannot be told from an operator's `docker stop`. A stop between the agent's start and
//! the first answer of Kafka counts as a failed start.
//!
//! kbo also starts a node that an operator has stopped in these cases. The operator stopped it at the very moment of kbo's own stop
//! or start. The node ran on restored data that kbo then reverts. kbo died after it had recorded its own stop and before it requested
//! it. The node is a service, and the operator stopped it after its machine had rebooted. Or the operator stopped a new container, and
//! kbo has put the old one back; it says so then.

use jiff::{SignedDuration, Timestamp};

use super::journal::{Entry, StepOutcome};
use crate::ids::NodeName;
use crate::inventory::{Member, Role};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::node::{
    ContainerNow, ContainerState, Incarnation, NodeFacts, StartOutcome, StopOutcome, SwapOutcome,
};

/// Clock skew between node and centre up to which their times are not compared.
const CLOCKS_DIFFER: SignedDuration = SignedDuration::from_secs(60);

/// A container that ends within this time of its start is taken as a failed start, even if nobody observed it.
const COMES_UP: SignedDuration = SignedDuration::from_secs(60);

/// For how long the container ran, by the engine's timestamps alone.
fn lifetime(container: &Incarnation) -> Option<SignedDuration> {
    let time = |text: &str| text.parse::<Timestamp>().ok();
    Some(time(&container.finished)?.duration_since(time(&container.started)?)).filter(|ran| !ran.is_negative())
}

/// Who stopped the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoppedBy {
    /// This run, as far as can be known.
    Ours,
    /// Probably this run, with the reason for the doubt: a failed start and an operator's stop look the same, or the
    /// journal is from kbo 0.1.0, which recorded too little. kbo starts the container, and says so.
    OursPerhaps(String),
    /// Somebody else. The text says what happened, as a clause about the container.
    Theirs(String),
}

/// The exit code after SIGKILL.
pub(crate) const KILLED: i64 = 137;

/// Whether a container with this exit code was ended by SIGINT, SIGKILL or SIGTERM.
pub fn is_signal(exit_code: i64) -> bool {
    matches!(exit_code, 130 | KILLED | 143)
}

/// How the process of a container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// By a signal, as after `docker stop`, `docker kill` or Ctrl-C.
    Signal,
    /// By itself, with an error.
    Error,
    /// Without an error, as far as is known: by itself, or after a signal that it has handled.
    Quiet,
}

impl Exit {
    pub(crate) fn of(facts: Option<&NodeFacts>) -> Self {
        match facts.and_then(|facts| facts.container.as_ref().ok()?.as_ref()?.exit_code) {
            Some(code) if is_signal(code) => Self::Signal,
            Some(0) | None => Self::Quiet,
            Some(_) => Self::Error,
        }
    }
}

/// How far the run has got with stopping a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum StopState {
    #[default]
    NotRequested,
    /// The request is in the journal, but not its result.
    InDoubt,
    /// The stop has a result, or a start has followed it.
    Over,
}

/// What has come of the run's latest start of a container. The request for a stop resets it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum StartState {
    #[default]
    NotStarted,
    /// It was started, and no wait for it has ended yet.
    Booting,
    /// A recovery found it running, by a start that has no record. If it ends, that is no failed start of this run.
    Found,
    /// It failed to become ready.
    Failed,
    /// It was seen ready. A wait that fails later does not change that.
    Ready,
}

/// What the journal says about one container. The flags hold in any state of its stop and its start.
#[derive(Debug, Clone, Default)]
struct Trail {
    /// The container as the run last saw it.
    mark: Option<ContainerNow>,
    stop: StopState,
    start: StartState,
    /// A start was requested, but its result is not in the journal.
    starting: bool,
    /// That result comes only once it is ready, and the run may start it several times until then.
    awaited: bool,
    /// The run has replaced the node's data and has not passed its point of no return.
    on_trial: bool,
    /// The run has started it on restored data, or may have, and `mark` is from before that.
    has_unseen_trial: bool,
    /// Another process has taken over to undo the run.
    taken_over: bool,
    /// That process has found that the nodes had swapped everything back.
    is_swapped_back: bool,
    /// Time at which the run stopped it.
    stopped_at: Option<Timestamp>,
    /// The container that the run was about to replace, until the journal names the new one.
    replaced: Option<Incarnation>,
    /// Who else may have stopped a container that this run found down when it wanted to stop it or take it back. Holds until
    /// the run starts or stops it.
    found_down: Option<StoppedBy>,
    /// The run has put the previous container back in the place of its own, and has not started it since.
    taken_back: bool,
}

impl Trail {
    fn of(entries: &[Entry], node: Member<'_>) -> Self {
        let mut trail = Self::default();
        let mut before_stop = Self::default();
        for entry in entries {
            if let Some(what) = before_stop.doubt_of(entry, node) {
                trail.found_down.get_or_insert(what);
            }
            let (was_starting, mark) = (trail.starting, trail.mark.clone());
            match entry {
                Entry::Intent { step, container, .. } if step.node() == Some(node.name()) => {
                    if matches!(step, Step::Stop { .. }) && trail.stop != StopState::InDoubt {
                        before_stop.clone_from(&trail);
                    }
                    trail.intend(step, container.as_ref());
                }
                Entry::Done {
                    at,
                    step,
                    outcome,
                    container,
                } => trail.done(*at, step, *outcome, container.as_ref(), node),
                Entry::Failed { step, .. } if is_wait_or_start(step, node) && trail.start == StartState::Booting => {
                    trail.start = StartState::Failed;
                }
                Entry::StartedAlone {
                    node: name,
                    container,
                    ready,
                    on_trial,
                    ..
                } if name == node.name() => {
                    trail.mark = Some(container.clone());
                    trail.end_stop();
                    trail.starting = false;
                    // The agent waits for the outcome: either it has seen the node ready, or the node failed to become
                    // so.
                    trail.start = if *ready { StartState::Ready } else { StartState::Failed };
                    trail.on_trial &= on_trial;
                }
                Entry::Kept { .. } => trail.on_trial = false,
                Entry::TakenOver { nothing_left, .. } => {
                    trail.has_unseen_trial |= trail.on_trial && trail.starting && !trail.taken_over;
                    (trail.taken_over, trail.is_swapped_back) = (true, *nothing_left);
                }
                _ => {}
            }
            trail.has_unseen_trial &= trail.mark == mark;
            if let Member::Companion(companion) = node {
                trail.amend_for_companion(entry, &companion.name, was_starting);
            }
        }
        trail
    }

    /// The start of a companion includes its wait, so the journal has no container for one that does not become ready.
    fn amend_for_companion(&mut self, entry: &Entry, name: &NodeName, was_starting: bool) {
        match entry {
            // It may end whenever Kafka or another companion goes back.
            Entry::Intent {
                step: Step::Swap { .. },
                ..
            } => self.on_trial = true,
            Entry::Intent {
                step: Step::Start { node },
                ..
            } if node == name => self.awaited = true,
            Entry::Intent {
                step: Step::Stop { node },
                ..
            } if node == name => self.starting = was_starting,
            Entry::Done {
                step: Step::SwapBack { .. },
                ..
            } => self.on_trial = false,
            Entry::Done { step, outcome, .. } if step.node() == Some(name) => match outcome {
                StepOutcome::Start(_) => self.start = StartState::Ready,
                StepOutcome::Stop(StopOutcome::Stopped) => self.starting = false,
                _ => {}
            },
            _ => {}
        }
    }

    /// If the entry says that a stop found the container down already: who else may have stopped it.
    fn doubt_of(&self, entry: &Entry, node: Member<'_>) -> Option<StoppedBy> {
        let Entry::Done {
            step: Step::Stop { node: name },
            outcome: StepOutcome::Stop(StopOutcome::AlreadyStopped),
            container: Some(found),
            ..
        } = entry
        else {
            return None;
        };
        self.doubt_about(found).filter(|_| name == node.name())
    }

    fn doubt_about(&self, found: &ContainerNow) -> Option<StoppedBy> {
        Some(self.judge_container(found)).filter(|whose| *whose != StoppedBy::Ours)
    }

    fn intend(&mut self, step: &Step, container: Option<&ContainerNow>) {
        match step {
            Step::Stop { .. } => {
                if let Some(container) = container {
                    self.mark = Some(container.clone());
                }
                (self.stop, self.start, self.starting) = (StopState::InDoubt, StartState::NotStarted, false);
            }
            Step::Start { .. } => self.starting = true,
            Step::Swap { .. } => (self.on_trial, self.is_swapped_back) = (true, false),
            // The run itself determines which container has the name now.
            Step::Create { .. } => {
                self.replaced = self.mark.take().and_then(|mark| mark.incarnation);
                self.found_down = None;
            }
            Step::TakeBack { .. } => {
                // The new container goes, and with it all traces of what others have done to it.
                let new = container.filter(|new| !self.taken_back && !new.state.is_up());
                // A start without a result proves nothing: the run may have refrained from it, because of what others had done.
                let certain = Self {
                    starting: false,
                    ..self.clone()
                };
                if let Some(whose) = new.and_then(|new| certain.doubt_about(new)) {
                    self.found_down.get_or_insert(whose);
                }
                (self.mark, self.taken_back) = (None, true);
            }
            _ => {}
        }
    }

    fn done(
        &mut self,
        at: Timestamp,
        step: &Step,
        outcome: StepOutcome,
        mut container: Option<&ContainerNow>,
        node: Member<'_>,
    ) {
        if is_wait_for(step, node) && self.start != StartState::NotStarted {
            self.start = StartState::Ready;
        }
        if step.node() != Some(node.name()) {
            return;
        }
        let is_found = outcome == StepOutcome::Start(StartOutcome::AlreadyRunning)
            && self.taken_over
            && self.stop != StopState::InDoubt
            && !self.is_same_run(container);
        if matches!(step, Step::Stop { .. } | Step::Start { .. }) {
            self.end_stop();
            // Without a unit neither removes a container: somebody has been quicker than the look after the step.
            container = container.filter(|left| left.state != ContainerState::Missing || node.unit().is_some());
        }
        match (step, outcome) {
            // The container was already down: left that way, or ended since the run last saw it.
            (Step::Stop { .. }, StepOutcome::Stop(StopOutcome::AlreadyStopped)) => {}
            (Step::Stop { .. }, _) => {
                (self.stopped_at, self.found_down) = (Some(at), None);
                self.mark = container.cloned().or(self.mark.take());
            }
            // The container was still running when a start was requested, so it is as ready as before.
            (Step::Start { .. }, StepOutcome::Start(StartOutcome::AlreadyRunning))
                if self.start == StartState::Ready
                    && self.is_same_run(container)
                    && !planted::is(Planted::ReadyForgotten) =>
            {
                self.starting = false;
            }
            (Step::Start { .. }, _) => {
                self.start = if is_found {
                    StartState::Found
                } else {
                    StartState::Booting
                };
                self.starting = false;
                self.on_trial &= !self.is_swapped_back;
                self.has_unseen_trial = self.on_trial && container.is_none();
                self.mark = container.cloned().or(self.mark.take());
                (self.taken_back, self.found_down) = (false, None);
            }
            (Step::Create { .. } | Step::TakeBack { .. }, _) => (self.mark, self.replaced) = (container.cloned(), None),
            // Its agent had not swapped back, so it was not the agent that stopped it.
            (Step::SwapBack { .. }, StepOutcome::Swap(SwapOutcome::Swapped)) => {
                (self.on_trial, self.has_unseen_trial) = (false, false);
            }
            (Step::SwapBack { .. }, _) => self.on_trial = false,
            _ => {}
        }
    }

    fn end_stop(&mut self) {
        if self.stop == StopState::InDoubt {
            self.stop = StopState::Over;
        }
    }

    /// Whether the container has not been restarted or replaced since the run last saw it.
    fn is_same_run(&self, container: Option<&ContainerNow>) -> bool {
        let last = self.mark.as_ref().and_then(|mark| mark.incarnation.as_ref());
        let now = container.and_then(|now| now.incarnation.as_ref());
        matches!((last, now), (Some(last), Some(now)) if now.is_unstarted_since(last))
    }

    /// For a container that is down and that nobody else has started: whether it is down because of this run. Until it
    /// has been ready, its end counts as a failed start.
    fn is_failed_start(&self) -> bool {
        match self.start {
            StartState::NotStarted | StartState::Failed => true,
            StartState::Booting => self.on_trial || !self.taken_over,
            StartState::Found | StartState::Ready => self.on_trial,
        }
    }

    /// Decides for a container that is down.
    fn judge(&self, now: &ContainerNow) -> StoppedBy {
        match (self.judge_container(now), &self.found_down) {
            // The previous container is as this run left it, but the operator's stop was meant for the node.
            (StoppedBy::Ours, Some(StoppedBy::OursPerhaps(what) | StoppedBy::Theirs(what))) if self.taken_back => {
                StoppedBy::OursPerhaps(format!("is back in place of a new one that {what}"))
            }
            // A request to stop what is down does not make it this run's.
            (StoppedBy::Ours, Some(earlier)) => earlier.clone(),
            (whose, _) => whose,
        }
    }

    /// The same without regard to other containers that the node has had.
    fn judge_container(&self, now: &ContainerNow) -> StoppedBy {
        let Some(mark) = &self.mark else {
            return match (&self.replaced, &now.incarnation) {
                // Whether it is the old container or the new one, this run has not started it.
                (Some(old), Some(now)) if !self.taken_back && now.has_run() && !now.is_unstarted_since(old) => {
                    StoppedBy::Theirs(unrecorded_start(now))
                }
                _ => self.by_the_clock(now),
            };
        };
        let (before, now) = match (&mark.incarnation, &now.incarnation) {
            (None, None) if self.start != StartState::Found => return StoppedBy::Ours,
            (Some(before), Some(now)) if before.container == now.container => (before, now),
            // The container's unit removes it on stop and creates it again on start, or systemd has forgotten a service.
            (_, None) if now.state == ContainerState::Stopped => {
                return match self.is_failed_start() {
                    true => StoppedBy::Ours,
                    false => StoppedBy::Theirs("was started by kbo and ended".to_owned()),
                };
            }
            (_, None) => return StoppedBy::Theirs("was removed".to_owned()),
            // systemd had forgotten the service, and knows of a start now.
            (None, Some(now)) if mark.state == ContainerState::Stopped && now.has_run() && !self.starting => {
                return StoppedBy::Theirs(unrecorded_start(now));
            }
            (_, Some(_)) => return StoppedBy::Theirs("was recreated and not started".to_owned()),
        };
        let is_ready = self.start == StartState::Ready;
        let tried = self.start != StartState::NotStarted || self.starting;
        let is_ours = if now.is_unstarted_since(before) {
            self.is_failed_start()
        } else {
            // The engine may have restarted what this process started.
            tried && !self.taken_over && (!is_ready || self.on_trial)
        };
        let is_unproven = self.taken_over && self.start == StartState::Failed && !self.on_trial;
        match is_ours {
            // It may have been well and waiting for others, and then somebody has stopped it.
            true if is_unproven && lifetime(now).is_some_and(|ran| ran >= COMES_UP) => {
                StoppedBy::OursPerhaps(format!("ended at {}, before this run had seen it ready", now.finished))
            }
            true if !now.is_unstarted_since(before) && !self.starting && !self.on_trial => {
                StoppedBy::OursPerhaps(format!(
                    "was started again at {}, by a restart policy or by somebody else, and ended at {}",
                    now.started, now.finished
                ))
            }
            true => StoppedBy::Ours,
            // kbo died before it saw the outcome of the start. A container that ended this soon has most likely failed
            // to start.
            false if now.is_unstarted_since(before) && !is_ready && lifetime(now).is_some_and(|ran| ran < COMES_UP) => {
                StoppedBy::OursPerhaps(format!(
                    "ended at {}, within a minute of being started by this run",
                    now.finished
                ))
            }
            false if now.is_unstarted_since(before) => {
                StoppedBy::Theirs(format!("was started by kbo and ended at {}", now.finished))
            }
            false if self.starting && self.awaited && !is_ready && lifetime(now).is_some_and(|ran| ran < COMES_UP) => {
                StoppedBy::OursPerhaps(format!("ended at {}, before this run had seen it ready", now.finished))
            }
            // Most likely its agent has stopped it, to swap the data back.
            false if self.has_unseen_trial => StoppedBy::OursPerhaps(format!(
                "was started at {}, probably by this run on the restored data, and ended at {}",
                now.started, now.finished
            )),
            false => StoppedBy::Theirs(unrecorded_start(now)),
        }
    }

    fn by_the_clock(&self, now: &ContainerNow) -> StoppedBy {
        let finished = now.incarnation.as_ref().map(|now| now.finished.as_str());
        let finished: Option<Timestamp> = finished.and_then(|text| text.parse().ok());
        match (self.stopped_at, finished) {
            (Some(stopped), Some(finished)) if finished.duration_since(stopped) > CLOCKS_DIFFER => {
                StoppedBy::OursPerhaps(format!(
                    "ended at {finished}, but this run of an older kbo had stopped it at {stopped}: somebody may have started and stopped it since"
                ))
            }
            _ => StoppedBy::Ours,
        }
    }
}

/// Blames nobody: it may have been a restart policy, an undo without a journal, or an agent that died before it could record it.
fn unrecorded_start(now: &Incarnation) -> String {
    let Incarnation { started, finished, .. } = now;
    format!("was started at {started} (kbo has no record of by whom) and ended at {finished}")
}

/// Whether the step waits until the node is ready.
fn is_wait_for(step: &Step, node: Member<'_>) -> bool {
    match step {
        Step::AwaitBroker { node: name } => name == node.name(),
        Step::AwaitQuorum => node.role() == Some(Role::Controller),
        _ => false,
    }
}

/// Whether a failure of the step may mean that the node did not come up.
fn is_wait_or_start(step: &Step, node: Member<'_>) -> bool {
    match step {
        Step::Start { node: name } => name == node.name(),
        Step::AwaitQuorum => node.role().is_some_and(Role::is_controller),
        step => is_wait_for(step, node),
    }
}

/// Decides who stopped the node's container, from the run's journal and the container's current state.
pub(crate) fn stopped_by(entries: &[Entry], node: Member<'_>, now: &ContainerNow) -> StoppedBy {
    if planted::is(Planted::OthersStopsIgnored) || node.runner().stops_only_by_kbo() {
        return StoppedBy::Ours;
    }
    Trail::of(entries, node).judge(now)
}

/// The same for a start whose intent is in the journal, but which has not been requested yet.
pub(crate) fn stopped_by_before_start(entries: &[Entry], node: Member<'_>, now: &ContainerNow) -> StoppedBy {
    if node.runner().stops_only_by_kbo() {
        return StoppedBy::Ours;
    }
    let mut trail = Trail::of(entries, node);
    trail.starting &= planted::is(Planted::IntentTakenForStart);
    trail.judge(now)
}

/// Whether the run has stopped the node, or may have, and has not seen it ready since.
pub(crate) fn is_not_back(entries: &[Entry], node: Member<'_>) -> bool {
    let trail = Trail::of(entries, node);
    trail.stop != StopState::NotRequested && trail.start != StartState::Ready
}

/// Whether the run's last start of the container has failed.
pub(crate) fn has_failed_to_start(entries: &[Entry], node: Member<'_>) -> bool {
    Trail::of(entries, node).start == StartState::Failed
}

/// Whether the journal lacks the result of a stop of this very container. If the container still runs, the engine may be
/// stopping it; if it is down, only the node's lease tells whether the stop was this run's.
pub(crate) fn is_stop_in_doubt(entries: &[Entry], node: Member<'_>, now: &ContainerNow) -> bool {
    let trail = Trail::of(entries, node);
    trail.stop == StopState::InDoubt && !trail.mark.is_some_and(|mark| is_started_since(&mark, now))
}

/// The container as the run last saw it.
pub(crate) fn last_known(entries: &[Entry], node: Member<'_>) -> Option<ContainerNow> {
    Trail::of(entries, node).mark
}

/// What somebody else has done to a stopped container since the run last saw it; `None` if nothing changed.
pub fn disturbance(before: &ContainerNow, now: &ContainerNow) -> Option<String> {
    let at = |now: &Option<Incarnation>| {
        now.as_ref()
            .map_or_else(String::new, |now| format!(" at {}", now.started))
    };
    match (&before.incarnation, &now.incarnation) {
        _ if now.state.is_up() => Some(format!(
            "was started by something other than kbo{} and is {}",
            at(&now.incarnation),
            now.state
        )),
        (Some(before), Some(after)) if before.container != after.container => {
            Some("was recreated by something other than kbo".to_owned())
        }
        (Some(before), Some(after)) if !after.is_unstarted_since(before) => Some(unrecorded_start(after)),
        (None, Some(after)) if before.state == ContainerState::Stopped && after.has_run() => {
            Some(unrecorded_start(after))
        }
        (Some(_), None) if now.state == ContainerState::Missing => {
            Some("was removed by something other than kbo".to_owned())
        }
        _ => None,
    }
}

/// Whether the container was restarted or replaced between two looks.
pub(crate) fn is_started_since(before: &ContainerNow, now: &ContainerNow) -> bool {
    match (&before.incarnation, &now.incarnation) {
        (Some(before), Some(now)) => !now.is_unstarted_since(before),
        _ => false,
    }
}

/// What to do about a container that somebody has removed.
pub(crate) const RECREATE: &str = "create it again, as with `docker compose up -d` or `kbo run`";

#[cfg(test)]
mod tests;
