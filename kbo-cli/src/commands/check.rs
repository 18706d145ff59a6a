//! `kbo check`: the preflight of a backup, and what else would fail it.

mod centre;

use std::collections::{BTreeMap, BTreeSet};

use kbo::{BackupKind, Plan};
use kbo_core::config::{Access, Ssh};
use kbo_core::ids::NodeName;
use kbo_core::ports::node::NodeFacts;
use kbo_core::preflight::{Finding, refuses};
use kbo_core::text::human;
use serde::Serialize;

use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::output;

#[derive(Serialize)]
struct Check<'a> {
    findings: &'a [Finding],
    /// Settings in `~/.ssh/config` that affect how a host is reached but that kbo does not support.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    not_followed: &'a BTreeSet<String>,
    nodes: Vec<NodeCheck<'a>>,
    verdict: &'a str,
}

#[derive(Serialize)]
struct NodeCheck<'a> {
    node: &'a str,
    /// `USER@HOST:PORT` with jump hosts, if taken from `~/.ssh/config`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reached_at: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    facts: Option<&'a NodeFacts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

pub(super) async fn run(context: &Context) -> Ended {
    let checked = examine(context).await?;
    Ok(match context.global.json {
        true => Answer::new(checked.outcome, &checked.document()).verdict(checked.verdict()),
        false => checked.shown(context),
    })
}

/// The result of preflight.
pub(super) struct Checked {
    pub(super) outcome: Outcome,
    plan: Plan,
    /// Those of this machine and of the plan, and what keeps schedules from running.
    findings: Vec<Finding>,
    /// Addresses taken from `~/.ssh/config`, by node.
    addresses: BTreeMap<NodeName, String>,
    /// Unsupported lines of `~/.ssh/config`, without duplicates.
    unfollowed: BTreeSet<String>,
}

/// Runs preflight without printing the result.
pub(super) async fn examine(context: &Context) -> Result<Checked, Error> {
    let plan = context.cluster.plan_backup(BackupKind::Cluster).await?;
    let mut findings = centre::findings(context).await?;
    findings.retain(|finding| !plan.findings().contains(finding));
    findings.extend_from_slice(plan.findings());
    context.progress.pauses();
    let outcome = match refuses(&findings) {
        true => Outcome::Refused,
        false => Outcome::Done,
    };
    let obstacles = super::schedule::obstacles::of_cluster(context).into_iter();
    findings.extend(obstacles.map(Finding::warning));
    let mut checked = Checked {
        outcome,
        findings,
        plan,
        addresses: BTreeMap::new(),
        unfollowed: BTreeSet::new(),
    };
    for (name, access) in &context.config().access {
        let Access::Ssh(ssh) = access else { continue };
        let lines = ssh.way().flat_map(|host| host.unfollowed.iter().cloned());
        checked.unfollowed.extend(lines);
        if ssh.way().any(|host| host.is_from_ssh_config) {
            let way: Vec<String> = ssh.way().map(Ssh::address).collect();
            checked.addresses.insert(name.clone(), way.join(" through "));
        }
    }
    Ok(checked)
}

impl Checked {
    fn verdict(&self) -> &'static str {
        match (self.outcome, self.findings.len()) {
            (Outcome::Refused, _) => "a backup would be refused",
            (_, 0) => "no problems found: a backup would run",
            (..) => "a backup would run; see the warnings",
        }
    }

    /// The data for `--json`.
    pub(super) fn document(&self) -> impl Serialize {
        let nodes = self.plan.nodes().iter().map(|(name, facts)| NodeCheck {
            node: name.as_str(),
            reached_at: self.addresses.get(name).map(String::as_str),
            facts: facts.as_ref().ok(),
            error: facts.as_ref().err().map(ToString::to_string),
        });
        Check {
            findings: &self.findings,
            not_followed: &self.unfollowed,
            nodes: nodes.collect(),
            verdict: self.verdict(),
        }
    }

    /// Prints everything but the verdict.
    pub(super) fn shown(&self, context: &Context) -> Answer {
        let head = ["NODE", "ROLE", "ENGINE", "CONTAINER", "FILES", "DATA", "FREE"]
            .map(str::to_owned)
            .to_vec();
        let rows = context.config().cluster.start_order().iter().filter_map(|node| {
            let facts = self.plan.nodes().get(&node.name)?.as_ref().ok()?;
            Some(vec![
                node.name.to_string(),
                node.role.to_string(),
                facts
                    .engine
                    .as_ref()
                    .map_or_else(|_| "-".to_owned(), |engine| engine.version.clone()),
                facts
                    .container
                    .as_ref()
                    .ok()
                    .and_then(|c| c.as_ref())
                    .map_or_else(|| "-".to_owned(), |c| c.state.to_string()),
                facts.dirs.iter().map(|dir| dir.files).sum::<u64>().to_string(),
                human(facts.dirs.iter().map(|dir| dir.bytes).sum()),
                human(facts.dirs.iter().map(|dir| dir.free).min().unwrap_or(0)),
            ])
        });
        output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), &[4, 5, 6]);
        for (node, address) in &self.addresses {
            output::line(&format!("{node} is reached at {address}, according to ~/.ssh/config"));
        }
        for line in &self.unfollowed {
            output::line(&format!(
                "note: kbo does not follow {line}; if the host needs it, set it in kbo.toml (`jump` under [ssh])"
            ));
        }
        let findings = self.findings.iter();
        findings.for_each(|finding| output::line(&finding.weighed()));
        Answer::silent(self.outcome).verdict(self.verdict())
    }
}
