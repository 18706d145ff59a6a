//! A restore with its confirmation and its hooks. `before` hooks may stop the clients of topics, which preflight would refuse.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use kbo_core::inventory::Dataset;
use kbo_core::plan::PlannedTopics;

use super::{HookReport, Job, Moment, RunKind};
use crate::{Accepts, Cluster, Error, Event, Locking, Plan, Report, Restore, Session};

/// How long Kafka may still count a client that was killed: 45 s for a group's member, 60 s for a transaction.
const LEAVING: Duration = Duration::from_secs(75);
/// Time between two looks.
const PAUSE: Duration = Duration::from_secs(5);

/// Asks whether a plan may run. An error ends the restore before it has touched anything.
pub type Confirm<'a> = &'a (dyn Fn(&Plan) -> BoxFuture<'a, Result<(), Error>> + Sync);

impl Cluster {
    /// Locks the cluster and restores, with the hooks and the record. `config` is [`Job::config`], and `run` is or calls [`Session::run`].
    /// `confirm` is asked again whenever the plan has changed. The result is as for [`Self::back_up`].
    ///
    /// # Errors
    /// Fails only if the first confirmation does. That is no failed run, so no hook is told of it.
    pub async fn restore_with<F: Future<Output = Report>>(
        &self,
        restore: &Restore,
        config: &Path,
        confirm: Option<Confirm<'_>>,
        run: impl FnOnce(Session, Plan) -> F,
    ) -> Result<(Result<Report, Error>, HookReport), Error> {
        let (kind, accepts) = match (&restore.topics, &restore.datasets[..]) {
            (Some(_), _) => (RunKind::Data, Accepts::Whole),
            (None, [Dataset::Data]) => (RunKind::Data, Accepts::Unfinished),
            (None, [Dataset::Config]) => (RunKind::Config, Accepts::Unfinished),
            (None, _) => (RunKind::Cluster, Accepts::Unfinished),
        };
        let how = Locking::new(format!("restore {}", restore.backup.id))
            .accepts(accepts)
            .wait(restore.wait);
        let mut job = Job::new(kind, config);
        job.restores = Some(restore.backup.id.clone());
        let (mut hooks, mut is_declined) = (self.hooks(job), false);
        let planning = async {
            let mut plan = plan_before_hooks(self, restore).await?;
            if let Some(confirm) = confirm.filter(|_| !plan.is_refused()) {
                confirm(&plan).await.inspect_err(|_| is_declined = true)?;
                plan = self.refresh_plan(restore, plan, confirm).await?;
            }
            if plan.is_refused() {
                return Ok(plan);
            }
            self.tell(Event::BeforeHooks);
            hooks.before().await?;
            match (plan_after_hooks(self, restore, &plan).await?, confirm) {
                (Some(new), Some(confirm)) if new.steps().phases != plan.steps().phases && !new.is_refused() => {
                    confirm(&new).await?;
                    self.refresh_plan(restore, new, confirm).await
                }
                (new, _) => Ok(new.unwrap_or(plan)),
            }
        };
        let running = async {
            let session = self.lock_as(how).await?;
            let (session, plan) = session.with_plan(planning.await).await?;
            Ok(run(session, plan).await)
        };
        let ended = match Box::pin(running).await {
            Err(error) if is_declined => return Err(error),
            ended => ended,
        };
        let hooks = hooks.after_run(ended.as_ref()).await;
        Ok((ended, hooks))
    }

    /// A confirmation may have taken hours, so the containers and the topics are checked again.
    async fn refresh_plan(&self, restore: &Restore, mut plan: Plan, confirm: Confirm<'_>) -> Result<Plan, Error> {
        let topics = |plan: &Plan| plan.steps().topics.as_ref().map(PlannedTopics::lines);
        loop {
            let moved = self.moved(&plan).await?;
            if moved.is_empty() && topics(&plan).is_none() {
                return Ok(plan);
            }
            for finding in moved {
                self.tell(Event::Replanning(finding.message));
            }
            let new = plan_before_hooks(self, restore).await?;
            if new.is_refused() || (new.steps().phases == plan.steps().phases && topics(&new) == topics(&plan)) {
                return Ok(new);
            }
            confirm(&new).await?;
            plan = new;
        }
    }
}

fn has_hooks(cluster: &Cluster) -> bool {
    !cluster.config().hooks.of(Moment::Before).is_empty()
}

/// The plan of a restore before the hooks have run. If there are hooks, clients do not refuse it yet.
///
/// # Errors
/// As for [`Cluster::plan_restore`].
pub async fn plan_before_hooks(cluster: &Cluster, restore: &Restore) -> Result<Plan, Error> {
    let mut plan = cluster.plan_restore(restore.clone()).await?;
    if has_hooks(cluster) {
        plan.expect_clients_to_stop();
    }
    Ok(plan)
}

/// The plan of a restore after the hooks have run; `None` if `plan` still holds. Clients write and commit until they stop, and an undo needs their last state.
async fn plan_after_hooks(cluster: &Cluster, restore: &Restore, plan: &Plan) -> Result<Option<Plan>, Error> {
    if !has_hooks(cluster) {
        return Ok(None);
    }
    // A client that a hook has stopped may be a companion, which the run then neither stops nor starts.
    let steps = plan.steps();
    if steps.topics.is_none() && (steps.companions.is_empty() || cluster.moved(plan).await?.is_empty()) {
        return Ok(None);
    }
    let (begun, mut is_told) = (Instant::now(), false);
    loop {
        let plan = cluster.plan_restore(restore.clone()).await?;
        if !plan.is_refused_for_clients() || begun.elapsed() > LEAVING {
            return Ok(Some(plan));
        }
        if !std::mem::replace(&mut is_told, true) {
            cluster.tell(Event::AwaitingClients(LEAVING));
        }
        cluster.unless_interrupted(tokio::time::sleep(PAUSE)).await?;
    }
}
