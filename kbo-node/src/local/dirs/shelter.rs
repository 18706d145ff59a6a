//! Keeps kbo's files out of the reach of the node's container. A service or a pod may write wherever its agent can.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{NodeError, Storage};
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::docker::mounts::needs_shelter;

use crate::data::shelter;
use crate::data::work::Place;
use crate::local::{Inspected, LocalNode, blocking};

/// An agent has to start even if the engine hangs. It then uses only a shelter that exists.
const PATIENCE: Duration = Duration::from_secs(5);

impl LocalNode {
    /// Finds the node's directories, and the place for kbo's files.
    pub(crate) async fn find_shelters(&mut self) -> Result<(), NodeError> {
        if self.is_companion() || !self.spec.runner.is_container() {
            return self.find_unmounted().await;
        }
        prefer_parents(&mut self.spec);
        self.find_unmounted().await?;
        let found = tokio::time::timeout(PATIENCE, self.inspect()).await;
        let container = found.ok().and_then(Result::ok).flatten().filter(|container| {
            let user = container.facts.definition["Config"]["User"].as_str();
            needs_shelter(user.unwrap_or_default(), &container.command, &container.targets())
        });
        for dir in self.spec.dirs.clone() {
            let reach = container.as_ref().and_then(|container| self.reach(container, &dir));
            let reach = reach.and_then(|reach| self.spec.seen_here(&reach));
            // A helper's own files lie above its mounts.
            let reach = reach.filter(|reach| self.spec.engine_paths.iter().all(|(seen, _)| reach != Path::new(seen)));
            blocking(move || {
                shelter::choose(&dir, reach.as_deref());
                Ok::<_, NodeError>(())
            })
            .await?;
        }
        Ok(())
    }

    /// The outermost directory around `dir` to which the container can write, as a path of the engine's machine.
    fn reach(&self, container: &Inspected, dir: &DirSpec) -> Option<PathBuf> {
        let there = self.on_host(dir);
        let layer = match self.unmounted_at(container, &dir.label).map(|one| one.storage) {
            Some(Storage::Layer) => there.ancestors().nth(Path::new(&dir.label).components().count() - 1),
            Some(_) => return Some("/".into()),
            None => None,
        };
        let mounts = container.facts.mounts.iter();
        let sources = mounts.filter(|mount| mount.writable && mount.source.starts_with('/'));
        let all = sources.map(|mount| self.source(mount)).chain(layer.map(Path::to_owned));
        all.filter(|source| there.starts_with(source)).min()
    }

    /// Whether a start can reach the snapshots, or the data that a restore replaces.
    pub(crate) fn is_exposed(&self, container: &Inspected) -> bool {
        let is_safe = |dir: &DirSpec| match (self.reach(container, dir), Place::of(dir)) {
            (Some(reach), Ok(place)) => !self.spec.on_engine(&place.beside).starts_with(reach),
            _ => !dir.is_log_dir(),
        };
        !self.spec.runner.is_container() || !self.spec.dirs.iter().all(is_safe)
    }
}

/// Reaches a helper's mounts through those of their parents, because neither a link nor a rename crosses a mount. A source that
/// is a symbolic link or another filesystem keeps its own.
fn prefer_parents(spec: &mut NodeSpec) {
    let id = |path: &Path| fs::symlink_metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    for (own, there) in spec.engine_paths.clone() {
        let there = Path::new(&there);
        let parent = spec
            .engine_paths
            .iter()
            .find(|(_, above)| there.parent() == Some(Path::new(above)));
        let Some(((parent, _), name)) = parent.zip(there.file_name()) else {
            continue;
        };
        let (wider, device) = (
            Path::new(parent).join(name),
            id(parent.as_ref()).map(|(device, _)| device),
        );
        if id(&wider).is_none_or(|file| Some(file) != id(own.as_ref()) || Some(file.0) != device) {
            continue;
        }
        let moved = |path: &Path| match path.strip_prefix(&own) {
            Ok(rest) => wider.components().chain(rest.components()).collect(),
            Err(_) => path.to_owned(),
        };
        for dir in &mut spec.dirs {
            dir.path = moved(&dir.path);
        }
        for (_, seen) in &mut spec.seen_paths {
            *seen = moved(Path::new(seen)).to_string_lossy().into_owned();
        }
        spec.engine_paths.retain(|(seen, _)| *seen != own);
    }
}
