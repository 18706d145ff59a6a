//! Container definitions in kbo.toml. `[node.container]` overrides `[defaults.<role>.container]`, which overrides
//! `[defaults.container]`.

mod raw;
#[cfg(test)]
mod tests;
mod values;

pub use raw::{RawContainer, RawNodeContainer, RawRole, Scalar};
use values::*;

use super::ConfigError;
use super::validate::{missing, value};
use crate::container::{Definition, Port, Source, Volume};
use crate::flaw::Invalid;
use crate::inventory::Node;

/// Meaning of a node's directories, which depends on its transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Paths {
    /// SSH and local: paths on the node, which kbo mounts.
    OnNode,
    /// Docker: paths in the container. Only `mounts` can tell what is behind them.
    InContainer,
}

/// A key of a node's container, as errors name it.
type Key<'a> = &'a dyn Fn(&str) -> String;

/// The definition of a node's container; `None` if no table names an image.
pub(super) fn definition(
    levels: &[&RawContainer],
    node: &Node,
    paths: Paths,
    stop_timeout_seconds: u64,
) -> Result<Option<Definition>, ConfigError> {
    let key = |key: &str| format!("node.{}.container.{key}", node.name);
    let raw = levels
        .iter()
        .fold(RawContainer::default(), |below, over| below.under(over));
    let Some(image) = raw.image.clone() else {
        return Ok(None);
    };
    let is_host = raw.network.as_deref() == Some("host");
    let mounted = mounted(&raw, node, paths, &key)?;
    let command = match (&raw.command, &raw.entrypoint, &mounted.properties) {
        (Some(command), ..) => Some(command.clone()),
        (None, None, Some(path)) => Some(vec![start_program(&image).to_owned(), path.clone()]),
        // Kafka is configured by environment variables, so use the image's own command.
        (None, ..) => None,
    };
    let named = [&raw.entrypoint, &raw.command].into_iter().flatten().flatten();
    // Kafka's properties file comes after those for logging.
    let named = named.flat_map(|words| words.split_whitespace()).rfind(is_kafka_file);
    let mut definition = Definition {
        image,
        entrypoint: raw.entrypoint.clone(),
        command,
        environment: texts(&raw.environment),
        environment_file: raw.environment_file.clone(),
        ports: ports(&raw, node, is_host, &key)?,
        volumes: mounted.volumes,
        network: raw.network.clone().unwrap_or_else(|| "bridge".to_owned()),
        ip: raw.ip.clone(),
        hostname: raw
            .hostname
            .clone()
            .or_else(|| (!is_host).then(|| node.name.to_string())),
        user: raw.user.clone(),
        restart: restart(&raw, &key)?,
        memory: raw.memory.as_ref().map(|text| bytes(text, &key)).transpose()?,
        nano_cpus: raw.cpus.map(|cpus| nano(cpus, &key)).transpose()?,
        ulimits: ulimits(&raw, &key)?,
        labels: texts(&raw.labels),
        extra_hosts: raw.extra_hosts.clone().unwrap_or_default(),
        stop_timeout_seconds,
        properties: named.map(str::to_owned).or(mounted.properties),
        data: mounted.data,
    };
    check(&definition, &key)?;
    if let Some(jmx) = &raw.jmx {
        add_jmx(&mut definition, &jmx.to_string(), is_host, &key)?;
    }
    Ok(Some(definition))
}

/// What a container finds where.
struct Mounted {
    volumes: Vec<Volume>,
    /// Kafka's properties file.
    properties: Option<String>,
    /// Kafka's log dirs.
    data: Vec<String>,
}

fn mounted(raw: &RawContainer, node: &Node, paths: Paths, key: Key) -> Result<Mounted, ConfigError> {
    let properties = raw.properties.clone().unwrap_or_else(|| "server.properties".to_owned());
    if properties.contains('/') || properties.is_empty() {
        let why = "not the name of a file in the configuration directory";
        return Err(value(
            &key("properties"),
            format!("{properties:?}"),
            why,
            "\"server.properties\"",
        ));
    }
    let explicit = raw.mounts.iter().flatten().map(|text| {
        let instead = "\"/path/on/the/node:/path/in/the/container:ro\"";
        Volume::parse(text).map_err(|Invalid(why)| value(&key("mounts"), format!("{text:?}"), &why, instead))
    });
    let explicit = explicit.collect::<Result<Vec<_>, _>>()?;
    let mut mounted = match paths {
        Paths::OnNode => by_kbo(raw, node, &properties, key)?,
        Paths::InContainer => {
            by_hand(node, &explicit, key)?;
            Mounted {
                volumes: vec![],
                properties: node.config.as_ref().map(|config| format!("{config}/{properties}")),
                data: node.data.clone(),
            }
        }
    };
    // An explicit mount replaces the one that kbo would add at the same path.
    let is_explicit = |volume: &Volume| explicit.iter().any(|own| own.target == volume.target);
    mounted.volumes.retain(|volume| !is_explicit(volume));
    mounted.volumes.extend(explicit);
    Ok(mounted)
}

/// The node's directories, mounted where Kafka is told to look for them.
fn by_kbo(raw: &RawContainer, node: &Node, properties: &str, key: Key) -> Result<Mounted, ConfigError> {
    let mount = |source: &String, target: &String, read_only| Volume {
        source: Source::Path(source.clone()),
        target: target.clone(),
        read_only,
    };
    let target = raw.config_mount.as_deref().unwrap_or("/mnt/kafka/config").to_owned();
    let config = node.config.iter().map(|config| mount(config, &target, true));
    let data = data_mounts(raw, node, key)?;
    let logs = node
        .data
        .iter()
        .zip(&data)
        .map(|(source, target)| mount(source, target, false));
    Ok(Mounted {
        volumes: config.chain(logs).collect(),
        properties: node.config.as_ref().map(|_| format!("{target}/{properties}")),
        data,
    })
}

/// Requires a mount for each directory: kbo only knows its path in the container, not its source.
fn by_hand(node: &Node, explicit: &[Volume], key: Key) -> Result<(), ConfigError> {
    let is_bare = |dir: &String| !explicit.iter().any(|volume| within(dir, &volume.target));
    match node.all_dirs().into_iter().find(is_bare) {
        None => Ok(()),
        Some(dir) => Err(missing(
            &key("mounts"),
            &format!(
                "the source of {dir}: mounts = [\"{}-data:{dir}\"]; with transport = \"docker\" kbo only knows the path in the container",
                node.name
            ),
        )),
    }
}

fn ports(raw: &RawContainer, node: &Node, is_host: bool, key: Key) -> Result<Vec<Port>, ConfigError> {
    let wrong = |given: String, why: &str, instead: &str| value(&key("ports"), given, why, instead);
    match &raw.ports {
        Some(ports) if is_host && !ports.is_empty() => Err(wrong(
            format!("{ports:?}"),
            "ports cannot be published on the host network",
            "no ports with network = \"host\"",
        )),
        Some(ports) => {
            let port = |text: &String| {
                Port::parse(text).map_err(|Invalid(why)| wrong(format!("{text:?}"), &why, "\"9092:9092\""))
            };
            ports.iter().map(port).collect()
        }
        None if is_host => Ok(vec![]),
        None => Ok(default_ports(node.role)),
    }
}

/// What an engine would refuse, or misunderstand.
fn check(definition: &Definition, key: Key) -> Result<(), ConfigError> {
    let mut names = definition.environment.keys();
    if let Some(name) = names.find(|name| name.is_empty() || name.contains(['=', '\0'])) {
        let why = "not a variable's name";
        return Err(value(&key("environment"), format!("{name:?}"), why, "NAME = \"value\""));
    }
    if let Some(host) = definition.extra_hosts.iter().find(|host| !host.contains(':')) {
        let why = "not a name and an address";
        return Err(value(
            &key("extra_hosts"),
            format!("{host:?}"),
            why,
            "\"name:10.0.0.1\"",
        ));
    }
    if let Some(ip) = &definition.ip
        && (ip.parse::<std::net::IpAddr>().is_err() || matches!(definition.network.as_str(), "host" | "bridge"))
    {
        let why = "not an address in a named network";
        return Err(value(
            &key("ip"),
            format!("{ip:?}"),
            why,
            "an address of the `network` named",
        ));
    }
    Ok(())
}
