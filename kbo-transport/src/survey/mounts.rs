//! Chooses the mounts that are backed up with a node. Preflight names the others as left out.

use std::path::Path;

use bollard::Docker;
use kbo_core::container::anonymous_volume;

use super::{Place, Surveyed};
use crate::engine_api::containers;
use crate::engine_api::mounted::{is_plain_dir, may_be_needed, overlap};

/// Fills in `other_config`. A directory that nodes of a cluster share goes to the first, since two would work on it at the same time.
pub(super) async fn choose(docker: &Docker, nodes: &mut [Surveyed]) {
    let data = nodes.iter().flat_map(|node| &node.data);
    let data: Vec<String> = data.filter_map(|dir| dir.on_node.clone()).collect();
    for at in 0..nodes.len() {
        let main = |node: &Surveyed| node.config.clone().filter(|_| !node.config_is_one_file)?.on_node;
        let node = &nodes[at];
        let (candidates, project) = candidates(docker, &node.container).await;
        // A restore of the project's own folder would take a whole checkout back.
        let is_project = |source: &str| {
            project
                .as_ref()
                .is_some_and(|folder| Path::new(folder).starts_with(source))
        };
        let is_shared = || {
            nodes[..at]
                .iter()
                .any(|other| are_peers(node, other) && main(other) == main(node))
        };
        if main(node).is_some_and(|source| is_project(&source) || is_shared()) {
            nodes[at].config = None;
        }
        for (source, target) in candidates.into_iter().filter(|(source, _)| !is_project(source)) {
            let node = &nodes[at];
            let is_peer = |other: &&Surveyed| are_peers(node, other);
            let taken = nodes
                .iter()
                .filter(is_peer)
                .flat_map(dirs)
                .filter_map(|dir| dir.on_node.as_ref());
            let is_taken = taken.chain(&data).any(|dir| overlap(dir, &source))
                || dirs(node).any(|dir| overlap(&dir.in_container, &target));
            if !is_taken && is_plain_dir(docker, &node.container, &target).await {
                nodes[at].other_config.entry(name(&target)).or_insert(Place {
                    in_container: target,
                    on_node: Some(source),
                });
            }
        }
    }
}

fn are_peers(one: &Surveyed, other: &Surveyed) -> bool {
    one.project == other.project && (one.project.is_some() || one.cluster_id == other.cluster_id)
}

fn dirs(node: &Surveyed) -> impl Iterator<Item = &Place> {
    let main = node.config.iter().filter(|_| !node.config_is_one_file);
    main.chain(node.other_config.values()).chain(&node.data)
}

/// Source and target of the mounts that somebody has asked for, and the folder of the Compose project.
async fn candidates(docker: &Docker, container: &str) -> (Vec<(String, String)>, Option<String>) {
    let Ok(inspected) = containers::inspect(docker, container).await else {
        return (vec![], None);
    };
    let labels = inspected.config.and_then(|config| config.labels).unwrap_or_default();
    let project = labels.get("com.docker.compose.project.working_dir").cloned();
    let mounts = inspected.mounts.into_iter().flatten();
    let mut mounts: Vec<(String, String)> = mounts.filter_map(|mount| mount.source.zip(mount.destination)).collect();
    mounts.retain(|(source, target)| may_be_needed(source, target) && anonymous_volume(source).is_none());
    mounts.sort_by(|(_, one), (_, other)| one.cmp(other));
    (mounts, project)
}

/// The name in kbo.toml, such as `etc-kafka-secrets`. It depends on nothing but the path, so that a later survey finds the same.
pub fn name(target: &str) -> String {
    let name = target
        .trim_matches('/')
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    match &name[name.len().saturating_sub(64)..] {
        "main" => "main-mount".to_owned(),
        name => name.to_owned(),
    }
}
