//! Takes the kbo.toml of a cluster out of its backups, for a central machine that has nothing else.

use std::path::PathBuf;
use std::sync::Arc;

use kbo_core::config::Config;
use kbo_core::config::bucket::SCHEME;
use kbo_core::config::repository::Password;
use kbo_core::text::counted;
use kbo_repository::{Backend, KnownCluster, Repository, password_for, write_password};
use serde::Serialize;

use super::{Init, Operator};
use crate::access::transports::blocking;
use crate::setup::{config, definition};
use crate::{Error, Outcome, Secret, files};

/// The kbo.toml that the backups of a cluster carry.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct RecoveryReport {
    /// The text of the file.
    pub toml: String,
    /// The cluster's name.
    pub cluster: String,
    /// How many backups it has in the repository.
    pub backups: usize,
    /// When the newest one was made.
    pub latest: jiff::Timestamp,
    /// Files that it names and this machine lacks. A dry run does not look for them.
    pub missing_files: Vec<PathBuf>,
    /// Keys whose values are secret, and not in the backup.
    pub missing_secrets: Vec<String>,
    /// The result in one sentence.
    pub verdict: String,
}

impl Init {
    /// Writes the kbo.toml from the repository at `place`, a folder or `s3://BUCKET/PREFIX`, and puts the password where that expects it.
    /// Without a `password_file` the operator is asked.
    ///
    /// # Errors
    /// Fails if the repository cannot be opened, if it is unclear which cluster is meant, or if its backups carry no kbo.toml.
    pub async fn recover(
        &self,
        place: &str,
        password_file: Option<PathBuf>,
        operator: &impl Operator,
    ) -> Result<RecoveryReport, Error> {
        let (place, endpoint) = &location(place)?;
        let backend = config::repository_at(place)?;
        let at = Arc::clone(&backend);
        let secret = match password_file {
            Some(file) => blocking(move || password_for(&*at, &Password::File(file))).await??,
            None => operator.password().await?.ok_or_else(|| {
                Error::usage("the password of the repository is missing").hint("name its file with --password-file")
            })?,
        };
        let (opened, at) = (secret.clone(), Arc::clone(&backend));
        let clusters = blocking(move || Repository::open(at, &opened)?.clusters()).await??;
        let known = self.choose(place, clusters, operator).await?;
        let Some(text) = &known.definition else {
            let text = format!(
                "the backups of {} do not carry a kbo.toml: they are damaged, or were made by an older kbo",
                known.name
            );
            return Err(Error::new(Outcome::Failed, text)
                .hint("write one with `kbo init --host`, and name the repository in it"));
        };
        let alone = definition::with_second_alone(text, place, endpoint.as_deref());
        // At another address only its backups tell. With the retention of the first, the next backup would delete the older ones.
        let alone = alone.or_else(|| definition::with_second_as_first(text).filter(|_| known.is_copied));
        if alone.is_some() {
            operator.notice("this was the second repository: the new kbo.toml uses it as the only repository");
        }
        let text = definition::with_repository(alone.as_ref().unwrap_or(text), place, endpoint.as_deref())?;
        let secrets = definition::left_out(&text);
        let (name, backups, latest) = (known.name, known.backups, known.latest);
        let mut missing_files = vec![];
        let verdict = if let Some(out) = &self.out {
            files::output::to(out, &text, self.force)?;
            let shown = out.display();
            for (line, key) in &secrets {
                operator.notice(&format!(
                    "{shown}:{line}: fill in {key}, which is secret and not in the backup"
                ));
            }
            let (config, _) = config::load(Some(out))?;
            save_password(&config, backend, secret, operator).await?;
            missing_files = missing(&config);
            for file in &missing_files {
                operator.notice(&format!("missing on this machine: {}", file.display()));
            }
            let backups = counted(backups, "backup");
            format!("{shown} written for cluster {name}, which has {backups} in {place}, the newest of {latest}")
        } else {
            format!("the kbo.toml of {name}; dry run, nothing was written")
        };
        Ok(RecoveryReport {
            toml: text,
            cluster: name,
            backups,
            latest,
            missing_files,
            missing_secrets: secrets.into_iter().map(|(_, key)| key).collect(),
            verdict,
        })
    }

    /// The cluster that is meant.
    async fn choose(
        &self,
        place: &str,
        clusters: Vec<KnownCluster>,
        operator: &impl Operator,
    ) -> Result<KnownCluster, Error> {
        let names = Vec::from_iter(clusters.iter().map(|cluster| cluster.name.as_str())).join(", ");
        let mut name = self.name.clone();
        if name.is_none() && clusters.len() > 1 {
            name = operator.cluster(format!("Which cluster: {names}? ")).await?;
        }
        let is_meant = |cluster: &KnownCluster| name.as_ref().is_none_or(|name| *name == cluster.name);
        let mut meant = clusters.into_iter().filter(is_meant);
        match (meant.next(), meant.next(), names.is_empty()) {
            (Some(one), None, _) => Ok(one),
            (_, _, true) => Err(Error::usage(format!("there are no backups in {place}"))),
            _ => {
                Err(Error::usage(format!("{place} has backups of these clusters: {names}"))
                    .hint("choose one with --name"))
            }
        }
    }
}

/// The place as other shells and schedules find it, and the server that only a variable of this shell names.
fn location(place: &str) -> Result<(String, Option<String>), Error> {
    if place.starts_with(SCHEME) {
        let endpoint = std::env::var("KBO_S3_ENDPOINT").ok();
        return Ok((place.to_owned(), endpoint.filter(|endpoint| !endpoint.is_empty())));
    }
    let path =
        std::path::absolute(place).map_err(|error| Error::usage(format!("--from names no repository: {error}")))?;
    Ok((path.display().to_string(), None))
}

/// Puts the password where kbo.toml expects it. A file that is there stays, and is checked.
async fn save_password(
    config: &Config,
    backend: Arc<dyn Backend>,
    secret: Secret,
    operator: &impl Operator,
) -> Result<(), Error> {
    let repository = config.storage.repository();
    let Some(Password::File(file)) = repository.map(|repository| repository.password.clone()) else {
        return Ok(());
    };
    let shown = file.display().to_string();
    if !file.exists() {
        write_password(&file, &secret)?;
        operator.notice(&format!("the password of the repository is now in {shown}"));
        return Ok(());
    }
    let opened = blocking(move || {
        let found = password_for(&*backend, &Password::File(file))?;
        match found == secret {
            true => Ok(()),
            // A repository may have several.
            false => Repository::open(backend, &found).map(drop),
        }
    });
    if let Err(error) = opened.await? {
        let text = format!("write the password that you have just used into {shown}: {error}");
        operator.notice(&text);
    }
    Ok(())
}

/// Files that kbo.toml names and this machine lacks.
fn missing(config: &Config) -> Vec<PathBuf> {
    let of_containers = config
        .containers
        .values()
        .filter_map(|container| container.environment_file.clone());
    let mut missing: Vec<PathBuf> = config.files().into_iter().chain(of_containers).collect();
    missing.retain(|file| !file.exists());
    missing.sort();
    missing.dedup();
    missing
}
