//! Notices that a container has ended while a run waits for its Kafka, and asks the node why.

use std::time::Duration;

use crate::inventory::{Member, Node};
use crate::orchestrator::Orchestrator;
use crate::ports::node::{ContainerState, Incarnation, NodeError, NodeErrorKind, NodeFacts};
use crate::run::stopped_by::RECREATE;

/// A container that is down for longer has ended. `docker restart` takes less.
pub(super) const MOMENT: Duration = Duration::from_secs(2);

/// How long systemd or the engine may take to start a container, if there is a reason to wait for them.
const KEEPER_STARTS: Duration = Duration::from_secs(15);

/// Where starts are queued, the first node may give up waiting for the others. The kubelet then pauses for about 10 and 20 seconds.
const QUEUED_AGAIN: Duration = Duration::from_secs(35);

/// So many attempts a patient wait gives a restart policy.
const RESTARTS: u32 = 3;

/// What a wait has seen of one container.
#[derive(Default)]
pub(super) struct ExitWatch {
    /// An undo has nothing else to try, and a process that was there before the run may fail for a reason that has passed.
    is_patient: bool,
    was_found_up: bool,
    /// The start of the process that was last seen running.
    started: Option<String>,
    down_since: Option<Duration>,
    /// How often a restart policy has replaced the process.
    restarts: u32,
}

impl ExitWatch {
    pub(super) fn new(is_undoing: bool, was_found_up: bool) -> Self {
        Self {
            is_patient: is_undoing || was_found_up,
            was_found_up,
            ..Self::default()
        }
    }

    /// Looks at the container. Returns the error if it has ended, even if a restart policy has started it again.
    pub(super) async fn exit(&mut self, o: &Orchestrator, node: &Node) -> Option<NodeError> {
        let now = o.transport(&node.name).ok()?.look().await.ok()?;
        if matches!(now.state, ContainerState::Running | ContainerState::Paused) {
            self.down_since = None;
            let started = now.incarnation?.started;
            if self.started.replace(started.clone())? == started {
                return None;
            }
            // An operator or an engine that restarts has not seen Kafka fail, and leaves the count at zero.
            let facts = o.log_dirs_now(&node.name).await.ok()?;
            let by_policy = matches!(&facts.container, Ok(Some(container)) if container.restarts > 0);
            self.restarts += u32::from(by_policy || node.unit.is_some());
            let allowed = if self.is_patient || node.runner.queues_starts() {
                RESTARTS
            } else {
                0
            };
            return (self.restarts > allowed).then(|| exited(node.into(), Some(facts)));
        }
        let has_ended = now.incarnation.is_some_and(|run| run.finished != Incarnation::NEVER);
        if node.runner.queues_starts() && now.state == ContainerState::Restarting && !has_ended {
            return None;
        }
        // `systemctl start` may return before the unit has started the container.
        let is_awaited = node.unit.is_some() && self.started.is_none();
        let patience = if now.state == ContainerState::Restarting && node.runner.queues_starts() {
            QUEUED_AGAIN
        } else if now.state == ContainerState::Restarting && (self.is_patient || is_awaited) {
            KEEPER_STARTS
        } else {
            MOMENT
        };
        let since = *self.down_since.get_or_insert_with(|| o.clock.monotonic());
        if o.elapsed(since) <= patience {
            return None;
        }
        let error = exited(node.into(), o.log_dirs_now(&node.name).await.ok());
        if !self.was_found_up || now.state != ContainerState::Restarting {
            return Some(error);
        }
        // Its restart policy may pause for minutes, and a start leaves it to that.
        let (logs, name) = (node.logs(), &node.name);
        Some(error.hint(format!(
            "see {logs}; once that is mended, `kbo restart {name}` starts it at once"
        )))
    }
}

pub(super) fn exited(member: Member<'_>, facts: Option<NodeFacts>) -> NodeError {
    // A unit may remove a container that has exited.
    if facts
        .as_ref()
        .is_some_and(|facts| matches!(facts.container, Ok(None)) && facts.unit.is_none())
    {
        return NodeError::new(NodeErrorKind::State, "its container was removed").hint(RECREATE);
    }
    let cause = facts.and_then(|facts| facts.exit_cause);
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    NodeError::new(
        NodeErrorKind::State,
        format!("its {} has exited{cause}", member.runner()),
    )
    .hint(format!("see {}", member.logs()))
}
