//! The steps that put data in place: staging and swapping.

use super::Restore;
use crate::health::{Check, Verdict};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::journal::StepOutcome;
use crate::manifest::{ArchiveRecord, Manifest};
use crate::orchestrator::note;
use crate::orchestrator::rotation::verification::of_error;
use crate::orchestrator::run::StepError;
use crate::plan::Step;
use crate::ports::node::{NodeErrorKind, StageRequest, SwapRequest};
use crate::ports::topics::StagedPartition;

impl Restore<'_> {
    /// Stages the archive of `from` on `node`: these partitions, or all of it if there are none.
    pub(crate) async fn stage(
        &self,
        node: &NodeName,
        from: &NodeName,
        dataset: Dataset,
        partitions: Vec<StagedPartition>,
    ) -> Result<StepOutcome, StepError> {
        let source = self.facts.source.as_ref();
        let manifest = source.ok_or_else(|| StepError::Other("no backup is being restored".to_owned()))?;
        let archive = manifest
            .archive(from, dataset)
            .ok_or_else(|| StepError::Other(format!("the backup holds no {dataset} of {from}")))?;
        let changes = self.facts.changes.get(&(node.clone(), dataset));
        let request = StageRequest {
            run: self.plan.run.clone(),
            dataset,
            sha256: archive.sha256,
            hashed: archive.hashed,
            dirs: archive.dirs.clone(),
            raw_size: archive.raw_size,
            partitions,
            changes: changes.cloned().unwrap_or_default(),
        };
        let staging = async {
            let file = self.o.store.open_for_node(&manifest.id, &archive.name).await?;
            let mut source = self.run.gate(file);
            let staged = self.o.transport(node)?.stage(&request, &mut source).await;
            source.blame(staged)
        };
        let staged = staging.await;
        self.note_staging(manifest, archive, staged.as_ref().err()).await;
        staged.map(|_| StepOutcome::Done)
    }

    /// Records what the staging of an archive says of its backup. The backup has passed once nodes have taken all its archives.
    async fn note_staging(&self, backup: &Manifest, archive: &ArchiveRecord, error: Option<&StepError>) {
        const BY: &str = "restore";
        let verdict = match error {
            None => {
                let mut state = self.state();
                let is_last = state.staged.insert(archive.name.clone()) && state.staged.len() == backup.archives.len();
                is_last.then(|| Verdict::passed(Check::Bytes, BY))
            }
            Some(StepError::Node(error)) if error.kind == NodeErrorKind::Damaged => {
                let finding = format!("{}: {}", archive.name, error.message);
                Some(Verdict::failed(Check::Bytes, BY, &finding))
            }
            Some(StepError::Store(error)) => of_error(BY, error),
            Some(_) => None,
        };
        if let Some(verdict) = verdict {
            note(&*self.o.store, &backup.id, &verdict).await;
        }
    }

    /// Swaps a node's data, or swaps them back.
    pub(crate) async fn swap(&self, step: &Step) -> Result<StepOutcome, StepError> {
        let (Step::Swap { node, datasets, .. } | Step::SwapBack { node, datasets }) = step else {
            return Ok(StepOutcome::Done);
        };
        let previous_of = match step {
            Step::Swap { previous_of, .. } => previous_of.clone(),
            _ => None,
        };
        let request = SwapRequest {
            run: self.run.id().clone(),
            datasets: datasets.clone(),
            previous_of,
        };
        let transport = self.o.transport(node)?;
        let swapped = match step {
            Step::Swap { .. } => {
                self.run
                    .window()
                    .at_rest_again(step, node, || transport.swap(&request))
                    .await?
            }
            _ => {
                self.run
                    .window()
                    .at_rest_again(step, node, || transport.swap_back(&request))
                    .await?
            }
        };
        Ok(StepOutcome::Swap(swapped))
    }
}
