//! Findings about log dirs: whether `data` in kbo.toml matches the configuration of Kafka, and whether Kafka could
//! start on them again.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Finding, Judge};
use crate::container::anonymous_volume;
use crate::inventory::{Dataset, Node};
use crate::ports::node::{
    ContainerFacts, ContainerState, DirFacts, EngineMount, KafkaDir, KafkaSetup, Mount, NodeFacts, Presence, Storage,
};
use crate::text::{human, some_of};

/// With less free space than this, Kafka cannot even write its checkpoints on start.
const FULL: u64 = 1 << 20;

impl Judge<'_> {
    /// Checks that `data` includes all log dirs of the node's Kafka.
    pub(super) fn log_dirs(&mut self, node: &Node, facts: &NodeFacts) {
        if !self.backs_up_data() {
            return;
        }
        self.findings.extend(in_anonymous_volumes(node, facts));
        self.findings.extend(in_tmpfs_volumes(node, facts, Finding::warning));
        for dir in facts.unmounted() {
            let fate = match dir.storage {
                Storage::Memory => "in memory (tmpfs): a stop empties it, so only instant backups are possible",
                _ => "in no volume: a new container starts empty, until a backup is restored",
            };
            self.note(Some(node), format!("the log dir {} is {fate}", dir.path));
        }
        let unknown = match &facts.kafka {
            // The missing container is refused elsewhere.
            None => return,
            Some(Ok(setup)) if !setup.log_dirs.is_empty() || setup.metadata_log_dir.is_some() => {
                return self.compare(node, facts, setup);
            }
            Some(Ok(setup)) if setup.dirs().any(|kafka| data(facts).any(|dir| is_same(kafka, dir))) => return,
            Some(Ok(setup)) => format!("{} does not name log.dirs", setup.source),
            Some(Err(error)) => error.message.clone(),
        };
        let text = format!("its Kafka's log.dirs are unknown, so `data` in kbo.toml could not be checked: {unknown}");
        let hint = match node.runner {
            crate::inventory::Runner::Pod => "run `kbo check` once its Kafka runs",
            _ => "set `config` of this node to the directory with Kafka's properties file",
        };
        self.warn(Some(node), text).advise(hint);
    }

    fn compare(&mut self, node: &Node, facts: &NodeFacts, setup: &KafkaSetup) {
        let dirs: Vec<&DirFacts> = data(facts).collect();
        let wanted: Vec<(&str, &KafkaDir)> = (setup.log_dirs.iter().map(|dir| ("log.dirs", dir)))
            .chain(setup.metadata_log_dir.iter().map(|dir| ("metadata.log.dir", dir)))
            .collect();
        let found: Vec<Option<usize>> = wanted
            .iter()
            .map(|(_, kafka)| dirs.iter().position(|dir| is_same(kafka, dir)))
            .collect();
        let lacking: Vec<&(&str, &KafkaDir)> = (wanted.iter().zip(&found))
            .filter_map(|(wanted, found)| found.is_none().then_some(wanted))
            .collect();
        let surplus: Vec<&DirFacts> = (dirs.iter().enumerate())
            .filter_map(|(at, dir)| (!found.contains(&Some(at))).then_some(*dir))
            .collect();
        // A running Kafka holds the lock on exactly the directories in kbo.toml. So the configuration that was read is
        // not the one in use, or the image has a link that leads there.
        let held = !surplus.is_empty() && surplus.iter().all(|dir| dir.locked);
        if !lacking.is_empty() && held && surplus.len() >= lacking.len() {
            let names: Vec<String> = lacking.iter().map(|(_, dir)| dir.path.clone()).collect();
            let text = format!(
                "{} names {} as log dirs, but kbo.toml names other directories, on which a running Kafka holds the lock",
                setup.source,
                some_of(&names)
            );
            let hint = "compare log.dirs with `data` of this node";
            self.warn(Some(node), text).advise(hint);
            return;
        }
        if !lacking.is_empty() {
            self.lacking(node, &lacking);
        }
        for dir in surplus.iter().filter(|_| lacking.is_empty()) {
            let text = format!(
                "{} is in `data`, but not in log.dirs of its Kafka ({})",
                dir.path, setup.source
            );
            let hint = "remove it from `data` of this node if Kafka no longer uses it";
            self.warn(Some(node), text).advise(hint);
        }
        let order: Vec<usize> = found[..setup.log_dirs.len()].iter().filter_map(|at| *at).collect();
        if lacking.is_empty() && !order.is_sorted() {
            let text = "`data` in kbo.toml lists its log dirs in a different order than log.dirs";
            self.note(Some(node), text);
        }
    }

    fn lacking(&mut self, node: &Node, lacking: &[&(&str, &KafkaDir)]) {
        let mut all = node.data.clone();
        for (key, dir) in lacking {
            let path = dir.configured_as.as_ref().unwrap_or(&dir.path);
            if !all.contains(path) {
                all.push(path.clone());
            }
            let inside = if *path == dir.path {
                String::new()
            } else {
                format!(" ({} in the container)", dir.path)
            };
            let text = format!(
                "{key} of its Kafka names {path}{inside}, which is missing from `data` in kbo.toml and would not be backed up"
            );
            self.refuse(Some(node), text);
        }
        // One line with all directories.
        let line = format!("set this for the node in kbo.toml: data = {all:?}");
        if let Some(last) = self.findings.last_mut().filter(|last| last.hint.is_none()) {
            last.hint = Some(line);
        }
    }

    /// Finds problems that do not show while Kafka runs but would keep it from starting again.
    pub(super) fn startable(&mut self) {
        if !self.backs_up_data() {
            return;
        }
        let mut seen: BTreeMap<&str, (&Node, &DirFacts)> = BTreeMap::new();
        for node in self.input.cluster.start_order() {
            let Some(Ok(facts)) = self.input.facts.get(&node.name) else {
                continue;
            };
            let is_up = matches!(&facts.container, Ok(Some(container)) if container.state.is_up());
            for dir in data(facts).filter(|dir| dir.presence == Presence::Filled && dir.error.is_none()) {
                self.identity(node, dir);
                let directory = dir.meta.as_ref().and_then(|meta| meta.directory_id.as_deref());
                if let Some(directory) = directory
                    && let Some((other, earlier)) = seen.insert(directory, (node, dir))
                {
                    let text = format!(
                        "{} has directory.id {directory}, and so has {} of {}: Kafka does not start with a duplicate id",
                        dir.path, earlier.path, other.name
                    );
                    let hint = "one of them is a copy: remove it from log.dirs and `data`";
                    self.refuse(Some(node), text).advise(hint);
                }
                if dir.read_only {
                    let text = format!(
                        "the filesystem of {} is mounted read-only: Kafka could not start again",
                        dir.path
                    );
                    let hint = "find the reason with dmesg on the node, and mount it read-write";
                    self.refuse(Some(node), text).advise(hint);
                } else if is_up && dir.free < FULL {
                    let text = format!(
                        "the filesystem of {} is full ({} free): Kafka could not start again",
                        dir.path,
                        human(dir.free)
                    );
                    self.refuse(Some(node), text).advise("make room there");
                }
            }
        }
    }

    fn identity(&mut self, node: &Node, dir: &DirFacts) {
        let what = match &dir.meta {
            None if !dir.has_meta => "has no meta.properties",
            None => "has a meta.properties that cannot be read",
            Some(meta) if meta.cluster_id.is_none() => "has a meta.properties without a readable cluster.id",
            Some(meta) if meta.node_id.is_none() => "has a meta.properties without a readable node.id",
            Some(_) => return,
        };
        let text = format!("{} {what}: Kafka would not accept it on its next start", dir.path);
        let hint =
            "restore the file (cluster.id and node.id as in the other log dirs), or remove the directory from log.dirs";
        self.refuse(Some(node), text).advise(hint);
    }
}

/// The node's log dirs.
pub(super) fn data(facts: &NodeFacts) -> impl Iterator<Item = &DirFacts> {
    facts.dirs.iter().filter(|dir| dir.dataset == Dataset::Data)
}

/// Whether the container exists but is not running.
pub(super) fn is_down(facts: &NodeFacts) -> bool {
    matches!(&facts.container, Ok(Some(container)) if container.state == ContainerState::Stopped)
}

/// Whether a directory in Kafka's configuration is the same as one in kbo.toml.
pub(super) fn is_same(kafka: &KafkaDir, dir: &DirFacts) -> bool {
    kafka.is(&dir.path, dir.file)
}

/// Warnings about log dirs that a new container would not get.
fn in_anonymous_volumes(node: &Node, facts: &NodeFacts) -> Vec<Finding> {
    let warning = |(dir, mount): (&str, &Mount)| {
        let (volume, place) = (anonymous_volume(&mount.source).unwrap_or_default(), &mount.destination);
        let text = format!(
            "the log dir {dir} is in an anonymous volume: once the container is removed, as by `docker compose down`, the next one starts empty"
        );
        let hint = format!(
            "stop the producers, run `kbo backup`, mount a named volume at {place} itself, not above it, and run `kbo restore latest`; until then the records are in the volume {volume}"
        );
        Finding::warning(text).on(&node.name).hint(hint)
    };
    anonymous_log_dirs(facts).into_iter().map(warning).collect()
}

/// The refusal to remove a container whose successor would not get its log dirs.
pub(crate) fn orphaned_by_removal(node: &Node, facts: &NodeFacts) -> Option<Finding> {
    let container = facts.container.as_ref().ok()?.as_ref()?;
    // Kafka's settings may be unreadable, so `data` counts too. It has paths of the node, or of the container.
    let of_kafka = facts
        .kafka
        .iter()
        .flatten()
        .flat_map(KafkaSetup::dirs)
        .map(|dir| &dir.path);
    let (dir, volume) = of_kafka.chain(&node.data).find_map(|dir| {
        let source = mount_around(container, dir).map_or(dir, |mount| &mount.source);
        Some((dir, anonymous_volume(source)?))
    })?;
    let text =
        format!("the log dir {dir} is in an anonymous volume: the next container would start without its records");
    let hint = format!(
        "`kbo run --recreate` passes the volume on; or stop the producers, run `kbo backup`, add --force here, and run `kbo restore latest` in the next container; the volume {volume} stays"
    );
    Some(Finding::refusal(text).on(&node.name).hint(hint))
}

/// Kafka's directories that are in an anonymous volume, as paths in the container, each with its mount.
pub(super) fn anonymous_log_dirs(facts: &NodeFacts) -> Vec<(&str, &Mount)> {
    log_dirs_in(facts, |mount| anonymous_volume(&mount.source).is_some())
}

/// Findings about log dirs in a volume of the type tmpfs. During a run, a helper container keeps such a volume mounted.
pub(crate) fn in_tmpfs_volumes(node: &Node, facts: &NodeFacts, finding: fn(String) -> Finding) -> Vec<Finding> {
    let is_tmpfs = |mount: &Mount| matches!(&mount.by_engine, Some(EngineMount::Device(device)) if device == "tmpfs");
    let dirs = log_dirs_in(facts, is_tmpfs).into_iter().filter(|_| !is_down(facts));
    let text =
        |dir| format!("the log dir {dir} is in memory (tmpfs): its volume is emptied when no running container has it");
    let hint = "take a backup before a stop, which then needs --force, and restore it after the next start";
    dirs.map(|(dir, _)| finding(text(dir)).on(&node.name).hint(hint))
        .collect()
}

fn log_dirs_in(facts: &NodeFacts, is_wanted: impl Fn(&Mount) -> bool) -> Vec<(&str, &Mount)> {
    let (Ok(Some(container)), Some(Ok(setup))) = (&facts.container, &facts.kafka) else {
        return vec![];
    };
    let wanted = setup.dirs().filter_map(|dir| {
        let mount = mount_around(container, &dir.path)?;
        is_wanted(mount).then_some((dir.path.as_str(), mount))
    });
    wanted.collect()
}

/// The innermost mount that has this path of the container.
fn mount_around<'a>(container: &'a ContainerFacts, path: &str) -> Option<&'a Mount> {
    let mounts = container.mounts.iter();
    let around = mounts.filter(|mount| Path::new(path).starts_with(&mount.destination));
    around.max_by_key(|mount| mount.destination.len())
}
