//! Host names of the original that the copy cannot do without. In its containers they lead to its own nodes.
//!
//! kbo changes no address in the metadata log. That has the addresses of a dynamic quorum's voters, and those of the brokers.
//!
//! The voters find each other under their old names, and then announce their new addresses. In an unclean backup the original's
//! brokers still lead the partitions, and the clone's would fetch from them. Separate controllers therefore start alone, until they have
//! fenced those brokers. Combined nodes cannot wait for that, so the brokers' names are redirected too.

use std::collections::BTreeMap;

use kbo_core::inventory::Role;
use kbo_core::preflight::Finding;

use super::addresses::Addresses;
use super::original::MetadataLog;
use super::pairs::{Pair, are_together};
use super::text::{Endpoint, is_ip, is_local, shown};

/// How a name leads to a node of the copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Pin {
    /// By an entry in /etc/hosts of every container.
    Address(String),
    /// As an alias of this node in the copy's network.
    Alias(usize),
}

pub(super) type Pins = BTreeMap<String, Pin>;

/// The names to pin. Those that would have to be, and cannot, are refusals.
pub(super) fn pins(addresses: &Addresses<'_>, log: &MetadataLog, findings: &mut Vec<Finding>) -> Pins {
    let pairs = addresses.pairs;
    let mut pins = Pins::new();
    // Names that stay. One that cannot be pinned is refused where it is used.
    for (at, pair) in pairs.iter().enumerate() {
        let kept = pair
            .original
            .hosts
            .iter()
            .filter(|host| addresses.host(at, host) == **host);
        pins.extend(kept.filter_map(|host| Some((host.clone(), pin(addresses, at, host).ok()?))));
    }
    let mut pinned = |id: i32, (host, _): &Endpoint| -> Result<(), &'static str> {
        let at = pairs.iter().position(|pair| pair.original.node_id == Some(id));
        let at = at.ok_or("the backup has no such node")?;
        if is_local(host) {
            return match pairs[at].network == "host" && is_beside_original(pairs, &pairs[at]) {
                true => Err("the clone shares that address with the original"),
                false => Ok(()),
            };
        }
        let new = pin(addresses, at, host)?;
        match *pins.entry(host.clone()).or_insert_with(|| new.clone()) == new {
            true => Ok(()),
            false => Err("that name would have to lead to several nodes"),
        }
    };
    let mut unpinned = log.voters.iter().filter_map(|(id, endpoint)| {
        let at = pairs.iter().position(|pair| pair.original.node_id == Some(*id));
        let why = match at.is_some_and(|at| addresses.port(at, endpoint.1) != endpoint.1) {
            true => "[map.ports] changes that port",
            false => pinned(*id, endpoint).err()?,
        };
        Some(of_voter(*id, endpoint, why))
    });
    findings.extend(unpinned.next());
    // Controllers that start alone fence the original's brokers. A combined node cannot start without its broker.
    if pairs.iter().any(|pair| pair.node.role == Role::Combined) {
        let named: Vec<&String> = pairs
            .iter()
            .flat_map(|pair| &pair.original.listening.among_brokers)
            .collect();
        // A name may be a variable that only the container can resolve. Then every listener counts.
        let is_known = log.brokers.iter().any(|(.., listener)| named.contains(&listener));
        let fetched = log
            .brokers
            .iter()
            .filter(|(.., listener)| !is_known || named.contains(&listener));
        let leaders = fetched.filter(|(id, ..)| log.leaders.contains(id));
        let mut unpinned =
            leaders.filter_map(|(id, endpoint, _)| Some(of_leader(*id, endpoint, pinned(*id, endpoint).err()?)));
        findings.extend(unpinned.next());
    }
    pins
}

/// How a host of node `at` can lead to its copy, or why it cannot.
fn pin(addresses: &Addresses<'_>, at: usize, host: &str) -> Result<Pin, &'static str> {
    let (pairs, pair) = (addresses.pairs, &addresses.pairs[at]);
    if is_ip(host) {
        return Err("an IP address cannot be made to lead to another node");
    }
    let is_inner = pair.original.inner_hosts.contains(host);
    if !is_inner && is_beside_original(pairs, pair) {
        return Err("it is the name of a machine that the clone shares with the original");
    }
    if let Some(ip) = pair.ip.as_ref().filter(|ip| !addresses.is_of_original(ip, None)) {
        return Ok(Pin::Address(ip.clone()));
    }
    if are_together(pairs) {
        let shares = |old: &Pair| {
            old.original.machine.is(&pair.machine) && old.original.networks().any(|name| *name == pair.network)
        };
        // While a container is down, the engine asks DNS for its names. DNS may know the original's.
        return match is_inner && !host.contains('.') && !pairs.iter().any(shares) {
            true => Ok(Pin::Alias(at)),
            false => Err("the node that takes its place has no fixed `ip` to which that name could lead"),
        };
    }
    let ip = pair.machine.ips.first().filter(|_| !is_beside_original(pairs, pair));
    let ip = ip.ok_or("the node that takes its place has no address of its own to which that name could lead")?;
    Ok(Pin::Address(ip.to_string()))
}

fn is_beside_original(pairs: &[Pair], pair: &Pair) -> bool {
    pairs.iter().any(|old| old.original.machine.is(&pair.machine))
}

fn of_voter(id: i32, (host, port): &Endpoint, why: &str) -> Finding {
    let text = format!(
        "the quorum is dynamic, and its metadata log has voter {id} at {}: {why}. Kafka has no tool that changes this \
         address in a stopped cluster, so the clone would join the original's quorum",
        shown(host, Some(*port))
    );
    Finding::refusal(text).hint(match is_ip(host) {
        true => {
            "put host names into advertised.listeners of the original's controllers, restart them one by one, and take a \
             new backup; or write its topics into a new cluster with `kbo replay`"
        }
        false => "give each controller of the clone a machine or an `ip` of its own, and keep its port",
    })
}

fn of_leader(id: i32, (host, port): &Endpoint, why: &str) -> Finding {
    let text = format!(
        "in this backup broker {id} still leads partitions at {}: {why}. Combined nodes cannot wait until it is fenced, \
         so the clone could fetch records from the original",
        shown(host, Some(*port))
    );
    Finding::refusal(text).hint("use an instant backup, or one for which all nodes have stopped cleanly")
}
