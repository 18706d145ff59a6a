//! What an existing container says of how its Kafka starts.

use std::path::Path;

use serde_json::Value;

use crate::text::quoted;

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
