//! The state of a cluster's schedules: next runs, last results, and late backups.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use kbo_archive::store::ProcessStore;
use kbo_core::backups::belonging::{Identity, identity};
use kbo_core::backups::last_run;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::backups::retention::Condition;
use kbo_core::ids::{BackupId, ClusterName, ScheduleName};
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::condition;
use kbo_core::plan::Mode;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Listed};
use serde::Serialize;

use super::late::due;
use super::scheduler::{self, Entry};
use super::{Scheduler, Schedules, When, obstacles};
use crate::Cluster;
use crate::event::OrWarn;

/// A schedule with its last results.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ScheduleStatus {
    /// Unique among the schedules of its cluster.
    pub name: ScheduleName,
    /// What its runs do.
    pub kind: RunKind,
    /// `None` if kbo.toml decides at each run.
    pub mode: Option<Mode>,
    /// What starts them.
    pub scheduler: Scheduler,
    /// In the time zone of the machine.
    pub when: When,
    /// The kbo.toml that its runs use.
    pub config: PathBuf,
    /// Where the results of its runs are recorded.
    pub store: PathBuf,
    /// Whom it runs as.
    pub user: String,
    /// The timer and its service, or the crontab.
    pub files: Vec<PathBuf>,
    /// A run that was due before this time does not count as late.
    pub installed: Timestamp,
    /// The next run. `None` if only systemd can tell and it is not available.
    pub next_run: Option<Timestamp>,
    /// The last run started by this schedule.
    pub last_run: Option<RunRecord>,
    /// The last run of this kind, whoever started it.
    pub last_run_of_kind: Option<RunRecord>,
    /// The newest good backup that covers its kind.
    pub last_good: Option<GoodBackup>,
    /// The first time after the last good backup at which the next one was or will be due.
    pub due_since: Option<Timestamp>,
    /// Whether a backup, a copy or a rehearsal is overdue.
    pub late: bool,
    /// Why its runs fail, as far as that is known beforehand.
    pub obstacles: Vec<String>,
}

/// A complete backup.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct GoodBackup {
    /// As in `kbo list`.
    pub id: BackupId,
    /// The moment whose data it holds.
    pub created: Timestamp,
}

/// The state of all schedules.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScheduleReport {
    /// Sorted by name.
    pub schedules: Vec<ScheduleStatus>,
    /// Errors while determining the state, and late backups.
    pub warnings: Vec<String>,
}

/// The next scheduled backup.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct NextBackup {
    /// The schedule that starts it.
    pub schedule: ScheduleName,
    /// What it backs up.
    pub kind: RunKind,
    /// When it is due.
    pub at: Timestamp,
}

impl ScheduleReport {
    fn of_backups(&self) -> impl Iterator<Item = &ScheduleStatus> {
        self.schedules.iter().filter(|status| status.kind.backup().is_some())
    }

    /// The next backup, if its time is known.
    pub fn next(&self) -> Option<NextBackup> {
        let known = self.of_backups().filter_map(|status| Some((status, status.next_run?)));
        let (status, at) = known.min_by_key(|(_, at)| *at)?;
        Some(NextBackup {
            schedule: status.name.clone(),
            kind: status.kind,
            at,
        })
    }

    /// Whether a backup is overdue; `None` without schedules.
    pub fn is_late(&self) -> Option<bool> {
        self.of_backups().map(|status| status.late).max()
    }
}

impl Schedules {
    /// Examines all schedules of a cluster. Errors become warnings and do not stop it.
    #[doc(hidden)]
    pub async fn status(&self, cluster: &Cluster) -> ScheduleReport {
        self.status_with(cluster, None).await
    }

    /// The same for a caller that may have listed the cluster's backups.
    pub(crate) async fn status_with(&self, cluster: &Cluster, listed: Option<&[Listed]>) -> ScheduleReport {
        let (installed, _, mut warnings) = self.installed(cluster.name());
        let now = Timestamp::now();
        let (mut stores, mut schedules) = (BTreeMap::new(), vec![]);
        for found in installed {
            // Each schedule has its own store, since another kbo.toml of the same cluster may use a different one.
            let root = found.schedule.store.clone();
            if !stores.contains_key(&root) {
                let store = read_store(cluster, &found, listed, &mut warnings).await;
                warnings.extend(from_the_future(&store.listed, cluster.name(), now));
                stores.insert(root.clone(), store);
            }
            let obstacles = obstacles::of(self, &found);
            // They come first, because a verdict has room for one warning.
            warnings.splice(..0, obstacles.iter().cloned());
            let status = examine(found, &stores[&root], now, &mut warnings).await;
            warnings.extend(status.late.then(|| status.lateness()));
            schedules.push(ScheduleStatus { obstacles, ..status });
        }
        ScheduleReport { schedules, warnings }
    }

    /// When each schedule of backups runs next, without reading a store. A time is `None` if only systemd can tell and it is not available.
    #[doc(hidden)]
    pub fn next_backups(&self, cluster: &ClusterName) -> Vec<Option<Timestamp>> {
        let (mut installed, ..) = self.installed(cluster);
        installed.retain(|found| found.schedule.kind.backup().is_some());
        let next = |found: &Entry| scheduler::next(&found.schedule.when, kbo_core::ports::clock::now());
        installed.iter().map(next).collect()
    }
}

/// The store of a schedule and its contents.
struct Store {
    control: ProcessStore,
    listed: Vec<Listed>,
    identity: Identity,
}

async fn read_store(cluster: &Cluster, found: &Entry, listed: Option<&[Listed]>, warnings: &mut Vec<String>) -> Store {
    let (config, root, name) = (cluster.config(), &found.schedule.store, &found.schedule.name);
    let control = cluster.store().elsewhere(root);
    // Only for the store of this kbo.toml do we know whether it has a repository.
    let is_ours = std::path::absolute(&config.storage.cold).is_ok_and(|ours| ours == *root);
    let backups: &dyn BackupStore = if is_ours { cluster.stores() } else { &control };
    let what = format!("the backups of schedule {name} cannot be listed");
    let listed = match listed.filter(|_| is_ours) {
        Some(listed) => listed.to_vec(),
        None => backups.overview().await.or_warn(warnings, &what).unwrap_or_default(),
    };
    let (name, id) = (config.cluster_name.clone(), config.cluster_id.clone());
    let identity = identity(&control, &name, id.as_ref(), &listed).await;
    let identity = identity.or_warn(warnings, "the cluster id that selects the backups is unknown");
    Store {
        control,
        listed,
        identity: identity.unwrap_or(Identity { name, id }),
    }
}

async fn examine(found: Entry, store: &Store, now: Timestamp, warnings: &mut Vec<String>) -> ScheduleStatus {
    let (schedule, files, identity) = (found.schedule, found.files, &store.identity);
    let runs = store.control.last_runs(&identity.name, schedule.kind).await;
    let what = format!("the last run of schedule {} cannot be read", schedule.name);
    let mut runs = runs.or_warn(warnings, &what).unwrap_or_default();
    for wrong in runs.forget_future(now) {
        warnings.push(format!("not shown: {}", last_run::from_the_future(&wrong)));
    }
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
        .and_then(|kind| last_good(&store.listed, identity, kind, now));
    let since = match schedule.kind {
        RunKind::Copy | RunKind::Drill => runs.last_success.as_ref().map(|run| run.started),
        RunKind::Cluster | RunKind::Config | RunKind::Data => last_good.as_ref().map(|good| good.created),
    };
    let next = |after: Timestamp| scheduler::next(&schedule.when, after);
    let due = due(&schedule, since, now, next);
    ScheduleStatus {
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
        scheduler: found.scheduler,
        when: schedule.when,
        config: schedule.config,
        store: schedule.store,
        user: schedule.user,
        files,
        installed: schedule.installed,
    }
}

/// Warnings about backups dated in the future by a wrong clock.
pub(crate) fn from_the_future(listed: &[Listed], cluster: &ClusterName, now: Timestamp) -> Vec<String> {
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
fn last_good(listed: &[Listed], identity: &Identity, kind: BackupKind, now: Timestamp) -> Option<GoodBackup> {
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
    Some(GoodBackup {
        id: newest.id.clone(),
        created: newest.created,
    })
}

impl ScheduleStatus {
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
