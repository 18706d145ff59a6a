//! Examines the whole cluster: facts of every node, the quorum and the partitions. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;

use super::Orchestrator;
use super::readiness::is_near;
use super::restore::ServingFacts;
use crate::backups::belonging::Identity;
use crate::backups::lineage::Lineage;
use crate::ids::{BackupId, ClusterId, NodeName, RunId};
use crate::inventory::{Dataset, Node, Role};
use crate::manifest::Manifest;
use crate::plan::{Plan, Prior};
use crate::ports::changes::Changes;
use crate::ports::journal::Journal;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{
    BrokerState, ContainerFacts, ContainerReport, FactsRequest, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind,
    NodeFacts, PartitionState,
};
use crate::ports::store::{Listed, StoreError};
use crate::preflight::{Degraded, Finding, FindingKind, Input, Purpose, Stack, broken_partitions, judge};
use crate::run::machine::Phase;
use crate::run::report::chain;

/// State of the cluster.
#[derive(Debug)]
pub struct Facts {
    /// Facts of each node, or the error that prevented them.
    pub nodes: BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
    /// The same for each companion.
    pub companions: BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
    /// Time by the centre's clock when the facts were collected.
    pub looked_at: Timestamp,
    /// State of every container.
    pub prior: Prior,
    /// Whether the metadata quorum is operational, with the reason if not; `None` if no controller runs.
    pub quorum: Option<Result<(), String>>,
    /// All partitions, if a running broker reported them.
    pub partitions: Option<Vec<PartitionState>>,
    /// Parts of the cluster that are already degraded.
    pub degraded: Degraded,
    /// For a run that creates containers: how the existing ones differ from kbo.toml.
    pub comparisons: BTreeMap<NodeName, ContainerReport>,
    /// The manifest of the backup that is restored.
    pub source: Option<Manifest>,
    /// How the restored files differ from that backup, if they are for a copy of its cluster.
    pub changes: BTreeMap<(NodeName, Dataset), Changes>,
    pub(crate) serving: ServingFacts,
    /// Whether the run starts nodes on data that an earlier run has just restored. It then fails like a restore if Kafka does
    /// not use them.
    pub starts_restored: bool,
    /// For a backup of data: the history that they belong to.
    pub(super) lineage: Option<Lineage>,
    /// For a backup: the backups that its rotation keeps because of a reformat.
    pub(super) spared: BTreeSet<BackupId>,
    /// For a backup that another run makes for its own safety: the caveat that says so.
    pub(super) occasion: Option<&'static str>,
    /// For a backup: when the rest after the last freeze ends, by the monotonic clock.
    pub(super) rests_until: Duration,
}

impl Facts {
    /// Facts with only the container states that a dead run had found. No node is asked.
    pub(super) fn of_dead_run(prior: Prior, now: Timestamp) -> Self {
        Self {
            nodes: BTreeMap::new(),
            companions: BTreeMap::new(),
            looked_at: now,
            prior,
            quorum: None,
            partitions: None,
            degraded: Degraded::default(),
            comparisons: BTreeMap::new(),
            source: None,
            changes: BTreeMap::new(),
            serving: ServingFacts::default(),
            starts_restored: false,
            lineage: None,
            spared: BTreeSet::new(),
            occasion: None,
            rests_until: Duration::ZERO,
        }
    }

    /// The cluster id in the nodes' `meta.properties`; `None` if no node has reported one.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        let dirs = self.reached().flat_map(|(_, facts)| &facts.dirs);
        let mut metas = dirs.filter_map(|dir| dir.meta.as_ref());
        metas.find_map(|meta| meta.cluster_id.clone())
    }

    /// The facts of a node or companion; `None` if it was not reached.
    pub(super) fn node(&self, name: &NodeName) -> Option<&NodeFacts> {
        self.nodes
            .get(name)
            .or_else(|| self.companions.get(name))?
            .as_ref()
            .ok()
    }

    /// The container of a node; `None` if it is missing, or could not be inspected.
    pub(super) fn container(&self, name: &NodeName) -> Option<&ContainerFacts> {
        self.node(name)?.container.as_ref().ok()?.as_ref()
    }

    /// The `node.id` in a node's `meta.properties`.
    pub(super) fn node_id(&self, name: &NodeName) -> Option<i32> {
        self.node(name)?.dirs.iter().find_map(|dir| dir.meta.as_ref()?.node_id)
    }

    /// Whether the node's container was up before the run.
    pub(super) fn was_up(&self, name: &NodeName) -> bool {
        self.prior.get(name).is_some_and(|state| state.is_up())
    }

    /// The facts of the nodes and companions that were reached.
    pub(super) fn reached(&self) -> impl Iterator<Item = (&NodeName, &NodeFacts)> {
        let nodes = self.nodes.iter().chain(&self.companions);
        nodes.filter_map(|(name, facts)| Some((name, facts.as_ref().ok()?)))
    }
}

/// The input of a plan: facts, the findings against the run, and what else the plan needs.
pub(crate) struct Look {
    pub(super) facts: Facts,
    pub(super) findings: Vec<Finding>,
    pub(super) journals: Journals,
    /// What a start, stop or restart is asked for; empty for all.
    pub(super) chosen: Vec<NodeName>,
    /// The store's backups; listed only for a new backup.
    pub(super) backups: Option<(Vec<Listed>, Identity)>,
}

impl Look {
    /// Replaces the hint of the refusals that a node's container, or its network, does not exist.
    pub(super) fn hint_if_gone(&mut self, node: &NodeName, hint: &str) {
        for finding in &mut self.findings {
            if finding.kind == FindingKind::NoContainer && finding.node.as_ref() == Some(node) {
                finding.hint = Some(hint.to_owned());
            }
        }
    }
}

/// Runs whose journals are open.
#[derive(Default)]
pub(crate) struct Journals {
    /// Dead runs, oldest first.
    pub(super) dead: Vec<RunId>,
    pub(super) alive: Vec<RunId>,
    /// The backups that they make or restore; `None` if that cannot be read.
    pub(super) backups: Option<BTreeSet<BackupId>>,
}

/// The state of Kafka, as its running nodes report it.
struct Kafka<'a> {
    quorum: Option<Result<(), String>>,
    partitions: Option<Vec<PartitionState>>,
    /// Brokers that cannot be asked and controllers for which kbo has no login, and why.
    unasked: BTreeMap<NodeName, NodeError>,
    controllers: Vec<&'a Node>,
    brokers: Vec<&'a Node>,
}

impl Orchestrator {
    /// Collects the facts that `purpose` needs, and runs preflight on them.
    pub(super) fn look<'a>(&'a self, purpose: &'a Purpose, datasets: &'a [Dataset]) -> BoxFuture<'a, Look> {
        Box::pin(async move {
            self.monitor.event(MonitorEvent::Phase(Phase::Preflight));
            // Brokers that start at once are a risk for some topics, whose settings only come with a look at the data.
            let for_topics = self.settings.overlap.nodes > 1 && matches!(purpose, Purpose::Power | Purpose::Containers);
            let of_companions: &[Dataset] = match purpose {
                Purpose::Backup { datasets, .. } | Purpose::Restore { datasets, .. }
                    if datasets.contains(&Dataset::Data) =>
                {
                    &[Dataset::Data]
                }
                _ => &[],
            };
            let (mut nodes, now) = self
                .nodes_now(if for_topics { &[Dataset::Data] } else { datasets }, of_companions)
                .await;
            if for_topics {
                nodes.values_mut().flatten().for_each(|facts| facts.dirs.clear());
            }
            let known: BTreeMap<NodeName, NodeFacts> = nodes
                .iter()
                .filter_map(|(name, facts)| Some((name.clone(), facts.as_ref().ok()?.clone())))
                .collect();
            let prior = crate::plan::prior_of(&known);
            let kafka = self.kafka_now(&prior).await;
            let store = self.store.space().await.ok().flatten();
            let past = match purpose {
                Purpose::Backup { datasets, .. } => self.past(datasets).await,
                _ => Past::default(),
            };
            // Membership of the cluster only matters for a backup of data.
            let (registered, voters) = match purpose {
                Purpose::Backup { mode: Some(_), .. } => (
                    self.registered(&kafka.brokers).await,
                    self.voters(&kafka.controllers).await,
                ),
                _ => (None, None),
            };
            let asker = self.owner_for(String::new()).await;
            let journals = self.journals_now(past.backups.is_some()).await;
            let input = Input {
                cluster: &self.cluster,
                cluster_id: self.cluster_id.as_ref(),
                purpose,
                facts: &nodes,
                now,
                quorum: kafka.quorum.as_ref(),
                partitions: kafka.partitions.as_deref(),
                brokers: registered.as_deref(),
                voters: voters.as_deref(),
                retired: &self.settings.retired,
                allow_degraded: self.settings.allow_degraded,
                unasked: &kafka.unasked,
                store,
                deduplicates: self.settings.has_repository,
                ratios: &past.ratios,
                adopted_id: past.adopted_id.as_ref(),
                warn_free_percent: self.settings.warn_free_percent,
                node_free_floor: self.settings.node_free_floor,
                asker: &asker,
                known: &journals.dead,
            };
            let (mut findings, degraded) = (judge(&input), broken_partitions(&input));
            let unusable = past.unusable.as_ref();
            findings.extend(unusable.map(|why| Finding::refusal(format!("the store cannot be used: {why}"))));
            let (nodes, companions) = nodes
                .into_iter()
                .partition(|(name, _)| self.cluster.node(name).is_some());
            findings.extend(self.unused_for(purpose, &nodes).await);
            let mut facts = Facts {
                nodes,
                companions,
                quorum: kafka.quorum,
                partitions: kafka.partitions,
                degraded,
                ..Facts::of_dead_run(prior, now)
            };
            if let Some((listed, identity)) = &past.backups {
                facts.rests_until = self.rest_left(listed) + self.clock.monotonic();
                facts.spared = self.history(listed, identity).await.spared();
                if matches!(purpose, Purpose::Backup { mode: Some(_), .. }) {
                    findings.extend(self.trace_lineage(&mut facts, listed, identity).await);
                }
            }
            Look {
                facts,
                findings,
                journals,
                chosen: vec![],
                backups: past.backups,
            }
        })
    }

    /// The findings about companions that depend on what the plan does with them.
    pub(super) fn judge_companions(&self, plan: &Plan, look: &Look) -> Vec<Finding> {
        let stack = Stack {
            cluster: &self.cluster,
            plan,
            chosen: &look.chosen,
            same_machine: &self.settings.same_machine,
            facts: look.facts.nodes.iter().chain(&look.facts.companions).collect(),
        };
        stack.judge()
    }

    /// The facts of every node and companion, and the time at which all had told theirs.
    async fn nodes_now(
        &self,
        of_nodes: &[Dataset],
        of_companions: &[Dataset],
    ) -> (BTreeMap<NodeName, Result<NodeFacts, NodeError>>, Timestamp) {
        let answers = self.on_members(|name, transport| async move {
            let datasets = match self.cluster.companion(&name) {
                None => of_nodes.to_vec(),
                Some(companion) if companion.has_data() => of_companions.to_vec(),
                Some(_) => vec![],
            };
            Ok((transport.facts(&FactsRequest { datasets }).await?, self.clock.now()))
        });
        let answers = answers.await;
        let now = self.clock.now();
        // Each node reports its time when its own examination ends. Adjust it as if all had answered at the end of the
        // slowest.
        let as_of_now = |(mut facts, answered): (NodeFacts, Timestamp)| {
            let since = now.duration_since(answered);
            facts.clock = facts.clock.checked_add(since).unwrap_or(facts.clock);
            facts
        };
        let answers = answers.into_iter();
        (
            answers.map(|(name, answer)| (name, answer.map(as_of_now))).collect(),
            now,
        )
    }

    /// The quorum and the partitions, asked of the nodes whose containers are up.
    async fn kafka_now(&self, prior: &Prior) -> Kafka<'_> {
        let is_up = |node: &Node| prior.get(&node.name).is_some_and(|state| state.is_up());
        let up = |has_role: fn(Role) -> bool| self.cluster.select(|node| has_role(node.role) && is_up(node));
        let (controllers, brokers) = (up(Role::is_controller), up(Role::is_broker));
        let mut quorum = None;
        if !controllers.is_empty() {
            quorum = Some(self.quorum_after_election(&controllers).await);
        }
        let (partitions, mut unasked) = self.brokers_now(&brokers).await;
        if let Some(Err(unready)) = &mut quorum {
            unasked.append(&mut unready.shut);
        }
        let quorum = quorum.map(|looked| looked.map_err(|unready| unready.why));
        Kafka {
            quorum,
            partitions,
            unasked,
            controllers,
            brokers,
        }
    }

    /// The journals that are open in the store; empty if they cannot be listed.
    async fn open_journals(&self) -> Vec<Box<dyn Journal>> {
        let open = self.control.open_journals(&self.name).await;
        open.unwrap_or_else(|error| {
            tracing::warn!("cannot read the journals: {}", chain(&error));
            vec![]
        })
    }

    /// Dead runs with an open journal in this store, which this run has to undo. Live runs keep their leases.
    pub(super) async fn known_runs(&self) -> Vec<RunId> {
        let open = self.open_journals().await;
        let dead = open.iter().filter(|journal| !journal.is_alive());
        dead.map(|journal| journal.run().clone()).collect()
    }

    async fn journals_now(&self, with_backups: bool) -> Journals {
        let open = self.open_journals().await;
        let runs = |is_alive: bool| {
            let runs = open.iter().filter(|journal| journal.is_alive() == is_alive);
            runs.map(|journal| journal.run().clone()).collect()
        };
        Journals {
            dead: runs(false),
            alive: runs(true),
            backups: match with_backups {
                true => self.backups_in_use(&open).await.ok(),
                false => None,
            },
        }
    }

    /// The partitions, from the first broker that answers.
    pub(super) async fn partitions_now(&self, brokers: &[&Node]) -> Option<Vec<PartitionState>> {
        for node in brokers {
            if let Ok(KafkaAnswer::Partitions(partitions)) = self.kafka(node, KafkaQuestion::Partitions).await {
                return Some(partitions);
            }
        }
        None
    }

    /// The registered brokers, from the first broker that answers.
    pub(super) async fn registered(&self, brokers: &[&Node]) -> Option<Vec<BrokerState>> {
        for node in brokers {
            if let Ok(KafkaAnswer::Brokers(registered)) = self.kafka(node, KafkaQuestion::Brokers).await {
                return Some(registered);
            }
        }
        None
    }

    /// The voters of the quorum according to its leader, and whether each one keeps up.
    async fn voters(&self, controllers: &[&Node]) -> Option<Vec<(i32, bool)>> {
        for node in controllers {
            if let Ok(KafkaAnswer::Quorum(quorum)) = self.kafka(node, KafkaQuestion::Quorum).await {
                let voters = quorum.voters.iter();
                return Some(voters.map(|(id, end)| (*id, is_near(&quorum, *end))).collect());
            }
        }
        None
    }

    /// Asks every broker, since one that rejects kbo now could not be checked after its start either. Returns the
    /// partitions, and the error of each broker that cannot be asked. If the broker may answer later, the error is
    /// `Unreachable`. Nodes that were not reached are reported elsewhere.
    async fn brokers_now(&self, brokers: &[&Node]) -> (Option<Vec<PartitionState>>, BTreeMap<NodeName, NodeError>) {
        let asked = brokers
            .iter()
            .map(|node| async move { (node.name.clone(), self.kafka(node, KafkaQuestion::Partitions).await) });
        let asked: Vec<_> = asked.collect();
        let answers: Vec<_> = stream::iter(asked).buffered(64).collect().await;
        let (mut partitions, mut unasked) = (None, BTreeMap::new());
        for (name, answer) in answers {
            match answer {
                Ok(KafkaAnswer::Partitions(all)) => partitions = partitions.or(Some(all)),
                Ok(KafkaAnswer::NotYet(why)) => {
                    unasked.insert(name, NodeError::new(NodeErrorKind::Unreachable, why.to_string()));
                }
                Ok(_) => {}
                Err(error) if matches!(error.kind, NodeErrorKind::Unreachable | NodeErrorKind::Interrupted) => {}
                Err(error) => drop(unasked.insert(name, error)),
            }
        }
        (partitions, unasked)
    }

    /// Information from earlier backups that matters for a new one of these datasets.
    async fn past(&self, datasets: &[Dataset]) -> Past {
        let read = async {
            let listed = self.store.overview().await?;
            let identity = self.identity(&listed).await?;
            Ok::<_, StoreError>((listed, identity))
        };
        let (listed, identity) = match read.await {
            Ok(read) => read,
            Err(error) => {
                tracing::warn!("cannot read earlier backups: {}", chain(&error));
                // Other errors may be temporary, and the run itself reports them.
                let is_final = matches!(error, StoreError::Unsupported { .. } | StoreError::Format { .. });
                return Past {
                    unusable: is_final.then(|| chain(&error)),
                    ..Past::default()
                };
            }
        };
        let like_it =
            |backup: &&Listed| identity.owns(backup) && backup.kind.datasets() == datasets && backup.missing.is_none();
        let like_it: Vec<&Listed> = listed.iter().rev().filter(like_it).collect();
        let ratio = |dataset: &Dataset| {
            let mut ratios = like_it.iter().filter_map(|backup| backup.ratio(*dataset));
            Some((*dataset, ratios.next()?))
        };
        Past {
            ratios: datasets.iter().filter_map(ratio).collect(),
            adopted_id: identity.id.clone(),
            unusable: None,
            backups: Some((listed, identity)),
        }
    }
}

/// Information from earlier backups that matters for a new one.
#[derive(Default)]
struct Past {
    /// Stored bytes per raw byte, from the newest backup of the same kind.
    ratios: BTreeMap<Dataset, f64>,
    /// Cluster id that the backups belong to.
    adopted_id: Option<ClusterId>,
    /// Why the store cannot take a backup: it is damaged, or was written by a newer kbo.
    unusable: Option<String>,
    /// All backups, and the identity that selects this cluster's own.
    backups: Option<(Vec<Listed>, Identity)>,
}
