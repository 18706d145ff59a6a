//! Kafka can truncate a segment that replaced data share with the live ones. Then only the restored backup has those bytes. It is the run's
//! *base*: the store records it before the first link, and keeps it until no node has anything of the run.
//!
//! A truncation before the swap fails the restore, and nothing is replaced. After the swap, an undo or `kbo previous restore` takes the
//! lost part from the base. A node that undoes the restore on its own cannot reach the base: it keeps both sets of data, and stays down
//! until `kbo recover`.

use super::Restore;
use crate::ids::{BackupId, RunId};
use crate::inventory::Dataset;
use crate::orchestrator::Orchestrator;
use crate::plan::Step;
use crate::ports::data::reuse::StableOffsets;
use crate::ports::node::{FactsRequest, NodeFacts};
use crate::run::journal::Entry;
use crate::run::report::chain;

impl Orchestrator {
    pub(crate) async fn base_of(&self, run: &RunId) -> Option<BackupId> {
        self.control.restores(&self.name).await.ok()?.bases.remove(run)
    }

    /// Forgets the bases of runs of which certainly nothing is left.
    pub(crate) async fn release_bases(&self) {
        let restores = self.control.restores(&self.name).await;
        let mut gone = restores.map(|restores| restores.bases).unwrap_or_default();
        if gone.is_empty() {
            return;
        }
        let request = &FactsRequest {
            datasets: vec![Dataset::Data],
        };
        for (_, facts) in self.on_all(|_, node| async move { node.facts(request).await }).await {
            let Ok(NodeFacts {
                dirs, kept: Ok(kept), ..
            }) = facts
            else {
                return;
            };
            gone.retain(|run, _| {
                kept.iter().all(|dir| dir.run != *run)
                    && dirs.iter().all(|dir| dir.error.is_none() && !dir.orphans.contains(run))
            });
        }
        self.forget_bases(|run| gone.contains_key(run)).await;
    }

    async fn forget_bases(&self, is_gone: impl Fn(&RunId) -> bool) {
        let noted = self.note_restores(|restores| restores.bases.retain(|run, _| !is_gone(run)));
        if let Err(error) = noted.await {
            tracing::warn!(
                "the restored backup is not rotated before `kbo recover` has run: {}",
                chain(&error)
            );
        }
    }
}

impl Restore<'_> {
    /// The backup from which the run repairs. A return to replaced data has that of the run which has replaced them.
    pub(super) async fn base(&self) -> Option<BackupId> {
        match self.plan.previous_of() {
            _ if !self.run.is_restore() || self.plan.topics.is_some() => None,
            Some(of) => self.o.base_of(of).await,
            None => self.plan.backup.as_ref().map(|(id, _)| id.clone()),
        }
    }

    /// Records the base, if the run may share segments. Without the record nothing is linked.
    pub(super) async fn note_base(&self) {
        let may_share =
            self.plan.previous_of().is_some() || self.facts.serving.options.stable_offsets != StableOffsets::default();
        let Some(id) = self.base().await.filter(|_| may_share) else {
            return;
        };
        let noted = self
            .o
            .note_restores(|restores| _ = restores.bases.insert(self.run.id().clone(), id.clone()));
        match noted.await {
            Ok(()) => self.state().has_base = true,
            Err(error) => self.run.warn(format!(
                "the store cannot record that the replaced data need backup {id}, so no further segment is linked: {}",
                chain(&error)
            )),
        }
    }

    /// Releases the bases that the run has made needless. If it has removed all that it replaced, the nodes need not be asked.
    pub(crate) async fn release_bases(&self) {
        let is_deleted = |planned: &Step| {
            let is_done = |entry: &Entry| matches!(entry, Entry::Done { step, .. } if step == planned);
            matches!(
                planned,
                Step::Clean {
                    keep_previous: false,
                    until_ready: false,
                    ..
                }
            ) && self.entries.all().iter().any(is_done)
        };
        let is_clean = self
            .plan
            .steps()
            .filter(|step| matches!(step, Step::Clean { .. }))
            .all(is_deleted);
        let has_base = self.state().has_base;
        if has_base && is_clean {
            self.o.forget_bases(|run| run == self.run.id()).await;
        }
        let all_answer = self.run.undo().state().unclaimed.is_empty();
        if all_answer && (self.run.is_restore() || !self.plan.leftovers.swept.is_empty()) {
            self.o.release_bases().await;
        }
    }
}
