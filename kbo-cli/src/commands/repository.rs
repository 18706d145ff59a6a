//! `kbo repository`: the deduplicating repository itself. What it holds is worked on by the commands for backups.

use kbo::cli::backups::{Inspected, Part};
use kbo::cli::text::{agreeing, counted, human, one_line};
use serde_json::json;

use super::show::{done, table};
use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{KeyAction, RepositoryAction, RepositoryCheckArgs};
use crate::output;

pub(super) async fn run(context: &Context, action: &RepositoryAction) -> Ended {
    if context.config().storage.repository().is_none() {
        return Err(Error::new(Outcome::Usage, "kbo.toml names no repository").hint(
            "write repository = \"/backup/repository\" (or \"s3://BUCKET/PREFIX\") and password_file = \"/etc/kbo/repository.password\" under [storage]",
        ));
    }
    let backups = context.catalog();
    match action {
        RepositoryAction::Copy(args) => super::copy::run(context, args).await,
        RepositoryAction::Check(args) => check(context, args).await,
        RepositoryAction::Key { action } => key(context, action).await,
        RepositoryAction::Init => {
            let new = backups.init_repository().await?;
            let next = match context.global.second {
                true => "`kbo copy --all` copies the backups there",
                false => "new backups go there",
            };
            done(&new, format!("repository {} created; {next}", new.repository.display()))
        }
        RepositoryAction::Stats => {
            let stats = backups.stats().await?;
            let take = agreeing(stats.backups, "takes|take");
            let sizes = format!("{} {take} {}", human(stats.raw_bytes), human(stats.stored_bytes));
            let parts = format!("{} in {}", counted(stats.chunks, "chunk"), counted(stats.packs, "pack"));
            done(
                &stats,
                format!("{} of {sizes}: {parts}", counted(stats.backups, "backup")),
            )
        }
        RepositoryAction::Prune => {
            let pruned = backups.prune().await?;
            let verdict = match pruned.files {
                0 => "nothing to remove: every pack has something that a backup needs".to_owned(),
                packs => format!("{} removed, {} freed", counted(packs, "pack"), human(pruned.bytes)),
            };
            done(&json!({ "packs": pruned.files, "bytes": pruned.bytes }), verdict)
        }
        RepositoryAction::Unlock { all } => {
            let (removed, left) = backups.unlock(*all).await?;
            for lock in &left {
                output::error_line(&format!("still locked by {} since {}", lock.owner(), lock.time));
            }
            let locks = counted(removed, "lock");
            let verdict = match left.len() {
                0 => format!("{locks} removed, none is left"),
                1 => format!("{locks} removed, 1 belongs to a running process"),
                more => format!("{locks} removed, {more} belong to running processes"),
            };
            done(&json!({ "removed": removed, "left": left.len() }), verdict)
        }
    }
}

async fn check(context: &Context, args: &RepositoryCheckArgs) -> Ended {
    let part = args.read_data.then_some(args.part.unwrap_or(Part::WHOLE));
    let Inspected { found, repaired, .. } = context.catalog().check(part).await?;
    let findings: Vec<String> = found.lines().iter().map(|line| one_line(line).into_owned()).collect();
    findings.iter().for_each(|finding| output::error_line(finding));
    let read = match (part, args.part) {
        (None, _) => "no chunk is missing",
        (Some(_), None) => "every byte was read",
        (Some(_), Some(_)) => "every byte of this part was read",
    };
    let data = json!({ "findings": findings, "repaired": repaired.and_then(Result::ok) });
    if findings.is_empty() {
        return done(&data, format!("no damage found: {read}"));
    }
    let next = "the next backup stores again what the brokers still have (docs/repository.md)";
    let verdict = format!("DAMAGED: {}; {next}", counted(findings.len(), "finding"));
    Ok(Answer::new(Outcome::Damaged, &data).verdict(verdict))
}

async fn key(context: &Context, action: &KeyAction) -> Ended {
    let backups = context.catalog();
    match action {
        KeyAction::Add { password_file } => {
            let (key, new) = backups.add_key(password_file.clone()).await?;
            let Some(new) = new else {
                return done(&json!({ "key": key }), "the password was added").map(Answer::aside);
            };
            // The only place where the password is shown.
            if !context.global.json {
                output::line(new.expose());
            }
            let verdict = "a new password was added; it is shown only once: keep it away from this machine";
            done(&json!({ "key": key, "password": new.expose() }), verdict).map(Answer::aside)
        }
        KeyAction::List if context.global.json => Ok(Answer::new(Outcome::Done, &backups.keys().await?)),
        KeyAction::List => {
            let rows = backups.keys().await?.into_iter().map(|key| {
                let remark = if key.is_current { "in use" } else { "" };
                vec![key.id[..12].to_owned(), key.created, key.by, remark.to_owned()]
            });
            table(&["KEY", "CREATED", "BY", ""], rows, &[]);
            Ok(Answer::silent(Outcome::Done))
        }
        KeyAction::Remove { key } => {
            let key = backups.remove_key(key.clone()).await?;
            let verdict = format!("key {key:.12} removed; anyone who has used it may have kept the master key");
            done(&json!({ "key": key }), verdict)
        }
    }
}
