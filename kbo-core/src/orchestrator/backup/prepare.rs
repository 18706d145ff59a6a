//! The preflight and the plan of a backup.

use crate::backups::belonging::Identity;
use crate::backups::retention::Candidate;
use crate::backups::rotation::{PlannedRotation, RotationRequest};
use crate::ids::{BackupId, NodeName, RunId};
use crate::inventory::Dataset;
use crate::manifest::BackupKind;
use crate::orchestrator::facts::Journals;
use crate::orchestrator::{BackupRequest, Facts, Orchestrator, Prepared};
use crate::plan::{Mode, Plan};
use crate::ports::node::{DirFacts, LinkProbe};
use crate::ports::store::Listed;
use crate::preflight::{COPY_RATE, Purpose};
use crate::text::some_of;

impl Orchestrator {
    /// Runs the preflight of a backup and plans it. No node is stopped yet. It is an instant one unless the settings name a mode.
    pub async fn prepare_backup(&self, request: BackupRequest) -> Prepared {
        let mode = self.settings.named_mode().unwrap_or(Mode::Instant);
        self.prepare_backup_in(mode, request).await
    }

    /// The same in this mode.
    pub async fn prepare_backup_in(&self, mode: Mode, request: BackupRequest) -> Prepared {
        let datasets = request.kind.datasets().to_vec();
        let mode = (request.kind != BackupKind::Config).then_some(mode);
        // The cluster's identity is in `meta.properties`, so data directories are examined even for a backup of
        // configuration alone.
        let looked_at = [Dataset::Config, Dataset::Data];
        let looked_at: &[Dataset] = if mode.is_some() { &datasets } else { &looked_at };
        let purpose = Purpose::Backup {
            datasets: datasets.clone(),
            mode,
        };
        let mut look = self.look(&purpose, looked_at).await;
        look.findings.extend(self.not_backed_up(&look.facts, request.kind));
        let now = self.clock.now();
        let (run, id) = (RunId::at(now), BackupId::at(now));
        let mut plan = match mode {
            Some(Mode::Instant) => Plan::instant(run, id, request.kind, &self.cluster),
            Some(Mode::Cold) | None => Plan::backup(run, id, request.kind, &self.cluster, &look.facts.prior),
        };
        if mode == Some(Mode::Cold) {
            plan.notes.extend(copied_window(&look.facts));
        }
        for node in self.cluster.start_order() {
            if let Some((_, paths)) = self.single_files(node, &look.facts, request.kind) {
                plan.notes
                    .push(format!("{}: the backup also takes {}", node.name, some_of(&paths)));
            }
        }
        let companions = self.cluster.companions().iter().filter(|one| one.has_data());
        for name in companions
            .map(|one| &one.name)
            .filter(|name| mode == Some(Mode::Instant) && look.facts.was_up(name))
        {
            plan.notes.push(format!(
                "{name} is frozen with the nodes: its data in the backup are what a power cut leaves"
            ));
        }
        self.prepared(plan, look)
    }

    /// What the rotation at the end of a backup would delete now; `None` if the store could not be read.
    pub(crate) fn rotation_after(
        &self,
        plan: &Plan,
        facts: &Facts,
        backups: Option<&(Vec<Listed>, Identity)>,
        journals: &Journals,
    ) -> Option<PlannedRotation> {
        let policies = self.settings.retention.as_ref()?;
        let (id, kind) = plan.backup.clone()?;
        let ((listed, identity), used) = (backups?, journals.backups.as_ref()?);
        let request = RotationRequest {
            of_this_run: Some(id.clone()),
            spared: facts.spared.clone(),
            ..RotationRequest::default()
        };
        let mut candidates = self.candidates(listed, identity.clone(), used, &request);
        candidates.push(Candidate::planned(id, kind, plan.operation, &self.settings));
        Some(self.judged(policies, &candidates, identity, &request).into())
    }
}

/// Additional downtime if files have to be copied because they cannot be hardlinked. Nodes copy at the same time, so
/// the slowest counts.
fn copied_window(facts: &Facts) -> Option<String> {
    let copied = |name: &NodeName, dir: &DirFacts| match dir.link {
        LinkProbe::Fails(_) => dir.bytes,
        _ if facts.companions.contains_key(name) => dir.copied_bytes,
        _ => 0,
    };
    let by_node = facts
        .reached()
        .map(|(name, facts)| (name, facts.dirs.iter().map(|dir| copied(name, dir)).sum::<u64>()));
    let (names, bytes): (Vec<String>, Vec<u64>) = by_node
        .filter(|(_, bytes)| *bytes > 0)
        .map(|(name, bytes)| (name.to_string(), bytes))
        .unzip();
    let most = bytes.into_iter().max()?;
    Some(format!(
        "snapshots on {} are copied instead of linked: the cluster is down about {} s longer",
        some_of(&names),
        most.div_ceil(COPY_RATE)
    ))
}
