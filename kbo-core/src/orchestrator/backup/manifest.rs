//! The manifest of a backup, built from the results of the run.

use std::collections::BTreeMap;

use super::Backup;
use crate::ids::{ClusterId, NodeName};
use crate::inventory::{Companion, Node};
use crate::manifest::{
    BackupKind, CleanStopProof, CompanionRecord, Consistency, FORMAT, Manifest, NodeRecord, STACK_FORMAT,
};
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::Step;
use crate::preflight::{Topics, retired_partitions};
use crate::run::journal::StepOutcome;
use crate::text::some_of;

impl Backup<'_> {
    pub(crate) async fn commit(&self) -> Result<StepOutcome, StepError> {
        let writer = self.writer()?;
        self.holds_every_broker()?;
        let manifest = self.manifest()?;
        writer.commit(&manifest).await?;
        self.state().committed = true;
        self.state().archives = manifest.archives;
        let is_accepted = self.o.settings.allow_remote_segments || self.facts.occasion.is_some();
        if let Some(text) = self.remote_segments(manifest.kind).filter(|_| !is_accepted) {
            self.run.attend(format!(
                "{text}; back up the remote storage with another tool, and then set allow_remote_segments = true under [backup]"
            ));
        }
        Ok(StepOutcome::Done)
    }

    /// Checks that the backup includes every broker with data. Preflight has looked earlier, and may not have been able to read
    /// the metadata log.
    fn holds_every_broker(&self) -> Result<(), StepError> {
        let Some(holders) = self.state().holders.clone().filter(|_| self.facts.occasion.is_none()) else {
            return Ok(());
        };
        let mut known = self.run.node_ids(&self.o.cluster.brokers());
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
        Err(wrong(text, hint))
    }

    fn remote_segments(&self, kind: BackupKind) -> Option<String> {
        let lacking = Topics::of(&self.facts.nodes).remote_segments();
        lacking.filter(|_| kind != BackupKind::Config)
    }

    fn manifest(&self) -> Result<Manifest, StepError> {
        let Some((id, kind)) = self.plan.backup.clone() else {
            return Err(StepError::Other("the plan makes no backup".to_owned()));
        };
        let mut state = self.state();
        // Archives finish in any order. The manifest lists them in the order of the plan.
        let mut archives = std::mem::take(&mut state.archives);
        let order: Vec<&Step> = self.plan.steps().collect();
        archives.sort_by_key(|archive| {
            order.iter().position(
                |step| matches!(step, Step::Archive { node, dataset } if *node == archive.node && *dataset == archive.dataset),
            ).unwrap_or(usize::MAX)
        });
        let mut caveats = std::mem::take(&mut state.caveats);
        caveats.extend(self.facts.occasion.map(str::to_owned));
        caveats.extend(self.remote_segments(kind));
        let is_held = |name: &NodeName| archives.iter().any(|archive| archive.node == *name);
        let companions = self.o.cluster.companions().iter().filter(|one| is_held(&one.name));
        let companions =
            Vec::from_iter(companions.map(|one| self.companion_record(one, state.killed.contains(&one.name))));
        let down = self
            .facts
            .prior
            .iter()
            .filter(|(name, state)| !state.is_up() && is_held(name));
        if kind != BackupKind::Config {
            caveats
                .extend(down.map(|(name, _)| format!("{name} was stopped before the backup: its data may be older")));
        }
        let retired = &self.o.settings.retired;
        if let (Some(partitions), true) = (&self.facts.partitions, kind != BackupKind::Config) {
            caveats.extend(retired_partitions(partitions, retired));
        }
        let degraded = match kind {
            BackupKind::Config => vec![],
            BackupKind::Cluster | BackupKind::Data => [&self.facts.degraded.partitions[..], &state.degraded].concat(),
        };
        let nodes = self.o.cluster.start_order().iter();
        Ok(Manifest {
            format: if companions.is_empty() { FORMAT } else { STACK_FORMAT },
            id,
            kind,
            cluster: self.o.name.clone(),
            cluster_id: self.seen_cluster_id(),
            lineage: self.facts.lineage.clone(),
            kbo_version: self.o.kbo_version.clone(),
            created: self.plan.run.time(),
            committed: self.o.clock.now(),
            window: self.run.window_so_far(),
            consistency: match &state.fence {
                Some(proof) => Consistency::Instant(proof.clone()),
                None => Consistency::Cold,
            },
            mode_chosen: self.o.settings.chooses_mode(kind),
            source: None,
            caveats,
            damage: Some(state.damage.clone()),
            degraded,
            holds: self.facts.serving.holds.clone(),
            nodes: nodes.map(|node| self.node_record(node, kind, &state.proofs)).collect(),
            companions,
            archives,
        })
    }

    /// The cluster id reported by the nodes, else the one in kbo.toml.
    pub(super) fn seen_cluster_id(&self) -> Option<ClusterId> {
        self.facts.cluster_id().or_else(|| self.o.cluster_id.clone())
    }

    fn companion_record(&self, companion: &Companion, killed: bool) -> CompanionRecord {
        let container = self.facts.container(&companion.name);
        let labels = container.map(|container| &container.definition["Config"]["Labels"]);
        let service = labels.and_then(|labels| labels["com.docker.compose.service"].as_str());
        CompanionRecord {
            name: companion.name.clone(),
            container: companion.container.clone(),
            image: container.map(|container| container.image.clone()).unwrap_or_default(),
            service: service.map(str::to_owned),
            killed,
        }
    }

    fn node_record(&self, node: &Node, kind: BackupKind, proofs: &BTreeMap<NodeName, CleanStopProof>) -> NodeRecord {
        let facts = self.facts.node(&node.name);
        let container = self.facts.container(&node.name);
        NodeRecord {
            name: node.name.clone(),
            role: node.role,
            node_id: self.facts.node_id(&node.name),
            container: container.map(|container| container.definition.clone()),
            kafka_version: facts.and_then(|facts| facts.kafka_version.clone()),
            clean_stop: proofs.get(&node.name).cloned(),
            left_out: self.o.left_out(node, self.facts, kind),
            degraded: proofs
                .get(&node.name)
                .is_some_and(|proof| self.is_degraded(&node.name, proof)),
        }
    }
}
