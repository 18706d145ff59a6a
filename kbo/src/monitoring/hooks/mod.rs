//! Hooks, run records and metrics of a backup, restore, copy or rehearsal. None of them changes the outcome of the run, except for a
//! `before` hook that refuses it. The output of hooks goes to the standard error of this process.

mod broken_config;
mod process;
mod reasons;
mod restore;

use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use kbo_archive::store::{ProcessStore, StoreProgram};
pub use kbo_core::backups::last_run::RunKind;
use kbo_core::backups::last_run::RunRecord;
use kbo_core::config::hooks::Hooks;
pub(crate) use kbo_core::config::hooks::Moment;
use kbo_core::config::repository::Password;
use kbo_core::config::{Config, Storage};
use kbo_core::ids::{BackupId, ClusterId, ClusterName, ScheduleName};
use kbo_core::plan::Mode;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::run::cancel::Urgency;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::chain;
use process::Facts;
pub use process::HookRun;
pub(crate) use reasons::verdict;
pub use restore::{Confirm, plan_before_hooks};
use serde_json::{Map, Value, json};

use super::metrics;
use crate::catalog::stores::{StoreKind, Stores};
use crate::catalog::{CopyReport, RehearsalRecord, Rehearsals};
use crate::{Accepts, BackupKind, Cancel, Cluster, Error, Locking, Outcome, Plan, Report, Session};

/// A run, as its hooks and its record describe it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Job {
    /// What it does. For a restore: what it restores.
    pub kind: RunKind,
    /// The kbo.toml, which hooks get as `KBO_CONFIG`.
    pub config: PathBuf,
    /// The schedule that has started it.
    pub schedule: Option<ScheduleName>,
    /// Makes it the restore of this backup.
    pub restores: Option<BackupId>,
    /// How long [`Cluster::back_up`] waits for another run to end.
    pub wait: Duration,
}

impl Job {
    /// A backup, copy or rehearsal that no schedule has started, and that does not wait.
    pub fn new(kind: RunKind, config: impl Into<PathBuf>) -> Self {
        Self {
            kind,
            config: config.into(),
            schedule: None,
            restores: None,
            wait: Duration::ZERO,
        }
    }

    /// Sets the schedule that has started it.
    #[must_use]
    pub fn schedule(self, schedule: Option<ScheduleName>) -> Self {
        Self { schedule, ..self }
    }
}

/// What was done around a run.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct HookReport {
    /// The hooks that ran, before and after it.
    pub runs: Vec<HookRun>,
    /// Hooks that failed after it, and why its record or the metrics were not written.
    pub warnings: Vec<String>,
}

/// The hooks of one run. Each `after_` method records the run, writes the metrics and runs the hooks for its outcome.
#[must_use]
pub struct RunHooks {
    job: Job,
    audience: Audience,
    store: Option<ProcessStore>,
    /// The stores that the run itself uses, if it has got so far.
    stores: Option<Stores>,
    cancel: Cancel,
    /// The mode that a backup of data tries first, if the cluster could be opened.
    mode: Option<Mode>,
    started: Timestamp,
    runs: Vec<HookRun>,
}

/// The parts of kbo.toml that are needed to report a run.
struct Audience {
    cluster: ClusterName,
    cluster_id: Option<ClusterId>,
    store: PathBuf,
    /// Time limit for an answer of the store.
    patience: Duration,
    hooks: Hooks,
    metrics: Option<PathBuf>,
    /// Whether there is a second repository.
    has_second: bool,
    /// Where the backups are, if kbo.toml could be read.
    storage: Option<Storage>,
}

impl From<&Config> for Audience {
    fn from(config: &Config) -> Self {
        Self {
            cluster: config.cluster_name.clone(),
            cluster_id: config.cluster_id.clone(),
            store: config.storage.cold.clone(),
            patience: config.settings.store_timeout,
            hooks: config.hooks.clone(),
            metrics: config.metrics_textfile.clone(),
            has_second: config.storage.copy_target().is_some(),
            storage: Some(config.storage.clone()),
        }
    }
}

impl Cluster {
    /// Makes a backup with its hooks, its record and the metrics. The result is an error if the run did not begin; hooks are told of
    /// that too.
    pub async fn back_up(&self, job: Job) -> (Result<Report, Error>, HookReport) {
        self.back_up_with(job, Session::run).await
    }

    /// Like [`Self::back_up`]. `run` can look at the plan, and then calls [`Session::run`].
    #[doc(hidden)]
    pub async fn back_up_with<F: Future<Output = Report>>(
        &self,
        job: Job,
        run: impl FnOnce(Session, Plan) -> F,
    ) -> (Result<Report, Error>, HookReport) {
        let mut hooks = self.hooks(job.clone());
        let running = async {
            let kind = job.kind.backup().filter(|_| job.restores.is_none());
            let kind = kind.ok_or_else(|| Error::usage("the job is not a backup"))?;
            let how = match kind {
                BackupKind::Config => Locking::new("backup of configuration").beside_archives(),
                BackupKind::Data | BackupKind::Cluster => Locking::new("backup"),
            };
            // Hooks run before everything else, because locking creates a missing store and recovery starts nodes.
            hooks.before().await?;
            let session = tokio::select! {
                session = self.lock_as(how.accepts(Accepts::NodesDown).wait(job.wait)) => session?,
                never = self.preload_repository() => match never {},
            };
            let planned = session.plan_backup(kind).await;
            let (session, plan) = session.with_plan(planned).await?;
            Ok(run(session, plan).await)
        };
        let ended = running.await;
        let hooks = hooks.after_run(ended.as_ref()).await;
        (ended, hooks)
    }

    /// Has the repository's process derive its key and read its backups while the agents start. Preflight asks again and reports errors,
    /// so this leaves out a bucket, whose requests cost money, and a command, which may ask a person.
    async fn preload_repository(&self) -> std::convert::Infallible {
        if let Some(settings) = self.config().storage.repository()
            && settings.bucket.is_none()
            && !matches!(settings.password, Password::Command(_))
            && let Some(repository) = self.stores().get(StoreKind::Repository)
        {
            let _ = repository.overview().await;
        }
        std::future::pending().await
    }

    /// The hooks of a run that starts now.
    #[doc(hidden)]
    pub fn hooks(&self, job: Job) -> RunHooks {
        let backs_up_data = matches!(job.kind, RunKind::Cluster | RunKind::Data) && job.restores.is_none();
        let (store, stores) = match job.kind.backup() {
            // The store connection of the run itself. If it has hung, it is not waited for again.
            Some(_) => (self.store().clone(), Some(self.stores().clone())),
            None => (self.store().apart(), None),
        };
        RunHooks {
            stores,
            mode: backs_up_data.then(|| crate::runs::mode::first_choice(self.config())),
            ..RunHooks::new(job, self.config().into(), Some(store), self.cancel().clone())
        }
    }
}

impl RunHooks {
    /// The hooks of a job whose cluster cannot be opened. Only for the program `kbo`: it is started as the store's process.
    #[doc(hidden)]
    pub fn without_cluster(job: Job, config: &Config, cancel: Cancel) -> Self {
        Self::in_this_program(job, config.into(), cancel)
    }

    fn in_this_program(job: Job, audience: Audience, cancel: Cancel) -> Self {
        let open = |program| ProcessStore::new(&audience.store, program, audience.patience, cancel.clone());
        let store = StoreProgram::own().ok().map(open);
        Self::new(job, audience, store, cancel)
    }

    fn new(mut job: Job, audience: Audience, store: Option<ProcessStore>, cancel: Cancel) -> Self {
        job.config = std::path::absolute(&job.config).unwrap_or(job.config);
        Self {
            job,
            audience,
            store,
            stores: None,
            cancel,
            mode: None,
            started: kbo_core::ports::clock::now(),
            runs: vec![],
        }
    }

    /// Runs the `before` hooks of a backup or restore. The caller must not have changed anything yet.
    ///
    /// # Errors
    /// Fails if one of them does, which refuses the run.
    pub async fn before(&mut self) -> Result<(), Error> {
        let (hooks, facts) = (&self.audience.hooks, self.facts(Moment::Before, None, None, None));
        self.runs = process::run(hooks, Moment::Before, &facts, &self.cancel, Urgency::Gentle).await;
        match self.runs.iter().find(|run| run.failure.is_some()) {
            None => Ok(()),
            Some(_) if self.cancel.is_asked() => Err(Error::new(
                Outcome::Interrupted,
                "interrupted before anything was touched",
            )),
            Some(why) => Err(Error::new(Outcome::Refused, format!("{why}; nothing was touched"))
                .hint("a `before` hook that fails refuses the run; its output is above")),
        }
    }

    /// Follows a backup or restore, or any job that failed before it had a result.
    pub async fn after_run(self, ended: Result<&Report, &Error>) -> HookReport {
        let record = match ended {
            Ok(report) => self.record(report.outcome, verdict(report), Some(report)),
            Err(error) => self.record(error.outcome, error.message.clone(), None),
        };
        self.finish(record, ended.ok()).await
    }

    /// Follows a copy to the second repository.
    pub async fn after_copy(self, copy: &CopyReport) -> HookReport {
        let mut record = self.record(copy.outcome(), copy.verdict(), None);
        record.uncopied = u32::try_from(copy.pending.len()).ok();
        self.finish(record, None).await
    }

    /// Follows a rehearsal that has come to its end, whether it has passed or not.
    pub async fn after_drill(self, drilled: &crate::sandboxes::drill::Drilled) -> HookReport {
        let mut rehearsal = drilled.rehearsal.clone();
        rehearsal.findings = reasons::bounded(rehearsal.findings);
        let mut record = self.record(drilled.outcome(), drilled.verdict(), None);
        (record.id, record.good) = (Some(drilled.id.clone()), rehearsal.has_passed());
        record.rehearsal = (!drilled.blames_image).then_some(rehearsal);
        self.finish(record, None).await
    }

    async fn finish(self, mut record: RunRecord, report: Option<&Report>) -> HookReport {
        let (mut warnings, rehearsed) = match self.job.restores {
            Some(_) => (self.note_restore(&record).await, None),
            None => self.note(&mut record).await,
        };
        let moment = match record.outcome {
            outcome if outcome.is_done() => Moment::AfterSuccess,
            _ => Moment::OnFailure,
        };
        // After an interrupted run the hooks still run. Another signal ends them.
        let end_at = match self.cancel.urgency() {
            Urgency::None => Urgency::Gentle,
            Urgency::Gentle | Urgency::Hurry => Urgency::Hurry,
        };
        let (mut moments, mut runs) = (vec![moment, Moment::Always], self.runs.clone());
        // The other hooks may tell a monitor that there is a new backup, or undo what a `before` hook has done.
        moments.retain(|moment| self.job.kind.backup().is_some() || *moment == Moment::OnFailure);
        for moment in moments {
            let facts = self.facts(moment, Some(&record), report, rehearsed.as_ref());
            let ran = process::run(&self.audience.hooks, moment, &facts, &self.cancel, end_at).await;
            warnings.extend(ran.iter().filter(|run| run.failure.is_some()).map(ToString::to_string));
            runs.extend(ran);
        }
        HookReport { runs, warnings }
    }

    /// Records a restore for the report. Returns warnings.
    async fn note_restore(&self, record: &RunRecord) -> Vec<String> {
        let Some(store) = &self.store else { return vec![] };
        let noting = async {
            if store.is_there().await? {
                store.note_restore(record).await?;
            }
            Ok::<_, StoreError>(())
        };
        let why = match tokio::time::timeout(self.audience.patience, noting).await {
            Ok(Ok(())) => return vec![],
            Ok(Err(error)) => chain(&error),
            Err(_) => "the store does not answer".to_owned(),
        };
        vec![format!("the result of this run cannot be recorded: {why}")]
    }

    /// Records the run and writes the metrics. Returns warnings, and the last rehearsal that the store knows.
    async fn note(&self, record: &mut RunRecord) -> (Vec<String>, Option<RehearsalRecord>) {
        let (mut warnings, mut rehearsed) = (vec![], None);
        let Some(store) = &self.store else {
            let text = "the result of this run cannot be recorded: the running program cannot be found";
            return (vec![text.to_owned()], None);
        };
        // Nothing is recorded if there is no store. After a refusal by a `before` hook, its disk may not be mounted.
        let noting = async {
            if store.is_there().await? {
                if self.audience.has_second && record.uncopied.is_none() {
                    record.uncopied = uncopied(store, record).await;
                }
                store.note_run(record).await?;
                // `kbo status` reports a record that cannot be read. It is no fault of this run.
                rehearsed = Rehearsals::read(store, &record.cluster, &mut vec![]).await.last();
            }
            Ok::<_, StoreError>(())
        };
        // Recording is not worth the longer time limits that the store has for essential work.
        let patience = self.audience.patience;
        match tokio::time::timeout(patience, noting).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warnings.push(format!("the result of this run cannot be recorded: {}", chain(&error))),
            Err(_) => {
                let text = format!(
                    "the result of this run cannot be recorded, nor its metrics written: the store does not answer within {} s",
                    patience.as_secs()
                );
                warnings.push(text);
                return (warnings, None);
            }
        }
        let audience = &self.audience;
        let open = |storage| Stores::new(store.clone(), storage, &audience.cluster);
        let stores = self.stores.clone().or_else(|| audience.storage.as_ref().map(open));
        let source = metrics::Source {
            store,
            backups: stores.as_ref().map_or(store as &dyn BackupStore, |stores| stores),
            cluster: &audience.cluster,
            configured: audience.cluster_id.as_ref(),
            has_second: audience.has_second,
        };
        if let Some(path) = &audience.metrics
            && let Err(error) = metrics::write(path, &source, Some(record)).await
        {
            warnings.push(error.message);
        }
        (warnings, rehearsed)
    }

    fn record(&self, outcome: Outcome, verdict: String, report: Option<&Report>) -> RunRecord {
        let id = report.and_then(|report| report.id.clone());
        RunRecord {
            cluster: self.audience.cluster.clone(),
            kind: self.job.kind,
            schedule: self.job.schedule.clone(),
            started: self.started,
            ended: kbo_core::ports::clock::now(),
            outcome,
            exit_code: outcome.exit_code(),
            id: id.or(self.job.restores.clone()),
            window_seconds: report.and_then(|report| report.window_seconds),
            frozen_ms: report.and_then(|report| report.frozen_ms),
            raw_bytes: report.map_or(0, |report| report.raw_bytes),
            stored_bytes: report.map_or(0, |report| report.stored_bytes),
            good: report.is_none_or(|report| report.unclean.is_empty()),
            uncopied: None,
            rehearsal: None,
            reasons: reasons::of(outcome, &verdict, report),
            verdict,
        }
    }

    /// The facts for a hook: about the planned run, or about the one that has ended.
    fn facts(
        &self,
        moment: Moment,
        record: Option<&RunRecord>,
        report: Option<&Report>,
        rehearsed: Option<&RehearsalRecord>,
    ) -> Facts {
        let job = &self.job;
        let command = match job.kind {
            _ if job.restores.is_some() => "restore",
            RunKind::Copy => "copy",
            RunKind::Drill => "drill",
            RunKind::Cluster | RunKind::Config | RunKind::Data => "backup",
        };
        let id = record.map_or(&job.restores, |run| &run.id).as_ref();
        let store = self.audience.store.display().to_string();
        let mode = self
            .mode
            .map(|first| match (report.map(|report| report.operation), first) {
                (Some(Operation::InstantBackup), _) | (None, Mode::Instant) => "instant",
                _ => "cold",
            });
        let seconds = |of: fn(&RunRecord) -> Option<f64>| value(record.and_then(of).map(|time| format!("{time:.3}")));
        let result = rehearsed.map(|last| last.result().to_lowercase());
        let variables = vec![
            ("KBO_CONFIG", job.config.display().to_string()),
            ("KBO_RUN_OPERATION", command.to_owned()),
            ("KBO_RUN_CLUSTER", self.audience.cluster.to_string()),
            ("KBO_RUN_KIND", job.kind.to_string()),
            ("KBO_RUN_MODE", value(mode)),
            ("KBO_RUN_SCHEDULE", value(job.schedule.as_ref())),
            ("KBO_RUN_STORE", store.clone()),
            ("KBO_RUN_STARTED", self.started.to_string()),
            ("KBO_RUN_ID", value(id)),
            ("KBO_RUN_OUTCOME", value(record.map(|run| run.outcome.as_str()))),
            ("KBO_RUN_EXIT_CODE", value(record.map(|run| run.exit_code))),
            ("KBO_RUN_VERDICT", value(record.map(|run| &run.verdict))),
            ("KBO_RUN_ENDED", value(record.map(|run| run.ended))),
            ("KBO_RUN_DURATION_SECONDS", seconds(|run| Some(run.duration_seconds()))),
            ("KBO_RUN_WINDOW_SECONDS", seconds(|run| run.window_seconds)),
            ("KBO_RUN_FROZEN_MS", value(record.and_then(|run| run.frozen_ms))),
            ("KBO_RUN_RAW_BYTES", value(record.map(|run| run.raw_bytes))),
            ("KBO_RUN_STORED_BYTES", value(record.map(|run| run.stored_bytes))),
            ("KBO_RUN_LAST_REHEARSED", value(rehearsed.map(|last| last.ended))),
            ("KBO_RUN_LAST_REHEARSED_ID", value(rehearsed.map(|last| &last.backup))),
            ("KBO_RUN_LAST_REHEARSED_RESULT", value(result)),
        ];
        let mut document = Map::new();
        let mut tell = |facts: Value| {
            if let Value::Object(facts) = facts {
                document.extend(facts);
            }
        };
        tell(serde_json::to_value(report).unwrap_or_default());
        tell(json!({
            "hook": moment, "command": command, "cluster": self.audience.cluster, "kind": job.kind, "schedule": job.schedule,
            "mode": mode, "store": store, "started": self.started, "id": id,
        }));
        if let Some(record) = record {
            tell(json!({
                "outcome": record.outcome, "exit_code": record.exit_code, "verdict": record.verdict, "ended": record.ended,
                "duration_seconds": record.duration_seconds(), "window_seconds": record.window_seconds,
                "raw_bytes": record.raw_bytes, "stored_bytes": record.stored_bytes, "reasons": record.reasons,
                "last_rehearsal": rehearsed,
            }));
        }
        let document = Value::Object(document).to_string() + "\n";
        Facts { variables, document }
    }
}

/// The value of a variable. It is empty if the fact is unknown.
fn value(fact: Option<impl ToString>) -> String {
    fact.map(|fact| fact.to_string()).unwrap_or_default()
}

/// What the second repository lacks after a run that has not asked it: what it lacked before, and the backup of this run. A backup must
/// not wait for another place.
async fn uncopied(store: &ProcessStore, run: &RunRecord) -> Option<u32> {
    let mut runs = vec![];
    for kind in RunKind::ALL {
        let known = store.last_runs(&run.cluster, kind).await.unwrap_or_default();
        runs.extend(known.last.filter(|last| last.ended <= run.ended));
    }
    let before = runs.iter().filter_map(|run| Some((run.ended, run.uncopied?))).max();
    let is_new = run.kind.backup().is_some() && run.id.is_some() && run.outcome.is_done();
    before.map(|(_, uncopied)| uncopied.saturating_add(is_new.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_with_hooks_and_the_reports_can_be_tasks_of_their_own() {
        fn is_send(_: impl Send) {}
        let _ = |cluster: Cluster, job: Job, schedules: crate::monitoring::schedule::Schedules, restore| {
            is_send((cluster.back_up(job), cluster.write_metrics(), cluster.check(&schedules)));
            is_send((cluster.status(&schedules), cluster.report(&schedules)));
            is_send(cluster.restore_with(&restore, "kbo.toml".as_ref(), None, Session::run));
        };
    }
}
