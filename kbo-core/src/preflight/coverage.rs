//! Findings about what a snapshot of the directories in kbo.toml would lack of the files that Kafka sees, or would have twice.

use std::path::Path;

use super::log_dirs::data;
use super::{Judge, Purpose, Severity, source};
use crate::inventory::{Member, Node};
use crate::ports::node::{DirFacts, NodeFacts};
use crate::text::{agreeing, counted, some_of};

const ADD: &str = "add each directory of log.dirs and metadata.log.dir, which Kafka logs at its start, to `data` of this node in kbo.toml";

impl Judge<'_> {
    pub(super) fn covers_dir(&mut self, node: Member<'_>, dir: &DirFacts, facts: &NodeFacts) {
        if !matches!(
            self.input.purpose,
            Purpose::Backup { .. } | Purpose::Restore { .. } | Purpose::Format
        ) {
            return;
        }
        let outer = facts.dirs.iter().find(|other| Some(&other.path) == dir.inside.as_ref());
        if let Some(outer) = outer.filter(|outer| self.concerns(outer)) {
            let text = format!("{} is inside {}, by a symbolic link or a mount", dir.path, outer.path);
            self.refuse(node, text)
                .advise("name directories in kbo.toml that do not contain each other");
        }
        // A container that has never run has nothing of its own that a restore would have to keep.
        if let (Some(why), Member::Node(node)) = (&dir.in_image, node)
            && (dir.has_meta || self.backs_up_data())
        {
            let hint = format!(
                "kbo takes them from the image only while the container runs: `kbo start {}`, and repeat this command",
                node.name
            );
            self.refuse(Some(node), format!("{} is in no volume, and {why}", dir.path))
                .advise(hint);
        }
    }

    /// The node's own metadata log tells of a log dir that no setting names any more. The archive is checked again.
    pub(super) fn covers_node(&mut self, node: &Node, facts: &NodeFacts) {
        let mut own = self
            .findings
            .iter()
            .filter(|finding| finding.node.as_ref() == Some(&node.name));
        // Another refusal usually names the cause.
        if !self.backs_up_data() || own.any(|finding| finding.severity == Severity::Refusal) {
            return;
        }
        let paths = some_of(&node.data);
        match &facts.topics {
            None if data(facts).next().is_some() && !data(facts).any(|dir| dir.has_metadata_log) => {
                let text = format!("there is no __cluster_metadata-0 in {paths}: this is not all of the node");
                self.refuse(Some(node), text).advise(ADD);
            }
            Some(Ok(log)) if node.role.is_broker() && !log.missing.is_empty() => {
                let text = format!(
                    "the metadata log assigns {} to this node that {} missing in {paths}: {}",
                    counted(log.missing.len(), "partition"),
                    agreeing(log.missing.len(), "is|are"),
                    some_of(&log.missing)
                );
                self.refuse(Some(node), text).advise(ADD);
            }
            _ => {}
        }
        self.inner_mounts(node, facts);
    }

    /// What a container mounts into a log dir is not in that directory on the node.
    fn inner_mounts(&mut self, node: &Node, facts: &NodeFacts) {
        let (Ok(Some(container)), Some(Ok(setup))) = (&facts.container, &facts.kafka) else {
            return;
        };
        let is_of_kafka = |name: &str| {
            name == "meta.properties"
                || name
                    .rsplit_once('-')
                    .is_some_and(|(_, number)| number.parse::<u32>().is_ok())
        };
        for mount in &container.mounts {
            let place = Path::new(&mount.destination);
            let around = setup
                .dirs()
                .filter_map(|dir| Some((&dir.path, place.strip_prefix(&dir.path).ok()?)));
            if let Some((dir, rest)) = around.max_by_key(|(dir, _)| dir.len())
                && rest
                    .iter()
                    .next()
                    .is_some_and(|name| is_of_kafka(&name.to_string_lossy()))
                && source(container, dir).is_none_or(|outer| outer.join(rest) != Path::new(&mount.source))
            {
                let text = format!(
                    "{} is a mount of its own inside the log dir {dir}: a backup would lack its content",
                    mount.destination
                );
                let hint =
                    "stop the node, copy that content into the log dir, and recreate the container without this mount";
                self.refuse(Some(node), text).advise(hint);
            }
        }
    }
}
