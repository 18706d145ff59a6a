//! Removes schedules. Their backups stay.

use std::io;
use std::path::PathBuf;

use kbo_core::ids::ScheduleName;
use serde::Serialize;

use super::scheduler::{self, Content, Entry, Unparsable, listed};
use super::systemd::Systemctl;
use super::{RunKind, Scheduler, Schedules};
use crate::{Cluster, Error, Outcome};

/// What [`Schedules::remove`] removes. The default chooses the only schedule of the cluster.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RemoveRequest {
    /// Those with these names, even if their files cannot be parsed.
    pub names: Vec<ScheduleName>,
    /// All of this kind.
    pub kind: Option<RunKind>,
    /// All of the cluster, unless names or a kind are given.
    pub all: bool,
    /// Only reports what would be removed.
    pub dry_run: bool,
}

/// What [`Schedules::remove`] has removed, or would remove.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Removal {
    /// The names of the schedules.
    pub removed: Vec<String>,
    /// Their units and crontabs.
    pub files: Vec<PathBuf>,
    /// Files that cannot be read. Each was an [`Event::Warning`](crate::Event::Warning), too.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The result in one sentence.
    pub verdict: String,
}

impl Schedules {
    /// Removes schedules of a cluster. On this machine that takes root.
    ///
    /// # Errors
    /// Fails if the request matches nothing or is ambiguous, or if files remain.
    pub fn remove(&self, cluster: &Cluster, request: &RemoveRequest) -> Result<Removal, Error> {
        let (installed, unparsable, warnings) = self.installed(cluster.name());
        for warning in &warnings {
            cluster.tell(crate::Event::Warning(warning.clone()));
        }
        let chosen = chosen(&installed, &unparsable, request)?;
        let files: Vec<PathBuf> = chosen
            .iter()
            .flat_map(|found| self.paths(found.scheduler, &found.stem))
            .collect();
        let mut names: Vec<String> = chosen.iter().map(|found| found.name.to_owned()).collect();
        names.dedup();
        let shown = names.join(", ");
        if !request.dry_run {
            for found in &chosen {
                take_away(self, found.scheduler, &found.stem).map_err(|error| {
                    Error::new(Outcome::Failed, error.to_string()).hint("schedules belong to root: run it with sudo")
                })?;
            }
        }
        let verdict = match (chosen.is_empty(), request.dry_run) {
            (true, _) => format!("cluster {} has no schedule", cluster.name()),
            (false, true) => format!("dry run; schedule {shown} would be removed: {}", listed(&files)),
            (false, false) => format!("schedule {shown} removed; its backups are kept"),
        };
        if request.all && !unparsable.is_empty() {
            let left: Vec<PathBuf> = unparsable.iter().map(|file| file.path.clone()).collect();
            let done = if chosen.is_empty() {
                String::new()
            } else {
                format!("{verdict}; ")
            };
            let text = format!("{done}not removed, because they cannot be parsed: {}", listed(&left));
            return Err(Error::new(Outcome::Failed, text).hint(format!(
                "if it belongs to this cluster: kbo schedule remove {}",
                unparsable[0].name
            )));
        }
        Ok(Removal {
            removed: names,
            files,
            warnings,
            verdict,
        })
    }
}

/// A schedule to remove.
struct Target<'a> {
    name: &'a str,
    stem: String,
    scheduler: Scheduler,
}

fn chosen<'a>(
    installed: &'a [Entry],
    unparsable: &'a [Unparsable],
    request: &RemoveRequest,
) -> Result<Vec<Target<'a>>, Error> {
    let names: Vec<&str> = request.names.iter().map(ScheduleName::as_str).collect();
    let known = installed.iter().map(|found| found.schedule.name.as_str());
    let by_file = unparsable.iter().map(|file| file.name.as_str());
    let mut all: Vec<&str> = known.chain(by_file).collect();
    all.dedup();
    let there = if all.is_empty() {
        "there is none".to_owned()
    } else {
        format!("there are {}", all.join(", "))
    };
    if let Some(unknown) = names.iter().find(|name| !all.contains(name)) {
        return Err(Error::usage(format!(
            "no schedule of this cluster is called {unknown}; {there}"
        )));
    }
    let is_choice = !names.is_empty() || request.kind.is_some();
    if !is_choice && !request.all && (all.len() > 1 || !unparsable.is_empty()) {
        return Err(Error::usage(format!("which schedule? {there}")).hint("give its name, or use --all"));
    }
    let kind = request.kind;
    let clear = installed
        .iter()
        .filter(|found| {
            !is_choice || names.contains(&found.schedule.name.as_str()) || kind == Some(found.schedule.kind)
        })
        .map(|found| Target {
            name: found.schedule.name.as_str(),
            stem: found.schedule.stem(),
            scheduler: found.scheduler,
        });
    // A file that cannot be parsed is identified only by its name, so it is removed only if named explicitly.
    let named = unparsable
        .iter()
        .filter(|file| names.contains(&file.name.as_str()))
        .map(|file| Target {
            name: &file.name,
            stem: file.stem.clone(),
            scheduler: file.scheduler,
        });
    let chosen: Vec<Target<'_>> = clear.chain(named).collect();
    match (chosen.is_empty(), kind) {
        (true, Some(kind)) => Err(Error::usage(format!(
            "no schedule of this cluster is of kind {kind}; {there}"
        ))),
        _ => Ok(chosen),
    }
}

/// Removes the files of a schedule and informs the scheduler. Files that kbo has not written are kept.
pub(super) fn take_away(schedules: &Schedules, scheduler: Scheduler, stem: &str) -> io::Result<()> {
    let timer = format!("{stem}.timer");
    let systemctl = Systemctl;
    let speaks =
        scheduler == Scheduler::Systemd && !schedules.is_image() && Scheduler::of_machine() == Scheduler::Systemd;
    if speaks {
        systemctl.disable(&timer)?;
    }
    for path in schedules.paths(scheduler, stem) {
        match scheduler::read(&path)? {
            Content::Ours(_) | Content::Unparsable(_) => scheduler::remove(&path)?,
            Content::Nothing => {}
            Content::Foreign => tracing::warn!("{} is kept: kbo did not create it", path.display()),
        }
    }
    if speaks { systemctl.reload(&timer) } else { Ok(()) }
}
