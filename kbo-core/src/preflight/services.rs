//! Findings about nodes that are no containers.

use super::{Finding, FindingKind, Severity};
use crate::inventory::{Node, Runner};
use crate::plan::Plan;
use crate::ports::node::{ContainerFacts, NodeFacts};

/// The refusal if the plan would stop or start a node that does not allow it.
pub(crate) fn hindered(plan: &Plan, node: &Node, facts: &NodeFacts) -> Option<Finding> {
    if let Some(refusal) = super::pods::left_down(plan, node) {
        return Some(refusal);
    }
    let unit = facts.unit.as_ref()?;
    let stop = unit.cannot_stop.as_ref().filter(|_| plan.stops(&node.name));
    let start = unit.cannot_start.as_ref().filter(|_| plan.starts(&node.name));
    // What keeps a pod from being stopped is there to stay, so its backup becomes an instant one.
    if let (Runner::Pod, true, Some(why)) = (node.runner, plan.operation.makes_backup(), &unit.cannot_stop) {
        let mut finding = Finding::of_error(&node.name, why).of_kind(FindingKind::HarmfulRestart);
        finding.severity = stop.map_or(Severity::Note, |_| Severity::Refusal);
        return Some(finding);
    }
    Some(Finding::of_error(&node.name, stop.or(start)?))
}

/// The warning if a backup would not have the unit of a service.
pub(super) fn lacks_unit(node: &Node, container: &ContainerFacts) -> Option<Finding> {
    let files = container.definition["Service"]["Files"].as_object()?;
    let text = format!(
        "systemd shows no unit file of {}, as for a masked one: the backup lacks it",
        node.container
    );
    let has_unit = files.keys().any(|path| path.ends_with(".service"));
    (!has_unit).then(|| Finding::warning(text).on(&node.name))
}

/// The refusal to create or remove the container of a node that has none.
pub(crate) fn has_no_container(node: &Node) -> Option<Finding> {
    let name = &node.name;
    if node.runner == Runner::Pod {
        let finding = Finding::refusal("is a pod, which its StatefulSet creates and removes");
        return Some(finding.on(name).hint("install or uninstall Kafka with Helm or kubectl"));
    }
    let text = format!(
        "is {}: kbo neither installs nor removes Kafka or its unit",
        node.called()
    );
    let hint = format!(
        "`kbo start {name}` and `kbo stop {name}` work on it; for the other nodes of a mixed cluster, name them in this command"
    );
    (!node.runner.is_container()).then(|| Finding::refusal(text).on(name).hint(hint))
}
