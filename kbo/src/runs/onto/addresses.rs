//! What each address of the original becomes in the copy.

use std::collections::BTreeMap;

use kbo_core::config::map::RawMap;

use super::pairs::{Pair, are_together};
use super::text::{self, is_ip, is_local, is_wildcard};
use crate::error::Error;

/// Translates hosts and ports. Nodes are given by their position in `pairs`.
pub(super) struct Addresses<'a> {
    pub(super) pairs: &'a [Pair],
    /// `[map.hosts]`, in lower case.
    hosts: BTreeMap<String, String>,
    /// `[map.ports]`, by node if they are for one.
    ports: BTreeMap<(Option<usize>, u16), u16>,
}

impl<'a> Addresses<'a> {
    pub(super) fn new(pairs: &'a [Pair], map: &RawMap) -> Result<Self, Error> {
        let mut ports = BTreeMap::new();
        for (key, new) in &map.ports {
            let wrong = || {
                Error::usage(format!(
                    "map.ports: {key:?} is not a port, nor a node of the backup with a port"
                ))
                .hint("9092 = 19092 for all nodes, \"NODE:9092\" = 19092 for one")
            };
            let (node, port) = match key.rsplit_once(':') {
                None => (None, key.as_str()),
                Some((name, port)) => {
                    let at = pairs.iter().position(|pair| pair.original.node.name.as_str() == name);
                    (Some(at.ok_or_else(wrong)?), port)
                }
            };
            ports.insert((node, port.parse().map_err(|_| wrong())?), *new);
        }
        let lower = |(old, new): (&String, &String)| (old.to_ascii_lowercase(), new.to_ascii_lowercase());
        Ok(Self {
            pairs,
            hosts: map.hosts.iter().map(lower).collect(),
            ports,
        })
    }

    /// A text of node `at`, with the copy's addresses.
    pub(super) fn rewritten(&self, at: usize, text: &str) -> String {
        text::rewritten(text, |host, port| self.mapped(at, host, port))
    }

    /// An address that node `at` mentions, as it is in the copy.
    pub(super) fn mapped(&self, at: usize, host: &str, port: Option<u16>) -> (String, Option<u16>) {
        match (self.owner(at, host, port), self.hosts.get(host)) {
            (Some(owner), _) => (self.host(owner, host), port.map(|port| self.port(owner, port))),
            (None, Some(new)) => {
                let of_all = |port| self.ports.get(&(None, port)).copied().unwrap_or(port);
                (new.clone(), port.map(of_all))
            }
            (None, None) => (host.to_owned(), port),
        }
    }

    /// The node that an address leads to. Nodes on one machine share a host, and differ by their ports.
    fn owner(&self, at: usize, host: &str, port: Option<u16>) -> Option<usize> {
        if is_wildcard(host) {
            return Some(at);
        }
        let nodes = || std::iter::once(at).chain(0..self.pairs.len());
        let endpoint = port.map(|port| (host.to_owned(), port));
        let listens = |node: &usize| {
            endpoint
                .as_ref()
                .is_some_and(|one| self.pairs[*node].original.endpoints.contains(one))
        };
        let has_host = |node: &usize| is_local(host) || self.pairs[*node].original.hosts.contains(host);
        nodes().find(listens).or_else(|| nodes().find(has_host))
    }

    /// What a port of a node becomes.
    pub(super) fn port(&self, owner: usize, port: u16) -> u16 {
        let mapped = self.ports.get(&(Some(owner), port)).or(self.ports.get(&(None, port)));
        mapped.copied().unwrap_or(port)
    }

    /// What a host of a node becomes. It stays if the copy has nothing in its place.
    pub(super) fn host(&self, owner: usize, host: &str) -> String {
        let pair = &self.pairs[owner];
        if let Some(new) = self.hosts.get(host) {
            return new.clone();
        }
        if is_local(host) {
            return host.to_owned();
        }
        // A host outside the container stands for the machine, unless the copy's machine has no address to use instead.
        let is_inner = pair.original.inner_hosts.contains(host);
        let is_for_container = is_inner || (pair.has_inner_paths && !pair.original.has_inner_paths);
        let by_name = are_together(self.pairs).then(|| pair.hostname());
        let of_container = match is_ip(host) {
            true => pair.ip.clone().or(by_name),
            false => by_name.or(pair.ip.clone()),
        };
        let new = of_container
            .filter(|_| is_for_container)
            .or(pair.machine.address.clone());
        new.unwrap_or_else(|| host.to_owned())
    }

    /// Whether the copy would reach the original under this address. Local addresses are judged by their ports alone,
    /// elsewhere.
    pub(super) fn is_of_original(&self, host: &str, port: Option<u16>) -> bool {
        if is_local(host) {
            return false;
        }
        let endpoint = port.map(|port| (host.to_owned(), port));
        self.pairs.iter().map(|pair| &pair.original).any(|original| {
            let mut called = original.listening.controllers.iter().map(|(_, endpoint)| endpoint);
            let is_endpoint = endpoint
                .as_ref()
                .is_some_and(|one| original.endpoints.contains(one) || called.any(|other| other == one));
            let is_shared = !original.inner_hosts.contains(host)
                && self.pairs.iter().any(|pair| pair.machine.is(&original.machine));
            is_endpoint || (original.hosts.contains(host) && !is_shared)
        })
    }
}
