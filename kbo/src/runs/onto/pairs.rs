//! Which node of the copy takes the place of which node of the original.

use kbo_core::config::Access;
use kbo_core::config::map::Stated;
use kbo_core::inventory::Node;

use super::Onto;
use super::machine::Machine;
use super::original::Original;
use super::text::is_ip;
use crate::error::Error;

/// A node of the original, and the node that takes its place.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) original: Original,
    pub(super) node: Node,
    pub(super) stated: Stated,
    pub(super) machine: Machine,
    /// Whether the node's directories are paths in its container.
    pub(super) has_inner_paths: bool,
    pub(super) network: String,
    /// Its fixed address in that network.
    pub(super) ip: Option<String>,
}

/// Pairs nodes by `[map.nodes]`, then by name, then by their order within a role. Blocks while names are resolved.
pub(super) fn pairs(originals: Vec<Original>, onto: &Onto) -> Result<Vec<Pair>, Error> {
    let copy = &onto.config.cluster_name;
    let mut free: Vec<&Node> = onto.config.cluster.start_order().iter().collect();
    let mut take = |is_it: &dyn Fn(&Node) -> bool| Some(free.remove(free.iter().position(|node| is_it(node))?));
    let mut partners: Vec<Option<&Node>> = vec![None; originals.len()];
    for (from, to) in &onto.map.nodes {
        let at = originals.iter().position(|old| old.node.name.as_str() == from);
        let at = at.ok_or_else(|| Error::usage(format!("map.nodes: the backup has no node {from}")))?;
        let found = take(&|node| node.name.as_str() == to && node.role == originals[at].node.role);
        let role = originals[at].node.role;
        let unfound = || Error::usage(format!("map.nodes: {copy} has no {role} {to}, or it is mapped twice"));
        partners[at] = Some(found.ok_or_else(unfound)?);
    }
    for by_name in [true, false] {
        for (old, partner) in originals
            .iter()
            .zip(&mut partners)
            .filter(|(_, partner)| partner.is_none())
        {
            *partner = take(&|node| node.role == old.node.role && (!by_name || node.name == old.node.name));
        }
    }
    let hint = "a clone has as many nodes of each role as the backup; several may be on one machine";
    if let Some(node) = free.first() {
        let text = format!("the backup has no {} for the node {} of {copy}", node.role, node.name);
        return Err(Error::usage(text).hint(hint));
    }
    let pair = |(original, partner): (Original, Option<&Node>)| {
        let Node { role, name, .. } = &original.node;
        let unpaired = Error::usage(format!("{copy} has no {role} for the node {name} of the backup")).hint(hint);
        partner.and_then(|node| Pair::of(original, node, onto)).ok_or(unpaired)
    };
    originals.into_iter().zip(partners).map(pair).collect()
}

impl Pair {
    fn of(original: Original, node: &Node, onto: &Onto) -> Option<Self> {
        let (access, stated) = (onto.config.access.get(&node.name)?, onto.stated.get(&node.name)?);
        let old = match original.body["HostConfig"]["NetworkMode"].as_str() {
            None | Some("" | "default") => "bridge",
            Some(name) => name,
        };
        let network = stated.keys.network.as_ref().or(onto.map.networks.get(old));
        let mapped = original.inner_hosts.iter().filter(|host| is_ip(host));
        let mapped = mapped
            .filter_map(|host| onto.map.hosts.get(host))
            .find(|host| is_ip(host));
        let mut pair = Self {
            node: node.clone(),
            stated: stated.clone(),
            machine: Machine::of(access),
            has_inner_paths: matches!(access, Access::Docker { .. }),
            network: network.map_or(old, String::as_str).to_owned(),
            ip: stated.keys.ip.as_ref().or(mapped).cloned(),
            original,
        };
        if !pair.has_named_network() {
            pair.ip = None;
        }
        Some(pair)
    }

    /// Whether its network is one in which containers have fixed addresses and find each other by name.
    pub(super) fn has_named_network(&self) -> bool {
        !matches!(self.network.as_str(), "host" | "bridge" | "none")
    }

    /// The name of its container in the network.
    pub(super) fn hostname(&self) -> String {
        let name = self.stated.keys.hostname.as_ref().unwrap_or(&self.node.container);
        name.to_ascii_lowercase()
    }
}

/// Whether all nodes of the copy are in one named network of one machine.
pub(super) fn are_together(pairs: &[Pair]) -> bool {
    let is_with = |one: &Pair, other: &Pair| one.machine.is(&other.machine) && one.network == other.network;
    pairs
        .iter()
        .all(|pair| pair.has_named_network() && is_with(pair, &pairs[0]))
}
