//! What a node mounts beside its data: which of it a backup lacks, and which of it a restore puts back.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::facts::Look;
use super::{Facts, Orchestrator};
use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::manifest::{BackupKind, DirRecord, Manifest, Sha256, owner_of_mounted};
use crate::ports::node::Presence;
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::preflight::{Finding, copied_once, mounted_at, source};
use crate::text::quoted;

impl Orchestrator {
    /// The paths in the node's container that Kafka may need, and that no directory of kbo.toml contains.
    fn outside(&self, node: &Node, facts: &Facts) -> Vec<String> {
        let Some((own, container)) = facts.node(&node.name).zip(facts.container(&node.name)) else {
            return vec![];
        };
        let dirs = node.all_dirs();
        // Nodes whose directories are paths in the container are on one engine. One of them backs up what they share.
        let shared = self.cluster.start_order().iter().filter_map(|other| {
            let container = facts.container(&other.name)?;
            let inner = other
                .dirs(Dataset::Config)
                .into_iter()
                .filter(|dir| mounted_at(container, dir).is_none());
            Some(inner.filter_map(|dir| source(container, &dir)))
        });
        let sources: Vec<PathBuf> = shared.flatten().chain(dirs.iter().map(PathBuf::from)).collect();
        let is_held = |path: &&String| {
            source(container, path).is_some_and(|path| sources.iter().any(|dir| path.starts_with(dir)))
        };
        let needs = own.kafka.iter().flatten().flat_map(|setup| &setup.needs);
        needs.filter(|path| !is_held(path)).cloned().collect()
    }

    /// Those of them that a backup takes as single files, and the dataset after whose archive it does so.
    pub(super) fn single_files(&self, node: &Node, facts: &Facts, kind: BackupKind) -> Option<(Dataset, Vec<String>)> {
        owner_of_mounted(&node.name).filter(|owner| self.cluster.member(owner).is_none())?;
        let dataset = kind
            .datasets()
            .iter()
            .find(|dataset| !node.dirs(**dataset).is_empty())?;
        let setup = facts.node(&node.name)?.kafka.as_ref()?.as_ref().ok()?;
        let mut paths = self.outside(node, facts);
        paths.retain(|path| setup.small_files.contains(path));
        (!paths.is_empty()).then_some((*dataset, paths))
    }

    /// The others.
    pub(super) fn left_out(&self, node: &Node, facts: &Facts, kind: BackupKind) -> Vec<String> {
        let (mut paths, taken) = (self.outside(node, facts), self.single_files(node, facts, kind));
        paths.retain(|path| taken.as_ref().is_none_or(|(_, taken)| !taken.contains(path)));
        paths
    }

    /// A warning for each single file that is not as in the restored backup. kbo replaces none: they may be renewed keys, or others' too.
    pub(super) async fn changed_files(
        &self,
        node: &NodeName,
        then: &BTreeMap<String, Sha256>,
        facts: &Facts,
    ) -> Vec<Finding> {
        let Some((backup, archive)) = facts
            .source
            .as_ref()
            .and_then(|backup| Some((backup, backup.mounted_files(node)?)))
        else {
            return vec![];
        };
        let now = match self
            .ask_node(node, &ServingRequest::Digests(then.keys().cloned().collect()))
            .await
        {
            Ok(ServingAnswer::Digests(now)) => now,
            _ => BTreeMap::new(),
        };
        let warning = |(path, _): (&String, _)| {
            let on_node = facts.container(node).and_then(|container| source(container, path));
            let on_node = on_node.map(|file| format!(" ({} on the node)", file.components().as_path().display()));
            let state = if now.contains_key(path) {
                "differs from the backup's"
            } else {
                "is in the backup, but cannot be read here"
            };
            let text = format!(
                "the file {path}{} {state}; the restore leaves it as it is",
                on_node.unwrap_or_default()
            );
            Finding::warning(text).on(node).hint(format!(
                "to get the backup's, run `kbo export {} - | tar -xO --wildcards '*/{}' | tar -xO --zstd {} > FILE`",
                backup.id,
                archive.name,
                quoted(path.trim_start_matches('/'))
            ))
        };
        then.iter()
            .filter(|(path, sum)| now.get(*path) != Some(*sum))
            .map(warning)
            .collect()
    }

    /// A warning for each node of which a backup leaves something out.
    pub(super) fn not_backed_up(&self, facts: &Facts, kind: BackupKind) -> Vec<Finding> {
        let hint = "keep a copy elsewhere, or name a mounted directory in `config` of the node in kbo.toml";
        let warnings = self.cluster.start_order().iter().filter_map(|node| {
            let paths = self.left_out(node, facts, kind).join(", ");
            let text = format!("left out of the backup, although Kafka may need it to start: {paths}");
            (!paths.is_empty()).then(|| Finding::warning(text).on(&node.name).hint(hint))
        });
        warnings.collect()
    }

    /// Under `restore.keep_config`: chooses the configuration directories to restore, and takes the archives out of `backup`
    /// that have none of them. Returns a line for each directory with files.
    pub(super) fn choose_config(&self, backup: &mut Manifest, is_asked: bool, look: &mut Look) -> Vec<String> {
        let mut lines = vec![];
        for node in self.cluster.start_order() {
            let name = &node.name;
            let Some(archive) = backup.archive(name, Dataset::Config) else {
                continue;
            };
            let Some(facts) = look.facts.node(name) else {
                continue;
            };
            let dirs = node.dirs(Dataset::Config);
            let mut only = vec![None; dirs.len()];
            for (at, held) in archive.dirs.iter().enumerate() {
                let Some(own) = counterpart(held, &archive.dirs, node) else {
                    let text = format!(
                        "{} of the backup is not restored: it is no `config` of this node",
                        held.path
                    );
                    let finding = match is_asked {
                        true => Finding::refusal(text)
                            .hint("name it in `config` of the node in kbo.toml, which `kbo init` writes"),
                        false => Finding::warning(text),
                    };
                    look.findings.push(finding.on(name));
                    continue;
                };
                let dir = &dirs[own];
                let is_empty = facts.dirs.iter().any(|now| {
                    now.path == *dir
                        && now.error.is_none()
                        && matches!(now.presence, Presence::Empty | Presence::Missing)
                });
                if is_asked || (is_empty && archive.dir_sizes.get(at) != Some(&0)) {
                    only[own] = Some(at);
                    lines.push(format!("{name}: {dir} is restored"));
                    continue;
                }
                if !is_empty {
                    lines.push(format!(
                        "{name}: {dir} is not empty and stays as it is; --replace-config restores it"
                    ));
                }
                let container = look.facts.container(name);
                let moot = container.and_then(|container| copied_once(node, container, dir));
                look.findings.retain(|finding| Some(finding) != moot.as_ref());
            }
            if only.iter().any(Option::is_some) {
                look.facts
                    .changes
                    .entry((name.clone(), Dataset::Config))
                    .or_default()
                    .only = Some(only);
            } else {
                backup
                    .archives
                    .retain(|archive| archive.node != *name || archive.dataset != Dataset::Config);
            }
        }
        lines
    }
}

/// The index of the node's configuration directory for `held`, one of `all` in a backup. Without a namesake the path counts:
/// a directory that has lost Kafka's properties is not recognised as `main`.
fn counterpart(held: &DirRecord, all: &[DirRecord], node: &Node) -> Option<usize> {
    let names = node.dir_names(Dataset::Config);
    let by_path = node.dirs(Dataset::Config).iter().position(|dir| *dir == held.path);
    let by_path = by_path.filter(|at| all.iter().all(|other| other.name != names[*at]));
    names.iter().position(|name| *name == held.name).or(by_path)
}
