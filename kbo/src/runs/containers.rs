//! Definitions of the nodes' containers, with the secret variables that are kept in separate files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kbo_core::config::Config;
use kbo_core::container::{Body, Definition, captured, compose_up};
use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::manifest::{Manifest, NodeRecord};
use kbo_core::orchestrator::Formatting;

use crate::error::{Error, OrUsage};
use crate::setup::config::read;

/// The container definitions of kbo.toml, including secrets.
///
/// # Errors
/// Fails if an `environment_file` cannot be read or is not valid.
pub fn bodies(config: &Config) -> Result<BTreeMap<NodeName, Body>, Error> {
    let definitions = config.containers.iter();
    definitions
        .map(|(name, definition)| {
            let more = variables(definition).map_err(|error| error.of(name))?;
            Ok((name.clone(), definition.body(&more)))
        })
        .collect()
}

/// The container definitions that a backup records for the `chosen` nodes, or for all if none is chosen. Secret values are not in the
/// backup and come from kbo.toml.
///
/// # Errors
/// Fails if kbo.toml lacks such a value.
pub fn bodies_in_backup(
    config: &Config,
    manifest: &Manifest,
    chosen: &[NodeName],
) -> Result<BTreeMap<NodeName, Body>, Error> {
    let id = &manifest.id;
    let mut bodies = BTreeMap::new();
    for record in manifest
        .nodes
        .iter()
        .filter(|record| chosen.is_empty() || chosen.contains(&record.name))
    {
        let name = &record.name;
        // Preflight refuses it, and says why.
        if !config.cluster.runner(name).is_container() {
            continue;
        }
        let known = known_variables(config, name)?;
        let inspected = record
            .container
            .as_ref()
            .and_then(|inspected| captured(inspected, &known));
        let Some(captured) = inspected else {
            tracing::warn!("backup {id} has no record of the container of {name}");
            continue;
        };
        let (body, mut lacking) = (captured.body, captured.lacking);
        lacking.retain(|what| !captured.optional.contains(what));
        for label in captured.optional {
            tracing::warn!("{name}: {label} is left out because its secret value is not in the backup");
        }
        if !lacking.is_empty() {
            let text = format!(
                "{name}: backup {id} has the names but not the secret values of: {}",
                lacking.join(", ")
            );
            let by_compose = compose_up(&body.0).map(|hint| hint + "; or ").unwrap_or_default();
            let by_file = "put the variables into a file, one NAME=VALUE per line, and set it as `environment_file` of this node's container in kbo.toml; if the secret is in the command, define the container in kbo.toml";
            return Err(Error::usage(text).hint(by_compose + by_file));
        }
        bodies.insert(name.clone(), body);
    }
    bodies.retain(|name, _| config.cluster.node(name).is_some());
    Ok(bodies)
}

/// The hint for a node of a backup that has no image.
pub(crate) fn name_an_image(node: &NodeRecord) -> String {
    let version = node.kafka_version.as_deref().filter(|version| !version.contains('-'));
    format!(
        "name one with --image, such as --image apache/kafka:{}",
        version.unwrap_or("latest")
    )
}

/// The definitions of kbo.toml without secrets, which is enough for a helper container in place of a missing one.
pub(crate) fn planned(config: &Config) -> BTreeMap<NodeName, Body> {
    let definitions = config.containers.iter();
    definitions
        .map(|(name, definition)| (name.clone(), definition.body(&BTreeMap::new())))
        .collect()
}

/// A request to format the nodes with this cluster id: as kbo.toml defines their containers, or else as these exist.
///
/// # Errors
/// As for [`bodies`].
pub fn formatting(config: &Config, cluster_id: ClusterId) -> Result<Formatting, Error> {
    let mut bodies = bodies(config)?;
    let nodes = config.containers.iter().filter_map(|(name, definition)| {
        let properties = definition.properties.clone().unwrap_or_default();
        Some((
            name.clone(),
            (bodies.remove(name)?, properties, definition.data.clone()),
        ))
    });
    Ok(Formatting::new(nodes.collect(), cluster_id, new_cluster_id))
}

/// A random id in Kafka's format. It never begins with a dash, which tools would take for an option.
pub fn new_cluster_id() -> ClusterId {
    loop {
        let mut bytes = [0; 16];
        if kbo_transport::random(&mut bytes).is_ok() {
            let id = ClusterId::of(bytes);
            if !id.as_str().starts_with('-') {
                return id;
            }
        }
    }
}

/// The variables in the `environment_file` of a container; empty if it has none.
///
/// # Errors
/// Fails if the file cannot be read, or if a line is not `NAME=VALUE`.
pub(crate) fn variables(definition: &Definition) -> Result<BTreeMap<String, String>, Error> {
    variables_in(definition.environment_file.as_deref())
}

/// The variables that kbo.toml gives to a node's container, to fill in the secrets of its definition in a backup.
///
/// # Errors
/// As for [`variables`].
pub(crate) fn known_variables(config: &Config, node: &NodeName) -> Result<BTreeMap<String, String>, Error> {
    let definition = config.containers.get(node);
    let mut known = definition
        .map(|definition| definition.environment.clone())
        .unwrap_or_default();
    let file = config.environment_files.get(node).map(PathBuf::as_path);
    known.extend(variables_in(file).map_err(|error| error.of(node))?);
    Ok(known)
}

fn variables_in(file: Option<&Path>) -> Result<BTreeMap<String, String>, Error> {
    let Some(file) = file else {
        return Ok(BTreeMap::new());
    };
    let text = read(file).or_usage(|| format!("environment_file: cannot read {}", file.display()))?;
    parse(&text).map_err(|error| error.of(format!("environment_file {}", file.display())))
}

/// Parses `NAME=VALUE` lines as Docker's `--env-file` does: no quoting, and `#` starts a comment only at the
/// beginning of a line.
fn parse(text: &str) -> Result<BTreeMap<String, String>, Error> {
    let mut variables = BTreeMap::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match line.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() && !name.contains(char::is_whitespace) => {
                variables.insert(name.to_owned(), value.to_owned());
            }
            // The line is not shown, since it may be a secret.
            _ => return Err(Error::usage(format!("line {} is not NAME=VALUE", number + 1))),
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_as_they_stand_and_wrong_lines_are_named_not_shown() {
        let parsed = parse("# secrets\nA=1\n\nB= x=y \nC=\"q\"\n").unwrap();
        assert_eq!(parsed["A"], "1");
        assert_eq!(parsed["B"], " x=y ");
        assert_eq!(parsed["C"], "\"q\"");
        let error = parse("A=1\nhunter2\n").unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
    }
}
