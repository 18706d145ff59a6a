//! The steps that put data in place: staging and swapping.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use super::Restore;
use crate::backups::health::{Check, Verdict};
use crate::ids::{BackupId, NodeName};
use crate::inventory::Dataset;
use crate::manifest::{ArchiveRecord, Manifest};
use crate::orchestrator::note;
use crate::orchestrator::rotation::verification::of_error;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::changes::Changes;
use crate::ports::data::reuse::{CompareMode, Delivery, ReuseReport, ReuseRequest, Selection};
use crate::ports::node::{NodeErrorKind, StageRequest, SwapRequest};
use crate::ports::store::StoreError;
use crate::ports::stream::StreamError;
use crate::ports::topics::StagedPartition;
use crate::run::journal::StepOutcome;
use crate::run::report::chain;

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
        let mut request = self.stage_request(archive);
        (request.partitions, request.changes) = (partitions, changes.cloned().unwrap_or_default());
        let staged = Box::pin(self.deliver(node, &manifest.id, archive, &mut request)).await;
        // What was not read has not passed.
        if staged.is_err() || request.changes.delivery.is_whole() {
            self.note_staging(manifest, archive, staged.as_ref().err()).await;
        }
        staged.map(|()| StepOutcome::Done)
    }

    fn stage_request(&self, archive: &ArchiveRecord) -> StageRequest {
        StageRequest {
            run: self.run.id().clone(),
            dataset: archive.dataset,
            sha256: archive.sha256,
            hashed: archive.hashed,
            dirs: archive.dirs.clone(),
            raw_size: archive.raw_size,
            partitions: vec![],
            changes: Changes::default(),
        }
    }

    /// Sends what the node needs of an archive, and notes in `request` how much that is.
    async fn deliver(
        &self,
        node: &NodeName,
        id: &BackupId,
        archive: &ArchiveRecord,
        request: &mut StageRequest,
    ) -> Result<(), StepError> {
        let folders: BTreeSet<String> = request.partitions.iter().map(|one| one.folder.clone()).collect();
        let report = match folders.is_empty() && archive.dataset == Dataset::Data {
            true => self.reuse(id, archive).await?,
            false => ReuseReport::default(),
        };
        let (store, name, held) = (&self.o.store, &archive.name, report.held.values().sum::<u64>());
        // For next to nothing, the archive is not taken apart: as a whole it is faster, and verifies the backup.
        let selected = if held > archive.raw_size / 256 {
            store.open_selection(id, name, Selection::Rest(report.held)).await?
        } else if !folders.is_empty() && !self.o.settings.reads_all {
            store.open_selection(id, name, Selection::Folders(folders)).await?
        } else {
            None
        };
        let mut source = self.run.gate(match selected {
            Some(source) => {
                request.changes.delivery = Delivery::Rest(held);
                source
            }
            None => store.open_for_node(id, name).await?,
        });
        let staged = self.o.transport(node)?.stage(request, &mut source).await;
        source.blame(staged)?;
        let mut state = self.state();
        let traffic = state.traffic.get_or_insert_default();
        traffic.sent_bytes += source.delivered;
        if !request.changes.delivery.is_whole() {
            traffic.reused_bytes += held;
            traffic.linked_bytes += report.linked.values().sum::<u64>();
        }
        Ok(())
    }

    /// Gives a node's replaced data back what the restored Kafka has cut from the segments that both share.
    async fn repair(&self, node: &NodeName, id: &BackupId) -> Result<(), StepError> {
        let manifest = self.o.store.manifest(id).await?;
        let Some(archive) = manifest.archive(node, Dataset::Data) else {
            return Ok(());
        };
        let mut request = self.stage_request(archive);
        request.changes.delivery = Delivery::Repair;
        let transport = self.o.transport(node)?;
        let report = transport
            .reuse(&ReuseRequest::new(request.run.clone(), vec![], CompareMode::Broken))
            .await?;
        // Without a gate, which is shut during an undo.
        if let Some(mut source) = self
            .o
            .store
            .open_selection(id, &archive.name, Selection::Folders(report.broken))
            .await?
        {
            transport.stage(&request, &mut *source).await?;
        }
        Ok(())
    }

    /// Takes a step that needs a node's replaced data, and takes it again after a repair if the node asks for one.
    pub(crate) async fn repairing<T, F>(&self, node: &NodeName, step: impl Fn() -> F) -> Result<T, StepError>
    where
        F: Future<Output = Result<T, StepError>>,
    {
        let damage = match step().await {
            Err(StepError::Node(error)) if error.kind == NodeErrorKind::Damaged => error,
            done => return done,
        };
        let Some(id) = self.base().await.filter(|_| !planted::is(Planted::NothingRepaired)) else {
            return Err(damage.into());
        };
        tracing::warn!("{node}: {damage}");
        match Box::pin(self.repair(node, &id)).await {
            Err(StepError::Store(error)) => {
                let text = format!("{damage}, and backup {id} cannot be read: {}", chain(&error));
                return Err(wrong(
                    text,
                    format!("put a sound copy of {id} into the store, then run `kbo recover`"),
                ));
            }
            repaired => repaired?,
        }
        step().await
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
            // In a selection it is the store that finds the damage.
            Some(StepError::Store(StoreError::Stream(StreamError::Io { source, .. })))
                if source.kind() == ErrorKind::InvalidData =>
            {
                Some(Verdict::failed(Check::Bytes, BY, &source.to_string()))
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
        let state = self.plan.streams.contains_key(node).then_some(Dataset::StreamsState);
        let request = SwapRequest {
            run: self.run.id().clone(),
            datasets: BTreeSet::from_iter(datasets.iter().copied().chain(state))
                .into_iter()
                .collect(),
            previous_of,
            streams: self.plan.streams.get(node).into_iter().flatten().cloned().collect(),
        };
        let transport = self.o.transport(node)?;
        let window = self.run.window();
        let ask = || match step {
            Step::Swap { .. } => transport.swap(&request),
            _ => transport.swap_back(&request),
        };
        let swapped = self.repairing(node, || window.at_rest_again(step, node, ask)).await?;
        Ok(StepOutcome::Swap(swapped))
    }
}
