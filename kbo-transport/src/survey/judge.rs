//! Decides whether a container is a Kafka node, and derives its settings. This depends on what the container runs,
//! never on its name.

use std::path::Path;
use std::sync::Arc;

use kbo_core::container::anonymous_volume;
use kbo_core::inventory::Role;
use kbo_core::ports::node::MetaProperties;
use kbo_kafka::settings::config::WITH_ZOOKEEPER;
use kbo_kafka::settings::launch::{Image, Launch, Process, Starts};
use kbo_kafka::settings::sources::EffectiveConfig;
use kbo_kafka::settings::surroundings::{EngineFiles, Surroundings};

use super::foreign::other_broker;
use super::{NoNode, OtherBroker, Place, Surveyed};

/// A container as described by the engine. The environment may contain secrets, so only roles, ids and paths are taken
/// from it.
#[derive(Default)]
pub struct InspectedContainer {
    pub name: String,
    pub image: String,
    pub project: Option<String>,
    pub is_running: bool,
    /// Its last start, by the clock of the engine.
    pub started: Option<jiff::Timestamp>,
    pub process: Process,
    /// Command lines of the running processes, if the engine reports them.
    pub processes: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub mounts: Vec<InspectedMount>,
    /// Whether it is a service instead, whose files are those of this machine.
    pub is_machine: bool,
}

/// A mount of a container.
pub struct InspectedMount {
    pub target: String,
    pub source: String,
}

impl InspectedContainer {
    fn variable(&self, name: &str) -> Option<&str> {
        let found = self.environment.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    }

    /// The process of its Kafka.
    pub(super) fn server(&self) -> Option<Process> {
        self.processes.iter().find_map(|line| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            Process::of_server(&words, &self.process.working_dir)
        })
    }

    /// The settings that its running Kafka has got, whatever script made them.
    fn running(&self, around: &Surroundings) -> Option<EffectiveConfig> {
        let told = EffectiveConfig::read(around, &self.server()?).ok()?;
        told.get("process.roles")
            .or(told.get("zookeeper.connect"))
            .is_some()
            .then_some(told)
    }

    /// Whether the environment defines Kafka roles.
    fn has_roles(&self) -> bool {
        let names = ["KAFKA_PROCESS_ROLES", "KAFKA_CFG_PROCESS_ROLES"];
        names.iter().any(|name| self.variable(name).is_some())
    }

    /// Translates a path in the container to the machine, using the innermost mount that contains it.
    fn place(&self, path: &str) -> Place {
        let nearest = self
            .mounts
            .iter()
            .filter_map(|mount| {
                let rest = Path::new(path).strip_prefix(&mount.target).ok()?;
                let on_node: std::path::PathBuf =
                    Path::new(&mount.source).components().chain(rest.components()).collect();
                Some((Path::new(&mount.target).components().count(), on_node))
            })
            .max_by_key(|(depth, _)| *depth);
        Place {
            in_container: path.to_owned(),
            on_node: nearest
                .filter(|(_, path)| path.is_absolute())
                .map(|(_, path)| path.to_string_lossy().into_owned()),
        }
    }
}

/// Determines how the container starts Kafka's server, and the evidence for it. The error tells why it is not Kafka.
fn suspicion(seen: &InspectedContainer, around: &Surroundings) -> Result<(&'static str, Launch, Process), String> {
    if seen.name.starts_with("kbo-helper-") {
        return Err("a helper container of kbo".to_owned());
    }
    if seen.name.contains(".kbo-") {
        return Err("set aside by a run of kbo: see kbo recover".to_owned());
    }
    let understood = |process: &Process| Launch::of(process, &around.env, &|path| around.script(path));
    let launch = understood(&seen.process);
    // A script may start Kafka in a way that cannot be read from it. A container that only waits does not start Kafka again.
    let mut words = seen
        .process
        .command
        .iter()
        .filter(|word| !word.contains("cacert_entrypoint"));
    let follows_a_script = words.any(|word| word.contains('$') || word.contains(".sh"));
    let program = match &launch.starts {
        Starts::Server => return Ok(("its command is kafka-server-start", launch, seen.process.clone())),
        Starts::Other(name) if seen.running(around).is_some() && follows_a_script => Some(name.as_str()),
        Starts::Other(name) => return Err(format!("it runs {name}, not Kafka's server")),
        Starts::Unknown(name) => Some(name.as_str()),
        Starts::Image(_) | Starts::Nothing => None,
    };
    // If it starts an unknown program, its processes show whether that program runs Kafka.
    for line in seen.processes.iter().filter(|_| program.is_some()) {
        let process = Process {
            command: line.split_whitespace().map(str::to_owned).collect(),
            ..seen.process.clone()
        };
        let running = understood(&process);
        if running.starts == Starts::Server {
            return Ok(("it runs Kafka's server", running, process));
        }
    }
    let image = seen.image.to_ascii_lowercase();
    let evidence = if seen.has_roles() {
        "KAFKA_PROCESS_ROLES is in its environment"
    } else if image.contains("kafka") || image.contains("cp-server") {
        "its image"
    } else if matches!(launch.starts, Starts::Image(_)) {
        "it runs the start script of a Kafka image"
    } else {
        return Err("not Kafka: nothing in its command, environment or image refers to it".to_owned());
    };
    match program {
        Some(program) if !seen.processes.is_empty() => Err(format!(
            "it runs {program}, and Kafka's server is not among its processes"
        )),
        // Every image of Kafka 4 contains a properties file that defines a node.
        Some(program) if !seen.has_roles() && launch.files.is_empty() => Err(format!(
            "it runs {program}, which is not known to start Kafka's server, and its environment has no KAFKA_PROCESS_ROLES"
        )),
        _ => Ok((evidence, launch, seen.process.clone())),
    }
}

/// Derives the node's settings, or the reason why the container is not a node. Files that `lent` lacks are noted there
/// and treated as missing.
pub fn node(seen: &InspectedContainer, lent: &EngineFiles) -> Result<Surveyed, NoNode> {
    let is_machine = seen.is_machine;
    let around = Surroundings {
        config_dir: None,
        env: seen.environment.clone(),
        locate: Arc::new(move |path| is_machine.then(|| path.into())),
        lent: lent.clone(),
    };
    let (evidence, launch, process) =
        suspicion(seen, &around).map_err(|why| other_broker(seen).unwrap_or(why.into()))?;
    let told = EffectiveConfig::read(&around, &process).map_err(|error| error.message)?;
    let running = seen.running(&around);
    let is_running_kafka = running.is_some();
    // What a backup has to keep is the mounted file from which a script makes Kafka's own.
    let files = running.iter().chain([&told]).filter_map(|told| told.source.as_ref());
    let files = files.map(|path| path.to_string_lossy().into_owned());
    let path = files.min_by_key(|path| seen.place(path).on_node.is_none());
    let told = running.unwrap_or(told);
    let needs_zookeeper = told.get("process.roles").is_none() && told.get("zookeeper.connect").is_some();
    if needs_zookeeper {
        return Err(NoNode {
            why: format!("it {WITH_ZOOKEEPER}"),
            broker: Some(OtherBroker::WithZooKeeper),
        });
    }
    let (role, roles) =
        role(&told, path.as_deref(), &launch).map_err(|why| other_broker(seen).unwrap_or(why.into()))?;
    // A file from the image itself counts only if the image's own script would start a node with it.
    let is_meant = path
        .as_ref()
        .is_none_or(|path| launch.files.contains(path) || seen.place(path).on_node.is_some());
    if let Starts::Unknown(_) | Starts::Image(Image::Confluent) = launch.starts
        && !seen.has_roles()
        && !is_meant
        && !is_running_kafka
    {
        return Err(
            "no process.roles in its environment or in a properties file of its own: not a KRaft node"
                .to_owned()
                .into(),
        );
    }
    let mut warnings = vec![];
    let node_id = node_id(&told, &mut warnings);
    let data = data(
        seen,
        &told,
        if is_running_kafka {
            &Starts::Server
        } else {
            &launch.starts
        },
    );
    warnings.extend(data.iter().filter_map(lost_with_the_container));
    if !seen.is_running {
        warnings.push("the container is not running".to_owned());
    }
    // If the file is in no mount, the image has generated it from the environment.
    let config = path.as_deref().and_then(|path| configuration(seen, path));
    let (config, properties) = config.unzip();
    let config_is_one_file = path
        .as_ref()
        .is_some_and(|path| seen.mounts.iter().any(|mount| mount.target == *path));
    let voters = told.get("controller.quorum.voters").unwrap_or_default().split(',');
    let mut voters: Vec<i32> = voters
        .filter_map(|voter| voter.split_once('@')?.0.trim().parse().ok())
        .collect();
    voters.sort_unstable();
    Ok(Surveyed {
        container: seen.name.clone(),
        container_in_pod: None,
        service: None,
        image: seen.image.clone(),
        is_running: seen.is_running,
        role,
        node_id,
        // The variables from which the images take the cluster id when they format a node.
        cluster_id: ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"]
            .iter()
            .find_map(|name| seen.variable(name))
            .map(str::to_owned),
        project: seen.project.clone(),
        voters,
        config,
        other_config: Default::default(),
        config_is_one_file,
        properties,
        data,
        evidence: match &path {
            Some(path) => format!("{evidence}; process.roles={roles} in {path}"),
            None => format!("{evidence}; process.roles={roles}"),
        },
        warnings,
    })
}

fn node_id(told: &EffectiveConfig, warnings: &mut Vec<String>) -> Option<i32> {
    let (key, id) = ["node.id", "broker.id"]
        .into_iter()
        .find_map(|key| Some((key, told.get(key)?)))?;
    id.parse()
        .inspect_err(|_| warnings.push(told.wrong(key, id).message))
        .ok()
}

/// The node's role, with the value of `process.roles`.
fn role<'a>(told: &'a EffectiveConfig, path: Option<&str>, launch: &Launch) -> Result<(Role, &'a str), String> {
    let roles = told
        .get("process.roles")
        .ok_or_else(|| match (path, launch.files.first()) {
            (Some(path), _) => format!("{path} has no process.roles: not a KRaft node"),
            (None, Some(file)) => {
                format!("its properties file {file} cannot be read, and its environment has no KAFKA_PROCESS_ROLES")
            }
            (None, None) => "no process.roles in its environment or in a properties file: not a KRaft node".to_owned(),
        })?;
    let role = match (roles.contains("controller"), roles.contains("broker")) {
        (true, true) => Role::Combined,
        (true, false) => Role::Controller,
        (false, true) => Role::Broker,
        (false, false) => return Err(told.wrong("process.roles", roles).message),
    };
    Ok((role, roles))
}

/// The warning for a log dir that a new container would not have.
fn lost_with_the_container(place: &Place) -> Option<String> {
    let dir = &place.in_container;
    match &place.on_node {
        None => Some(format!("{dir} is not in any mount: it is lost with the container")),
        Some(path) => anonymous_volume(path)
            .map(|_| format!("{dir} is in an anonymous volume: a new container starts with an empty one")),
    }
}

/// The log dirs, and the directory of the metadata log if it is a different one.
fn data(seen: &InspectedContainer, told: &EffectiveConfig, starts: &Starts) -> Vec<Place> {
    // The default depends on the start script, because an image from a mirror may have a different name.
    let usual = match starts {
        Starts::Image(Image::Confluent) => "/var/lib/kafka/data",
        Starts::Image(Image::Bitnami) => "/bitnami/kafka/data",
        _ => "/tmp/kafka-logs",
    };
    let dirs = told.get("log.dirs").or_else(|| told.get("log.dir")).unwrap_or(usual);
    let mut paths: Vec<&str> = vec![];
    for dir in dirs.split(',').chain(told.get("metadata.log.dir")) {
        if !paths.contains(&dir) {
            paths.push(dir);
        }
    }
    paths.into_iter().map(|path| seen.place(path)).collect()
}

/// Path of the configuration directory, and name of the properties file on the machine. The file may be mounted on its
/// own.
fn configuration(seen: &InspectedContainer, path: &str) -> Option<(Place, String)> {
    let on_node = seen.place(path).on_node?;
    let (in_container, _) = path.rsplit_once('/')?;
    let (folder, name) = on_node.rsplit_once('/')?;
    (!folder.is_empty()).then(|| {
        let place = Place {
            in_container: in_container.to_owned(),
            on_node: Some(folder.to_owned()),
        };
        (place, name.to_owned())
    })
}

/// Drops configuration directories that also contain data, of the same node or another one.
pub fn keep_apart(nodes: &mut [Surveyed]) {
    let all: Vec<(String, Place)> = (nodes.iter())
        .flat_map(|node| node.data.iter().map(|dir| (node.container.clone(), dir.clone())))
        .collect();
    for node in nodes {
        let Some(config) = &node.config else { continue };
        let holds = |one: &str, other: &str| Path::new(one).starts_with(other) || Path::new(other).starts_with(one);
        let is_shared = |(container, dir): &&(String, Place)| {
            let on_node = config.on_node.as_deref().zip(dir.on_node.as_deref());
            on_node.is_some_and(|(config, data)| holds(config, data))
                || (*container == node.container
                    && !node.config_is_one_file
                    && holds(&config.in_container, &dir.in_container))
        };
        if let Some((container, dir)) = all.iter().find(is_shared) {
            let folder = config.on_node.as_deref().unwrap_or(&config.in_container);
            let data = dir.on_node.as_deref().unwrap_or(&dir.in_container);
            node.warnings.push(format!(
                "its {} is in {folder}, beside the data of {container} ({data}): `config` is not set for this node, and backups will not \
                 contain that file; to back it up, move it into a separate directory",
                node.properties.as_deref().unwrap_or("properties file"),
            ));
            node.config = None;
            node.properties = None;
        }
    }
}

/// Compares the settings with the `meta.properties` in the log dirs, and adds missing ids.
pub fn identify(node: &mut Surveyed, metas: &[(String, MetaProperties)]) {
    let declared = node.cluster_id.take();
    for (dir, meta) in metas {
        if let Some(id) = &meta.cluster_id {
            match &node.cluster_id {
                Some(known) if known != id.as_str() => {
                    node.warnings
                        .push(format!("{dir} belongs to cluster {id}, but another log dir to {known}"));
                }
                _ => node.cluster_id = Some(id.to_string()),
            }
        }
        match (node.node_id, meta.node_id) {
            (Some(said), Some(found)) if said != found => {
                node.warnings
                    .push(format!("node.id is {said}, but {dir} belongs to node {found}"));
            }
            (None, Some(found)) => node.node_id = Some(found),
            _ => {}
        }
    }
    if node.cluster_id.is_none() {
        node.cluster_id = declared;
    }
    if metas.is_empty() {
        node.warnings.push(
            "no log dir has a meta.properties: the node is not formatted yet, or the file cannot be read".to_owned(),
        );
    }
}

#[cfg(test)]
mod tests;
