//! Findings about nodes that would not survive their next start, or might not.

use super::supervisors::move_out;
use super::{Finding, FindingKind};
use crate::inventory::{Dataset, Node, Runner};
use crate::plan::{Plan, Saving};
use crate::ports::node::NodeFacts;
use crate::run::hazard::{Doubt, Hazard};
use crate::run::machine::Operation;

const OVERRIDE: &str = "if kbo is wrong, --trust-restart overrides this";

/// A backup's configuration may have the script as it was.
const RESTORE: &str = "kbo restore latest --only data";

fn hazards(facts: &NodeFacts) -> impl Iterator<Item = &Hazard> {
    facts.kafka.iter().flatten().flat_map(|setup| &setup.hazards)
}

impl NodeFacts {
    pub(crate) fn is_formatted(&self) -> bool {
        self.log_dirs.iter().any(|dir| dir.meta.is_some())
    }

    /// The doubt about its next start, unless records have ended it.
    pub(crate) fn doubt(&self) -> Option<&Doubt> {
        self.start_risk
            .as_ref()
            .filter(|risk| !risk.has_survivors)
            .map(|risk| &risk.doubt)
    }
}

/// What the node does at each start, and how a container differs that does not.
fn described(facts: &NodeFacts) -> Option<(String, String)> {
    let id = facts
        .log_dirs
        .iter()
        .find_map(|dir| dir.meta.as_ref()?.cluster_id.as_ref());
    let id = id.map_or_else(|| "of the backup".to_owned(), ToString::to_string);
    let told = hazards(facts).map(|hazard| (hazard.to_string(), hazard.remedy(&id)));
    let (deeds, remedies): (Vec<_>, Vec<_>) = told.unzip();
    (!deeds.is_empty()).then(|| (deeds.join(", and "), remedies.join(" and ")))
}

/// How the node comes to differ so.
fn remade(node: &Node, remedies: &str) -> String {
    match node.runner {
        Runner::Pod => format!("let its StatefulSet start it {remedies}"),
        Runner::Container => format!("recreate the container under its name {remedies}"),
        Runner::Service => format!("let its unit start it {remedies}, run `systemctl daemon-reload`"),
    }
}

/// The refusal to start a node that is down, if its start would wipe its data.
pub(crate) fn wiped_by_its_start(node: &Node, facts: &NodeFacts) -> Option<Finding> {
    let (deeds, remedies) = described(facts)?;
    let is_down = matches!(&facts.container, Ok(Some(container)) if !container.state.is_up());
    let hint = format!(
        "run `kbo backup`, which leaves it down; {}, and run `{RESTORE}`; {OVERRIDE}",
        remade(node, &remedies)
    );
    let finding = Finding::refusal(format!("a start would wipe its data: {deeds}"));
    (is_down && facts.is_formatted() && hazards(facts).any(Hazard::wipes)).then(|| finding.on(&node.name).hint(hint))
}

/// The finding about a node whose start does harm, by what the plan does with it.
pub(crate) fn harmed_by(plan: &Plan, node: &Node, facts: &NodeFacts) -> Option<Finding> {
    let ((deeds, remedies), name) = (described(facts)?, &node.name);
    let text = format!("it would not survive a stop: {deeds}");
    let remade = remade(node, &remedies);
    let mut finding = match plan.operation {
        Operation::Remove | Operation::Format | Operation::HotBackup => return None,
        _ if plan.stops(name) && !node.runner.is_container() => {
            Finding::refusal(text).hint(format!("{remade}; {OVERRIDE}"))
        }
        _ if plan.stops(name) => Finding::refusal(text).hint(format!("{}; {OVERRIDE}", move_out(&remedies, RESTORE))),
        _ if plan.swapped_datasets(name).contains(&Dataset::Data) => {
            Finding::refusal(format!("it would not start on the restored data: {deeds}")).hint(format!(
                "run `kbo backup` if it has records; {remade}, and restore with --only data; {OVERRIDE}"
            ))
        }
        // A new container may have another command.
        _ if plan.containers.contains_key(name) || !facts.is_formatted() => return None,
        _ if plan.starts(name) => wiped_by_its_start(node, facts).unwrap_or_else(|| Finding::warning(deeds)),
        operation if operation.makes_backup() => {
            Finding::note(text).hint(format!("a restore needs a stop: for that, {remade}; {OVERRIDE}"))
        }
        _ => return None,
    };
    finding.kind = FindingKind::HarmfulRestart;
    Some(finding.on(name))
}

pub(crate) fn in_doubt(doubt: &Doubt) -> String {
    format!("it is in doubt whether its records survive a restart: {doubt}")
}

/// The finding about a node whose start kbo doubts, with what the plan does about that.
pub(crate) fn doubted_in(plan: &Plan, node: &Node, facts: &NodeFacts) -> Option<Finding> {
    const TRUST: &str = "if you know that the start is harmless, add --trust-restart";
    let (name, safeguard) = (&node.name, &plan.safeguard);
    // The plan also doubts the replacement of a container whose records have survived.
    let risk = facts.start_risk.as_ref();
    let risk = risk.filter(|risk| !risk.has_survivors || safeguard.doubted.contains(name))?;
    let text = in_doubt(&risk.doubt);
    let finding = if safeguard.doubted.contains(name) {
        let remedy = match (safeguard.saving, safeguard.exposed.is_empty()) {
            (Some(Saving::InWindow), _) => {
                "No copy on the node would be safe, so kbo saves them to the store before the start, and the window is longer"
            }
            (Some(Saving::Ahead), false) if safeguard.may_stop_all => {
                "kbo first makes an instant backup, or else a cold one of the whole cluster"
            }
            (Some(Saving::Ahead), false) => "kbo first makes an instant backup, and refuses if it cannot",
            (Some(Saving::Ahead), true) | (None, _) => "kbo keeps them where the start cannot reach them",
        };
        Finding::warning(format!("{text}. {remedy}")).hint(TRUST)
    } else if plan.operation == Operation::Stop && plan.stops(name) {
        Finding::warning(text)
            .hint("start it with `kbo start`, which keeps them safe first, or run `kbo backup` while it is down")
    } else if plan.operation == Operation::InstantBackup {
        Finding::note(text).hint(TRUST)
    } else {
        return None;
    };
    Some(finding.on(name).of_kind(FindingKind::DoubtfulRestart))
}

/// What has to come before any change of a pod's template, because that replaces the pod.
pub(super) fn before_a_new_pod(facts: &NodeFacts) -> Option<String> {
    if let Some((_, remedies)) = described(facts) {
        return Some(format!(
            "do not replace the pod as it is: first let its StatefulSet start it {remedies}; then a cold backup needs no freeze"
        ));
    }
    let text = |doubt| {
        format!("run `kbo backup --cold` before you change its pods, because a new pod may wipe the data: {doubt}")
    };
    facts.doubt().map(text)
}
