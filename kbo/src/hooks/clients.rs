//! Lets the `before` hooks of a restore of topics stop their clients, which preflight would refuse.

use std::time::{Duration, Instant};

use kbo_core::config::hooks::Moment;

use crate::{Cluster, Error, Event, Plan, Restore};

/// How long Kafka may still count a client that was killed: 45 s for a group's member, 60 s for a transaction.
const LEAVING: Duration = Duration::from_secs(75);
/// Time between two looks.
const PAUSE: Duration = Duration::from_secs(5);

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
///
/// # Errors
/// As for [`Cluster::plan_restore`].
pub async fn plan_after_hooks(cluster: &Cluster, restore: &Restore, plan: &Plan) -> Result<Option<Plan>, Error> {
    if plan.steps().topics.is_none() || !has_hooks(cluster) {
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
