//! Makes keystores and truststores from the set.

use std::path::{Path, PathBuf};

use kbo_certs::store::{Content, Entry};
use kbo_certs::{Format, MadeFile, MakeError, Profile, Recipe};
use kbo_core::config::certs::{Certs, StoreFormat};
use kbo_core::run::report::chain;
use kbo_core::text::counted;
use serde::Serialize;

use super::output::{self, Files, SetManifest};
use super::source::{CheckedSet, load_and_check, unless_refused};
use super::stores::{Passwords, content};
use super::{CertsEvent, Finding};
use crate::{Cluster, Error, Outcome};

/// Options of [`Cluster::make_certs`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Make {
    /// Accepts expired certificates if nothing else is wrong.
    pub force: bool,
    /// Writes nothing.
    pub dry_run: bool,
    /// A directory instead of `certs.output`.
    pub output: Option<PathBuf>,
    /// Contacts no node, and takes the hosts from kbo.toml.
    pub offline: bool,
}

/// The stores that were made.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct MakeReport {
    /// The directory that holds them.
    pub folder: PathBuf,
    /// Serial number of their certificate.
    pub serial: String,
    /// When that expires.
    pub not_after: jiff::Timestamp,
    /// Their paths within the directory.
    pub files: Vec<String>,
    /// False if the directory had these stores already.
    pub changed: bool,
    /// Findings about the set, most severe first.
    pub findings: Vec<Finding>,
    /// The result in one sentence.
    pub verdict: String,
}

impl Cluster {
    /// Checks the set and the passwords without contacting a node, as before the nodes exist.
    ///
    /// # Errors
    /// Fails if [`Self::make_certs`] would, whatever hosts the nodes have.
    #[doc(hidden)]
    pub async fn try_certs(&self) -> Result<(), Error> {
        let report = load_and_check(self, None, true).await?.report;
        unless_refused(&report, false, "`kbo certs make --force` creates stores from it")?;
        Passwords::read(&self.config().certs).await.map(drop)
    }

    /// Writes keystores and truststores of the set in `certs.source` to `certs.output`. Stores with the same content stay as they are.
    ///
    /// # Errors
    /// Fails if the set is refused, if a password cannot be read, or if the directory cannot be written.
    pub async fn make_certs(&self, request: &Make, watch: impl Fn(CertsEvent<'_>)) -> Result<MakeReport, Error> {
        let certs = &self.config().certs;
        let folder: PathBuf = request.output.clone().unwrap_or_else(|| certs.output.clone());
        let seen = load_and_check(self, None, request.offline).await?;
        let report = &seen.report;
        watch(CertsEvent::Findings(&report.findings));
        unless_refused(report, request.force, "--force creates stores from it")?;
        output::usable(&folder).map_err(Error::usage)?;
        let passwords = Passwords::read(certs).await?;
        let mut files = Files::new();
        for (below, alias) in places(self) {
            for made in stores(&seen, certs, alias, &passwords, request.force)? {
                read_back(&made, &passwords)?;
                files.insert(format!("{below}{}", made.name), made.bytes);
            }
        }
        let before = SetManifest::read(&folder);
        let same_profile = before.as_ref().is_some_and(|before| before.legacy == certs.legacy);
        let kept = reuse_unchanged(&folder, &mut files, &passwords, same_profile);
        let facts = &report.certificate;
        let set = SetManifest {
            serial: facts.serial.clone(),
            fingerprint: facts.fingerprint.clone(),
            not_before: facts.not_before,
            not_after: facts.not_after,
            names: facts.dns_names.clone(),
            has_free_name: seen.set.has_free_name(),
            legacy: certs.legacy,
            hosts: seen.expected.hosts.iter().map(Into::into).collect(),
            files: files
                .iter()
                .map(|(path, bytes)| (path.clone(), output::digest(bytes)))
                .collect(),
        };
        let changed = kept < files.len() || !before.as_ref().is_some_and(|before| before.is_of(&set));
        let (count, shown) = (counted(files.len(), "file"), folder.display());
        let verdict = match (changed, request.dry_run) {
            (false, _) => format!("nothing to do: {shown} holds the stores of this set"),
            (true, true) => format!("dry run: {count} would be written to {shown}"),
            (true, false) => {
                output::put(&folder, &files, &set, before.as_ref()).map_err(|error| {
                    Error::new(Outcome::Failed, format!("{shown} cannot be written: {error}")).caused_by(error)
                })?;
                format!("{count} written to {shown}")
            }
        };
        Ok(MakeReport {
            folder,
            serial: set.serial,
            not_after: set.not_after,
            files: files.into_keys().collect(),
            changed,
            findings: seen.report.findings,
            verdict,
        })
    }
}

/// The sets of stores to create: subdirectory of the output, and alias of the key.
fn places(cluster: &Cluster) -> Vec<(String, String)> {
    let certs = &cluster.config().certs;
    if !certs.per_node {
        return vec![(String::new(), certs.alias.clone())];
    }
    let nodes = cluster.config().cluster.start_order().iter();
    nodes
        .map(|node| (format!("{}/", node.name), certs.alias_of(node.name.as_str())))
        .collect()
}

fn stores(
    seen: &CheckedSet,
    certs: &Certs,
    alias: String,
    passwords: &Passwords,
    force: bool,
) -> Result<Vec<MadeFile>, Error> {
    let formats = certs.formats.iter().map(|format| match (format, certs.legacy) {
        (StoreFormat::Pkcs12, false) => Format::Pkcs12(Profile::Modern),
        (StoreFormat::Pkcs12, true) => Format::Pkcs12(Profile::Legacy),
        (StoreFormat::Jks, _) => Format::Jks,
        (StoreFormat::Pem, _) => Format::Pem,
    });
    let recipe = Recipe {
        alias,
        password: passwords.keystore.clone(),
        truststore_password: passwords.truststore.clone(),
        formats: formats.collect(),
    };
    kbo_certs::make(&seen.set, &seen.expected, &recipe, force).map_err(|error| {
        let outcome = match &error {
            MakeError::Refused(_) => Outcome::Refused,
            // The password or the alias is not valid for the format.
            _ => Outcome::Usage,
        };
        Error::from_cause(outcome, error)
    })
}

/// Reads a new store back, as its users will.
fn read_back(made: &MadeFile, passwords: &Passwords) -> Result<(), Error> {
    let wrong = |why: String| Error::new(Outcome::Failed, format!("{}, read back: {why}", made.name));
    let store = content(&made.name, &made.bytes, passwords).transpose();
    let store = store.map_err(|error| wrong(chain(&error)))?;
    let is_key = |entry: &Entry| matches!(entry.content, Content::Key { .. });
    if store.is_some_and(|store| store.entries.iter().any(is_key) != made.is_secret) {
        return Err(wrong("its entries differ from the ones written".to_owned()));
    }
    Ok(())
}

/// Keeps existing stores with the same content if only their owner can read them. Otherwise only their salts would
/// change. Returns how many were kept.
fn reuse_unchanged(folder: &Path, files: &mut Files, passwords: &Passwords, same_profile: bool) -> usize {
    let mut kept = 0;
    for (path, bytes) in files.iter_mut().filter(|_| same_profile) {
        let place = folder.join(path);
        let Some(there) = output::read_bounded(&place)
            .ok()
            .filter(|_| output::is_for_owner_alone(&place))
        else {
            continue;
        };
        let is_same = match (content(path, &there, passwords), content(path, bytes, passwords)) {
            (Some(Ok(old)), Some(Ok(new))) => old == new,
            (None, None) => *there == **bytes,
            _ => false,
        };
        if is_same {
            *bytes = there;
            kept += 1;
        }
    }
    kept
}
