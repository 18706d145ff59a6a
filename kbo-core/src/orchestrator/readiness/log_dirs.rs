//! Proves that each running Kafka works on the directories in kbo.toml: before a run, and when the run has started it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::orchestrator::Orchestrator;
use crate::orchestrator::run::{Run, StepError};
use crate::ports::node::{NodeError, NodeErrorKind, NodeFacts};
use crate::preflight::{Finding, Purpose, Severity, Unlocked, other_directory};
use crate::run::machine::Operation;

/// How long a node that has just answered is asked for its log dirs before the run is undone.
const ASK_AGAIN: Duration = Duration::from_secs(30);

impl Orchestrator {
    /// Refusals for the nodes whose Kafka runs on other directories than those in kbo.toml. The files there say nothing about the
    /// running cluster.
    pub async fn unused_log_dirs(&self) -> Vec<Finding> {
        self.unused(&self.brief_facts().await.into_iter().collect(), None).await
    }

    /// The same in the preflight of a run that reads or replaces data.
    pub(crate) async fn unused_for(
        &self,
        purpose: &Purpose,
        nodes: &BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
    ) -> Vec<Finding> {
        let if_lost = match purpose {
            Purpose::Backup { mode: Some(_), .. } if !self.settings.allow_degraded => Severity::Refusal,
            Purpose::Backup { mode: Some(_), .. } => Severity::Warning,
            // The restore is the repair.
            Purpose::Restore { datasets, .. } if datasets.contains(&Dataset::Data) => Severity::Warning,
            _ => return vec![],
        };
        self.unused(nodes, Some(if_lost)).await
    }

    /// `if_lost` is the severity for directories that Kafka was started on and has given up.
    async fn unused(
        &self,
        nodes: &BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
        if_lost: Option<Severity>,
    ) -> Vec<Finding> {
        let findings = self.cluster.start_order().iter().map(|node| async move {
            Unlocked::of(node, nodes.get(&node.name)?.as_ref().ok()?)?;
            let facts = self.after_an_answer(node).await?;
            let unlocked = Unlocked::of(node, &facts)?;
            let mut finding = unlocked.refusal();
            if unlocked.are_lost {
                finding.severity = if_lost?;
            }
            Some(finding)
        });
        let findings: Vec<_> = findings.collect();
        join_all(findings).await.into_iter().flatten().collect()
    }

    /// Facts that are newer than an answer of the node's Kafka, so that it has taken its locks. `None` while it is starting.
    async fn after_an_answer(&self, node: &Node) -> Option<NodeFacts> {
        match self.answers(node).await {
            true => self.log_dirs_now(&node.name).await.ok(),
            false => None,
        }
    }
}

/// What follows if a node that a run has started does not use its directories.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consequence {
    /// The run has put the data or the container in place, and is undone.
    Failure,
    /// An earlier restore is not proven, and the data that it replaced stay.
    Attention,
    Warning,
}

impl Run<'_> {
    /// Once the quorum is operational: checks the controllers that are no brokers.
    pub(crate) async fn prove_controllers_dirs(&self) -> Result<(), StepError> {
        let nodes = self.up().into_iter().filter(|node| !node.role.is_broker());
        let proofs: Vec<_> = nodes.map(|node| self.prove_dirs(&node.name)).collect();
        join_all(proofs).await.into_iter().collect()
    }

    /// Once a node is ready: checks that its Kafka holds the directories in kbo.toml.
    pub(crate) async fn prove_dirs(&self, name: &NodeName) -> Result<(), StepError> {
        let Some((node, consequence)) = self.o.cluster.node(name).zip(self.consequence(name)) else {
            return Ok(());
        };
        let finding = match self.evidence_against(node).await {
            Ok(None) => return Ok(()),
            Ok(Some(finding)) => finding,
            Err(error) if consequence == Consequence::Failure => return Err(error.into()),
            Err(error) => Finding::warning(format!("its log dirs could not be checked: {error}")).on(name),
        };
        match consequence {
            Consequence::Failure => {
                let mut error = NodeError::new(NodeErrorKind::State, finding.message);
                error.hint = finding.hint;
                // The step that waits for the quorum names no node.
                return Err(if node.role.is_broker() { error } else { error.on(name) }.into());
            }
            Consequence::Attention if finding.severity == Severity::Refusal => self.attend(finding.to_string()),
            Consequence::Attention | Consequence::Warning => self.warn(finding.to_string()),
        }
        Ok(())
    }

    fn consequence(&self, name: &NodeName) -> Option<Consequence> {
        let (plan, facts) = (&self.plan, &self.facts);
        if self.is_undoing() || !plan.starts(name) {
            return None;
        }
        match plan.operation {
            _ if self.is_restore() || facts.starts_restored => Some(Consequence::Failure),
            Operation::Create if plan.containers.contains_key(name) => {
                // A node that was not formatted has nothing to lose, and its agent may not see the directories that are new.
                let mut dirs = facts.node(name)?.log_dirs.iter();
                dirs.any(|dir| dir.meta.is_some()).then_some(Consequence::Failure)
            }
            Operation::Start | Operation::Create | Operation::Restart if !plan.discards.is_empty() => {
                Some(Consequence::Attention)
            }
            Operation::Start | Operation::Create => Some(Consequence::Warning),
            _ => None,
        }
    }

    async fn evidence_against(&self, node: &Node) -> Result<Option<Finding>, NodeError> {
        let name = &node.name;
        let mut facts = self.o.persistently(ASK_AGAIN, || self.o.log_dirs_now(name)).await?;
        // A controller that is no voter may still be starting when the quorum is operational.
        if !node.role.is_broker() && Unlocked::of(node, &facts).is_some() {
            match self.o.after_an_answer(node).await {
                Some(later) => facts = later,
                None => return Ok(None),
            }
        }
        let before = self.facts.node(name);
        let before = before.filter(|_| self.plan.operation == Operation::Create);
        if let Some(text) = other_directory(before.map_or(&[], |facts| &facts.log_dirs), &facts) {
            let hint = "mount the node's data at that path, or a copy of them; to begin with other data, run `kbo remove` first";
            return Ok(Some(Finding::refusal(text).on(name).hint(hint)));
        }
        // A log dir that Kafka had given up before the backup may be unusable after its restore, too.
        let mut records = self.facts.source.iter().flat_map(|backup| &backup.nodes);
        let was_degraded = records.any(|record| record.name == *name && record.degraded);
        let unlocked = Unlocked::of(node, &facts).filter(|unlocked| !(unlocked.are_lost && was_degraded));
        Ok(unlocked.map(|unlocked| unlocked.refusal()))
    }
}
