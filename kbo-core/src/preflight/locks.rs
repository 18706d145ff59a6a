//! Evidence that a running Kafka does not work on the directories in kbo.toml: it locks each of its log dirs.

use super::Finding;
use crate::inventory::Node;
use crate::ports::node::{ContainerFacts, ContainerState, KafkaDir, KafkaSetup, LogDirFacts, LogDirLock, NodeFacts};
use crate::text::some_of;

/// The log dirs that a running container has not locked. This is evidence only if its Kafka has answered before the facts were
/// collected: one that is starting has no locks yet.
pub(crate) struct Unlocked<'a> {
    node: &'a Node,
    setup: Option<&'a KafkaSetup>,
    dirs: Vec<&'a LogDirFacts>,
    /// Kafka was started on these directories and has lost them: their disk has failed, or they were emptied.
    pub(crate) are_lost: bool,
}

impl<'a> Unlocked<'a> {
    /// `None` if Kafka holds all the locks that it should, or if that cannot be known.
    pub(crate) fn of(node: &'a Node, facts: &'a NodeFacts) -> Option<Self> {
        let container = facts.container.as_ref().ok()?.as_ref()?;
        if container.state != ContainerState::Running || has_own_kernel(container) {
            return None;
        }
        let is_free = |dir: &&LogDirFacts| dir.lock == LogDirLock::Free;
        let holds_any = !facts.log_dirs.iter().all(|dir| is_free(&dir));
        let locks_metadata = locks_metadata_log(facts);
        // A controller locks only the directory of its metadata log.
        if !node.role.is_broker() && (holds_any || !locks_metadata) {
            return None;
        }
        let setup = facts.kafka.as_ref().and_then(|setup| setup.as_ref().ok());
        let setup = setup.filter(|setup| !setup.log_dirs.is_empty() || setup.default_log_dir.is_some());
        let metadata = setup.and_then(|setup| setup.metadata_log_dir.as_ref());
        let is_due =
            |dir: &&LogDirFacts| locks_metadata || !metadata.is_some_and(|kafka| kafka.is(&dir.path, dir.file));
        let dirs: Vec<&LogDirFacts> = facts.log_dirs.iter().filter(is_free).filter(is_due).collect();
        let is_lost = |dir: &&LogDirFacts| is_configured(setup, dir) && (holds_any || dir.meta.is_none());
        (!dirs.is_empty()).then(|| Self {
            node,
            setup,
            are_lost: dirs.iter().all(is_lost),
            dirs,
        })
    }

    /// The refusal, with the directories that Kafka uses instead.
    pub(crate) fn refusal(&self) -> Finding {
        let (message, hint) = self.explained();
        Finding::refusal(message).on(&self.node.name).hint(hint)
    }

    fn explained(&self) -> (String, String) {
        let paths: Vec<String> = self.dirs.iter().map(|dir| dir.path.clone()).collect();
        let (paths, name) = (some_of(&paths), &self.node.name);
        if self.are_lost {
            return (
                format!("its Kafka has given up {paths}: it holds no lock there"),
                format!(
                    "see {}, repair the disk, then run `kbo restart {name}`",
                    self.node.logs()
                ),
            );
        }
        let unused = format!("its Kafka does not use {paths}: it holds no lock there");
        let is_elsewhere = !self.dirs.iter().all(|dir| is_configured(self.setup, dir));
        let Some(setup) = self.setup.filter(|_| is_elsewhere) else {
            return (
                format!("{unused}, so it was started with other log.dirs, or the directory was replaced since"),
                format!(
                    "{} shows the log.dirs in use; put those into `data` of this node, or run `kbo restart {name}` to leave them",
                    self.node.logs()
                ),
            );
        };
        let used: Vec<String> = setup.dirs().map(shown).collect();
        let listed: Vec<&String> = setup
            .dirs()
            .map(|dir| dir.configured_as.as_ref().unwrap_or(&dir.path))
            .collect();
        let reason = match setup.default_log_dir {
            Some(_) => format!("Kafka's default, since {} names no log.dirs", setup.source),
            None => format!("by {}", setup.source),
        };
        (
            format!("{unused}, and writes to {} ({reason})", some_of(&used)),
            format!(
                "to back up what it serves now, set data = {listed:?} for this node. Do that before you correct log.dirs (KAFKA_LOG_DIRS), which leaves those records behind"
            ),
        )
    }
}

/// Why a started container does not have the directories that its node had `before` it was created; `None` if it has them.
pub(crate) fn other_directory(before: &[LogDirFacts], now: &NodeFacts) -> Option<String> {
    now.log_dirs.iter().find_map(|dir| {
        let (path, is_remounted) = (&dir.path, dir.lock == LogDirLock::Remounted);
        let earlier = before.iter().find(|earlier| earlier.path == *path);
        match (earlier, earlier.and_then(LogDirFacts::directory_id), dir.directory_id()) {
            (_, Some(old), Some(new)) => (old != new).then(|| {
                format!("its Kafka runs on another directory at {path}: its directory.id is {new}, not {old}")
            }),
            (Some(earlier), ..) if earlier.meta.is_none() || earlier.meta_sha256 == dir.meta_sha256 => None,
            _ => is_remounted.then(|| format!("its Kafka runs on another directory at {path}: the mount has changed")),
        }
    })
}

/// Whether Kafka's configuration names the directory, or is unknown.
fn is_configured(setup: Option<&KafkaSetup>, dir: &LogDirFacts) -> bool {
    setup.is_none_or(|setup| setup.dirs().any(|kafka| kafka.is(&dir.path, dir.file)))
}

fn shown(dir: &KafkaDir) -> String {
    match &dir.configured_as {
        Some(path) if *path == dir.path => path.clone(),
        Some(path) => format!("{path}, which is {} in the container", dir.path),
        None => format!("{} in the container", dir.path),
    }
}

/// Locks in a sandbox are not the machine's.
fn has_own_kernel(container: &ContainerFacts) -> bool {
    let runtime = container.definition["HostConfig"]["Runtime"]
        .as_str()
        .unwrap_or_default();
    ["runsc", "gvisor", "kata", "krun"]
        .iter()
        .any(|name| runtime.contains(name))
}

/// Controllers, and brokers with a `metadata.log.dir` of its own, lock that directory since KAFKA-14557. Kafka 3.5 has it, which is
/// Confluent's 7.5. If the version is unknown, a directory id shows that it is at least 3.7.
fn locks_metadata_log(facts: &NodeFacts) -> bool {
    let version = facts.kafka_version.as_deref().and_then(|version| {
        let mut numbers = version.split('.').map(str::parse::<u32>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    });
    match version {
        Some((3 | 7, minor)) => minor >= 5,
        Some((major, _)) => major > 3,
        None => facts.log_dirs.iter().any(|dir| dir.directory_id().is_some()),
    }
}
