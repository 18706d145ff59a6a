//! The last step of an import: fills in missing values, marks them as assumed, orders the nodes and writes the file.

use kbo_core::ids::ClusterName;

use super::{Assumed, ImportError, Ledger, Overrides, Parts};
use crate::setup::draft::{Commented, Draft, DraftCompanion, DraftNode, start_rank};

/// Data directory in the sample configuration of the Bash tool.
const USUAL_DATA: &str = "/data/cluster/data";
const USUAL_COLD: &str = "/backup/cold";

pub(super) fn finish(
    file: &str,
    overrides: &Overrides,
    mut parts: Parts,
) -> Result<(String, Vec<Assumed>), ImportError> {
    if parts.nodes.is_empty() {
        let hint = "list the nodes under [nodes] as NAME=ADDRESS, or import the folder of the Ansible inventory that defines them";
        return Err(ImportError::new(file, None, "no node is defined", hint));
    }
    let mut assumed = std::mem::take(&mut parts.assumed);
    let mut made_up = |key: &str, value: &str, why: &str| {
        assumed.push(Assumed {
            key: key.to_owned(),
            value: value.to_owned(),
            why: why.to_owned(),
        });
        Commented::with(value.to_owned(), format!("ASSUMED: {why}"))
    };
    let name = match overrides.name.clone().or(parts.name) {
        Some(name) => {
            name.parse::<ClusterName>()
                .map_err(|error| ImportError::new(file, None, error.to_string(), "choose another with --name"))?;
            Commented::plain(name)
        }
        None => made_up(
            "cluster.name",
            "kafka",
            "the files do not name the cluster; set it with --name",
        ),
    };
    let cold = match overrides.cold.clone().or(parts.cold) {
        Some(cold) => Commented::with(cold, "backups; older archives there are left unchanged"),
        None => made_up(
            "storage.cold",
            USUAL_COLD,
            "the files name no directory for backups; set it with --cold",
        ),
    };
    if parts.nodes.iter().any(|node| node.data.value.is_empty()) {
        let said = made_up("data", USUAL_DATA, "the files do not say where Kafka's log dirs are");
        for node in parts.nodes.iter_mut().filter(|node| node.data.value.is_empty()) {
            node.data = Commented {
                value: vec![said.value.clone()],
                remark: said.remark.clone(),
            };
        }
    }
    for node in &parts.nodes {
        if let Some(remark) = &node.role.remark {
            assumed.push(Assumed {
                key: format!("node.{}.role", node.name),
                value: node.role.value.to_string(),
                why: remark.clone(),
            });
        }
    }
    let startup = parts.startup.map(|(_, names)| names).unwrap_or_default();
    let nodes = ordered(parts.nodes, &startup);
    parts.companions.sort_by_key(|(kind, companion)| {
        let place = startup.iter().position(|name| is_companion(companion, name));
        (place.unwrap_or(usize::MAX), *kind)
    });
    let draft = Draft {
        companions: parts.companions.into_iter().map(|(_, companion)| companion).collect(),
        head: head(file, &nodes),
        id: parts.id.map(Commented::plain),
        warn_free_percent: parts.warn_free_percent,
        retention: parts.retention,
        log_file: parts.log_file,
        containers: parts.containers,
        ..Draft::new(name, cold, nodes)
    };
    Ok((draft.to_toml(), assumed))
}

fn head(file: &str, nodes: &[DraftNode]) -> Vec<String> {
    let mut head = vec![
        format!("kbo.toml, made by `kbo import-config` of {file}."),
        "Review it, then run `kbo ssh-setup` (host keys and logins) and `kbo check`.".to_owned(),
    ];
    if nodes.iter().any(|node| node.role.remark.is_some()) {
        head.push("Roles marked as guessed are derived from names. Correct them if necessary.".to_owned());
    }
    head
}

/// Sorts the nodes: controllers, combined nodes, brokers, each in the given order. Nodes that it lacks come last, in
/// the order of the file.
fn ordered(mut nodes: Vec<DraftNode>, startup: &[String]) -> Vec<DraftNode> {
    nodes.sort_by_key(|node| {
        let place = startup.iter().position(|name| is_called(node, name));
        (start_rank(node.role.value), place.unwrap_or(usize::MAX))
    });
    nodes
}

/// Whether the node has this name. Later versions of the tool use the names of containers, too.
fn is_called(node: &DraftNode, name: &str) -> bool {
    node.name == name || node.container.as_deref() == Some(name)
}

fn is_companion(companion: &DraftCompanion, name: &str) -> bool {
    companion.name == name || companion.container.as_deref() == Some(name)
}

/// Records where the start order went, and in which respects it was changed.
pub(super) fn startup(ledger: &mut Ledger, parts: &Parts) {
    let Some((id, names)) = &parts.startup else { return };
    let find = |name: &String| parts.nodes.iter().find(|node| is_called(node, name));
    let mut to = "the order of [[node]]".to_owned();
    let strangers: Vec<&str> = names
        .iter()
        .filter(|name| find(name).is_none() && !parts.companions.iter().any(|(_, one)| is_companion(one, name)))
        .map(String::as_str)
        .collect();
    if !strangers.is_empty() {
        to.push_str(&format!(" (except {}: no such node)", strangers.join(" ")));
    }
    let order: Vec<&DraftNode> = names.iter().filter_map(find).collect();
    let broker = order.iter().position(|node| !node.role.value.is_controller());
    if broker.is_some_and(|at| order[at..].iter().any(|node| node.role.value.is_controller())) {
        to.push_str(" (but controllers start before brokers)");
    }
    ledger.carry(*id, to);
}
