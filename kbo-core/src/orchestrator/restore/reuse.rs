//! Has a node compare its files with a backup, so that only the rest is sent.
//!
//! A repository has a hash for each chunk, so a node reuses a file up to the first chunk that differs. The store has one hash for each
//! file, so the node's file has to begin with all of the backup's. A restore that reuses files has not read the whole backup, and clears no
//! `bytes` fault in the record of its health. A restore of topics reuses nothing, and fetches only their partitions.

use super::{Restore, ServingOptions};
use crate::ids::{BackupId, NodeName};
use crate::inventory::Dataset;
use crate::manifest::ArchiveRecord;
use crate::orchestrator::run::StepError;
use crate::orchestrator::{Facts, Orchestrator, Prepared};
use crate::plan::{Plan, Step};
use crate::ports::data::reuse::{
    CatalogFile, CompareMode, ReuseReport, ReuseRequest, Selection, StableOffsets, undo_reserve,
};
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::ports::stream::ByteSource;
use crate::preflight::{Finding, FindingKind, Severity, space_with_links};

/// A request is sent once it has so many bytes of the catalog, or is about so many bytes of files. An interrupt waits for one request.
const BATCH: (usize, u64) = (512 << 10, 4 << 30);

/// What a node may link. Nothing, if the plan keeps its replaced data: those must not depend on what Kafka does in days to come.
fn linkable<'a>(plan: &Plan, name: &NodeName, options: &'a ServingOptions) -> Option<&'a StableOffsets> {
    let deletes =
        |step: &Step| matches!(step, Step::Clean { node, keep_previous: false, until_ready: false } if node == name);
    plan.steps().any(deletes).then_some(&options.stable_offsets)
}

/// The files of a catalog. If the store fails, they end: what is not compared is fetched, and that reports the failure.
struct Catalog<'a> {
    source: &'a mut dyn ByteSource,
    unread: std::collections::VecDeque<u8>,
    stable_offsets: Option<&'a StableOffsets>,
}

impl Catalog<'_> {
    async fn batch(&mut self) -> Vec<CatalogFile> {
        let (mut files, mut text, mut size) = (vec![], 0, 0_u64);
        while text < BATCH.0 && size < BATCH.1 {
            let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') else {
                let Ok(Some(more)) = self.source.next().await else {
                    break;
                };
                self.unread.extend(more);
                continue;
            };
            let line: Vec<u8> = self.unread.drain(..=end).collect();
            let Ok(mut file) = serde_json::from_slice::<CatalogFile>(&line) else {
                break;
            };
            file.stable_offset = self.stable_offsets.and_then(|offsets| offsets.of_file(&file.path));
            (text, size) = (text + end, size.saturating_add(file.size()));
            files.push(file);
        }
        files
    }
}

impl Orchestrator {
    /// The catalog of an archive, if its node may reuse files.
    async fn catalog(&self, facts: &Facts, id: &BackupId, archive: &ArchiveRecord) -> Option<Box<dyn ByteSource>> {
        let changes = facts.changes.get(&(archive.node.clone(), archive.dataset));
        if self.settings.reads_all
            || archive.dataset != Dataset::Data
            || self.cluster.companion(&archive.node).is_some()
            || changes.is_some_and(|changes| !changes.is_empty())
        {
            return None;
        }
        self.store
            .open_selection(id, &archive.name, Selection::Catalog)
            .await
            .ok()?
    }

    async fn compare_files(
        &self,
        archive: &ArchiveRecord,
        mut request: ReuseRequest,
        source: &mut dyn ByteSource,
        stable_offsets: Option<&StableOffsets>,
    ) -> Result<ReuseReport, NodeError> {
        let mut catalog = Catalog {
            source,
            unread: [].into(),
            stable_offsets,
        };
        let mut all = ReuseReport::default();
        request.progress.1 = archive.raw_size;
        loop {
            request.files = catalog.batch().await;
            if request.files.is_empty() || self.cancel.is_asked() {
                return Ok(all);
            }
            let report = self.transport(&archive.node)?.reuse(&request).await?;
            request.tail_budget = request.tail_budget.saturating_sub(report.tails);
            request.progress.0 += report.held.values().sum::<u64>();
            all.tails += report.tails;
            all.held.extend(report.held);
            for (dir, bytes) in report.linked {
                *all.linked.entry(dir).or_default() += bytes;
            }
        }
    }

    /// The findings about a node's space, given its links. During a swap their tails are on the disk twice.
    fn space_after(&self, facts: &Facts, node: &NodeName, report: &ReuseReport) -> Option<Vec<Finding>> {
        let saved = report.linked.iter().map(|(dir, bytes)| {
            (
                *dir,
                bytes.saturating_sub(report.tails + undo_reserve(*bytes, report.tails)),
            )
        });
        let (purpose, percent) = (facts.serving.purpose.as_ref()?, self.settings.warn_free_percent);
        Some(space_with_links(
            purpose,
            node,
            facts.node(node)?,
            &saved.collect(),
            percent,
        ))
    }

    /// Preflight has judged the space for a second copy. Where that is short, judges it again without what the node can link.
    pub(super) async fn count_links(&self, prepared: &mut Prepared, options: &ServingOptions) {
        let Prepared { plan, findings, facts } = prepared;
        let Some(backup) = facts.source.as_ref().filter(|_| facts.serving.purpose.is_some()) else {
            return;
        };
        for archive in &backup.archives {
            let node = &archive.node;
            let is_short =
                |finding: &Finding| finding.kind == FindingKind::LowSpace && finding.node.as_ref() == Some(node);
            let request = ReuseRequest::new(plan.run.clone(), archive.dirs.clone(), CompareMode::Estimate);
            if findings.iter().any(is_short)
                && let Some(offsets) = linkable(plan, node, options)
                && let Some(mut catalog) = self.catalog(facts, &backup.id, archive).await
                && let Ok(report) = self.compare_files(archive, request, &mut *catalog, Some(offsets)).await
                && let Some(again) = self.space_after(facts, node, &report)
            {
                findings.retain(|finding| !is_short(finding));
                findings.extend(again);
                findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
            }
        }
    }
}

impl Restore<'_> {
    /// Has the node of an archive hold what it already has of it.
    pub(super) async fn reuse(&self, id: &BackupId, archive: &ArchiveRecord) -> Result<ReuseReport, StepError> {
        let (options, mut report) = (&self.facts.serving.options, ReuseReport::default());
        if let Some(catalog) = self.o.catalog(self.facts, id, archive).await {
            let scrutiny = if options.trusts_verified {
                CompareMode::TrustVerified
            } else {
                CompareMode::Hash
            };
            let request = ReuseRequest::new(self.plan.run.clone(), archive.dirs.clone(), scrutiny);
            let (mut catalog, offsets) = (self.run.gate(catalog), linkable(self.plan, &archive.node, options));
            let offsets = offsets.filter(|_| self.state().has_base);
            report = self.o.compare_files(archive, request, &mut catalog, offsets).await?;
            self.state().traffic.get_or_insert_default().sent_bytes += catalog.delivered;
        }
        // Preflight may have counted on links whose hashes differ. The running broker must not get a full disk for that.
        let findings = self
            .o
            .space_after(self.facts, &archive.node, &report)
            .unwrap_or_default();
        match findings
            .into_iter()
            .find(|finding| finding.severity == Severity::Refusal)
        {
            Some(refusal) if !self.o.cancel.is_asked() => Err(NodeError::new(NodeErrorKind::NoSpace, refusal.message)
                .hint(refusal.hint.unwrap_or_default())
                .into()),
            _ => Ok(report),
        }
    }
}
