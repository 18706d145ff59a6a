//! What a run has to do on each node, and the steps that follow from it for each phase.

use std::collections::{BTreeMap, BTreeSet};

use super::{PlannedTopics, Step, Streams, TopicTask};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Member, Node};
use crate::planted::{self, Planted};
use crate::run::machine::Operation;

/// What a run has to do, node by node. The order is the cluster's.
pub(super) struct Work<'a> {
    pub(super) operation: Operation,
    pub(super) cluster: &'a Cluster,
    pub(super) stopped: BTreeSet<NodeName>,
    pub(super) started: BTreeSet<NodeName>,
    /// Up already. If such brokers are among the started, they are waited for last, so that they keep no other broker down.
    pub(super) unready: BTreeSet<NodeName>,
    /// Restarted one at a time.
    pub(super) rolled: BTreeSet<NodeName>,
    /// Read by a backup.
    pub(super) read: BTreeMap<NodeName, Vec<Dataset>>,
    /// Unpacked from a backup.
    pub(super) staged: BTreeMap<NodeName, Vec<Dataset>>,
    pub(super) swapped: BTreeMap<NodeName, Vec<Dataset>>,
    /// Set aside by the swaps of their companions.
    pub(super) streams: Streams,
    /// The earlier run whose replaced data are put back, instead of what is staged.
    pub(super) previous_of: Option<RunId>,
    /// Containers that are created, and whether each replaces one.
    pub(super) created: BTreeMap<NodeName, bool>,
    pub(super) removed: BTreeSet<NodeName>,
    pub(super) formatted: BTreeSet<NodeName>,
    /// Work folders that are removed in the end, and what becomes of replaced data there.
    pub(super) cleaned: BTreeMap<NodeName, Replaced>,
    /// For a restore of single topics: the nodes stage their partitions, and tasks around the window change Kafka's metadata.
    pub(super) topics: Option<&'a PlannedTopics>,
}

/// What happens to the replaced data of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replaced {
    Deleted,
    KeptUntilReady,
    Kept,
}

/// The names of the nodes that match.
pub(super) fn nodes(cluster: &Cluster, matches: impl Fn(&Node) -> bool) -> BTreeSet<NodeName> {
    let nodes = cluster.start_order().iter().filter(|node| matches(node));
    nodes.map(|node| node.name.clone()).collect()
}

/// The names of the nodes and companions that match.
pub(super) fn members(cluster: &Cluster, matches: impl Fn(Member<'_>) -> bool) -> BTreeSet<NodeName> {
    let members = cluster.members().filter(|member| matches(*member));
    members.map(|member| member.name().clone()).collect()
}

/// Datasets of all nodes, and of the companions that have any.
pub(super) fn datasets(cluster: &Cluster, of: impl Fn(Member<'_>) -> Vec<Dataset>) -> BTreeMap<NodeName, Vec<Dataset>> {
    let members = cluster
        .members()
        .filter(|member| member.role().is_some() || !of(*member).is_empty());
    members.map(|member| (member.name().clone(), of(member))).collect()
}

impl<'a> Work<'a> {
    /// Nothing yet.
    pub(super) fn new(operation: Operation, cluster: &'a Cluster) -> Self {
        Self {
            operation,
            cluster,
            stopped: BTreeSet::new(),
            started: BTreeSet::new(),
            unready: BTreeSet::new(),
            rolled: BTreeSet::new(),
            read: BTreeMap::new(),
            staged: BTreeMap::new(),
            swapped: BTreeMap::new(),
            streams: Streams::new(),
            previous_of: None,
            created: BTreeMap::new(),
            removed: BTreeSet::new(),
            formatted: BTreeSet::new(),
            cleaned: BTreeMap::new(),
            topics: None,
        }
    }

    /// The values of the nodes that have one, in start order.
    fn each<'s, T>(&'s self, of: &'s BTreeMap<NodeName, T>) -> impl Iterator<Item = (NodeName, &'s T)> {
        let names = self.cluster.members().map(Member::name);
        names.filter_map(|name| Some((name.clone(), of.get(name)?)))
    }

    /// As above, but only if the phase has steps.
    fn each_filled<'s>(
        &'s self,
        of: &'s BTreeMap<NodeName, Vec<Dataset>>,
    ) -> impl Iterator<Item = (NodeName, Vec<Dataset>)> {
        let filled = self.each(of).filter(|(_, datasets)| !datasets.is_empty());
        filled.map(|(node, datasets)| (node, datasets.clone()))
    }

    pub(super) fn stage(&self) -> Vec<Step> {
        let mut steps = vec![];
        for (name, datasets) in self.each(&self.staged) {
            for &dataset in datasets {
                let node = name.clone();
                steps.push(Step::Stage { node, dataset });
            }
        }
        for name in self.swapped.keys() {
            let partitions = self.topics.iter().flat_map(|topics| topics.staged_on(name));
            for from in BTreeSet::from_iter(partitions.map(|(from, _)| from.clone())) {
                let node = name.clone();
                steps.push(Step::StagePartitions { node, from });
            }
        }
        steps
    }

    /// Kafka creates a topic only while its brokers run, and knows a partition only by the id that it gave it.
    fn prepare_topics(&self) -> Vec<Step> {
        let Some(topics) = self.topics else { return vec![] };
        let mut steps = vec![TopicTask::Check.into()];
        steps.extend(topics.setting_aside().into_iter().map(|node| Step::SetAside { node }));
        steps.push(TopicTask::Prepare.into());
        steps
    }

    pub(super) fn format(&self) -> Vec<Step> {
        let nodes = self.cluster.start_order().iter().map(|node| node.name.clone());
        let formatted = nodes.filter(|name| self.formatted.contains(name));
        formatted.map(|node| Step::Format { node }).collect()
    }

    pub(super) fn link(&self) -> Vec<Step> {
        let linked = self.each(&self.read);
        let link = |(node, datasets): (NodeName, &Vec<Dataset>)| Step::Link {
            node,
            datasets: datasets.clone(),
        };
        linked.map(link).collect()
    }

    /// The files of companions cannot be linked, so a cold backup copies them while all still runs. Their snapshots only catch up.
    fn copy_ahead(&self) -> Vec<Step> {
        let mut links = self.link();
        links.retain(|step| step.node().is_some_and(|name| self.cluster.companion(name).is_some()));
        links
    }

    pub(super) fn stopping(&self) -> Vec<Step> {
        [
            self.copy_ahead(),
            self.stop_companions(),
            self.prepare_topics(),
            self.stop(),
        ]
        .concat()
    }

    fn stop(&self) -> Vec<Step> {
        let order: Vec<&Node> = match planted::is(Planted::ControllersStopFirst) {
            true => self.cluster.start_order().iter().collect(),
            false => self.cluster.stop_order().collect(),
        };
        let stopped = order.into_iter().filter(|node| self.stopped.contains(&node.name));
        stopped.map(|node| Step::stop(&node.name)).collect()
    }

    pub(super) fn prove(&self) -> Vec<Step> {
        let nodes = self.cluster.start_order().iter();
        let prove = |node: &Node| Step::ProveClean {
            node: node.name.clone(),
        };
        nodes.map(prove).collect()
    }

    pub(super) fn snapshot(&self) -> Vec<Step> {
        let read = self.each_filled(&self.read);
        read.map(|(node, datasets)| Step::Snapshot { node, datasets }).collect()
    }

    pub(super) fn swap(&self) -> Vec<Step> {
        let swapped = self.each(&self.swapped);
        let swapped = swapped.filter(|(node, datasets)| !datasets.is_empty() || self.streams.contains_key(node));
        let swap = |(node, datasets): (NodeName, &Vec<Dataset>)| Step::Swap {
            node,
            datasets: if datasets.is_empty() {
                vec![Dataset::StreamsState]
            } else {
                datasets.clone()
            },
            previous_of: self.previous_of.clone(),
        };
        swapped.map(swap).collect()
    }

    pub(super) fn create(&self) -> Vec<Step> {
        let created = self.each(&self.created);
        created
            .map(|(node, replace)| Step::Create {
                node,
                replace: *replace,
            })
            .collect()
    }

    pub(super) fn remove(&self) -> Vec<Step> {
        let nodes = self.cluster.stop_order().map(|node| node.name.clone());
        let removed = nodes.filter(|name| self.removed.contains(name));
        removed.map(|node| Step::Remove { node }).collect()
    }

    pub(super) fn roll(&self) -> Vec<Step> {
        let rolled = self.cluster.select(|node| self.rolled.contains(&node.name));
        rolled.into_iter().flat_map(roll).collect()
    }

    /// The steps of starting, and those of settling.
    pub(super) fn comeback(&self) -> (Vec<Step>, Vec<Step>) {
        self.start_companions(self.start(), self.settle())
    }

    fn start(&self) -> Vec<Step> {
        let mut steps = starts(self.cluster, |node| self.started.contains(&node.name));
        steps.sort_by_key(|step| matches!(step, Step::AwaitBroker { node } if self.unready.contains(node)));
        // The last step before the point of no return.
        steps.extend(self.topics.map(|_| Step::from(TopicTask::Verify)));
        steps
    }

    fn settle(&self) -> Vec<Step> {
        let waits = |step: &Step| matches!(step, Step::AwaitBroker { .. });
        let task =
            |task: TopicTask, is_due: fn(&PlannedTopics) -> bool| self.topics.is_some_and(is_due).then(|| task.into());
        let steps = [
            task(TopicTask::Configure, |_| true),
            self.start().iter().any(waits).then_some(Step::AwaitIsr),
            task(TopicTask::Commit, PlannedTopics::may_set_offsets),
            task(TopicTask::DropAside, |topics| !topics.setting_aside().is_empty()),
        ];
        steps.into_iter().flatten().collect()
    }

    pub(super) fn archive(&self) -> Vec<Step> {
        let read = self.each_filled(&self.read);
        let of_node = |(node, datasets): (NodeName, Vec<Dataset>)| {
            // A snapshot keeps files on the node's disk that Kafka deletes, so it is removed as soon as it is archived.
            let clean = clean(node.clone(), Replaced::Deleted);
            let archive = move |dataset| Step::Archive {
                node: node.clone(),
                dataset,
            };
            datasets.into_iter().map(archive).chain([clean])
        };
        read.flat_map(of_node).collect()
    }

    pub(super) fn clean(&self) -> Vec<Step> {
        // Kafka's data and those of companions can only go back together, so all stay if some do.
        let do_all_stay = self
            .cleaned
            .values()
            .any(|replaced| *replaced == Replaced::KeptUntilReady)
            && self.cleaned.keys().any(|name| self.cluster.companion(name).is_some());
        let folders = self.each(&self.cleaned).map(|(node, replaced)| {
            clean(
                node,
                if do_all_stay {
                    Replaced::KeptUntilReady
                } else {
                    *replaced
                },
            )
        });
        let containers = self.each(&self.created).filter(|(_, replaces)| **replaces);
        let containers = containers.map(|(node, _)| Step::DropReplaced { node });
        folders.chain(containers).collect()
    }
}

fn clean(node: NodeName, replaced: Replaced) -> Step {
    Step::Clean {
        node,
        keep_previous: replaced == Replaced::Kept,
        until_ready: replaced == Replaced::KeptUntilReady,
    }
}

/// Steps that start nodes in order. Each start is followed by the necessary wait.
pub(crate) fn starts(cluster: &Cluster, wanted: impl Fn(&Node) -> bool) -> Vec<Step> {
    let start = |node: &&Node| Step::start(&node.name);
    let wait = |node: &&Node| Step::AwaitBroker {
        node: node.name.clone(),
    };
    let wanted = cluster.select(wanted).into_iter();
    let (controllers, brokers): (Vec<&Node>, Vec<&Node>) = wanted.partition(|node| node.role.is_controller());
    let mut steps: Vec<Step> = controllers.iter().map(start).collect();
    if planted::is(Planted::BrokersFirst) {
        steps.splice(0..0, brokers.iter().map(start));
    }
    if !steps.is_empty() || !brokers.is_empty() {
        steps.push(Step::AwaitQuorum);
    }
    steps.extend(controllers.iter().filter(|node| node.role.is_broker()).map(wait));
    steps.extend(brokers.iter().flat_map(|node| [start(node), wait(node)]));
    steps
}

/// A node's part of a rolling restart.
fn roll(node: &Node) -> Vec<Step> {
    let name = || node.name.clone();
    let mut steps = vec![Step::Stop { node: name() }, Step::Start { node: name() }];
    if node.role.is_controller() {
        steps.push(Step::AwaitQuorum);
    }
    if node.role.is_broker() {
        steps.push(Step::AwaitBroker { node: name() });
    }
    steps.push(Step::AwaitIsr);
    steps
}
