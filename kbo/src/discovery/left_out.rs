//! Holds a configuration against the Compose project of its nodes.

use std::collections::BTreeMap;
use std::path::Path;

use kbo_core::config::{Access, Config};
use kbo_core::inventory::Cluster as Stack;
use kbo_core::preflight::Finding;
use kbo_transport::survey::Survey;
use tokio::time::timeout;

use super::engine::Engine;
use super::stack::{Search, is_called};
use super::{GLANCE, Site};
use crate::Error;

/// The project of the nodes, if kbo reaches them through their engine.
async fn project(config: &Config) -> Option<(Site, Survey)> {
    let nodes = config.cluster.start_order();
    let last = nodes.last()?;
    let Access::Docker { host, .. } = config.access.get(&last.name)? else {
        return None;
    };
    let engine = timeout(GLANCE, Engine::at(host.clone())).await.ok()?.ok()?;
    let project = engine.named(&last.container)?.project.as_ref()?;
    let surveying = engine.survey(|placed| placed.project.as_ref() == Some(project));
    let mut survey = timeout(GLANCE, surveying).await.ok()?.ok()?;
    survey
        .nodes
        .retain(|found| nodes.iter().any(|node| node.container == found.container));
    Some((Site::Engine(host.clone()), survey))
}

/// Notes on the services and data of the project that a backup of `stack` lacks. A kbo.toml without companions gets none.
pub(crate) async fn left_out(config: &Config, stack: &Stack) -> Vec<Finding> {
    let store = config.discovered.as_ref().map(|discovered| discovered.folder.as_path());
    if store.is_none() && stack.companions().is_empty() {
        return vec![];
    }
    let surveys = Vec::from_iter(project(config).await);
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
            || search
                .choose_data(&mut neighbour, &surveys[0].1, &mut BTreeMap::new())
                .await
                .is_err()
        {
            continue;
        }
        let taken = companion.map_or(&[][..], |one| &one.data);
        neighbour
            .data
            .retain(|mount| !taken.iter().any(|dir| Path::new(dir).starts_with(mount)));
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
    let has_data = |name: &str| {
        let mut companions = config.cluster.companions().iter();
        companions.any(|one| one.has_data() && (one.name.as_str() == name || one.container == name))
    };
    for name in with_data {
        if has_data(name) {
            continue;
        }
        let services = project(config)
            .await
            .map(|(_, survey)| survey.services)
            .unwrap_or_default();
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
