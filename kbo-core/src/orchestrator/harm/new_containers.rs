//! The first start of a container that the run has created. Preflight could not read it, so the plan's safeguard may not be enough.

use std::time::Duration;

use futures_util::future::join_all;

use super::Harm;
use super::baseline::LOOK;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::Step;
use crate::ports::node::{FactsRequest, NodeFacts};
use crate::preflight::wiped_by_its_start;

const ASK_AGAIN: Duration = Duration::from_secs(30);

const TRUST: &str = "if you know that the start is harmless, add --trust-restart";

impl Harm<'_> {
    /// Whether the snapshots were planned only because preflight could not read the new containers, and no start is in doubt.
    pub(super) async fn are_snapshots_needless(&self) -> bool {
        if !self.plan.guards_only_new_containers() {
            return false;
        }
        let is_harmless = |facts: &NodeFacts| matches!(facts.container, Ok(Some(_))) && facts.start_risk.is_none();
        let mut names = self.plan.safeguard.snapshots.iter();
        // An undo starts only the old containers, which preflight has read.
        if self.run.is_undoing() {
            return names.all(|name| matches!(self.facts.nodes.get(name), Some(Ok(facts)) if is_harmless(facts)));
        }
        // One answer for all nodes, because only the snapshots of all make a cluster.
        if let Some(known) = self.state().are_new_containers_harmless {
            return known;
        }
        let looks = join_all(names.map(|name| self.o.within(LOOK, self.o.log_dirs_now(name)))).await;
        let are_harmless = looks
            .iter()
            .all(|look| matches!(look, Some(Ok(facts)) if is_harmless(facts)));
        self.state().are_new_containers_harmless = Some(are_harmless);
        are_harmless
    }

    /// Fails if the node has a new container whose start wipes the records, or may wipe their only copy.
    pub(super) async fn read_new_container(&self, name: &NodeName) -> Result<(), StepError> {
        // An undo starts only the old containers.
        let is_due = self.plan.containers.contains_key(name) && !self.run.is_undoing();
        let Some(node) = self.o.cluster.node(name) else {
            return Ok(());
        };
        if !is_due || self.o.settings.trusts_restarts {
            return Ok(());
        }
        let read = || async {
            let facts = self.o.log_dirs_now(name).await?;
            facts.container.clone().map(|_| facts)
        };
        let facts = self.o.persistently(ASK_AGAIN, read).await?;
        let refusal = match wiped_by_its_start(node, &facts) {
            Some(wipe) => {
                // Only a replacement is taken back, and the other new containers may have the same command.
                let created = self.plan.steps().filter_map(|step| match step {
                    Step::Create { node, replace: false } => Some(node.as_str()),
                    _ => None,
                });
                let names = Vec::from_iter(created).join(" ");
                let first = if names.is_empty() {
                    String::new()
                } else {
                    format!("run `kbo remove {names}`, ")
                };
                let hint = format!("{first}change its command or script, and repeat this command; {TRUST}");
                Some(wrong(wipe.message, hint))
            }
            None => self.unguarded_doubt(name, &facts),
        };
        match refusal {
            Some(refusal) if self.may_have_records().await => Err(refusal),
            _ => Ok(()),
        }
    }

    fn unguarded_doubt(&self, name: &NodeName, facts: &NodeFacts) -> Option<StepError> {
        let risk = facts.start_risk.as_ref().filter(|_| facts.is_formatted())?;
        if self.saved_in().is_some() || !risk.is_exposed && self.has_snapshot(name) {
            return None;
        }
        let is_replacement = |step: &Step| matches!(step, Step::Create { replace: true, .. });
        let way = if self.plan.steps().any(is_replacement) {
            "run `kbo stop`, repeat this command with --no-start, and run `kbo start`"
        } else {
            "run `kbo start`"
        };
        let text = format!(
            "its new container is not started, because it is in doubt whether the records survive that: {}",
            risk.doubt
        );
        Some(wrong(
            text,
            format!("{way}, which keeps the records safe first; {TRUST}"),
        ))
    }

    /// Asks all nodes, because a controller has no records itself, and yet they are lost with its metadata.
    async fn may_have_records(&self) -> bool {
        let request = &FactsRequest {
            datasets: vec![Dataset::Data],
        };
        let looks = self
            .o
            .on_all(|_, transport| async move { transport.facts(request).await });
        let is_blank = |facts: &NodeFacts| facts.dirs.iter().all(|dir| dir.error.is_none() && !dir.has_records);
        !looks.await.iter().all(|(_, facts)| facts.as_ref().is_ok_and(is_blank))
    }
}
