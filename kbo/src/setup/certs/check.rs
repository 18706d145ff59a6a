//! Judges the set, and the certificates that the listeners show.

use std::cmp::Reverse;

use kbo_core::text::agreeing;
use serde::Serialize;

use super::source::{load_and_check, reasons};
use super::{Code, Listener, NodeHosts, SetReport, Severity, listeners};
use crate::{Cluster, Error, Outcome};

/// Options of [`Cluster::check_certs`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Check {
    /// Warns so many days before a certificate expires, instead of `certs.warn_days`.
    pub warn_days: Option<u32>,
    /// Contacts no node, and takes the hosts from kbo.toml.
    pub offline: bool,
}

/// The state of a cluster's certificates.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct CheckReport {
    /// The set in `certs.source`. Its findings include those about the listeners.
    #[serde(flatten)]
    pub set: SetReport,
    /// Unlike `days_left`, which concerns the certificate alone, this includes the authorities of its chain.
    pub days_left_of_chain: i64,
    /// The hosts that the set has to cover.
    pub nodes: Vec<NodeHosts>,
    /// The certificates that listeners show now.
    pub listeners: Vec<Listener>,
    /// `Refused` if a finding is an error, `Failed` if a certificate expires soon.
    #[serde(skip)]
    pub outcome: Outcome,
    /// The result in one sentence.
    pub verdict: String,
}

impl Cluster {
    /// Checks key, chain, host names and expiry of the set in `certs.source`, and compares it with what the listeners show.
    ///
    /// # Errors
    /// Fails if the set cannot be loaded. What is wrong with it is in the report.
    pub async fn check_certs(&self, request: &Check) -> Result<CheckReport, Error> {
        let checked = load_and_check(self, request.warn_days, request.offline).await?;
        let (mut set, nodes, expected) = (checked.report, checked.hosts, checked.expected);
        let mut listeners = vec![];
        if !request.offline {
            let names: Vec<_> = nodes.iter().map(|node| node.node.clone()).collect();
            // Nodes that cannot be queried were already reported when their hosts were determined.
            listeners = listeners::of_nodes(self, &names).await.0;
        }
        let finding = |one: &Listener| one.finding(&set.certificate.fingerprint, expected.now, expected.warn_days);
        set.findings.extend(listeners.iter().filter_map(finding));
        set.findings.sort_by_key(|finding| Reverse(finding.severity));
        let (outcome, verdict) = judge(&set);
        Ok(CheckReport {
            days_left_of_chain: set.days_left_of_chain(),
            set,
            nodes,
            listeners,
            outcome,
            verdict,
        })
    }
}

/// The outcome for monitoring: errors that `make` would refuse, then an approaching expiry. Other warnings do not
/// change it.
fn judge(report: &SetReport) -> (Outcome, String) {
    if !report.is_good() {
        return (Outcome::Refused, format!("the set cannot be used: {}", reasons(report)));
    }
    let mut soon = report.warnings().filter(|finding| finding.code == Code::ExpiresSoon);
    if let Some(finding) = soon.next() {
        return (Outcome::Failed, format!("renew the set soon: {}", finding.text));
    }
    let days = report.days_left_of_chain();
    let unit = agreeing(days.unsigned_abs(), "day");
    let verdict = match report.worst() {
        Some(Severity::Warning) => format!("the set is valid for {days} {unit}; see the warnings"),
        _ => format!("no problems found: the set is valid for {days} {unit}"),
    };
    (Outcome::Done, verdict)
}
