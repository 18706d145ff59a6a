//! What a backup tells about the cluster that it was taken of.

use std::collections::{BTreeMap, BTreeSet};

use kbo_archive::topics::{Files, Opened, Watch, metadata_log};
use kbo_core::config::{Access, Config};
use kbo_core::container::{ServiceRecord, captured};
use kbo_core::inventory::{Dataset, Node};
use kbo_core::manifest::{DirRecord, Manifest, NodeRecord};
use kbo_kafka::files::metadata;
use kbo_kafka::files::metadata::Image;
use serde_json::Value;

use super::container::strings;
use super::listening::{Listening, Texts};
use super::machine::Machine;
use super::text::{Endpoint, is_local};
use crate::error::Error;
use crate::runs::containers::variables;

/// kbo rewrites no longer file.
pub(super) const LONGEST_TEXT: usize = 512 << 10;

/// It does not search a longer text for addresses.
const LONGEST_READ: usize = 64 << 20;

/// The way out for a file that is too long.
pub(super) const SHORTEN: &str =
    "shorten it or move it out of the original's configuration directories, and take a new backup";

/// What has to be read from the archives of a backup.
#[derive(Default)]
pub(super) struct Contents {
    /// For each node, in the manifest's order.
    pub(super) texts: Vec<Texts>,
    pub(super) log: MetadataLog,
}

/// The addresses in the controllers' metadata logs, by node.id. What any of them says counts, since each controller
/// starts with its own.
#[derive(Debug, Default)]
pub(super) struct MetadataLog {
    /// Those of a dynamic quorum's voters.
    pub(super) voters: BTreeSet<(i32, Endpoint)>,
    /// Those under which brokers have registered, with the names of the listeners.
    pub(super) brokers: BTreeSet<(i32, Endpoint, String)>,
    /// The brokers that lead a partition with followers, in a log that can win the first election. A cluster that was
    /// stopped in order has none, and nor has an instant backup, whose restore fences them.
    pub(super) leaders: BTreeSet<i32>,
}

/// A node of the original.
#[derive(Debug)]
pub(super) struct Original {
    /// As kbo.toml has it now.
    pub(super) node: Node,
    pub(super) node_id: Option<i32>,
    pub(super) machine: Machine,
    /// Whether the paths of `dirs` are those in its container.
    pub(super) has_inner_paths: bool,
    pub(super) dirs: BTreeMap<Dataset, Vec<DirRecord>>,
    /// Its record, if it was a service.
    pub(super) of_service: Option<NodeRecord>,
    /// Its container as the engine described it, or one that stands for its service.
    pub(super) inspected: Value,
    /// The same as a request for the engine, without secrets.
    pub(super) body: Value,
    /// The variables that kbo.toml gives it, which include the secret ones.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) texts: Texts,
    pub(super) listening: Listening,
    /// Names and addresses of its container.
    pub(super) inner_hosts: BTreeSet<String>,
    /// Those, the machine's, and all others under which it is reached.
    pub(super) hosts: BTreeSet<String>,
    pub(super) endpoints: BTreeSet<Endpoint>,
}

impl Contents {
    /// Reads the configuration of all nodes, and the metadata logs of the controllers. Blocks.
    pub(super) fn read(backup: &dyn Opened, watch: &Watch<'_>) -> Result<Self, Error> {
        let manifest = backup.manifest();
        let (mut contents, mut leaders) = (Self::default(), vec![]);
        for node in &manifest.nodes {
            contents.texts.push(texts(backup, node, watch)?);
            let data = manifest.archive(&node.name, Dataset::Data);
            let Some(archive) = data.filter(|_| node.role.is_controller()) else {
                continue;
            };
            if let Some(image) = metadata_log(backup, archive, watch)? {
                contents.log.add(&image);
                leaders.push(((image.epoch, image.end), leaders_in(&image)));
            }
        }
        if manifest.consistency.is_cold() {
            contents.log.leaders = electable(&leaders);
        }
        Ok(contents)
    }
}

fn texts(backup: &dyn Opened, node: &NodeRecord, watch: &Watch<'_>) -> Result<Texts, Error> {
    let mut texts = TextFiles::default();
    if let Some(archive) = backup.manifest().archive(&node.name, Dataset::Config) {
        let read = backup.read(archive, None, &mut texts, watch);
        read.map_err(|error| Error::from(error).of(&archive.name))?;
    }
    Ok(texts.found)
}

/// The hosts at which a controller's files have it as a voter. `None` if its variables or its command name the voters: a restore
/// leaves these as they are. Blocks.
pub(crate) fn voter_hosts(backup: &dyn Opened, node: &NodeRecord, watch: &Watch<'_>) -> Option<Vec<String>> {
    let mut inspected = node.container.clone()?;
    if ServiceRecord::unit_in(&inspected).is_some() {
        inspected = ServiceRecord::as_container(&inspected, &[]);
    }
    let voters = |texts: &Texts| Listening::of(&inspected["Config"], texts).controllers;
    if !voters(&Texts::new()).is_empty() {
        return None;
    }
    let (own, listed) = (Some(node.node_id?), voters(&texts(backup, node, watch).ok()?));
    let hosts = listed
        .into_iter()
        .filter(|(id, _)| *id == own)
        .map(|(_, (host, _))| host);
    Some(hosts.filter(|host| !is_local(host)).collect())
}

impl MetadataLog {
    fn add(&mut self, image: &Image) {
        let address = |one: &metadata::Endpoint| (one.host.to_ascii_lowercase(), one.port);
        for (id, endpoints) in &image.voters {
            self.voters.extend(endpoints.iter().map(|one| (*id, address(one))));
        }
        for (id, broker) in &image.brokers {
            let endpoints = broker.endpoints.iter();
            self.brokers
                .extend(endpoints.map(|one| (*id, address(one), one.listener.clone())));
        }
    }
}

fn leaders_in(image: &Image) -> BTreeSet<i32> {
    let partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
    let followed = partitions.filter(|partition| partition.leader >= 0 && partition.replicas.len() > 1);
    followed.map(|partition| partition.leader).collect()
}

/// The brokers in those logs that are as recent as a majority, by epoch and last offset. No other controller is elected,
/// and no broker acts before it has caught up with the elected one. The log of a combined node that stopped first still
/// has the others as leaders.
pub(super) fn electable(logs: &[((i32, i64), BTreeSet<i32>)]) -> BTreeSet<i32> {
    let has_majority = |end: &(i32, i64)| logs.iter().filter(|(other, _)| other <= end).count() * 2 > logs.len();
    let electable = logs.iter().filter(|(end, _)| has_majority(end));
    electable.flat_map(|(_, brokers)| brokers.iter().copied()).collect()
}

/// The nodes of a backup. `config` is the original's. Blocks while names are resolved.
pub(super) fn originals(config: &Config, manifest: &Manifest, contents: &Contents) -> Result<Vec<Original>, Error> {
    let nodes = manifest.nodes.iter().zip(&contents.texts);
    let nodes = nodes.map(|(record, texts)| Original::of(config, manifest, record, texts.clone()));
    let mut nodes: Vec<Original> = nodes.collect::<Result<_, _>>()?;
    let configured = nodes.iter().flat_map(|node| &node.listening.controllers);
    let configured = configured.filter_map(|(id, endpoint)| Some(((*id)?, endpoint.clone())));
    let registered = contents
        .log
        .brokers
        .iter()
        .map(|(id, endpoint, _)| (*id, endpoint.clone()));
    let in_log = contents.log.voters.iter().cloned().chain(registered);
    let by_id: Vec<(i32, Endpoint)> = configured.chain(in_log).collect();
    for node in &mut nodes {
        let own = by_id.iter().filter(|(id, _)| node.node_id == Some(*id));
        node.endpoints.extend(own.map(|(_, endpoint)| endpoint.clone()));
        node.hosts.extend(node.endpoints.iter().map(|(host, _)| host.clone()));
        node.hosts.retain(|host| !is_local(host));
    }
    Ok(nodes)
}

impl Original {
    fn of(config: &Config, manifest: &Manifest, record: &NodeRecord, texts: Texts) -> Result<Self, Error> {
        let (name, id) = (&record.name, &manifest.id);
        let (Some(node), Some(access)) = (config.cluster.node(name), config.access.get(name)) else {
            let text = format!("the backup {id} holds the node {name}, which kbo.toml does not name");
            return Err(Error::usage(text).hint("--config names the original's kbo.toml, --onto the clone's"));
        };
        let mut inspected = record.container.clone().unwrap_or_default();
        let of_service = ServiceRecord::unit_in(&inspected).map(|_| record.clone());
        if of_service.is_some() {
            inspected = ServiceRecord::as_container(&inspected, &volumes(manifest, record));
        }
        let Some(body) = captured(&inspected, &BTreeMap::new()).map(|captured| captured.body.0) else {
            let text = format!("the backup {id} has no record of the container of {name}");
            return Err(Error::usage(text).hint("take a new backup while the container exists"));
        };
        let mut known = BTreeMap::new();
        if let Some(definition) = config.containers.get(name) {
            known.clone_from(&definition.environment);
            // The file may be gone with the original. Variables that are missing are named later.
            known.extend(variables(definition).unwrap_or_default());
        }
        let (machine, listening) = (Machine::of(access), Listening::of(&body, &texts));
        let inner_hosts = inner_hosts(node, &inspected, &body);
        let archives = manifest.archives.iter().filter(|archive| archive.node == *name);
        Ok(Self {
            node: node.clone(),
            node_id: record.node_id,
            has_inner_paths: matches!(access, Access::Docker { .. }),
            dirs: archives
                .map(|archive| (archive.dataset, archive.dirs.clone()))
                .collect(),
            variables: known,
            hosts: inner_hosts.iter().cloned().chain(machine.hosts()).collect(),
            endpoints: listening.bound.iter().chain(&listening.advertised).cloned().collect(),
            machine,
            of_service,
            inspected,
            body,
            texts,
            listening,
            inner_hosts,
        })
    }

    /// The networks that its container is in.
    pub(super) fn networks(&self) -> impl Iterator<Item = &String> {
        let networks = self.inspected["NetworkSettings"]["Networks"].as_object();
        networks.into_iter().flat_map(|networks| networks.keys())
    }
}

/// A volume for each directory of a service, at the path that it had. Its copy gets these names with that of its own container.
/// Without `nocopy`, the engine would fill them with the image's files, which count as somebody else's.
fn volumes(manifest: &Manifest, record: &NodeRecord) -> Vec<String> {
    let archives = manifest.archives.iter().filter(|archive| archive.node == record.name);
    let volumes = archives.flat_map(|archive| {
        let dirs = archive.dirs.iter().zip(1..);
        dirs.map(|(dir, number)| format!("{}-{}-{number}:{}:nocopy", record.name, archive.dataset, dir.path))
    });
    volumes.collect()
}

fn inner_hosts(node: &Node, inspected: &Value, body: &Value) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    if body["HostConfig"]["NetworkMode"] == "host" {
        return hosts;
    }
    hosts.insert(node.container.as_str().to_ascii_lowercase());
    let mut named: Vec<&str> = body["Hostname"].as_str().into_iter().collect();
    for network in inspected["NetworkSettings"]["Networks"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.values())
    {
        let fixed = &network["IPAMConfig"];
        let addresses = [&network["IPAddress"], &fixed["IPv4Address"], &fixed["IPv6Address"]];
        named.extend(addresses.into_iter().filter_map(Value::as_str));
        named.extend(strings(&network["Aliases"]));
    }
    let extra = strings(&body["HostConfig"]["ExtraHosts"]).filter_map(|entry| entry.split_once(':'));
    let own: Vec<&str> = extra
        .filter(|(_, ip)| named.contains(ip))
        .map(|(name, _)| name)
        .collect();
    hosts.extend(named.iter().chain(&own).map(|host| host.to_ascii_lowercase()));
    hosts.retain(|host| !is_local(host));
    hosts
}

/// Keeps the text files of an archive, except for long logs.
#[derive(Default)]
pub(super) struct TextFiles {
    pub(super) found: Texts,
    /// The current file, as long as it is a text.
    passing: Option<(String, Vec<u8>)>,
}

impl Files for TextFiles {
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, kbo_disk::Error> {
        // Such as `server.log.2026-01-05-03` and `kafkaServer.out`.
        let mut extensions = path.rsplit('/').next().unwrap_or(path).split('.').skip(1);
        let is_log = extensions.any(|extension| matches!(extension, "log" | "out"));
        self.passing = (size <= LONGEST_TEXT as u64 || !is_log).then(|| (path.to_owned(), vec![]));
        Ok(self.passing.is_some())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), kbo_disk::Error> {
        self.passing.take_if(|_| bytes.contains(&0));
        let Some((path, text)) = &mut self.passing else {
            return Ok(());
        };
        text.extend_from_slice(bytes);
        if text.len() > LONGEST_READ {
            return Err(kbo_disk::Error::State {
                what: format!("{path} is too long to be searched for the original's addresses"),
                hint: Some(SHORTEN),
            });
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), kbo_disk::Error> {
        if let Some((path, bytes)) = self.passing.take() {
            self.found.insert(path, bytes.into_iter().map(char::from).collect());
        }
        Ok(())
    }
}
