//! A companion's directories in its container's own layer. Backups read the layer, so what the image has there is copied up first.

use std::path::Path;

use kbo_archive::DirSpec;
use kbo_archive::node::reuse::VERIFIED;
use kbo_core::ports::node::{ContainerFacts, NodeError, Storage};
use rustix::fs::XattrFlags;

use crate::node::paths::innermost;
use crate::node::processes::Processes;
use crate::node::unmounted::{OPAQUE, Unmounted, copy_up, is_in_memory};
use crate::node::{LocalNode, blocking};

/// Whether the image adds nothing to this directory of the layer: all of it was copied up, or a restore has hidden it.
fn is_whole(dir: &Path) -> bool {
    let has = |name: &&str| rustix::fs::lgetxattr(dir, *name, &mut [0; 8]).is_ok();
    OPAQUE.iter().chain(&[VERIFIED]).any(has)
}

impl LocalNode {
    /// Finds the configured directories that are in no mount. One that cannot be reached is a finding of preflight, and prevents no stop.
    pub(in crate::node) async fn find_in_layer(&mut self, container: &ContainerFacts) -> Result<(), NodeError> {
        // Its stop would take the layer with it.
        if self.spec.unit.is_some() || container.definition["HostConfig"]["AutoRemove"] == true {
            return Ok(());
        }
        for (at, dir) in self.spec.dirs.clone().into_iter().enumerate() {
            let is_of_host = !self.is_helper() && self.is_mounted(container, &dir);
            if is_of_host
                || innermost(&container.mounts, dir.label.as_ref()).is_some()
                || is_in_memory(container, &dir.label)
            {
                continue;
            }
            let found = self.place_in_layer(&dir.label).await;
            let Ok(path) = found.inspect_err(|error| tracing::info!("{error}")) else {
                continue;
            };
            if let Some(entrance) = Processes::of(&container.id).entrance().filter(|_| !is_whole(&path)) {
                let mounts = Vec::from_iter(container.mounts.iter().map(|mount| mount.destination.clone()));
                let (inside, here) = (dir.label.clone(), path.clone());
                let copy = move || {
                    copy_up(entrance, &inside, &mounts)?;
                    Ok::<_, std::io::Error>(rustix::fs::lsetxattr(here, VERIFIED, b"", XattrFlags::empty())?)
                };
                if let Err(error) = blocking(move || Ok::<_, NodeError>(copy())).await? {
                    tracing::info!(dir = dir.label, %error, "not taken from the image");
                }
            }
            self.spec.dirs[at].path = path;
            self.unmounted
                .push(Unmounted::new(container, self.spec.dirs[at].clone(), Storage::Layer));
        }
        Ok(())
    }

    /// Why a backup of such a directory might be incomplete.
    pub(super) fn lacking_in_layer(&self, dir: &DirSpec) -> Option<String> {
        (dir.path.exists() && !is_whole(&dir.path)).then(|| {
            format!(
                "some of its files may be in the image, from which kbo takes them only while the container runs (`docker start {}`, or mount a volume there)",
                self.spec.container
            )
        })
    }
}
