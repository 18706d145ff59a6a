//! Where a container sees a directory of its node, and whether Kafka reads new files there.

use std::path::{Path, PathBuf};

use crate::container::command_names;
use crate::inventory::Node;
use crate::ports::node::ContainerFacts;
use crate::run::finding::Finding;

/// Where Bitnami's image looks for mounted configuration and certificates.
const BITNAMI_MOUNTED: &str = "/bitnami/kafka/config";
/// Bitnami's start script copies them only while this file is missing.
const BITNAMI_COPIED: &str = "/opt/bitnami/kafka/config/server.properties";

/// The path in the container of a directory of the node; `None` if it is in none of its mounts.
pub(crate) fn mounted_at(container: &ContainerFacts, dir: &str) -> Option<String> {
    let within = container.mounts.iter().filter(|mount| !mount.source.is_empty());
    let within = within.filter_map(|mount| Some((mount, Path::new(dir).strip_prefix(&mount.source).ok()?)));
    let (mount, rest) = within.max_by_key(|(mount, _)| mount.source.len())?;
    let path = Path::new(&mount.destination).join(rest);
    Some(path.to_string_lossy().trim_end_matches('/').to_owned())
}

/// Where a path of the container is on its machine.
pub(crate) fn source(container: &ContainerFacts, path: &str) -> Option<PathBuf> {
    let mounts = container.mounts.iter().filter(|mount| !mount.source.is_empty());
    let around = mounts.filter_map(|mount| Some((mount, Path::new(path).strip_prefix(&mount.destination).ok()?)));
    let (mount, rest) = around.max_by_key(|(mount, _)| mount.destination.len())?;
    Some(Path::new(&mount.source).join(rest))
}

/// The warning if Kafka does not read new files in `dir` at its next start, because its container has copied them once. `dir` is a path
/// on the node or in the container, as kbo.toml has it.
pub fn copied_once(node: &Node, container: &ContainerFacts, dir: &str) -> Option<Finding> {
    let is_bitnami = command_names(&container.definition["Config"], "/opt/bitnami/scripts/kafka/");
    let incarnation = container.incarnation.as_ref();
    let is_new = incarnation.is_some_and(|incarnation| incarnation.started.starts_with("0001-"));
    let overlaps = |one: &str, other: &str| Path::new(one).starts_with(other) || Path::new(other).starts_with(one);
    let mounts = container
        .mounts
        .iter()
        .filter(|mount| Path::new(&mount.source).starts_with(dir));
    let mut inside = mounts
        .map(|mount| mount.destination.clone())
        .chain(mounted_at(container, dir))
        .chain([dir.to_owned()]);
    if !is_bitnami || is_new || !inside.any(|path| overlaps(&path, BITNAMI_MOUNTED)) {
        return None;
    }
    let text = format!(
        "new files in {dir} have no effect after a restart: Bitnami's image copies {BITNAMI_MOUNTED} only at the first start of a container"
    );
    let hint = format!(
        "afterwards run `docker exec {} rm {BITNAMI_COPIED}` on its machine and then `kbo restart {}`",
        node.container, node.name
    );
    Some(Finding::warning(text).on(&node.name).hint(hint))
}
