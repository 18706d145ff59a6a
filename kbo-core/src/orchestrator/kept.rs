//! Data that restores have replaced. They are kept until every node has been ready on the new data, unless the operator
//! restores or discards them earlier.

use std::collections::{BTreeMap, BTreeSet};

use super::readiness::Expected;
use super::run::Run;
use super::{Facts, Orchestrator, Prepared};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Dataset, Node};
use crate::kept::{Kept, lacking, of_every_node};
use crate::machine::{Operation, Phase};
use crate::plan::{Plan, Previous, Step};
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{CleanRequest, ContainerState, FactsRequest, KafkaAnswer, KafkaQuestion, NodeError};
use crate::preflight::{Finding, Purpose};
use crate::text::some_of;
use crate::undo::has_served;

/// The kept data, and the nodes that could not tell what they keep.
pub type KeptData = (Vec<Kept>, Vec<(NodeName, NodeError)>);

impl Orchestrator {
    /// The replaced data that nodes keep now.
    pub async fn kept(&self) -> KeptData {
        let request = FactsRequest { datasets: vec![] };
        let looks = self.on_all(|_, transport| {
            let request = request.clone();
            async move { transport.facts(&request).await }
        });
        let (mut known, mut unknown) = (BTreeMap::new(), vec![]);
        for (name, facts) in looks.await {
            match facts {
                Ok(facts) => {
                    unknown.extend(facts.kept.as_ref().err().map(|error| (name.clone(), error.clone())));
                    known.insert(name, facts);
                }
                Err(error) => unknown.push((name, error)),
            }
        }
        (Kept::of(&self.cluster, &known), unknown)
    }

    /// Removes the replaced data of a run from all nodes. Returns the nodes on which this failed.
    pub async fn discard(&self, kept: &Kept) -> Vec<(NodeName, NodeError)> {
        let nodes = kept.nodes();
        let removed = self.on_all(|node, transport| {
            let request = CleanRequest::Kept(kept.run.clone());
            let is_concerned = nodes.contains(&node.name);
            async move {
                match is_concerned {
                    true => transport.clean(&request).await.map(drop),
                    false => Ok(()),
                }
            }
        });
        let removed = removed.await.into_iter();
        removed
            .filter_map(|(name, removed)| Some((name, removed.err()?)))
            .collect()
    }

    /// Prepares the return to the data that run `of` replaced. If `of` is `None`, data of exactly one run must be kept.
    pub async fn prepare_go_back(&self, of: Option<&RunId>) -> Prepared {
        self.monitor.event(MonitorEvent::Phase(Phase::Preflight));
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
        if let Some(partitions) = kept.iter().find(|kept| kept.run == *chosen && kept.has_partitions()) {
            let plan = Box::pin(self.plan_salvage(partitions, &look.facts, &mut look.findings)).await;
            return self.prepared(plan, look);
        }
        let of_it = || {
            kept.iter()
                .filter(|kept| kept.run == *chosen)
                .flat_map(|kept| &kept.dirs)
        };
        let datasets: BTreeSet<Dataset> = of_it().map(|dir| dir.dataset).collect();
        let datasets: Vec<Dataset> = datasets.into_iter().collect();
        let all = of_every_node(&self.cluster, of_it().cloned().collect());
        for node in self.cluster.start_order() {
            let lacking = lacking(node, &all);
            let is_told = matches!(look.facts.nodes.get(&node.name), Some(Ok(facts)) if facts.kept.is_ok());
            if !lacking.is_empty() && is_told {
                let text = format!(
                    "no data replaced by run {chosen} are kept of {}: the other nodes alone would not form one state of the cluster",
                    some_of(&lacking)
                );
                let hint = "restore a backup instead; the kept data can be copied by hand";
                look.findings.push(Finding::refusal(text).on(&node.name).hint(hint));
            }
        }
        // Without a quorum the nodes would not become ready, however often they are started. Only the number of running
        // controllers counts. One that does not answer, or finds no leader on the present data, is no reason to leave
        // the cluster down.
        let prior = &look.facts.prior;
        let is_up = |node: &&Node| prior.get(&node.name).is_some_and(|state| state.is_up());
        let controllers = || {
            self.cluster
                .start_order()
                .iter()
                .filter(|node| node.role.is_controller())
        };
        let has_quorum = controllers().filter(is_up).count() * 2 > controllers().count();
        let restart = has_quorum || !self.cluster.start_order().iter().any(|node| is_up(&node));
        let is_kept = |node: &Node, dataset| of_it().any(|dir| dir.node == node.name && dir.dataset == dataset);
        let returns = |node: &Node, dataset| {
            datasets.contains(&dataset) && (!self.cluster.keeps_config || is_kept(node, dataset))
        };
        let mut plan = Plan::go_back_where(run, chosen, returns, restart, &self.cluster, prior);
        let bytes = kept.iter().filter(|kept| kept.run == *chosen);
        plan.about = bytes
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

    /// Data replaced by earlier restores that this run removes once their nodes have proven ready. There are none if
    /// the run waits for no start. If the operator asked to keep the data of a run, that holds for all of its nodes,
    /// even for one that did not learn of it.
    pub(super) fn discarded_by(&self, plan: &Plan, facts: &Facts) -> Vec<Kept> {
        let waits = |step: &Step| matches!(step, Step::AwaitQuorum | Step::AwaitBroker { .. });
        if !plan.steps().any(waits) || plan.previous_of().is_some() {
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
    let swapped = |name: &NodeName, dataset: Dataset| {
        plan.steps().any(
            |step| matches!(step, Step::Swap { node, datasets, .. } if node == name && datasets.contains(&dataset)),
        )
    };
    let (mut nodes, mut bytes) = (vec![], 0);
    for (name, facts) in &facts.nodes {
        let Ok(facts) = facts else { continue };
        if keeps(name) {
            nodes.push(name.to_string());
            let dirs = facts.dirs.iter().filter(|dir| swapped(name, dir.dataset));
            bytes += dirs.map(|dir| dir.bytes).sum::<u64>();
        }
    }
    (!nodes.is_empty()).then(|| {
        format!(
            "{} are not started by this run: the data replaced there ({}) stay and take up space until the nodes have been ready (`kbo start`) or `kbo previous discard` removes them",
            some_of(&nodes),
            crate::text::human(bytes)
        )
    })
}

impl Run<'_> {
    /// Adjusts a cleaning step to the outcome of the run: if the cluster is worse than before, the replaced data stay.
    pub(super) fn as_it_turned_out(&self, step: &Step) -> Step {
        let plan = &self.prepared.plan;
        let is_worse = !self.results().attention.is_empty();
        match step {
            Step::Clean {
                node,
                keep_previous: false,
                ..
            } if is_worse && self.is_restore() && !plan.discard_previous && !self.swapped_datasets(node).is_empty() => {
                Step::Clean {
                    node: node.clone(),
                    keep_previous: false,
                    until_ready: true,
                }
            }
            step => step.clone(),
        }
    }

    /// Removes the replaced data that the plan names, if all of their nodes are ready. Reports what is kept after the
    /// run.
    pub(super) async fn look_after_kept(&self, phase: Phase) {
        let before = Kept::of(&self.o.cluster, self.prepared.facts.reached()).into_iter();
        let planned = &self.prepared.plan.discards;
        let goes = |kept: &Kept| phase == Phase::Done && planned.contains(kept);
        let (going, mut staying): (Vec<Kept>, Vec<Kept>) = before.filter(|kept| kept.until_ready).partition(goes);
        for kept in going {
            match self.unready(&kept).await {
                None => self.discard_proven(kept).await,
                Some(why) => {
                    self.warn(format!("keeping {kept}: {why} ({})", kept.commands()));
                    staying.push(kept);
                }
            }
        }
        let has_served = has_served(&self.results().entries);
        let displaces = |step: &Step| matches!(step, Step::Swap { .. } | Step::SetAside { .. });
        let is_undone = phase == Phase::RolledBack && self.has_begun(displaces);
        if self.is_restore() && (phase == Phase::Done || self.is_kept() || has_served || is_undone) {
            let (mut now, unknown) = self.o.kept().await;
            for (name, error) in unknown {
                tracing::warn!("{name}: cannot tell whether it keeps replaced data: {error}");
            }
            let is_own = |kept: &Kept| kept.run == *self.id() && kept.has_partitions();
            if let Some(at) = now
                .iter()
                .position(is_own)
                .filter(|_| self.prepared.plan.topics.is_none())
                && !Box::pin(self.keeps_written(&now[at])).await
            {
                now.remove(at);
            }
            staying = now;
        }
        self.results().kept = staying;
    }

    async fn discard_proven(&self, kept: Kept) {
        let failed = self.o.discard(&kept).await;
        for (name, error) in &failed {
            self.warn(format!(
                "{name}: cannot remove the data replaced by run {}: {error}",
                kept.run
            ));
        }
        if failed.is_empty() {
            tracing::info!("removed {kept}: all their nodes are ready on the new data");
            self.results().discarded.push(kept);
        }
    }

    /// The reason why the nodes have not proven to be ready on their new data. The kept data are one state of the
    /// cluster: while one node may have to go back, all of them may.
    async fn unready(&self, kept: &Kept) -> Option<String> {
        if let Some((name, _)) = self.prepared.facts.nodes.iter().find(|(_, facts)| facts.is_err()) {
            return Some(format!("{name} was not reached"));
        }
        if let Some((name, error)) = Kept::unknown(self.prepared.facts.reached()).first() {
            return Some(format!("what {name} keeps of it is not known: {error}"));
        }
        if !self.results().attention.is_empty() {
            return Some("the run needs attention".to_owned());
        }
        if self.serving().is_disproven {
            return Some("Kafka does not serve all that was restored".to_owned());
        }
        let (states, _) = self.o.states().await;
        let up = |node: &&Node| states.get(&node.name) == Some(&ContainerState::Running);
        let nodes = self.o.cluster.start_order();
        let of_it = kept.nodes();
        if let Some(down) = nodes.iter().find(|node| of_it.contains(&node.name) && !up(node)) {
            return Some(format!("{} is not up", down.name));
        }
        let controllers: Vec<&Node> = nodes
            .iter()
            .filter(|node| node.role.is_controller())
            .filter(up)
            .collect();
        if let Err(unready) = self.o.quorum_now(&controllers, controllers.len()).await {
            return Some(format!("the controllers are not operational: {}", unready.why));
        }
        let brokers: Vec<&Node> = nodes.iter().filter(|node| node.role.is_broker()).filter(up).collect();
        for node in brokers.iter().filter(|node| of_it.contains(&node.name)) {
            let asked = match self.o.transport(&node.name) {
                Ok(transport) => transport.kafka(KafkaQuestion::Alive).await,
                Err(error) => Err(error),
            };
            match asked {
                Ok(KafkaAnswer::Alive) => {}
                Ok(_) => return Some(format!("{} is not ready", node.name)),
                Err(error) => return Some(format!("{}: {error}", node.name)),
            }
        }
        // Brokers that are down on purpose or retired do not count when judging whether partitions are complete.
        let partitions = self.o.partitions_now(&brokers).await.unwrap_or_default();
        let short = Expected::On(self.node_ids(&brokers)).short(&partitions);
        (!short.is_empty()).then(|| format!("{} partitions are degraded: {}", short.len(), some_of(&short)))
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
