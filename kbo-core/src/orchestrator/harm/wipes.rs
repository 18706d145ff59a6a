//! Finds out whether a start has wiped data, and says where the records are.
//!
//! Clients delete topics, and retention deletes records. So a missing topic is a wipe only beside something that neither can do: a log
//! dir that was formatted again, a metadata log that has shrunk, or a partition that has kept its id and begins anew.
//!
//! It is also a wipe if the cluster has another id, if a script that kbo could not call harmless leaves no log dir of a node formatted, or
//! if all controllers were formatted again and no topics were noted to look for.
//!
//! The notes are in the journal, so they are compared after an undo and in a recovery too. If Kafka does not answer, an ACL is lacking or
//! kbo 0.3 wrote the journal, the topics stay uncompared, which is no wipe. A failed run says that the cluster is as it was found only if
//! it has stopped no node, or has seen every topic and end offset again.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;

use super::Harm;
use super::baseline::LOOK;
use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::manifest::BackupKind;
use crate::orchestrator::run::Halt;
use crate::plan::Step;
use crate::ports::node::{FactsRequest, LogDirFacts, NodeError, NodeErrorKind, NodeFacts, Storage};
use crate::preflight::wiped_by_its_start;
use crate::restore::replaced::Kept;
use crate::restore::served::{Baseline, Comparison, Formats};
use crate::run::cancel::Urgency;
use crate::run::journal::Entry;
use crate::run::machine::Operation;
use crate::text::some_of;

/// How long a comparison waits for topics once all partitions have their leaders, or a log dir is known to be new.
const BRIEF: Duration = Duration::from_secs(3);

/// The time for a whole comparison.
const COMPARISON: Duration = Duration::from_secs(60);

fn listed<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    some_of(&Vec::from_iter(names.into_iter().map(NodeName::to_string)))
}

/// Whether none of a node's log dirs is formatted. Those in the layer of a stopped container may only be out of sight.
fn is_bare(facts: &NodeFacts) -> bool {
    let is_up = matches!(&facts.container, Ok(Some(container)) if container.state.is_up());
    let is_bare = |dir: &LogDirFacts| dir.meta.is_none() && (is_up || dir.storage == Storage::Mount);
    !facts.log_dirs.is_empty() && facts.log_dirs.iter().all(is_bare)
}

impl Harm<'_> {
    /// The facts of the nodes whose start the run has begun.
    async fn started(&self, datasets: &[Dataset]) -> BTreeMap<NodeName, NodeFacts> {
        let away = self.run.absences().away.clone();
        let is_started = |name: &NodeName| self.entries.has_begun(|step| *step == Step::start(name));
        let nodes = self
            .o
            .cluster
            .select(|node| is_started(&node.name) && !away.contains(&node.name));
        let request = &FactsRequest {
            datasets: datasets.to_vec(),
        };
        let looks = nodes.into_iter().map(|node| async move {
            let transport = self.o.transport(&node.name).ok()?;
            Some((
                node.name.clone(),
                self.o.within(LOOK, transport.facts(request)).await?.ok()?,
            ))
        });
        join_all(looks.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Whether the restored log dirs of a node have lost their format since this time, or got another. Their age is by its own clock.
    fn has_lost_format(&self, facts: &NodeFacts, since: Timestamp) -> bool {
        let passed = self.o.clock.now().duration_since(since);
        let dirs = facts.log_dirs.iter();
        let mut ages = dirs.filter_map(|dir| Some(facts.clock.duration_since(dir.formatted?)));
        ages.any(|age| !age.is_negative() && age < passed) || is_bare(facts)
    }

    /// Notes the nodes whose start has formatted a log dir again, or has emptied them all.
    pub(crate) async fn find_reformats(&self) {
        let Some(baseline) = &self.plan.baseline else { return };
        for (name, facts) in self.started(&[]).await {
            let Some((before, now)) = baseline.nodes.get(&name).zip(Formats::of(&facts)) else {
                continue;
            };
            let has_unit = self.o.cluster.node(&name).is_some_and(|node| node.unit.is_some());
            if now.container != before.container && !has_unit && self.plan.operation != Operation::Create {
                self.state().is_replaced = true;
            } else if now.are_newer_than(before) {
                let mut ids = facts
                    .log_dirs
                    .iter()
                    .filter_map(|dir| dir.meta.as_ref()?.cluster_id.as_ref());
                let mut state = self.state();
                state.has_new_id |= ids.any(|id| baseline.cluster_id.as_ref().is_some_and(|old| old != id));
                state.reformatted.insert(name);
            } else if facts.start_risk.is_some() && before.has_any() && is_bare(&facts) && !self.has_wiped() {
                self.note_wipe(format!("the log dirs of {name} are no longer formatted"));
            }
        }
    }

    /// The comparison once the partitions are in sync. A rolling restart ends at the first node that has lost anything.
    pub(crate) async fn check_records(&self) -> Result<(), Halt> {
        self.compare(Some(BRIEF)).await;
        if self.plan.operation != Operation::RollingRestart || !(self.has_wiped() || self.has_reformats()) {
            return Ok(());
        }
        let text = "the next node is not restarted, because it may have the last copy of some records";
        self.run.add_failure("the rolling restart", None, text.to_owned(), None);
        Err(Halt::Failed)
    }

    /// The comparison after an undo has started nodes. Kafka is asked only if `is_up`.
    pub(crate) async fn check_undo(&self, is_up: bool) {
        // The baseline does not describe new data that stay.
        if self.entries.is_kept() || self.has_wiped() {
            return;
        }
        if self.o.cancel.urgency() >= Urgency::Hurry {
            self.state().doubt = Some("kbo was interrupted twice".to_owned());
            return;
        }
        self.find_reformats().await;
        self.compare((is_up || self.has_reformats()).then(|| self.run.restore().patience()))
            .await;
        self.name_moved_ports().await;
    }

    /// Kafka is asked only if there is `patience` for that.
    async fn compare(&self, patience: Option<Duration>) {
        let is_replaced = self.state().is_replaced;
        let doubt = match self.plan.baseline.as_ref().zip(patience) {
            _ if self.has_wiped() => return,
            _ if self.plan.baseline.is_none() => Some("the kbo that began the run did not note them".to_owned()),
            _ if is_replaced => Some("a container has been replaced since".to_owned()),
            None => Some("the cluster is not up".to_owned()),
            Some((baseline, patience)) => {
                let patience = if self.has_reformats() { BRIEF } else { patience };
                self.compare_with(baseline, patience).await
            }
        };
        self.state().doubt = doubt;
    }

    /// Returns why not all records were seen.
    async fn compare_with(&self, baseline: &Baseline, patience: Duration) -> Option<String> {
        let (expectation, restore) = (baseline.topics.expectation(), self.run.restore());
        let mut comparison = Comparison::new(&expectation);
        let silence = self
            .o
            .within(COMPARISON, restore.compare(&mut comparison, patience))
            .await;
        let faults = comparison.faults();
        let (reformatted, has_new_id) = {
            let state = self.state();
            (state.reformatted.clone(), state.has_new_id)
        };
        let has_shrunk = async || {
            let now = self.o.metadata_end(&self.run.up()).await;
            now.is_some() && now < baseline.metadata_end
        };
        // The controllers alone have the topics. If none has been seen again, nothing speaks for their survival.
        let is_reformatted = |node: &&Node| reformatted.contains(&node.name);
        let is_blank = expectation.topics.is_empty() && self.o.cluster.controllers().iter().all(is_reformatted);
        let lost = match (faults.is_empty(), has_new_id) {
            (false, _) => some_of(&faults),
            (true, true) => "the cluster id is another".to_owned(),
            (true, false) => "the cluster is a new one".to_owned(),
        };
        if has_new_id || is_blank || !faults.is_empty() && !reformatted.is_empty() {
            self.note_wipe(format!(
                "{} has formatted its log dirs again, and {lost}",
                listed(&reformatted)
            ));
        } else if comparison.has_emptied || !faults.is_empty() && has_shrunk().await {
            self.note_wipe(lost);
        } else if comparison.is_short() {
            self.state().is_short = true;
            self.tell(
                format!("records were lost between the stop and the start: {lost}"),
                true,
            );
        } else if !reformatted.is_empty() {
            let names = listed(&reformatted);
            self.tell(
                format!("the start of {names} has formatted log dirs again: see its command and start scripts"),
                true,
            );
        }
        if !faults.is_empty() {
            return Some(some_of(&faults));
        }
        self.state().has_seen_records = !expectation.topics.is_empty();
        let unproven = comparison.served(silence.flatten().as_deref()).unproven;
        unproven.into_iter().next().or(baseline.doubt.clone())
    }

    fn note_wipe(&self, evidence: String) {
        // Whatever needs attention keeps replaced data from being removed.
        self.run.attend("a start has wiped the data".to_owned());
        self.run.results().must_finish = self.plan.operation.makes_backup();
        self.state().wipe = Some(evidence);
        // It is not the fault of a backup that was restored.
        self.run.restore().state().verdict = None;
    }

    /// After a restore has failed while it started the nodes. If they have wiped its data, the backup is not to blame.
    pub(crate) async fn judge_failed_restore(&self) {
        if self.has_wiped() {
            return;
        }
        let begun = self.entries.all().iter().find_map(|entry| match entry {
            Entry::Intent {
                at,
                step: Step::Start { .. },
                ..
            } => Some(*at),
            _ => None,
        });
        let lacks_topics = self.run.restore().state().lacks_topics;
        let Some(begun) = begun.filter(|_| self.plan.replaces_log_dirs() && self.o.cancel.urgency() < Urgency::Hurry)
        else {
            return;
        };
        let mut nodes = self.started(if lacks_topics { &[Dataset::Data] } else { &[] }).await;
        let dirs = || nodes.values().flat_map(|facts| &facts.dirs);
        let are_empty = dirs().next().is_some() && dirs().all(|dir| dir.error.is_none() && !dir.has_records);
        nodes.retain(|_, facts| lacks_topics && are_empty || self.has_lost_format(facts, begun));
        if !nodes.is_empty() {
            self.note_wipe(format!(
                "the restored records are gone from the log dirs of {}",
                listed(nodes.keys())
            ));
            self.state().wipers = nodes.into_keys().collect();
        }
    }

    /// Fails if the start has wiped the data of a restore that Kafka has not been seen to serve.
    pub(crate) async fn judge_unproven_restore(&self) -> Result<(), Halt> {
        let is_unproven =
            (self.run.restore().state().served.as_ref()).is_some_and(|served| !served.unproven.is_empty());
        if is_unproven {
            self.judge_failed_restore().await;
        }
        if self.has_wiped() { Err(Halt::Failed) } else { Ok(()) }
    }

    /// Before the undo of a dead run: the same as for a failed restore, as long as its data are in place on all nodes.
    pub(crate) async fn judge_dead_restore(&self) {
        let has_left = |entry: &Entry| match entry {
            Entry::Intent { step, .. } => matches!(step, Step::SwapBack { .. }),
            Entry::TakenOver { nothing_left, .. } => *nothing_left,
            entry => matches!(entry, Entry::StartedAlone { .. } | Entry::Kept { .. }),
        };
        let is_in_place = !self.entries.all().iter().any(has_left);
        if is_in_place && self.plan.operation == Operation::Restore {
            self.judge_failed_restore().await;
        }
    }

    /// Before an undo starts a node: whether that may wipe its data. A recovery has had no preflight, so it asks now. Fails if the node
    /// may be able to tell later.
    pub(crate) async fn may_wipe(&self, name: &NodeName) -> Result<bool, NodeError> {
        if self.state().wipers.contains(name) {
            return Ok(true);
        }
        let is_due = self.facts.nodes.is_empty() && !self.o.settings.trusts_restarts;
        let Some(node) = self.o.cluster.node(name).filter(|_| is_due) else {
            return Ok(false);
        };
        let facts = self.run.undo().in_time(name, self.o.log_dirs_now(name)).await;
        if facts.is_err() && self.run.undo().look_at([name]).await.is_up(name) {
            return Ok(false);
        }
        let (message, hint) = match facts {
            Err(error)
            | Ok(NodeFacts {
                container: Err(error), ..
            }) if error.kind.may_pass() || error.kind == NodeErrorKind::LeaseLost => return Err(error),
            Err(error) => (
                format!(
                    "it stays down, because kbo cannot tell whether a start would wipe its data: {}",
                    error.message
                ),
                Some(format!("once the cause is gone, run `kbo start {name}`")),
            ),
            Ok(facts) => match wiped_by_its_start(node, &facts) {
                Some(finding) => (finding.message, finding.hint),
                None => return Ok(false),
            },
        };
        self.run
            .add_failure(&Step::start(name).to_string(), Some(name), message, hint);
        Ok(true)
    }

    /// At the end of a run: says what was wiped, and where the records are.
    pub(crate) async fn tell_wipe(&self) {
        let Some(evidence) = self.state().wipe.clone() else {
            return;
        };
        let id = self
            .plan
            .backup
            .as_ref()
            .map(|(id, _)| id.to_string())
            .unwrap_or_default();
        let mend = "change the command or script that does this at each start";
        let is_committed = self.run.backup().state().committed;
        let wipers = listed(&self.state().wipers);
        let hint = if let Some(saved) = self.saved_in().filter(|_| !is_committed) {
            format!(
                "backup {saved} has the records from before this command: {mend}, and run `kbo restore {saved} --only data`"
            )
        } else if !wipers.is_empty() && self.have_own_data().await {
            format!(
                "backup {id} is sound. The data from before this run are kept on {wipers}, which stays down because a start would wipe them too: run `kbo backup` to save them, {mend}, and restore with --only data"
            )
        } else if is_committed {
            format!("backup {id} has all records: {mend}, and run `kbo restore {id} --only data`")
        } else if let Some(kept) = self.own_kept().await {
            let nodes = self.started(&[]).await;
            if nodes.values().any(|facts| facts.unmounted().next().is_some()) {
                format!(
                    "the records are kept in the containers, and go with them: run `kbo stop --trust-restart`, `kbo previous restore {} --trust-restart` and `kbo backup`; then {mend}, and restore with --only data",
                    kept.run
                )
            } else {
                format!("the records are kept on the nodes: {mend}; then {}", kept.commands())
            }
        } else {
            format!("{mend}; {}", self.last_backup().await)
        };
        let text = format!("a start has wiped the data: {evidence}");
        self.run.add_failure("compare the records", None, text, Some(hint));
    }

    /// Whether the nodes that have wiped restored data have their own back. The start may have reached those too.
    async fn have_own_data(&self) -> bool {
        let (nodes, wipers) = (self.started(&[]).await, self.state().wipers.clone());
        let is_lost = |name: &NodeName| {
            let before = self.plan.baseline.as_ref()?.nodes.get(name)?;
            let now = nodes.get(name)?;
            Some(!now.is_formatted() || Formats::of(now)?.are_newer_than(before))
        };
        !wipers.iter().any(|name| is_lost(name) == Some(true))
    }

    /// What the nodes have made of snapshots that are in no backup.
    pub(super) async fn own_kept(&self) -> Option<Kept> {
        let has_snapshots = self.plan.operation.makes_backup() || !self.plan.safeguard.snapshots.is_empty();
        let kept = has_snapshots.then(|| self.o.within(LOOK, self.o.kept()))?;
        kept.await?.0.into_iter().find(|kept| kept.run == *self.run.id())
    }

    async fn last_backup(&self) -> String {
        let Some(Ok(listed)) = self.o.within(LOOK, self.o.store.overview()).await else {
            return "`kbo list` shows the backups".to_owned();
        };
        let manifests = listed.iter().filter_map(|backup| backup.manifest.as_ref().ok());
        let own = manifests.filter(|one| one.cluster == self.o.name && one.kind != BackupKind::Config);
        match own.map(|one| &one.id).max() {
            Some(id) => format!("`kbo restore {id} --only data` brings back the records of the newest backup"),
            None => "there is no backup of them".to_owned(),
        }
    }
}
