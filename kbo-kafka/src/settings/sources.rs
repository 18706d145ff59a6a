//! Reads a node's Kafka configuration from its properties file, the container's environment and its command line, in
//! order of precedence.

use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::launch::{Image, Launch, Process, Starts, absolute};
use super::properties::{self, SecretProperties};
use super::provider::{self, Unresolved};
use super::surroundings::{MAX_FILE, Surroundings, is_absence, read};

/// File names that images and manuals use, the most common first.
const USUAL_NAMES: [&str; 5] = [
    "server.properties",
    "kraft.properties",
    "controller.properties",
    "broker.properties",
    "kafka.properties",
];

/// Default paths of the properties file in common images.
pub(crate) const USUAL_FILES: [&str; 5] = [
    "/mnt/shared/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/etc/kafka/kafka.properties",
    "/etc/kafka/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];

/// The complete configuration of a node's Kafka.
pub struct EffectiveConfig {
    /// All properties, with references resolved except for secrets.
    pub(crate) properties: SecretProperties,
    /// References that could not be resolved.
    pub(crate) unresolved: Unresolved,
    /// The file that was read, if any. Its local path, or its path in the container if it came from the engine.
    pub source: Option<PathBuf>,
}

impl EffectiveConfig {
    /// Finds and reads the configuration.
    ///
    /// A file that is named in the command takes precedence over the environment, because Kafka reads it directly. Any
    /// other file is a template, which the image's start script overlays with the environment. `--override key=value`
    /// in the command takes precedence over everything.
    pub fn read(around: &Surroundings, process: &Process) -> Result<Self, NodeError> {
        let launch = Launch::of(process, &around.env, &|path| around.script(path));
        let env = env_properties(if process.is_server() { &[] } else { &around.env });
        let file = find_file(around, &launch, &env)?;
        let mut merged = SecretProperties::default();
        let mut source = None;
        match file {
            Some(found) if found.named => {
                merged.overlay(env);
                merged.overlay(found.properties);
                source = Some(found.path);
            }
            Some(found) => {
                merged.overlay(found.properties);
                merged.overlay(env);
                source = Some(found.path);
            }
            None => merged.overlay(env),
        }
        merged.overlay(launch.overrides.iter().cloned().collect());
        let unresolved = provider::settle(&mut merged, around);
        for key in ["log.dirs", "log.dir", "metadata.log.dir"] {
            let Some(dirs) = merged.get(key).filter(|dirs| !dirs.contains("${")) else {
                continue;
            };
            let dirs = dirs.split(',').map(str::trim).filter(|dir| !dir.is_empty());
            let dirs: Vec<String> = dirs.map(|dir| absolute(&launch.working_dir, dir)).collect();
            merged.put(key.to_owned(), dirs.join(","));
        }
        Ok(Self {
            properties: merged,
            unresolved,
            source,
        })
    }

    /// Uses the properties without changes.
    pub(crate) fn plain(properties: SecretProperties, source: Option<PathBuf>) -> Self {
        Self {
            properties,
            unresolved: Unresolved::new(),
            source,
        }
    }

    /// The value of a key without surrounding blanks; `None` if it is not set or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = self.properties.get(key).map(str::trim);
        value.filter(|value| !value.is_empty())
    }

    /// The source of the configuration, for messages.
    pub(crate) fn whence(&self) -> String {
        match &self.source {
            Some(path) => path.display().to_string(),
            None => "Kafka's environment".to_owned(),
        }
    }

    /// Creates the error for an invalid value. If a reference could not be resolved, that is given as the reason.
    pub fn wrong(&self, key: &str, value: &str) -> NodeError {
        let whence = self.whence();
        match self.unresolved.get(key) {
            Some(error) => NodeError {
                message: format!("{key} in {whence} is unknown: {}", error.message),
                ..error.clone()
            },
            None => NodeError::new(
                NodeErrorKind::State,
                format!("{key} in {whence} has the invalid value {value:?}"),
            ),
        }
    }
}

/// The properties file of a Kafka node.
struct PropertiesFile {
    path: PathBuf,
    properties: SecretProperties,
    /// Whether the command names it.
    named: bool,
}

fn find_file(
    around: &Surroundings,
    launch: &Launch,
    env: &SecretProperties,
) -> Result<Option<PropertiesFile>, NodeError> {
    let inside = |path: &str| -> Result<Option<(PathBuf, SecretProperties)>, NodeError> {
        let found = around.file(path).map_err(unreadable)?;
        let path = (around.locate)(path)
            .filter(|here| here.exists())
            .unwrap_or_else(|| path.into());
        Ok(found.map(|bytes| (path, properties::parse_bytes(&bytes))))
    };
    for path in &launch.files {
        if let Some((path, properties)) = inside(path)?
            // A file that is passed to the server is its configuration, whatever it contains.
            && (launch.starts == Starts::Server || rank(&properties).is_some())
        {
            return Ok(Some(PropertiesFile {
                path,
                properties,
                named: true,
            }));
        }
    }
    let dir = around.config_dir.as_deref();
    let named = dir.map(|dir| named_candidates(dir, &launch.files)).unwrap_or_default();
    if let Some(found) = first_kafka_file(named.iter().map(|path| read_properties(path)), true)? {
        return Ok(Some(found));
    }
    // A server with a file in its command does not read the images' default files.
    let is_given = launch.starts == Starts::Server && !launch.files.is_empty();
    let (mounted, others): (Vec<&str>, Vec<&str>) = (USUAL_FILES.iter())
        .filter(|_| !is_given)
        .partition(|path| (around.locate)(path).is_some_and(|here| here.exists()));
    // First look at the default paths that are mounted themselves, because a directory may contain the files of several
    // nodes.
    if let Some(found) = first_kafka_file(mounted.into_iter().map(inside), false)? {
        return Ok(Some(found));
    }
    if let Some(dir) = dir {
        let usual = [dir.to_owned(), dir.join("kraft")]
            .into_iter()
            .flat_map(|dir| USUAL_NAMES.map(|name| dir.join(name)));
        if let Some(found) = first_kafka_file(usual.map(|path| read_properties(&path)), false)? {
            return Ok(Some(found));
        }
        if let Some(found) = only_kafka_file(dir)? {
            return Ok(Some(found));
        }
    }
    // Finally try files from the image, generated or original. The engine is asked for them only if the environment
    // leaves something open.
    let is_open = env.get("process.roles").is_none() || env.get("log.dirs").or_else(|| env.get("log.dir")).is_none();
    // Apache's script replaces its sample, which begins with the licence, by a file of the variables alone.
    let is_replaced = |path: &str| {
        launch.starts == Starts::Image(Image::Apache)
            && env.get("process.roles").is_some()
            && path.starts_with("/opt/kafka/")
            && matches!(around.file(path), Ok(Some(bytes)) if bytes.starts_with(b"#"))
    };
    let made: Vec<_> = (others.into_iter())
        .filter(|path| is_open && may_start(&launch.starts, path) && !is_replaced(path))
        .map(inside)
        .collect();
    first_kafka_file(made, false)
}

/// Whether the image's start script uses this file to start Kafka. The same directories also contain samples.
fn may_start(starts: &Starts, path: &str) -> bool {
    match starts {
        Starts::Image(Image::Apache) => path.starts_with("/mnt/shared/") || path.starts_with("/opt/kafka/"),
        Starts::Image(Image::Confluent) => path == "/etc/kafka/kafka.properties",
        Starts::Image(Image::Bitnami) => path.starts_with("/opt/bitnami/"),
        _ => true,
    }
}

/// Files in `dir` with the names in the command. Paths that include the parent directory come first
/// (`kraft/server.properties`).
fn named_candidates(dir: &Path, files: &[String]) -> Vec<PathBuf> {
    let mut out = Vec::new();
    for path in files.iter().map(Path::new) {
        let Some(name) = path.file_name() else { continue };
        if let Some(parent) = path.parent().and_then(Path::file_name) {
            out.push(dir.join(parent).join(name));
        }
        out.push(dir.join(name));
        out.push(dir.join("kraft").join(name));
    }
    out
}

/// Whether the file belongs to a KRaft node: `Some(true)` if it has `process.roles`, `Some(false)` if it only has
/// `node.id`.
fn rank(properties: &SecretProperties) -> Option<bool> {
    let has_roles = properties.get("process.roles").is_some();
    (has_roles || properties.get("node.id").is_some()).then_some(has_roles)
}

/// The first file of a KRaft node. Files with `process.roles` take precedence over those with only `node.id`.
fn first_kafka_file(
    files: impl IntoIterator<Item = Result<Option<(PathBuf, SecretProperties)>, NodeError>>,
    named: bool,
) -> Result<Option<PropertiesFile>, NodeError> {
    let mut second_best = None;
    for file in files {
        let Some((path, properties)) = file? else { continue };
        let Some(is_sure) = rank(&properties) else { continue };
        let found = PropertiesFile {
            path,
            properties,
            named,
        };
        if is_sure {
            return Ok(Some(found));
        }
        second_best.get_or_insert(found);
    }
    Ok(second_best)
}

/// Any *.properties file of a KRaft node, provided that there is only one.
fn only_kafka_file(dir: &Path) -> Result<Option<PropertiesFile>, NodeError> {
    let mut found: Vec<PropertiesFile> = Vec::new();
    for folder in [dir.to_owned(), dir.join("kraft")] {
        let entries = match std::fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if folder != dir && is_absence(&error) => continue,
            Err(error) => {
                let message = format!("cannot read the configuration directory {}: {error}", folder.display());
                return Err(NodeError::new(NodeErrorKind::Io, message));
            }
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == "properties") {
                found.extend(first_kafka_file([read_properties(&path)], false)?);
            }
        }
    }
    if found.len() > 1 {
        let mut names: Vec<String> = found.iter().map(|f| f.path.display().to_string()).collect();
        names.sort();
        let message = format!("several files could be Kafka's configuration: {}", names.join(", "));
        return Err(NodeError::new(NodeErrorKind::State, message)
            .hint("rename the right one to server.properties, or name it in the command that starts Kafka"));
    }
    Ok(found.pop())
}

/// Reads a properties file; `None` if there is no regular file, or if it is too large.
fn read_properties(path: &Path) -> Result<Option<(PathBuf, SecretProperties)>, NodeError> {
    if std::fs::metadata(path).is_ok_and(|meta| meta.len() > MAX_FILE) {
        return Ok(None);
    }
    let bytes = read(path, MAX_FILE).map_err(unreadable)?;
    Ok(bytes.map(|bytes| (path.to_owned(), properties::parse_bytes(&bytes))))
}

fn unreadable(error: NodeError) -> NodeError {
    NodeError {
        message: format!("Kafka's configuration: {}", error.message),
        ..error
    }
}

/// Kafka's properties from the environment of apache/kafka and cp-kafka (`KAFKA_`), and of images with the prefix
/// `KAFKA_CFG_`.
pub(crate) fn env_properties(env: &[(String, String)]) -> SecretProperties {
    let known = env.iter().filter_map(|(name, value)| {
        let rest = name.strip_prefix("KAFKA_")?;
        let rest = rest.strip_prefix("CFG_").unwrap_or(rest);
        // Start with the longest sequence, like the images' scripts: `___` is `-`, `__` is `_`, `_` is `.`.
        let key = rest
            .replace("___", "-")
            .replace("__", "\u{0}")
            .replace('_', ".")
            .replace('\u{0}', "_");
        Some((key.to_ascii_lowercase(), value.clone()))
    });
    known.collect()
}

#[cfg(test)]
mod tests;
