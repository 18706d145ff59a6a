//! The manifest of a backup, built from the results of the run.

use std::collections::BTreeMap;

use super::run::{Run, StepError};
use crate::ids::{ClusterId, NodeName};
use crate::inventory::Node;
use crate::journal::StepOutcome;
use crate::manifest::{BackupKind, CleanStopProof, Consistency, FORMAT, Manifest, NodeRecord};
use crate::plan::Step;
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::preflight::retired_partitions;
use crate::text::some_of;

impl Run<'_> {
    pub(super) async fn commit(&self) -> Result<StepOutcome, StepError> {
        let writer = self.writer()?;
        self.holds_every_broker()?;
        let manifest = self.manifest()?;
        writer.commit(&manifest).await?;
        self.results().committed = true;
        self.results().archives = manifest.archives;
        Ok(StepOutcome::Done)
    }

    /// Checks that the backup includes every broker with data. Preflight has looked earlier, and may not have been able to read
    /// the metadata log.
    fn holds_every_broker(&self) -> Result<(), StepError> {
        let Some(holders) = self.results().holders.clone() else {
            return Ok(());
        };
        let nodes = self.o.cluster.start_order().iter();
        let mut known = self.node_ids(&nodes.filter(|node| node.role.is_broker()).collect::<Vec<_>>());
        known.extend(&self.o.settings.retired);
        let lacking: Vec<String> = holders.brokers.difference(&known).map(ToString::to_string).collect();
        let Some(first) = lacking.first() else { return Ok(()) };
        let text = format!(
            "the metadata log places partitions on brokers that are not in kbo.toml: {}; their data would not be backed up",
            some_of(&lacking)
        );
        let hint = format!(
            "add a [[node]] with role = \"broker\" and node_id = {first} to kbo.toml; if it is gone for good, set retired = [{first}] under [cluster]"
        );
        Err(NodeError::new(NodeErrorKind::State, text).hint(hint).into())
    }

    fn manifest(&self) -> Result<Manifest, StepError> {
        let Some((id, kind)) = self.prepared.plan.backup.clone() else {
            return Err(StepError::Other("the plan makes no backup".to_owned()));
        };
        let mut results = self.results();
        // Archives finish in any order. The manifest lists them in the order of the plan.
        let mut archives = std::mem::take(&mut results.archives);
        let order: Vec<&Step> = self.prepared.plan.steps().collect();
        archives.sort_by_key(|archive| {
            order.iter().position(
                |step| matches!(step, Step::Archive { node, dataset } if *node == archive.node && *dataset == archive.dataset),
            )
        });
        let mut caveats = std::mem::take(&mut results.caveats);
        let down = self.prepared.facts.prior.iter().filter(|(_, state)| !state.is_up());
        if kind != BackupKind::Config {
            caveats
                .extend(down.map(|(name, _)| format!("{name} was stopped before the backup: its data may be older")));
        }
        let retired = &self.o.settings.retired;
        if let (Some(partitions), true) = (&self.prepared.facts.partitions, kind != BackupKind::Config) {
            caveats.extend(retired_partitions(partitions, retired));
        }
        let degraded = match kind {
            BackupKind::Config => vec![],
            BackupKind::Cluster | BackupKind::Data => {
                [&self.prepared.facts.degraded.partitions[..], &results.degraded].concat()
            }
        };
        Ok(Manifest {
            format: FORMAT,
            id,
            kind,
            cluster: self.o.name.clone(),
            cluster_id: self.seen_cluster_id(),
            lineage: self.prepared.facts.lineage.clone(),
            kbo_version: self.o.kbo_version.clone(),
            created: self.prepared.plan.run.time(),
            committed: self.o.clock.now(),
            window: results.window,
            consistency: match &results.fence {
                Some(proof) => Consistency::Instant(proof.clone()),
                None => Consistency::Cold,
            },
            caveats,
            damage: Some(results.damage.clone()),
            degraded,
            holds: self.prepared.facts.serving.holds.clone(),
            nodes: self
                .o
                .cluster
                .start_order()
                .iter()
                .map(|node| self.node_record(node, &results.proofs))
                .collect(),
            archives,
        })
    }

    /// The cluster id reported by the nodes, else the one in kbo.toml.
    pub(super) fn seen_cluster_id(&self) -> Option<ClusterId> {
        self.prepared.facts.cluster_id().or_else(|| self.o.cluster_id.clone())
    }

    fn node_record(&self, node: &Node, proofs: &BTreeMap<NodeName, CleanStopProof>) -> NodeRecord {
        let facts = self
            .prepared
            .facts
            .nodes
            .get(&node.name)
            .and_then(|facts| facts.as_ref().ok());
        let container = facts.and_then(|facts| facts.container.as_ref().ok()?.as_ref());
        NodeRecord {
            name: node.name.clone(),
            role: node.role,
            node_id: facts.and_then(|facts| facts.dirs.iter().find_map(|dir| dir.meta.as_ref()?.node_id)),
            container: container.map(|container| container.definition.clone()),
            kafka_version: facts.and_then(|facts| facts.kafka_version.clone()),
            clean_stop: proofs.get(&node.name).cloned(),
            left_out: self.o.left_out(node, &self.prepared.facts),
            degraded: proofs
                .get(&node.name)
                .is_some_and(|proof| self.is_degraded(&node.name, proof)),
        }
    }
}
