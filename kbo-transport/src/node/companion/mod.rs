//! What differs if the container runs a companion: where its leases are, and what guards a swap in place of Kafka's lock.

mod dirs;
mod ready;

use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};

use jiff::Timestamp;
use kbo_archive::snapshot::Mirror;
use kbo_archive::swap;
use kbo_archive::work::Place;
use kbo_core::ids::RunId;
use kbo_core::ports::node::{ContainerNow, NodeContainer, NodeError, NodeErrorKind, SwapOutcome, SwapRequest};

pub(super) use self::dirs::Sharers;
use super::processes::Processes;
use super::{LocalNode, blocking};

/// Has the folders for the leases of companions without directories. Every user can write to it, and it outlasts a reboot.
pub(crate) const LEASES: &str = "/var/tmp";

impl LocalNode {
    pub(super) fn is_companion(&self) -> bool {
        self.spec.companion.is_some()
    }

    /// The folder for its leases.
    pub(crate) async fn lease_folder(&self) -> Result<Option<PathBuf>, NodeError> {
        if !self.is_companion() || !self.spec.dirs.is_empty() {
            return Ok(self.work_root());
        }
        // Two engines of a machine may have containers of one name, and a unit may create a new one at each start.
        let key = match &self.spec.unit {
            Some(unit) => Some(unit.clone()),
            None => self.inspect().await?.map(|found| found.facts.id),
        };
        Ok(key.map(|key| Path::new(LEASES).join(format!(".kbo-{}", key.replace('/', "-")))))
    }

    /// Copies its data in whatever state it is, so that the run's snapshot only has to catch up.
    pub(super) async fn copy_ahead(&self, run: &RunId) -> Result<(), NodeError> {
        *self.copies() = None;
        let (now, run, dirs) = (self.look().await?, run.clone(), self.spec.dirs.clone());
        let copies = blocking(move || {
            let mut mirror = Mirror::new(&run, &dirs)?;
            mirror.catch_up(&|| Processes::of(&now.incarnation.as_ref()?.container).mapped())?;
            mirror.sync().map(|()| (run, mirror))
        });
        let copies = copies.await?;
        *self.copies() = Some(copies);
        Ok(())
    }

    pub(super) fn copies(&self) -> MutexGuard<'_, Option<(RunId, Mirror)>> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if an interrupted swap has left a companion with a mixture of previous and restored data.
    pub(super) async fn refuse_torn(&self) -> Result<(), NodeError> {
        if !self.is_companion() {
            return Ok(());
        }
        let dirs = self.spec.dirs.clone();
        // No run swaps directories that it cannot read, and they must not keep the container down.
        let Ok(Some(run)) = blocking(move || swap::torn_by(&dirs)).await else {
            return Ok(());
        };
        let text = format!("run {run} has replaced only a part of the data of {}", self.spec.node);
        Err(NodeError::new(NodeErrorKind::State, text).hint("restore a backup, then start it"))
    }

    /// Performs a swap. If that takes a companion several renames, a start meanwhile may have damaged both sets of data, and another stop
    /// does not make up for it.
    pub(super) async fn watched(
        &self,
        run: &RunId,
        swap: impl FnOnce() -> Result<SwapOutcome, kbo_archive::Error> + Send + 'static,
    ) -> Result<SwapOutcome, NodeError> {
        let is_atomic =
            || matches!(&self.spec.dirs[..], [dir] if Place::of(dir).is_ok_and(|place| !place.is_mount_point));
        if !self.is_companion() || is_atomic() {
            return blocking(swap).await;
        }
        let before = self.look().await?;
        self.at_rest("a swap").await?;
        let has_run_torn = self.refuse_torn().await.is_err() && self.has_started_since_exchange(run, &before);
        let outcome = blocking(swap).await?;
        if has_run_torn || (outcome == SwapOutcome::Swapped && self.look().await? != before) {
            let name = &self.spec.container;
            let text = format!(
                "the container {name} was started while its data were replaced: it may have run on a mixture, and damaged them"
            );
            return Err(NodeError::new(NodeErrorKind::Io, text).hint("stop whatever starts it, then restore a backup"));
        }
        Ok(outcome)
    }

    /// The exchange of a mount point begins with a record in the work folder.
    fn has_started_since_exchange(&self, run: &RunId, now: &ContainerNow) -> bool {
        let started = now
            .incarnation
            .as_ref()
            .and_then(|now| now.started.parse::<Timestamp>().ok());
        let places = self
            .spec
            .dirs
            .iter()
            .flat_map(Place::of)
            .filter(|place| place.is_mount_point);
        let began = places.flat_map(|place| place.folder(run).metadata()?.modified()).max();
        began.is_some() && started.map(Into::into) > began
    }

    pub(super) fn swapped_for(&self) -> MutexGuard<'_, Option<RunId>> {
        self.swapped_for.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For a run without a work folder: fails if it had one. A companion that sees the folder can remove it.
    pub(super) fn refuse_lost(&self, request: &SwapRequest) -> Result<(), NodeError> {
        if self.is_companion() && self.spec.dirs.is_empty() && !request.datasets.is_empty() {
            let (name, run) = (&self.spec.node, &request.run);
            let text = format!("run {run} may have replaced data of {name}, which now has none configured");
            return Err(NodeError::new(NodeErrorKind::State, text)
                .hint(format!("name its `data` in kbo.toml again, or add --with-data {name}")));
        }
        if self.swapped_for().as_ref() != Some(&request.run) {
            return Ok(());
        }
        let text = format!(
            "the previous data of {} are gone: something has removed kbo's folder .kbo",
            self.spec.node
        );
        Err(NodeError::new(NodeErrorKind::Io, text)
            .hint("it still has the restored data: restore a backup, so that Kafka matches them"))
    }
}
