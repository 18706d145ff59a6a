//! Additional conditions for an instant backup: all nodes can be frozen, their files can be hardlinked, and the disks
//! always hold all data.
//!
//! The settings of topics come from the nodes' metadata logs, so reading them needs no permission in Kafka.

use super::degraded::broken_partitions;
use super::log_dirs::data;
use super::topics::{Topics, unknown};
use super::{Finding, FindingKind, Judge, Severity, Subject};
use crate::inventory::{Member, Node};
use crate::ports::node::{ContainerState, LinkProbe, NodeFacts, PartitionState};
use crate::run::machine::Mode;
use crate::text::{counted, some_of};

/// Alternative named in every refusal here.
const COLD: &str = "`kbo backup --cold` stops the cluster instead";

/// A container that its engine has started again so often does not come up by itself.
const LOOP: u32 = 2;

impl Judge<'_> {
    pub(super) fn instant(&mut self) {
        if self.mode() == Some(Mode::Cold)
            && let Some(text) = Topics::of(self.input.facts).remote_segments()
        {
            self.warn(None, text)
                .advise("back up the remote storage with another tool");
        }
        if self.mode() != Some(Mode::Instant) {
            return;
        }
        let broken = broken_partitions(self.input);
        for node in self.input.cluster.start_order() {
            // A node without facts is refused elsewhere.
            if let Some(Ok(facts)) = self.input.facts.get(&node.name) {
                self.restarting(node, facts, broken.fenced.contains(&node.name));
                self.freezable(node.into(), facts);
                self.all_on_disk(node, facts);
            }
        }
        let facts = self.input.facts;
        if let Some(error) = unknown(facts) {
            let message = format!(
                "cannot tell whether topics allow unclean elections, preallocate segments or use remote storage: {}",
                error.message
            );
            self.warn(None, message).hint = error.hint.clone();
        }
        let topics = Topics::of(facts);
        self.topics_on_disk(&topics);
        self.unclean_elections(&topics);
        self.under_min_isr(&topics);
    }

    fn refuse_freeze(&mut self, node: impl Subject, message: impl Into<String>) -> &mut Finding {
        let finding = self.refuse(node, message);
        finding.kind = FindingKind::NoFreeze;
        finding
    }

    /// A container in a restart loop may run at one moment and be gone at the next. In between it looks like any other,
    /// except that its broker never registers.
    fn restarting(&mut self, node: &Node, facts: &NodeFacts, is_fenced: bool) {
        let Ok(Some(container)) = &facts.container else {
            return;
        };
        let is_between = container.state == ContainerState::Running && is_fenced && container.restarts >= LOOP;
        if container.state != ContainerState::Restarting && !is_between {
            return;
        }
        let message = format!(
            "{} keeps restarting: it may be down when the nodes are frozen",
            node.called()
        );
        let hint = node.runner.how_to_calm(&node.container);
        self.refuse(Some(node), message).advise(hint);
    }

    pub(super) fn freezable(&mut self, node: Member<'_>, facts: &NodeFacts) {
        if let Some(Err(error)) = &facts.freezer {
            let hint = error
                .hint
                .as_ref()
                .map_or_else(|| COLD.to_owned(), |hint| format!("{hint}; {COLD}"));
            let first =
                super::hazards::before_a_new_pod(facts).filter(|_| node.runner() == crate::inventory::Runner::Pod);
            self.refuse_freeze(node, error.message.clone())
                .advise(first.unwrap_or(hint));
        }
        for dir in data(facts) {
            if let LinkProbe::Fails(why) = &dir.link {
                let message = format!(
                    "files of {} cannot be hardlinked ({why}), and copying them would take longer than a node can be frozen",
                    dir.path
                );
                self.refuse_freeze(node, message).advise(COLD);
            }
        }
    }

    fn all_on_disk(&mut self, node: &Node, facts: &NodeFacts) {
        let Some(Ok(setup)) = &facts.kafka else { return };
        if setup.preallocates {
            let message =
                "its Kafka preallocates segments (log.preallocate): their length does not show where the records end";
            self.refuse_freeze(Some(node), message).advise(COLD);
        }
        if setup.remote_storage {
            let message = "its Kafka keeps closed segments in remote storage (remote.log.storage.system.enable), which cannot be captured at an instant";
            self.refuse_freeze(Some(node), message).advise(COLD);
        }
    }

    /// The same check for settings of individual topics.
    fn topics_on_disk(&mut self, topics: &Topics<'_>) {
        let preallocated = topics.with(|setup| setup.preallocates);
        if !preallocated.is_empty() {
            let message = format!(
                "segments are preallocated (preallocate), and their length does not show where the records end: {}",
                some_of(&preallocated)
            );
            self.refuse_freeze(None, message).advise(COLD);
        }
        let remote = topics.with(|setup| setup.remote_storage);
        if !remote.is_empty() {
            let message = format!(
                "closed segments are kept in remote storage (remote.storage.enable), which cannot be captured at an instant: {}",
                some_of(&remote)
            );
            self.refuse_freeze(None, message).advise(COLD);
        }
    }

    /// After a restore every broker counts as crashed. With unclean elections, a replica outside the ISR could become
    /// leader.
    fn unclean_elections(&mut self, topics: &Topics<'_>) {
        let partitions = self.input.partitions.unwrap_or_default().iter();
        let allowing: Vec<&PartitionState> = partitions.filter(|one| topics.elects_uncleanly(one)).collect();
        let mut names: Vec<String> = allowing.iter().map(|partition| partition.topic.clone()).collect();
        names.dedup();
        if names.is_empty() {
            return;
        }
        let is_short = |partition: &&&PartitionState| partition.isr.len() < partition.replicas.len();
        let short: Vec<String> = allowing.iter().filter(is_short).map(ToString::to_string).collect();
        let allowed = format!("unclean.leader.election.enable is on for {}", some_of(&names));
        match short.is_empty() {
            true => {
                let text = format!("{allowed}; this does no harm while every replica is in sync");
                self.note(None, text);
            }
            false => {
                let text = format!(
                    "{allowed}, and replicas are out of sync: after a restore one of them might become leader and lose records ({})",
                    some_of(&short)
                );
                let hint = format!("wait until all are in sync, or {COLD}");
                self.refuse_freeze(None, text).advise(hint);
            }
        }
    }

    /// Records that such a partition has lost since were never acknowledged, but the backup would be of a cluster that
    /// does not accept records.
    fn under_min_isr(&mut self, topics: &Topics<'_>) {
        let partitions = self.input.partitions.unwrap_or_default().iter();
        let under = partitions.filter(|one| topics.is_under_min_isr(one));
        let under: Vec<String> = under.map(ToString::to_string).collect();
        if under.is_empty() {
            return;
        }
        let message = format!(
            "{} fewer replicas in sync than min.insync.replicas: {}",
            counted(under.len(), "partition has|partitions have"),
            some_of(&under)
        );
        match self.input.allow_degraded {
            true => _ = self.find(Severity::Warning, None, message),
            false => {
                let hint = "wait until they are in sync; --allow-degraded backs up the cluster as it is";
                self.refuse_freeze(None, message).advise(hint);
            }
        }
    }

    /// A node thaws by itself within a second. If even that has failed, the operator has to know.
    pub(super) fn left_frozen(&mut self, node: Member<'_>, facts: &NodeFacts) {
        let Some(run) = facts.left_frozen() else { return };
        let message = format!("run {run} has frozen {} and not thawed it", node.called());
        self.refuse(node, message).advise("thaw it: kbo recover");
    }
}
