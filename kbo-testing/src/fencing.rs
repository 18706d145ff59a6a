//! Snapshots of a fake node, stopped or frozen.

use std::time::Duration;

use async_trait::async_trait;

use super::cluster::{FakeCluster, World};
use super::host::{FakeHost, state, work};
use super::state::{Image, NodeState};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{
    Cause, ContainerState, Fence, FenceReport, FenceRequest, LinkProbe, NodeError, NodeErrorKind, Replication,
    SnapshotReport, Thawed, TopicSettings,
};

/// Minimum pause between two freezes of the cluster by the same run.
const REST: Duration = Duration::from_secs(10);

/// The longest time for which a container may be frozen. A quorum elects a new leader after two seconds.
const LONGEST: Duration = Duration::from_secs(1);

/// The state of a node's fence.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Fencing {
    run: RunId,
    datasets: Vec<Dataset>,
    limit: Duration,
    stage: Stage,
}

#[derive(Debug, Clone, PartialEq)]
enum Stage {
    Linked,
    /// Contains the captured files.
    Frozen {
        since: Duration,
        until: Duration,
        starts: u32,
        taken: SnapshotReport,
    },
    Thawed {
        taken: SnapshotReport,
        stood: Stood,
    },
    Kept(Stood),
}

/// The period in which a container was frozen. For one that was down, this is unlimited.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Stood {
    since: Duration,
    until: Duration,
}

impl NodeState {
    /// Discards the fence when its run is cleaned up.
    pub(super) fn forget_fence(&mut self, run: &RunId) {
        self.fencing.take_if(|fencing| fencing.run == *run);
    }

    /// Whether the container is frozen.
    pub(super) fn is_frozen(&self, now: Duration) -> bool {
        let stage = self.fencing.as_ref().map(|fencing| &fencing.stage);
        self.container.is_up() && matches!(stage, Some(Stage::Frozen { until, .. }) if now < *until)
    }
}

#[async_trait]
impl Fence for FakeHost {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        match request {
            FenceRequest::Link { run, datasets, limit } => {
                self.room().await?;
                let mut world = self.world();
                world.check_frozen(&self.name, self.cluster.clock().elapsed());
                let node = self.node(&mut world);
                if let LinkProbe::Fails(why) = &node.link
                    && node.is_kafka()
                {
                    return Err(state(format!("files cannot be linked: {why}")));
                }
                // Without a limit, a companion only copies ahead of a cold backup.
                if !limit.is_zero() {
                    unless_paused(node)?;
                }
                work(node, run);
                node.fencing = Some(Fencing {
                    run: run.clone(),
                    datasets: datasets.clone(),
                    limit: *limit,
                    stage: Stage::Linked,
                });
                Ok(FenceReport::Linked)
            }
            FenceRequest::Freeze { run } => self.freeze(run).await,
            FenceRequest::Thaw { run } => Ok(FenceReport::Thawed(self.thaw(run))),
            FenceRequest::Keep { run } => {
                let mut world = self.world();
                let fencing = self.node(&mut world).fencing.as_mut();
                let Some(fencing) = fencing.filter(|fencing| fencing.run == *run) else {
                    return Err(state(format!("no files of {} were linked for run {run}", self.name)));
                };
                let Stage::Thawed { taken, stood } = fencing.stage.clone() else {
                    return Err(state(format!("{} was not frozen for run {run}", self.name)));
                };
                fencing.stage = Stage::Kept(stood);
                world.check_instant(run);
                Ok(FenceReport::Kept(taken))
            }
        }
    }
}

/// What somebody else has paused can neither be frozen nor thawed.
fn unless_paused(node: &NodeState) -> Result<(), NodeError> {
    match node.container {
        ContainerState::Paused => Err(state(
            "the container has already been paused by somebody else".to_owned(),
        )),
        _ => Ok(()),
    }
}

impl FakeCluster {
    /// Checks that no container has been frozen for too long.
    pub(super) fn check_frozen(&self) {
        let now = self.clock().elapsed();
        let mut world = self.world();
        let names: Vec<NodeName> = world.nodes.keys().cloned().collect();
        names.iter().for_each(|name| world.check_frozen(name, now));
    }
}

impl World {
    /// A container must not be frozen for too long. Called before its fence is forgotten, too.
    pub(super) fn check_frozen(&mut self, name: &NodeName, now: Duration) {
        let node = &self.nodes[name];
        let Some(Stage::Frozen { since, until, .. }) = node.fencing.as_ref().map(|fencing| &fencing.stage) else {
            return;
        };
        let time = now.min(*until).saturating_sub(*since);
        if node.container.is_up() && time > LONGEST {
            self.violate(format!("{name} was frozen for {} s", time.as_secs()));
        }
    }

    /// Files must only be kept if all nodes were frozen at a common instant.
    fn check_instant(&mut self, run: &RunId) {
        let of_run = self.nodes.values().filter_map(|node| node.fencing.as_ref());
        let stood = of_run
            .filter(|fencing| fencing.run == *run)
            .map(|fencing| match &fencing.stage {
                Stage::Thawed { stood, .. } | Stage::Kept(stood) => Some(*stood),
                Stage::Linked | Stage::Frozen { .. } => None,
            });
        let stood: Option<Vec<Stood>> = stood.collect();
        let is_one = stood.is_some_and(|stood| {
            let last = stood.iter().map(|stood| stood.since).max();
            last <= stood.iter().map(|stood| stood.until).min()
        });
        if !is_one {
            self.violate("files were kept that do not belong to a common instant".to_owned());
        }
    }
}

impl FakeHost {
    async fn freeze(&self, run: &RunId) -> Result<FenceReport, NodeError> {
        let late = self.world().nodes[&self.name].freezes_late;
        if !late.is_zero() {
            self.cluster.clock().pass(late).await;
        }
        let now = self.cluster.clock().elapsed();
        let mut world = self.world();
        let mut short = world.partitions_at(now);
        short.retain(|one| one.leader < 0 || one.isr.len() < one.replicas.len());
        let left = world.serving.compactions.entry(self.name.clone()).or_default();
        let is_compacting = *left > 0;
        *left = left.saturating_sub(1);
        let node = self.node(&mut world);
        let Some(fencing) = node
            .fencing
            .clone()
            .filter(|fencing| fencing.run == *run && fencing.stage == Stage::Linked)
        else {
            return Err(state(format!("no files of {} were linked for run {run}", self.name)));
        };
        unless_paused(node)?;
        if node.changes_too_much {
            return Err(
                NodeError::new(NodeErrorKind::TimedOut, "its files change too much").caused_by(Cause::TooManyChanges)
            );
        }
        if node.cannot_freeze {
            let text = format!("the container of {} has threads that cannot be frozen", self.name);
            return Err(NodeError::new(NodeErrorKind::TimedOut, text));
        }
        let again = node
            .frozen_at
            .as_ref()
            .is_some_and(|(of, last)| of == run && now.saturating_sub(*last) < REST);
        let settings = TopicSettings {
            topics: node.topics.clone(),
            ..TopicSettings::default()
        };
        let taken = SnapshotReport {
            replication: (node.is_kafka() && !node.metadata_unreadable).then_some(Replication { settings, short }),
            compacting: Vec::from_iter(is_compacting.then(|| "orders-0".to_owned())),
            ..take(node, run, &fencing.datasets)?
        };
        node.frozen_at = Some((run.clone(), now));
        let stage = Stage::Frozen {
            since: now,
            until: now + fencing.limit,
            starts: node.starts,
            taken,
        };
        node.fencing = Some(Fencing { stage, ..fencing });
        if again {
            world.violate(format!("{} was frozen again within {} s", self.name, REST.as_secs()));
        }
        Ok(FenceReport::Frozen)
    }

    fn thaw(&self, run: &RunId) -> Thawed {
        let now = self.cluster.clock().elapsed();
        let mut world = self.world();
        world.check_frozen(&self.name, now);
        let node = self.node(&mut world);
        let is_up = node.container.is_up();
        let starts_now = node.starts;
        let Some(fencing) = node.fencing.as_mut().filter(|fencing| fencing.run == *run) else {
            return Thawed {
                held: false,
                frozen: None,
            };
        };
        let Stage::Frozen {
            since,
            until,
            starts,
            taken,
        } = &fencing.stage
        else {
            return Thawed {
                held: false,
                frozen: None,
            };
        };
        let held = *starts == starts_now && (!is_up || now < *until);
        let frozen = is_up.then(|| now.min(*until).saturating_sub(*since));
        let stood = match is_up {
            true => Stood {
                since: *since,
                until: now.min(*until),
            },
            false => Stood {
                since: Duration::ZERO,
                until: Duration::MAX,
            },
        };
        fencing.stage = Stage::Thawed {
            taken: taken.clone(),
            stood,
        };
        Thawed { held, frozen }
    }
}

/// Copies the current datasets to the run's work folder.
pub(super) fn take(node: &mut NodeState, run: &RunId, datasets: &[Dataset]) -> Result<SnapshotReport, NodeError> {
    let must_copy = !node.is_kafka() || matches!(node.link, LinkProbe::Fails(_));
    let mut report = SnapshotReport {
        linked_files: 0,
        linked_bytes: 0,
        copied_files: 0,
        copied_bytes: 0,
        bytes: vec![],
        warnings: vec![],
        replication: None,
        compacting: vec![],
    };
    for dataset in datasets {
        let live = node.live.get(dataset).cloned().unwrap_or_default();
        let images: Option<Vec<Image>> = live.into_iter().collect();
        let Some(images) = images else {
            work(node, run).snapshot.clear();
            return Err(NodeError::new(
                NodeErrorKind::Io,
                format!("a {dataset} directory does not exist"),
            ));
        };
        let mut sum = 0;
        for (path, bytes) in images.iter().flat_map(|image| &image.files) {
            let size = bytes.len() as u64;
            sum += size;
            if !must_copy && path.to_ascii_lowercase().ends_with("log") {
                report.linked_files += 1;
                report.linked_bytes += size;
            } else {
                report.copied_files += 1;
                report.copied_bytes += size;
            }
        }
        report.bytes.push((*dataset, sum));
        work(node, run).snapshot.insert(*dataset, images);
    }
    Ok(report)
}
