//! The state of a cluster's schedules: next runs, last results, and late backups.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::belonging::{Identity, identity};
use kbo_core::ids::{BackupId, ClusterName, ScheduleName};
use kbo_core::last_run::{self, LastRuns, RunKind, RunRecord};
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::condition;
use kbo_core::plan::Mode;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Listed};
use kbo_core::report::chain;
use kbo_core::retention::Condition;
use serde::Serialize;

use super::super::Context;
use super::obstacles;
use crate::schedule::{When, due};
use crate::scheduler::{self, Installed, Place, Scheduler};

/// A schedule with its last results.
#[derive(Debug, Serialize)]
pub(in crate::commands) struct Look {
    pub(super) name: ScheduleName,
    pub(super) kind: RunKind,
    /// `None` if kbo.toml decides at each run.
    pub(super) mode: Option<Mode>,
    pub(super) scheduler: Scheduler,
    pub(super) when: When,
    config: PathBuf,
    store: PathBuf,
    user: String,
    files: Vec<PathBuf>,
    installed: Timestamp,
    /// The next run. `None` if only systemd can tell and it is not available.
    pub(super) next_run: Option<Timestamp>,
    /// The last run started by this schedule.
    pub(super) last_run: Option<RunRecord>,
    /// The last run of this kind, whoever started it.
    last_run_of_kind: Option<RunRecord>,
    pub(super) last_good: Option<Good>,
    /// The first time after the last good backup at which the next one was or will be due.
    due_since: Option<Timestamp>,
    /// Whether a backup, a copy or a rehearsal is overdue.
    late: bool,
    /// Why its runs fail, as far as that is known beforehand.
    pub(super) obstacles: Vec<String>,
}

/// A complete backup.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Good {
    pub(super) id: BackupId,
    pub(super) created: Timestamp,
}

/// The state of all schedules.
#[derive(Debug)]
pub(in crate::commands) struct Looks {
    pub(in crate::commands) schedules: Vec<Look>,
    /// Errors while determining the state, and late backups.
    pub(in crate::commands) warnings: Vec<String>,
}

/// The next scheduled backup.
#[derive(Debug, Clone, Serialize)]
pub(in crate::commands) struct Next {
    pub(in crate::commands) schedule: ScheduleName,
    pub(in crate::commands) kind: RunKind,
    pub(in crate::commands) at: Timestamp,
}

impl Looks {
    fn of_backups(&self) -> impl Iterator<Item = &Look> {
        self.schedules.iter().filter(|look| look.kind.backup().is_some())
    }

    /// The next backup, if its time is known.
    pub(in crate::commands) fn next(&self) -> Option<Next> {
        let known = self.of_backups().filter_map(|look| Some((look, look.next_run?)));
        let (look, at) = known.min_by_key(|(_, at)| *at)?;
        Some(Next {
            schedule: look.name.clone(),
            kind: look.kind,
            at,
        })
    }

    /// Whether a backup is overdue; `None` without schedules.
    pub(in crate::commands) fn is_late(&self) -> Option<bool> {
        self.of_backups().map(|look| look.late).max()
    }
}

/// Examines all schedules of the cluster. Errors become warnings and do not stop it.
pub(in crate::commands) async fn looks(context: &Context, root: Option<&Path>) -> Looks {
    let place = Place::at(root);
    let cluster = &context.config().cluster_name;
    let configured = context.config().cluster_id.as_ref();
    let (installed, mut warnings) = place.installed(cluster);
    let now = Timestamp::now();
    let mut stores: BTreeMap<PathBuf, Known> = BTreeMap::new();
    let mut schedules = vec![];
    for found in installed {
        // Each schedule has its own store, since another kbo.toml of the same cluster may use a different one.
        let root = found.schedule.store.clone();
        if !stores.contains_key(&root) {
            let store = context.cluster.store().elsewhere(&root);
            // Only for the store of this kbo.toml do we know whether it has a repository.
            let is_ours = std::path::absolute(&context.config().storage.cold).is_ok_and(|ours| ours == root);
            let listed = match is_ours {
                true => context.cluster.stores().list().await,
                false => store.list().await,
            };
            let listed = listed.unwrap_or_else(|error| {
                warnings.push(format!(
                    "the backups of schedule {} cannot be listed: {}",
                    found.schedule.name,
                    chain(&error)
                ));
                vec![]
            });
            let identity = identity(&store, cluster, configured, &listed)
                .await
                .unwrap_or_else(|error| {
                    warnings.push(format!(
                        "the cluster id that selects the backups is unknown: {}",
                        chain(&error)
                    ));
                    Identity {
                        name: cluster.clone(),
                        id: configured.cloned(),
                    }
                });
            warnings.extend(from_the_future(&listed, cluster, now));
            let known = Known {
                control: Box::new(store),
                listed,
                identity,
            };
            stores.insert(root.clone(), known);
        }
        let Some(known) = stores.get(&root) else {
            continue;
        };
        let obstacles = obstacles::of(context, &place, &found);
        // They come first, because a verdict has room for one warning.
        warnings.splice(..0, obstacles.iter().cloned());
        let look = Look {
            obstacles,
            ..look(found, known, now, &mut warnings).await
        };
        if look.late {
            warnings.push(look.lateness());
        }
        schedules.push(look);
    }
    Looks { schedules, warnings }
}

/// The store of a schedule and its contents.
struct Known {
    control: Box<dyn Control>,
    listed: Vec<Listed>,
    identity: Identity,
}

async fn look(found: Installed, known: &Known, now: Timestamp, warnings: &mut Vec<String>) -> Look {
    let Known {
        control,
        listed,
        identity,
    } = known;
    let Installed {
        schedule,
        scheduler,
        files,
    } = found;
    let runs = match control.last_runs(&identity.name, schedule.kind).await {
        Ok(mut runs) => {
            for wrong in runs.forget_future(now) {
                warnings.push(format!("not shown: {}", last_run::from_the_future(&wrong)));
            }
            runs
        }
        Err(error) => {
            warnings.push(format!(
                "the last run of schedule {} cannot be read: {}",
                schedule.name,
                chain(&error)
            ));
            LastRuns::default()
        }
    };
    if schedule.installed > now {
        warnings.push(format!(
            "schedule {} was installed at {}, which is in the future: check the clocks; until then it is never reported as late",
            schedule.name, schedule.installed
        ));
    }
    let is_of_an_older_kbo =
        |file: &PathBuf| std::fs::read_to_string(file).is_ok_and(|text| text.contains("\nKillMode=mixed"));
    if files.iter().any(is_of_an_older_kbo) {
        warnings.push(format!(
            "schedule {} was installed by an older kbo, and systemd would end a node's agent on this machine together with the run: install it again with `kbo schedule install`",
            schedule.name
        ));
    }
    let last_good = schedule
        .kind
        .backup()
        .and_then(|kind| last_good(listed, identity, kind, now));
    let since = match schedule.kind {
        RunKind::Copy | RunKind::Drill => runs.last_success.as_ref().map(|run| run.started),
        RunKind::Cluster | RunKind::Config | RunKind::Data => last_good.as_ref().map(|good| good.created),
    };
    let next = |after: Timestamp| scheduler::next(&schedule.when, after);
    let due = due(&schedule, since, now, next);
    Look {
        next_run: next(now),
        last_run: runs.of_schedule(&schedule.name).cloned(),
        last_run_of_kind: runs.last,
        last_good,
        due_since: due.as_ref().map(|due| due.since),
        late: due.is_some_and(|due| due.late),
        obstacles: vec![],
        name: schedule.name,
        kind: schedule.kind,
        mode: schedule.mode,
        scheduler,
        when: schedule.when,
        config: schedule.config,
        store: schedule.store,
        user: schedule.user,
        files,
        installed: schedule.installed,
    }
}

/// Warnings about backups dated in the future by a wrong clock.
pub(in crate::commands) fn from_the_future(listed: &[Listed], cluster: &ClusterName, now: Timestamp) -> Vec<String> {
    let manifests = listed.iter().filter_map(|listed| listed.manifest.as_ref().ok());
    manifests
        .filter(|manifest| manifest.cluster == *cluster && manifest.created > now)
        .map(|manifest| {
            format!(
                "backup {} is dated in the future and ignored by schedules: check the clocks",
                manifest.id
            )
        })
        .collect()
}

/// The newest good backup that covers a kind; cluster backups cover all kinds. Backups dated in the future are
/// ignored, since they would look recent forever.
fn last_good(listed: &[Listed], identity: &Identity, kind: BackupKind, now: Timestamp) -> Option<Good> {
    let covers = |listed: &&Listed| {
        let holds = listed.kind == kind || listed.kind == BackupKind::Cluster;
        holds && identity.owns(listed) && condition(listed) == Condition::Good
    };
    let manifests = listed
        .iter()
        .filter(covers)
        .filter_map(|listed| listed.manifest.as_ref().ok());
    let ours = manifests.filter(|manifest| manifest.created <= now);
    let newest = ours.max_by_key(|manifest| manifest.created)?;
    Some(Good {
        id: newest.id.clone(),
        created: newest.created,
    })
}

impl Look {
    /// The warning that the backup is late.
    fn lateness(&self) -> String {
        let last = match &self.last_good {
            Some(good) => format!("the last good one is {}", good.id),
            None => "there is no good one".to_owned(),
        };
        let since = self.due_since.map_or_else(String::new, |since| since.to_string());
        let name = &self.name;
        match self.kind {
            RunKind::Copy => format!("the copy of schedule {name} is late: it was due at {since}"),
            RunKind::Drill => {
                format!("the rehearsal of schedule {name} is late: it was due at {since}, and none has passed since")
            }
            kind => format!("the {kind} backup of schedule {name} is late: it was due at {since}, and {last}"),
        }
    }
}
