//! Findings about identity: `cluster.id` and `node.id` in every log dir.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, FindingKind, Judge, Purpose, Severity};
use crate::ids::{ClusterId, NodeName};
use crate::inventory::{Dataset, Node};
use crate::text::quoted;

impl Judge<'_> {
    /// Checks that all nodes belong to the same cluster, as configured and as in the backup, and that each `node.id` is
    /// unique.
    pub(super) fn identities(&mut self) {
        let mut seen: BTreeMap<i32, (&NodeName, Option<&str>)> = BTreeMap::new();
        let mut first: Option<(&ClusterId, &Node)> = None;
        self.changed_id();
        for node in self.input.cluster.start_order() {
            let Some(Ok(facts)) = self.input.facts.get(&node.name) else {
                continue;
            };
            let container = match &facts.container {
                Ok(Some(container)) => Some(container.id.as_str()),
                _ => None,
            };
            for meta in facts.dirs.iter().filter_map(|dir| dir.meta.as_ref()) {
                if let Some(id) = &meta.cluster_id {
                    self.cluster_id(node, id, first);
                    first = first.or(Some((id, node)));
                }
                if let Some(id) = meta.node_id {
                    match seen.get(&id) {
                        Some((other, its)) if *other != &node.name && container.is_some() && *its == container => {
                            let text = format!(
                                "is the same {0} as {other}: two nodes in kbo.toml lead to the same {0}",
                                node.runner
                            );
                            let hint = format!("correct `host` or `{}` of one of them", node.runner);
                            self.refuse(Some(node), text).advise(hint);
                        }
                        Some((other, _)) if *other != &node.name => {
                            self.wrong_node(node, format!("has node.id {id}, as {other} has"));
                        }
                        _ => {}
                    }
                    self.node_id(node, id);
                    seen.insert(id, (&node.name, container));
                }
            }
        }
        if let Purpose::Restore {
            cluster_id: Some(backup),
            other_cluster: false,
            ..
        } = self.input.purpose
            && let Some(configured) = self.input.cluster_id
            && backup != configured
        {
            let text = format!("the backup is of the cluster {backup}, kbo.toml names {configured}");
            let hint = "--other-cluster restores it anyway";
            self.refuse(None, text).advise(hint);
        }
    }

    /// Detects a cluster that was reformatted, or another cluster that kbo.toml reaches by mistake: its backups must
    /// not mix with the earlier ones. If kbo.toml sets the cluster id, that decides. A restore replaces the id, so the
    /// backup's id is checked instead.
    fn changed_id(&mut self) {
        let Purpose::Backup { .. } = self.input.purpose else {
            return;
        };
        let (None, Some(adopted)) = (self.input.cluster_id, self.input.adopted_id) else {
            return;
        };
        let metas = self.input.facts.values().flatten();
        let metas = metas.flat_map(|facts| &facts.dirs).filter_map(|dir| dir.meta.as_ref());
        let ids: BTreeSet<&ClusterId> = metas.filter_map(|meta| meta.cluster_id.as_ref()).collect();
        // If nodes disagree with each other, that is refused elsewhere.
        if let [id] = ids.into_iter().collect::<Vec<_>>()[..]
            && id != adopted
        {
            let text = format!(
                "the cluster's id is {id}, but the store's backups of this name are of {adopted}: the cluster was reformatted, or these are not its nodes"
            );
            let hint = format!(
                "if this is intended, `kbo adopt {}` switches to the new id; the backups of {adopted} are kept, and `kbo rotate --cluster-id {}` expires them",
                quoted(id.as_str()),
                quoted(adopted.as_str())
            );
            self.refuse(None, text).advise(hint);
        }
    }

    fn cluster_id(&mut self, node: &Node, id: &ClusterId, first: Option<(&ClusterId, &Node)>) {
        // When a restore replaces the data of another cluster, their id does not matter.
        let severity = match self.input.purpose {
            Purpose::Restore {
                other_cluster: true, ..
            } => Severity::Warning,
            _ => Severity::Refusal,
        };
        let foreign = |severity, but: String| {
            let finding = Finding::new(severity, format!("belongs to the cluster {id}, but {but}"));
            finding.on(&node.name).of_kind(FindingKind::OtherCluster)
        };
        if let Some((other, earlier)) = first
            && other != id
        {
            self.findings
                .push(foreign(severity, format!("{} to {other}", earlier.name)));
        } else if let Some(configured) = self.input.cluster_id
            && configured != id
        {
            let finding = foreign(severity, format!("kbo.toml names {configured}"));
            self.findings
                .push(finding.hint("correct cluster.id in kbo.toml, or the node's host"));
        }
        if let Purpose::Restore {
            cluster_id: Some(backup),
            other_cluster: false,
            ..
        } = self.input.purpose
            && backup != id
        {
            let finding = foreign(Severity::Refusal, format!("the backup is of {backup}"));
            self.findings.push(finding.hint("--other-cluster restores it anyway"));
        }
    }

    fn node_id(&mut self, node: &Node, id: i32) {
        if let Some(configured) = node.node_id.filter(|configured| *configured != id) {
            self.wrong_node(node, format!("has node.id {id}, but kbo.toml says {configured}"));
        }
        if let Purpose::Restore { nodes, .. } = self.input.purpose
            && let Some(record) = nodes.iter().find(|record| record.name == node.name)
            && let Some(backup) = record.node_id
            && backup != id
        {
            self.wrong_node(
                node,
                format!("has node.id {id}, but the backup's {} had {backup}", node.name),
            );
        }
    }

    /// The host may be that of another node, or the disk may hold another node's data. A restore of data repairs the
    /// second case, if the operator confirms that it is not the first.
    fn wrong_node(&mut self, node: &Node, message: String) {
        let (severity, hint) = match self.input.purpose {
            Purpose::Restore {
                datasets,
                other_cluster,
                ..
            } if datasets.contains(&Dataset::Data) => match other_cluster {
                true => (Severity::Warning, None),
                false => (
                    Severity::Refusal,
                    Some("check the hosts in kbo.toml; if they are right, --other-cluster replaces the data anyway"),
                ),
            },
            _ => (Severity::Refusal, Some("check the hosts in kbo.toml")),
        };
        self.find(severity, Some(node), message).hint = hint.map(str::to_owned);
    }
}
