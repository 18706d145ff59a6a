//! `kbo format`

use kbo::cli::containers::{formatting, new_cluster_id};
use kbo::cli::types::{Formatting, Quorum};
use kbo::types::ClusterId;
use kbo::{Plan, Session};

use super::{Context, Ended, Error, Outcome, conduct, locking};
use crate::args::FormatArgs;
use crate::output;

pub(super) async fn run(context: &Context, args: &FormatArgs) -> Ended {
    let (mut cluster_id, is_new) = cluster_id(context, args)?;
    let quorum = match (&args.initial_controllers, args.standalone) {
        (Some(given), _) => Quorum::InitialControllers(given.clone()),
        (None, true) => Quorum::Standalone,
        (None, false) => Quorum::AsConfigured,
    };
    let mut request = formatting(context.config(), cluster_id.clone())?
        .only(&context.cluster.node_names(&args.nodes)?)
        .quorum(quorum)
        .delete_data(may_delete_data(context, args)?);
    request.prefers_id_of_containers = is_new;
    if args.dry_run {
        return Ok(conduct::dry_run(context, &context.cluster.plan_format(&request).await?));
    }
    let plan = async |session: &Session| {
        let plan = planned(context, session, request).await?;
        if let Some(format) = plan.steps().formats.values().next() {
            cluster_id = format.cluster_id.clone();
        }
        Ok(plan)
    };
    let report = conduct::run(context, locking("format"), plan).await?;
    let answer = conduct::answer(context, &report);
    if report.outcome == Outcome::Done && is_new && !context.global.quiet {
        output::error_line(&format!(
            "the new cluster id is {cluster_id}; add it to kbo.toml: id = \"{cluster_id}\" under [cluster]"
        ));
    }
    Ok(answer)
}

/// Makes the plan. If existing data are the only reason for a refusal and the operator confirms their deletion, the
/// plan deletes them.
async fn planned(context: &Context, session: &Session, mut request: Formatting) -> Result<Plan, Error> {
    let plan = session.plan_format(&request).await?;
    if !plan.is_refused() || request.delete_data {
        return Ok(plan);
    }
    let Some(shown) = agrees_to_delete(context, session, &request).await? else {
        return Ok(plan);
    };
    request.delete_data = true;
    let plan = session.plan_format(&request).await?;
    if plan.steps().phases != shown.steps().phases && !plan.is_refused() {
        let text = "the nodes changed while kbo waited for the answer, so the plan is outdated; nothing was touched";
        return Err(Error::new(Outcome::Refused, text).hint("run the command again to see the new plan"));
    }
    Ok(plan)
}

/// The cluster id to write, and whether it is newly generated.
fn cluster_id(context: &Context, args: &FormatArgs) -> Result<(ClusterId, bool), Error> {
    let usage = |text: String| Error::new(Outcome::Usage, text);
    let configured = context.config().cluster_id.clone();
    let given = args.cluster_id.as_deref().map(str::parse::<ClusterId>).transpose();
    match (given.map_err(|error| usage(error.to_string()))?, configured) {
        (Some(given), Some(configured)) if given != configured => Err(usage(format!(
            "--cluster-id {given} is not the id in kbo.toml, {configured}"
        ))
        .hint("change or remove `id` under [cluster]")),
        (Some(id), _) | (None, Some(id)) => Ok((id, false)),
        // A single node must not get a cluster id of its own.
        (None, None) if !args.nodes.is_empty() => Err(usage("the cluster id is unknown: kbo.toml has none".to_owned())
            .hint("pass the id of the cluster's other nodes with --cluster-id")),
        (None, None) => Ok((new_cluster_id(), true)),
    }
}

fn may_delete_data(context: &Context, args: &FormatArgs) -> Result<bool, Error> {
    match &args.yes_delete_data {
        None => Ok(false),
        Some(name) if name == context.config().cluster_name.as_str() => Ok(true),
        Some(name) => Err(Error::new(
            Outcome::Usage,
            format!(
                "--yes-delete-data {name}: the name of this cluster is {}",
                context.config().cluster_name
            ),
        )),
    }
}

/// If existing data are the only reason for a refusal, asks for the cluster's name as confirmation. Returns the
/// confirmed plan.
async fn agrees_to_delete(context: &Context, session: &Session, request: &Formatting) -> Result<Option<Plan>, Error> {
    if context.global.json {
        return Ok(None);
    }
    let plan = session.plan_format(&request.clone().delete_data(true)).await?;
    if plan.is_refused() || !output::has_terminal() {
        return Ok(None);
    }
    conduct::show_plan(context, &plan);
    let name = context.config().cluster_name.to_string();
    let question =
        format!("ALL DATA in these log dirs will be deleted. Type the cluster's name ({name}) to continue: ");
    let asking = tokio::task::spawn_blocking(move || output::ask(&question));
    let answer = session.unless_interrupted(asking).await?.unwrap_or(None);
    if answer.as_deref() == Some(name.as_str()) {
        return Ok(Some(plan));
    }
    Err(Error::new(Outcome::Refused, "not confirmed; nothing was touched"))
}
