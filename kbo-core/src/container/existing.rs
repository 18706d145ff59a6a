//! What an existing container says of how its Kafka starts.

use std::path::Path;

use serde_json::Value;

use crate::finding::Finding;
use crate::inventory::Node;
use crate::ports::node::ContainerFacts;
use crate::text::quoted;

/// Where Bitnami's image looks for mounted configuration and certificates.
const BITNAMI_MOUNTED: &str = "/bitnami/kafka/config";
/// Bitnami's start script copies them only while this file is missing.
const BITNAMI_COPIED: &str = "/opt/bitnami/kafka/config/server.properties";

/// The value of a variable in a request's body or in the `Config` of an inspect; `None` if it is empty.
pub(crate) fn variable<'a>(config: &'a Value, name: &str) -> Option<&'a str> {
    let mut entries = config["Env"].as_array()?.iter().filter_map(Value::as_str);
    let value = entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
    value.filter(|value| !value.is_empty())
}

/// Whether entrypoint or command contain this path.
pub(crate) fn command_names(config: &Value, path: &str) -> bool {
    let words = ["Entrypoint", "Cmd"]
        .into_iter()
        .filter_map(|key| config[key].as_array());
    words
        .flatten()
        .filter_map(Value::as_str)
        .any(|word| word.contains(path))
}

/// The path in the container of a directory of the node; `None` if it is in none of its mounts.
pub(crate) fn mounted_at(container: &ContainerFacts, dir: &str) -> Option<String> {
    let within = container.mounts.iter().filter(|mount| !mount.source.is_empty());
    let within = within.filter_map(|mount| Some((mount, Path::new(dir).strip_prefix(&mount.source).ok()?)));
    let (mount, rest) = within.max_by_key(|(mount, _)| mount.source.len())?;
    let path = Path::new(&mount.destination).join(rest);
    Some(path.to_string_lossy().trim_end_matches('/').to_owned())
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

/// How to get a container back that Compose has made, by the labels in its inspect or in a request's body; `None` for other containers.
pub fn compose_up(container: &Value) -> Option<String> {
    let labels = &container.get("Config").unwrap_or(container)["Labels"];
    let label = |name: &str| labels[format!("com.docker.compose.project{name}")].as_str();
    let (project, folder) = (label("")?, label(".working_dir")?);
    let files: Vec<&str> = label(".config_files")
        .unwrap_or_default()
        .split_terminator(',')
        .collect();
    let is_usual = |file: &&str| {
        let name = Path::new(file)
            .strip_prefix(folder)
            .ok()
            .and_then(Path::to_str)
            .unwrap_or_default();
        let name = name.trim_start_matches("docker-").replace(".override", "");
        name == "compose.yml" || name == "compose.yaml"
    };
    // Variables instead of options, so that the command reads the same in every case.
    let mut words = vec![];
    if !Path::new(folder).ends_with(project) {
        words.push(format!("COMPOSE_PROJECT_NAME={}", quoted(project)));
    }
    if !files.iter().all(is_usual) {
        words.push(format!("COMPOSE_FILE={}", quoted(&files.join(":"))));
    }
    let variables = label(".environment_file").filter(|file| !file.is_empty() && *file != format!("{folder}/.env"));
    words.extend(variables.map(|files| format!("COMPOSE_ENV_FILES={}", quoted(files))));
    words.push("docker compose up -d".to_owned());
    Some(format!(
        "Compose made this container: run `{}` in {folder}",
        words.join(" ")
    ))
}
