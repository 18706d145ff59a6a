//! `kbo run`: creates containers as defined in kbo.toml or as recorded in a backup.

use kbo::cli::containers::{bodies, bodies_in_backup};
use kbo::cli::types::CreateRequest;
use kbo::{Cluster, Wanted};

use super::{Context, Ended, power};
use crate::args::CreateArgs;
use crate::open;

pub(super) async fn run(context: &Context, args: &CreateArgs) -> Ended {
    let chosen = context.cluster.node_names(&args.nodes)?;
    let request = |bodies| {
        let request = CreateRequest::new(bodies).only(&chosen).recreate(args.recreate);
        request.start(!args.no_start).force(args.force)
    };
    let Some(backup) = &args.from else {
        let request = request(bodies(context.config())?);
        let plan = async |cluster: &Cluster| cluster.plan_create(&request).await;
        return power::conducted(context, "run", args.dry_run, plan).await;
    };
    let id = context.catalog().find(backup, Wanted::Containers(&chosen)).await?.id;
    let bodies = bodies_in_backup(context.config(), &context.catalog().manifest(&id).await?, &chosen)?;
    // Only now is it known how missing containers are defined, so the nodes can be opened.
    let cancel = context.cluster.cancel().clone();
    let kbo = open::kbo(context.config().clone(), &context.global, &context.progress, cancel);
    let context = Context {
        cluster: kbo.containers(bodies.clone()).open().await?,
        file: context.file.clone(),
        global: context.global.clone(),
        progress: context.progress.clone(),
    };
    let request = request(bodies);
    let plan = async |cluster: &Cluster| cluster.plan_create(&request).await;
    power::conducted(&context, &format!("run from {backup}"), args.dry_run, plan).await
}
