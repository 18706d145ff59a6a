//! Checks what is on the copy's nodes before it is replaced.

use kbo_core::config::Access;
use kbo_core::ids::ClusterId;
use kbo_core::inventory::{Dataset, Node};
use kbo_core::manifest::Manifest;
use kbo_core::ports::node::{ContainerFacts, NodeFacts};
use kbo_core::preflight::Finding;

use super::container::LABEL;
use crate::cluster::Cluster;

/// Judges containers and files that exist already.
pub(super) struct Occupants<'a> {
    pub(super) copy: &'a Cluster,
    pub(super) backup: &'a Manifest,
    /// The cluster id of the original.
    pub(super) original_id: Option<&'a ClusterId>,
    /// The cluster id that the copy's store has recorded: that of an earlier copy, which may be replaced.
    pub(super) earlier: Option<&'a ClusterId>,
    /// Whether the operator accepts the loss of anything else.
    pub(super) other_cluster: bool,
}

impl Occupants<'_> {
    pub(super) fn judge(&self, node: &Node, facts: &NodeFacts) -> Option<Finding> {
        let container = facts.container.as_ref().ok().and_then(Option::as_ref);
        let used = container.filter(|found| found.incarnation.as_ref().is_none_or(|run| run.has_run()));
        let is_ours = |found: &ContainerFacts| found.definition["Config"]["Labels"][LABEL] == self.copy.name().as_str();
        let foreign = used.filter(|found| !is_ours(found));
        let mut ids = facts
            .dirs
            .iter()
            .filter_map(|dir| dir.meta.as_ref()?.cluster_id.as_ref());
        // Two names of a machine cannot always be told apart from here.
        if foreign.is_some_and(|found| self.is_original(found) || ids.any(|id| Some(id) == self.original_id)) {
            let text = format!(
                "the container {} is a node of the cluster that the backup was taken of",
                node.container
            );
            return Some(
                Finding::refusal(text)
                    .on(&node.name)
                    .hint("check `host` and `container` of this node; if it is no node of the original, remove that container first"),
            );
        }
        let what = self.files(node, facts, container.is_some()).or_else(|| {
            Some(format!(
                "its engine already has a container {} ({})",
                node.container, foreign?.image
            ))
        })?;
        Some(match self.other_cluster {
            true => Finding::warning(format!("{what}, which will be replaced")).on(&node.name),
            false => Finding::refusal(format!("{what}, which is not of an earlier clone"))
                .on(&node.name)
                .hint("check that this is the right node; --other-cluster replaces what is there"),
        })
    }

    fn is_original(&self, found: &ContainerFacts) -> bool {
        let mut recorded = self.backup.nodes.iter().filter_map(|node| node.container.as_ref());
        recorded.any(|old| {
            ["Config", "HostConfig"]
                .iter()
                .all(|part| old[*part] == found.definition[*part])
        })
    }

    fn files(&self, node: &Node, facts: &NodeFacts, has_container: bool) -> Option<String> {
        // Without a container, a helper shows the files of its image in place of a directory that does not exist yet.
        let is_helper = matches!(self.copy.config().access.get(&node.name), Some(Access::Docker { .. }));
        let dirs = facts.dirs.iter().filter(|dir| dir.files > 0);
        let mut dirs = dirs
            .filter(|dir| dir.dataset == Dataset::Data || has_container || !is_helper)
            .rev();
        dirs.find_map(
            |dir| match dir.meta.as_ref().and_then(|meta| meta.cluster_id.as_ref()) {
                Some(id) => (Some(id) != self.earlier).then(|| format!("{} holds data of the cluster {id}", dir.path)),
                None => self.earlier.is_none().then(|| format!("{} has content", dir.path)),
            },
        )
    }
}
