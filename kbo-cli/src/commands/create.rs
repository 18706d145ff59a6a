//! `kbo run`: creates containers as defined in kbo.toml or as recorded in a backup.

use std::collections::BTreeMap;

use kbo::containers::{bodies, known_variables};
use kbo::{Cluster, Wanted};
use kbo_core::container::{Body, Captured, captured, compose_up};
use kbo_core::ids::NodeName;
use kbo_core::orchestrator::CreateRequest;
use kbo_core::ports::store::BackupStore;

use super::{Context, Ended, Error, Outcome, power, show};
use crate::args::CreateArgs;
use crate::open;

pub(super) async fn run(context: &Context, args: &CreateArgs) -> Ended {
    let chosen = power::chosen(context, &args.nodes)?;
    let request = |bodies| {
        let request = CreateRequest::new(bodies).only(&chosen).recreate(args.recreate);
        request.start(!args.no_start).force(args.force)
    };
    let Some(backup) = &args.from else {
        let request = request(bodies(context.config())?);
        let plan = async |cluster: &Cluster| cluster.plan_create(&request).await;
        return power::conducted(context, "run", args.dry_run, plan).await;
    };
    let mut bodies = captured_bodies(context, backup, &chosen).await?;
    bodies.retain(|name, _| context.config().cluster.node(name).is_some());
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

/// The container definitions recorded in a backup. Secret values are not in the backup and come from kbo.toml.
async fn captured_bodies(
    context: &Context,
    backup: &str,
    chosen: &[NodeName],
) -> Result<BTreeMap<NodeName, Body>, Error> {
    let id = show::found(context, backup, Wanted::Containers(chosen)).await?.id;
    let manifest = context.cluster.stores().manifest(&id).await?;
    let mut bodies = BTreeMap::new();
    for record in manifest
        .nodes
        .iter()
        .filter(|record| chosen.is_empty() || chosen.contains(&record.name))
    {
        let name = &record.name;
        let known = known_variables(context.config(), name)?;
        let inspected = record
            .container
            .as_ref()
            .and_then(|inspected| captured(inspected, &known));
        let Some(Captured { body, lacking }) = inspected else {
            tracing::warn!("backup {id} has no record of the container of {name}");
            continue;
        };
        let (labels, lacking): (Vec<String>, Vec<String>) =
            lacking.into_iter().partition(|what| what.starts_with("label "));
        for label in labels {
            tracing::warn!("{name}: {label} is left out because its secret value is not in the backup");
        }
        if !lacking.is_empty() {
            let text = format!(
                "{name}: backup {id} has the names but not the secret values of: {}",
                lacking.join(", ")
            );
            let by_compose = compose_up(&body.0).map(|hint| hint + "; or ").unwrap_or_default();
            let by_file = "put the variables into a file, one NAME=VALUE per line, and set it as `environment_file` of this node's container in kbo.toml; if the secret is in the command, define the container in kbo.toml";
            return Err(Error::new(Outcome::Usage, text).hint(by_compose + by_file));
        }
        bodies.insert(name.clone(), body);
    }
    Ok(bodies)
}
