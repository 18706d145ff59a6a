//! What differs if the container runs a companion: where its leases are, and what guards a swap in place of Kafka's lock.

mod dirs;
mod layer;
mod ready;
mod streams;

use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{NodeContainer, NodeError, NodeErrorKind, SwapOutcome, SwapRequest};
use kbo_transport::carriers::docker::inside::LEASES;
use parking_lot::MutexGuard;

pub(super) use self::dirs::Sharers;
pub(super) use self::streams::{Found, either};
use super::runner::processes::Processes;
use super::{LocalNode, blocking};
use crate::data::snapshot::Mirror;
use crate::data::{companion, swap};

impl LocalNode {
    pub(super) fn is_companion(&self) -> bool {
        self.spec.companion.is_some()
    }

    /// Whether the request is about a companion's Streams state, and nothing else.
    pub(super) fn is_state_alone(&self, request: &SwapRequest) -> bool {
        self.is_companion() && !request.datasets.contains(&Dataset::Data)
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
        self.copies.lock()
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

    /// Performs a swap, in either direction. If that takes a companion several renames, a start meanwhile may damage both sets of data,
    /// and is recorded.
    pub(super) async fn watched(
        &self,
        run: &RunId,
        swap: impl FnOnce() -> Result<SwapOutcome, kbo_disk::Error> + Send + 'static,
    ) -> Result<SwapOutcome, NodeError> {
        let is_atomic = || matches!(&self.spec.dirs[..], [dir] if swap::is_one_rename(dir));
        if !self.is_companion() || is_atomic() {
            return blocking(swap).await;
        }
        let (run, dirs, before) = (run.clone(), self.spec.dirs.clone(), self.last_start().await?);
        self.at_rest("a swap").await?;
        let outcome = blocking(move || {
            match companion::begin_watch(&run, &dirs, &before) {
                // A full disk must not prevent the undo.
                Err(error) if error.kind() == NodeErrorKind::NoSpace && !swap::swapped(&run, &dirs)?.is_empty() => {}
                begun => begun?,
            }
            let outcome = swap()?;
            if outcome == SwapOutcome::AlreadySwapped {
                companion::end_watch(&dirs, &before)?;
            }
            Ok::<_, kbo_disk::Error>(outcome)
        });
        let outcome = outcome.await;
        self.end_watch().await.and(outcome)
    }

    /// Records whether a companion was started since a swap began, even if another agent began it.
    pub(super) async fn end_watch(&self) -> Result<(), NodeError> {
        let dirs = self.spec.dirs.clone();
        if !self.is_companion() || !companion::is_watched(&dirs) {
            return Ok(());
        }
        let started = self.last_start().await?;
        blocking(move || companion::end_watch(&dirs, &started)).await
    }

    async fn last_start(&self) -> Result<String, NodeError> {
        Ok(self
            .look()
            .await?
            .incarnation
            .map(|now| now.started)
            .unwrap_or_default())
    }

    /// Another stop does not make up for a start in the middle of the swap, so the restore has to be undone.
    pub(super) fn refuse_mixed(&self, run: &RunId) -> Result<(), NodeError> {
        if !self.is_companion() || !companion::is_mixed(run, &self.spec.dirs) {
            return Ok(());
        }
        let text = format!(
            "the container {} was started while its data were replaced",
            self.spec.container
        );
        Err(NodeError::new(NodeErrorKind::Io, text).hint("stop whatever starts it, then restore a backup"))
    }

    pub(super) fn swapped_for(&self) -> MutexGuard<'_, Option<RunId>> {
        self.swapped_for.lock()
    }

    /// For a run without a work folder: fails if it had one. A companion that sees the folder can remove it.
    pub(super) fn refuse_lost(&self, request: &SwapRequest) -> Result<(), NodeError> {
        if self.is_companion() && self.spec.dirs.is_empty() && request.datasets.contains(&Dataset::Data) {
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
