//! The identity of the node's log dirs, and whether Kafka has locked them.

use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{ContainerState, DirFacts, KafkaSetup, LogDirFacts, LogDirLock, NodeError, Storage};

use crate::data::facts;
use crate::data::work::Place;
use crate::local::{Inspected, LocalNode, blocking};

impl LocalNode {
    pub(crate) async fn log_dirs(&self, container: Option<&Inspected>) -> Result<Vec<LogDirFacts>, NodeError> {
        let dirs = self.spec.log_dirs();
        let looked_at = dirs.clone();
        let look = move || Ok::<_, NodeError>(looked_at.iter().map(facts::log_dir_facts).collect());
        let mut found: Vec<LogDirFacts> = blocking(look).await?;
        let running = container.filter(|container| container.facts.state == ContainerState::Running);
        for (dir, facts) in dirs.iter().zip(&mut found) {
            if let Some(unmounted) = container.and_then(|container| self.unmounted_at(container, &dir.label)) {
                facts.storage = unmounted.storage;
                if running.is_some() {
                    facts.lock = unmounted.lock();
                }
            } else if facts.lock == LogDirLock::Free
                && running.is_some_and(|container| self.is_remounted(container, dir))
            {
                *facts = self.through_the_engine(&dir.label).await;
            } else if facts.lock == LogDirLock::Free
                && running.is_some_and(|container| self.misreported(&container.facts, dir).is_some())
            {
                facts.lock = LogDirLock::Unknown;
            }
        }
        Ok(found)
    }

    /// Adds to the facts of these directories what would keep a snapshot from having each of their files once.
    pub(crate) async fn judge_coverage(&self, container: &Inspected, dirs: &[DirSpec], facts: &mut [DirFacts]) {
        let places = Vec::from_iter(dirs.iter().filter_map(|dir| Some((dir, Place::of(dir).ok()?.live))));
        for (dir, facts) in dirs.iter().zip(facts) {
            if let Some((_, own)) = places.iter().find(|(other, _)| *other == dir) {
                let outer = places
                    .iter()
                    .find(|(other, path)| *other != dir && own.starts_with(path));
                facts.inside = outer.map(|(outer, _)| outer.label.clone());
            }
            let unmounted = self.unmounted_at(container, &dir.label);
            if dir.is_log_dir() && unmounted.is_some_and(|one| one.storage == Storage::Layer) {
                facts.in_image = self.complete_layer(&container.facts, &dir.label, &dir.path).await;
            }
        }
    }

    /// Kafka's directories that are in no mount, and formatted. A link in the image may still lead to one of `known`.
    pub(crate) async fn in_container(&self, setup: &KafkaSetup, known: &[LogDirFacts]) -> Vec<String> {
        let mut found = vec![];
        for dir in setup.dirs() {
            if dir.configured_as.is_none()
                && let Some(sum) = self.through_the_engine(&dir.path).await.meta_sha256
                && known.iter().all(|known| known.meta_sha256 != Some(sum))
            {
                found.push(dir.path.clone());
            }
        }
        found
    }

    /// A helper container has the mounts that the node's container had when the helper was made, and kbo.toml names paths in the
    /// node's container. A replacement may have something else there. So may a new container at a path that the machine lacks.
    fn is_remounted(&self, container: &Inspected, dir: &DirSpec) -> bool {
        let is_helper = !self.spec.engine_paths.is_empty();
        (is_helper || (self.was_missing && !dir.path.exists()))
            && self.spec.in_container(&container.facts.mounts, &dir.label).as_ref() != Some(&dir.path)
    }

    async fn through_the_engine(&self, dir: &str) -> LogDirFacts {
        let path = |name: &str| format!("{}/{name}", dir.trim_end_matches('/'));
        let meta = self.runtime.file(&self.spec.container, &path("meta.properties")).await;
        let meta = meta.and_then(|bytes| String::from_utf8(bytes).ok());
        let mut facts = facts::identified(dir, meta.as_deref());
        facts.lock = match self.runtime.file(&self.spec.container, &path(".lock")).await {
            Some(_) => LogDirLock::Remounted,
            None => LogDirLock::Free,
        };
        facts
    }
}
