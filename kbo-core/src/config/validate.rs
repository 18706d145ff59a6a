//! Validation: turns the raw configuration into a consistent [`Config`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use super::container::{Paths, RawContainer, RawNodeContainer, definition};
use super::raw::{ConfigDirs, OneOrMany, Raw, RawNode, TransportKind};
use super::ssh_config::SshConfig;
use super::storage::repositories;
use super::{Access, Config, ConfigError, Storage, WantedSsh};
use crate::container::Definition;
use crate::ids::{ClusterId, ClusterName, InvalidId, NodeName};
use crate::inventory::{Cluster, Node, Role, Runner};
use crate::plan::Overlap;
use crate::run::floor::NoFloor;
use crate::run::settings::Settings;

impl Config {
    /// Validates a configuration. `home` replaces a leading `~`.
    ///
    /// # Errors
    /// Fails with the first invalid key and a valid example.
    pub fn new(raw: &Raw, home: Option<&Path>) -> Result<Self, ConfigError> {
        Self::with_ssh_config(raw, home, &SshConfig::default())
    }

    /// Like [`Self::new`], with missing SSH settings taken from `~/.ssh/config`.
    ///
    /// # Errors
    /// Fails with the first invalid key and a valid example.
    pub fn with_ssh_config(raw: &Raw, home: Option<&Path>, ssh_config: &SshConfig) -> Result<Self, ConfigError> {
        let name = raw
            .cluster
            .name
            .as_deref()
            .ok_or_else(|| missing("cluster.name", "name = \"dev\" under [cluster]"))?;
        // An empty path, as from an unset variable, would mean the current directory.
        let cold = raw.storage.cold.as_deref().filter(|cold| !cold.as_os_str().is_empty());
        let cold = cold.ok_or_else(|| missing("storage.cold", "cold = \"/backup/cold\" under [storage]"))?;
        let nodes = raw
            .node
            .iter()
            .map(|node| self::node(raw, node))
            .collect::<Result<Vec<_>, _>>()?;
        let retention = super::retention::policies(&raw.retention, raw.storage.retention_days)?;
        let settings = Settings {
            retention: Some(retention),
            overlap: overlap(raw, &nodes)?,
            ..settings(raw)?
        };
        let mut access = BTreeMap::new();
        let mut containers = BTreeMap::new();
        let mut environment_files = BTreeMap::new();
        for (node, checked) in raw.node.iter().zip(&nodes) {
            if checked.runner == Runner::Pod {
                access.insert(checked.name.clone(), Access::Pod(super::kubernetes::access(raw, node)?));
                continue;
            }
            let file = levels(raw, node)
                .into_iter()
                .rev()
                .find_map(|level| level.environment_file.as_ref());
            environment_files.extend(file.map(|file| (checked.name.clone(), expand(file, home))));
            access.insert(
                checked.name.clone(),
                self::access(raw, &route!("node", node), home, ssh_config)?,
            );
            if let Some(container) = container(raw, node, checked, settings.stop_timeout, home)? {
                containers.insert(checked.name.clone(), container);
            }
        }
        let names: Vec<NodeName> = nodes.iter().map(|node| node.name.clone()).collect();
        let certs = super::certs::certs(raw, &names, home)?;
        let config = Self {
            cluster_name: id::<ClusterName>("cluster.name", name)?,
            cluster_id: raw
                .cluster
                .id
                .as_deref()
                .map(|text| id::<ClusterId>("cluster.id", text))
                .transpose()?,
            cluster: Cluster::new(nodes, raw.order.startup.as_deref())?
                .keeping_config(raw.restore.keep_config != Some(false)),
            access,
            ssh_config_files: ssh_config.files().to_vec(),
            storage: Storage {
                repositories: repositories(raw, home)?,
                ..Storage::in_folder(expand(cold, home))
            },
            containers,
            environment_files,
            retention,
            settings,
            kafka: super::kafka::kafka(raw, home)?,
            engine_socket: raw.engine.socket.clone(),
            log_file: raw.log.file.as_deref().map(|file| expand(file, home)),
            hooks: super::hooks::hooks(&raw.hooks, home)?,
            metrics_textfile: super::hooks::textfile(&raw.metrics, home)?,
            drill: super::Drill {
                on: raw.drill.on.clone().unwrap_or_else(|| "local".to_owned()),
                sample: raw.drill.sample.unwrap_or(false),
            },
            certs,
            discovered: None,
        };
        (raw.companion.iter()).try_fold(config, |config, table| {
            config.with_companion(raw, table, home, ssh_config)
        })
    }
}

pub(super) fn missing(key: &str, instead: &str) -> ConfigError {
    ConfigError::Missing {
        key: key.to_owned(),
        instead: instead.to_owned(),
    }
}

pub(super) fn value(key: &str, value: impl ToString, why: &str, instead: &str) -> ConfigError {
    ConfigError::Value {
        key: key.to_owned(),
        value: value.to_string(),
        why: why.to_owned(),
        instead: instead.to_owned(),
    }
}

pub(super) fn id<T: FromStr<Err = InvalidId>>(key: &str, text: &str) -> Result<T, ConfigError> {
    text.parse().map_err(|error: InvalidId| {
        let why = format!("not a valid {}", error.what);
        value(key, format!("{text:?}"), &why, error.why)
    })
}

pub(super) fn seconds(key: &str, given: Option<u64>, default: Duration) -> Result<Duration, ConfigError> {
    const WEEK: u64 = 7 * 24 * 3600;
    match given {
        None => Ok(default),
        Some(seconds) if (1..=WEEK).contains(&seconds) => Ok(Duration::from_secs(seconds)),
        Some(seconds) => Err(value(
            key,
            seconds,
            "must be between 1 second and a week",
            "a number of seconds",
        )),
    }
}

pub(super) fn expand(path: &Path, home: Option<&Path>) -> PathBuf {
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}

fn settings(raw: &Raw) -> Result<Settings, ConfigError> {
    let default = Settings::default();
    let level = raw.archive.level.unwrap_or(default.level);
    if !(1..=19).contains(&level) {
        return Err(value(
            "archive.level",
            level,
            "not a supported compression level",
            "1 (fast) to 19 (small)",
        ));
    }
    let parallel_nodes = raw.limits.parallel_nodes.unwrap_or(default.parallel_nodes);
    if parallel_nodes == 0 {
        return Err(value("limits.parallel_nodes", 0, "must be at least 1", "1 or more"));
    }
    let warn_free_percent = raw.storage.warn_free_percent.unwrap_or(default.warn_free_percent);
    if warn_free_percent > 100 {
        return Err(value(
            "storage.warn_free_percent",
            warn_free_percent,
            "not a percentage",
            "0 to 100",
        ));
    }
    let node_free_floor = match &raw.limits.node_free_floor {
        None => default.node_free_floor,
        Some(text) => text.parse().map_err(|error: NoFloor| {
            let expected = "a percentage such as \"5%\", a size such as \"2GiB\", or \"0\" for none";
            value(
                "limits.node_free_floor",
                format!("{text:?}"),
                &error.to_string(),
                expected,
            )
        })?,
    };
    let kafka = &raw.kafka;
    Ok(Settings {
        stop_timeout: seconds(
            "engine.stop_timeout_seconds",
            raw.engine.stop_timeout_seconds,
            default.stop_timeout,
        )?,
        ready_timeout: seconds(
            "kafka.ready_timeout_seconds",
            kafka.ready_timeout_seconds,
            default.ready_timeout,
        )?,
        isr_timeout: seconds(
            "kafka.isr_timeout_seconds",
            kafka.isr_timeout_seconds,
            default.isr_timeout,
        )?,
        lease_grace: seconds(
            "limits.lease_grace_seconds",
            raw.limits.lease_grace_seconds,
            default.lease_grace,
        )?,
        store_timeout: seconds(
            "limits.store_timeout_seconds",
            raw.limits.store_timeout_seconds,
            default.store_timeout,
        )?,
        node_timeout: seconds(
            "limits.node_timeout_seconds",
            raw.limits.node_timeout_seconds,
            default.node_timeout,
        )?,
        parallel_nodes,
        mode: raw.backup.mode,
        freeze_limit: freeze_limit(raw, default.freeze_limit)?,
        level,
        threads: raw.archive.threads.unwrap_or(default.threads),
        warn_free_percent,
        node_free_floor,
        allow_remote_segments: raw.backup.allow_remote_segments.unwrap_or_default(),
        allow_degraded: raw.backup.allow_degraded.unwrap_or(default.allow_degraded),
        retired: raw.cluster.retired.iter().flatten().copied().collect(),
        has_repository: (raw.storage.repository.as_deref()).is_some_and(|path| !path.as_os_str().is_empty()),
        append_only: default.append_only,
        ..default
    })
}

/// A quorum that is frozen for two seconds elects a new leader (`controller.quorum.fetch.timeout.ms`).
const MOST_FROZEN: u64 = 1000;

fn freeze_limit(raw: &Raw, default: Duration) -> Result<Duration, ConfigError> {
    match raw.limits.freeze_ms {
        None => Ok(default),
        Some(limit) if (50..=MOST_FROZEN).contains(&limit) => Ok(Duration::from_millis(limit)),
        Some(limit) => {
            let why = "outside the range in which nodes can be frozen without a leader election";
            Err(value("limits.freeze_ms", limit, why, "50 to 1000 milliseconds"))
        }
    }
}

/// Validates `order.parallel` and the racks in kbo.toml.
fn overlap(raw: &Raw, nodes: &[Node]) -> Result<Overlap, ConfigError> {
    let mut overlap = Overlap::default();
    match raw.order.parallel {
        Some(0) => {
            let why = "must be at least 1";
            return Err(value("order.parallel", 0, why, "1 or more"));
        }
        Some(nodes) => overlap.nodes = nodes,
        None => {}
    }
    for (node, checked) in raw.node.iter().zip(nodes) {
        let Some(rack) = &node.rack else { continue };
        if rack.trim().is_empty() {
            let key = format!("node.{}.rack", node.name);
            return Err(value(
                &key,
                format!("{rack:?}"),
                "no name",
                "the rack's name, or leave it out",
            ));
        }
        overlap.racks.insert(checked.name.clone(), rack.trim().to_owned());
    }
    Ok(overlap)
}

pub(super) fn absolute(key: &str, path: &str) -> Result<String, ConfigError> {
    let normal = Path::new(path)
        .components()
        .all(|part| !matches!(part, std::path::Component::ParentDir));
    if !path.starts_with('/') || !normal || path.trim_end_matches('/').is_empty() {
        let why = "not an absolute path of a directory below /";
        return Err(value(
            key,
            format!("{path:?}"),
            why,
            "a path such as \"/data/cluster/data\"",
        ));
    }
    Ok(path.trim_end_matches('/').to_owned())
}

fn node(raw: &Raw, node: &RawNode) -> Result<Node, ConfigError> {
    let key = |key: &str| format!("node.{}.{key}", node.name);
    let name: NodeName = id("node.name", &node.name)?;
    let data = match node.data.as_ref().or(raw.defaults.data.as_ref()) {
        None => {
            return Err(missing(
                &key("data"),
                "data = \"/data/cluster/data\" here or under [defaults]",
            ));
        }
        Some(OneOrMany::One(path)) => vec![path.clone()],
        Some(OneOrMany::Many(paths)) if paths.is_empty() => {
            return Err(value(&key("data"), "[]", "names no directory", "Kafka's log.dirs"));
        }
        Some(OneOrMany::Many(paths)) => paths.clone(),
    };
    let data = data
        .iter()
        .map(|path| absolute(&key("data"), path))
        .collect::<Result<Vec<_>, _>>()?;
    let mut other_config = config_dirs(&key("config"), node.config.as_ref().or(raw.defaults.config.as_ref()))?;
    let config = other_config.remove(MAIN);
    let dirs: Vec<(&str, &String)> = (data.iter().map(|dir| ("data", dir)))
        .chain(config.iter().chain(other_config.values()).map(|dir| ("config", dir)))
        .collect();
    disjoint(key, &dirs)?;
    let (runner, container) = super::runner::runner(raw, node)?;
    Ok(Node {
        name,
        role: node.role,
        container,
        runner,
        config,
        other_config,
        data,
        node_id: node.node_id,
        unit: super::runner::unit(&key("unit"), node.unit.as_deref())?,
    })
}

/// Refuses a directory that lies within another. Each comes with the name of its key.
pub(super) fn disjoint(key: impl Fn(&str) -> String, dirs: &[(&str, &String)]) -> Result<(), ConfigError> {
    for (at, (inner_key, inner)) in dirs.iter().enumerate() {
        let holds = |(other, (_, outer)): (usize, &(&str, &String))| {
            (other != at && Path::new(inner).starts_with(outer.as_str())).then(|| outer.to_string())
        };
        if let Some(outer) = dirs.iter().enumerate().find_map(holds) {
            return Err(value(
                &key(inner_key),
                format!("{inner:?}"),
                &format!("lies within {outer:?}"),
                "directories that do not contain each other",
            ));
        }
    }
    Ok(())
}

/// Name of the configuration directory with Kafka's properties.
const MAIN: &str = "main";

/// The configuration directories by name.
fn config_dirs(key: &str, given: Option<&ConfigDirs>) -> Result<BTreeMap<String, String>, ConfigError> {
    let named = match given {
        None => return Ok(BTreeMap::new()),
        Some(ConfigDirs::One(path)) => return Ok(BTreeMap::from([(MAIN.to_owned(), absolute(key, path)?)])),
        Some(ConfigDirs::Named(named)) => named,
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let dirs = named.iter().map(|(name, path)| {
        if name.is_empty() || name.len() > 64 || !name.chars().all(plain) {
            let instead = "letters, digits, - and _, such as secrets";
            return Err(value(key, format!("{name:?}"), "not a name for a directory", instead));
        }
        Ok((name.clone(), absolute(&format!("{key}.{name}"), path)?))
    });
    dirs.collect()
}

/// The container's definition, merged from the general tables to the node's own.
fn container(
    raw: &Raw,
    node: &RawNode,
    checked: &Node,
    stop_timeout: Duration,
    home: Option<&Path>,
) -> Result<Option<Definition>, ConfigError> {
    if checked.runner == Runner::Service {
        return Ok(None);
    }
    let defaults = &raw.defaults;
    let (role_key, role) = match node.role {
        Role::Controller => ("controller", &defaults.controller),
        Role::Broker => ("broker", &defaults.broker),
        Role::Combined => ("combined", &defaults.combined),
    };
    for (level, table) in [
        ("defaults", &defaults.container),
        (&format!("defaults.{role_key}"), &role.container),
    ] {
        if let Some(name) = &table.name {
            let key = format!("{level}.container.name");
            return Err(value(
                &key,
                format!("{name:?}"),
                "only a node's own container has a name",
                "it for a single node",
            ));
        }
    }
    let levels = levels(raw, node);
    let paths = match node.transport.or(defaults.transport).unwrap_or_default() {
        TransportKind::Docker => Paths::InContainer,
        TransportKind::Ssh | TransportKind::Local => Paths::OnNode,
    };
    let mut definition = definition(&levels, checked, paths, stop_timeout.as_secs())?;
    if let Some(file) = definition
        .as_mut()
        .and_then(|definition| definition.environment_file.as_mut())
    {
        *file = expand(file, home);
    }
    Ok(definition)
}

/// The tables that define a node's container, the most general first.
pub(super) fn levels<'a>(raw: &'a Raw, node: &'a RawNode) -> Vec<&'a RawContainer> {
    let defaults = &raw.defaults;
    let role = match node.role {
        Role::Controller => &defaults.controller,
        Role::Broker => &defaults.broker,
        Role::Combined => &defaults.combined,
    };
    let mut levels = vec![&defaults.container, &role.container];
    if let Some(RawNodeContainer::Definition(own)) = &node.container {
        levels.push(own);
    }
    levels
}

/// Rejects remote engines over TCP without TLS. The connection carries the node's files and keys, and anybody on the
/// path could read and change them.
///
/// # Errors
/// Fails if the engine is on another machine and the operator has not declared the network trusted.
pub fn clear_tcp(host: &str, is_accepted: bool) -> Result<(), ConfigError> {
    let Some((_, address)) = host.split_once("://").filter(|(scheme, _)| *scheme != "unix") else {
        return Ok(());
    };
    let authority = address.split('/').next().unwrap_or_default();
    let name = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => authority.rsplit_once(':').map_or(authority, |(name, _)| name),
    };
    let is_loopback = name.eq_ignore_ascii_case("localhost")
        || name
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_loopback());
    if is_loopback || is_accepted {
        return Ok(());
    }
    Err(value(
        "docker.host",
        format!("{host:?}"),
        "an engine without TLS: anybody on the network path can read Kafka's keys and act as root",
        "a forwarded socket (ssh -L /run/kbo-engine.sock:/var/run/docker.sock HOST, unix:///run/kbo-engine.sock), or insecure_tcp = true under [docker] if the network is trusted",
    ))
}

/// The keys that say how a node or a companion is reached.
pub(super) struct Route {
    /// Such as `node.kafka-1`.
    pub(super) table: String,
    pub(super) transport: Option<TransportKind>,
    pub(super) host: Option<String>,
    pub(super) unit: Option<String>,
    pub(super) user: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) key: Option<PathBuf>,
    pub(super) jump: Option<String>,
    pub(super) r#become: Option<bool>,
    pub(super) agent_dir: Option<String>,
}

/// The route of a `[[node]]` or a `[[companion]]`. They cannot share a struct: serde's `flatten` does not go with `deny_unknown_fields`.
macro_rules! route {
    ($kind:literal, $table:expr) => {
        Route {
            table: format!("{}.{}", $kind, $table.name),
            transport: $table.transport,
            host: $table.host.clone(),
            unit: $table.unit.clone(),
            user: $table.user.clone(),
            port: $table.port,
            key: $table.key.clone(),
            jump: $table.jump.clone(),
            r#become: $table.r#become,
            agent_dir: $table.agent_dir.clone(),
        }
    };
}
pub(super) use route;

pub(super) fn access(
    raw: &Raw,
    route: &Route,
    home: Option<&Path>,
    ssh_config: &SshConfig,
) -> Result<Access, ConfigError> {
    let key = |key: &str| format!("{}.{key}", route.table);
    match route.transport.or(raw.defaults.transport).unwrap_or_default() {
        TransportKind::Local => Ok(Access::Local),
        TransportKind::Docker => {
            if let Some(unit) = &route.unit {
                let why = "kbo reaches this node through its container engine, which cannot control systemd";
                let instead = "transport = \"local\" if it is this machine, else \"ssh\"";
                return Err(value(&key("unit"), format!("{unit:?}"), why, instead));
            }
            let host = raw
                .docker
                .host
                .clone()
                .unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned());
            if !["unix://", "tcp://", "http://"]
                .iter()
                .any(|scheme| host.starts_with(scheme))
            {
                let instead = "unix:///var/run/docker.sock or tcp://host:2375";
                return Err(value(
                    "docker.host",
                    format!("{host:?}"),
                    "not an engine's address",
                    instead,
                ));
            }
            clear_tcp(&host, raw.docker.insecure_tcp.unwrap_or(false))?;
            Ok(Access::Docker {
                host,
                helper_image: raw.docker.helper_image.clone(),
            })
        }
        TransportKind::Ssh => {
            let host = route.host.clone().filter(|host| !host.is_empty());
            let host = host.ok_or_else(|| missing(&key("host"), "host = \"10.0.0.1\", or transport = \"docker\""))?;
            let (ssh, path) = (&raw.ssh, |path: &Path| expand(path, home));
            let wanted = WantedSsh {
                port: route.port.or(ssh.port),
                user: route.user.clone().or_else(|| ssh.user.clone()),
                key: route.key.as_deref().or(ssh.key.as_deref()).map(path),
                passphrase_file: ssh.passphrase_file.as_deref().map(path),
                known_hosts: ssh.known_hosts.as_deref().map(path),
                jump: route.jump.clone().or_else(|| ssh.jump.clone()),
                r#become: route.r#become.or(ssh.r#become).unwrap_or(false),
                agent_dir: route.agent_dir.clone().or_else(|| ssh.agent_dir.clone()),
                connect_timeout_seconds: ssh.connect_timeout_seconds.unwrap_or(10).max(1),
                idle_timeout_seconds: ssh.idle_timeout_seconds.unwrap_or(60).max(10),
                retries: ssh.retries.unwrap_or(2),
                client: ssh.client.unwrap_or_default(),
                ssh_config: ssh.ssh_config.unwrap_or(true),
                ..WantedSsh::new(host, path(Path::new("~/.ssh/known_hosts")))
            };
            let decided = wanted.decide(ssh_config).map_err(|error| {
                let instead = "[USER@]HOST[:PORT], several with commas between them, or \"none\"";
                value(&key("jump"), format!("{:?}", error.jump), error.why, instead)
            })?;
            Ok(Access::Ssh(Box::new(decided)))
        }
    }
}

#[cfg(test)]
mod tests;
