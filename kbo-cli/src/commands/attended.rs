//! Hooks, run records and metrics of a backup, restore, copy or rehearsal. None of them changes the outcome of the run,
//! except for a `before` hook that refuses it.

mod reasons;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use kbo::{Backup, Cancel, Report, Stores};
use kbo_core::cancel::Urgency;
use kbo_core::config::hooks::{Hooks, Moment};
use kbo_core::config::{Config, Storage};
use kbo_core::ids::{BackupId, ClusterId, ClusterName, ScheduleName};
use kbo_core::last_run::{RunKind, RunRecord};
use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::preflight::Severity;
use kbo_core::rehearsal::Rehearsal;
use kbo_core::report::chain;
use serde_json::{Map, Value, json};

use super::rehearsed::{Rehearsals, Rehearsed};
use super::{Context, Error, Outcome, conduct, kind_of};
use crate::answer::Answer;
use crate::args::{BackupArgs, CopyArgs, Global, Only};
use crate::hooks::{Facts, HookRun};
use crate::{hooks, metrics, open, output};

/// What a run is for.
#[derive(Clone, PartialEq)]
enum Purpose {
    Backup,
    Restore(BackupId),
    /// To the second repository, which lacks so many backups afterwards, if that is known.
    Copy(Option<u32>),
    /// A rehearsal, with the backup and what was found once it has judged one.
    Drill(Option<(BackupId, Box<Rehearsal>)>),
}

impl Purpose {
    fn command(&self) -> &'static str {
        match self {
            Purpose::Backup => "backup",
            Purpose::Restore(_) => "restore",
            Purpose::Copy(_) => "copy",
            Purpose::Drill(_) => "drill",
        }
    }
}

/// The parts of kbo.toml that are needed to report a run.
pub(super) struct Audience {
    pub(super) cluster: ClusterName,
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) store: PathBuf,
    /// Time limit for an answer of the store.
    pub(super) patience: Duration,
    pub(super) hooks: Hooks,
    pub(super) metrics: Option<PathBuf>,
    /// Whether there is a second repository.
    pub(super) has_second: bool,
    /// Where the backups are, if kbo.toml could be read.
    pub(super) storage: Option<Storage>,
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
            has_second: config.storage.second.is_some(),
            storage: Some(config.storage.clone()),
        }
    }
}

/// A backup or restore to be reported, from the start of the command.
pub(super) struct Attended {
    audience: Audience,
    file: String,
    store: Option<open::Store>,
    /// The stores that the run itself uses, if it has got so far.
    stores: Option<Stores>,
    cancel: Cancel,
    global: Global,
    purpose: Purpose,
    kind: RunKind,
    /// How a backup of data is made, if kbo.toml could be read.
    mode: Option<Mode>,
    schedule: Option<ScheduleName>,
    started: Timestamp,
    /// A prompt was not answered with yes. This is not reported as a failure.
    unanswered: AtomicBool,
    before: Mutex<Vec<HookRun>>,
}

impl Attended {
    /// A backup of which nothing else is known yet.
    pub(super) fn backup(audience: Audience, file: &Path, global: &Global, cancel: Cancel, args: &BackupArgs) -> Self {
        Self {
            file: std::path::absolute(file)
                .unwrap_or_else(|_| file.to_owned())
                .display()
                .to_string(),
            store: open::store_at(&audience.store, audience.patience, &cancel).ok(),
            stores: None,
            audience,
            cancel,
            global: global.clone(),
            purpose: Purpose::Backup,
            kind: kind_of(args.only).into(),
            mode: None,
            schedule: args.schedule.clone(),
            started: kbo_core::ports::clock::now(),
            unanswered: AtomicBool::new(false),
            before: Mutex::default(),
        }
    }

    pub(super) fn of_backup(context: &Context, args: &BackupArgs) -> Self {
        let cancel = context.cluster.cancel().clone();
        Self {
            // The store connection of the run itself. If it has hung, it is not waited for again.
            store: Some(context.cluster.store().clone()),
            stores: Some(context.cluster.stores().clone()),
            mode: (kind_of(args.only) != BackupKind::Config).then_some(context.config().settings.mode),
            ..Self::backup(context.config().into(), &context.file, &context.global, cancel, args)
        }
    }

    /// A restore of a backup or of one of its datasets.
    pub(super) fn of_restore(context: &Context, only: Option<Only>, backup: &Backup) -> Self {
        Self {
            purpose: Purpose::Restore(backup.id.clone()),
            kind: only.map_or(backup.kind, |only| kind_of(Some(only))).into(),
            mode: None,
            ..Self::of_backup(context, &BackupArgs::default())
        }
    }

    /// A copy to the second repository.
    pub(super) fn copy(audience: Audience, file: &Path, global: &Global, cancel: Cancel, args: &CopyArgs) -> Self {
        Self {
            purpose: Purpose::Copy(None),
            kind: RunKind::Copy,
            schedule: args.schedule.clone(),
            ..Self::backup(audience, file, global, cancel, &BackupArgs::default())
        }
    }

    /// Does everything that follows a copy, after which the second repository lacks so many backups. Returns warnings.
    pub(super) async fn copied(mut self, outcome: Outcome, verdict: String, uncopied: usize) -> Vec<String> {
        self.purpose = Purpose::Copy(u32::try_from(uncopied).ok());
        self.afterwards(&Conclusion { outcome, verdict }, None).await.1
    }

    /// A rehearsal of a backup.
    pub(super) fn drill(
        audience: Audience,
        file: &Path,
        global: &Global,
        cancel: Cancel,
        schedule: Option<ScheduleName>,
    ) -> Self {
        Self {
            purpose: Purpose::Drill(None),
            kind: RunKind::Drill,
            schedule,
            ..Self::backup(audience, file, global, cancel, &BackupArgs::default())
        }
    }

    /// Does everything that follows a rehearsal that has judged a backup, whether it has passed or not. Returns warnings.
    pub(super) async fn rehearsed(
        mut self,
        id: BackupId,
        mut rehearsal: Rehearsal,
        outcome: Outcome,
        verdict: String,
    ) -> Vec<String> {
        rehearsal.findings = reasons::bounded(rehearsal.findings);
        self.purpose = Purpose::Drill(Some((id, Box::new(rehearsal))));
        self.afterwards(&Conclusion { outcome, verdict }, None).await.1
    }

    /// Records that the operator is being asked for confirmation.
    pub(super) fn asks(&self) {
        self.unanswered.store(true, Ordering::Relaxed);
    }

    /// Records that the operator has confirmed.
    pub(super) fn is_answered(&self) {
        self.unanswered.store(false, Ordering::Relaxed);
    }

    /// Runs the `before` hooks. The caller must not have changed anything yet.
    pub(super) async fn before(&self) -> Result<(), Error> {
        let facts = self.facts(Moment::Before, None, None, None);
        let runs = hooks::run(
            &self.audience.hooks,
            Moment::Before,
            &facts,
            &self.cancel,
            Urgency::Gentle,
        )
        .await;
        let refusing = runs.iter().find(|run| run.failure.is_some()).map(ToString::to_string);
        *self.before.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = runs;
        match refusing {
            None => Ok(()),
            Some(_) if self.cancel.is_asked() => Err(Error::new(
                Outcome::Interrupted,
                "interrupted before anything was touched",
            )),
            Some(why) => Err(Error::new(Outcome::Refused, format!("{why}; nothing was touched"))
                .hint("a `before` hook that fails refuses the run; its output is above")),
        }
    }

    /// Does everything that follows a run, and returns its answer.
    pub(super) async fn end(&self, context: &Context, ended: Result<Report, Error>) -> Answer {
        let mut report = match ended {
            Ok(report) => report,
            Err(error) => return self.failed(error).await,
        };
        let conclusion = Conclusion {
            outcome: report.outcome,
            verdict: conduct::verdict(&report),
        };
        let (runs, warnings) = self.afterwards(&conclusion, Some(&report)).await;
        report.warnings.extend(warnings);
        let is_scheduled = self.schedule.is_some() && self.global.quiet && !self.global.json;
        // cron mails all output of a job. A successful run is not worth a mail; anything else is, including a
        // warning.
        let warned = report
            .findings
            .iter()
            .any(|finding| finding.severity == Severity::Warning);
        let is_well = report.outcome == Outcome::Done && report.warnings.is_empty() && !warned;
        match is_scheduled && is_well {
            true => Answer::silent(report.outcome),
            false => conduct::answer(context, &report, &runs),
        }
    }

    /// Does everything that follows a run that failed before it had a report.
    pub(super) async fn failed(&self, error: Error) -> Answer {
        if self.unanswered.load(Ordering::Relaxed) {
            return error.into();
        }
        let conclusion = Conclusion {
            outcome: error.outcome,
            verdict: error.message.clone(),
        };
        let (hooks, warnings) = self.afterwards(&conclusion, None).await;
        let answer = Answer::from(error).warnings(warnings);
        match &hooks[..] {
            [] => answer,
            hooks => answer.with("hooks", &hooks),
        }
    }

    /// Records the run, writes the metrics and runs the hooks. Returns the hooks that ran, and warnings for
    /// everything that failed.
    async fn afterwards(&self, conclusion: &Conclusion, report: Option<&Report>) -> (Vec<HookRun>, Vec<String>) {
        let mut record = self.record(conclusion, report);
        let (mut warnings, rehearsed) = match self.purpose {
            Purpose::Restore(_) => (self.noted_restore(&record).await, None),
            _ => self.noted(&mut record).await,
        };
        let mut runs = self
            .before
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .clone();
        let moment = match conclusion.outcome {
            outcome if outcome.is_done() => Moment::AfterSuccess,
            _ => Moment::OnFailure,
        };
        // After an interrupted run the hooks still run. Another signal ends them.
        let end_at = match self.cancel.urgency() {
            Urgency::None => Urgency::Gentle,
            Urgency::Gentle | Urgency::Hurry => Urgency::Hurry,
        };
        // The other hooks may tell a monitor that there is a new backup, or undo what a `before` hook has done.
        let is_told = |moment: &Moment| self.kind.backup().is_some() || *moment == Moment::OnFailure;
        for moment in [moment, Moment::Always].into_iter().filter(is_told) {
            let facts = self.facts(moment, Some(&record), report, rehearsed.as_ref());
            let ran = hooks::run(&self.audience.hooks, moment, &facts, &self.cancel, end_at).await;
            warnings.extend(ran.iter().filter(|run| run.failure.is_some()).map(ToString::to_string));
            runs.extend(ran);
        }
        for warning in &warnings {
            output::error_line(&format!("warning: {warning}"));
        }
        (runs, warnings)
    }

    /// Records a restore for the report. Returns warnings.
    async fn noted_restore(&self, record: &RunRecord) -> Vec<String> {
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
    async fn noted(&self, record: &mut RunRecord) -> (Vec<String>, Option<Rehearsed>) {
        let (mut warnings, mut rehearsed) = (vec![], None);
        let Some(store) = &self.store else {
            let text = "the result of this run cannot be recorded: the running program cannot be found";
            return (vec![text.to_owned()], None);
        };
        // Nothing is recorded if there is no store. After a refusal by a `before` hook, its disk may not be mounted.
        let noting = async {
            match store.is_there().await {
                Ok(true) => {
                    if self.audience.has_second && record.uncopied.is_none() {
                        record.uncopied = uncopied(store, record).await;
                    }
                    store.note_run(record).await?;
                    // `kbo status` reports a record that cannot be read. It is no fault of this run.
                    rehearsed = Rehearsals::read(store, &record.cluster, &mut vec![]).await.last();
                    Ok(())
                }
                Ok(false) => Ok(()),
                Err(error) => Err(error),
            }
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
            warnings.push(format!("{error:#}"));
        }
        (warnings, rehearsed)
    }

    fn record(&self, conclusion: &Conclusion, report: Option<&Report>) -> RunRecord {
        let (id, uncopied, rehearsal) = match &self.purpose {
            Purpose::Restore(id) => (Some(id.clone()), None, None),
            Purpose::Backup | Purpose::Drill(None) => (None, None, None),
            Purpose::Copy(uncopied) => (None, *uncopied, None),
            Purpose::Drill(Some((id, rehearsal))) => (Some(id.clone()), None, Some(Rehearsal::clone(rehearsal))),
        };
        RunRecord {
            cluster: self.audience.cluster.clone(),
            kind: self.kind,
            schedule: self.schedule.clone(),
            started: self.started,
            ended: kbo_core::ports::clock::now(),
            outcome: conclusion.outcome,
            exit_code: conclusion.outcome.exit_code(),
            id: report.and_then(|report| report.id.clone()).or(id),
            window_seconds: report.and_then(|report| report.window_seconds),
            frozen_ms: report.and_then(|report| report.frozen_ms),
            raw_bytes: report.map_or(0, |report| report.raw_bytes),
            stored_bytes: report.map_or(0, |report| report.stored_bytes),
            good: report.is_none_or(|report| report.unclean.is_empty())
                && rehearsal.as_ref().is_none_or(Rehearsal::has_passed),
            uncopied,
            rehearsal,
            reasons: reasons::of(conclusion, report),
            verdict: conclusion.verdict.clone(),
        }
    }

    /// The facts for a hook: about the planned run, or about the one that has ended.
    fn facts(
        &self,
        moment: Moment,
        record: Option<&RunRecord>,
        report: Option<&Report>,
        rehearsed: Option<&Rehearsed>,
    ) -> Facts {
        let command = self.purpose.command();
        let id = match (&self.purpose, record) {
            (Purpose::Restore(id), None) => Some(id.to_string()),
            (_, record) => record.and_then(|record| record.id.as_ref().map(ToString::to_string)),
        };
        let of = |shown: fn(&RunRecord) -> String| record.map(shown).unwrap_or_default();
        let schedule = self.schedule.as_ref().map(ToString::to_string);
        let store = self.audience.store.display().to_string();
        let mode = self.mode.map(|mode| match mode {
            Mode::Cold => "cold",
            Mode::Instant => "instant",
        });
        let mut variables = vec![
            ("KBO_CONFIG", self.file.clone()),
            ("KBO_RUN_OPERATION", command.to_owned()),
            ("KBO_RUN_CLUSTER", self.audience.cluster.to_string()),
            ("KBO_RUN_KIND", self.kind.to_string()),
            ("KBO_RUN_MODE", mode.unwrap_or_default().to_owned()),
            ("KBO_RUN_SCHEDULE", schedule.clone().unwrap_or_default()),
            ("KBO_RUN_STORE", store.clone()),
            ("KBO_RUN_STARTED", self.started.to_string()),
            ("KBO_RUN_ID", id.clone().unwrap_or_default()),
            ("KBO_RUN_OUTCOME", of(|record| record.outcome.as_str().to_owned())),
            ("KBO_RUN_EXIT_CODE", of(|record| record.exit_code.to_string())),
            ("KBO_RUN_VERDICT", of(|record| record.verdict.clone())),
            ("KBO_RUN_ENDED", of(|record| record.ended.to_string())),
            (
                "KBO_RUN_DURATION_SECONDS",
                of(|record| format!("{:.3}", record.duration_seconds())),
            ),
            (
                "KBO_RUN_WINDOW_SECONDS",
                of(|record| {
                    record
                        .window_seconds
                        .map(|seconds| format!("{seconds:.3}"))
                        .unwrap_or_default()
                }),
            ),
            (
                "KBO_RUN_FROZEN_MS",
                of(|record| record.frozen_ms.map(|ms| ms.to_string()).unwrap_or_default()),
            ),
            ("KBO_RUN_RAW_BYTES", of(|record| record.raw_bytes.to_string())),
            ("KBO_RUN_STORED_BYTES", of(|record| record.stored_bytes.to_string())),
        ];
        variables.extend(Rehearsed::variables(rehearsed));
        let mut document = match report.map(serde_json::to_value) {
            Some(Ok(Value::Object(report))) => report,
            _ => Map::new(),
        };
        let mut tell = |facts: Value| {
            if let Value::Object(facts) = facts {
                document.extend(facts);
            }
        };
        tell(json!({
            "hook": moment, "command": command, "cluster": self.audience.cluster, "kind": self.kind, "schedule": schedule,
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
        Facts {
            variables,
            document: Value::Object(document).to_string() + "\n",
        }
    }
}

/// What the second repository lacks after a run that has not asked it: what it lacked before, and the backup of this run. A backup must
/// not wait for another place.
async fn uncopied(store: &open::Store, run: &RunRecord) -> Option<u32> {
    let mut runs = vec![];
    for kind in RunKind::ALL {
        let known = store.last_runs(&run.cluster, kind).await.unwrap_or_default();
        runs.extend(known.last.filter(|last| last.ended <= run.ended));
    }
    let before = runs.iter().filter_map(|run| Some((run.ended, run.uncopied?))).max();
    let is_new = run.kind.backup().is_some() && run.id.is_some() && run.outcome.is_done();
    before.map(|(_, uncopied)| uncopied.saturating_add(is_new.into()))
}

/// The outcome of a run and its verdict.
struct Conclusion {
    outcome: Outcome,
    verdict: String,
}
