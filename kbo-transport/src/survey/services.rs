//! The containers of Compose projects, as far as the choice of companions needs them.

use std::collections::{BTreeMap, BTreeSet};

use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, RestartPolicyNameEnum};
use bollard::query_parameters::ContainerArchiveInfoOptions;
use kbo_core::ports::node::NodeError;
use serde::{Deserialize, Serialize};

use super::judge::InspectedContainer;
use super::read;
use crate::carriers::docker::engine;

/// A folder with one of these holds a program's sources.
const OF_SOURCES: [&str; 4] = [".git", "Dockerfile", "package.json", "pom.xml"];

/// One container of a Compose service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Name of the service.
    pub name: String,
    /// Name of the container.
    pub container: String,
    /// Name of the project.
    pub project: String,
    /// The labels of Compose and of kbo. Others may hold secrets.
    pub labels: BTreeMap<String, String>,
    /// Whether it is a Kafka node, of whichever cluster.
    pub is_node: bool,
    /// Whether this program runs in it.
    pub is_own: bool,
    /// Whether it is down, and nothing shows that it is meant to run: no restart policy, published port or signal that has ended it.
    pub has_ended: bool,
    /// `stop_grace_period` in seconds.
    pub stop_timeout: Option<u32>,
    /// Its writable volumes and bind mounts, by their paths in the container.
    pub mounts: BTreeMap<String, ServiceMount>,
}

/// Where a service can keep files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceMount {
    /// Path on the engine's machine.
    pub source: String,
    /// False for a volume.
    pub is_bind: bool,
    /// What a bind mount holds; `None` until [`Service::examine_mounts`].
    pub content: Option<MountContent>,
}

/// What a bind mount holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountContent {
    /// A single file or a socket.
    File,
    /// A program's sources.
    Sources,
    /// Any other directory.
    Directory,
}

impl Service {
    pub(super) fn of(inspected: ContainerInspectResponse, seen: &InspectedContainer, is_own: bool) -> Option<Self> {
        let config = inspected.config?;
        let mut labels: BTreeMap<String, String> = config.labels?.into_iter().collect();
        labels.retain(|key, _| key.starts_with("com.docker.compose.") || key.starts_with("kbo."));
        let host = inspected.host_config.unwrap_or_default();
        let is_meant_to_run = host.port_bindings.is_some_and(|ports| !ports.is_empty())
            || matches!(
                host.restart_policy.and_then(|policy| policy.name),
                Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::UNLESS_STOPPED)
            )
            || inspected
                .state
                .and_then(|state| state.exit_code)
                .is_some_and(kbo_core::run::stopped_by::is_signal);
        let writable = inspected
            .mounts
            .into_iter()
            .flatten()
            .filter(|mount| mount.rw != Some(false));
        let mounts = writable.filter_map(|mount| {
            let target = mount.destination?;
            let kind = mount.typ.filter(|kind| kind == "bind" || kind == "volume")?;
            let source = seen.mounts.iter().find(|known| known.target == target)?.source.clone();
            Some((
                target,
                ServiceMount {
                    source,
                    is_bind: kind == "bind",
                    content: None,
                },
            ))
        });
        Some(Self {
            name: labels.get("com.docker.compose.service")?.clone(),
            // A helper container has the labels of its image, which Compose may have built.
            container: Some(seen.name.clone())
                .filter(|name| !name.starts_with("kbo-helper-") && !name.contains(".kbo-"))?,
            project: seen.project.clone()?,
            labels,
            is_node: false,
            is_own,
            stop_timeout: config.stop_timeout.and_then(|seconds| seconds.try_into().ok()),
            has_ended: !seen.is_running && !is_meant_to_run,
            mounts: mounts.collect(),
        })
    }

    /// The value of the label `com.docker.compose.NAME`.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels
            .get(&format!("com.docker.compose.{name}"))
            .map(String::as_str)
    }

    /// Finds out what its bind mounts hold. A survey does not, because the engine mounts the container's files for each question.
    ///
    /// # Errors
    /// Fails if the engine does not answer.
    pub async fn examine_mounts(&mut self, host: &str) -> Result<(), NodeError> {
        let (docker, container) = (read::connect(host).await?, &self.container);
        let stat = |path| docker.get_container_archive_info(container, Some(ContainerArchiveInfoOptions { path }));
        for (target, mount) in self.mounts.iter_mut().filter(|(_, mount)| mount.is_bind) {
            let mut content = match stat(target.clone()).await {
                // Go's bit for a directory.
                Ok(found) if found.file_mode >> 31 == 0 && found.link_target.is_empty() => MountContent::File,
                // In doubt it is left to preflight, which refuses what is no directory.
                Ok(_) | Err(Error::DockerResponseServerError { .. }) => MountContent::Directory,
                Err(error) => {
                    return Err(engine::explain(
                        host,
                        &format!("examine {target} of {container}"),
                        &error,
                    ));
                }
            };
            for name in OF_SOURCES {
                if content == MountContent::Directory && stat(format!("{target}/{name}")).await.is_ok() {
                    content = MountContent::Sources;
                }
            }
            mount.content = Some(content);
        }
        Ok(())
    }
}

/// Marks the nodes, and drops the projects that have none.
pub(super) fn keep_around(services: &mut Vec<Service>, nodes: &[super::Surveyed]) {
    let projects: BTreeSet<&String> = nodes.iter().filter_map(|node| node.project.as_ref()).collect();
    services.retain(|service| projects.contains(&service.project));
    for service in services {
        service.is_node = nodes.iter().any(|node| node.container == service.container);
    }
}
