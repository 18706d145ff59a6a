//! Log dirs without a volume: in the container's writable layer, or in a tmpfs.
//!
//! The layer is a directory of the engine's machine, so snapshots, swaps and leases work there as beside a volume. Kafka's files in it
//! are changed only while the container is stopped, because a mounted overlay does not notice such changes. A tmpfs is reached through
//! a process of the container, and is gone with it.
//!
//! The image's files are copied up into the layer first, and a restored directory is marked opaque.

use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::{ContainerFacts, LogDirLock, NodeError, NodeErrorKind, Storage};
use kbo_core::text::quoted;
use kbo_transport::agent::paths::{innermost, on_node};
use rustix::fs::{OFlags, XattrFlags};

use crate::data::reuse::VERIFIED;
use crate::data::{facts, work};
use crate::local::runner::processes::{Member, Processes};
use crate::local::{Inspected, LocalNode, blocking};

/// The attribute of a directory in a layer that hides the image's. A rootless engine uses the second name.
const OPAQUE: [&str; 2] = ["trusted.overlay.opaque", "user.overlay.opaque"];

/// The attribute of a file in a layer whose content is still in the image.
const METACOPY: [&str; 2] = ["trusted.overlay.metacopy", "user.overlay.metacopy"];

/// A directory that exists in one container alone.
pub(crate) struct Unmounted {
    container: String,
    dir: DirSpec,
    pub(crate) storage: Storage,
}

/// Whether a path of the container is in a tmpfs.
pub(crate) fn is_in_memory(container: &ContainerFacts, path: &str) -> bool {
    let by_option = container.definition["HostConfig"]["Tmpfs"].as_object();
    let by_option = by_option.into_iter().flatten().map(|(at, _)| (at.as_str(), true));
    let mounts = container.mounts.iter();
    let mounts = mounts.map(|mount| {
        (
            mount.destination.as_str(),
            !mount.source.starts_with('/') && mount.other_kind.is_none(),
        )
    });
    let all = [("/dev/shm", true)].into_iter().chain(mounts).chain(by_option);
    let around = all.filter(|(at, _)| Path::new(path).starts_with(at));
    let innermost = around.max_by_key(|(at, _)| Path::new(at).components().count());
    innermost.is_some_and(|(_, is_tmpfs)| is_tmpfs)
}

/// Why kbo cannot work on a path of the container, if that is in an image or another mount without a directory of its own.
pub(crate) fn in_other_kind(container: &ContainerFacts, path: &str) -> Option<String> {
    let kind = innermost(&container.mounts, path.as_ref())?.other_kind.as_ref()?;
    Some(format!(
        "it is in a mount of the type {kind}, on which kbo cannot work (take it out of kbo.toml, or use a volume or a bind mount)"
    ))
}

/// The error for a log dir in a layer that kbo cannot work on.
fn out_of_reach(container: &str, dir: &str, why: &str) -> NodeError {
    let text = format!("container {container}: {dir} is not in a volume or bind mount, and {why}");
    let (saved, dir) = (quoted(&format!("{container}{}", dir.replace('/', "-"))), quoted(dir));
    NodeError::new(NodeErrorKind::State, text).hint(format!(
        "if it is down, `docker start {container}` and try again. Otherwise save the data with `docker pause {container}; \
         mkdir {saved} && docker cp {container}:{dir}/. - | sudo tar -xpC {saved}`, and recreate it with that folder mounted at {dir}"
    ))
}

impl LocalNode {
    /// Finds the log dirs without a volume, which kbo.toml names by their paths in the container.
    pub(crate) async fn find_unmounted(&mut self) -> Result<(), NodeError> {
        let is_own = |(seen, _): &(String, String)| self.spec.dirs.iter().any(|dir| dir.label == *seen);
        let is_helper = self.spec.seen_paths.iter().any(is_own);
        let may_be = |dir: &DirSpec| is_helper || (dir.dataset == Dataset::Data && !dir.path.exists());
        if !self.spec.runner.is_container() || !self.spec.dirs.iter().any(|dir| self.is_companion() || may_be(dir)) {
            return Ok(());
        }
        if self.is_companion() {
            // Preflight tells of an engine that does not answer.
            let Ok(Some(container)) = self.inspect().await else {
                return Ok(());
            };
            return self.find_in_layer(&container.facts).await;
        }
        let Some(container) = self.inspect().await? else {
            self.was_missing = true;
            return Ok(());
        };
        for (at, dir) in self.spec.dirs.clone().into_iter().enumerate() {
            // Preflight names it.
            if in_other_kind(&container.facts, &dir.label).is_some() {
                continue;
            }
            let is_in_layer = !is_in_memory(&container.facts, &dir.label);
            if !may_be(&dir) || (is_in_layer && on_node(&container.facts.mounts, &dir.label).is_some()) {
                continue;
            }
            if dir.dataset != Dataset::Data || !self.is_log_dir(&container, &dir.label).await {
                if is_helper {
                    return Err(self.no_log_dir(&container.facts, &dir));
                }
                continue;
            }
            let entrance = Processes::of(&container.facts.id).entrance();
            let (storage, path) = match is_in_layer {
                true => (Storage::Layer, self.in_layer(&container.facts, &dir.label).await?),
                false => (Storage::Memory, self.in_memory(&dir.label, entrance)?),
            };
            self.spec.dirs[at].path = path;
            self.unmounted
                .push(Unmounted::new(&container.facts, self.spec.dirs[at].clone(), storage));
        }
        Ok(())
    }

    fn no_log_dir(&self, container: &ContainerFacts, spec: &DirSpec) -> NodeError {
        let (name, dir) = (&self.spec.container, &spec.label);
        // An image may choose its log dir only at the first start.
        if spec.dataset == Dataset::Data && !container.state.is_up() {
            let text = format!("container {name}: {dir} is in no volume, and no Kafka has written there yet");
            return NodeError::new(NodeErrorKind::State, text).hint(format!(
                "if it is Kafka's log dir, run `docker start {name}` and repeat the command once Kafka has started; otherwise correct `data` in kbo.toml"
            ));
        }
        let text = format!("container {name}: {dir} is not in a volume or bind mount, and is no log dir of its Kafka");
        NodeError::new(NodeErrorKind::State, text).hint("use the path in the container, as `kbo init` finds it")
    }

    async fn is_log_dir(&self, container: &Inspected, dir: &str) -> bool {
        let config = self.kafka_config(container).await.0;
        let setup = config.map(|config| self.setup(container, &config));
        let meta = format!("{dir}/meta.properties");
        setup.is_ok_and(|setup| setup.dirs().any(|kafka| Path::new(&kafka.path) == Path::new(dir)))
            || self.runtime.file(&self.spec.container, &meta).await.is_some()
    }

    fn in_memory(&self, dir: &str, entrance: Option<Member>) -> Result<PathBuf, NodeError> {
        entrance.and_then(|entrance| entrance.reach(dir)).ok_or_else(|| {
            let name = &self.spec.container;
            let text = format!(
                "container {name}: {dir} is in memory (tmpfs): only root can reach it, while the container runs, and each start empties it"
            );
            let hint = format!(
                "`docker start {name}` allows `kbo backup --instant`; a restore needs a container without the tmpfs"
            );
            NodeError::new(NodeErrorKind::State, text).hint(hint)
        })
    }

    /// Where a directory of the container is in its layer. Its parent exists there.
    pub(crate) async fn place_in_layer(&self, dir: &str) -> Result<PathBuf, NodeError> {
        let name = &self.spec.container;
        let refusal = |why: &str| out_of_reach(name, dir, why);
        let upper = self.runtime.layer(name).await;
        let upper = upper.and_then(|upper| self.spec.seen_here(upper.as_ref()));
        let upper = upper.ok_or_else(|| refusal("the engine shows no overlay directory of the container"))?;
        fs::metadata(&upper).map_err(|error| {
            refusal(&format!("its layer cannot be read: {error}")).hint("log in as root, or set `become = true`")
        })?;
        let path = upper.join(dir.trim_matches('/'));
        let has_parent = || path.parent().is_some_and(Path::is_dir);
        if !has_parent() {
            // Through the engine, the parents come into the layer with the owners and modes that the image gives them.
            let beside = Path::new(dir).with_file_name(work::FOLDER);
            self.runtime.make_dir(name, &beside.to_string_lossy()).await?;
        }
        if !has_parent() || path.ancestors().take_while(|step| *step != upper).any(Path::is_symlink) {
            return Err(refusal("a symbolic link leads there").hint("set `data` in kbo.toml to the link's target"));
        }
        Ok(path)
    }

    /// The log dir in the layer. That has all of it if the container runs, and otherwise at least its identity.
    async fn in_layer(&self, container: &ContainerFacts, dir: &str) -> Result<PathBuf, NodeError> {
        let (name, path) = (&self.spec.container, self.place_in_layer(dir).await?);
        let lack = if Processes::of(&container.id).entrance().is_some() {
            self.complete_layer(container, dir, &path).await
        } else {
            let is_in_image = !holds(&path.join("meta.properties"))
                && self
                    .runtime
                    .file(name, &format!("{dir}/meta.properties"))
                    .await
                    .is_some();
            is_in_image.then(|| "some of its files are in the image".to_owned())
        };
        lack.map_or(Ok(path), |why| Err(out_of_reach(name, dir, &why)))
    }

    /// Makes the layer have at `path` all that the container sees at `dir`. Returns what is in the way.
    pub(crate) async fn complete_layer(&self, container: &ContainerFacts, dir: &str, path: &Path) -> Option<String> {
        if is_whole(path, &container.id) {
            return None;
        }
        let mounts = Vec::from_iter(container.mounts.iter().map(|mount| mount.destination.clone()));
        if let Some(entrance) = Processes::of(&container.id).entrance() {
            let (dir, path) = (dir.to_owned(), path.to_owned());
            let copy = move || match copy_up(entrance, &dir, &path, &mounts) {
                // Once the container has ended, every file seems to be gone.
                _ if !entrance.is_alive() => Err(io::Error::other("the container has ended")),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                copied => copied,
            };
            let failed = |error: io::Error| NodeError::new(NodeErrorKind::Io, error.to_string());
            if let Err(error) = blocking(move || copy().map_err(failed)).await {
                return Some(format!("its files cannot be taken from the image: {error}"));
            }
        } else {
            let names = match self.runtime.files_below(&self.spec.container, dir).await {
                Ok(names) => names,
                Err(error) => return Some(format!("some of its files may be in the image: {error}")),
            };
            let is_mounted = |name: &Path| mounts.iter().any(|mount| Path::new(dir).join(name).starts_with(mount));
            if let Some(name) = names.iter().find(|name| !is_mounted(name) && !holds(&path.join(name))) {
                return Some(format!(
                    "some of its files are in the image, such as {}",
                    name.display()
                ));
            }
        }
        if let Err(error) = rustix::fs::lsetxattr(path, VERIFIED, container.id.as_bytes(), XattrFlags::empty()) {
            tracing::debug!(dir, %error, "not marked as whole");
        }
        None
    }

    /// The log dir without a volume at a path of this container. One that has replaced the node's container has none of them.
    pub(crate) fn unmounted_at(&self, container: &Inspected, path: &str) -> Option<&Unmounted> {
        let mut own = self.unmounted.iter().filter(|one| one.container == container.facts.id);
        own.find(|one| Path::new(&one.dir.label) == Path::new(path))
    }

    /// Hides whatever the image has below directories that were swapped in.
    pub(crate) fn cover_the_image(&self) {
        for one in self.unmounted.iter().filter(|one| one.storage == Storage::Layer) {
            let set = |name| rustix::fs::lsetxattr(&one.dir.path, name, b"y", XattrFlags::empty());
            if let Err(error) = set(OPAQUE[0]).or_else(|_| set(OPAQUE[1])) {
                tracing::debug!(dir = one.dir.label, %error, "not marked as opaque");
            }
        }
    }
}

impl Unmounted {
    pub(crate) fn new(container: &ContainerFacts, dir: DirSpec, storage: Storage) -> Self {
        let container = container.id.clone();
        Self {
            container,
            dir,
            storage,
        }
    }

    pub(crate) fn is(&self, dir: &DirSpec) -> bool {
        self.dir == *dir
    }

    pub(crate) fn is_whole(&self) -> bool {
        is_whole(&self.dir.path, &self.container)
    }

    /// The lock of a running container. It belongs to the overlay's file, not to the layer's, but Kafka makes the latter with it.
    pub(crate) fn lock(&self) -> LogDirLock {
        if !self.dir.path.join(".lock").exists() {
            return LogDirLock::Free;
        }
        let entrance = Processes::of(&self.container).entrance();
        match entrance.and_then(|entrance| entrance.reach(&self.dir.label)) {
            Some(path) => {
                facts::log_dir_facts(&DirSpec {
                    path,
                    ..self.dir.clone()
                })
                .lock
            }
            None => LogDirLock::Unknown,
        }
    }
}

fn has_any(path: &Path, attributes: [&str; 2]) -> bool {
    attributes
        .iter()
        .any(|name| rustix::fs::lgetxattr(path, *name, &mut [0; 128]).is_ok())
}

/// Whether the layer has this entry with its content.
fn holds(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok() && !has_any(path, METACOPY)
}

/// Whether the image is known to add nothing to this directory of the layer: all of it was copied up, or a restore has hidden it.
fn is_whole(dir: &Path, container: &str) -> bool {
    // An image that is committed from a container may inherit the mark, so that names the container. Up to kbo 0.4 it was empty.
    let mut mark = [0_u8; 128];
    let length = rustix::fs::lgetxattr(dir, VERIFIED, &mut mark[..]);
    has_any(dir, OPAQUE) || length.is_ok_and(|length| length == 0 || mark[..length] == *container.as_bytes())
}

/// Has the overlay copy into `layer` what that lacks of `dir`, which it does when a file is opened for writing. The container sees no change.
fn copy_up(entrance: Member, dir: &str, layer: &Path, mounts: &[String]) -> io::Result<()> {
    let here = entrance
        .reach(dir)
        .ok_or_else(|| io::Error::other("a symbolic link leads there"))?;
    // Directories, links and running programs cannot be opened for writing. A change of their owner to the same does it too.
    let touch = |path: &Path| lchown(path, None, None);
    if !holds(layer) {
        touch(&here)?;
    }
    for entry in fs::read_dir(here)?.collect::<io::Result<Vec<_>>>()? {
        let (path, own) = (
            format!("{dir}/{}", entry.file_name().display()),
            layer.join(entry.file_name()),
        );
        let copied = entry.file_type().and_then(|kind| match () {
            () if mounts.iter().any(|mount| Path::new(mount) == Path::new(&path)) => Ok(()),
            () if kind.is_dir() => copy_up(entrance, &path, &own, mounts),
            () if holds(&own) => Ok(()),
            () if !kind.is_file() => touch(&entry.path()),
            () => entrance.open(&path, OFlags::WRONLY | OFlags::NOFOLLOW).map(drop),
        });
        match copied {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => touch(&entry.path())?,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
