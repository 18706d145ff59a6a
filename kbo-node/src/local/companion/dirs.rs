//! Whether a companion's directories on its host are what its container sees, and all of that. Kafka names its log dirs; here only the
//! mounts can tell that a backup would be incomplete, or that a restore would replace somebody else's data.

use std::path::{Component, Path, PathBuf};

use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{ContainerFacts, DirFacts, EngineMount, Mount, NodeError};
use kbo_transport::agent::paths::{innermost, on_node};

use crate::local::LocalNode;
use crate::local::dirs::unmounted::is_in_memory;

/// Other running containers, as (directory, container).
#[derive(Default)]
pub(in crate::local) struct Sharers {
    pub(in crate::local) writers: Vec<(String, String)>,
    pub(in crate::local) readers: Vec<(String, String)>,
}

impl LocalNode {
    /// Adds to the facts of the directories, each with its links that lead outside. Returns the other containers that mount them.
    pub(in crate::local) async fn judge_dirs(
        &self,
        container: &ContainerFacts,
        facts: &mut [DirFacts],
        links: Vec<Vec<(PathBuf, PathBuf)>>,
    ) -> Result<Sharers, NodeError> {
        if facts.is_empty() {
            return Ok(Sharers::default());
        }
        for ((dir, facts), links) in self.spec.dirs.iter().zip(facts).zip(links) {
            facts.error = self.misplaced(container, dir).await.or(facts.error.take());
            for (link, target) in links {
                let seen = self.seen_inside(container, &self.on_host(dir).join(&link)).pop();
                let in_layer = self.is_in_layer(dir).then(|| Path::new(&dir.label).join(&link));
                let Some(inside) = in_layer.or(seen.map(|(_, inside)| inside)) else {
                    continue;
                };
                let target = without_dots(&inside.with_file_name(target));
                if self.has_other_data(container, &target).await {
                    let (link, path) = (link.display(), self.as_configured(container, &target));
                    facts.error.get_or_insert(format!(
                        "its symbolic link {link} leads to data that a backup would lack (add {path} to `data`)"
                    ));
                    break;
                }
            }
        }
        self.sharers(container).await
    }

    async fn misplaced(&self, container: &ContainerFacts, dir: &DirSpec) -> Option<String> {
        let (name, here) = (&self.spec.container, self.on_host(dir));
        if self.is_in_layer(dir) {
            return self
                .lacking_in_layer(dir)
                .or(self.inner_mount(container, dir.label.as_ref()).await);
        }
        let seen = self.seen_inside(container, &here);
        if !self.is_mounted(container, dir) || (self.is_helper() && is_in_memory(container, &dir.label)) {
            let hint = match on_node(&container.mounts, &dir.label).filter(|_| !self.is_helper()) {
                Some(path) => format!(
                    "with this transport, `data` has the path on the host: {}",
                    path.display()
                ),
                None => {
                    "kbo cannot take it from this container's layer: mount a volume there, or take it out of `data`"
                        .to_owned()
                }
            };
            return Some(format!(
                "it is in no volume or bind mount of the container {name} ({hint})"
            ));
        }
        for (mount, inside) in seen {
            if matches!(mount.by_engine, Some(EngineMount::Device(_))) && !self.is_helper() {
                return Some(format!(
                    "its volume is mounted only while {name} runs (use transport = \"docker\")"
                ));
            }
            if let Some(inner) = self.inner_mount(container, &inside).await {
                return Some(inner);
            }
        }
        None
    }

    /// Whether the container sees the directory of its host, or a part of it.
    pub(super) fn is_mounted(&self, container: &ContainerFacts, dir: &DirSpec) -> bool {
        let here = self.on_host(dir);
        let is_within = |mount| self.source(mount).starts_with(&here);
        !self.seen_inside(container, &here).is_empty() || container.mounts.iter().any(is_within)
    }

    fn is_in_layer(&self, dir: &DirSpec) -> bool {
        self.unmounted.iter().any(|one| one.is(dir))
    }

    async fn inner_mount(&self, container: &ContainerFacts, inside: &Path) -> Option<String> {
        let name = &self.spec.container;
        for inner in &container.mounts {
            let at = Path::new(&inner.destination);
            // A single file that is mounted there is configuration.
            if at.starts_with(inside)
                && self.has_other_data(container, at).await
                && self.runtime.is_dir(name, &inner.destination).await
            {
                let path = self.as_configured(container, at);
                return Some(format!(
                    "{name} has another mount at {}, which a backup would lack (add {path} to `data`)",
                    at.display()
                ));
            }
        }
        None
    }

    /// Whether a path of the container has data that no directory covers. A socket has none, and nor has a program of the image.
    async fn has_other_data(&self, container: &ContainerFacts, inside: &Path) -> bool {
        let (name, path) = (&self.spec.container, inside.to_string_lossy());
        let mount = innermost(&container.mounts, inside);
        let there = on_node(&container.mounts, &path).map(|there| self.resolved(&there));
        let is_covered =
            there.is_some_and(|there| self.spec.dirs.iter().any(|dir| there.starts_with(self.on_host(dir))));
        let is_in_own = |dir: &DirSpec| self.is_in_layer(dir) && inside.starts_with(&dir.label);
        let is_covered = is_covered || mount.is_none() && self.spec.dirs.iter().any(is_in_own);
        if is_covered || is_in_memory(container, &path) || mount.is_some_and(|mount| !mount.writable) {
            return false;
        }
        (mount.is_some() || self.runtime.is_dir(name, &path).await) && self.runtime.is_filled(name, &path).await
    }

    /// One that mounts a whole project, or the machine's root, does not count.
    async fn sharers(&self, container: &ContainerFacts) -> Result<Sharers, NodeError> {
        let mut sharers = Sharers::default();
        for name in self.runtime.running().await? {
            let other = self
                .inspect_named(&name)
                .await?
                .filter(|other| other.facts.id != container.id);
            let mounts = other.map(|other| other.facts.mounts).unwrap_or_default();
            for dir in &self.spec.dirs {
                let here = self.on_host(dir);
                let own = self.seen_inside(container, &here);
                let shares = |source: PathBuf| {
                    source.starts_with(&here)
                        || (here.starts_with(&source)
                            && own.iter().any(|(own, _)| source.starts_with(self.source(own))))
                };
                if mounts.iter().any(|mount| mount.writable && shares(self.source(mount))) {
                    sharers.writers.push((dir.label.clone(), name.clone()));
                } else if mounts.iter().any(|mount| self.source(mount).starts_with(&here)) {
                    sharers.readers.push((dir.label.clone(), name.clone()));
                }
            }
        }
        Ok(sharers)
    }

    /// Where the container sees a path of its host, and by which mounts.
    pub(in crate::local) fn seen_inside<'a>(
        &self,
        container: &'a ContainerFacts,
        path: &Path,
    ) -> Vec<(&'a Mount, PathBuf)> {
        let seen = |mount: &'a Mount| {
            Some((
                mount,
                Path::new(&mount.destination).join(path.strip_prefix(self.source(mount)).ok()?),
            ))
        };
        container
            .mounts
            .iter()
            .filter(|mount| mount.source.starts_with('/'))
            .filter_map(seen)
            .collect()
    }

    /// How kbo.toml would name a path of the container.
    fn as_configured(&self, container: &ContainerFacts, inside: &Path) -> String {
        let there = on_node(&container.mounts, &inside.to_string_lossy()).filter(|_| !self.is_helper());
        there.as_deref().unwrap_or(inside).display().to_string()
    }

    pub(in crate::local) fn is_helper(&self) -> bool {
        !self.spec.seen_paths.is_empty()
    }

    pub(in crate::local) fn on_host(&self, dir: &DirSpec) -> PathBuf {
        self.resolved(&self.spec.on_engine(&dir.path))
    }

    pub(in crate::local) fn source(&self, mount: &Mount) -> PathBuf {
        self.resolved(Path::new(&mount.source))
    }

    /// A helper does not see the links of its host.
    fn resolved(&self, path: &Path) -> PathBuf {
        path.canonicalize()
            .ok()
            .filter(|_| !self.is_helper())
            .unwrap_or_else(|| path.to_owned())
    }
}

fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}
