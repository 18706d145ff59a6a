//! Holds a configuration against the Compose project of its nodes.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::future::join_all;
use kbo_core::config::{Access, Config};
use kbo_core::inventory::{Cluster as Stack, Node};
use kbo_core::preflight::Finding;
use kbo_transport::survey::{self, Survey};
use tokio::time::timeout;

use super::engine::{Engine, refused};
use super::stack::{Search, asked, is_called, takes};
use super::{GLANCE, LOCAL_ENGINE, Site};
use crate::access::transports::ssh_settings;
use crate::setup::draft::DraftAccess;
use crate::{Cluster, Error, Plan};

/// The address of the engine on a node's own machine.
fn socket(config: &Config) -> String {
    let socket = config.engine_socket.as_deref().unwrap_or(LOCAL_ENGINE);
    format!("unix://{}", socket.trim_start_matches("unix://"))
}

/// The address of a node's engine, if this machine reaches it.
pub(super) fn engine_of(config: &Config, node: &Node) -> Option<String> {
    match config.access.get(&node.name)? {
        Access::Docker { host, .. } => Some(host.clone()),
        Access::Local => Some(socket(config)),
        Access::Ssh(_) | Access::Pod(_) => None,
    }
}

/// The project of a node, if this machine reaches its engine.
async fn project(config: &Config, node: &Node) -> Option<(Site, Survey)> {
    let host = engine_of(config, node)?;
    let engine = timeout(GLANCE, Engine::at(host.clone())).await.ok()?.ok()?;
    let project = engine.named(&node.container)?.project.as_ref()?;
    let surveying = engine.survey(|placed| placed.project.as_ref() == Some(project));
    Some((Site::Engine(host), timeout(GLANCE, surveying).await.ok()?.ok()?))
}

/// The same with any transport.
async fn surroundings(cluster: &Cluster, plan: &Plan, node: &Node) -> Result<Option<(Site, Survey)>, Error> {
    let config = cluster.config();
    let Some(Access::Ssh(ssh)) = config.access.get(&node.name) else {
        return Ok(project(config, node).await);
    };
    // Only a node of a project is worth another login.
    let facts = plan.nodes().get(&node.name);
    let container = facts.and_then(|facts| facts.as_ref().ok()?.container.as_ref().ok()?.as_ref());
    if container.is_none_or(|found| found.definition["Config"]["Labels"]["com.docker.compose.service"].is_null()) {
        return Ok(None);
    }
    let mut settings = ssh_settings(ssh, &mut cluster.0.passphrases.clone())?;
    if let Some(file) = cluster.0.program.file() {
        file.clone_into(&mut settings.agent_binary);
    }
    let survey = survey::over_ssh(settings, &socket(config)).await.map_err(refused)?;
    Ok(Some((Site::Ssh(ssh.named.clone(), DraftAccess::default()), survey)))
}

/// Notes on the services and data of the nodes' projects that the planned backup lacks. A kbo.toml without companions gets none.
pub(crate) async fn left_out(cluster: &Cluster, plan: &Plan) -> Vec<Finding> {
    let config = cluster.config();
    if config.discovered.is_none() && plan.stack.companions().is_empty() {
        return vec![];
    }
    let nodes = config.cluster.start_order();
    let is_beside = |one: &Node, other: &Node| config.access.get(&one.name) == config.access.get(&other.name);
    let (mut hosts, mut surveys, mut notes) = (Vec::<&Node>::new(), vec![], vec![]);
    for node in nodes.iter().rev() {
        if !hosts.iter().any(|known| is_beside(known, node)) {
            hosts.push(node);
            surveys.push(surroundings(cluster, plan, node));
        }
    }
    for (host, surveyed) in hosts.into_iter().zip(join_all(surveys).await) {
        match surveyed {
            Ok(Some((site, mut survey))) => {
                survey.nodes.retain(|found| {
                    nodes
                        .iter()
                        .any(|node| is_beside(node, host) && node.container == found.container)
                });
                notes.extend(on_host(config, &plan.stack, host, [(site, survey)]).await);
            }
            Ok(None) => {}
            Err(error) => {
                notes.push(Finding::note(format!("cannot tell which services are left out: {error}")).on(&host.name))
            }
        }
    }
    notes
}

/// The notes for the machine of one node.
async fn on_host(config: &Config, stack: &Stack, node: &Node, surveys: [(Site, Survey); 1]) -> Vec<Finding> {
    let store = config.discovered.as_ref().map(|discovered| discovered.folder.as_path());
    let search = Search {
        store,
        ..Search::default()
    };
    let mut notes = vec![];
    for mut neighbour in search.neighbours(&surveys).await.unwrap_or_default() {
        let (container, service) = (neighbour.service.container.clone(), neighbour.service.name.clone());
        let companion = stack.companions().iter().find(|one| one.container == container);
        if companion.is_none() {
            let why = neighbour
                .left_out
                .unwrap_or("it depends on Kafka, but kbo.toml has no [[companion]] for it");
            notes.push(Finding::note(format!(
                "{container} is left out of the companions: {why}"
            )));
        }
        if neighbour.is_barred
            || neighbour.is_job && companion.is_none()
            || search
                .choose_data(&mut neighbour, &surveys[0].1, &mut BTreeMap::new())
                .await
                .is_err()
        {
            continue;
        }
        let taken = companion.map_or(&[][..], |one| &one.data);
        // Name them as `data` would.
        if !matches!(
            config.access.get(companion.map_or(&node.name, |one| &one.name)),
            Some(Access::Docker { .. })
        ) {
            for path in &mut neighbour.data {
                *path = neighbour.service.mounts[path.as_str()].source.clone();
            }
        }
        neighbour.data.retain(|mount| {
            !taken
                .iter()
                .any(|dir| Path::new(dir).starts_with(mount) || Path::new(mount).starts_with(dir))
        });
        if !neighbour.data.is_empty() {
            let text = format!("the data of {container} are left out: {}", neighbour.data.join(", "));
            notes.push(Finding::note(text).hint(match store {
                Some(_) => format!("`kbo backup --with-data {service}` takes them"),
                None => "to take them, name them as `data` of its [[companion]]".to_owned(),
            }));
        }
    }
    notes
}

/// With a kbo.toml, `--with-data` may only repeat what the file says.
pub(super) async fn require_in_file(config: &Config, file: &Path, with_data: &[String]) -> Result<(), Error> {
    for name in with_data {
        let (service, dir) = asked(name);
        let has_data = |name: &str| {
            let mut companions = config.cluster.companions().iter();
            companions.any(|one| takes(one, dir) && (one.name.as_str() == name || one.container == name))
        };
        if has_data(service) {
            continue;
        }
        let surveyed = match config.cluster.start_order().last() {
            Some(node) => project(config, node).await,
            None => None,
        };
        let services = surveyed.map(|(_, survey)| survey.services).unwrap_or_default();
        if !services
            .iter()
            .any(|one| is_called(one, name) && has_data(&one.container))
        {
            let text = format!("--with-data {name}: {} names no data of it", file.display());
            return Err(Error::usage(text).hint(format!(
                "add a [[companion]] with `data` there; `kbo init --dry-run --with-data {name}` shows one"
            )));
        }
    }
    Ok(())
}
