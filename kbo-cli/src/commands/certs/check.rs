//! `kbo certs check`

use kbo_certs::Report;
use kbo_certs::check::{Code, Severity};
use serde::Serialize;

use super::hosts::NodeHosts;
use super::shown::{self, Listening};
use super::{CheckedSet, reasons, seen, show_findings, show_set};
use crate::answer::Answer;
use crate::args::CertsCheckArgs;
use crate::commands::{Context, Ended, Outcome};
use crate::output;

#[derive(Serialize)]
struct CertsCheckOutput<'a> {
    #[serde(flatten)]
    report: &'a Report,
    /// Unlike `days_left`, which concerns the certificate alone, this includes the authorities of its chain.
    days_left_of_chain: i64,
    nodes: &'a [NodeHosts],
    /// The certificates that listeners show now.
    listeners: &'a [Listening],
}

pub(super) async fn run(context: &Context, args: &CertsCheckArgs) -> Ended {
    let CheckedSet {
        hosts,
        mut report,
        expected,
        ..
    } = seen(context, args.warn_days, args.offline).await?;
    let listening = match args.offline {
        true => vec![],
        false => {
            let nodes: Vec<_> = hosts.iter().map(|node| node.node.clone()).collect();
            // Nodes that cannot be queried were already reported when their hosts were determined.
            shown::of_nodes(context, &nodes).await.0
        }
    };
    let fingerprint = report.certificate.fingerprint.clone();
    let shown = listening
        .iter()
        .filter_map(|one| one.finding(&fingerprint, expected.now, expected.warn_days));
    report.findings.extend(shown);
    report
        .findings
        .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    let (outcome, verdict) = judged(&report);
    let data = CertsCheckOutput {
        report: &report,
        days_left_of_chain: report.days_left_of_chain(),
        nodes: &hosts,
        listeners: &listening,
    };
    let answer = Answer::new(outcome, &data).verdict(verdict);
    if context.global.json {
        return Ok(answer);
    }
    show_set(&report);
    for node in &hosts {
        match &node.note {
            Some(note) => output::line(&format!("{}: {note}", node.node)),
            None => output::line(&format!("{}: {}", node.node, node.hosts.join(", "))),
        }
    }
    for one in &listening {
        if let (Some(serial), Some(end)) = (&one.serial, one.not_after) {
            output::line(&format!(
                "{}: {} shows {serial}, valid until {end}",
                one.node, one.listener
            ));
        }
    }
    show_findings(&report.findings, output::line);
    Ok(answer)
}

/// The outcome for monitoring: errors that `make` would refuse, then an approaching expiry. Other warnings do not
/// change it.
fn judged(report: &Report) -> (Outcome, String) {
    if !report.is_good() {
        return (Outcome::Refused, format!("the set cannot be used: {}", reasons(report)));
    }
    let mut soon = report.warnings().filter(|finding| finding.code == Code::ExpiresSoon);
    if let Some(finding) = soon.next() {
        return (Outcome::Failed, format!("renew the set soon: {}", finding.text));
    }
    let days = report.days_left_of_chain();
    match report.worst() {
        Some(Severity::Warning) => (
            Outcome::Done,
            format!("the set is valid for {days} days; see the warnings"),
        ),
        _ => (
            Outcome::Done,
            format!("no problems found: the set is valid for {days} days"),
        ),
    }
}
