//! The short way in: one call opens a cluster, and one call backs it up, restores it or resets it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::inventory::Dataset;
use kbo_core::plan::Mode;
use kbo_core::preflight::Severity;
use kbo_core::text::some_of;

use crate::error::OrUsage;
use crate::monitoring::hooks::{HookReport, Job, RunKind};
use crate::sandboxes::branch::{Branch, Branching, LIVE};
use crate::setup::discovery::{Choice, Located, locate};
use crate::{Cluster, Error, Event, Kbo, Outcome, Report, Restore, Session, Wanted};

/// A Kafka cluster that you back up, restore and reset with one call each.
///
/// ```no_run
/// # async fn example() -> Result<(), kbo::Error> {
/// let kafka = kbo::Kafka::from_compose(".").await?;
/// kafka.back_up_as("seeded").await?;
/// // A test writes records here.
/// kafka.reset("seeded").await?;
/// # Ok(()) }
/// ```
///
/// Each call does what its command does, with the hooks and metrics of the kbo.toml if there is one, but asks no question. Like a
/// command it looks the cluster up again, so the value outlives `docker compose down` and `up`.
///
/// A call returns `Ok` if the command would end with exit code 0 or 7. After 7, [`Report::attention`] says what needs attention.
/// Otherwise it returns an [`Error`], whose `outcome` has the exit code.
#[derive(Clone)]
pub struct Kafka {
    choice: Choice,
    options: Arc<dyn Fn(Kbo) -> Kbo + Send + Sync>,
}

impl Kafka {
    /// The cluster of a kbo.toml, as with `kbo --config FILE`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not valid.
    pub async fn from_file(file: impl AsRef<Path>) -> Result<Self, Error> {
        Self::of(Choice::File(real(file.as_ref())?)).await
    }

    /// The cluster of the Compose project in a folder. If that folder has a kbo.toml, it describes the cluster. A kbo.toml anywhere else
    /// does not count, so a test never resets another cluster.
    ///
    /// # Errors
    /// Fails if the project has never been started, has no Kafka, or has several clusters.
    pub async fn from_compose(folder: impl AsRef<Path>) -> Result<Self, Error> {
        let folder = real(folder.as_ref())?;
        match folder.join("kbo.toml") {
            file if file.exists() => Self::of(Choice::File(file)).await,
            _ => Self::of(Choice::Folder(folder)).await,
        }
    }

    /// The cluster to which a container belongs, by its name or id, as with `kbo --container NAME`.
    ///
    /// # Errors
    /// Fails if there is no such container, or if it is no Kafka node.
    pub async fn from_container(name: impl Into<String>) -> Result<Self, Error> {
        Self::of(Choice::Container(name.into())).await
    }

    async fn of(choice: Choice) -> Result<Self, Error> {
        let located = locate(&choice).await?;
        let choice = match choice {
            // The note of what was found leads to the cluster also after a container with that id is gone.
            Choice::Container(_) if located.file.exists() => Choice::File(located.file),
            choice => choice,
        };
        let options = Arc::new(|kbo| kbo);
        Ok(Self { choice, options })
    }

    /// Sets options for all later calls, such as the path of the program `kbo` or a receiver of events.
    ///
    /// ```no_run
    /// # async fn example(kafka: kbo::Kafka) {
    /// let kafka = kafka.with(|kbo| kbo.program("/opt/kbo/bin/kbo").on_event(|event| println!("{event:?}")));
    /// # }
    /// ```
    #[must_use]
    pub fn with(mut self, options: impl Fn(Kbo) -> Kbo + Send + Sync + 'static) -> Self {
        let earlier = self.options;
        self.options = Arc::new(move |kbo| options(earlier(kbo)));
        self
    }

    /// `kbo backup`: usually an instant backup, unless kbo.toml sets `backup.mode`. [`Report::id`] names it.
    ///
    /// # Errors
    /// Fails if the backup is refused or fails, or if the data that it has read are damaged.
    pub async fn back_up(&self) -> Result<Report, Error> {
        self.backup(|kbo| kbo).await
    }

    /// `kbo backup --cold`: stops the cluster for the time of a restart.
    ///
    /// # Errors
    /// As for [`Self::back_up`]. It is also refused if a restart would harm a node.
    pub async fn back_up_cold(&self) -> Result<Report, Error> {
        self.backup(|kbo| kbo.configure(|config| config.settings.mode = Some(Mode::Cold)))
            .await
    }

    /// `kbo backup --instant`: freezes the cluster for some milliseconds, at the earliest ten seconds after the last freeze.
    ///
    /// # Errors
    /// As for [`Self::back_up`].
    pub async fn back_up_instant(&self) -> Result<Report, Error> {
        self.backup(|kbo| kbo.configure(|config| config.settings.mode = Some(Mode::Instant)))
            .await
    }

    /// `kbo backup --name NAME`: a backup that never expires, for [`Self::reset`]. An earlier backup loses the name.
    ///
    /// # Errors
    /// As for [`Self::back_up`], and if the name is not valid.
    pub async fn back_up_as(&self, name: &str) -> Result<Report, Error> {
        let name = name
            .parse()
            .or_usage(|| "the backup cannot have this name".to_owned())?;
        self.backup(|kbo| kbo.backup_name(name)).await
    }

    /// `kbo restore BACKUP --yes`: replaces all data of the cluster. `backup` is `latest`, `latest~N`, a name or an id.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if the restore is refused or fails.
    pub async fn restore(&self, backup: &str) -> Result<Report, Error> {
        Box::pin(self.go_back(backup, false)).await
    }

    /// `kbo reset BACKUP`: the restore for tests. It returns when Kafka is proven to serve the backup.
    ///
    /// # Errors
    /// Fails with every outcome but [`Outcome::Done`], so that no test runs on other data.
    pub async fn reset(&self, backup: &str) -> Result<Report, Error> {
        Box::pin(self.go_back(backup, true)).await
    }

    /// `kbo branch BACKUP`: a private Kafka that serves the backup, until the value is dropped. The cluster itself may be gone, unless
    /// `backup` is `live`.
    ///
    /// # Errors
    /// As for [`Cluster::branch`].
    pub async fn branch(&self, backup: &str) -> Result<Branch, Error> {
        self.branch_with(backup, &Branching::default()).await
    }

    /// The same with options, such as a network for clients in containers.
    ///
    /// # Errors
    /// As for [`Cluster::branch`].
    pub async fn branch_with(&self, backup: &str, how: &Branching) -> Result<Branch, Error> {
        let located = Box::pin(locate(&self.choice)).await?;
        let cluster = if backup == LIVE {
            located.absent.clone().map_or(Ok(()), Err)?;
            self.open(&located, |kbo| kbo).await?
        } else {
            self.open(&located, Kbo::store_alone).await?
        };
        cluster.branch(backup, how, |_| {}).await
    }

    /// The same cluster for everything else: plans, single topics, rehearsals, the list of backups.
    ///
    /// # Errors
    /// Fails as [`Kbo::open`] does.
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        self.open(&locate(&self.choice).await?, |kbo| kbo).await
    }

    async fn open(&self, located: &Located, change: impl FnOnce(Kbo) -> Kbo) -> Result<Cluster, Error> {
        let cluster = change((self.options)(Kbo::new(located.config.clone()))).open().await?;
        if let Some(text) = &located.warning {
            cluster.tell(Event::Warning(text.clone()));
        }
        located.await_start(&cluster).await;
        Ok(cluster)
    }

    async fn backup(&self, change: impl FnOnce(Kbo) -> Kbo) -> Result<Report, Error> {
        let located = Box::pin(locate(&self.choice)).await?;
        let job = Job::new(RunKind::Cluster, &located.file);
        let only = |kbo| change(kbo).configure(|config| config.settings.only_backs_up = true);
        let opened = match located.absent.clone().or(located.fleeting_store().await) {
            Some(error) => Err(error),
            None => self.open(&located, only).await,
        };
        let (ended, hooks) = match opened {
            Ok(cluster) => Box::pin(cluster.back_up(job)).await,
            // It is a failed backup all the same, of which the hooks and the metrics must learn.
            Err(error) => {
                let store = (self.options)(Kbo::new(located.config)).store_alone().open().await?;
                let hooks = store.hooks(job).after_run(Err(&error)).await;
                (Err(error), hooks)
            }
        };
        result(ended, hooks, Outcome::is_done)
    }

    async fn go_back(&self, backup: &str, is_reset: bool) -> Result<Report, Error> {
        let located = locate(&self.choice).await?;
        located.absent.clone().map_or(Ok(()), Err)?;
        let cluster = self.open(&located, |kbo| kbo).await?;
        let wanted = match is_reset {
            true => Wanted::Datasets(&[Dataset::Data]),
            false => Wanted::Whole,
        };
        let restore = Restore::of(cluster.find(backup, wanted).await?).reset(is_reset);
        let (ended, mut hooks) = cluster
            .restore_with(&restore, &located.file, None, Session::run)
            .await?;
        // A restore may have found the backup damaged.
        if cluster.config().metrics_textfile.is_some() {
            hooks
                .warnings
                .extend(cluster.write_metrics().await.err().map(|error| error.message));
        }
        result(ended, hooks, |outcome| {
            outcome == Outcome::Done || !is_reset && outcome.is_done()
        })
    }
}

impl fmt::Debug for Kafka {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Kafka").field(&self.choice).finish()
    }
}

/// The program may change its working directory between two calls.
fn real(path: &Path) -> Result<PathBuf, Error> {
    path.canonicalize()
        .or_usage(|| format!("cannot read {}", path.display()))
}

/// The warnings of hooks and metrics go into the report, or else behind the message of the error.
fn result(
    ended: Result<Report, Error>,
    hooks: HookReport,
    is_success: impl Fn(Outcome) -> bool,
) -> Result<Report, Error> {
    let mut ended = ended.and_then(|report| succeeded(report, is_success));
    match &mut ended {
        Ok(report) => report.warnings.extend(hooks.warnings),
        Err(error) => error
            .message
            .extend(hooks.warnings.iter().flat_map(|text| ["; ", text])),
    }
    ended
}

/// Makes an error of a report with another outcome. Its source is the first refusal or failure.
pub(crate) fn succeeded(report: Report, is_success: impl Fn(Outcome) -> bool) -> Result<Report, Error> {
    if is_success(report.outcome) {
        return Ok(report);
    }
    let refusals = report.findings.into_iter();
    let refusals: Vec<_> = refusals.filter(|one| one.severity == Severity::Refusal).collect();
    let mut error = Error::new(report.outcome, report.verdict);
    Err(match (refusals.first(), report.failures.into_iter().next()) {
        (Some(first), _) => {
            let reasons = Vec::from_iter(refusals.iter().map(ToString::to_string));
            error.message = format!("{}: {}", error.message, some_of(&reasons));
            error.caused_by(first.clone())
        }
        (None, Some(failure)) => error.caused_by(failure),
        (None, None) => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_can_be_a_task_of_its_own() {
        fn is_send(_: impl Send) {}
        let _ = |kafka: Kafka| {
            is_send((
                Kafka::from_file("f"),
                Kafka::from_compose("."),
                Kafka::from_container("c"),
            ));
            is_send((kafka.back_up(), kafka.back_up_cold(), kafka.back_up_instant()));
            is_send((
                kafka.back_up_as("n"),
                kafka.restore("n"),
                kafka.reset("n"),
                kafka.branch("n"),
                kafka.cluster(),
            ));
        };
    }
}
