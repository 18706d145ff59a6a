//! A planned run, to be shown before it is run.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Weak;

use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::Manifest;
use kbo_core::orchestrator::Prepared;
use kbo_core::plan::{Plan as Steps, Step};
use kbo_core::ports::node::{NodeError, NodeFacts};
use kbo_core::preflight::{Finding, Severity, refuses};

use crate::cluster::{Cluster, Inner};

/// The steps of a run and the findings of preflight. Making a plan changes nothing.
///
/// `Display` shows what `kbo` prints with `--dry-run`. [`Session::run`](crate::Session::run) executes it.
///
/// ```no_run
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// let plan = cluster.plan_backup(kbo::BackupKind::Cluster).await?;
/// println!("{plan}");
/// if plan.is_refused() {
///     println!("{} findings", plan.findings().len());
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Plan {
    pub(crate) prepared: Prepared,
    /// The cluster it was made for.
    of: Weak<Inner>,
    /// The nodes, and those companions and directories that take part.
    pub(crate) stack: kbo_core::inventory::Cluster,
    /// The cluster id of the nodes after the run, if the run changes it.
    pub(crate) adopts: Option<ClusterId>,
    /// What replaces live data, for the confirmation prompt.
    pub(crate) replaces_by: Option<String>,
    /// Whether the cluster is an unfinished copy before the run, and none after it.
    pub(crate) finishes_copy: bool,
    /// Whether it is a reset.
    pub(crate) requires_proof: bool,
    /// The orchestrator that has made it, if the cluster's own cannot run it.
    pub(crate) runner: Option<Runner>,
    /// Whether it is an instant backup that kbo has chosen, so that a cold one may follow if the nodes cannot be frozen.
    pub(crate) falls_back: bool,
}

/// An orchestrator with connections of its own.
pub(crate) struct Runner(pub(crate) kbo_core::orchestrator::Orchestrator);

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").finish_non_exhaustive()
    }
}

impl Plan {
    pub(crate) fn new(cluster: &Cluster, stack: kbo_core::inventory::Cluster, mut prepared: Prepared) -> Self {
        if may_prune(cluster, &prepared.plan) {
            let note = "after the run, the repository is pruned if a deleted backup was in it";
            prepared.plan.notes.push(note.to_owned());
        }
        Self {
            prepared,
            of: std::sync::Arc::downgrade(&cluster.0),
            stack,
            adopts: None,
            replaces_by: None,
            finishes_copy: false,
            requires_proof: false,
            runner: None,
            falls_back: false,
        }
    }

    /// The steps, as data.
    #[doc(hidden)]
    pub fn steps(&self) -> &Steps {
        &self.prepared.plan
    }

    /// The findings of preflight, most severe first.
    pub fn findings(&self) -> &[Finding] {
        &self.prepared.findings
    }

    /// Whether any finding refuses the run.
    pub fn is_refused(&self) -> bool {
        refuses(&self.prepared.findings)
    }

    /// Whether only clients refuse the run: members of a group whose offsets are restored, an open transaction, or producers that a
    /// restart could harm.
    pub(crate) fn is_refused_for_clients(&self) -> bool {
        self.is_refused() && self.refusals().all(|finding| finding.is_of_clients)
    }

    pub(crate) fn refusals(&self) -> impl Iterator<Item = &Finding> {
        self.findings().iter().filter(|one| one.severity == Severity::Refusal)
    }

    /// Turns such refusals into warnings, for a caller that stops the clients first. The run checks again before it changes anything.
    pub(crate) fn expect_clients_to_stop(&mut self) {
        if !self.is_refused_for_clients() {
            return;
        }
        for finding in self
            .prepared
            .findings
            .iter_mut()
            .filter(|finding| finding.is_of_clients)
        {
            finding.severity = Severity::Warning;
            finding.hint =
                Some("the restore is refused unless these clients are stopped first, as by a `before` hook".to_owned());
        }
    }

    /// The facts about each node, or why they are unknown.
    #[doc(hidden)]
    pub fn nodes(&self) -> &BTreeMap<NodeName, Result<NodeFacts, NodeError>> {
        &self.prepared.facts.nodes
    }

    /// The companions whose data the run replaces, in start order.
    #[doc(hidden)]
    pub fn replaced_companions(&self) -> Vec<&NodeName> {
        let plan = self.steps();
        let is_swapped = |name: &&NodeName| {
            plan.steps()
                .any(|step| matches!(step, Step::Swap { node, datasets, .. } if node == *name && datasets.contains(&Dataset::Data)))
        };
        plan.companions.iter().filter(is_swapped).collect()
    }

    /// The manifest of the backup to restore.
    #[doc(hidden)]
    pub fn source(&self) -> Option<&Manifest> {
        self.prepared.facts.source.as_ref()
    }

    /// What replaces live data, if the plan restores a backup: `config and data of dev as of ... (3.1 GB)`.
    #[doc(hidden)]
    pub fn replaces_by(&self) -> Option<&str> {
        self.replaces_by.as_deref()
    }

    pub(crate) fn is_of(&self, cluster: &Cluster) -> bool {
        std::ptr::eq(self.of.as_ptr(), std::sync::Arc::as_ptr(&cluster.0))
    }

    /// Makes the store use this cluster id after the run, and says so.
    pub(crate) fn adopt(&mut self, id: ClusterId) {
        let note = format!("after the restore, the store uses the cluster id {id}");
        self.prepared.plan.notes.push(note);
        self.adopts = Some(id);
    }

    /// Adds a note if the backup records the cluster id: the store has none yet, or kbo.toml names a new one.
    pub(crate) fn note_cluster_id(&mut self, recorded: Option<&ClusterId>, configured: Option<&ClusterId>) {
        let Some(id) = self.prepared.facts.cluster_id().or_else(|| configured.cloned()) else {
            return;
        };
        if recorded.is_none() || (recorded != Some(&id) && configured == Some(&id)) {
            let note = format!("after the backup, the store records the cluster id {id}");
            self.prepared.plan.notes.push(note);
        }
    }

    /// Its text without the findings.
    #[doc(hidden)]
    pub fn outline(&self) -> String {
        self.prepared.plan.to_string().trim_end().to_owned()
    }

    /// Adds a finding that refuses the run.
    pub(crate) fn refuse(&mut self, message: &str) {
        self.prepared.findings.push(Finding::refusal(message));
    }
}

/// Whether the run may delete backups from a repository, whose space [`Session::run`](crate::Session::run) then frees.
fn may_prune(cluster: &Cluster, steps: &Steps) -> bool {
    let (repository, rotation) = (cluster.config().storage.repository(), steps.rotation.as_ref());
    repository.is_some_and(|repository| !repository.append_only)
        && rotation.is_some_and(|rotation| rotation.withheld.is_none() && !rotation.deletes.is_empty())
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.outline())?;
        self.findings()
            .iter()
            .try_for_each(|finding| write!(f, "\n{}", finding.weighed()))
    }
}
