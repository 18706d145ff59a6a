//! `kbo start`, `kbo stop`, `kbo restart`, `kbo remove`

use kbo::{Cluster, Plan, Power, Session};

use super::{Context, Ended, Error, conduct, locking};
use crate::args::{PowerArgs, RestartArgs};

pub(super) async fn start(context: &Context, args: &PowerArgs) -> Ended {
    run(context, "start", Power::start(), args).await
}

pub(super) async fn stop(context: &Context, args: &PowerArgs) -> Ended {
    run(context, "stop", Power::stop(), args).await
}

pub(super) async fn restart(context: &Context, args: &RestartArgs) -> Ended {
    match args.rolling {
        true => {
            context.cluster.node_names(&args.power.nodes)?;
            run(context, "rolling restart", Power::rolling_restart(), &args.power).await
        }
        false => run(context, "restart", Power::restart(), &args.power).await,
    }
}

async fn run(context: &Context, purpose: &str, power: Power, args: &PowerArgs) -> Ended {
    let power = power
        .only(&context.cluster.member_names(&args.nodes)?)
        .force(args.force);
    let plan = async |cluster: &Cluster| cluster.plan_power(power).await;
    conducted(context, purpose, args.dry_run, plan).await
}

pub(super) async fn remove(context: &Context, args: &PowerArgs) -> Ended {
    let chosen = context.cluster.node_names(&args.nodes)?;
    let plan = async |cluster: &Cluster| cluster.plan_remove(&chosen, args.force).await;
    conducted(context, "remove", args.dry_run, plan).await
}

/// Makes a plan and shows it, or holds the lock, makes a plan and runs it.
pub(super) async fn conducted(
    context: &Context,
    purpose: &str,
    dry_run: bool,
    plan: impl AsyncFnOnce(&Cluster) -> Result<Plan, Error>,
) -> Ended {
    if dry_run {
        return Ok(conduct::dry_run(context, &plan(&context.cluster).await?));
    }
    let plan = async |session: &Session| {
        let cluster: &Cluster = session;
        plan(cluster).await
    };
    let report = conduct::run(context, locking(purpose), plan).await?;
    Ok(conduct::answer(context, &report))
}
