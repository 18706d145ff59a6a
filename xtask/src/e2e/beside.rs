//! A second cluster on the engine of the Docker lab, and the evidence that it does not talk to the first.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::nodes;
use crate::lab::{Lab, Role};

/// The containers, volumes and files of a cluster beside the lab's. Dropping it removes them.
pub(crate) struct Beside<'a> {
    lab: &'a Lab,
    /// Name of the cluster, with which the names of its nodes begin.
    pub(super) name: String,
    pub(super) nodes: Vec<Neighbour>,
}

/// A node of such a cluster.
pub(super) struct Neighbour {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) ip: String,
}

impl<'a> Beside<'a> {
    /// Nodes with these roles, and addresses from `first` on. They are in the lab's own network, so nothing but their
    /// configuration keeps them from the lab's nodes.
    pub(super) fn new(lab: &'a Lab, name: &str, roles: &[Role], first: usize) -> Result<Self> {
        let (network, _) = lab.nodes()[0]
            .ip
            .rsplit_once('.')
            .context("the lab has no IPv4 addresses")?;
        let node = |(at, role): (usize, &Role)| Neighbour {
            name: format!("{name}-{}", at + 1),
            role: *role,
            ip: format!("{network}.{}", first + at),
        };
        let beside = Self {
            lab,
            name: name.to_owned(),
            nodes: roles.iter().enumerate().map(node).collect(),
        };
        beside.remove();
        fs::create_dir_all(beside.dir())?;
        Ok(beside)
    }

    /// The kbo.toml for a copy of the lab's cluster, and no more of it.
    pub(crate) fn like_the_lab(lab: &'a Lab) -> Result<Self> {
        let roles: Vec<Role> = lab.nodes().iter().map(|node| node.role).collect();
        let copy = Self::new(lab, "kbo-copy", &roles, 101)?;
        copy.configure(&copy.volumes_of(&lab.dir()), Self::in_the_lab)?;
        Ok(copy)
    }

    /// The container of a node with its own address.
    pub(super) fn in_the_lab(node: &Neighbour) -> String {
        format!("network = \"kbo-lab\"\nip = {:?}\n", node.ip)
    }

    /// `[map.volumes]` for an original with this directory. Not even the parent of the new directories exists.
    pub(super) fn volumes_of(&self, original: &std::path::Path) -> String {
        format!(
            "[map.volumes]\n{:?} = {:?}\n",
            original.join("config"),
            self.dir().join("config")
        )
    }

    /// Writes its kbo.toml, with more `tables` and the keys of each node's container.
    pub(super) fn configure(&self, tables: &str, container: impl Fn(&Neighbour) -> String) -> Result<()> {
        let mut text = format!(
            "[cluster]\nname = {:?}\n[storage]\ncold = {:?}\n[order]\nparallel = 3\n\
             [defaults]\ntransport = \"docker\"\nconfig = \"/etc/kafka\"\ndata = \"/var/lib/kafka/data\"\n{tables}",
            self.name,
            self.dir().join("store"),
        );
        for node in &self.nodes {
            let (name, role, container) = (&node.name, node.role.name(), container(node));
            text.push_str(&format!(
                "[[node]]\nname = {name:?}\nrole = {role:?}\n[node.container]\n{container}"
            ));
        }
        fs::write(self.file(), text).context("cannot write the kbo.toml of a second cluster")
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.lab.dir().join(&self.name)
    }

    /// Path of its kbo.toml.
    pub(crate) fn file(&self) -> String {
        self.dir().join("kbo.toml").display().to_string()
    }

    /// Runs the lab's client on it.
    pub(super) fn client(&self, args: &[&str]) -> Result<Value> {
        let brokers = self.nodes.iter().filter(|node| node.role.is_broker());
        let brokers: Vec<String> = brokers.map(|node| format!("{}:9092", node.ip)).collect();
        self.lab.client_run_at(brokers.join(","), args)
    }

    /// Names and addresses of its containers.
    pub(super) fn side(&self) -> Side {
        self.nodes
            .iter()
            .map(|node| (node.name.clone(), node.ip.clone()))
            .collect()
    }

    fn remove(&self) {
        let filter = format!("name=^{}-[0-9]", self.name);
        for (list, remove) in [
            (["ps", "--all"], ["rm", "--force", "--volumes"]),
            (["volume", "ls"], ["volume", "rm", "--force"]),
        ] {
            // Helpers keep the volumes in use for a moment.
            let _ = nodes::wait_until("it is removed", Duration::from_secs(20), || {
                let found = nodes::docker(self.lab, "", &[&list[..], &["--quiet", "--filter", &filter]].concat())?;
                let ids: Vec<&str> = found.split_whitespace().collect();
                Ok(ids.is_empty() || nodes::docker(self.lab, "", &[&remove[..], &ids].concat()).is_ok())
            });
        }
        let _ = fs::remove_dir_all(self.dir());
    }
}

impl Drop for Beside<'_> {
    fn drop(&mut self) {
        self.remove();
    }
}

/// The containers of a cluster, with their addresses.
pub(super) type Side = Vec<(String, String)>;

/// Does `work`, and fails if a container of `original` has a connection with one of `copy` meanwhile. The kernel lists a
/// connection for a minute after its end, on the side that closed it, so the copy's side is read at the end.
pub(super) fn never_talk<T>(lab: &Lab, original: &Side, copy: &Side, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let pids = |side: &Side| -> Result<Vec<String>> {
        let pid =
            |(name, _): &(String, String)| nodes::docker(lab, "", &["inspect", "--format", "{{.State.Pid}}", name]);
        side.iter().map(|node| Ok(pid(node)?.trim().to_owned())).collect()
    };
    let (of_original, is_over) = (pids(original)?, AtomicBool::new(false));
    let (done, seen) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut seen = BTreeSet::new();
            while !is_over.load(Ordering::Relaxed) {
                seen.extend(peers(&of_original));
                std::thread::sleep(Duration::from_millis(200));
            }
            seen
        });
        let done = work();
        is_over.store(true, Ordering::Relaxed);
        (done, watcher.join().unwrap_or_default())
    });
    let done = done?;
    for (seen, own, other) in [(seen, original, copy), (peers(&pids(copy)?), copy, original)] {
        if let Some((name, _)) = other.iter().find(|(_, ip)| seen.contains(ip)) {
            bail!("the cluster of {} had a connection with {name}", own[0].0);
        }
        // Or the tables were not understood.
        if !own.iter().all(|(_, ip)| seen.contains(ip)) {
            bail!(
                "the nodes beside {} have no connections with each other, only with {seen:?}",
                own[0].0
            );
        }
    }
    Ok(done)
}

/// The other ends of all TCP connections in the networks of these processes.
fn peers(pids: &[String]) -> BTreeSet<String> {
    let tables = pids
        .iter()
        .flat_map(|pid| ["tcp", "tcp6"].map(|table| format!("/proc/{pid}/net/{table}")));
    let tables: String = tables.filter_map(|table| fs::read_to_string(table).ok()).collect();
    let peer = |line: &str| {
        let (address, _port) = line.split_whitespace().nth(2)?.split_once(':')?;
        // Java has IPv4 addresses in the last word of an IPv6 one.
        let word = u32::from_str_radix(address.get(address.len().checked_sub(8)?..)?, 16).ok()?;
        Some(Ipv4Addr::from(word.to_ne_bytes()).to_string())
    };
    tables.lines().filter_map(peer).collect()
}
