//! Data that restores have replaced. They are kept until every node has been ready on the new data, unless the operator
//! restores or discards them earlier.

mod point_of_no_return;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::readiness::Expected;
use super::restore::streams_of;
use super::run::{Part, Run};
use super::{Facts, Orchestrator, Prepared};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Companion, Dataset, Member, Node};
use crate::plan::{Plan, Previous, Step};
use crate::ports::node::{CleanRequest, ContainerState, KafkaAnswer, KafkaQuestion, NodeError, Probe, ProbeRequest};
use crate::preflight::{Finding, Purpose};
use crate::restore::replaced::{Kept, of_every_node, unkept};
use crate::run::machine::{Operation, Phase};
use crate::run::report::chain;
use crate::run::undo::has_served;
use crate::text::{counted, some_of};

const GLANCE: Duration = Duration::from_secs(20);

/// The kept data, and the nodes that could not tell what they keep.
pub type KeptData = (Vec<Kept>, Vec<(NodeName, NodeError)>);

/// The part of a run that decides what becomes of replaced data.
pub(crate) type ReplacedData<'a> = Part<'a, ReplacedState>;

impl Run<'_> {
    pub(super) fn replaced(&self) -> ReplacedData<'_> {
        self.part()
    }
}

/// What has become of replaced data.
#[derive(Default)]
pub(crate) struct ReplacedState {
    /// Replaced data that nodes keep after the run, from this or earlier runs.
    pub(super) kept: Vec<Kept>,
    /// Data replaced by earlier runs that this run has removed.
    pub(super) discarded: Vec<Kept>,
    /// Nodes that could not be told that the run is kept, and why.
    open_leases: BTreeMap<NodeName, NodeError>,
    /// Whether the run has begun to write the line that keeps it.
    may_be_kept: bool,
}

impl Orchestrator {
    /// The replaced data that nodes keep now.
    pub async fn kept(&self) -> KeptData {
        let (mut known, mut unknown) = (BTreeMap::new(), vec![]);
        for (name, facts) in self.brief_facts().await {
            match facts {
                Ok(facts) => {
                    unknown.extend(facts.kept.as_ref().err().map(|error| (name.clone(), error.clone())));
                    known.insert(name, facts);
                }
                Err(error) => unknown.push((name, error)),
            }
        }
        // The others can keep only Streams state, which is no reason to wait for one that hangs.
        let others = self.cluster.companions().iter().filter(|one| !one.has_data());
        let others = others.map(|one| (one.name.clone(), one.name.clone())).collect();
        let told = self.on_each(others, |name, _| async move {
            Ok(self.within(GLANCE, self.log_dirs_now(&name)).await)
        });
        let told = told.await.into_iter();
        known.extend(told.filter_map(|(name, facts)| Some((name, facts.ok()??.ok()?))));
        (Kept::of(&self.cluster, &known), unknown)
    }

    /// Removes the replaced data of a run from all nodes. Returns the nodes on which this failed.
    pub async fn discard(&self, kept: &Kept) -> Vec<(NodeName, NodeError)> {
        let (nodes, request) = (&kept.nodes(), &CleanRequest::Kept(kept.run.clone()));
        let removed = self.on_members(|name, transport| async move {
            if nodes.contains(&name) {
                transport.clean(request).await?;
            }
            Ok(())
        });
        let removed = removed.await.into_iter();
        Box::pin(self.release_bases()).await;
        removed
            .filter_map(|(name, removed)| Some((name, removed.err()?)))
            .collect()
    }

    /// Prepares the return to the data that run `of` replaced. If `of` is `None`, data of exactly one run must be kept.
    pub async fn prepare_go_back(&self, of: Option<&RunId>) -> Prepared {
        let both = [Dataset::Config, Dataset::Data];
        // The present data will be replaced, so only the state after that matters.
        let purpose = Purpose::Restore {
            datasets: both.to_vec(),
            need: BTreeMap::new(),
            cluster_id: None,
            other_cluster: true,
            nodes: vec![],
            starts: false,
        };
        let mut look = self.look(&purpose, &both).await;
        let kept = Kept::of(&self.cluster, look.facts.reached());
        let run = RunId::at(self.clock.now());
        let chosen = match chosen(of, &kept) {
            Ok(chosen) => chosen,
            Err(finding) => {
                look.findings.push(*finding);
                let none = Plan::go_back(run.clone(), &run, &[], false, &self.cluster, &look.facts.prior);
                return self.prepared(none, look);
            }
        };
        let of_run = || kept.iter().filter(|kept| kept.run == *chosen);
        if let Some(partitions) = of_run().find(|kept| kept.has_partitions()) {
            let plan = Box::pin(self.plan_salvage(partitions, &mut look)).await;
            return self.prepared(plan, look);
        }
        let of_it = || of_run().flat_map(|kept| &kept.dirs);
        let datasets: BTreeSet<Dataset> = of_it().map(|dir| dir.dataset).collect();
        let datasets: Vec<Dataset> = datasets.into_iter().collect();
        let all = of_every_node(&self.cluster, of_it().cloned().collect());
        look.findings.extend(self.unkept_companions(chosen, &all).await);
        for node in self.cluster.members() {
            let dirs = look
                .facts
                .node(node.name())
                .into_iter()
                .flat_map(|facts| facts.kept.iter().flatten());
            let damage = dirs.filter(|dir| dir.run == *chosen).find_map(|dir| dir.damage.clone());
            if let Some(damage) = damage {
                look.findings
                    .push(self.judge_damage(node, chosen, damage).await.on(node.name()));
            }
            let lacking = unkept(node, &all);
            let is_told = look.facts.node(node.name()).is_some_and(|facts| facts.kept.is_ok());
            if !lacking.is_empty() && is_told {
                let text = format!(
                    "no data replaced by run {chosen} are kept of {}: the other nodes alone would not form one state of the cluster",
                    some_of(&lacking)
                );
                let hint = "restore a backup instead; the kept data can be copied by hand";
                look.findings.push(Finding::refusal(text).on(node.name()).hint(hint));
            }
        }
        // Without a quorum the nodes would not become ready, however often they are started. Only the number of running
        // controllers counts. One that does not answer, or finds no leader on the present data, is no reason to leave
        // the cluster down.
        let prior = &look.facts.prior;
        let is_up = |node: &Node| look.facts.was_up(&node.name);
        let restart = self.cluster.has_majority(is_up) || !self.cluster.start_order().iter().any(is_up);
        let is_kept =
            |node: Member<'_>, dataset| of_it().any(|dir| dir.is_data_of(node.name()) && dir.dataset == dataset);
        let returns = |node: Member<'_>, dataset| {
            datasets.contains(&dataset)
                && (!self.cluster.keeps_config && node.role().is_some() || is_kept(node, dataset))
        };
        let mut streams = streams_of(&look.facts, |name| of_it().any(|dir| dir.is_data_of(name)));
        streams.retain(|_, _| datasets.contains(&Dataset::Data));
        for dir in of_it().filter(|dir| dir.is_streams_state) {
            streams.entry(dir.node.clone()).or_default().insert(dir.dir.clone());
        }
        let mut plan = Plan::go_back_where(run, chosen, returns, restart, &self.cluster, prior, streams);
        plan.about = of_run()
            .map(|kept| format!("return to {kept}, as of {:.0}", kept.since))
            .collect();
        if !restart {
            let text =
                "the running controllers form no quorum: running nodes are stopped and stay down until `kbo start`";
            plan.notes.push(text.to_owned());
        }
        plan.notes.extend(stays(&plan, &look.facts));
        self.prepared(plan, look)
    }

    /// The finding about kept data from which Kafka has cut a shared part, or that a companion may have damaged.
    async fn judge_damage(&self, node: Member<'_>, run: &RunId, damage: String) -> Finding {
        let instead = format!("restore a backup instead; `kbo previous discard {run}` removes the kept data");
        if node.role().is_none() {
            return Finding::refusal(damage).hint(instead);
        }
        let Some(id) = self.base_of(run).await else {
            return Finding::refusal(format!("{damage}, and this store has no record of it")).hint(instead);
        };
        match self.store.manifest(&id).await {
            Ok(_) => Finding::warning(format!("{damage}: the swap takes them from {id}")),
            Err(error) => Finding::refusal(format!("{damage}, and backup {id} cannot be read: {}", chain(&error)))
                .hint(format!("put a sound copy of {id} into the store, or {instead}")),
        }
    }

    /// Data replaced by earlier restores that this run removes once their nodes have proven ready. There are none if
    /// the run waits for no start. If the operator asked to keep the data of a run, that holds for all of its nodes,
    /// even for one that did not learn of it.
    pub(super) fn discarded_by(&self, plan: &Plan, facts: &Facts) -> Vec<Kept> {
        let waits = |step: &Step| matches!(step, Step::AwaitQuorum | Step::AwaitBroker { .. });
        let starts_companion = plan.companions.iter().any(|name| plan.starts(name));
        if !(starts_companion || plan.steps().any(waits)) || plan.previous_of().is_some() {
            return vec![];
        }
        let (waiting, asked): (Vec<Kept>, Vec<Kept>) = Kept::of(&self.cluster, facts.reached())
            .into_iter()
            .partition(|kept| kept.until_ready);
        let is_asked = |run: &RunId| asked.iter().any(|kept| kept.run == *run);
        waiting.into_iter().filter(|kept| !is_asked(&kept.run)).collect()
    }
}

/// The run whose replaced data will be restored.
fn chosen<'a>(of: Option<&'a RunId>, kept: &'a [Kept]) -> Result<&'a RunId, Box<Finding>> {
    let runs: BTreeSet<&RunId> = kept.iter().map(|kept| &kept.run).collect();
    let refusal = |message: String, hint: &str| Box::new(Finding::refusal(message).hint(hint));
    let named: Vec<String> = runs.iter().map(ToString::to_string).collect();
    match (of, runs.into_iter().collect::<Vec<_>>()[..].as_ref()) {
        (_, []) => Err(refusal(
            "no node keeps data replaced by a restore: there is nothing to go back to".to_owned(),
            "kbo list shows the backups",
        )),
        (Some(of), runs) if runs.contains(&of) => Ok(of),
        (Some(of), _) => Err(refusal(
            format!(
                "no data replaced by run {of} are kept, only those replaced by {}",
                named.join(" and ")
            ),
            "kbo status shows it",
        )),
        (None, [only]) => Ok(*only),
        (None, _) => Err(refusal(
            format!("the nodes keep data replaced by different runs: {}", named.join(", ")),
            "choose one: `kbo previous restore RUN`; the oldest is the state before the first of these restores",
        )),
    }
}

/// A note for the plan about data that will remain beside the live directories.
pub(super) fn stays(plan: &Plan, facts: &Facts) -> Option<String> {
    let keeps = |name: &NodeName| {
        plan.steps()
            .any(|step| matches!(step, Step::Clean { node, until_ready: true, .. } if node == name))
    };
    let (mut nodes, mut bytes) = (vec![], 0);
    for (name, facts) in facts.reached() {
        if keeps(name) {
            nodes.extend((!plan.starts(name)).then(|| name.to_string()));
            let swapped = plan.swapped_datasets(name);
            let dirs = facts.dirs.iter().filter(|dir| swapped.contains(&dir.dataset));
            bytes += dirs.map(|dir| dir.bytes).sum::<u64>();
        }
    }
    let place = if plan.companions.iter().any(keeps) {
        "in the stack"
    } else {
        "there"
    };
    (!nodes.is_empty()).then(|| {
        format!(
            "{} are not started by this run: the data replaced {place} ({}) stay and take up space until the nodes have been ready (`kbo start`) or `kbo previous discard` removes them",
            some_of(&nodes),
            crate::text::human(bytes)
        )
    })
}

impl ReplacedData<'_> {
    /// Adjusts a cleaning step to the outcome of the run: if the cluster is worse than before, the replaced data stay.
    pub(super) fn as_it_turned_out(&self, step: &Step) -> Step {
        let is_worse = !self.run.results().attention.is_empty();
        let must_stay = is_worse && self.run.is_restore() && !self.plan.discard_previous;
        let mut step = step.clone();
        if let Step::Clean {
            node,
            keep_previous: false,
            until_ready,
        } = &mut step
        {
            *until_ready |= must_stay && self.plan.swaps(node);
        }
        step
    }

    /// Removes the replaced data that the plan names, if all of their nodes are ready. Reports what is kept after the
    /// run.
    pub(super) async fn discard_or_keep(&self, phase: Phase) {
        let before = Kept::of(&self.o.cluster, self.facts.reached()).into_iter();
        let planned = &self.plan.discards;
        let goes = |kept: &Kept| {
            phase == Phase::Done
                && !self.run.harm().has_reformats()
                && !self.run.harm().has_wiped()
                && planned.contains(kept)
        };
        let (going, mut staying): (Vec<Kept>, Vec<Kept>) = before.filter(|kept| kept.until_ready).partition(goes);
        for kept in going {
            match self.unready(&kept).await {
                None => self.discard_proven(kept).await,
                Some(why) => {
                    self.run.warn(format!("keeping {kept}: {why} ({})", kept.commands()));
                    staying.push(kept);
                }
            }
        }
        let has_served = has_served(&self.entries.all());
        let displaces = |step: &Step| matches!(step, Step::Swap { .. } | Step::SetAside { .. });
        let is_undone = phase == Phase::RolledBack && self.entries.has_begun(displaces);
        if self.run.is_restore() && (phase == Phase::Done || self.entries.is_kept() || has_served || is_undone) {
            let (mut now, unknown) = self.o.kept().await;
            for (name, error) in unknown {
                tracing::warn!("{name}: cannot tell whether it keeps replaced data: {error}");
            }
            let is_own = |kept: &Kept| kept.run == *self.run.id() && kept.has_partitions();
            if let Some(own) = now
                .iter_mut()
                .find(|kept| is_own(kept))
                .filter(|_| self.plan.topics.is_none())
            {
                // What the topics have says nothing about the data of companions.
                let (dirs, of_companions) = own
                    .dirs
                    .iter()
                    .cloned()
                    .partition(|dir| self.o.cluster.node(&dir.node).is_some());
                let of_kafka = Kept { dirs, ..own.clone() };
                if !Box::pin(self.keeps_written(&of_kafka)).await {
                    own.dirs = of_companions;
                    own.bytes = own.dirs.iter().map(|dir| dir.bytes).sum();
                }
            }
            now.retain(|kept| !kept.dirs.is_empty());
            if is_undone && !self.entries.is_kept() {
                now.iter().for_each(|kept| self.tell_of_companions(kept));
            }
            staying = now;
        }
        self.state().kept = staying;
    }

    /// After an undo: says what companions have done to the data that the run had swapped.
    fn tell_of_companions(&self, kept: &Kept) {
        let is_own = kept.run == *self.run.id();
        if is_own || Some(&kept.run) == self.plan.previous_of() {
            for Finding {
                node, message, hint, ..
            } in kept.mixtures()
            {
                self.run.add_failure("undo the swap", node.as_ref(), message, hint);
                self.run.undo().state().beyond_recovery = true;
            }
        }
        for dir in kept
            .dirs
            .iter()
            .filter(|dir| is_own && !kept.complete && self.plan.companions.contains(&dir.node))
        {
            self.run.warn(format!(
                "what {} wrote before the undo is kept with the restored data in {}",
                dir.node, dir.path
            ));
        }
    }

    /// After the undo of a whole restore: asks for attention if the partitions that were written to have records that the topics lack.
    /// Otherwise a follower has only caught up, and they are removed. Returns whether they stay.
    async fn keeps_written(&self, kept: &Kept) -> bool {
        for node in kept.nodes() {
            let replicas = self.o.displaced_on(node, &kept.run, true).await;
            if !replicas.is_ok_and(|all| all.iter().all(|replica| replica.lacking.is_none())) {
                let (places, commands) = (some_of(&kept.lines()), kept.commands());
                self.run.attend(format!(
                    "restored partitions were written to before the undo, and are kept: {places}; {commands}"
                ));
                return true;
            }
        }
        !self.o.discard(kept).await.is_empty()
    }

    async fn discard_proven(&self, kept: Kept) {
        let failed = self.o.discard(&kept).await;
        for (name, error) in &failed {
            self.run.warn(format!(
                "{name}: cannot remove the data replaced by run {}: {error}",
                kept.run
            ));
        }
        if failed.is_empty() {
            tracing::info!("removed {kept}: all their nodes are ready on the new data");
            self.state().discarded.push(kept);
        }
    }

    /// The reason why the nodes have not proven to be ready on their new data. The kept data are one state of the
    /// cluster: while one node may have to go back, all of them may.
    async fn unready(&self, kept: &Kept) -> Option<String> {
        let may_keep = |name: &NodeName| self.o.cluster.companion(name).is_none_or(Companion::has_data);
        let mut all = self.facts.nodes.iter().chain(&self.facts.companions);
        if let Some((name, _)) = all.find(|(name, facts)| facts.is_err() && may_keep(name)) {
            return Some(format!("{name} was not reached"));
        }
        if let Some(name) = self.o.unseen_companion(&kept.run).await {
            return Some(format!(
                "the data of {name} were restored too, and this run does not look at them"
            ));
        }
        if let Some((name, error)) = Kept::unknown(self.facts.reached()).first() {
            return Some(format!("what {name} keeps of it is not known: {error}"));
        }
        if !self.run.results().attention.is_empty() {
            return Some("the run needs attention".to_owned());
        }
        if self.run.restore().state().is_disproven {
            return Some("Kafka does not serve all that was restored".to_owned());
        }
        let (states, _) = self.o.states().await;
        let up = |node: &&Node| states.get(&node.name) == Some(&ContainerState::Running);
        let nodes = self.o.cluster.start_order();
        let of_it = kept.nodes();
        if let Some(down) = nodes.iter().find(|node| of_it.contains(&node.name) && !up(node)) {
            return Some(format!("{} is not up", down.name));
        }
        for Companion { name, .. } in self.o.cluster.companions() {
            let probe = async { self.o.transport(name)?.probe(&ProbeRequest::default()).await };
            if of_it.contains(name) && !matches!(probe.await, Ok(Probe::Ready | Probe::Running)) {
                return Some(format!("{name} is not ready"));
            }
        }
        let controllers = self.o.cluster.select(|node| node.role.is_controller() && up(&node));
        if let Err(unready) = self.o.quorum_now(&controllers, controllers.len()).await {
            return Some(format!("the controllers are not operational: {}", unready.why));
        }
        let brokers: Vec<&Node> = nodes.iter().filter(|node| node.role.is_broker()).filter(up).collect();
        for node in brokers.iter().filter(|node| of_it.contains(&node.name)) {
            match self.o.kafka(node, KafkaQuestion::Alive).await {
                Ok(KafkaAnswer::Alive) => {}
                Ok(_) => return Some(format!("{} is not ready", node.name)),
                Err(error) => return Some(format!("{}: {error}", node.name)),
            }
        }
        // Brokers that are down on purpose or retired do not count when judging whether partitions are complete.
        let partitions = self.o.partitions_now(&brokers).await.unwrap_or_default();
        let short = Expected::On(self.run.node_ids(&brokers)).short(&partitions);
        let count = counted(short.len(), "partition is|partitions are");
        (!short.is_empty()).then(|| format!("{count} degraded: {}", some_of(&short)))
    }
}

impl Previous {
    /// A note for the plan if replaced data will be removed before the cluster has started on the new data.
    pub(super) fn note(self, plan: &Plan) -> Option<String> {
        let starts = plan.steps().any(|step| matches!(step, Step::Start { .. }));
        (self == Previous::Discard && !starts && plan.operation == Operation::Restore)
            .then(|| "replaced data are deleted immediately (--discard-previous) and cannot be recovered".to_owned())
    }
}
