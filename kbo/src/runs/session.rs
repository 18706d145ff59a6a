//! Sessions: each holds a lock and permits the changes that the lock covers.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_core::ids::{BackupId, ClusterId, NodeName};
use kbo_core::orchestrator::{Rotation, RotationRequest};
use kbo_core::ports::node::NodeError;
use kbo_core::ports::store::{Pin, StoreError, StoreLock};
use kbo_core::restore::replaced::Kept;
use kbo_core::run::cancel::Urgency;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report, chain};
use kbo_core::text::quoted;

use super::plan::Plan;
use super::recovery::Recovery;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::event::Event;

/// Options for locking a cluster.
///
/// ```no_run
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// use std::time::Duration;
///
/// let session = cluster.lock_as(kbo::Locking::new("nightly backup").wait(Duration::from_secs(600))).await?;
/// # drop(session); Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Locking {
    purpose: String,
    wait: Duration,
    beside_archives: bool,
    accepts: Accepts,
}

/// The state in which a session may begin, after dead runs have been undone as far as possible.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Accepts {
    /// The cluster is as the dead runs found it.
    #[default]
    Whole,
    /// Nothing is left to undo, but nodes that need a person may be down. Use it to start them, for example.
    NodesDown,
    /// Something may be left to undo, unless it is half of a restore. Use it for a restore, which replaces the data
    /// anyway. If a disk was lost while a backup had the cluster stopped, a restore is the only way forward.
    Unfinished,
}

impl Locking {
    /// The purpose is shown to other runs that find the lock taken, such as `nightly backup`.
    pub fn new(purpose: impl Into<String>) -> Self {
        Self {
            purpose: purpose.into(),
            wait: Duration::ZERO,
            beside_archives: false,
            accepts: Accepts::default(),
        }
    }

    /// Waits up to `limit` for another run to release the lock.
    #[must_use]
    pub fn wait(mut self, limit: Duration) -> Self {
        self.wait = limit;
        self
    }

    /// Takes a lock that is available while another run only makes archives. It permits backups of configuration
    /// alone.
    #[must_use]
    pub(crate) fn beside_archives(mut self) -> Self {
        self.beside_archives = true;
        self
    }

    /// Sets the state in which the session may begin.
    #[must_use]
    pub fn accepts(mut self, accepts: Accepts) -> Self {
        self.accepts = accepts;
        self
    }
}

/// A cluster that is locked for one run, with all dead runs undone. This is the only way to run a plan.
///
/// It offers all methods of [`Cluster`]. Dropping it releases the lock.
///
/// Without a session a plan cannot be run:
///
/// ```compile_fail
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// let plan = cluster.plan_backup(kbo::BackupKind::Cluster).await?;
/// cluster.run(plan).await;
/// # Ok(()) }
/// ```
pub struct Session {
    cluster: Cluster,
    lock: Box<dyn StoreLock>,
    beside_archives: bool,
}

impl Deref for Session {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Session {
    /// Executes the plan and releases the lock. It returns when the cluster is running as before, or with a report of
    /// what is not. If the run has deleted backups from a repository, it then frees their space, without the lock.
    ///
    /// ```no_run
    /// # async fn example(session: kbo::Session) -> Result<(), kbo::Error> {
    /// let plan = session.plan_backup(kbo::BackupKind::Cluster).await?;
    /// let report = session.run(plan).await;
    /// println!("{}", report.verdict);
    /// # Ok(()) }
    /// ```
    pub async fn run(self, mut plan: Plan) -> Report {
        if !plan.is_of(&self.cluster) {
            plan.refuse("the plan was made for another `Cluster` than that of this session");
        }
        if self.beside_archives && plan.steps().operation != Operation::HotBackup {
            plan.refuse("only configuration backups are allowed while another run is archiving");
        }
        let marks = self.mark_companions(&mut plan);
        let (falls_back, requires_proof) = (plan.falls_back, plan.requires_proof);
        let (adopts, finishes_copy) = (plan.adopts.take(), plan.finishes_copy);
        let mut report = Box::pin(self.execute(plan, &*self.lock)).await;
        if falls_back {
            report = Box::pin(self.fall_back(report, &*self.lock)).await;
        }
        report.warnings.extend(self.0.node_monitor.take_warnings());
        Box::pin(marks.clear(&self, &report)).await;
        if let Some(id) = report.id.as_ref().filter(|_| report.operation.makes_backup())
            && let Some(added) = self.stores().added(id).await
        {
            report.takes(added);
        }
        if let Some(name) = self.0.backup_name.clone().filter(|_| report.operation.makes_backup()) {
            self.give_name(name, &mut report).await;
        }
        if requires_proof {
            super::reset::attend_unless_proven(&mut report);
        }
        report.requests = self.stores().requests().await;
        if let Some(id) = adopts.filter(|_| report.outcome.is_done()) {
            self.go_by(&id).await;
        }
        if finishes_copy
            && report.outcome.is_done()
            && let Err(error) = self.note_unfinished_copy(None).await
        {
            report
                .warnings
                .push(format!("the store still calls this clone unfinished: {error}"));
        }
        let cluster = self.cluster.clone();
        self.release().await;
        report.warnings.extend(cluster.tidy().await);
        report
    }

    /// Removes data that a restore has replaced and the nodes still keep. Returns the nodes that failed.
    #[doc(hidden)]
    pub async fn discard(&self, kept: &Kept) -> Vec<(NodeName, NodeError)> {
        self.0.orchestrator.discard(kept).await
    }

    /// Releases the lock, and returns once others can take it.
    pub async fn release(self) {
        release(self.lock).await;
    }

    /// Releases the lock if planning has failed.
    pub(crate) async fn with_plan(self, planned: Result<Plan, Error>) -> Result<(Self, Plan), Error> {
        match planned {
            Ok(plan) => Ok((self, plan)),
            Err(error) => {
                self.release().await;
                Err(error)
            }
        }
    }

    /// After a restore that changed the cluster id of the nodes, the store uses the new id.
    async fn go_by(&self, id: &ClusterId) {
        let (control, name) = (&self.0.orchestrator.control, self.name());
        let adopted = match control.adopted_id(name).await {
            Ok(Some(known)) if known == *id => return,
            _ => control.adopt(name, id).await,
        };
        match adopted {
            Ok(()) => tracing::warn!("the nodes now have the cluster id {id}, and the store uses it"),
            Err(error) => tracing::warn!(
                "run `kbo adopt {}` before the next backup: {}",
                quoted(id.as_str()),
                chain(&error)
            ),
        }
    }
}

async fn release(lock: Box<dyn StoreLock>) {
    if let Err(error) = lock.release().await {
        tracing::warn!("the lock cannot be released: {}", chain(&error));
    }
}

/// A cluster that is locked for changes to its backups, not to its nodes. Dead runs are not undone.
///
/// Dropping it releases the lock.
pub(crate) struct StoreSession {
    cluster: Cluster,
    pub(crate) lock: Box<dyn StoreLock>,
}

impl Deref for StoreSession {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl StoreSession {
    /// Pins a backup, or changes the reason or the name of its pin. Returns whether it is newly pinned. Another backup that has
    /// this name loses it, and is unpinned unless its pin has a reason.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if the store cannot be written.
    pub(crate) async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, Error> {
        self.set_pin(id, pin.clone()).await
    }

    /// Removes a backup's pin, and with it its name. Returns whether it was pinned.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if the store cannot be written.
    pub(crate) async fn unpin(&self, id: &BackupId) -> Result<bool, Error> {
        self.remove_pin(id).await
    }

    /// Deletes expired backups. It first completes interrupted deletions, whose ids are the second value. The space of
    /// backups in a repository is freed by [`release`](Self::release).
    ///
    /// # Errors
    /// Fails if the store cannot be read. Backups that cannot be deleted are part of the result.
    pub(crate) async fn rotate(&self, request: &RotationRequest) -> Result<(Rotation, Vec<BackupId>), Error> {
        let orchestrator = &self.0.orchestrator;
        let swept = orchestrator.store.sweep().await?;
        let rotation = orchestrator
            .rotate(&self.0.config.selected_retention(), request)
            .await?;
        Ok((rotation, swept))
    }

    /// Makes the store use this cluster id from now on, and accepts the reformats so far. Backups with other ids stay as they are.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub(crate) async fn adopt(&self, id: &ClusterId) -> Result<(), Error> {
        Ok(self.0.orchestrator.adopt(id).await?)
    }

    /// Releases the lock. If backups were deleted from a repository, it then frees their space. Others can take the lock
    /// meanwhile.
    pub(crate) async fn release(self) {
        self.finish().await;
    }

    /// Like [`release`](Self::release). Returns a warning if the space could not be freed.
    pub(crate) async fn finish(self) -> Option<String> {
        release(self.lock).await;
        self.cluster.tidy().await
    }
}

impl Cluster {
    /// Frees the space of deleted backups in the repository. This may take long, and an interrupt ends it: the next prune
    /// does the rest. Returns a warning if it fails.
    async fn tidy(&self) -> Option<String> {
        let tidied = self.unless_interrupted(self.stores().tidy()).await;
        if tidied.is_err() {
            tracing::info!("interrupted; `kbo repository prune` frees the space of the deleted backups");
        }
        let warning = tidied.ok()??;
        tracing::warn!("{warning}");
        Some(warning)
    }

    /// Locks the cluster for one run. Dead runs are undone first.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), kbo::Error> {
    /// let session = kbo::Kbo::from_file("kbo.toml")?.open().await?.lock("backup").await?;
    /// # drop(session); Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if another run holds the lock ([`Outcome::Locked`]), or if a dead run cannot be undone and a node needs
    /// a person ([`Outcome::NeedsPerson`]).
    pub async fn lock(&self, purpose: &str) -> Result<Session, Error> {
        self.lock_as(Locking::new(purpose)).await
    }

    /// Like [`Self::lock`], with options.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let patient = kbo::Locking::new("backup").wait(std::time::Duration::from_secs(600));
    /// let session = cluster.lock_as(patient).await?;
    /// session.release().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`Self::lock`].
    pub async fn lock_as(&self, how: Locking) -> Result<Session, Error> {
        self.reaches_nodes()?;
        let lock = self.taken(&how).await?;
        if let Some(dead) = lock.took_over() {
            tracing::warn!(
                "took over the lock of {} (pid {} on {}), which died",
                dead.purpose,
                dead.pid,
                dead.host
            );
        }
        match self.undo_the_dead(how.accepts).await {
            Ok(()) => Ok(Session {
                cluster: self.clone(),
                lock,
                beside_archives: how.beside_archives,
            }),
            Err(error) => {
                release(lock).await;
                Err(error)
            }
        }
    }

    /// Locks the store for changes to backups. No node is contacted.
    ///
    /// # Errors
    /// Fails if another run holds the lock.
    pub(crate) async fn lock_store(&self, purpose: &str) -> Result<StoreSession, Error> {
        let lock = self.0.orchestrator.control.lock(self.name(), purpose).await?;
        Ok(StoreSession {
            cluster: self.clone(),
            lock,
        })
    }

    /// Undoes dead runs, and removes leftover work folders from the nodes.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// println!("{}", cluster.recover().await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if another run holds the lock, or if the store cannot be read. The result of the recovery is in its
    /// outcome.
    pub async fn recover(&self) -> Result<Recovery, Error> {
        self.reaches_nodes()?;
        let lock = self.0.orchestrator.control.lock(self.name(), "recover").await?;
        let recovered = self.0.orchestrator.recover().await;
        release(lock).await;
        Ok(Recovery::new(recovered?))
    }

    async fn taken(&self, how: &Locking) -> Result<Box<dyn StoreLock>, Error> {
        const BETWEEN: Duration = Duration::from_secs(1);
        let (control, name) = (&self.0.orchestrator.control, self.name());
        let begun = Instant::now();
        let mut is_told = false;
        loop {
            let taken = match how.beside_archives {
                false => control.lock(name, &how.purpose).await,
                true => control.lock_beside(name, &how.purpose).await,
            };
            match taken {
                Err(error @ (StoreError::Locked { .. } | StoreError::Waits { .. })) if begun.elapsed() < how.wait => {
                    if !is_told {
                        self.tell(Event::Waiting {
                            limit: how.wait,
                            why: error.into(),
                        });
                    }
                    is_told = true;
                    let rest = how.wait.saturating_sub(begun.elapsed());
                    self.unless_interrupted(tokio::time::sleep(BETWEEN.min(rest))).await?;
                }
                taken => return Ok(taken?),
            }
        }
    }

    async fn undo_the_dead(&self, accepts: Accepts) -> Result<(), Error> {
        let orchestrator = &self.0.orchestrator;
        if !orchestrator.needs_recovery().await? {
            let left = tokio::select! {
                left = orchestrator.settle() => left,
                () = orchestrator.cancel.reached(Urgency::Gentle) => {
                    let text = "interrupted while the nodes were undoing dead runs; nothing else was changed";
                    let hint = "the next run, or `kbo recover`, undoes the rest";
                    return Err(Error::new(Outcome::Interrupted, text).hint(hint));
                }
            };
            let needs_recovery = left.iter().any(|(_, left)| left.needs_recovery());
            for (node, left) in left {
                self.tell(Event::Settled { node, left });
            }
            if !needs_recovery {
                return Ok(());
            }
        }
        self.tell(Event::Recovering);
        let recovery = Arc::new(Recovery::new(orchestrator.recover().await?));
        self.tell(Event::Recovered(Arc::clone(&recovery)));
        if recovery.outcome.is_done() {
            return Ok(());
        }
        if recovery.details.cut_short.is_some() {
            return Err(Error::new(recovery.outcome, recovery.verdict.clone()));
        }
        let is_on_trial = recovery.details.undone.iter().any(|(_, left)| left.needs_recovery());
        // A run that has ended is not undone any further. A person has to deal with nodes that are still down, and
        // needs a session for that.
        if recovery.outcome == Outcome::NeedsPerson && !is_on_trial && !orchestrator.needs_recovery().await? {
            return match accepts {
                Accepts::Whole => Err(Error::new(recovery.outcome, recovery.verdict.clone())
                    .hint("`kbo status` lists the nodes that are down; `kbo start` starts them")),
                Accepts::NodesDown | Accepts::Unfinished => Ok(()),
            };
        }
        if accepts == Accepts::Unfinished && !is_on_trial && !orchestrator.is_half_restored().await? {
            self.tell(Event::NotRecovered);
            return Ok(());
        }
        let later = recovery
            .details
            .refused
            .iter()
            .find(|refused| refused.kept_as.is_none());
        Err(match later {
            Some(refused) => Error::new(recovery.outcome, refused.to_string()),
            None => Error::new(recovery.outcome, "the dead run could not be undone")
                .hint("run `kbo status`, then `kbo recover`"),
        })
    }
}

#[cfg(test)]
mod tests;
