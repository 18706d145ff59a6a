//! Findings from Kafka itself: whether its quorum would form again, and which partitions are already degraded.

use super::{Finding, FindingKind, Judge, Purpose, Severity};
use crate::ids::NodeName;
use crate::inventory::{Cluster, Dataset, Node};
use crate::plan::Plan;
use crate::ports::node::{Cause, NodeErrorKind};
use crate::run::machine::Operation;
use crate::text::{counted, some_of};

/// Refuses a plan that stops Kafka, and would then wait for an answer for which kbo has no login. A new container may have other listeners.
pub(crate) fn refuse_blind_restart(plan: &Plan, cluster: &Cluster, findings: &mut [Finding]) {
    let restarts = |node: &Node| plan.stops(&node.name) && plan.starts(&node.name);
    if plan.operation != Operation::Create && cluster.start_order().iter().any(restarts) {
        // Restored configuration directories may have the credentials.
        let gets_config = |node: &NodeName| plan.swapped_datasets(node).contains(&Dataset::Config);
        let is_final = |finding: &&mut Finding| match finding.kind {
            FindingKind::UnsupportedMechanism | FindingKind::NoValidToken => true,
            FindingKind::NoCredentials => !finding.node.as_ref().is_some_and(gets_config),
            _ => false,
        };
        for finding in findings.iter_mut().filter(is_final) {
            finding.severity = Severity::Refusal;
        }
    }
}

impl Judge<'_> {
    pub(super) fn kafka(&mut self) {
        if let (true, Some(Err(why))) = (self.backs_up_data(), self.input.quorum) {
            let text = format!("the controllers are not operational: {why}");
            let hint = "a cluster that is stopped in this state may not come up again; repair the quorum first";
            self.refuse(None, text).advise(hint);
        }
        let needs_majority =
            self.backs_up_data() || matches!(self.input.purpose, Purpose::Restore { starts: true, .. });
        if needs_majority && self.runs_without_majority() {
            let text = "it is running, but with too few controllers to become operational again";
            let hint = "start the controllers first, or stop everything: kbo start, kbo stop";
            let finding = Finding::refusal(text).of_kind(FindingKind::LostQuorum);
            self.findings.push(finding.hint(hint));
        }
        self.unasked();
        let Some(partitions) = self.input.partitions else {
            return;
        };
        let short: Vec<String> = partitions
            .iter()
            .filter(|partition| partition.leader < 0 || partition.isr.len() < partition.replicas.len())
            .map(ToString::to_string)
            .collect();
        if !short.is_empty() {
            let message = format!(
                "{} under-replicated or leaderless: {}",
                counted(short.len(), "partition is|partitions are"),
                some_of(&short)
            );
            self.warn(None, message);
        }
    }

    /// A backup would stop the cluster without being able to tell whether it is up again. A restore or a restart, on
    /// the other hand, may be the repair, unless kbo has no login at all ([`refuse_blind_restart`]). If one broker does not answer,
    /// it may be down; if none does, kbo more likely cannot reach them.
    fn unasked(&mut self) {
        let is_backup = self.backs_up_data();
        for (name, error) in self.input.unasked {
            let node = self.input.cluster.node(name);
            let may_answer = error.kind == NodeErrorKind::Unreachable;
            let message = match may_answer {
                true => format!("its Kafka does not answer now: {error}"),
                false => format!("its Kafka cannot be asked whether it is ready: {error}"),
            };
            let is_refused = is_backup && (!may_answer || self.input.partitions.is_none());
            let severity = if is_refused {
                Severity::Refusal
            } else {
                Severity::Warning
            };
            let finding = self.find(severity, node, message);
            finding.hint.clone_from(&error.hint);
            finding.kind = match error.cause {
                Some(Cause::UnsupportedMechanism) => FindingKind::UnsupportedMechanism,
                Some(Cause::NoCredentials) => FindingKind::NoCredentials,
                Some(Cause::NoValidToken) => FindingKind::NoValidToken,
                _ => FindingKind::Other,
            };
        }
    }

    fn runs_without_majority(&self) -> bool {
        let is_up = |node: &Node| match self.input.facts.get(&node.name) {
            Some(Ok(facts)) => {
                matches!(&facts.container, Ok(Some(container)) if container.state.is_up())
            }
            _ => false,
        };
        let cluster = self.input.cluster;
        cluster.start_order().iter().any(is_up) && !cluster.has_majority(is_up)
    }
}
