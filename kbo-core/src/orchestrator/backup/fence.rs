//! The fence of an instant backup: all nodes are frozen before the first one is thawed.
//!
//! A frozen process sends nothing. At an instant at which all of them are frozen, no disk holds the consequence of
//! something that is on no disk. What the nodes capture then is one consistent state of the cluster, whatever their
//! clocks say.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;

use super::Backup;
use crate::ids::NodeName;
use crate::manifest::{FenceProof, FrozenNode};
use crate::orchestrator::run::StepError;
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{Cause, FenceReport, FenceRequest, NodeError, NodeErrorKind, Thawed};
use crate::preflight::{Topics, is_leaderless};
use crate::run::cancel::Urgency;
use crate::run::journal::StepOutcome;
use crate::text::{counted, some_of};

/// Maximum number of attempts.
const TRIES: usize = 3;

/// Pause between two fences, so that Kafka and its clients recover from the first.
pub const REST: Duration = Duration::from_secs(10);

/// A node's answer, and when it arrived.
type Answer = (Result<FenceReport, NodeError>, Timestamp);

/// Result of one attempt.
enum Fenced {
    Proven(FenceProof),
    /// The same, but compaction was exchanging the segments of these partitions. Only Kafka's recovery can complete that, so they can be
    /// neither branched nor restored alone.
    Compacting(FenceProof, Vec<String>),
    /// The nodes may not all have been frozen at the same time.
    Void(String),
    /// A follower has truncated a log before its end could be copied.
    Truncated(String),
    /// A companion's changes did not fit into the freeze.
    Overrun(String),
    /// At that instant, an unclean election may have been able to make a replica outside its ISR a leader.
    AtRisk(String),
}

impl Backup<'_> {
    /// Links a node's files while its Kafka runs.
    pub(crate) async fn link(&self, step: &Step) -> Result<StepOutcome, StepError> {
        if let Step::Link { node, datasets } = step {
            let request = FenceRequest::Link {
                run: self.run.id().clone(),
                datasets: datasets.clone(),
                limit: match planted::is(Planted::SwitchNeverFires) {
                    // A companion only copies ahead of its stop.
                    _ if !self.plan.has(&Step::Fence) => Duration::ZERO,
                    true => Duration::MAX / 2,
                    false => self.o.settings.freeze_limit,
                },
            };
            self.request(node, &request).await?;
        }
        Ok(StepOutcome::Done)
    }

    /// Freezes all nodes at once, and repeats this until it has been proven.
    pub(crate) async fn fence(&self) -> Result<StepOutcome, StepError> {
        // A companion's first copy may have taken minutes. What the others have written since would not fit into the freeze.
        if self.linked().len() > self.o.cluster.start_order().len() {
            self.link_again().await?;
        }
        let mut attempt = 1;
        loop {
            let fenced = self.attempt().await?;
            let has_overrun = matches!(fenced, Fenced::Overrun(_));
            let (why, hint) = match fenced {
                Fenced::Proven(proof) => return Ok(self.accept(proof)),
                // It is still better than no backup.
                Fenced::Compacting(proof, partitions) if attempt == TRIES => {
                    self.run.warn(format!(
                        "Kafka was compacting {} during the last of {TRIES} freezes, so this backup can be restored only as a whole; take another one for `kbo branch` or `kbo restore --topic`",
                        some_of(&partitions)
                    ));
                    return Ok(self.accept(proof));
                }
                Fenced::Compacting(_, partitions) => (format!("Kafka was compacting {}", some_of(&partitions)), ""),
                Fenced::Void(why) => (
                    why,
                    "a busy node or companion is slow to freeze: retry under less load, raise limits.freeze_ms (at most 1000), or stop the cluster for it: kbo backup --cold",
                ),
                Fenced::Truncated(why) => (
                    why,
                    "Kafka truncates logs while leaders change: retry once they have settled, or stop the cluster for it: kbo backup --cold",
                ),
                Fenced::Overrun(why) => (
                    why,
                    "stop the stack for it: kbo backup --cold; or raise limits.freeze_ms (at most 1000), or keep the data on XFS or Btrfs, where they are cloned",
                ),
                Fenced::AtRisk(why) => (
                    why,
                    "wait until all are in sync, or stop the cluster for it: kbo backup --cold",
                ),
            };
            if attempt == TRIES {
                self.state().is_refused = has_overrun;
                let text = format!("{TRIES} freezes gave no usable snapshot: {why}");
                return Err(NodeError::new(NodeErrorKind::TimedOut, text).hint(hint).into());
            }
            attempt += 1;
            let text = format!("the freeze gave no usable snapshot, trying again: {why}");
            self.run.warn(text);
            let seconds = REST.as_secs();
            self.o.monitor.event(MonitorEvent::Waiting(Waiting::Rest { seconds }));
            self.o.clock.sleep(REST).await;
            if self.o.cancel.is_asked() {
                return Err(StepError::Interrupted("interrupted between two fences".to_owned()));
            }
            self.link_again().await?;
        }
    }

    fn accept(&self, proof: FenceProof) -> StepOutcome {
        self.tell_who_went_down(&proof);
        self.state().fence = Some(proof);
        StepOutcome::Done
    }

    /// Waits out the rest after a freeze that has led to no backup. The next run learns of earlier freezes only from
    /// their backups, and is kept out by the lock until this one ends. An operator who interrupts does not wait.
    pub(crate) async fn rest_after_failure(&self) {
        let Some(thawed) = self.state().last_thaw else { return };
        let left = (thawed + REST).saturating_sub(self.o.clock.monotonic());
        if left.is_zero() || self.o.cancel.is_asked() {
            return;
        }
        let seconds = left.as_secs().max(1);
        self.o.monitor.event(MonitorEvent::Waiting(Waiting::Rest { seconds }));
        tokio::select! {
            biased;
            () = self.o.clock.sleep(left) => {}
            () = self.o.cancel.reached(Urgency::Gentle) => {}
        }
    }

    /// Freezes the nodes, makes snapshots of what they have captured, and judges the state that is in them.
    async fn attempt(&self) -> Result<Fenced, StepError> {
        let proof = match self.freeze_all().await? {
            Fenced::Proven(proof) => proof,
            other => return Ok(other),
        };
        match self.keep_taken().await {
            Ok(()) => Ok(self.judge_replicas().unwrap_or_else(|| self.judge_compaction(proof))),
            Err(StepError::Node(error)) if error.kind == NodeErrorKind::Damaged => {
                Ok(Fenced::Truncated(error.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    fn judge_compaction(&self, proof: FenceProof) -> Fenced {
        let state = self.state();
        let partitions = BTreeSet::from_iter(state.snapshots.values().flat_map(|one| &one.compacting));
        if partitions.is_empty() {
            return Fenced::Proven(proof);
        }
        Fenced::Compacting(proof, partitions.into_iter().cloned().collect())
    }

    /// Replicas may have fallen behind since preflight. What counts is the longest metadata log in the snapshots, because a
    /// restored cluster starts from that. Returns the objection, or records the partitions that have become degraded.
    fn judge_replicas(&self) -> Option<Fenced> {
        let newest = {
            let state = self.state();
            let told = state.snapshots.values().filter_map(|one| one.replication.as_ref());
            told.max_by_key(|replication| replication.settings.end).cloned()
        };
        let Some(newest) = newest else {
            return self.unjudged();
        };
        let facts = self.facts;
        let topics = Topics::according_to(Some(&newest.settings), &facts.nodes);
        let at_risk = newest.short.iter().filter(|one| topics.elects_uncleanly(one));
        let at_risk: Vec<String> = at_risk.map(ToString::to_string).collect();
        if !at_risk.is_empty() {
            return Some(Fenced::AtRisk(format!(
                "replicas were out of sync, and unclean.leader.election.enable could make one of them leader after a restore: {}",
                some_of(&at_risk)
            )));
        }
        let degraded = (newest.short.iter())
            .filter(|one| is_leaderless(one, &self.o.settings.retired) || topics.is_under_min_isr(one))
            .map(ToString::to_string);
        let degraded: Vec<String> = degraded
            .filter(|one| !facts.degraded.partitions.contains(one))
            .collect();
        if !degraded.is_empty() {
            self.run.warn(format!(
                "when the cluster was frozen, {} had no leader, or fewer replicas in sync than min.insync.replicas: {}",
                counted(degraded.len(), "partition"),
                some_of(&degraded)
            ));
        }
        self.state().degraded = degraded;
        None
    }

    /// No snapshot has a metadata log that can be read. That is an objection only if an unclean election could lose records.
    fn unjudged(&self) -> Option<Fenced> {
        let facts = self.facts;
        // Without them no broker runs, and no ISR changes.
        let partitions = facts.partitions.as_ref()?;
        let topics = Topics::of(&facts.nodes);
        let why = "no node's metadata log could be read in the snapshot, so it is unknown which replicas were in sync";
        if partitions.iter().any(|one| topics.elects_uncleanly(one)) {
            return Some(Fenced::AtRisk(format!(
                "{why}, and unclean.leader.election.enable is set"
            )));
        }
        self.run.warn(why.to_owned());
        None
    }

    /// After a failed fence, the files linked before are outdated, and some may have been captured while Kafka was
    /// running.
    async fn link_again(&self) -> Result<(), StepError> {
        let links = self.plan.steps().filter(|step| matches!(step, Step::Link { .. }));
        let linked = join_all(links.map(|step| self.link(step))).await;
        linked.into_iter().try_for_each(|linked| linked.map(drop))
    }

    /// The nodes, and the companions with data.
    fn linked(&self) -> Vec<&NodeName> {
        let links = self.plan.steps().filter(|step| matches!(step, Step::Link { .. }));
        links.filter_map(Step::node).collect()
    }

    /// Waits until every node reports that it is frozen, then tells all to thaw.
    async fn freeze_all(&self) -> Result<Fenced, StepError> {
        let nodes = self.linked();
        let freeze = FenceRequest::Freeze {
            run: self.run.id().clone(),
        };
        let thaw = FenceRequest::Thaw {
            run: self.run.id().clone(),
        };
        let (frozen, barrier, thawed) = match planted::is(Planted::ThawedEarly) || planted::is(Planted::BarrierByClocks)
        {
            true => self.without_barrier(&nodes, &freeze, &thaw).await,
            false => {
                let frozen = self.request_all(&nodes, &freeze).await;
                // The barrier. Whatever the answers were, thaw all frozen nodes immediately.
                let barrier = self.o.clock.now();
                (frozen, barrier, self.request_all(&nodes, &thaw).await)
            }
        };
        // A node's switch thaws it, unless it was killed together with the agent. The next agent makes up for both.
        let is_cut_off = |(thawed, _): &&Answer| {
            thawed
                .as_ref()
                .is_err_and(|error| error.kind != NodeErrorKind::TimedOut)
        };
        let cut_off = nodes.iter().zip(&thawed).filter(|(_, answer)| is_cut_off(answer));
        join_all(cut_off.map(|(name, _)| self.request(name, &thaw))).await;
        self.state().last_thaw = Some(self.o.clock.monotonic());

        let (mut proof, mut void, mut has_overrun) = (vec![], vec![], false);
        for ((name, (frozen, frozen_at)), (thawed, thawed_at)) in nodes.into_iter().zip(frozen).zip(thawed) {
            match frozen {
                Ok(_) => {}
                // This may pass: a thread was in a long system call.
                Err(error) if error.kind == NodeErrorKind::TimedOut => {
                    has_overrun |= error.cause == Some(Cause::TooManyChanges);
                    // It comes first, because it is why the others had to thaw.
                    void.insert(0, format!("{name}: {error}"));
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            match thawed {
                Ok(FenceReport::Thawed(Thawed { held, frozen })) if held || planted::is(Planted::VoidFenceKept) => {
                    proof.push(FrozenNode {
                        node: name.clone(),
                        frozen: frozen_at,
                        thawed: thawed_at,
                        frozen_ms: frozen.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
                    })
                }
                Ok(_) => void.push(format!("{name} had to thaw before all others were frozen")),
                Err(error) => void.push(format!("{name} could not be told to thaw: {error}")),
            }
        }
        Ok(match void.is_empty() {
            true => Fenced::Proven(FenceProof { barrier, nodes: proof }),
            false if has_overrun => Fenced::Overrun(some_of(&void)),
            false => Fenced::Void(some_of(&void)),
        })
    }

    /// For planted faults: thaws each node once it is frozen itself, or when all should be by the clock.
    async fn without_barrier(
        &self,
        nodes: &[&NodeName],
        freeze: &FenceRequest,
        thaw: &FenceRequest,
    ) -> (Vec<Answer>, Timestamp, Vec<Answer>) {
        let all_frozen = self.o.clock.monotonic() + self.o.settings.freeze_limit / 4;
        let alone = nodes.iter().map(|name| async move {
            let frozen = self.answer(name, freeze).await;
            if planted::is(Planted::BarrierByClocks) {
                let left = all_frozen.saturating_sub(self.o.clock.monotonic());
                self.o.clock.sleep(left).await;
            }
            (frozen, self.answer(name, thaw).await)
        });
        let (frozen, thawed) = join_all(alone).await.into_iter().unzip();
        (frozen, self.o.clock.now(), thawed)
    }

    /// A node that has gone down since preflight is backed up as it is.
    fn tell_who_went_down(&self, proof: &FenceProof) {
        for FrozenNode { node, frozen_ms, .. } in &proof.nodes {
            if frozen_ms.is_none() && self.facts.was_up(node) {
                let text = format!("{node} went down before the cluster was frozen: its data are as it left them");
                self.state().caveats.push(text.clone());
                self.run.attend(text);
            }
        }
    }

    /// Turns the captured files into snapshots.
    async fn keep_taken(&self) -> Result<(), StepError> {
        let nodes = self.linked();
        let keep = FenceRequest::Keep {
            run: self.run.id().clone(),
        };
        for (name, (kept, _)) in nodes.iter().zip(self.request_all(&nodes, &keep).await) {
            let FenceReport::Kept(report) = kept? else {
                return Err(StepError::Other(format!(
                    "{name} has no snapshot of the captured files"
                )));
            };
            for warning in &report.warnings {
                self.run.warn(format!("{name}: {warning}"));
            }
            self.state().snapshots.insert((*name).clone(), report);
        }
        Ok(())
    }

    /// Sends the request to all nodes at once. Each answer comes with its time of arrival.
    async fn request_all(&self, nodes: &[&NodeName], request: &FenceRequest) -> Vec<Answer> {
        join_all(nodes.iter().map(|name| self.answer(name, request))).await
    }

    async fn answer(&self, name: &NodeName, request: &FenceRequest) -> Answer {
        let answer = self.request(name, request).await;
        (answer, self.o.clock.now())
    }

    async fn request(&self, name: &NodeName, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        self.o.transport(name)?.fence(request).await
    }
}
