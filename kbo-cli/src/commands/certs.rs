//! `kbo certs check`, `kbo certs make`, `kbo certs deploy`

use kbo::certs::{CertsEvent, Check, CheckReport, Deploy, DeployReport, Finding, Make};
use kbo::cli::certs::{Facts, RestartKind, Severity};

use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::args::{CertsAction, CertsCheckArgs, CertsDeployArgs, CertsMakeArgs, RestartAfter};
use crate::output;

pub(super) async fn run(context: &Context, action: &CertsAction) -> Ended {
    match action {
        CertsAction::Check(args) => check(context, args).await,
        CertsAction::Make(args) => make(context, args).await,
        CertsAction::Deploy(args) => deploy(context, args).await,
    }
}

async fn check(context: &Context, args: &CertsCheckArgs) -> Ended {
    let mut request = Check::default();
    (request.warn_days, request.offline) = (args.warn_days, args.offline);
    let report = context.cluster.check_certs(&request).await?;
    if !context.global.json {
        show_check(&report);
    }
    Ok(Answer::new(report.outcome, &report).verdict(report.verdict))
}

async fn make(context: &Context, args: &CertsMakeArgs) -> Ended {
    let mut request = Make::default();
    (request.force, request.dry_run) = (args.force, args.dry_run);
    (request.output, request.offline) = (args.output.clone(), args.offline);
    let report = context.cluster.make_certs(&request, watch(context)).await?;
    if !context.global.json {
        report.files.iter().for_each(|path| output::line(path));
    }
    let answer = Answer::new(Outcome::Done, &report).with("dry_run", &args.dry_run);
    Ok(answer.verdict(report.verdict))
}

async fn deploy(context: &Context, args: &CertsDeployArgs) -> Ended {
    let mut request = Deploy::default();
    (request.force, request.dry_run) = (args.force, args.dry_run);
    (request.nodes, request.rollback) = (args.nodes.clone(), args.rollback);
    request.restart = args.restart.map(|restart| match restart {
        RestartAfter::Rolling => RestartKind::Rolling,
        RestartAfter::Cluster => RestartKind::Cluster,
        RestartAfter::None => RestartKind::None,
    });
    let report = context.cluster.deploy_certs(&request, watch(context)).await?;
    show_problems(&report);
    for node in report.nodes.iter().filter(|_| !context.global.json) {
        let what = match (&*node.missing.join(", "), &*node.different.join(", ")) {
            ("", "") if args.rollback => format!("previous files: {}", node.previous.join(", ")),
            ("", "") => "unchanged".to_owned(),
            (new, "") => format!("new: {new}"),
            ("", changed) => format!("changed: {changed}"),
            (new, changed) => format!("new: {new}; changed: {changed}"),
        };
        output::line(&format!("{}: {what}", node.node));
    }
    let answer = Answer::new(report.outcome, &report).with("dry_run", &args.dry_run);
    Ok(answer.warnings(report.warnings).verdict(report.verdict))
}

/// Prints the events.
pub(super) fn watch(context: &Context) -> impl Fn(CertsEvent<'_>) + Sync {
    |event| match event {
        CertsEvent::Findings(findings) => show_findings(findings, output::error_line),
        CertsEvent::Preflight(finding) => output::error_line(&output::finding(finding)),
        CertsEvent::Restart(report) => super::conduct::end_run(context, &report.warnings, &report.attention),
        CertsEvent::Deployed(report) => show_problems(report),
        _ => {}
    }
}

fn show_problems(report: &DeployReport) {
    show_findings(&report.findings, output::error_line);
    for failure in &report.failures {
        output::error_line(&format!("failed: {failure}"));
    }
    output::warnings(&report.warnings);
}

/// Prints findings with their remedies.
fn show_findings(findings: &[Finding], line: fn(&str)) {
    for finding in findings {
        let weight = match finding.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        match &finding.remedy {
            Some(remedy) => line(&format!("{weight}: {} ({remedy})", finding.text)),
            None => line(&format!("{weight}: {}", finding.text)),
        }
    }
}

fn show_check(report: &CheckReport) {
    let (set, facts) = (&report.set, &report.set.certificate);
    let mut names = facts.dns_names.clone();
    names.extend(facts.addresses.iter().map(ToString::to_string));
    let key = set.key.as_ref().map_or("none".to_owned(), ToString::to_string);
    let subjects = |facts: &[Facts]| match facts {
        [] => "none".to_owned(),
        facts => Vec::from_iter(facts.iter().map(|one| one.subject.as_str())).join(", then "),
    };
    let left = match set.days_left {
        ..0 => "expired".to_owned(),
        days => format!("{} left", kbo::cli::text::counted(days, "day")),
    };
    let until = format!("{} ({left})", facts.not_after);
    let rows = [
        ("certificate", facts.subject.clone()),
        ("names", names.join(", ")),
        ("serial", facts.serial.clone()),
        ("valid from", facts.not_before.to_string()),
        ("valid until", until),
        ("private key", key),
        ("intermediates", subjects(&set.intermediates)),
        ("trusted", subjects(&set.anchors)),
    ];
    output::table(&rows.map(|(name, value)| vec![name.to_owned(), value]), &[]);
    for node in &report.nodes {
        let hosts = node.hosts.join(", ");
        output::line(&format!("{}: {}", node.node, node.note.as_ref().unwrap_or(&hosts)));
    }
    for one in &report.listeners {
        if let (Some(serial), Some(end)) = (&one.serial, one.not_after) {
            let (node, listener) = (&one.node, &one.listener);
            output::line(&format!("{node}: {listener} shows {serial}, valid until {end}"));
        }
    }
    show_findings(&set.findings, output::message);
}
