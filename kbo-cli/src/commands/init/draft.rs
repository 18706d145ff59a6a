//! Drafts a kbo.toml from the surveys of the nodes.

use kbo::draft::{Commented, Draft, DraftAccess, DraftNode, one_or_many, quoted};
use kbo::{Error, Outcome};
use kbo_core::ids::{ClusterName, NodeName};
use kbo_core::inventory::Role;
use kbo_transport::survey::{Survey, Surveyed};
use serde::Serialize;

use super::{LOCAL_ENGINE, Place, SOCKET};
use crate::args::InitArgs;

/// A Kafka node that was found.
#[derive(Debug, Clone, Serialize)]
pub(super) struct DiscoveredNode {
    pub(super) name: String,
    pub(super) host: String,
    #[serde(flatten)]
    node: Surveyed,
}

/// The text of the kbo.toml, with the nodes and warnings to report.
pub(super) struct Drafted {
    pub(super) toml: String,
    pub(super) found: Vec<DiscoveredNode>,
    pub(super) warnings: Vec<String>,
}

/// Drafts the kbo.toml from the surveys.
pub(super) fn of(
    args: &InitArgs,
    surveys: &[(Place, Survey)],
    name: Option<String>,
    cold: Option<String>,
) -> Result<Drafted, Error> {
    let mut warnings = vec![];
    let found = found(surveys, &mut warnings)?;
    if found.is_empty() {
        return Err(
            Error::new(Outcome::Failed, "no Kafka container was found, and nothing was written").hint(
                "check the engine (--engine-socket, --docker ENGINE); the lines above tell why containers were left out",
            ),
        );
    }
    let id = cluster_id(&found, &mut warnings);
    let is_docker = args.docker.is_some();
    let nodes = found
        .iter()
        .map(|(place, found)| node(place, found, is_docker))
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(name) = &name {
        name.parse::<ClusterName>()
            .map_err(|error| Error::new(Outcome::Usage, format!("--name: {error}")))?;
    }
    let assumed =
        |value: &str, option: &str| Commented::with(value.to_owned(), format!("ASSUMED: set it with {option}"));
    let engine = args.engine_socket.as_deref().filter(|socket| *socket != SOCKET);
    let name = name.map_or_else(|| assumed("kafka", "--name"), Commented::plain);
    let cold = cold.map_or_else(|| assumed("/backup/cold", "--cold"), Commented::plain);
    let mut draft = Draft::new(name, cold, nodes);
    draft.head = vec![
        "kbo.toml, written by `kbo init` from what it found on the nodes.".to_owned(),
        "`kbo check` tests it; docs/configuration.md describes all keys.".to_owned(),
    ];
    draft.id = id.map(|id| Commented::with(id, "as in every meta.properties; kbo checks it"));
    draft.known_hosts = args.known_hosts.as_ref().map(|file| absolute(file));
    let of_engine = |host: &Option<String>| host.clone().filter(|host| host != LOCAL_ENGINE);
    draft.docker = args.docker.as_ref().map(of_engine);
    draft.containers = containers(&found, is_docker);
    let mut toml = draft.to_toml();
    if let Some(socket) = engine {
        toml = toml.replacen(
            "\n[[node]]",
            &format!("\n[engine]\nsocket = {}\n\n[[node]]", quoted(socket)),
            1,
        );
    }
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
        found: found.into_iter().map(|(_, found)| found).collect(),
        warnings,
    })
}

/// An absolute path, so that it is valid wherever kbo is started.
fn absolute(file: &std::path::Path) -> String {
    std::path::absolute(file)
        .unwrap_or_else(|_| file.to_owned())
        .display()
        .to_string()
}

/// All nodes in start order, each with a unique name.
fn found<'a>(
    surveys: &'a [(Place, Survey)],
    warnings: &mut Vec<String>,
) -> Result<Vec<(&'a Place, DiscoveredNode)>, Error> {
    let mut all: Vec<(&Place, Surveyed)> = vec![];
    for (place, survey) in surveys {
        all.extend(survey.nodes.iter().map(|node| (place, node.clone())));
    }
    all.sort_by_key(|(_, node)| {
        let role = match node.role {
            Role::Controller => 0,
            Role::Combined => 1,
            Role::Broker => 2,
        };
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
                Place::Engine(_) => "if one of them is a leftover, remove that container (docker rm)",
                Place::Ssh(_) => {
                    "if one of them is a leftover, remove that container; if a host was given twice, leave one out"
                }
            }));
        }
        taken.push((id, shown));
    }
    let is_shared = |name: &str| all.iter().filter(|(_, node)| node.container == name).count() > 1;
    let named = all.iter().enumerate().map(|(at, (place, node))| {
        let name = match is_shared(&node.container) {
            false => node.container.clone(),
            true => {
                let number = node.node_id.map_or_else(|| format!("x{at}"), |id| id.to_string());
                format!("kafka-{}-{number}", node.role)
            }
        };
        (*place, name, node.clone())
    });
    let found = named.map(|(place, name, node)| {
        name.parse::<NodeName>()
            .map_err(|error| Error::new(Outcome::Failed, error.to_string()))?;
        let host = place.shown();
        Ok((place, DiscoveredNode { name, host, node }))
    });
    let found: Vec<(&Place, DiscoveredNode)> = found.collect::<Result<_, Error>>()?;
    for (place, survey) in surveys {
        if survey.nodes.len() > 1 && matches!(place, Place::Ssh(_)) {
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

/// The cluster id that the nodes report. All of them belong to one cluster.
fn cluster_id(found: &[(&Place, DiscoveredNode)], warnings: &mut Vec<String>) -> Option<String> {
    let id = found.iter().find_map(|(_, found)| found.node.cluster_id.clone());
    if id.is_none() {
        warnings.push("no node reports a cluster.id, so none is written".to_owned());
    }
    id
}

fn node(place: &Place, found: &DiscoveredNode, is_docker: bool) -> Result<DraftNode, Error> {
    let node = &found.node;
    let path = |place: &kbo_transport::survey::Place| match is_docker {
        true => Some(place.in_container.clone()),
        false => place.on_node.clone(),
    };
    let data: Option<Vec<String>> = node
        .data
        .iter()
        .map(|dir| path(dir).filter(|_| dir.on_node.is_some()))
        .collect();
    let data = data.ok_or_else(|| {
        let dirs: Vec<&str> = node.data.iter().map(|dir| dir.in_container.as_str()).collect();
        let text = format!(
            "{} on {}: a log dir ({}) is not in any mount, and nothing was written",
            node.container,
            found.host,
            dirs.join(", ")
        );
        Error::new(Outcome::Failed, text)
            .hint("mount a directory or a volume there; data in the container itself are lost when it is removed")
    })?;
    // With direct access to an engine, a single mounted file has no directory that could be backed up.
    let config = node
        .config
        .as_ref()
        .filter(|_| !(is_docker && node.config_is_one_file))
        .and_then(path);
    let (host, access) = match place {
        Place::Engine(_) => (None, DraftAccess::default()),
        Place::Ssh(reached) => {
            let ssh = &reached.ssh;
            let mut access = DraftAccess::default();
            access.user = Some(ssh.user.clone());
            access.port = (ssh.port != 22).then_some(ssh.port);
            access.key = reached.key.as_ref().map(|key| absolute(key));
            access.jump = ssh.jump_text();
            access.r#become = ssh.r#become.then_some(true);
            // By its name in ~/.ssh/config, which may have settings that kbo.toml cannot express.
            (Some(ssh.named.clone()), access)
        }
    };
    let mut drafted = DraftNode::new(&found.name, node.role, data);
    (drafted.host, drafted.access) = (host, access);
    drafted.container = Some(node.container.clone());
    drafted.config = config.map(Commented::plain);
    drafted.node_id = node.node_id;
    Ok(drafted)
}

/// The container definition for `kbo run`, if all nodes agree. With direct access to an engine it would need the
/// mounts too, so there is none.
fn containers(found: &[(&Place, DiscoveredNode)], is_docker: bool) -> Vec<(String, Vec<kbo::draft::Line>)> {
    let definition = |node: &Surveyed| {
        let data: Vec<String> = node.data.iter().map(|dir| dir.in_container.clone()).collect();
        let config = node.config.as_ref().map(|config| config.in_container.clone());
        (node.image.clone(), node.properties.clone(), config, data)
    };
    let Some((_, first)) = found.first() else { return vec![] };
    let first = definition(&first.node);
    if is_docker || found.iter().any(|(_, found)| definition(&found.node) != first) {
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
