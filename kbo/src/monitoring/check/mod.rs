//! Whether a backup would run: its preflight, and what else would fail it. See [`Cluster::check`].

mod centre;

use std::collections::BTreeSet;

use kbo_core::config::{Access, Ssh};
use kbo_core::ids::NodeName;
pub(crate) use kbo_core::ports::node::NodeFacts;
pub(crate) use kbo_core::preflight::Finding;
use kbo_core::preflight::refuses;
use kbo_core::text::quoted;
use serde::Serialize;

use super::schedule::Schedules;
use crate::{BackupKind, Cluster, Error, Outcome};

/// What [`Cluster::check`] has found.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct CheckReport {
    /// [`Outcome::Refused`] if a backup would be refused, else [`Outcome::Done`].
    #[serde(skip)]
    pub outcome: Outcome,
    /// Those of this machine and of the plan, and what keeps schedules from running.
    pub findings: Vec<Finding>,
    /// Settings in `~/.ssh/config` that affect how a host is reached but that kbo does not support.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub not_followed: BTreeSet<String>,
    /// Sorted by name.
    pub nodes: Vec<NodeCheck>,
    /// Sorted by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<NodeCheck>,
    /// The result in one sentence.
    pub verdict: &'static str,
}

/// What a node or a companion has answered.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct NodeCheck {
    /// Its name in kbo.toml.
    pub node: NodeName,
    /// `USER@HOST:PORT` with jump hosts, if taken from `~/.ssh/config`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached_at: Option<String>,
    /// Its engine, container and directories.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub facts: Option<NodeFacts>,
    /// Why there are no facts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Cluster {
    /// Finds out whether a backup would run, and whether its schedules can start one. It changes nothing.
    ///
    /// # Errors
    /// Fails if it was interrupted. Reasons against a backup are findings of the report.
    pub async fn check(&self, schedules: &Schedules) -> Result<CheckReport, Error> {
        let plan = self.plan_backup(BackupKind::Cluster).await?;
        let mut findings = centre::findings(self).await?;
        findings.retain(|finding| !plan.findings().contains(finding));
        findings.extend_from_slice(plan.findings());
        findings.extend(schedules.obstacles(self).into_iter().map(Finding::warning));
        findings.extend(schedules.without_mode(self, &plan).into_iter().map(Finding::warning));
        let (outcome, verdict) = match findings.len() {
            0 => (Outcome::Done, "no problems found: a backup would run"),
            _ if refuses(&findings) => (Outcome::Refused, "a backup would be refused"),
            _ if findings
                .iter()
                .all(|one| one.severity == kbo_core::preflight::Severity::Note) =>
            {
                (Outcome::Done, "a backup would run; see the notes")
            }
            _ => (Outcome::Done, "a backup would run; see the warnings"),
        };
        // Leaving something out is no problem, so it does not change the verdict.
        let left_out = crate::setup::discovery::left_out(self, &plan);
        findings.extend(self.unless_interrupted(Box::pin(left_out)).await?);
        let (mut not_followed, mut nodes) = (BTreeSet::new(), vec![]);
        for (name, facts) in plan.nodes().iter().chain(&plan.prepared.facts.companions) {
            let mut reached_at = None;
            // The system's ssh follows every line, and may reach a node elsewhere than kbo would.
            if let Some(Access::Ssh(ssh)) = self.config().access.get(name)
                && ssh.openssh.is_none()
            {
                not_followed.extend(ssh.way().flat_map(|host| host.unfollowed.iter().cloned()));
                if ssh.way().any(|host| host.is_from_ssh_config) {
                    reached_at = Some(ssh.way().map(Ssh::address).collect::<Vec<_>>().join(" through "));
                }
            }
            nodes.push(NodeCheck {
                node: name.clone(),
                reached_at,
                facts: facts.clone().ok(),
                error: facts.as_ref().err().map(ToString::to_string),
            });
        }
        let companions = nodes.split_off(plan.nodes().len());
        Ok(CheckReport {
            outcome,
            findings,
            not_followed,
            nodes,
            companions,
            verdict,
        })
    }

    /// A warning if other users can read the store. One that does not answer is left to other requests to report.
    #[doc(hidden)]
    pub async fn store_exposure(&self) -> Option<String> {
        let root = self.store().root().display().to_string();
        let text = format!(
            "other users can read the store {root}, which holds keys; the next backup restricts access, or do it now: chmod -R go= {}",
            quoted(&root)
        );
        self.store().is_open_to_others().await.ok()?.then_some(text)
    }
}
