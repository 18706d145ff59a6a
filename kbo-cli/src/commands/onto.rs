//! `kbo restore --onto`

use std::path::Path;

use kbo::certs::{Deploy, Make, RestartKind};
use kbo::onto::{Onto, OntoPlan};
use kbo::types::{Hold, Severity};
use kbo::{Cluster, Report, Wanted};
use serde_json::json;

use super::{Context, Ended, Error, Outcome, certs, restore};
use crate::answer::Answer;
use crate::args::RestoreArgs;
use crate::paint::Tone;
use crate::{open, output};

pub(super) async fn run(context: &Context, args: &RestoreArgs, file: &Path) -> Ended {
    let onto = Onto::from_file(file)?
        .new_cluster_id(args.new_cluster_id)
        .other_cluster(args.other_cluster)
        .let_expire(args.let_expire);
    let mut config = onto.config().clone();
    config.settings.overlap.nodes = args.order.parallel.unwrap_or(config.settings.overlap.nodes);
    config.settings.reads_all = args.full;
    let (name, has_certificates) = (config.cluster_name.clone(), config.certs.dir.is_some());
    let kbo = open::kbo(
        config,
        &context.global,
        &context.progress,
        context.cluster.cancel().clone(),
    );
    let backup = restore::chosen(context, args, Wanted::Whole).await?;
    let id = backup.id.clone();
    if args.yes && args.at.is_some() {
        backup.lines().iter().for_each(|line| output::error_line(line));
    }
    if has_certificates {
        // A set that cannot be used is refused before anything is created.
        let copy = kbo.clone().store_alone().open().await?;
        let of_file =
            |error: Error| Error::new(error.outcome, format!("{}: {error}", file.display())).maybe_hint(error.hint);
        copy.try_certs().await.map_err(of_file)?;
    }
    let plan = context.cluster.plan_onto(backup, &onto, kbo).await?;
    if args.dry_run {
        return Ok(dry_run(context, &plan).about(Some(&id)));
    }
    agreed(context, args, &plan).await?;

    let shown = json!({ "plan": &plan, "findings": plan.findings() });
    let cluster_id = plan
        .cluster_id()
        .map(|id| format!(", with the cluster id {id}"))
        .unwrap_or_default();
    let making = async {
        let restored = plan.restore().await?;
        if has_certificates {
            certificates(context, restored.cluster()).await.map_err(|error| {
                let text = format!("the copy is restored, but was not started without its certificates: {error}");
                Error::new(Outcome::Failed, text).maybe_hint(error.hint)
            })?;
        }
        restored.start().await
    };
    let reports = making.await;
    context.progress.closes();
    let verdict = format!("{name} runs as a copy of backup {id}{cluster_id}");
    Ok(answer(context, &shown, &reports?, verdict).about(Some(&id)))
}

fn dry_run(context: &Context, plan: &OntoPlan) -> Answer {
    if !context.global.json {
        output::line(&plan.to_string());
    }
    let (outcome, verdict) = match plan.is_refused() {
        true => (Outcome::Refused, "preflight would refuse this; nothing was touched"),
        false => (Outcome::Done, "dry run; nothing was touched"),
    };
    Answer::new(outcome, &json!({ "plan": plan, "findings": plan.findings() })).verdict(verdict)
}

/// Asks for confirmation, unless there is nothing to ask.
async fn agreed(context: &Context, args: &RestoreArgs, plan: &OntoPlan) -> Result<(), Error> {
    if args.yes || plan.is_refused() {
        let findings = plan
            .findings()
            .iter()
            .filter(|finding| finding.severity > Severity::Note);
        findings.for_each(|finding| output::error_line(&finding.weighed()));
        return Ok(());
    }
    let what = "a restore replaces what is on the copy's nodes";
    if context.global.json {
        return Err(Error::new(Outcome::Usage, format!("{what}; --json requires --yes")));
    }
    output::line(&plan.to_string());
    let asking = tokio::task::spawn_blocking(|| output::confirm("Replace what is on these nodes with the copy?"));
    match context.cluster.unless_interrupted(asking).await?.unwrap_or(None) {
        Some(true) => Ok(()),
        Some(false) => Err(Error::new(Outcome::Refused, "not confirmed; nothing was touched")),
        None => Err(
            Error::new(Outcome::Usage, format!("{what}, and there is no terminal to ask on"))
                .hint("--yes restores without asking; --dry-run shows the plan"),
        ),
    }
}

/// Makes and deploys the copy's stores. It prints nothing but findings and failures.
async fn certificates(context: &Context, copy: &Cluster) -> Result<(), Error> {
    context.progress.closes();
    copy.make_certs(&Make::default(), certs::watch(context)).await?;
    let mut deploy = Deploy::default();
    deploy.restart = Some(RestartKind::None);
    let report = copy.deploy_certs(&deploy, certs::watch(context)).await?;
    certs::show_problems(&report);
    if !report.outcome.is_done() {
        return Err(Error::new(report.outcome, report.verdict));
    }
    Ok(())
}

fn answer(context: &Context, shown: &serde_json::Value, reports: &[Report], verdict: String) -> Answer {
    let warnings: Vec<String> = reports.iter().flat_map(|report| report.warnings.clone()).collect();
    let attention: Vec<&String> = reports.iter().flat_map(|report| &report.attention).collect();
    let holds: Vec<Hold> = reports.iter().flat_map(|report| report.holds.clone()).collect();
    let served = reports.iter().rev().find_map(|report| report.served.as_ref());
    let verdict = served.map_or(verdict.clone(), |served| served.verdict(&verdict, &holds));
    // They were already printed during the runs, except with -q.
    if context.global.quiet {
        let told = warnings.iter().chain(attention.iter().copied());
        told.for_each(|warning| output::error_line(&format!("warning: {warning}")));
    }
    let (outcome, tone, verdict) = match attention.first() {
        None => (Outcome::Done, Tone::Good, verdict),
        Some(what) => (
            Outcome::Attention,
            Tone::Warning,
            format!("{verdict}; needs attention: {what}"),
        ),
    };
    tracing::info!(?outcome, "{verdict}");
    let answer = Answer::new(outcome, shown).with("runs", &reports);
    answer.warnings(warnings).toned_verdict(tone, verdict)
}
