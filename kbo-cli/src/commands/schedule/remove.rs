//! `kbo schedule remove`

use std::path::PathBuf;

use kbo_core::ids::ScheduleName;
use kbo_core::last_run::RunKind;
use serde::Serialize;

use super::super::{Context, Ended, Error, Outcome};
use super::listed;
use crate::answer::Answer;
use crate::args::RemoveArgs;
use crate::output;
use crate::scheduler::systemd::Systemctl;
use crate::scheduler::{self, Held, Installed, Place, Scheduler, Unclear};

#[derive(Serialize)]
struct ScheduleRemoveOutput<'a> {
    removed: Vec<&'a str>,
    files: &'a [PathBuf],
}

pub(super) fn run(context: &Context, args: &RemoveArgs) -> Ended {
    let place = Place::at(args.root.root.as_deref());
    let (installed, unclear, warnings) = place.all(&context.config().cluster_name);
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    let chosen = chosen(&installed, &unclear, args)?;
    let files: Vec<PathBuf> = chosen
        .iter()
        .flat_map(|found| place.paths(found.scheduler, &found.stem))
        .collect();
    let mut names: Vec<&str> = chosen.iter().map(|found| found.name).collect();
    names.dedup();
    let shown = names.join(", ");
    if !args.dry_run {
        for found in &chosen {
            take_away(&place, found.scheduler, &found.stem).map_err(|error| {
                Error::new(Outcome::Failed, format!("{error:#}")).hint("schedules belong to root: run it with sudo")
            })?;
        }
    }
    let verdict = match (chosen.is_empty(), args.dry_run) {
        (true, _) => format!("cluster {} has no schedule", context.config().cluster_name),
        (false, true) => format!("dry run; schedule {shown} would be removed: {}", listed(&files)),
        (false, false) => format!("schedule {shown} removed; its backups are kept"),
    };
    if args.all && !unclear.is_empty() {
        let left: Vec<PathBuf> = unclear.iter().map(|file| file.path.clone()).collect();
        let done = if chosen.is_empty() {
            String::new()
        } else {
            format!("{verdict}; ")
        };
        let text = format!("{done}not removed, because they cannot be parsed: {}", listed(&left));
        return Err(Error::new(Outcome::Failed, text).hint(format!(
            "if it belongs to this cluster: kbo schedule remove {}",
            unclear[0].name
        )));
    }
    let data = ScheduleRemoveOutput {
        removed: names,
        files: &files,
    };
    Ok(Answer::new(Outcome::Done, &data).warnings(warnings).verdict(verdict))
}

/// A schedule to remove.
struct Chosen<'a> {
    name: &'a str,
    stem: String,
    scheduler: Scheduler,
}

fn chosen<'a>(installed: &'a [Installed], unclear: &'a [Unclear], args: &RemoveArgs) -> Result<Vec<Chosen<'a>>, Error> {
    let names: Vec<&str> = args.names.iter().chain(&args.named).map(ScheduleName::as_str).collect();
    let known = installed.iter().map(|found| found.schedule.name.as_str());
    let by_file = unclear.iter().map(|file| file.name.as_str());
    let mut all: Vec<&str> = known.chain(by_file).collect();
    all.dedup();
    let there = if all.is_empty() {
        "there is none".to_owned()
    } else {
        format!("there are {}", all.join(", "))
    };
    let usage = |text: String| Error::new(Outcome::Usage, text);
    if let Some(unknown) = names.iter().find(|name| !all.contains(name)) {
        return Err(usage(format!(
            "no schedule of this cluster is called {unknown}; {there}"
        )));
    }
    let is_choice = !names.is_empty() || args.kind.is_some();
    if !is_choice && !args.all && (all.len() > 1 || !unclear.is_empty()) {
        return Err(usage(format!("which schedule? {there}")).hint("give its name, or use --all"));
    }
    let kind: Option<RunKind> = args.kind.map(Into::into);
    let clear = installed
        .iter()
        .filter(|found| {
            !is_choice || names.contains(&found.schedule.name.as_str()) || kind == Some(found.schedule.kind)
        })
        .map(|found| Chosen {
            name: found.schedule.name.as_str(),
            stem: found.schedule.stem(),
            scheduler: found.scheduler,
        });
    // A file that cannot be parsed is identified only by its name, so it is removed only if named explicitly.
    let named = unclear
        .iter()
        .filter(|file| names.contains(&file.name.as_str()))
        .map(|file| Chosen {
            name: &file.name,
            stem: file.stem.clone(),
            scheduler: file.scheduler,
        });
    let chosen: Vec<Chosen<'_>> = clear.chain(named).collect();
    match (chosen.is_empty(), kind) {
        (true, Some(kind)) => Err(usage(format!("no schedule of this cluster is of kind {kind}; {there}"))),
        _ => Ok(chosen),
    }
}

/// Removes the files of a schedule and informs the scheduler. Files that kbo has not written are kept.
pub(super) fn take_away(place: &Place, scheduler: Scheduler, stem: &str) -> anyhow::Result<()> {
    let timer = format!("{stem}.timer");
    let systemctl = Systemctl::default();
    let speaks = scheduler == Scheduler::Systemd && !place.is_image() && Scheduler::of_machine() == Scheduler::Systemd;
    if speaks {
        systemctl.disable(&timer)?;
    }
    for path in place.paths(scheduler, stem) {
        match scheduler::read(&path)? {
            Held::Ours(_) | Held::Unclear(_) => {
                scheduler::remove(&path)?;
            }
            Held::Nothing => {}
            Held::Foreign => tracing::warn!("{} is kept: kbo did not create it", path.display()),
        }
    }
    if speaks { systemctl.reload(&timer) } else { Ok(()) }
}
