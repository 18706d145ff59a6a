//! Lets the `before` hooks of a restore of topics stop their clients, which preflight would refuse.

use std::time::{Duration, Instant};

use kbo::{Cluster, Plan, Restore};
use kbo_core::config::hooks::Moment;

use super::Error;
use crate::output;

/// How long Kafka may still count a client that was killed: 45 s for a group's member, 60 s for a transaction.
const LEAVING: Duration = Duration::from_secs(75);
/// Time between two looks.
const PAUSE: Duration = Duration::from_secs(5);

fn has_hooks(cluster: &Cluster) -> bool {
    !cluster.config().hooks.of(Moment::Before).is_empty()
}

/// The plan before the hooks have run. If there are hooks, clients do not refuse it yet.
pub(super) async fn plan_before_hooks(cluster: &Cluster, restore: &Restore) -> Result<Plan, Error> {
    let mut plan = cluster.plan_restore(restore.clone()).await?;
    if has_hooks(cluster) {
        plan.expect_clients_to_stop();
    }
    Ok(plan)
}

/// The plan after the hooks have run; `None` if `plan` still holds. Clients write and commit until they stop, and an undo needs their last state.
pub(super) async fn plan_after_hooks(cluster: &Cluster, restore: &Restore, plan: &Plan) -> Result<Option<Plan>, Error> {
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
            let seconds = LEAVING.as_secs();
            output::error_line(&format!(
                "the `before` hooks have run; waiting up to {seconds} s for the topics' clients to leave"
            ));
        }
        cluster.unless_interrupted(tokio::time::sleep(PAUSE)).await?;
    }
}
