//! Reads containers and their files from an engine.

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::{EngineMount, MetaProperties, NodeError};
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::EngineFiles;

use super::Service;
use super::judge::{InspectedContainer, InspectedMount};
use crate::carriers::docker::{DockerSettings, engine};
use crate::engine_api::containers::environment;
use crate::engine_api::{containers, files, volumes};

/// Labels that identify the project or stack of a container.
pub(super) const PROJECTS: [&str; 3] = [
    "com.docker.compose.project",
    "io.podman.compose.project",
    "com.docker.stack.namespace",
];

pub(super) async fn connect(host: &str) -> Result<Docker, NodeError> {
    engine::connect(&DockerSettings::new(host, "", vec![])).await
}

/// Inspects all containers, including stopped ones. Those for branches belong to no cluster and no project.
pub(super) async fn inspected(docker: &Docker, host: &str) -> Result<Vec<ContainerInspectResponse>, NodeError> {
    let listed = containers::list(docker, &[])
        .await
        .map_err(|error| engine::explain(host, "list the containers", &error))?;
    let mut all = vec![];
    for container in listed {
        let name = container.names[0]
            .as_str()
            .unwrap_or(&container.id)
            .trim_start_matches('/');
        if containers::is_for_branches(name) {
            continue;
        }
        match containers::inspect(docker, &container.id).await {
            Ok(inspected) => all.push(inspected),
            // It has been removed since the listing.
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => {}
            // One whose layer is lost must not keep kbo from all others.
            Err(Error::DockerResponseServerError { message, .. }) => {
                tracing::warn!("the container {name} is left out, because the engine cannot inspect it: {message}");
            }
            Err(error) => return Err(engine::explain(host, &format!("inspect the container {name}"), &error)),
        }
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

/// What the survey needs of all containers.
pub(super) async fn containers(
    docker: &Docker,
    host: &str,
) -> Result<(Vec<InspectedContainer>, Vec<Service>), NodeError> {
    let (mut seen, mut services) = (vec![], vec![]);
    let all = inspected(docker, host).await?;
    let own = super::placed::own(&all);
    for (at, inspected) in all.into_iter().enumerate() {
        let by_engine = volumes::by_engine(docker, inspected.mounts.as_deref().unwrap_or_default()).await;
        let mut container = self::seen(inspected.clone());
        for mount in &mut container.mounts {
            // The path of the folder itself, which also exists while the container is stopped.
            if let Some(EngineMount::Folder(folder)) = by_engine.get(&mount.target) {
                mount.source.clone_from(folder);
            }
        }
        services.extend(Service::of(inspected, &container, own == Some(at)));
        seen.push(container);
    }
    Ok((seen, services))
}

/// Extracts the relevant fields from an inspected container.
pub(super) fn seen(inspected: ContainerInspectResponse) -> InspectedContainer {
    let name = inspected.name.unwrap_or_default();
    let config = inspected.config.unwrap_or_default();
    let state = inspected.state.unwrap_or_default();
    let labels = config.labels.unwrap_or_default();
    let command = config
        .entrypoint
        .unwrap_or_default()
        .into_iter()
        .chain(config.cmd.unwrap_or_default())
        .collect();
    let mounts = inspected.mounts.unwrap_or_default().into_iter();
    InspectedContainer {
        name: name.trim_start_matches('/').to_owned(),
        image: config.image.unwrap_or_default(),
        project: PROJECTS.iter().find_map(|label| labels.get(*label).cloned()),
        is_running: state.running.unwrap_or(false),
        started: state.started_at.and_then(|time| time.parse().ok()),
        process: Process {
            command,
            working_dir: config.working_dir.unwrap_or_default(),
        },
        processes: vec![],
        is_machine: false,
        environment: environment(config.env.unwrap_or_default(), config.hostname),
        mounts: mounts
            .filter_map(|mount| {
                Some(InspectedMount {
                    target: mount.destination?,
                    source: mount.source.unwrap_or_default(),
                })
            })
            .collect(),
    }
}

/// Command lines of the processes in a container; empty if the engine does not report them.
pub(super) async fn processes(docker: &Docker, container: &str) -> Vec<String> {
    containers::command_lines(docker, container).await.unwrap_or_default()
}

/// Fetches the files that were missing in the last pass. Returns whether there were any.
pub(super) async fn lend(docker: &Docker, container: &str, lent: &EngineFiles) -> bool {
    let wanted = lent.wanted();
    for path in &wanted {
        lent.lend(path, files::file(docker, container, path).await);
    }
    !wanted.is_empty()
}

/// Reads the `meta.properties` of each log dir that has one.
pub(super) async fn metas(docker: &Docker, container: &str, dirs: &[String]) -> Vec<(String, MetaProperties)> {
    let mut metas = vec![];
    for dir in dirs {
        if let Some(bytes) = files::file(docker, container, &format!("{dir}/meta.properties")).await {
            let text = String::from_utf8_lossy(&bytes);
            metas.push((dir.clone(), kbo_kafka::files::meta_properties::parse(&text)));
        }
    }
    metas
}
