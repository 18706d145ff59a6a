//! The one rule before a swap, for nodes and companions: kbo replaces what the container mounts, and nothing else.
//!
//! An engine can report a whole volume although the container mounts only a subpath, and a swap would then replace the data of other
//! services. So its answer is checked: against the kernel for a running container, and against the files that Docker shows for a stopped
//! one. A stopped container of Podman needs Podman's own API, and is refused if a proxy blocks that.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::{ContainerFacts, ContainerState, DirFacts, Mount, NodeError, NodeErrorKind};
use kbo_kafka::files::rules::WITHIN_LOG_DIR;
use rustix::fs::OFlags;

use super::unmounted::in_other_kind;
use crate::data::work;
use crate::local::LocalNode;
use crate::local::runner::processes::Processes;

const REMEDY: &str = "mount the subpath's folder by its path, or a volume of its own";

impl LocalNode {
    /// Adds to the facts of these directories what a restore would replace beyond the container's mounts.
    pub(crate) async fn judge_extent(&self, container: &ContainerFacts, dirs: &[DirSpec], facts: &mut [DirFacts]) {
        for (dir, facts) in dirs.iter().zip(facts) {
            let names_inner_path = self.is_helper() || !dir.path.exists();
            let in_other = in_other_kind(container, &dir.label).filter(|_| names_inner_path);
            let misreported = match container.state {
                ContainerState::Stopped => self.unseen(container, dir).await,
                _ => self.misreported(container, dir),
            };
            if let Some(why) = in_other.or(misreported) {
                // A backup would have the wrong files too, and what was seen in them is not about this node.
                facts.unknown_dirs.clear();
                facts.unsupported.clear();
                (facts.error, facts.irreplaceable) = (Some(why.clone()), Some(why));
            } else if let Some(why) = self.beyond(container, dir) {
                facts.irreplaceable = Some(why);
            }
        }
    }

    /// The same right before a swap, since the container may be another one by now.
    pub(crate) async fn refuse_beyond(&self, dirs: &[DirSpec]) -> Result<(), NodeError> {
        let Some(container) = self.inspect().await? else {
            return Ok(());
        };
        let refusal = |dir| Some((dir, self.beyond(&container.facts, dir)?));
        dirs.iter()
            .find_map(refusal)
            .map_or(Ok(()), |(dir, why): (&DirSpec, _)| {
                Err(NodeError::new(
                    NodeErrorKind::State,
                    format!("{} cannot be replaced: {why}", dir.label),
                ))
            })
    }

    /// A directory above mounts may have nothing but them. Only where Kafka's properties are mounted as a file does kbo.toml name their folder.
    fn beyond(&self, container: &ContainerFacts, dir: &DirSpec) -> Option<String> {
        let (here, is_config) = (self.on_host(dir), dir.dataset == Dataset::Config);
        let mounts = container.mounts.iter().filter(|mount| mount.source.starts_with('/'));
        let sources = Vec::from_iter(
            mounts
                .filter(|mount| mount.writable || is_config)
                .map(|mount| self.source(mount)),
        );
        let inner = sources.iter().find(|source| source.starts_with(&here))?;
        let is_file = |source: &PathBuf| {
            source
                .strip_prefix(&here)
                .is_ok_and(|rest| dir.path.join(rest).is_file())
        };
        if is_config && sources.iter().any(is_file) {
            return None;
        }
        let other = unmounted(&dir.path, &here, &sources)?;
        Some(format!(
            "it holds {}, which {} does not mount (set `{}` to what it mounts, such as {})",
            other.display(),
            self.spec.container,
            dir.dataset,
            inner.display()
        ))
    }

    /// For a stopped container, of which the kernel knows nothing: an entry of a whole volume that the container would not see. Docker
    /// mounts the volumes for such a question as it does for a start, and Podman does not.
    async fn unseen(&self, container: &ContainerFacts, dir: &DirSpec) -> Option<String> {
        let mut seen = self.seen_inside(container, &self.on_host(dir)).into_iter();
        let (mount, _) = seen.find(|(mount, _)| mount.source.ends_with("/_data"))?;
        if container.definition["HostConfig"]["Runtime"].as_str()? == "oci" {
            let name = &self.spec.container;
            return self.runtime.hides_subpaths(name).await.then(|| {
                format!("this socket does not tell how much of the volume the stopped {name} mounts (start it, or use Podman's own socket)")
            });
        }
        let entries = fs::read_dir(self.spec.seen_here(Path::new(&mount.source))?)
            .ok()?
            .flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        for name in Vec::from_iter(names.filter(|name| !name.contains(".kbo")).take(2)) {
            let (path, its_name) = (format!("{}/{name}", mount.destination), &self.spec.container);
            let is_still_here = || {
                self.spec
                    .seen_here(&Path::new(&mount.source).join(&name))
                    .is_some_and(|here| here.exists())
            };
            if self.runtime.lacks(its_name, &path).await && is_still_here() {
                return Some(format!(
                    "the engine says that {its_name} mounts {}, but does not show it {name} of that ({REMEDY})",
                    mount.source
                ));
            }
        }
        None
    }

    /// Holds the engine's answer against the mount table of a running container.
    pub(crate) fn misreported(&self, container: &ContainerFacts, dir: &DirSpec) -> Option<String> {
        let entrance = Processes::of(&container.id)
            .entrance()
            .filter(|_| self.service.is_none())?;
        let table = fs::read(entrance.path("mountinfo")).ok()?;
        let is_wider = |mount: &&Mount| {
            let seen = entrance
                .open(&mount.destination, OFlags::DIRECTORY)
                .ok()?
                .metadata()
                .ok()?;
            let source = self.spec.seen_here(Path::new(&mount.source))?;
            let mut roots = kbo_disk::mounts::mounts_in(&table).filter(|(_, at)| at == Path::new(&mount.destination));
            let part = roots.find_map(|(root, _)| subpath(&source, &root, (seen.dev(), seen.ino())))?;
            Some(format!(
                "the engine says that {} mounts {}, but the kernel shows only {} of that ({REMEDY})",
                self.spec.container,
                mount.source,
                part.display()
            ))
        };
        let seen = self.seen_inside(container, &self.on_host(dir));
        seen.iter().find_map(|(mount, _)| is_wider(mount))
    }
}

/// The first entry of a directory that is in none of the `sources`. `there` is the directory's path beside those.
fn unmounted(here: &Path, there: &Path, sources: &[PathBuf]) -> Option<PathBuf> {
    if sources.iter().any(|source| there.starts_with(source)) {
        return None;
    }
    if !sources.iter().any(|source| source.starts_with(there)) {
        return Some(there.to_owned());
    }
    let names = fs::read_dir(here).ok()?.flatten().map(|entry| entry.file_name());
    let mut names = names.filter(|name| {
        ![work::FOLDER, WITHIN_LOG_DIR, "lost+found"]
            .iter()
            .any(|own| name == own)
    });
    names.find_map(|name| unmounted(&here.join(&name), &there.join(&name), sources))
}

/// The end of a mount's `root` that leads from `source` down to the directory with this device and inode. A directory that has only
/// been replaced since the container's start has none.
fn subpath(source: &Path, root: &Path, file: (u64, u64)) -> Option<PathBuf> {
    let ends = root
        .ancestors()
        .skip(1)
        .filter_map(|above| root.strip_prefix(above).ok());
    let is_it = |path: &Path| fs::symlink_metadata(path).is_ok_and(|meta| (meta.dev(), meta.ino()) == file);
    let mut ends = ends.filter(|_| !is_it(source));
    ends.find(|end| is_it(&source.join(end))).map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_counts_as_mounted_only_if_all_in_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["db/data", "db/wal", ".kbo"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        let other = |sources: &[&str]| {
            unmounted(
                dir.path(),
                dir.path(),
                &Vec::from_iter(sources.iter().map(|name| at(name))),
            )
        };
        assert_eq!(
            (other(&[""]), other(&["db"]), other(&["db/data", "db/wal"])),
            (None, None, None)
        );
        assert_eq!(other(&["db/data"]), Some(at("db/wal")));

        let meta = fs::metadata(at("db/data")).unwrap();
        let hidden = |source: &str| subpath(&at(source), "/volumes/v/db/data".as_ref(), (meta.dev(), meta.ino()));
        assert_eq!(
            [hidden(""), hidden("db/data"), hidden("db/wal")],
            [Some("db/data".into()), None, None]
        );
    }
}
