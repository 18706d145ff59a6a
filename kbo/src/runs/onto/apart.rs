//! Checks that a copy shares nothing with its original, and that its own nodes fit beside each other.

use std::path::{Path, PathBuf};

use kbo_core::config::{Access, Config};
use kbo_core::ids::NodeName;
use kbo_core::manifest::NodeRecord;
use kbo_core::preflight::Finding;
use kbo_core::text::some_of;
use serde_json::Value;

use super::addresses::Addresses;
use super::container::{JMX_PORTS, TEXTS, strings};
use super::design::Made;
use super::listening::Listening;
use super::machine::Machine;
use super::mounts::{mounts_of, overlap, written};
use super::pins::Pins;
use super::text::{Endpoint, is_ip, is_local, is_wildcard, mentions, shown};
use crate::runs::containers::name_an_image;

/// What a node takes up on its machine.
struct Footprint {
    /// The node, as a message names it.
    who: String,
    machine: Machine,
    container: String,
    /// Volumes and directories.
    places: Vec<String>,
    ports: Vec<Endpoint>,
}

/// All reasons against a copy that its design shows.
pub(super) fn judge(
    original: &Config,
    copy: &Config,
    made: &[Made<'_>],
    addresses: &Addresses<'_>,
    pins: &Pins,
) -> Vec<Finding> {
    let mut findings = on_the_centre(original, copy);
    let mut taken = footprints(original, made);
    let originals = taken.len();
    for one in made {
        let node = &one.pair.node;
        let own = Footprint {
            who: format!("{} of the clone", node.name),
            machine: one.pair.machine.clone(),
            container: node.container.clone(),
            places: written(one.pair, &one.mounts, copy.certs.dir.as_ref()),
            ports: occupied(&one.body, &one.listening),
        };
        let mut found = collisions(&own, &taken, &one.pair.original.node.name);
        found.extend(misleading(one, &taken[..originals]));
        found.extend(leftover(one, addresses, pins));
        found.extend(unfit(one));
        found.extend(unsupplied(one, &own.places));
        findings.extend(found.into_iter().map(|finding| finding.on(&node.name)));
        taken.push(own);
    }
    if made.iter().any(|one| one.listening.has_keystore) && copy.certs.dir.is_none() {
        let text = "the clone gets no certificates of its own, and the original's may not cover its hosts";
        findings.push(Finding::warning(text).hint("set `source` and `dir` under [certs] of the clone"));
    }
    findings
}

/// What the two would share on the central machine.
pub(super) fn on_the_centre(original: &Config, copy: &Config) -> Vec<Finding> {
    let real = |path: &Path| {
        path.canonicalize()
            .or_else(|_| std::path::absolute(path))
            .unwrap_or_else(|_| path.to_owned())
    };
    let stores = |config: &Config| -> Vec<PathBuf> {
        let repositories = config.storage.repositories.iter().map(|one| &one.settings.path);
        repositories
            .chain([&config.storage.cold])
            .map(|path| real(path))
            .collect()
    };
    let mut findings = vec![];
    // Its backups would count as the original's, for `latest` and for the rotation.
    if original.cluster_name == copy.cluster_name && stores(copy).iter().any(|store| stores(original).contains(store)) {
        let text = format!(
            "the clone has the name and the store of the original, {}",
            copy.cluster_name
        );
        findings.push(Finding::refusal(text).hint("give it another `name` under [cluster]"));
    }
    if original.certs.dir.is_some()
        && copy.certs.dir.is_some()
        && real(&original.certs.output) == real(&copy.certs.output)
    {
        let text = format!(
            "its keystores would replace the original's in {}",
            copy.certs.output.display()
        );
        findings.push(Finding::refusal(text).hint("set another `output` under [certs] of the clone"));
    }
    findings
}

/// A warning if a node moves to another machine, and mounts something that the restore does not bring there.
fn unsupplied(one: &Made<'_>, written: &[String]) -> Option<Finding> {
    let lacking = one
        .mounts
        .iter()
        .filter(|mount| !written.iter().any(|place| overlap(place, &mount.source)));
    let lacking: Vec<String> = lacking.map(|mount| mount.source.clone()).collect();
    let text = format!(
        "it mounts {}, which the backup does not have; what is missing there becomes an empty directory",
        some_of(&lacking)
    );
    let has_moved = !one.pair.machine.is(&one.pair.original.machine);
    (has_moved && !lacking.is_empty())
        .then(|| Finding::warning(text).hint(format!("copy that to {} first", one.pair.machine)))
}

/// The original's nodes and companions, as they were in the backup and as kbo.toml has them now.
fn footprints(config: &Config, made: &[Made<'_>]) -> Vec<Footprint> {
    let nodes = config.cluster.members();
    let footprints = nodes.filter_map(|node| {
        let access = config.access.get(node.name())?;
        let then = made
            .iter()
            .map(|one| &one.pair.original)
            .find(|old| old.node.name == *node.name());
        let now = config
            .containers
            .get(node.name())
            .map(|definition| definition.body(&Default::default()).0);
        let bodies = then.map(|old| &old.body).into_iter().chain(&now);
        let mut places: Vec<String> = bodies.flat_map(mounts_of).map(|mount| mount.source).collect();
        if !matches!(access, Access::Docker { .. }) {
            places.extend(
                node.all_dirs()
                    .into_iter()
                    .chain(config.certs.dir.clone().filter(|_| node.role().is_some())),
            );
        }
        Some(Footprint {
            who: format!("{} of the original", node.name()),
            machine: then.map_or_else(|| Machine::of(access), |old| old.machine.clone()),
            container: node.container().to_owned(),
            places,
            ports: then.map(|old| occupied(&old.body, &old.listening)).unwrap_or_default(),
        })
    });
    footprints.collect()
}

/// The ports of its machine that a container's definition publishes, with their addresses.
pub(super) fn published(body: &Value) -> Vec<Endpoint> {
    let bindings = body["HostConfig"]["PortBindings"].as_object().into_iter().flatten();
    let bindings = bindings.flat_map(|(_, published)| published.as_array().into_iter().flatten());
    let endpoint = |binding: &Value| {
        let port = binding["HostPort"].as_str()?.parse().ok().filter(|port| *port > 0)?;
        Some((binding["HostIp"].as_str().unwrap_or_default().to_owned(), port))
    };
    bindings.filter_map(endpoint).collect()
}

fn occupied(body: &Value, listening: &Listening) -> Vec<Endpoint> {
    let variables = strings(&body["Env"]).filter_map(|entry| entry.split_once('='));
    let jmx = variables
        .filter(|(name, _)| JMX_PORTS.contains(name))
        .filter_map(|(_, port)| Some((String::new(), port.parse().ok()?)));
    match body["HostConfig"]["NetworkMode"] == "host" {
        true => listening.bound.iter().cloned().chain(jmx).collect(),
        false => published(body),
    }
}

/// What a node would take from others on its machine. `of` is its name in the backup.
fn collisions(own: &Footprint, taken: &[Footprint], of: &NodeName) -> Vec<Finding> {
    let machine = &own.machine;
    let neighbours = || taken.iter().filter(|other| other.machine.is(machine));
    let mut findings = vec![];
    if let Some(other) = neighbours().find(|other| other.container == own.container) {
        let text = format!("the container {} on {machine} is {}", own.container, other.who);
        findings.push(Finding::refusal(text).hint("give the node another `container`, or another machine"));
    }
    for place in &own.places {
        if let Some(other) = neighbours().find(|other| other.places.iter().any(|its| overlap(its, place))) {
            let text = format!("it would write to {place} on {machine}, which {} uses", other.who);
            let hint =
                format!("give it another `config` or `data`, or write \"{place}\" = \"...\" under [map.volumes]");
            findings.push(Finding::refusal(text).hint(hint));
        }
    }
    for (host, port) in &own.ports {
        let is_apart = |other: &str| [host, other].iter().all(|one| is_ip(one) && !is_wildcard(one)) && host != other;
        let has_it = |other: &&Footprint| other.ports.iter().any(|its| its.1 == *port && !is_apart(&its.0));
        if let Some(other) = neighbours().find(has_it) {
            let text = format!("port {port} on {machine} is taken by {}", other.who);
            let hint = format!("write \"{of}:PORT\" = NEW under [map.ports], with the port that it has in the backup");
            findings.push(Finding::refusal(text).hint(hint));
        }
    }
    findings.dedup();
    findings
}

/// A refusal if a broker would send its clients to a port of the original on the same machine.
fn misleading(one: &Made<'_>, originals: &[Footprint]) -> Option<Finding> {
    let neighbours = || originals.iter().filter(|other| other.machine.is(&one.pair.machine));
    let mut local = one
        .listening
        .advertised
        .iter()
        .filter(|(host, _)| is_local(host) && !is_wildcard(host));
    local.find_map(|(host, port)| {
        let other = neighbours().find(|other| other.ports.iter().any(|its| its.1 == *port))?;
        let text = format!(
            "it advertises {}, where clients find {}",
            shown(host, Some(*port)),
            other.who
        );
        Some(Finding::refusal(text).hint(format!("write {port} = NEW under [map.ports]")))
    })
}

/// A refusal if the node's files or its container still name the original.
fn leftover(one: &Made<'_>, addresses: &Addresses<'_>, pins: &Pins) -> Option<Finding> {
    let files = one.texts.iter().map(|(path, text)| (path.as_str(), mentions(text)));
    let words = TEXTS
        .into_iter()
        .filter_map(|part| one.body.pointer(part))
        .flat_map(strings);
    let extra = strings(&one.body["HostConfig"]["ExtraHosts"]).filter_map(|entry| Some(entry.split_once(':')?.1));
    let networks = one.body["NetworkingConfig"]["EndpointsConfig"]
        .as_object()
        .into_iter()
        .flatten();
    let aliases = networks.flat_map(|(_, network)| strings(&network["Aliases"]));
    let hosts = extra.chain(one.pair.ip.as_deref()).map(|host| (host.to_owned(), None));
    // A pinned name is harmless in the copy's own network. In the original's, it would attract the original's nodes.
    let is_shared = addresses.pairs.iter().any(|old| {
        old.original.machine.is(&one.pair.machine) && old.original.networks().any(|name| *name == one.pair.network)
    });
    let mut claimed = aliases.filter(|alias| is_shared && addresses.is_of_original(alias, None));
    if let Some(alias) = claimed.next() {
        let text = format!(
            "it would answer to the name {alias} in the original's network {}",
            one.pair.network
        );
        return Some(Finding::refusal(text).hint("give it another `hostname`, or the clone a `network` of its own"));
    }
    let container = ("its container", words.flat_map(mentions).chain(hosts).collect());
    files.chain([container]).find_map(|(place, mentioned): (&str, Vec<(String, Option<u16>)>)| {
        let is_left = |(host, port): &&(String, Option<u16>)| !pins.contains_key(host) && addresses.is_of_original(host, *port);
        let (host, port) = mentioned.iter().find(is_left)?;
        let text = format!("{place} would still name {}, an address of the original", shown(host, *port));
        let hint = format!("write \"{host}\" = \"...\" under [map.hosts]; on the original's machine, change the port under [map.ports]");
        Some(Finding::refusal(text).hint(hint))
    })
}

/// What the container lacks that takes the place of a service.
fn lacking(one: &Made<'_>, service: &NodeRecord) -> Vec<Finding> {
    let (name, mut findings) = (&service.name, vec![]);
    if one.body["Image"] == "" {
        let text = format!("{name} was a service, so the backup names no image");
        findings.push(Finding::refusal(text).hint(name_an_image(service)));
    }
    if strings(&one.body["Cmd"]).next().is_none() {
        let text = format!("the backup does not tell with which properties file {name} was started");
        findings.push(Finding::refusal(text).hint("set `command` of its container, or back it up while it runs"));
    }
    let is_mounted = |path: &&String| one.mounts.iter().any(|mount| overlap(path, &mount.target));
    for path in service.left_out.iter().filter(|path| !is_mounted(path)) {
        let text = format!("the backup lacks {path}, which Kafka may need to start");
        findings
            .push(Finding::warning(text).hint("fetch it from the original, and add it to `mounts` of the container"));
    }
    findings
}

/// Refusals if kbo cannot tell what the node would do.
fn unfit(one: &Made<'_>) -> Vec<Finding> {
    let (pair, mut findings) = (one.pair, vec![]);
    if one.listening.controllers.is_empty() {
        let text = "the addresses of its controllers are neither in its container's variables nor in the backup's \
                    configuration, so kbo cannot replace them";
        let hint = "set `config` of the original to a directory with Kafka's properties that no other node has, and take a \
                    backup of both datasets";
        findings.push(Finding::refusal(text).hint(hint));
    }
    if pair.network.starts_with("container:") || strings(&one.body["HostConfig"]["VolumesFrom"]).next().is_some() {
        let text = "its container uses the network or the volumes of another container, which is not in the backup";
        findings.push(
            Finding::refusal(text)
                .hint("back the original up, give it a network and mounts of its own, and restore it"),
        );
    }
    if one.listening.has_remote_storage {
        let text =
            "it uses tiered storage, which is not in the backup: the clone would delete the original's remote segments";
        findings.push(Finding::refusal(text).hint("write the topics into a new cluster with `kbo replay`"));
    }
    if !pair.node.runner.is_container() {
        let text = "it is a service, and a clone is made of containers";
        findings.push(Finding::refusal(text).hint("remove `service` from the clone's kbo.toml"));
    }
    findings.extend(pair.original.of_service.iter().flat_map(|record| lacking(one, record)));
    if let Some(unit) = &pair.node.unit {
        let text = format!("{unit} would run a container that kbo has not defined");
        findings.push(Finding::refusal(text).hint("remove `unit` until the clone is made"));
    }
    if let Some((new, old)) = pair
        .node
        .node_id
        .zip(pair.original.node_id)
        .filter(|(new, old)| new != old)
    {
        let text = format!(
            "node_id is {new}, but it takes the place of {}, which has {old}",
            pair.original.node.name
        );
        findings.push(Finding::refusal(text).hint("a clone keeps the ids; [map.nodes] pairs the nodes differently"));
    }
    findings
}
