//! `kbo init --from`: the kbo.toml of a cluster out of its backups, for a central machine that has nothing else.

use std::path::PathBuf;
use std::sync::Arc;

use kbo::kbo_repository::{Backend, KnownCluster, Repository, password_for, write_password};
use kbo::{Secret, config, definition};
use kbo_core::config::Config;
use kbo_core::config::bucket::SCHEME;
use kbo_core::config::repository::Password;
use serde::Serialize;

use super::print_unless_quiet;
use crate::answer::Answer;
use crate::args::{Global, InitArgs};
use crate::commands::{Ended, Error, Outcome};
use crate::{output, terminal, written};

#[derive(Serialize)]
struct InitFromOutput<'a> {
    file: String,
    written: bool,
    toml: &'a str,
    cluster: &'a str,
    backups: usize,
    latest: jiff::Timestamp,
    /// Files that it names and this machine lacks.
    missing_files: &'a [PathBuf],
    /// Keys whose values are secret, and not in the backup.
    missing_secrets: Vec<String>,
}

pub(super) async fn run(place: &str, args: &InitArgs, global: &Global) -> Ended {
    let (place, endpoint) = &from(place)?;
    let backend = config::repository_at(place)?;
    let secret = secret(args, Arc::clone(&backend)).await?;
    let (opened, at) = (secret.clone(), Arc::clone(&backend));
    let clusters = terminal::blocking(move || Repository::open(at, &opened)?.clusters()).await??;
    let known = chosen(place, clusters, args).await?;
    let Some(text) = &known.definition else {
        let text = format!(
            "the backups of {} do not carry a kbo.toml: they are damaged, or were made by an older kbo",
            known.name
        );
        return Err(
            Error::new(Outcome::Failed, text).hint("write one with `kbo init --host`, and name the repository in it")
        );
    };
    let alone = definition::with_second_alone(text, place, endpoint.as_deref());
    // At another address only its backups tell. With the retention of the first, the next backup would delete the older ones.
    let alone = alone.or_else(|| definition::with_second_as_first(text).filter(|_| known.is_copied));
    if alone.is_some() {
        print_unless_quiet(
            global,
            "this was the second repository: the new kbo.toml uses it as the only repository",
        );
    }
    let text = definition::with_repository(alone.as_ref().unwrap_or(text), place, endpoint.as_deref())?;
    let secrets = definition::left_out(&text);
    let mut document = InitFromOutput {
        file: args.out.display().to_string(),
        written: false,
        toml: &text,
        cluster: &known.name,
        backups: known.backups,
        latest: known.latest,
        missing_files: &[],
        missing_secrets: secrets.iter().map(|(_, key)| key.clone()).collect(),
    };
    if args.dry_run {
        if !global.json {
            output::line(text.trim_end());
        }
        let verdict = format!("the kbo.toml of {}; dry run, nothing was written", known.name);
        return Ok(Answer::new(Outcome::Done, &document).verdict(verdict).aside());
    }
    written::to(&args.out, &text, args.force)?;
    document.written = true;
    for (line, key) in &secrets {
        print_unless_quiet(
            global,
            &format!(
                "{}:{line}: fill in {key}, which is secret and not in the backup",
                args.out.display()
            ),
        );
    }
    let (config, _) = config::load(Some(&args.out))?;
    keep(&config, backend, secret, global).await?;
    let missing = missing(&config);
    for file in &missing {
        print_unless_quiet(global, &format!("missing on this machine: {}", file.display()));
    }
    document.missing_files = &missing;
    let verdict = format!(
        "{} written for cluster {}, which has {} backups in {place}, the newest of {}",
        args.out.display(),
        known.name,
        known.backups,
        known.latest
    );
    Ok(Answer::new(Outcome::Done, &document).verdict(verdict))
}

/// The place as other shells and schedules find it, and the server that only a variable of this shell names.
fn from(place: &str) -> Result<(String, Option<String>), Error> {
    if place.starts_with(SCHEME) {
        let endpoint = std::env::var("KBO_S3_ENDPOINT").ok();
        return Ok((place.to_owned(), endpoint.filter(|endpoint| !endpoint.is_empty())));
    }
    let path = std::path::absolute(place)
        .map_err(|error| Error::new(Outcome::Usage, format!("--from names no repository: {error}")))?;
    Ok((path.display().to_string(), None))
}

/// The password of the repository, from a file or the terminal.
async fn secret(args: &InitArgs, backend: Arc<dyn Backend>) -> Result<Secret, Error> {
    if let Some(file) = args.password_file.clone() {
        return Ok(terminal::blocking(move || password_for(&*backend, &Password::File(file))).await??);
    }
    let typed = terminal::password("Password of the repository: ".to_owned()).await?;
    typed.ok_or_else(|| {
        Error::new(Outcome::Usage, "the password of the repository is missing")
            .hint("name its file with --password-file")
    })
}

/// The cluster that is meant.
async fn chosen(place: &str, clusters: Vec<KnownCluster>, args: &InitArgs) -> Result<KnownCluster, Error> {
    let names: Vec<String> = clusters.iter().map(|cluster| cluster.name.clone()).collect();
    let mut name = args.name.clone();
    if name.is_none() && clusters.len() > 1 && !args.yes {
        name = terminal::ask(format!("Which cluster: {}? ", names.join(", "))).await?;
    }
    let is_meant = |cluster: &KnownCluster| name.as_ref().is_none_or(|name| *name == cluster.name);
    let mut meant = clusters.into_iter().filter(is_meant);
    match (meant.next(), meant.next(), names.is_empty()) {
        (Some(one), None, _) => Ok(one),
        (_, _, true) => Err(Error::new(Outcome::Usage, format!("there are no backups in {place}"))),
        _ => Err(Error::new(
            Outcome::Usage,
            format!("{place} has backups of these clusters: {}", names.join(", ")),
        )
        .hint("choose one with --name")),
    }
}

/// Puts the password where kbo.toml expects it. A file that is there stays, and is checked.
async fn keep(config: &Config, backend: Arc<dyn Backend>, secret: Secret, global: &Global) -> Result<(), Error> {
    let repository = config.storage.repository.as_ref();
    let Some(Password::File(file)) = repository.map(|repository| repository.password.clone()) else {
        return Ok(());
    };
    let shown = file.display().to_string();
    if !file.exists() {
        write_password(&file, &secret)?;
        print_unless_quiet(global, &format!("the password of the repository is now in {shown}"));
        return Ok(());
    }
    let opened = terminal::blocking(move || {
        let found = password_for(&*backend, &Password::File(file))?;
        match found == secret {
            true => Ok(()),
            // A repository may have several.
            false => Repository::open(backend, &found).map(drop),
        }
    });
    if let Err(error) = opened.await? {
        let text = format!("write the password that you have just used into {shown}: {error}");
        print_unless_quiet(global, &text);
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
