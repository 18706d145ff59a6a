//! Finds the containers of an engine that are Kafka nodes, and their directories. Over SSH it also finds services.
//!
//! All information about containers comes from the engine. It can also read files from volumes, images and stopped containers. Over SSH,
//! kbo copies itself to the node, surveys the engine there and prints one line. An engine that can be reached from here
//! is queried directly.

mod foreign;
pub mod judge;
pub mod mounts;
mod placed;
mod pods;
mod read;
mod services;

use std::time::{Duration, Instant};

use bollard::Docker;
use jiff::Timestamp;
use judge::InspectedContainer;
use kbo_core::inventory::Role;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_kafka::settings::surroundings::EngineFiles;
pub use placed::{OwnMount, Placed, placed};
pub use pods::of_namespace;
use serde::{Deserialize, Serialize};
pub use services::{MountContent, Service, ServiceMount};
use tokio::io::AsyncReadExt;

use crate::carriers::Carrier;
use crate::carriers::ssh::{SshCarrier, SshSettings};
pub use crate::engine_api::sockets::{listening, podman_hint};

/// Maximum number of passes to fetch missing files. A script may refer to a file, and that file to one of a config
/// provider.
const LOOKS: usize = 6;

/// How long after the start of its container Kafka may still be starting.
pub const STARTING: Duration = Duration::from_secs(45);

/// Kafka nodes and other containers of an engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The containers that were recognised as Kafka nodes.
    pub nodes: Vec<Surveyed>,
    /// Containers that are not Kafka nodes, or about which too little is known.
    pub ignored: Vec<Ignored>,
    /// All containers of the nodes' Compose projects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
}

/// A container or service that runs Kafka, with what was found out about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surveyed {
    /// Name of the container, of the service's unit, or of the pod.
    pub container: String,
    /// Name of Kafka's container, in a pod that has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_in_pod: Option<String>,
    /// Set if it is a service. Its image is then empty, and its directories have only one path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<SurveyedService>,
    /// Name of its image.
    pub image: String,
    /// Whether the container runs. Its Kafka may not be ready.
    pub is_running: bool,
    /// `process.roles`
    pub role: Role,
    /// `node.id`
    pub node_id: Option<i32>,
    /// From `meta.properties`, or from the environment if the node has not been formatted yet.
    pub cluster_id: Option<String>,
    /// The compose project or stack of the container.
    pub project: Option<String>,
    /// Node ids in `controller.quorum.voters`, which are the same on all nodes of a cluster. Empty if it is not set.
    pub voters: Vec<i32>,
    /// The configuration directory; `None` if the container is configured by its environment.
    pub config: Option<Place>,
    /// Other mounted directories that Kafka may need, by their names in `config` of kbo.toml.
    #[serde(default)]
    pub other_config: std::collections::BTreeMap<String, Place>,
    /// Whether only the properties file is mounted, not the whole directory.
    pub config_is_one_file: bool,
    /// Name of the properties file in that directory.
    pub properties: Option<String>,
    /// The log dirs, and the directory of the metadata log if it is a different one.
    pub data: Vec<Place>,
    /// Why the container counts as a Kafka node.
    pub evidence: String,
    /// Possible problems that the operator should check.
    pub warnings: Vec<String>,
}

/// What only a service has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedService {
    /// The user who runs Kafka.
    pub user: String,
    /// Whether the unit is one of that user's own systemd.
    pub is_user_unit: bool,
}

/// A directory of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// Path in the container.
    pub in_container: String,
    /// Path on the machine; `None` if it is in no mount.
    pub on_node: Option<String>,
}

/// A container that is not a Kafka node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ignored {
    /// Name of the container.
    pub container: String,
    /// Name of its image.
    pub image: String,
    /// Why it was left out.
    pub why: String,
    /// Set if it is a broker with which kbo does not work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<OtherBroker>,
}

/// A broker that is no node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OtherBroker {
    #[serde(rename = "with_zookeeper")]
    WithZooKeeper,
    NotKafka,
}

/// Why a container or a process is no node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct NoNode {
    why: String,
    broker: Option<OtherBroker>,
}

impl From<String> for NoNode {
    fn from(why: String) -> Self {
        Self { why, broker: None }
    }
}

impl NoNode {
    pub fn of(self, container: String, image: String) -> Ignored {
        let Self { why, broker } = self;
        Ignored {
            container,
            image,
            why,
            broker,
        }
    }
}

/// Surveys an engine (`unix:///path` or `tcp://host:port`).
///
/// # Errors
/// Fails if the engine does not answer.
pub async fn of_engine(host: &str) -> Result<Survey, NodeError> {
    of_started(host, |_| true, STARTING).await
}

/// Surveys the containers of an engine whose names are wanted.
///
/// # Errors
/// Fails if the engine does not answer.
pub async fn of_containers(host: &str, is_wanted: impl Fn(&str) -> bool) -> Result<Survey, NodeError> {
    of_started(host, is_wanted, Duration::ZERO).await
}

/// The same for a caller that needs the log dirs. It waits for Kafka in containers that are younger than `starting`.
pub async fn of_started(host: &str, is_wanted: impl Fn(&str) -> bool, starting: Duration) -> Result<Survey, NodeError> {
    let docker = read::connect(host).await?;
    let (containers, services) = read::containers(&docker, host).await?;
    let mut survey = Survey {
        nodes: vec![],
        ignored: vec![],
        services,
    };
    for mut seen in containers {
        if !is_wanted(&seen.name) {
            continue;
        }
        match node(&docker, &mut seen, starting).await {
            Ok(node) => survey.nodes.push(node),
            Err(why) => survey.ignored.push(why.of(seen.name.clone(), seen.image.clone())),
        }
    }
    judge::keep_apart(&mut survey.nodes);
    mounts::choose(&docker, &mut survey.nodes).await;
    services::keep_around(&mut survey.services, &survey.nodes);
    Ok(survey)
}

/// Judges a container. Until its start script has run Kafka, log dirs without a `meta.properties` are a guess, so this waits for Kafka.
async fn node(docker: &Docker, seen: &mut InspectedContainer, starting: Duration) -> Result<Surveyed, NoNode> {
    let age = seen
        .started
        .map(|at| Timestamp::now().duration_since(at).unsigned_abs());
    let until = Instant::now() + starting.saturating_sub(age.unwrap_or(starting));
    loop {
        if seen.is_running {
            seen.processes = read::processes(docker, &seen.name).await;
        }
        let lent = EngineFiles::by_engine();
        let mut judged = judge::node(seen, &lent);
        for _ in 0..LOOKS {
            if !read::lend(docker, &seen.name, &lent).await {
                break;
            }
            judged = judge::node(seen, &lent);
        }
        let mut node = judged?;
        let dirs: Vec<String> = node.data.iter().map(|place| place.in_container.clone()).collect();
        let metas = read::metas(docker, &seen.name, &dirs).await;
        if !metas.is_empty() || seen.processes.is_empty() || seen.server().is_some() || Instant::now() >= until {
            judge::identify(&mut node, &metas);
            return Ok(node);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// The line that the program prints on a surveyed node.
#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub kbo_survey: u32,
    pub result: Result<Survey, NodeError>,
}

pub const VERSION: u32 = 1;
const BEGINNING: &str = "{\"kbo_survey\":";
/// Time limit for surveying all containers of an engine.
const PATIENCE: Duration = Duration::from_secs(120);
const LONGEST: u64 = 16 * 1024 * 1024;

/// Copies this program to a node and surveys the engine at `socket` there.
///
/// # Errors
/// Fails if the node cannot be reached or its engine does not answer.
pub async fn over_ssh(mut settings: SshSettings, socket: &str) -> Result<Survey, NodeError> {
    settings.agent_args = vec!["survey".to_owned(), socket.to_owned()];
    let peer = settings.peer();
    let pipe = SshCarrier::new(settings).open().await?;
    let failed = |what: String| NodeError::new(NodeErrorKind::Agent, format!("ssh {peer}: {what}"));
    let mut text = Vec::new();
    let mut reader = pipe.reader.take(LONGEST);
    match tokio::time::timeout(PATIENCE, reader.read_to_end(&mut text)).await {
        Err(_) => return Err(failed("the search for containers took too long".to_owned())),
        Ok(Err(error)) => return Err(failed(format!("the survey was interrupted: {error}"))),
        Ok(Ok(_)) => {}
    }
    let text = String::from_utf8_lossy(&text);
    // The output of a login shell may precede the line.
    let line = text.lines().rev().find(|line| line.starts_with(BEGINNING));
    let answer = line.and_then(|line| serde_json::from_str::<Answer>(line).ok());
    answer
        .ok_or_else(|| failed("the survey returned no valid result".to_owned()))?
        .result
}
