//! A node of the fake cluster without an agent: its engine, disk and Kafka. It takes no lease.

mod container;
mod swap;
mod topics;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::agent::Host;
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::{Companion, Dataset, Role};
use kbo_core::ports::clock::Clock;
use kbo_core::ports::data::reuse::{Delivery, ReuseReport, ReuseRequest};
use kbo_core::ports::listener::ListenerFacts;
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use parking_lot::MutexGuard;

use super::clock::breathe;
use super::cluster::{FakeCluster, World};
use super::fencing::take;
use super::lease::swap_back;
use super::packing::{pack, sha256, size_of, unpack};
use super::previous::Keep;
use super::sim::Seat;
use super::state::{NodeState, Work};
use super::stream::CHUNK;
use super::{containers, facts};

/// Time that a node takes to exchange the contents of its mount points.
const ENTRY_BY_ENTRY: Duration = Duration::from_secs(1);

/// A node of a [`FakeCluster`] without an agent.
#[derive(Debug, Clone)]
pub struct FakeHost {
    pub(super) name: NodeName,
    pub(super) cluster: FakeCluster,
    /// Whether the caller is the node's own agent without a client. It knows nothing about the other nodes and follows
    /// no order.
    pub(super) alone: Arc<AtomicBool>,
    /// Whether the disk has caused a delay, so that the caller may have given up since.
    pub(super) is_late: Arc<AtomicBool>,
    /// The agent that calls, in the simulation.
    pub(super) seat: Option<Seat>,
}

impl FakeHost {
    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.cluster.world()
    }

    /// Fails while the engine does not answer.
    fn engine(&self) -> Result<(), NodeError> {
        let now = self.cluster.clock().elapsed();
        match self.world().nodes[&self.name].engine_absent > now {
            true => Err(NodeError::new(NodeErrorKind::Engine, "the engine does not answer")),
            false => Ok(()),
        }
    }

    /// Waits for a hanging disk.
    async fn disk(&self) {
        let until = self.world().nodes[&self.name].disk_hangs;
        let left = until.saturating_sub(self.cluster.clock().elapsed());
        if !left.is_zero() {
            self.cluster.clock().pass(left).await;
            self.is_late.store(true, Ordering::Relaxed);
        }
    }

    /// The same for operations that need disk space.
    pub(super) async fn room(&self) -> Result<(), NodeError> {
        self.disk().await;
        let now = self.cluster.clock().elapsed();
        match self.world().nodes[&self.name].disk_full > now {
            true => Err(NodeError::new(NodeErrorKind::NoSpace, "no space left on device")),
            false => Ok(()),
        }
    }

    /// Records an action, and checks that it was the caller's turn.
    fn did(&self, world: &mut World, what: &str) {
        let is_alone = self.alone.load(Ordering::Relaxed);
        let alone = if is_alone { " alone" } else { "" };
        let now = self.cluster.clock().elapsed();
        world.deeds.push((now, format!("    {} {what}{alone}", self.name)));
        if let Some(objection) = self.seat.as_ref().and_then(|seat| seat.objection(is_alone)) {
            world.violate(format!("{} {what} {objection}", self.name));
        }
    }

    pub(super) fn node<'a>(&self, world: &'a mut World) -> &'a mut NodeState {
        world.nodes.get_mut(&self.name).expect("a node of the cluster")
    }

    fn at_rest(&self, world: &mut World, what: &str) -> Result<(), NodeError> {
        if world.check_at_rest(&self.name, what, self.is_late.load(Ordering::Relaxed)) {
            return Ok(());
        }
        Err(state(format!("the container of {} is up", self.name)))
    }
}

pub(super) fn state(message: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, message)
}

/// The run's work folder on a node, which is created on first use.
pub(super) fn work<'a>(node: &'a mut NodeState, run: &RunId) -> &'a mut Work {
    node.work.entry(run.clone()).or_default()
}

impl Named for FakeHost {
    fn name(&self) -> &NodeName {
        &self.name
    }
}

#[async_trait]
impl NodeData for FakeHost {
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        self.disk().await;
        let mut world = self.world();
        let now = self.cluster.clock().now();
        let mut facts = facts::of(self.node(&mut world), &self.name, request, now, vec![]);
        if let Ok(kept) = &mut facts.kept {
            kept.extend(self.kept_partitions(&mut world));
        }
        Ok(facts)
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        let mut world = self.world();
        let node = self.node(&mut world);
        let paths = datasets.iter().filter_map(|dataset| node.paths.get(dataset)).flatten();
        let space = |path: &String| DirSpace {
            path: path.clone(),
            free: node.free,
            size: node.size,
        };
        Ok(paths.map(space).collect())
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        self.disk().await;
        let mut world = self.world();
        self.at_rest(&mut world, "a proof")?;
        let node = self.node(&mut world);
        let is_broker = node.is_broker();
        let paths = node.paths.get(&Dataset::Data).into_iter().flatten();
        let images = node.live.get(&Dataset::Data).into_iter().flatten();
        let dirs: Vec<CleanDir> = paths
            .zip(images)
            .map(|(path, image)| CleanDir {
                path: path.clone(),
                marker: image.as_ref().is_some_and(|image| image.clean),
                broker_epoch: image.as_ref().filter(|image| image.clean).map(|_| 7),
                locked: node.locked,
            })
            .collect();
        Ok(CleanStopProof {
            killed: false,
            clean: !is_broker || dirs.iter().all(|dir| dir.marker),
            dirs,
        })
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        self.room().await?;
        let mut world = self.world();
        if request.datasets.contains(&Dataset::Data) {
            self.at_rest(&mut world, "a snapshot")?;
        }
        let node = self.node(&mut world);
        node.keep_unsaved(&request.run);
        work(node, &request.run).is_archived = false;
        take(node, &request.run, &request.datasets)
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        self.disk().await;
        let (packed, damage, holders) = {
            let mut world = self.world();
            let brokers = world.partitions.iter().flat_map(|(_, _, replicas)| replicas.clone());
            let holders = Holders {
                end: 0,
                brokers: brokers.collect(),
            };
            let node = self.node(&mut world);
            let tells = request.dataset == Dataset::Data && node.is_broker();
            let snapshot = node
                .work
                .get(&request.run)
                .and_then(|work| work.snapshot.get(&request.dataset));
            let Some(images) = snapshot else {
                return Err(state(format!(
                    "there is no snapshot of {} of {}",
                    request.dataset, self.name
                )));
            };
            let paths = node.paths.get(&request.dataset).cloned().unwrap_or_default();
            (pack(&paths, images)?, node.damage.clone(), tells.then_some(holders))
        };
        for chunk in packed.bytes.chunks(CHUNK) {
            breathe().await;
            sink.write(Bytes::copy_from_slice(chunk)).await.map_err(stream_failed)?;
        }
        if let Some(work) = self.node(&mut self.world()).work.get_mut(&request.run) {
            work.is_archived |= request.dataset == Dataset::Data;
        }
        Ok(ArchiveReport {
            size: packed.bytes.len() as u64,
            sha256: sha256(&packed.bytes),
            hashed: kbo_core::manifest::Hashed::Bytes,
            raw_size: packed.raw_size,
            read_size: packed.raw_size,
            dirs: packed.dirs,
            dir_sizes: packed.dir_sizes,
            entries: packed.entries,
            list: packed.list,
            caveats: vec![],
            holders,
            damage: if request.dataset == Dataset::Data {
                damage
            } else {
                vec![]
            },
        })
    }

    async fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        self.disk().await;
        Ok(self.node(&mut self.world()).compare(request))
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        self.room().await?;
        let delivery = request.changes.delivery;
        if delivery != Delivery::Repair {
            let mut world = self.world();
            let node = self.node(&mut world);
            let count = node.paths.get(&request.dataset).map_or(0, Vec::len);
            if count != request.dirs.len() {
                let message = format!(
                    "{} {} directories do not match {count}",
                    request.dirs.len(),
                    request.dataset
                );
                return Err(state(message));
            }
            let folder = work(node, &request.run);
            if folder.replaced.contains_key(&request.dataset) {
                return Err(state(format!(
                    "{} of {} is swapped already",
                    request.dataset, self.name
                )));
            }
            folder.staged.remove(&request.dataset);
        }
        let mut bytes = vec![];
        while let Some(chunk) = source.next().await.map_err(stream_failed)? {
            self.room().await?;
            bytes.extend_from_slice(&chunk);
        }
        if delivery.is_whole() && sha256(&bytes) != request.sha256 {
            let message = format!(
                "the archive of {} of {} has another SHA-256",
                request.dataset, self.name
            );
            return Err(NodeError::new(NodeErrorKind::Damaged, message));
        }
        if !request.partitions.is_empty() {
            self.stage_partitions(&request.run, |topics, id| {
                topics.stage((id, &request.run), None, &request.partitions)
            })?;
            return Ok(StageReport { files: 0, bytes: 0 });
        }
        let mut images = unpack(&bytes, &request.dirs)?;
        let mut world = self.world();
        let node = self.node(&mut world);
        match delivery {
            Delivery::Rest(held) => node.complete(&request.run, &request.dirs, &mut images, held)?,
            Delivery::Repair => {
                node.repair(&request.run, &request.dirs, &images);
                return Ok(StageReport { files: 0, bytes: 0 });
            }
            _ => {}
        }
        let files = images.iter().map(|image| image.files.len() as u64).sum();
        let sum = images.iter().map(|image| size_of(&image.files)).sum();
        let staged = images.into_iter().map(Some).collect();
        work(node, &request.run).staged.insert(request.dataset, staged);
        Ok(StageReport { files, bytes: sum })
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.room().await?;
        let mut world = self.world();
        containers::format(&mut world, &self.name, request)
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.room().await?;
        if self.begin_swap(request)? == SwapOutcome::AlreadySwapped {
            return Ok(SwapOutcome::AlreadySwapped);
        }
        let is_mount_point = self.world().nodes[&self.name].mount_point;
        if is_mount_point {
            // The agent may die at this point.
            self.cluster.clock().pass(ENTRY_BY_ENTRY).await;
        }
        self.end_swap(request);
        Ok(SwapOutcome::Swapped)
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.disk().await;
        let mut world = self.world();
        let is_between = self.node(&mut world).between.as_ref() == Some(&request.run);
        if !is_between && !self.node(&mut world).is_swapped(&request.run) {
            return Ok(SwapOutcome::AlreadySwapped);
        }
        self.at_rest(&mut world, "a swap back")?;
        let node = self.node(&mut world);
        // Whatever ended it on the restored data, a node whose data are reverted is started again.
        node.fell |= node.ran_on_restored;
        node.check_shared(&request.run)?;
        node.between = None;
        if swap_back(node, &request.run, &request.datasets) || is_between {
            self.on_topics(&mut world, |topics, id| topics.swap_back((id, &request.run)));
            world.outdate_companions(&self.name, &request.run);
            self.did(&mut world, "is swapped back");
            Ok(SwapOutcome::Swapped)
        } else {
            Ok(SwapOutcome::AlreadySwapped)
        }
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        self.disk().await;
        let mut world = self.world();
        if matches!(request, CleanRequest::Run(_)) {
            // The next run of this name is another centre's, which cannot know of the last freeze.
            self.node(&mut world).frozen_at = None;
        }
        let runs: Vec<RunId> = match request {
            CleanRequest::Run(run)
            | CleanRequest::RunKeepingPrevious(run)
            | CleanRequest::RunKeepingUntilReady(run) => vec![run.clone()],
            CleanRequest::Kept(run) => {
                self.on_topics(&mut world, |topics, id| topics.discard((id, run)));
                let removed = self.node(&mut world).previous.remove(run).map(|_| run.clone());
                return Ok(CleanReport {
                    removed: removed.into_iter().collect(),
                    kept: vec![],
                });
            }
            CleanRequest::Orphans { keep } => {
                let node = self.node(&mut world);
                node.work.keys().filter(|run| !keep.contains(run)).cloned().collect()
            }
        };
        let mut report = CleanReport {
            removed: vec![],
            kept: vec![],
        };
        let keep = match request {
            CleanRequest::RunKeepingPrevious(_) => Keep::Previous,
            CleanRequest::RunKeepingUntilReady(_) | CleanRequest::Orphans { .. } => Keep::UntilReady,
            _ => Keep::Nothing,
        };
        world.check_frozen(&self.name, self.cluster.clock().elapsed());
        for run in runs {
            // In the moment of a start, its scripts have not run yet.
            if self.node(&mut world).started_at < self.cluster.clock().elapsed() {
                self.node(&mut world).keep_unsaved(&run);
            }
            if keep != Keep::Nothing
                && !matches!(request, CleanRequest::Orphans { .. })
                && self.node(&mut world).is_swapped(&run)
            {
                self.node(&mut world).check_shared(&run)?;
            }
            if !matches!(request, CleanRequest::Orphans { .. }) {
                world.check_streams_state(&self.name, &run);
            }
            if keep == Keep::Nothing {
                world.check_companions_ready(&self.name, &run, self.cluster.clock().elapsed());
            }
            self.node(&mut world).forget_fence(&run);
            if let Some(kept) = world.drop_work(&self.name, &run, keep) {
                report.kept.extend(kept);
                report.removed.push(run);
            }
        }
        Ok(report)
    }
}

#[async_trait]
impl NodeKafka for FakeHost {
    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        let mut world = self.world();
        if self.companion().is_some() {
            world.violate(format!("the companion {} was taken for Kafka", self.name));
        }
        world.answer(&self.name, question, self.cluster.clock().elapsed())
    }

    async fn quorum_setup(&self, _properties: &str) -> Result<QuorumSetup, NodeError> {
        let mut world = self.world();
        let node = self.node(&mut world);
        let address = format!("{}:9093", self.name);
        Ok(QuorumSetup {
            node_id: Some(node.node_id),
            is_static: node.static_quorum,
            controller: node.role.is_controller().then_some(address),
        })
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        self.answer_topics(request).await
    }

    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        self.answer_serving(request).await
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        let mut world = self.world();
        let now = self.cluster.clock().elapsed();
        Ok(super::listeners::of(self.node(&mut world), now, handshake))
    }
}

#[async_trait]
impl NodeFiles for FakeHost {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        request.check()?;
        let mut world = self.world();
        let dir = self.node(&mut world).certs.entry(request.dir().to_owned()).or_default();
        dir.carry_out(request, (0, 0))
    }
}

#[async_trait]
impl Host for FakeHost {
    async fn swapped(&self, run: &RunId) -> Result<Vec<Dataset>, NodeError> {
        self.disk().await;
        let mut world = self.world();
        let node = self.node(&mut world);
        if node.work_unreadable {
            return Err(NodeError::new(NodeErrorKind::Io, "the work folder cannot be read"));
        }
        Ok((node.work.get(run))
            .map(|work| work.replaced.keys().copied().collect())
            .unwrap_or_default())
    }

    async fn rescue(&self, run: &RunId) -> Result<(), NodeError> {
        let mut world = self.world();
        let node = self.node(&mut world);
        if node.wiped().is_some() {
            node.keep_snapshot(run);
        }
        Ok(())
    }

    fn role(&self) -> Role {
        self.world().nodes[&self.name].role
    }

    fn companion(&self) -> Option<&Companion> {
        self.cluster.cluster().companion(&self.name)
    }

    fn container_name(&self) -> String {
        self.name.to_string()
    }

    async fn controllers(&self) -> Vec<String> {
        if !self.world().nodes[&self.name].is_only_broker() {
            return Vec::new();
        }
        self.voters().await
    }

    async fn voters(&self) -> Vec<String> {
        let world = self.world();
        let controllers = world.nodes.iter().filter(|(_, node)| node.role.is_controller());
        controllers.map(|(name, _)| name.to_string()).collect()
    }

    async fn may_be_cut_off_from(&self, _: &[String]) -> bool {
        self.cluster.clock().elapsed() < self.world().nodes[&self.name].cut_off_until
    }

    async fn reachable(&self, addresses: &[String]) -> Vec<String> {
        let world = self.world();
        let now = self.cluster.clock().elapsed();
        let is_cut_off = now < world.nodes[&self.name].cut_off_until;
        let listens = |address: &&String| {
            (!is_cut_off || **address == self.name.as_str())
                && world
                    .nodes
                    .iter()
                    .any(|(name, node)| name.as_str() == address.as_str() && node.listens(now))
        };
        addresses.iter().filter(listens).cloned().collect()
    }
}

fn stream_failed(error: StreamError) -> NodeError {
    match error {
        StreamError::Interrupted => NodeError::new(NodeErrorKind::Interrupted, "interrupted"),
        error => NodeError::new(NodeErrorKind::Io, kbo_core::run::report::chain(&error)),
    }
}
