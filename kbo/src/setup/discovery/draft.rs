//! Drafts a kbo.toml from the surveys of the nodes.

use std::path::{Path, PathBuf};

use kbo_core::config::Namespace;
use kbo_core::ids::{ClusterName, NodeName};
use kbo_transport::survey::{Survey, Surveyed};
use serde::Serialize;

use super::LOCAL_ENGINE;
use super::stack::Neighbour;
use crate::setup::draft::{
    Commented, Draft, DraftAccess, DraftCompanion, DraftNode, Line, one_or_many, quoted, start_rank,
};
use crate::{Error, Outcome};

/// Where a survey was made.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Site {
    /// On the host with this name, over SSH.
    Ssh(String, DraftAccess),
    /// On the engine with this address.
    Engine(String),
    /// In this namespace of Kubernetes.
    Namespace(Namespace),
}

impl Site {
    /// The host, the address or the namespace.
    pub fn shown(&self) -> String {
        let (Self::Ssh(name, _) | Self::Engine(name) | Self::Namespace(Namespace { name, .. })) = self;
        name.clone()
    }
}

/// A Kafka node that was found.
#[derive(Debug, Clone, Serialize)]
pub struct DiscoveredNode {
    name: String,
    host: String,
    #[serde(flatten)]
    node: Surveyed,
}

/// A companion that was found.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DiscoveredCompanion {
    /// Its name in kbo.toml.
    pub name: String,
    /// Name of its container.
    pub container: String,
    /// Its Compose service.
    pub service: String,
    /// Its directories that are backed up.
    pub data: Vec<String>,
}

/// A kbo.toml that was made from surveys.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Drafted {
    /// Its text.
    pub toml: String,
    /// Its nodes, in start order.
    pub found: Vec<DiscoveredNode>,
    /// Its companions, in start order.
    pub companions: Vec<DiscoveredCompanion>,
    /// What the operator should check.
    pub warnings: Vec<String>,
}

/// The settings that no survey tells.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Drafting {
    /// `cluster.name`
    pub name: Option<String>,
    /// `storage.cold`
    pub cold: Option<String>,
    /// Whether `ssh.client` is `openssh`.
    pub(crate) uses_openssh: bool,
    /// `ssh.known_hosts`
    pub known_hosts: Option<PathBuf>,
    /// `engine.socket`
    pub engine_socket: Option<String>,
    /// Leaves `cluster.id` to the store's record. A recreated container may have a new one, under which no backup would be found.
    pub(super) leaves_id_open: bool,
    /// In start order.
    pub(crate) companions: Vec<Neighbour>,
}

impl Drafting {
    /// Drafts the kbo.toml from the surveys of one cluster.
    ///
    /// # Errors
    /// Fails if they have no node, or two with one node.id, or if a name is not valid.
    pub fn draft(&self, surveys: &[(Site, Survey)]) -> Result<Drafted, Error> {
        let mut warnings = vec![];
        let found = found(surveys, &mut warnings)?;
        if found.is_empty() {
            return Err(Error::new(
                Outcome::Failed,
                "no Kafka container or service was found, and nothing was written",
            )
            .hint(
                "the lines above tell what was left out, and why; a service must run, and --engine-socket or --docker ENGINE select another engine",
            ));
        }
        // All nodes belong to one cluster.
        let mut id = found.iter().find_map(|(_, found)| found.node.cluster_id.clone());
        if self.leaves_id_open {
            id = None;
        } else if id.is_none() {
            warnings.push("no node reports a cluster.id, so none is written".to_owned());
        }
        let docker = surveys
            .iter()
            .find_map(|(site, _)| matches!(site, Site::Engine(_)).then(|| site.shown()));
        let is_docker = docker.is_some();
        let (name, cold) = (self.name.clone(), self.cold.clone());
        let nodes = found
            .iter()
            .map(|(place, found)| node(place, found, is_docker))
            .collect();
        if let Some(name) = &name {
            name.parse::<ClusterName>()
                .map_err(|error| Error::new(Outcome::Usage, format!("--name: {error}")))?;
        }
        let assumed =
            |value: &str, option: &str| Commented::with(value.to_owned(), format!("ASSUMED: set it with {option}"));
        let engine = self
            .engine_socket
            .as_deref()
            .filter(|socket| format!("unix://{socket}") != LOCAL_ENGINE);
        let name = name.map_or_else(|| assumed("kafka", "--name"), Commented::plain);
        let cold = cold.map_or_else(|| assumed("/backup/cold", "--cold"), Commented::plain);
        let mut draft = Draft::new(name, cold, nodes);
        draft.head = vec![
            "kbo.toml, written by `kbo init` from what it found on the nodes.".to_owned(),
            "`kbo check` tests it; docs/configuration.md explains the keys.".to_owned(),
        ];
        draft.id = id.map(|id| Commented::with(id, "as in every meta.properties; kbo checks it"));
        draft.uses_openssh = self.uses_openssh;
        draft.known_hosts = self.known_hosts.as_ref().map(|file| absolute(file));
        draft.docker = docker.map(|host| Some(host).filter(|host| host != LOCAL_ENGINE));
        match surveys {
            [(Site::Namespace(namespace), _)] => draft.kubernetes = Some(namespace.clone()),
            _ => draft.containers = containers(&found, is_docker),
        }
        draft.engine_socket = engine.map(str::to_owned);
        let companions = self
            .companions
            .iter()
            .map(|one| add_companion(&mut draft, one))
            .collect();
        let toml = draft.to_toml();
        for (_, found) in &found {
            let warned = found.node.warnings.iter();
            warnings.extend(warned.map(|warning| format!("{}: {warning}", found.name)));
            if is_docker && found.node.config_is_one_file && found.node.config.is_some() {
                warnings.push(format!(
                "{}: its properties file is mounted as a single file, so it gets no `config` and backups will lack the file; mount its \
                 directory to back it up",
                found.name
            ));
            }
        }
        Ok(Drafted {
            toml,
            companions,
            found: found.into_iter().map(|(_, found)| found).collect(),
            warnings,
        })
    }
}

/// An absolute path, so that it is valid wherever kbo is started.
pub(crate) fn absolute(file: &Path) -> String {
    std::path::absolute(file)
        .unwrap_or_else(|_| file.to_owned())
        .display()
        .to_string()
}

/// All nodes in start order, each with a unique name.
fn found<'a>(
    surveys: &'a [(Site, Survey)],
    warnings: &mut Vec<String>,
) -> Result<Vec<(&'a Site, DiscoveredNode)>, Error> {
    let mut all: Vec<(&Site, Surveyed)> = vec![];
    for (place, survey) in surveys {
        all.extend(survey.nodes.iter().map(|node| (place, node.clone())));
    }
    all.sort_by_key(|(_, node)| {
        let role = start_rank(node.role);
        (role, node.node_id.unwrap_or(i32::MAX), node.container.clone())
    });
    let mut taken: Vec<(i32, String)> = vec![];
    for (place, node) in &all {
        let Some(id) = node.node_id else { continue };
        let shown = format!("{} on {}", node.container, place.shown());
        if let Some((_, other)) = taken.iter().find(|(known, _)| *known == id) {
            return Err(Error::new(
                Outcome::Failed,
                format!("{other} and {shown} both have node.id {id}, and nothing was written"),
            )
            .hint(match place {
                Site::Engine(_) => "if one of them is a leftover, remove that container (docker rm)",
                Site::Namespace(_) => "give each pod a node.id of its own",
                Site::Ssh(..) => "if one of them is a leftover, remove it; if a host was given twice, leave one out",
            }));
        }
        taken.push((id, shown));
    }
    let is_shared = |name: &str| all.iter().filter(|(_, node)| node.container == name).count() > 1;
    let mut found = vec![];
    for (at, (place, node)) in all.iter().cloned().enumerate() {
        let (host, mut name) = (place.shown(), node.container.clone());
        if node.service.is_some() {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            name = name.trim_end_matches(".service").replace(|c| !is_plain(c), "-");
        }
        if is_shared(&node.container)
            || (node.service.is_some() && all.iter().any(|(_, other)| other.container == name))
        {
            let number = node.node_id.map_or_else(|| format!("x{at}"), |id| id.to_string());
            name = format!("kafka-{}-{number}", node.role);
        }
        name.parse::<NodeName>()
            .map_err(|error| Error::new(Outcome::Failed, error.to_string()))?;
        found.push((place, DiscoveredNode { name, host, node }));
    }
    for (place, survey) in surveys {
        if survey.nodes.iter().filter(|node| node.service.is_none()).count() > 1 && matches!(place, Site::Ssh(..)) {
            let names: Vec<&str> = survey.nodes.iter().map(|node| node.container.as_str()).collect();
            warnings.push(format!(
                "{} has several Kafka containers: {}",
                place.shown(),
                names.join(", ")
            ));
        }
    }
    Ok(found)
}

fn node(place: &Site, found: &DiscoveredNode, is_docker: bool) -> DraftNode {
    let node = &found.node;
    let path = |place: &kbo_transport::survey::Place| match is_docker {
        true => Some(place.in_container.clone()),
        false => place.on_node.clone(),
    };
    // A log dir in no mount has no path but that in the container.
    let data: Vec<String> = node
        .data
        .iter()
        .map(|dir| path(dir).unwrap_or_else(|| dir.in_container.clone()))
        .collect();
    // With direct access to an engine, a single mounted file has no directory that could be backed up.
    let config = node
        .config
        .as_ref()
        .filter(|_| !(is_docker && node.config_is_one_file))
        .and_then(path);
    let (host, access) = match place {
        Site::Engine(_) | Site::Namespace(_) => (None, DraftAccess::default()),
        Site::Ssh(host, access) => (Some(host.clone()), access.clone()),
    };
    let mut drafted = DraftNode::new(&found.name, node.role, data);
    (drafted.host, drafted.access) = (host, access);
    drafted.container = node.service.is_none().then(|| node.container.clone());
    if let Site::Namespace(_) = place {
        drafted.pod = std::mem::replace(&mut drafted.container, node.container_in_pod.clone());
    }
    drafted.service = node.service.as_ref().map(|service| {
        let whose = if service.is_user_unit {
            "a user unit of"
        } else {
            "runs as"
        };
        Commented::with(node.container.clone(), format!("{whose} {}", service.user))
    });
    let others = node
        .other_config
        .iter()
        .filter_map(|(name, dir)| Some((name.clone(), path(dir)?)));
    let is_apart = |dir: &String| {
        config
            .iter()
            .all(|main| !Path::new(dir).starts_with(main) && !Path::new(main).starts_with(dir))
    };
    drafted.other_config = others.filter(|(_, dir)| is_apart(dir)).collect();
    drafted.config = config.map(Commented::plain);
    drafted.node_id = node.node_id;
    drafted
}

fn add_companion(draft: &mut Draft, neighbour: &Neighbour) -> DiscoveredCompanion {
    let service = &neighbour.service;
    let mut drafted = DraftCompanion {
        name: service.container.clone(),
        container: Some(service.container.clone()),
        data: neighbour.data.clone(),
        stop_timeout_seconds: service.stop_timeout.map(|seconds| seconds.max(1)),
        ..DraftCompanion::default()
    };
    if let Site::Ssh(host, access) = &neighbour.site {
        (drafted.host, drafted.access) = (Some(host.clone()), access.clone());
        // A directory of the container's layer keeps its path there.
        let on_host = |dir: &String| {
            let mut mounts = service.mounts.iter().rev();
            let mounted = mounts.find_map(|(target, mount)| Some((mount, Path::new(dir).strip_prefix(target).ok()?)));
            mounted.map_or_else(
                || dir.clone(),
                |(mount, rest)| {
                    Path::new(&mount.source)
                        .join(rest)
                        .components()
                        .as_path()
                        .display()
                        .to_string()
                },
            )
        };
        drafted.data = neighbour.data.iter().map(on_host).collect();
    }
    // Several hosts may have a container of this name.
    let mut number = 1;
    while draft.companions.iter().any(|other| other.name == drafted.name) {
        number += 1;
        drafted.name = format!("{}.{number}", service.container);
    }
    draft.companions.push(drafted.clone());
    DiscoveredCompanion {
        name: drafted.name,
        container: service.container.clone(),
        service: service.name.clone(),
        data: drafted.data,
    }
}

/// The container definition for `kbo run`, if all nodes agree. With direct access to an engine it would need the
/// mounts too, so there is none.
fn containers(found: &[(&Site, DiscoveredNode)], is_docker: bool) -> Vec<(String, Vec<Line>)> {
    let definition = |node: &Surveyed| {
        let data: Vec<String> = node.data.iter().map(|dir| dir.in_container.clone()).collect();
        let config = node.config.as_ref().map(|config| config.in_container.clone());
        (node.image.clone(), node.properties.clone(), config, data)
    };
    let found = Vec::from_iter(found.iter().filter(|(_, found)| found.node.service.is_none()));
    let Some((_, first)) = found.first() else { return vec![] };
    let first = definition(&first.node);
    // `kbo run` would mount an empty folder over a log dir that is in no mount.
    let is_unmounted = found
        .iter()
        .flat_map(|(_, found)| &found.node.data)
        .any(|dir| dir.on_node.is_none());
    if is_docker || is_unmounted || found.iter().any(|(_, found)| definition(&found.node) != first) {
        return vec![];
    }
    let (image, properties, config, data) = first;
    // Network, ports, environment and the rest differ between containers. Only the engine knows them.
    let said = "incomplete: check the differences that `kbo run --dry-run` shows before using --recreate";
    let mut lines = vec![("image".to_owned(), Commented::with(quoted(&image), said))];
    let mut more = |key: &str, value: String| lines.push((key.to_owned(), Commented::plain(value)));
    if let Some(properties) = properties {
        more("properties", quoted(&properties));
    }
    if let Some(config) = config {
        more("config_mount", quoted(&config));
    }
    more("data_mount", one_or_many(&data));
    vec![("defaults.container".to_owned(), lines)]
}
