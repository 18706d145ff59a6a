//! `kbo repository`: the deduplicating repository itself. What it holds is worked on by the commands for backups.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo::kbo_repository::{
    Inspected, Part, Reading, Repaired, Repository, Store, create_like, new_password, write_password,
};
use kbo_archive::store::Served;
use kbo_core::config::repository::{Password, Repository as Settings};
use kbo_core::text::{human, one_line};
use serde_json::json;

use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{KeyAction, RepositoryAction, RepositoryCheckArgs};
use crate::{output, terminal};

pub(super) async fn run(context: &Context, action: &RepositoryAction) -> Ended {
    let settings = context.config().storage.repository.clone().ok_or_else(|| {
        Error::new(Outcome::Usage, "kbo.toml names no repository").hint(
            "write repository = \"/backup/repository\" (or \"s3://BUCKET/PREFIX\") and password_file = \"/etc/kbo/repository.password\" under [storage]",
        )
    })?;
    match action {
        RepositoryAction::Init => init(context, settings).await,
        RepositoryAction::Copy(args) => super::copy::run(context, args).await,
        RepositoryAction::Check(args) => check(context, args).await,
        RepositoryAction::Stats => stats(context).await,
        RepositoryAction::Prune => prune(context).await,
        RepositoryAction::Unlock { all } => unlock(context, *all).await,
        RepositoryAction::Key { action } => key(context, action).await,
    }
}

/// The repository, accessed by this process.
pub(super) fn store(context: &Context) -> Result<Store, Error> {
    let store = context.cluster.local_repository();
    store.ok_or_else(|| Error::new(Outcome::Usage, "kbo.toml names no repository"))
}

/// Does something with the repository where it may block.
pub(super) async fn with<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce(Arc<Repository>) -> Result<T, kbo::kbo_repository::Error> + Send + 'static,
) -> Result<T, Error> {
    let store = store(context)?;
    Ok(terminal::blocking(move || work(store.opened()?)).await??)
}

async fn init(context: &Context, settings: Settings) -> Ended {
    let (path, from) = (settings.path.clone(), settings.password.clone());
    // Both repositories must cut files alike, or copies would share no chunks with backups. With --second the two are exchanged.
    let (other, is_second) = (context.config().storage.second.as_ref(), context.global.second);
    let other = other.map(|other| Store::new(&other.repository, context.cluster.name().clone()));
    let created = terminal::blocking(move || {
        let other = match other.map(|other| other.opened()).transpose() {
            // The first repository comes first, unless it replaces one that was lost.
            Err(_) if !is_second => None,
            other => other?,
        };
        create_like(&settings, other.as_deref())
    });
    let created = created.await??;
    let place = path.display();
    match (&created.password_file, &from) {
        // An attempt before this one may have written the file, and failed.
        (new, Password::File(file)) => output::error_line(&format!(
            "{} is in {}: keep a copy away from this machine, because the backups cannot be read without a password",
            new.as_ref().map_or("the password", |_| "a new password"),
            file.display()
        )),
        (_, Password::Published) => output::error_line(
            "encryption = \"none\": the password is published, and whoever can read the folder can read the backups",
        ),
        (_, Password::Command(_)) => {}
    }
    let offline = match from {
        Password::Published => None,
        from => add_offline(context, &from).await,
    };
    let data = json!({ "repository": path, "password_file": created.password_file, "offline_password_file": offline });
    let next = match context.global.second {
        true => "`kbo copy --all` copies the backups there",
        false => "new backups go there",
    };
    Ok(Answer::new(Outcome::Done, &data).verdict(format!("repository {place} created; {next}")))
}

/// Adds a second password, and returns its file. It is not printed, because the output of a setup often goes into a log.
async fn add_offline(context: &Context, first: &Password) -> Option<PathBuf> {
    let kbo = if context.global.second { "kbo --second" } else { "kbo" };
    let remedy = &format!("`{kbo} repository key add` makes a second password, to keep away from this machine");
    let Password::File(first) = first else {
        output::error_line(remedy);
        return None;
    };
    let mut name = first.clone().into_os_string();
    name.push(".offline");
    let (file, written) = (PathBuf::from(&name), PathBuf::from(name));
    let added = with(context, move |repository| {
        // An existing password file is kept: it may open another repository too.
        if !written.exists() {
            write_password(&written, &new_password()?)?;
        }
        repository.add_key_from(&Password::File(written))
    })
    .await;
    output::error_line(&match &added {
        Ok(_) => format!(
            "a second password is in {}: move that file to a safe place, in case this machine is lost",
            file.display()
        ),
        Err(error) => format!("the repository has only one password: {error}; {remedy}"),
    });
    added.ok().map(|_| file)
}

/// Checks the repository, and repairs what can be repaired without the brokers. Says what came of that.
pub(super) async fn inspect(context: &Context, read: Reading) -> Result<Inspected, Error> {
    let (store, progress) = (store(context)?, context.progress.clone());
    let inspecting = terminal::blocking(move || {
        store.inspect(&read, &mut |done, _| {
            progress.moved("packs", done);
            true
        })
    });
    let inspected = inspecting.await??;
    match &inspected.repaired {
        None => {}
        Some(Ok(repaired)) => {
            let Repaired {
                index_files,
                packs,
                kept,
                lost,
            } = repaired;
            output::error_line(&format!(
                "repaired: {index_files} index files rewritten, {packs} damaged packs replaced; {kept} of their chunks are intact, {lost} are lost"
            ));
        }
        Some(Err(why)) => output::error_line(&format!(
            "the damaged files stay for now: {}; `kbo repository check` tries again",
            one_line(why)
        )),
    }
    Ok(inspected)
}

const UNREPAIRED: &str = "new backups may be damaged too, until `kbo repository check --read-data` has repaired it";

/// After a verification has found damage: finds the rest of it in these packs, and takes them out of the index.
pub(super) async fn keep_damage_from_spreading(context: &Context, read: Reading) {
    let _task = context.progress.task("looking for damaged packs", 0);
    if let Err(error) = inspect(context, read).await {
        output::error_line(&one_line(&format!(
            "the repository was not checked: {error}; {UNREPAIRED}"
        )));
    }
}

async fn check(context: &Context, args: &RepositoryCheckArgs) -> Ended {
    let part = args.read_data.then_some(args.part.unwrap_or(Part::WHOLE));
    let task = context.progress.task("checking the repository", 0);
    let inspected = inspect(context, part.map_or(Reading::Nothing, Reading::Part)).await;
    drop(task);
    let Inspected { found, repaired } = inspected?;
    let findings: Vec<String> = found.lines().iter().map(|line| one_line(line).into_owned()).collect();
    findings.iter().for_each(|finding| output::error_line(finding));
    let read = match (part, args.part) {
        (None, _) => "no chunk is missing",
        (Some(_), None) => "every byte was read",
        (Some(_), Some(_)) => "every byte of this part was read",
    };
    let (outcome, verdict) = match findings.len() {
        0 => (Outcome::Done, format!("no damage found: {read}")),
        more => {
            let next = "the next backup stores again what the brokers still have";
            (
                Outcome::Damaged,
                format!("DAMAGED: {more} findings; {next} (docs/repository.md)"),
            )
        }
    };
    let data = json!({ "findings": findings, "repaired": repaired.and_then(Result::ok) });
    Ok(Answer::new(outcome, &data).verdict(verdict))
}

async fn stats(context: &Context) -> Ended {
    let stats = with(context, |repository| repository.stats()).await?;
    let verdict = format!(
        "{} backups of {} take {}: {} chunks in {} packs",
        stats.backups,
        human(stats.raw_bytes),
        human(stats.stored_bytes),
        stats.chunks,
        stats.packs
    );
    Ok(Answer::new(Outcome::Done, &stats).verdict(verdict))
}

async fn prune(context: &Context) -> Ended {
    let pruned = store(context)?.prune().await?;
    let verdict = match pruned.files {
        0 => "nothing to remove: every pack has something that a backup needs".to_owned(),
        packs => format!("{packs} packs removed, {} freed", human(pruned.bytes)),
    };
    let data = json!({ "packs": pruned.files, "bytes": pruned.bytes });
    Ok(Answer::new(Outcome::Done, &data).verdict(verdict))
}

async fn unlock(context: &Context, all: bool) -> Ended {
    let (removed, left) = with(context, move |repository| repository.unlock(all)).await?;
    for lock in &left {
        output::error_line(&format!("still locked by {} since {}", lock.owner(), lock.time));
    }
    let verdict = match left.len() {
        0 => format!("{removed} locks removed, none is left"),
        more => format!("{removed} locks removed, {more} belong to running processes"),
    };
    Ok(Answer::new(Outcome::Done, &json!({ "removed": removed, "left": left.len() })).verdict(verdict))
}

async fn key(context: &Context, action: &KeyAction) -> Ended {
    match action {
        KeyAction::Add { password_file } => add(context, password_file.as_deref()).await,
        KeyAction::List => {
            let keys = with(context, |repository| repository.keys()).await?;
            if context.global.json {
                return Ok(Answer::new(Outcome::Done, &keys));
            }
            let head = ["KEY", "CREATED", "BY", ""].map(str::to_owned).to_vec();
            let rows = keys.iter().map(|key| {
                let remark = if key.is_current { "in use" } else { "" };
                vec![
                    key.id[..12].to_owned(),
                    key.created.clone(),
                    key.by.clone(),
                    remark.to_owned(),
                ]
            });
            output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), &[]);
            Ok(Answer::silent(Outcome::Done))
        }
        KeyAction::Remove { key } => {
            let key = key.clone();
            let removed = with(context, move |repository| repository.remove_key(&key)).await?;
            let verdict = format!(
                "key {} removed; anyone who has used it may have kept the master key",
                &removed[..12]
            );
            Ok(Answer::new(Outcome::Done, &json!({ "key": removed })).verdict(verdict))
        }
    }
}

async fn add(context: &Context, file: Option<&Path>) -> Ended {
    let from = file.map(|file| Password::File(file.to_owned()));
    let (key, new) = with(context, move |repository| match from {
        Some(from) => Ok((repository.add_key_from(&from)?, None)),
        None => {
            let new = new_password()?;
            Ok((repository.add_key(&new)?, Some(new)))
        }
    })
    .await?;
    let mut data = json!({ "key": key });
    if let Some(new) = &new {
        // The only place where the password is shown.
        data["password"] = new.expose().into();
        if !context.global.json {
            output::line(new.expose());
        }
    }
    let verdict = match new {
        Some(_) => "a new password was added; it is shown only once: keep it away from this machine",
        None => "the password was added",
    };
    Ok(Answer::new(Outcome::Done, &data).verdict(verdict).aside())
}
