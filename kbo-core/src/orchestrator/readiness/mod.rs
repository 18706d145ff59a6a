//! Waiting for Kafka: for the quorum, for brokers and for ISRs.

mod companions;
mod exits;
mod log_dirs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use exits::{ExitWatch, MOMENT};
use futures_util::future::join_all;

use super::Orchestrator;
use super::run::StepError;
use crate::ids::NodeName;
use crate::inventory::{Node, Role};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{
    Cause, ContainerState, Delay, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind, PartitionState, QuorumState,
};
use crate::run::cancel::Urgency;
use crate::text::counted;

/// A voter that is at most this many records behind the leader keeps up. The metadata log grows during the check.
const NEAR: i64 = 500;

/// Interval between messages about what is being waited for.
const SAY_EVERY: Duration = Duration::from_secs(10);

/// Deadline for one controller when the quorum is checked.
const LOOK: Duration = Duration::from_secs(30);

/// If followers still name a leader this long after the wait began, it is alive: a lost leader is forgotten within
/// seconds.
const FOLLOWED_FOR_GOOD: Duration = Duration::from_secs(20);

/// Time for controllers that all answer to elect a leader.
const ELECTION: Duration = Duration::from_secs(10);

/// If brokers still report no partitions this long after all are ready, there are none.
const EMPTY_FOR_GOOD: Duration = Duration::from_secs(10);

impl Orchestrator {
    /// Checks the quorum once by asking all `controllers`. It is operational if `wanted` of them keep up.
    #[expect(clippy::result_large_err, reason = "each call waits for the network")]
    pub(super) async fn quorum_now(&self, controllers: &[&Node], wanted: usize) -> Result<(), Unready> {
        let asked = controllers
            .iter()
            .map(|node| async move { (node.name.clone(), self.ask_quorum(node).await) });
        let mut reasons = vec![];
        let mut lost = None;
        let mut followed: BTreeMap<i32, usize> = BTreeMap::new();
        let (mut is_led, mut electors) = (false, 0);
        let (mut silent, mut shut) = (BTreeSet::new(), BTreeMap::new());
        for (name, answer) in join_all(asked).await {
            match &answer {
                Ok(KafkaAnswer::NotYet(_)) => drop(silent.insert(name.clone())),
                Err(error) if !is_for_now(error.kind) => drop(silent.insert(name.clone())),
                _ => {}
            }
            match answer {
                Ok(KafkaAnswer::Quorum(quorum)) => match shortfall(&quorum, wanted) {
                    None => return Ok(()),
                    Some(why) => {
                        is_led = true;
                        electors += 1;
                        reasons.push(format!("{name}: {why}"));
                    }
                },
                Ok(KafkaAnswer::NotYet(why)) => reasons.push(format!("{name}: {why}")),
                Ok(KafkaAnswer::NotLeader(leader)) => {
                    electors += 1;
                    if let Some(leader) = leader {
                        *followed.entry(leader).or_default() += 1;
                    }
                    reasons.push(format!("{name}: is not the leader"));
                }
                Ok(other) => reasons.push(format!("{name}: unexpected answer {other:?}")),
                Err(error) => {
                    reasons.push(format!("{name}: {error}"));
                    if error.kind == NodeErrorKind::LeaseLost {
                        lost = Some(error);
                    } else if matches!(error.cause, Some(Cause::UnsupportedMechanism | Cause::NoCredentials)) {
                        shut.insert(name, error);
                    }
                }
            }
        }
        let majority = self.cluster.majority();
        Err(Unready {
            why: reasons.join("; "),
            lost,
            silent,
            shut,
            elects: electors == controllers.len() && electors >= majority,
            // The leader that the followers name is itself a member of the majority.
            follows: !is_led && followed.into_values().any(|followers| followers + 1 >= majority),
        })
    }

    /// Checks the quorum of all `controllers` after any election that is under way. On a busy machine, the start of the agents can cause one.
    #[expect(clippy::result_large_err, reason = "each call waits for the network")]
    pub(super) async fn quorum_after_election(&self, controllers: &[&Node]) -> Result<(), Unready> {
        let mut looked = self.quorum_now(controllers, controllers.len()).await;
        if looked.as_ref().is_err_and(|unready| unready.elects) {
            let until = self.clock.monotonic() + ELECTION;
            while looked.is_err() && self.clock.monotonic() < until {
                self.clock.sleep(self.settings.poll).await;
                looked = self.quorum_now(controllers, controllers.len()).await;
            }
        }
        looked
    }

    async fn ask_quorum(&self, node: &Node) -> Result<KafkaAnswer, NodeError> {
        let answer = self.within(LOOK, self.kafka(node, KafkaQuestion::Quorum)).await;
        answer.ok_or_else(|| {
            NodeError::new(
                NodeErrorKind::TimedOut,
                format!("no answer within {} s", LOOK.as_secs()),
            )
        })?
    }

    /// Waits until the quorum of the running controllers is operational. Controllers in `away` are not waited for.
    ///
    /// An undo waits even if it is in a hurry, since no broker may start before. If a majority of the controllers
    /// follows a leader that cannot be asked, it relies on them: the leader's node may hang while Kafka still works.
    pub(super) async fn await_quorum(
        &self,
        up: &[&Node],
        away: &BTreeSet<NodeName>,
        found_up: &BTreeSet<NodeName>,
        undoing: bool,
    ) -> Result<(), StepError> {
        // A node that hangs would delay each check of the others.
        let there = |node: &&Node| node.role.is_controller() && !away.contains(&node.name);
        let controllers: Vec<&Node> = up.iter().copied().filter(there).collect();
        let wanted = controllers.len();
        let mut wait = Wait::new(self, |why| Waiting::Quorum { why: why.to_string() });
        wait.may_hurry = !undoing;
        let mut watches: BTreeMap<&NodeName, ExitWatch> = BTreeMap::new();
        loop {
            let unready = match self.quorum_now(&controllers, wanted).await {
                Ok(()) => return Ok(()),
                // If the run has lost its lease on the node, waiting is pointless.
                Err(Unready { lost: Some(lost), .. }) => return Err(lost.into()),
                Err(unready) if undoing && unready.follows && wait.lasted() > FOLLOWED_FOR_GOOD => return Ok(()),
                Err(unready) => unready,
            };
            let mut exits = vec![];
            // No Kafka answers at once, so the engines are left alone for a moment.
            let is_late = |node: &&&Node| wait.lasted() > MOMENT && unready.silent.contains(&node.name);
            for node in controllers.iter().filter(is_late).collect::<Vec<_>>() {
                let fresh = ExitWatch::new(undoing, found_up.contains(&node.name));
                let exit = watches.entry(&node.name).or_insert(fresh).exit(self, node).await;
                exits.extend(exit.map(|exit| (&node.name, exit)));
            }
            if let Some((name, exit)) = exits.first() {
                // An undo starts the brokers if the other controllers form a majority, so it gives them the time for that.
                let may_form = wanted - exits.len() >= self.cluster.majority();
                if !undoing || !may_form || self.majority_now(&controllers).await {
                    return Err(exit.clone().on(name).into());
                }
            }
            wait.pause(unready.why.into()).await?;
        }
    }

    /// Whether a controller leads a majority, regardless of how many voters are missing.
    pub(super) async fn majority_now(&self, up: &[&Node]) -> bool {
        for node in up.iter().filter(|node| node.role.is_controller()) {
            if let Ok(KafkaAnswer::Quorum(quorum)) = self.ask_quorum(node).await
                && shortfall(&quorum, quorum.voters.len() / 2 + 1).is_none()
            {
                return true;
            }
        }
        false
    }

    /// Whether the node's Kafka gives an answer. A refusal counts: one that kbo has no login for would never give another.
    pub(super) async fn answers(&self, node: &Node) -> bool {
        match self.kafka(node, sign_of_life(node.role)).await {
            Ok(KafkaAnswer::NotYet(_) | KafkaAnswer::Loading { .. }) => false,
            Ok(_) => true,
            Err(error) => !is_for_now(error.kind),
        }
    }

    /// Waits until a broker serves requests, or a controller that is no broker answers.
    pub(super) async fn await_node(&self, name: &NodeName, was_found_up: bool, undoing: bool) -> Result<(), StepError> {
        let transport = self.transport(name)?;
        let role = self.cluster.node(name).map_or(Role::Broker, |node| node.role);
        let mut wait = Wait::new(self, |why| Waiting::Broker {
            node: name.clone(),
            why,
        });
        let (mut watch, mut most) = (ExitWatch::new(undoing, was_found_up), 0);
        loop {
            let why = match transport.kafka(sign_of_life(role)).await {
                Ok(KafkaAnswer::Alive | KafkaAnswer::Quorum(_) | KafkaAnswer::NotLeader(_)) => return Ok(()),
                Ok(KafkaAnswer::NotYet(why)) => why,
                Ok(KafkaAnswer::Loading { loaded, of, why }) => {
                    // However much there is to recover: a broker that gets on with it is not stuck.
                    if loaded > most {
                        most = loaded;
                        wait.begin_again();
                    }
                    // Its files do not show every partition that it has loaded.
                    why.because(format!(
                        "it has loaded at least {loaded} of {}",
                        counted(of, "partition")
                    ))
                }
                Ok(other) => format!("unexpected answer {other:?}").into(),
                // The leader vouches for it, and the brokers must not wait for a node that hangs.
                Err(error) if is_for_now(error.kind) && undoing && !role.is_broker() => return Ok(()),
                Err(error) if is_for_now(error.kind) => error.message.into(),
                // If the question cannot be asked, for example because the listener requires a login, waiting does not
                // help. But a container that is down has no address either, and its end is the better explanation.
                Err(error) => match transport.state().await {
                    Ok(ContainerState::Stopped | ContainerState::Restarting) if error.kind == NodeErrorKind::State => {
                        Delay::of_attempts(error.message)
                    }
                    _ if !role.is_broker() && error.kind != NodeErrorKind::LeaseLost => return Ok(()),
                    _ => return Err(error.into()),
                },
            };
            if let Some(node) = self.cluster.node(name)
                && let Some(exit) = watch.exit(self, node).await
            {
                // The step that waits for the quorum names no node.
                return Err(if role.is_broker() { exit } else { exit.on(name) }.into());
            }
            wait.pause(why).await?;
        }
    }

    /// Waits until every partition has a leader and a complete ISR: the one before the run, or all replicas on running
    /// nodes.
    ///
    /// Returns the partitions that are still degraded at the time limit. That is a warning, not a failure.
    pub(super) async fn await_isr(&self, up: &[&Node], before: Expected<'_>, may_be_empty: bool) -> Vec<String> {
        let brokers: Vec<&Node> = up.iter().copied().filter(|node| node.role.is_broker()).collect();
        let from = self.clock.monotonic();
        let mut said = from;
        loop {
            let now = self.clock.monotonic();
            let partitions = self.partitions_now(&brokers).await;
            let leaderless = partitions
                .iter()
                .flatten()
                .filter(|partition| partition.leader < 0)
                .count();
            let short = match partitions {
                // A broker may answer before it has caught up with the metadata log. It then knows no topic at all.
                Some(partitions)
                    if partitions.is_empty() && !may_be_empty && now.saturating_sub(from) < EMPTY_FOR_GOOD =>
                {
                    vec!["no broker knows a partition yet".to_owned()]
                }
                Some(partitions) => before.short(&partitions),
                None => vec!["no broker reported the partitions".to_owned()],
            };
            let hurry = self.cancel.urgency() >= Urgency::Hurry;
            if short.is_empty() || hurry || now.saturating_sub(from) >= self.settings.isr_timeout {
                return short;
            }
            if now.saturating_sub(said) >= SAY_EVERY {
                said = now;
                let short = short.len();
                self.monitor
                    .event(MonitorEvent::Waiting(Waiting::Partitions { short, leaderless }));
            }
            self.clock.sleep(self.settings.poll).await;
        }
    }
}

/// Why the quorum is not operational.
pub(super) struct Unready {
    pub(super) why: String,
    /// Error of a controller on which this run has lost its lease.
    lost: Option<NodeError>,
    /// Controllers whose node answers, but not their Kafka.
    silent: BTreeSet<NodeName>,
    /// Controllers for which kbo has no login.
    pub(super) shut: BTreeMap<NodeName, NodeError>,
    /// Whether a majority follows a leader that did not answer itself.
    follows: bool,
    /// Whether all answer and are enough for an election, but none leads, or the leader has not heard from all yet.
    elects: bool,
}

/// The state that every partition has to reach.
pub(super) enum Expected<'a> {
    /// As before the stop.
    AsBefore(&'a [PartitionState]),
    /// In sync on each of these node ids that has a replica.
    On(BTreeSet<i32>),
}

impl Expected<'_> {
    pub(super) fn short(&self, now: &[PartitionState]) -> Vec<String> {
        let is_short =
            |state: &PartitionState, isr: &[i32]| state.leader < 0 || isr.iter().any(|id| !state.isr.contains(id));
        let name = PartitionState::to_string;
        match self {
            Expected::AsBefore(before) if now.is_empty() => before.iter().map(name).collect(),
            Expected::AsBefore(before) => before
                .iter()
                .filter_map(|old| {
                    let at = now.binary_search_by(|new| (&new.topic, new.partition).cmp(&(&old.topic, old.partition)));
                    match at {
                        // A partition without a leader before the run lacked nodes that this run has not touched.
                        Ok(at) if old.leader >= 0 && is_short(&now[at], &old.isr) => Some(name(old)),
                        // The topic may have been deleted just before the stop.
                        Err(_) | Ok(_) => None,
                    }
                })
                .collect(),
            Expected::On(ids) => now
                .iter()
                .filter(|state| {
                    let isr: Vec<i32> = state.replicas.iter().copied().filter(|id| ids.contains(id)).collect();
                    // All replicas are on nodes that were down before or are gone for good, so the partition is no
                    // worse than before.
                    !isr.is_empty() && is_short(state, &isr)
                })
                .map(name)
                .collect(),
        }
    }
}

fn sign_of_life(role: Role) -> KafkaQuestion {
    match role.is_broker() {
        true => KafkaQuestion::Alive,
        false => KafkaQuestion::Quorum,
    }
}

/// Whether a voter with this log end offset keeps up.
pub(super) fn is_near(quorum: &QuorumState, end: i64) -> bool {
    end >= 0 && quorum.high_watermark - end <= NEAR
}

/// Whether the broker may answer later, as after a reboot or a restart of the engine. A rejected login will not change.
pub(super) fn is_for_now(kind: NodeErrorKind) -> bool {
    kind.may_pass() && kind != NodeErrorKind::Refused
}

/// Why a quorum of `running` controllers is not operational yet; `None` if it is.
fn shortfall(quorum: &QuorumState, running: usize) -> Option<String> {
    if quorum.leader_id < 0 {
        return Some("the quorum has no leader".to_owned());
    }
    if quorum.high_watermark < 0 {
        return Some("the quorum has no high watermark yet".to_owned());
    }
    let near = quorum.voters.iter().filter(|(_, end)| is_near(quorum, *end)).count();
    // Voters that were down before the run stay down, so only the running ones have to keep up.
    let wanted = running.min(quorum.voters.len());
    let voters = counted(wanted, "voter is|voters are");
    (near < wanted).then(|| format!("{near} of {voters} near the high watermark"))
}

/// A wait with a time limit that regularly reports what it is waiting for.
struct Wait<'a, F> {
    orchestrator: &'a Orchestrator,
    /// What is waited for, by why it is not there yet.
    what: F,
    from: Duration,
    said: Duration,
    limit: Duration,
    may_hurry: bool,
}

impl<'a, F: Fn(Delay) -> Waiting> Wait<'a, F> {
    fn new(orchestrator: &'a Orchestrator, what: F) -> Self {
        let now = orchestrator.clock.monotonic();
        Self {
            orchestrator,
            what,
            from: now,
            said: now,
            limit: orchestrator.settings.ready_timeout,
            may_hurry: true,
        }
    }

    fn lasted(&self) -> Duration {
        self.orchestrator.elapsed(self.from)
    }

    /// Starts the time limit again, after progress.
    fn begin_again(&mut self) {
        self.from = self.orchestrator.clock.monotonic();
    }

    /// Sleeps for the polling interval, or fails with the last reason once the time limit is reached.
    async fn pause(&mut self, why: Delay) -> Result<(), StepError> {
        let now = self.orchestrator.clock.monotonic();
        let waited = now.saturating_sub(self.from);
        let limit = self.limit;
        let waiting = (self.what)(why);
        if waited >= limit {
            let text = format!("waited {} s for {waiting}", limit.as_secs());
            return Err(StepError::Other(text));
        }
        if self.may_hurry && self.orchestrator.cancel.urgency() >= Urgency::Hurry {
            let text = format!("interrupted while waiting for {waiting}");
            return Err(StepError::Interrupted(text));
        }
        if now.saturating_sub(self.said) >= SAY_EVERY {
            self.said = now;
            self.orchestrator.monitor.event(MonitorEvent::Waiting(waiting));
        }
        self.orchestrator.clock.sleep(self.orchestrator.settings.poll).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(topic: &str, leader: i32, replicas: &[i32], isr: &[i32]) -> PartitionState {
        PartitionState {
            topic: topic.to_owned(),
            partition: 0,
            leader,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            offline: vec![],
        }
    }

    #[test]
    fn a_partition_all_of_whose_replicas_were_down_before_is_not_short() {
        let up = Expected::On([1, 2].into());
        let now = [
            partition("on-a-dead-broker-alone", -1, &[3], &[3]),
            partition("whole-on-those-up", 1, &[1, 3], &[1]),
            partition("without-a-leader", -1, &[1, 3], &[3]),
            partition("out-of-sync", 1, &[1, 2], &[1]),
        ];
        assert_eq!(up.short(&now), ["without-a-leader-0", "out-of-sync-0"]);
    }
}
