//! Restores of single topics: their preparation, their own steps, and the undo of what they change in Kafka's metadata.

mod brokers;
mod checks;
mod displaced;
mod groups;
mod offsets;
mod ownership;
mod readers;
mod revert;
mod salvage;
mod steps;

use std::collections::BTreeMap;
use std::time::Duration;

use brokers::Brokers;

use super::prepare::caveats_of;
use crate::ids::{NodeName, RunId};
use crate::inventory::{Dataset, Node};
use crate::manifest::Manifest;
use crate::orchestrator::facts::Look;
use crate::orchestrator::run::{Entries, Run, StepError};
use crate::orchestrator::{Facts, Orchestrator, Prepared};
use crate::plan::{Choice, Plan, PlannedTopics};
use crate::preflight::{Finding, Purpose, refuses};
use crate::run::report::chain;
use crate::text::human;
use crate::topics::{ClusterContents, Topic};

/// How long preflight waits for a broker's answer.
const PREFLIGHT: Duration = Duration::from_secs(30);

/// A request for a restore of single topics.
#[derive(Debug, Clone)]
pub struct TopicRestoreRequest {
    /// Manifest of the backup.
    pub manifest: Manifest,
    /// What the backup holds.
    pub then: ClusterContents,
    /// What the cluster holds.
    pub today: ClusterContents,
    /// Names of the topics.
    pub topics: Vec<String>,
    /// Whether the offsets that groups had committed in them are restored too.
    pub groups: bool,
}

/// The part of a run that restores single topics. Its state is in the journal, so that a recovery has it too.
pub(crate) struct TopicRestore<'a> {
    run: &'a Run<'a>,
    o: &'a Orchestrator,
    plan: &'a PlannedTopics,
    entries: &'a Entries,
    brokers: Brokers<'a>,
}

impl Run<'_> {
    pub(crate) fn topics(&self) -> Result<TopicRestore<'_>, StepError> {
        let plan = self.plan.topics.as_ref();
        let plan = plan.ok_or_else(|| StepError::Other("the plan restores no topics".to_owned()))?;
        Ok(TopicRestore {
            run: self,
            o: self.o,
            plan,
            entries: self.entries(),
            brokers: Brokers::new(self.o, plan, self.o.settings.ready_timeout),
        })
    }
}

impl Orchestrator {
    /// Prepares a restore of single topics.
    pub async fn prepare_topic_restore(&self, request: TopicRestoreRequest) -> Prepared {
        let manifest = request.manifest;
        let purpose = Purpose::Restore {
            datasets: vec![Dataset::Data],
            need: BTreeMap::new(),
            cluster_id: None,
            other_cluster: false,
            nodes: vec![],
            starts: true,
        };
        let mut look = self.look(&purpose, &[Dataset::Config, Dataset::Data]).await;
        look.findings
            .extend(self.reformats_around(&manifest, &look.facts).await);
        let choice = Choice {
            then: &request.then,
            today: &request.today,
            archives: archives(&manifest),
            brokers: self.ids_of_running_brokers(&look.facts),
            with_groups: request.groups,
        };
        let unfit = unfit(&manifest, &look.facts);
        let (topics, findings) = choice.of(if unfit.is_none() { &request.topics } else { &[] });
        look.findings.extend(unfit.into_iter().chain(findings));
        look.findings.extend(caveats_of(&manifest));
        let plan = self.plan_topics(topics, Some(&manifest), &mut look).await;
        look.facts.source = Some(manifest);
        let is_today = |(name, then): (&String, &Topic)| {
            then.id.is_some() && request.today.topics.get(name).is_some_and(|today| today.id == then.id)
        };
        look.facts.serving.is_same_history = request.then.topics.iter().any(is_today);
        self.prepared(plan, look)
    }

    /// Checks the chosen topics against the disks and the brokers, and plans their restore. Without a `backup` the partitions come from what
    /// the nodes keep.
    async fn plan_topics(&self, mut topics: PlannedTopics, backup: Option<&Manifest>, look: &mut Look) -> Plan {
        look.findings.extend(lacking_space(&topics, &look.facts));
        if !refuses(&look.findings) {
            let stops_companions = look.facts.companions.keys().any(|name| look.facts.was_up(name));
            match Brokers::new(self, &topics, PREFLIGHT).preflight(stops_companions).await {
                Ok((findings, checked)) => {
                    look.findings.extend(findings);
                    topics = checked;
                }
                Err(error) => look.findings.push(refusal(&error)),
            }
        }
        Plan {
            backup: backup.map(|backup| (backup.id.clone(), backup.kind)),
            ..Plan::restore_topics(RunId::at(self.clock.now()), topics, &self.cluster, &look.facts.prior)
        }
    }

    fn ids_of_running_brokers(&self, facts: &Facts) -> BTreeMap<NodeName, i32> {
        let running = |node: &Node| {
            let id = facts.node_id(&node.name)?;
            (node.role.is_broker() && facts.prior.get(&node.name)?.is_up()).then(|| (node.name.clone(), id))
        };
        self.cluster.start_order().iter().filter_map(running).collect()
    }
}

fn refusal(error: &StepError) -> Finding {
    Finding {
        hint: error.hint(),
        ..Finding::refusal(chain(error))
    }
}

/// For each archive's name: its node, and whether that had stopped cleanly.
fn archives(manifest: &Manifest) -> BTreeMap<String, (NodeName, bool)> {
    let of_nodes = manifest.nodes.iter().filter_map(|node| {
        let archive = manifest.archive(&node.name, Dataset::Data)?;
        let is_clean = node.clean_stop.as_ref().is_some_and(|proof| proof.clean);
        Some((archive.name.clone(), (node.name.clone(), is_clean)))
    });
    of_nodes.collect()
}

/// Why no topic at all can be restored from this backup now.
fn unfit(manifest: &Manifest, facts: &Facts) -> Option<Finding> {
    let dirs = facts.reached().flat_map(|(_, facts)| &facts.dirs);
    let mut ids = dirs.filter_map(|dir| dir.meta.as_ref()?.cluster_id.as_ref());
    if let Some(backup) = &manifest.cluster_id
        && let Some(id) = ids.find(|id| *id != backup)
    {
        let text = format!("the backup is of the cluster {backup}: its producer ids would collide with those of {id}");
        return Some(
            Finding::refusal(text)
                .hint("write its records into this cluster with `kbo replay`, or restore the whole cluster"),
        );
    }
    not_serving(facts)
}

fn not_serving(facts: &Facts) -> Option<Finding> {
    let serves = facts.partitions.is_some() && facts.quorum == Some(Ok(()));
    (!serves).then(|| {
        Finding::refusal("topics are restored into a running cluster, but its brokers or controllers do not answer")
            .hint("`kbo status` shows the nodes; `kbo start` starts them")
    })
}

/// Nodes without room for their partitions. Each node chooses among its log dirs when it stages them.
fn lacking_space(topics: &PlannedTopics, facts: &Facts) -> Vec<Finding> {
    let lacking = facts.reached().filter_map(|(name, facts)| {
        let need = topics.bytes_on(name);
        let dirs = facts.dirs.iter().filter(|dir| dir.dataset == Dataset::Data);
        let disks: BTreeMap<u64, u64> = dirs.map(|dir| (dir.device, dir.free)).collect();
        let free: u64 = disks.values().sum();
        let text = format!(
            "the topics need {}, its log dirs have {} free",
            human(need),
            human(free)
        );
        (need > free).then(|| Finding::refusal(text).on(name).hint("make room there"))
    });
    lacking.collect()
}
