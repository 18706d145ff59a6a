//! Keeps a copy from being started between its restore and the steps that have to come before its first start.

use kbo_core::ids::BackupId;
use kbo_core::plan::Step;
use kbo_core::preflight::{Finding, FindingKind, Severity};
use kbo_core::run::machine::Operation;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::runs::plan::Plan;

const UNFINISHED: &str =
    "this clone is not finished: it may lack its certificates, and its brokers may fetch from the original's";

impl Cluster {
    /// Records of which backup this is an unfinished copy, or that it is none. The caller holds the lock.
    pub(crate) async fn note_unfinished_copy(&self, of: Option<BackupId>) -> Result<(), Error> {
        let control = &self.0.orchestrator.control;
        let mut restores = control.restores(self.name()).await?;
        if restores.unfinished_copy != of {
            restores.unfinished_copy = of;
            control.note_restores(self.name(), &restores).await?;
        }
        Ok(())
    }

    /// Refuses a plan that starts nodes of an unfinished copy.
    pub(crate) async fn guard_unfinished_copy(&self, plan: &mut Plan) {
        let formats = plan.steps().operation == Operation::Format;
        if !formats && !plan.steps().steps().any(|step| matches!(step, Step::Start { .. })) {
            return;
        }
        // The plan already warns of a record that cannot be read.
        let restores = self.0.orchestrator.control.restores(self.name()).await;
        let Some(id) = restores.unwrap_or_default().unfinished_copy else {
            return;
        };
        let is_covered = |name| {
            plan.steps()
                .steps()
                .any(|step| matches!(step, Step::Start { node } | Step::Format { node } if node == name))
        };
        let is_up = |name| plan.prepared.facts.prior.get(name).is_some_and(|state| state.is_up());
        let mut nodes = self.0.orchestrator.cluster.start_order().iter();
        plan.finishes_copy = nodes.all(|node| is_covered(&node.name) || is_up(&node.name));
        if !formats {
            let hint = format!(
                "repeat `kbo restore {id} --onto ...` with the original's kbo.toml; `kbo start --force` starts the clone as it is"
            );
            let mut refusal = Finding::refusal(UNFINISHED).hint(hint);
            refusal.kind = FindingKind::UnfinishedCopy;
            plan.prepared.findings.insert(0, refusal);
        }
    }
}

impl Plan {
    /// Turns that refusal into a warning.
    pub(crate) fn force_unfinished_copy(&mut self) {
        let findings = &mut self.prepared.findings;
        if let Some(finding) = findings
            .iter_mut()
            .find(|finding| finding.kind == FindingKind::UnfinishedCopy)
        {
            (finding.severity, finding.hint) = (Severity::Warning, None);
            findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        }
    }

    /// Lifts it for a run that makes the copy, which stays unfinished.
    pub(super) fn continue_copy(&mut self) {
        self.prepared
            .findings
            .retain(|finding| finding.kind != FindingKind::UnfinishedCopy);
        self.finishes_copy = false;
    }
}
