//! A companion's directories in its container's own layer. Backups read the layer, so what the image has there is copied up first.

use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{ContainerFacts, NodeError, Storage};
use kbo_transport::agent::paths::innermost;

use crate::local::LocalNode;
use crate::local::dirs::unmounted::{Unmounted, is_in_memory};
use crate::local::runner::processes::Processes;

impl LocalNode {
    /// Finds the configured directories that are in no mount. One that cannot be reached is a finding of preflight, and prevents no stop.
    pub(in crate::local) async fn find_in_layer(&mut self, container: &ContainerFacts) -> Result<(), NodeError> {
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
            if Processes::of(&container.id).entrance().is_some()
                && let Some(why) = self.complete_layer(container, &dir.label, &path).await
            {
                tracing::info!(dir = dir.label, "{why}");
            }
            self.spec.dirs[at].path = path;
            self.unmounted
                .push(Unmounted::new(container, self.spec.dirs[at].clone(), Storage::Layer));
        }
        Ok(())
    }

    /// Why a backup of such a directory might be incomplete.
    pub(super) fn lacking_in_layer(&self, dir: &DirSpec) -> Option<String> {
        let is_whole = self.unmounted.iter().any(|one| one.is(dir) && one.is_whole());
        (dir.path.exists() && !is_whole).then(|| {
            format!(
                "some of its files may be in the image, from which kbo takes them only while the container runs (`docker start {}`, or mount a volume there)",
                self.spec.container
            )
        })
    }
}
