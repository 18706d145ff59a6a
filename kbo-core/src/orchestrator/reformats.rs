//! Notices that a cluster was reformatted with its old id, and keeps the new history from displacing the old one.

use std::collections::BTreeSet;

use jiff::Timestamp;
use sha2::Digest;

use super::restore::Restore;
use super::{Facts, Orchestrator};
use crate::backups::belonging::Identity;
use crate::backups::lineage::{Acceptance, History, Lineage, since};
use crate::ids::{ClusterId, NodeName};
use crate::inventory::Dataset;
use crate::manifest::{FileKind, FileRecord, Manifest, Sha256};
use crate::ports::node::NodeFacts;
use crate::ports::store::{Listed, StoreError};
use crate::preflight::{Finding, FindingKind};
use crate::run::report::chain;
use crate::text::quoted;

/// So many backups without a lineage are compared by their lists of files, newest first.
const OLD_BACKUPS: usize = 20;

/// A list of files is read into memory. A longer one is left unread.
const MOST_FILES: u64 = 500_000;

/// The data that the controllers have now.
struct Present {
    lineage: Lineage,
    /// Checksums of the files in which Kafka writes these ids.
    files: BTreeSet<Sha256>,
    /// Time of the oldest format, by this machine's clock; `None` if a clock has been set back since.
    formatted: Option<Timestamp>,
}

impl Orchestrator {
    /// Makes the store use this cluster id, and accepts all reformats so far.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub async fn adopt(&self, id: &ClusterId) -> Result<(), StoreError> {
        let acceptance = Acceptance {
            adopted: Some(self.clock.now()),
            restored: None,
        };
        self.control.accept(&self.name, id, acceptance).await
    }

    /// The reformats among these backups.
    pub async fn history<'a>(&self, listed: &'a [Listed], identity: &Identity) -> History<'a> {
        let mut manifests = listed.iter().filter_map(|backup| backup.manifest.as_ref().ok());
        let acceptance = if manifests.any(|manifest| since(manifest).is_some()) {
            self.acceptance().await
        } else {
            Acceptance::default()
        };
        self.history_of(listed, identity, acceptance)
    }

    fn history_of<'a>(&self, listed: &'a [Listed], identity: &Identity, acceptance: Acceptance) -> History<'a> {
        let mut history = History::of(listed, identity, acceptance);
        history.by_mode = self
            .settings
            .retention
            .is_some_and(|policies| policies.by_mode.is_some());
        history
    }

    /// Before a backup of data: puts its lineage into `facts`, and returns the finding about a reformat.
    pub(super) async fn trace_lineage(
        &self,
        facts: &mut Facts,
        listed: &[Listed],
        identity: &Identity,
    ) -> Option<Finding> {
        let (present, id) = (self.present(facts)?, facts.cluster_id()?);
        // Another id is refused for that reason.
        if identity.id.as_ref().is_some_and(|known| *known != id) {
            return None;
        }
        let acceptance = self.acceptance().await;
        let history = self.history_of(listed, identity, acceptance);
        let (began, is_new) = match self.kin(&present, &history).await {
            Kin::Of(began) => (began, false),
            Kin::None => (Some(reformat_time(&present, &history, facts.looked_at)), true),
        };
        facts.spared = history.spared_with(began);
        facts.lineage = Some(Lineage {
            since: began,
            ..present.lineage
        });
        let reformat = began.filter(|_| began > acceptance.adopted)?;
        let last = &history.last_before(reformat)?.id;
        let adopt = format!("kbo adopt {}", quoted(id.as_str()));
        let mut dirs = facts.reached().flat_map(|(_, facts)| &facts.dirs);
        if is_new && began > acceptance.restored && !dirs.any(|dir| dir.has_records) {
            let text = format!(
                "the cluster was reformatted after backup {last} and has no records: its id is the same, but its log dirs are new"
            );
            let hint =
                format!("`kbo restore {last}` brings the data back; if the empty cluster is intended, run `{adopt}`");
            return Some(Finding::refusal(text).hint(hint));
        }
        let text = format!(
            "the cluster was reformatted at {reformat:.0}: new backups lack what it held before, and backup {last} is kept until `kbo adopt`"
        );
        let hint =
            format!("`kbo restore {last}` brings the old data back; if the reformat was intended, run `{adopt}`");
        Some(Finding::warning(text).hint(hint))
    }

    /// Before a restore of data: findings about reformats before the backup, and between it and the present data.
    pub(super) async fn reformats_around(&self, backup: &Manifest, facts: &Facts) -> Vec<Finding> {
        let mut findings = vec![];
        if let Some(present) = self.present(facts).filter(|_| facts.cluster_id() == backup.cluster_id)
            && self.is_related(&present, backup).await == Some(false)
        {
            let text = format!(
                "the cluster was reformatted between backup {} and its present data",
                backup.id
            );
            findings.push(Finding::note(text));
        }
        let Some(reformat) = since(backup) else {
            return findings;
        };
        let identity = Identity {
            name: backup.cluster.clone(),
            id: backup.cluster_id.clone(),
        };
        let (listed, acceptance) = (self.store.overview().await.unwrap_or_default(), self.acceptance().await);
        if let Some(last) = History::of(&listed, &identity, acceptance).last_before(reformat) {
            let text = format!(
                "the cluster was reformatted at {reformat:.0}, before backup {}, which lacks what it held until then",
                backup.id
            );
            let finding = if Some(reformat) > acceptance.adopted {
                Finding::warning(text).of_kind(FindingKind::AfterReformat)
            } else {
                Finding::note(text)
            };
            findings.push(finding.hint(format!("the last good backup from before is {}", last.id)));
        }
        findings
    }

    /// A note that cannot be read accepts nothing, so that no backup is deleted because of it.
    async fn acceptance(&self) -> Acceptance {
        self.control.acceptance(&self.name).await.unwrap_or_else(|error| {
            tracing::warn!("cannot read which reformats were adopted: {}", chain(&error));
            Acceptance::default()
        })
    }

    /// `None` if no controller has a formatted log dir.
    fn present(&self, facts: &Facts) -> Option<Present> {
        let is_controller = |name: &NodeName| self.cluster.node(name).is_some_and(|node| node.role.is_controller());
        let controllers = facts.reached().filter(|(name, _)| is_controller(name));
        let (mut lineage, mut files, mut ages) = (Lineage::default(), BTreeSet::new(), vec![]);
        for (_, node) in controllers {
            for dir in &node.log_dirs {
                let id = dir.directory_id().map(str::to_owned);
                lineage
                    .directories
                    .extend(id.or_else(|| Some(dir.meta_sha256?.to_string())));
                files.extend(dir.meta_sha256);
                ages.extend(dir.formatted.map(|formatted| node.clock.duration_since(formatted)));
            }
            let settings = node.topics.iter().flatten();
            lineage
                .topics
                .extend(settings.flat_map(|settings| settings.topic_ids.clone()));
        }
        files.extend(lineage.topics.iter().map(|id| partition_metadata(id)));
        let age = ages.into_iter().max().filter(|age| !age.is_negative());
        (!lineage.directories.is_empty()).then(|| Present {
            lineage,
            files,
            formatted: age.and_then(|age| facts.looked_at.checked_sub(age).ok()),
        })
    }

    /// Any backup counts, not only the newest: the cluster may have been restored from it.
    async fn kin(&self, present: &Present, history: &History<'_>) -> Kin {
        let (traced, old): (Vec<&Manifest>, Vec<&Manifest>) =
            history.manifests().partition(|backup| backup.lineage.is_some());
        let mut kin = Kin::Of(None);
        for backup in traced.into_iter().chain(old.into_iter().take(OLD_BACKUPS)) {
            match self.is_related(present, backup).await {
                Some(true) => return Kin::Of(since(backup)),
                Some(false) => kin = Kin::None,
                None => {}
            }
        }
        kin
    }

    /// Whether the present data and a backup have one history; `None` if the backup does not tell. One of kbo 0.1 or 0.2 has no
    /// lineage, but the checksums of its files show the same ids.
    async fn is_related(&self, present: &Present, backup: &Manifest) -> Option<bool> {
        if let Some(lineage) = &backup.lineage {
            return Some(lineage.is_related_to(&present.lineage));
        }
        let is_present = |file: &FileRecord| matches!(file.kind, FileKind::File { sha256: Some(sum), .. } if present.files.contains(&sum));
        let mut verdict = None;
        for node in backup.nodes.iter().filter(|node| node.role.is_controller()) {
            let archive = backup.archive(&node.name, Dataset::Data);
            let archive = archive.filter(|archive| archive.entries <= MOST_FILES)?;
            let files = self.store.archive_files(&backup.id, &archive.name).await;
            let files = files.inspect_err(|error| tracing::warn!("backup {}: {}", backup.id, chain(error)));
            if files.ok()??.iter().any(is_present) {
                return Some(true);
            }
            verdict = Some(false);
        }
        verdict
    }
}

/// How the present data relate to the store's backups.
enum Kin {
    /// They continue the history that began at this time, or nothing shows that they do not.
    Of(Option<Timestamp>),
    /// They have nothing in common with any.
    None,
}

/// The time of a reformat that no backup has recorded yet. It came after the last backup, however old the disks are.
fn reformat_time(present: &Present, history: &History<'_>, now: Timestamp) -> Timestamp {
    let commits = history.manifests().map(|backup| backup.committed);
    let last = commits.filter(|committed| *committed <= now).max();
    present.formatted.max(last).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Checksum of the file `partition.metadata` in each replica of a topic.
fn partition_metadata(topic_id: &str) -> Sha256 {
    Sha256(sha2::Sha256::digest(format!("version: 0\ntopic_id: {topic_id}")).into())
}

impl Restore<'_> {
    /// A restore of topics or of replaced data leaves data that no backup has, perhaps of another cluster id. The next backup must
    /// take them for what the operator wanted. If this fails, that backup says what to do.
    pub(super) async fn note_restored_data(&self) {
        let plan = self.plan;
        let restores_topics = plan.topics.as_ref().is_some_and(|topics| topics.displaced_by.is_none());
        if !self.entries.is_kept() || (!restores_topics && plan.previous_of().is_none()) {
            return;
        }
        let nodes = self.o.brief_facts().await;
        let nodes: Vec<NodeFacts> = nodes.into_iter().filter_map(|(_, facts)| facts.ok()).collect();
        let dirs = nodes.iter().flat_map(|facts| &facts.log_dirs);
        let ids: BTreeSet<&ClusterId> = dirs.filter_map(|dir| dir.meta.as_ref()?.cluster_id.as_ref()).collect();
        let [id] = ids.into_iter().collect::<Vec<_>>()[..] else {
            return;
        };
        let acceptance = Acceptance {
            restored: Some(self.o.clock.now()),
            ..self.o.acceptance().await
        };
        if let Err(error) = self.o.control.accept(&self.o.name, id, acceptance).await {
            tracing::warn!("cannot record the restore in the store: {}", chain(&error));
        }
    }
}
