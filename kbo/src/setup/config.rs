//! Finds and reads kbo.toml: the given file, `./kbo.toml`, the user's or the system's, with environment variables on
//! top.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use figment::error::Kind;
use figment::providers::{Env, Format, Toml};
use figment::{Figment, Provider};
use kbo_core::config::bucket::{SCHEME, bucket};
use kbo_core::config::raw::{Raw, RawNode, TransportKind};
use kbo_core::config::ssh_config::SshConfig;
use kbo_core::config::{Config, ConfigError};
use kbo_repository::{Backend, Bucket, Directory};
use serde::Deserialize;

use super::definition::without_secrets;
use super::ssh_config;
use crate::error::{Error, OrUsage};

/// Size limit of files named by the operator, in bytes.
const LONGEST: u64 = 16 << 20;

/// Reads a text file named by the operator: kbo.toml, a key, a password. Pipes, devices and sockets are refused at
/// once, except for what a shell hands over (`<(...)`, /dev/stdin).
///
/// # Errors
/// Fails if it cannot be read, is not a file, or exceeds 16 MiB.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    kbo_disk::regular::read_given(path, LONGEST)
}

fn text(file: &Path) -> Result<String, Error> {
    // figment treats a missing or unreadable file as empty.
    read(file).or_usage(|| format!("cannot read {}", file.display()))
}

/// Loads the configuration and returns it with its file: `given`, or the first that exists of `./kbo.toml`,
/// `~/.config/kbo/kbo.toml` and `/etc/kbo/kbo.toml`. Environment variables (`KBO_STORAGE_COLD` for `storage.cold`)
/// take precedence over the file.
///
/// ```no_run
/// let (config, file) = kbo::config::load(None)?;
/// println!("{} of {}", config.cluster_name, file.display());
/// # Ok::<(), kbo::Error>(())
/// ```
///
/// # Errors
/// Fails if there is no such file or if it is not valid. The message names the file and the key.
pub fn load(given: Option<&Path>) -> Result<(Config, PathBuf), Error> {
    let file = find(given).ok_or_else(nowhere)?;
    Ok((of_text(&text(&file)?, &file)?, file))
}

/// The configuration that `file` has with this text, with the environment variables on top.
pub(crate) fn of_text(text: &str, file: &Path) -> Result<Config, Error> {
    let home = std::env::home_dir();
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    misspelt(names)?;
    let figment = Figment::from(Toml::string(text)).merge(environment());
    let raw = extracted(&figment).map_err(|error| describe(error, &figment, file))?;
    let mut config = checked(&raw, home.as_deref()).map_err(|error| error.of(file.display()))?;
    for repository in &mut config.storage.repositories {
        repository.settings.definition = without_secrets(text);
    }
    Ok(config)
}

/// A repository that no kbo.toml names yet: a folder, or `s3://BUCKET/PREFIX`. How to reach the bucket is taken from the variables of
/// `[s3]`, such as `KBO_S3_ENDPOINT`.
///
/// # Errors
/// Fails if the address or a variable is not valid.
pub(crate) fn repository_at(place: &str) -> Result<Arc<dyn Backend>, Error> {
    if !place.starts_with(SCHEME) {
        return Ok(Arc::new(Directory::new(place)));
    }
    misspelt(std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()))?;
    let figment = Figment::from(environment());
    let raw = extracted(&figment).map_err(|error| describe(error, &figment, Path::new(place)))?;
    let found = bucket(place, &raw.s3, std::env::home_dir().as_deref());
    Ok(Arc::new(Bucket::new(
        &found.map_err(|error| Error::usage(error.to_string()))?,
    )))
}

/// Loads a file as a scheduled run does: `~` is the home directory of the schedule's user, and the variables of this
/// shell are ignored.
///
/// ```no_run
/// use std::path::Path;
///
/// let config = kbo::config::load_for(Path::new("/etc/kbo/kbo.toml"), Some(Path::new("/home/backup")))?;
/// println!("{}", config.storage.cold.display());
/// # Ok::<(), kbo::Error>(())
/// ```
///
/// # Errors
/// As for [`load`].
pub fn load_for(file: &Path, home: Option<&Path>) -> Result<Config, Error> {
    load_with_raw(file, home).map(|(config, _)| config)
}

/// Like [`load_for`], with the file as it is written.
pub(crate) fn load_with_raw(file: &Path, home: Option<&Path>) -> Result<(Config, Raw), Error> {
    let figment = Figment::from(Toml::string(&text(file)?));
    let raw = extracted(&figment).map_err(|error| describe(error, &figment, file))?;
    let config = checked(&raw, home).map_err(|error| error.of(file.display()))?;
    Ok((config, raw))
}

/// Does what [`Figment::extract`] does, which compiles the reader of each table four times, for types that kbo does not use.
pub(crate) fn extracted(figment: &Figment) -> Result<Raw, figment::Error> {
    Raw::deserialize(&figment.find_value("")?)
}

fn checked(raw: &Raw, home: Option<&Path>) -> Result<Config, Error> {
    let is_over_ssh = |node: &RawNode| {
        node.pod.is_none() && node.transport.or(raw.defaults.transport).unwrap_or_default() == TransportKind::Ssh
    };
    let uses_ssh = raw.node.iter().any(is_over_ssh) || raw.companion.iter().any(|table| table.host.is_some());
    let ssh_config = match raw.ssh.ssh_config.unwrap_or(true) && uses_ssh {
        true => ssh_config::read(home)?,
        false => SshConfig::default(),
    };
    let check = |raw: &Raw| Config::with_ssh_config(raw, home, &ssh_config);
    check(raw).map_err(|first| {
        // Validation ends at the first fault. With a stand-in for each missing key it gets to the next one.
        let (mut raw, mut errors) = (raw.clone(), vec![first]);
        while let Some(ConfigError::Missing { key, .. }) = errors.last()
            && let Some(filled) = with_stand_in(&raw, key)
            && let Err(next @ (ConfigError::Missing { .. } | ConfigError::Cluster(_))) = check(&filled)
            && !errors.contains(&next)
        {
            raw = filled;
            errors.push(next);
        }
        Error::usage(
            errors
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(". Also, "),
        )
    })
}

fn with_stand_in(raw: &Raw, key: &str) -> Option<Raw> {
    let mut tables = serde_json::to_value(raw).ok()?;
    let (table, name) = key.rsplit_once('.')?;
    let table = match table.split_once('.') {
        Some((list @ ("node" | "companion"), name)) => {
            let at = tables[list]
                .as_array()?
                .iter()
                .position(|known| known["name"] == name)?;
            format!("/{list}/{at}")
        }
        _ => format!("/{}", table.replace('.', "/")),
    };
    let value = if name == "host" || name.ends_with("name") {
        name.to_owned()
    } else {
        format!("/{key}")
    };
    tables
        .pointer_mut(&table)?
        .as_object_mut()?
        .insert(name.to_owned(), value.into());
    serde_json::from_value(tables).ok()
}

/// Parses a configuration from text, ignoring the environment.
///
/// ```
/// let text = r#"
///     [cluster]
///     name = "dev"
///     [storage]
///     cold = "/backup"
///     [defaults]
///     data = "/var/lib/kafka"
///     transport = "local"
///     [[node]]
///     name = "k1"
///     role = "combined"
/// "#;
/// let config = kbo::config::parse(text)?;
/// assert_eq!(config.cluster.start_order().len(), 1);
/// # Ok::<(), kbo::Error>(())
/// ```
///
/// # Errors
/// Fails if the configuration is not valid.
pub fn parse(text: &str) -> Result<Config, Error> {
    let raw = extracted(&Figment::from(Toml::string(text))).map_err(|error| Error::usage(error.to_string()))?;
    checked(&raw, std::env::home_dir().as_deref())
}

/// Whether a file was given or a kbo.toml exists in one of the usual places.
pub fn is_anywhere(given: Option<&Path>) -> bool {
    find(given).is_some()
}

fn find(given: Option<&Path>) -> Option<PathBuf> {
    given
        .map(Path::to_owned)
        .or_else(|| places().find(|file| file.exists()))
}

fn places() -> impl Iterator<Item = PathBuf> {
    let of_user = std::env::home_dir().map(|home| home.join(".config/kbo/kbo.toml"));
    [Some("kbo.toml".into()), of_user, Some("/etc/kbo/kbo.toml".into())]
        .into_iter()
        .flatten()
}

pub(crate) fn nowhere() -> Error {
    let looked: Vec<String> = places().map(|file| file.display().to_string()).collect();
    Error::usage(format!(
        "no configuration found; looked for {}; name one with --config FILE or KBO_CONFIG",
        looked.join(", ")
    ))
    .caused_by(NoConfiguration)
}

/// The cause of [`nowhere`].
#[derive(Debug, thiserror::Error)]
#[error("no configuration found")]
pub(crate) struct NoConfiguration;

/// Whether no kbo.toml is named by the environment, or lies in one of the usual places.
#[doc(hidden)]
pub fn is_absent() -> bool {
    load(None).is_err_and(|error| error.is_caused_by::<NoConfiguration>())
}

/// Sections with keys that environment variables can set.
pub const SECTIONS: &[&str] = &[
    "restore",
    "kubernetes",
    "cluster",
    "storage",
    "s3",
    "backup",
    "ssh",
    "docker",
    "engine",
    "kafka",
    "archive",
    "limits",
    "retention",
    "hooks",
    "metrics",
    "drill",
    "certs",
    "log",
];

/// Sections that describe the second repository or the nodes. Environment variables cannot set their keys.
const OF_THE_FILE: [&str; 6] = ["second", "defaults", "order", "map", "node", "companion"];

/// Whether a text has the header of a section of kbo.toml, such as `[storage]`.
pub fn names_section(text: &str) -> bool {
    let mut names = text.split('[').skip(1).filter_map(|rest| rest.split([']', '.']).next());
    names.any(|name| {
        SECTIONS
            .iter()
            .copied()
            .chain(OF_THE_FILE)
            .any(|section| section == name)
    })
}

/// The environment variables that are set and take precedence over the file.
pub(crate) fn variables() -> Vec<String> {
    let environment = environment();
    let keys = environment
        .iter()
        .map(|(key, _)| key.as_str().replacen('.', "_", 1).to_uppercase());
    keys.map(|key| format!("KBO_{key}")).collect()
}

/// Maps `KBO_STORAGE_COLD` to `storage.cold`: the first underscore separates section and key.
fn environment() -> Env {
    Env::prefixed("KBO_")
        .filter(|key| {
            let key = key.as_str().to_ascii_lowercase();
            SECTIONS
                .iter()
                .copied()
                .any(|section| key.strip_prefix(section).is_some_and(|rest| rest.starts_with('_')))
        })
        .map(|key| key.as_str().to_ascii_lowercase().replacen('_', ".", 1).into())
}

/// Refuses a variable that looks like one of kbo's but sets nothing, such as one with a misspelt key, because it
/// would be ignored silently. Other `KBO_` variables may belong to other programs.
fn misspelt(names: impl Iterator<Item = String>) -> Result<(), Error> {
    let known = known_variables();
    for name in names {
        let Some(given) = name.strip_prefix("KBO_").map(str::to_ascii_uppercase) else {
            continue;
        };
        if known.contains(&given) {
            continue;
        }
        let (section, key) = given.split_once('_').unwrap_or((&given, ""));
        if let Some(section) = OF_THE_FILE.iter().find(|ours| ours.eq_ignore_ascii_case(section)) {
            return Err(Error::usage(format!(
                "the environment variable {name} has no effect: [{section}] is read from kbo.toml only. Set it there, and unset the variable"
            )));
        }
        let is_ours = SECTIONS.iter().copied().any(|ours| ours.eq_ignore_ascii_case(section));
        let of_section = |variable: &&String| is_ours && variable.split_once('_').is_some_and(|(of, _)| of == section);
        let told = if let Some(nearest) = nearest(&given, known.iter().map(String::as_str)) {
            format!("did you mean KBO_{nearest}?")
        } else if is_ours {
            let keys: Vec<String> = known
                .iter()
                .filter(of_section)
                .map(|known| format!("KBO_{known}"))
                .collect();
            format!(
                "the variables of [{}] are {}.",
                section.to_ascii_lowercase(),
                keys.join(", ")
            )
        } else if let Some(meant) = known.iter().find(|known| is_form_of(&given, known)) {
            format!("did you mean KBO_{meant}?")
        } else if let Some(meant) = nearest(&section.to_ascii_lowercase(), SECTIONS.iter().copied()) {
            format!("did you mean KBO_{}_{key}?", meant.to_uppercase())
        } else {
            continue;
        };
        let text = format!("the environment variable {name} has no effect: {told} Correct it, or unset it");
        return Err(Error::usage(text));
    }
    Ok(())
}

/// Names of all variables that kbo reads, without the prefix `KBO_`.
fn known_variables() -> Vec<String> {
    let schema = schemars::schema_for!(Raw);
    let schema = schema.as_value();
    let keys = |section: &str| {
        let table = schema["properties"][section]["$ref"].as_str();
        let table = table
            .and_then(|table| table.strip_prefix("#/$defs/"))
            .unwrap_or_default();
        let keys = schema["$defs"][table]["properties"].as_object().into_iter().flatten();
        keys.map(|(key, _)| format!("{section}_{key}").to_uppercase())
            .collect::<Vec<_>>()
    };
    let options = ["CONFIG", "SCHEDULE_ROOT"].map(str::to_owned);
    SECTIONS.iter().copied().flat_map(keys).chain(options).collect()
}

/// Whether two variables have the same key, and sections that are forms of one word (`CERTIFICATES_SOURCE` and
/// `CERTS_SOURCE`).
fn is_form_of(given: &str, known: &str) -> bool {
    let parts = given.split_once('_').zip(known.split_once('_'));
    parts.is_some_and(|((section, key), (ours, our_key))| {
        let alike = section.bytes().zip(ours.bytes()).take_while(|(a, b)| a == b).count();
        key == our_key && alike >= ours.len().min(4)
    })
}

/// The known word closest to a misspelt one, if it differs by one or two letters only.
fn nearest<'a>(given: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let near = known.map(|known| (strsim::damerau_levenshtein(given, known), known));
    let (slips, nearest) = near.min()?;
    let most = if nearest.len() < 6 { 1 } else { 2 };
    (slips <= most).then_some(nearest)
}

/// Formats figment's errors with the file or variable and the key.
fn describe(error: figment::Error, figment: &Figment, file: &Path) -> Error {
    let lines = error.into_iter().map(|error| {
        let key = error.path.join(".");
        // A key that is missing has the source of its table.
        let mut lengths = (0..=error.path.len()).rev();
        let provider = lengths.find_map(|length| figment.find_metadata(&error.path[..length]));
        let source = match provider {
            Some(provider) if provider.name == environment().metadata().name => {
                format!("environment variable KBO_{}", key.replace('.', "_").to_uppercase())
            }
            _ => file.display().to_string(),
        };
        let place = if key.is_empty() {
            String::new()
        } else {
            format!("{key}: ")
        };
        let meant = match &error.kind {
            Kind::UnknownField(given, known) => nearest(given, known.iter().copied()),
            _ => None,
        };
        let meant = meant.map_or_else(String::new, |meant| format!("; did you mean `{meant}`?"));
        format!("{source}: {place}{}{meant}", error.kind)
    });
    Error::usage(lines.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kbo.toml");
        std::fs::write(&file, text).unwrap();
        (dir, file)
    }

    const GOOD: &str = r#"
        [cluster]
        name = "dev"
        [storage]
        cold = "/backup/cold"
        [defaults]
        data = "/data/cluster/data"
        [[node]]
        name = "k1"
        role = "combined"
        host = "10.0.0.1"
    "#;

    #[test]
    fn a_good_file_loads() {
        let (_dir, file) = written(GOOD);
        let (config, from) = load(Some(&file)).unwrap();
        assert_eq!(config.cluster_name.as_str(), "dev");
        assert_eq!(from, file);
    }

    #[test]
    fn unknown_keys_are_refused_with_their_file_and_the_known_ones() {
        let (_dir, file) = written(&GOOD.replace("cold =", "colt ="));
        let text = load(Some(&file)).unwrap_err().to_string();
        assert!(
            text.contains("kbo.toml") && text.contains("colt") && text.contains("did you mean `cold`?"),
            "{text}"
        );
    }

    #[test]
    fn one_error_names_all_missing_keys() {
        let error = parse("[storage]\nrepository = '/r'\n[[node]]\nname = 'k.1'\nrole = 'combined'").unwrap_err();
        for key in [
            "cluster.name",
            "storage.cold",
            "node.k.1.data",
            "node.k.1.host",
            "storage.password_file",
        ] {
            assert!(error.message.contains(&format!("{key} is missing")), "{error}");
        }
    }

    #[test]
    fn a_byte_order_mark_and_crlf_are_not_part_of_the_text() {
        let (_dir, file) = written(&format!("\u{feff}{}", GOOD.replace('\n', "\r\n")));
        assert_eq!(read(&file).unwrap(), GOOD);
        std::fs::write(&file, b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read(&file).unwrap(), "a\n");
    }

    #[test]
    fn a_wrong_type_names_its_key() {
        let (_dir, file) = written(&format!("{GOOD}\n[limits]\nparallel_nodes = \"many\""));
        let text = load(Some(&file)).unwrap_err().to_string();
        assert!(text.contains("limits.parallel_nodes"), "{text}");
    }

    #[test]
    fn a_missing_file_is_an_error_not_an_empty_configuration() {
        let text = load(Some(Path::new("/nonexistent/kbo.toml"))).unwrap_err().to_string();
        assert!(text.contains("/nonexistent/kbo.toml"), "{text}");
    }

    #[test]
    fn a_variable_with_a_misspelt_section_or_key_is_refused_and_those_of_others_are_not() {
        let check = |name: &str| misspelt(std::iter::once(name.to_owned()));
        for (name, meant) in [
            ("KBO_STORGE_COLD", "KBO_STORAGE_COLD"),
            ("KBO_SHS_USER", "KBO_SSH_USER"),
            ("KBO_LOGS_FILE", "KBO_LOG_FILE"),
            ("KBO_LIMIT_PARALLEL_NODES", "KBO_LIMITS_PARALLEL_NODES"),
            ("KBO_STORGE_ANYTHING", "KBO_STORAGE_ANYTHING"),
            ("KBO_STORAGE_COLDD", "KBO_STORAGE_COLD"),
            ("KBO_STORAGECOLD", "KBO_STORAGE_COLD"),
            ("KBO_STORAGE_FOLDER", "KBO_STORAGE_COLD, "),
            ("KBO_SSH_PORTS", "KBO_SSH_PORT"),
            ("KBO_CONFG", "KBO_CONFIG"),
            ("KBO_CERTIFICATES_SOURCE", "KBO_CERTS_SOURCE"),
            ("KBO_STORE_COLD", "KBO_STORAGE_COLD"),
            ("KBO_LOGGING_FILE", "KBO_LOG_FILE"),
            ("KBO_ORDER_PARALLEL", "[order] is read from kbo.toml only"),
            ("KBO_DEFAULTS_DATA", "[defaults] is read from kbo.toml only"),
            ("KBO_NODE_HOST", "[node] is read from kbo.toml only"),
        ] {
            let text = check(name).unwrap_err().to_string();
            assert!(text.contains(name) && text.contains(meant), "{text}");
        }
        for name in [
            "KBO_STORAGE_COLD",
            "KBO_RUN_ID",
            "KBO_CONFIG",
            "KBO_APART",
            "KBO_SCHEDULE_ROOT",
            "KBO_CLOCK_AHEAD_SECONDS",
            "KBO_RUN_HOOK",
            "KBO_RUN_KIND",
            "KBO_RUN_STORE",
            "KBO_RUN_SCHEDULE",
            "KBO_RUN_STORED_BYTES",
            "KBO_SIGNING_KEY",
            "KBO_TEST_LOCK",
            "PATH",
        ] {
            check(name).unwrap();
        }
    }

    #[test]
    fn text_that_is_no_toml_is_an_error() {
        let (_dir, file) = written("[cluster\nname=");
        assert!(load(Some(&file)).is_err());
    }
}
