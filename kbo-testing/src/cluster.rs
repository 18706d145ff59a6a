//! An in-memory cluster with realistic behaviour: containers, files, a quorum and ISRs. It also records everything that
//! kbo must never do.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use kbo_core::ids::{ClusterId, NodeName, RunId};
use kbo_core::inventory::{Cluster, Dataset, Member, Role};
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{Orchestrator, Settings};
use kbo_core::plan::{Mode, Prior};
use kbo_core::ports::deadlines::DeadlineNode;
use kbo_core::ports::node::{BrokerState, ContainerState, LinkProbe, NodeTransport, Owner};
use kbo_core::run::cancel::Cancel;
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;

use super::clock::FakeClock;
use super::faults::Faults;
use super::faulty::FaultyNode;
use super::monitor::Recorder;
use super::node::FakeNode;
use super::shape::Shape;
use super::state::{Files, Image, NodeState};
use super::store::MemoryStore;

/// Cluster id of all fake clusters.
const CLUSTER_ID: &str = "AkU3OEVBNTcwNTJENDM2Qk";

/// The state behind all nodes.
#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) nodes: BTreeMap<NodeName, NodeState>,
    /// Topic, partition, replicas.
    pub(super) partitions: Vec<(String, i32, Vec<i32>)>,
    /// Registered brokers and voters that do not belong to the nodes.
    pub(super) strangers: Vec<BrokerState>,
    pub(super) strange_voters: Vec<(i32, i64)>,
    pub(super) serving: super::Serving,
    /// `None` unless single topics are restored.
    pub(super) topics: Option<super::topics::Topics>,
    /// The topics that get records without a producer id, each with the companion that writes them, if it is one.
    pub(super) anonymous_producers: Vec<(String, Option<NodeName>)>,
    pub(super) violations: Vec<String>,
    /// Actions on the nodes, with their times.
    pub(super) deeds: Vec<(Duration, String)>,
    pub(super) stops_and_starts: Vec<String>,
    /// When the first of the stops under way comes to its end.
    pub(super) settles_at: Duration,
    /// Until then no controller leads.
    pub(super) elects_until: Duration,
    /// Until then the leader has not heard from the voters.
    pub(super) gathers_until: Duration,
    /// When kbo was last suspended. It acts on what it has seen before.
    pub(super) suspended: std::ops::Range<Duration>,
    pub(super) may_start: bool,
    /// Whether kbo must neither stop nor start a container.
    pub(super) stays_up: bool,
    /// Whether that holds for the companions without data.
    pub(super) is_backing_up: bool,
    /// The last run that has formatted log dirs.
    pub(super) format: Option<RunId>,
    pub(super) piecemeal: bool,
    /// How many nodes kbo should stop and start at once. `is_calm` tells whether nothing prevents it from doing so.
    pub(super) parallel: usize,
    pub(super) is_calm: bool,
    /// Mode of the backups.
    mode: Mode,
}

/// An in-memory cluster. Clones share it.
#[derive(Debug, Clone)]
pub struct FakeCluster {
    pub(super) world: Arc<Mutex<World>>,
    clock: FakeClock,
    cluster: Cluster,
}

impl FakeCluster {
    /// Creates a cluster that has been running for an hour. Every node has its own files, and every partition is in
    /// sync.
    ///
    /// # Panics
    /// Panics if the shape is not a valid cluster.
    pub fn new(shape: Shape) -> Self {
        Self::on(shape, FakeClock::default())
    }

    /// Creates a cluster for `Kbo`, which goes by the system's clock. A start then takes some seconds.
    pub fn in_real_time(shape: Shape) -> Self {
        Self::on(shape, FakeClock::in_real_time())
    }

    /// A kbo.toml with the nodes of this cluster, and a store in this folder.
    pub fn kbo_toml(&self, store: &Path) -> String {
        let mut text = format!(
            "cluster.name = 'fake'\nstorage.cold = {}\n",
            json!(store.to_string_lossy())
        );
        for node in self.cluster.start_order() {
            let (name, role, config, data) = (&node.name, json!(node.role), json!(node.config), json!(node.data));
            text += &format!("[[node]]\nname = '{name}'\nrole = {role}\nhost = '{name}.invalid'\n");
            text += &format!("config = {config}\ndata = {data}\n");
        }
        text
    }

    fn on(shape: Shape, clock: FakeClock) -> Self {
        let cluster = shape.cluster();
        let nodes = cluster.members().zip(1..);
        let nodes = nodes.map(|(node, id)| (node.name().clone(), running(node, id, shape)));
        let nodes: BTreeMap<NodeName, NodeState> = nodes.collect();
        let brokers: Vec<i32> = nodes
            .values()
            .filter(|node| node.is_broker())
            .map(|node| node.node_id)
            .collect();
        let partitions = (0..3).map(|n| ("orders".to_owned(), n, brokers.clone())).collect();
        clock.advance(Duration::from_secs(3600));
        let world = World {
            nodes,
            partitions,
            strangers: vec![],
            strange_voters: vec![],
            serving: super::Serving::default(),
            topics: None,
            anonymous_producers: vec![],
            violations: vec![],
            deeds: vec![],
            stops_and_starts: vec![],
            settles_at: Duration::MAX,
            elects_until: Duration::ZERO,
            gathers_until: Duration::ZERO,
            suspended: Duration::ZERO..Duration::ZERO,
            may_start: false,
            stays_up: false,
            is_backing_up: false,
            format: None,
            piecemeal: false,
            parallel: shape.parallel,
            is_calm: false,
            mode: Mode::Cold,
        };
        Self {
            world: Arc::new(Mutex::new(world)),
            clock,
            cluster,
        }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        let now = self.clock.elapsed();
        let mut world = self.world.lock();
        if world.settles_at <= now {
            world.nodes.values_mut().for_each(|node| node.settle(now));
            let next = world.nodes.values().filter_map(|node| Some(node.stopping?.until)).min();
            world.settles_at = next.unwrap_or(Duration::MAX);
        }
        world.replicate(now);
        world
    }

    /// Creates a cluster on a clock that only its driver moves.
    pub fn driven(shape: Shape) -> Self {
        Self::on(shape, FakeClock::driven())
    }

    /// An independent copy, on a clock of its own that is not driven.
    #[must_use]
    pub fn fork(&self) -> Self {
        let clock = FakeClock::default();
        clock.advance(self.clock.elapsed());
        Self {
            world: Arc::new(Mutex::new(self.world().clone())),
            clock,
            cluster: self.cluster.clone(),
        }
    }

    /// The cluster's clock.
    pub fn clock(&self) -> &FakeClock {
        &self.clock
    }

    /// The inventory.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The same for every fake cluster: [`Self::cluster_id`].
    pub fn id(&self) -> ClusterId {
        Self::cluster_id()
    }

    /// The id of all fake clusters.
    ///
    /// # Panics
    /// Never panics, because the id is valid.
    pub fn cluster_id() -> ClusterId {
        CLUSTER_ID.parse().expect("a cluster id")
    }

    /// Reads or changes the state of a node.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn with<T>(&self, name: &str, turn: impl FnOnce(&mut NodeState) -> T) -> T {
        let mut world = self.world();
        let node = world.nodes.iter_mut().find(|(node, _)| node.as_str() == name);
        turn(node.expect("a node of the cluster").1)
    }

    /// Changes the state of all nodes.
    pub fn with_all(&self, turn: impl FnMut(&mut NodeState)) {
        self.world().nodes.values_mut().for_each(turn);
    }

    /// Leaves the controllers without a leader for this time.
    pub fn elects_for(&self, time: Duration) {
        self.world().elects_until = self.clock().elapsed() + time;
    }

    /// Lets the leader be one that has just won, and hears from the voters after this time.
    pub fn gathers_for(&self, time: Duration) {
        self.world().gathers_until = self.clock().elapsed() + time;
    }

    /// Registers a broker that is not one of the nodes. With `holds`, it is a replica of every partition.
    pub fn stranger(&self, id: i32, fenced: bool, holds: bool) {
        let mut world = self.world();
        world.strangers.push(BrokerState {
            id,
            address: format!("10.0.0.{id}:9092"),
            fenced,
        });
        if holds {
            world
                .partitions
                .iter_mut()
                .for_each(|(_, _, replicas)| replicas.push(id));
        }
    }

    /// Adds a voter that is not one of the nodes. `end` is its log end offset.
    pub fn strange_voter(&self, id: i32, end: i64) {
        self.world().strange_voters.push((id, end));
    }

    /// Allows containers to be started that kbo did not stop, because a person has requested it.
    pub fn may_start(&self) {
        self.is_to_start(true);
    }

    /// Sets whether this is allowed.
    pub fn is_to_start(&self, is_so: bool) {
        self.world().may_start = is_so;
    }

    /// Allows single controllers to be stopped while brokers are running, provided that a quorum remains. A person has
    /// selected them.
    pub fn piecemeal(&self) {
        self.is_piecemeal(true);
    }

    /// Sets whether this is allowed.
    pub fn is_piecemeal(&self, is_so: bool) {
        self.world().piecemeal = is_so;
    }

    /// Lets a client write to a topic without a producer id. A companion does so only while it is up.
    pub fn writes_anonymously(&self, topic: &str, companion: Option<&NodeName>) {
        let producer = (topic.to_owned(), companion.cloned());
        self.world().anonymous_producers.push(producer);
    }

    /// Sets the mode of the next backups.
    pub fn backs_up(&self, mode: Mode) {
        self.world().mode = mode;
    }

    /// Sets the kind of backup that kbo makes now. An instant one, or one of configuration, must neither stop nor start a
    /// container.
    pub(super) fn is_making(&self, kind: Option<BackupKind>) {
        let mut world = self.world();
        world.is_backing_up = kind.is_some();
        world.stays_up = match kind {
            Some(BackupKind::Config) => true,
            Some(_) => world.mode == Mode::Instant,
            None => false,
        };
    }

    /// Sets whether nothing obstructs kbo.
    pub(super) fn is_calm(&self, is_so: bool) {
        self.world().is_calm = is_so;
    }

    /// The transport to a node.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn node(&self, name: &str) -> Arc<FakeNode> {
        let name: NodeName = name.parse().expect("a plain name");
        assert!(self.world().nodes.contains_key(&name), "{name} is a node");
        Arc::new(FakeNode::new(name, self.clone()))
    }

    /// The transports to all nodes. With `faults`, each one is wrapped in a [`FaultyNode`].
    pub fn nodes(&self, faults: Option<&Faults>) -> BTreeMap<NodeName, Arc<dyn NodeTransport>> {
        let transport = |name: &NodeName| -> Arc<dyn NodeTransport> {
            let node = self.node(name.as_str());
            match faults {
                Some(faults) => Arc::new(FaultyNode::new(node, faults.clone())),
                None => node,
            }
        };
        let transport = |name: &NodeName| -> Arc<dyn NodeTransport> {
            Arc::new(DeadlineNode::new(
                transport(name),
                Arc::new(self.clock.clone()),
                Settings::default().node_timeout,
            ))
        };
        let names: Vec<NodeName> = self.world().nodes.keys().cloned().collect();
        names.into_iter().map(|name| (name.clone(), transport(&name))).collect()
    }

    /// Creates an orchestrator for this cluster and a store.
    ///
    /// # Panics
    /// Never panics, because the cluster's name is valid.
    pub fn orchestrator(&self, store: &MemoryStore, faults: Option<&Faults>) -> Orchestrator {
        let (parallel, mode) = {
            let world = self.world();
            (world.parallel, world.mode)
        };
        let mut settings = Settings::default();
        settings.mode = Some(mode);
        settings.overlap.nodes = parallel;
        Orchestrator {
            name: "fake".parse().expect("a plain name"),
            cluster_id: Some(self.id()),
            cluster: self.cluster.clone(),
            nodes: self.nodes(faults),
            control: Arc::new(store.clone()),
            store: Arc::new(store.clone()),
            clock: Arc::new(self.clock.clone()),
            monitor: Arc::new(Recorder::default()),
            cancel: Cancel::default(),
            settings,
            kbo_version: "0.0.0-test".to_owned(),
            owner: Owner {
                host: "centre".to_owned(),
                user: "kbo".to_owned(),
                pid: 1,
                ..Owner::default()
            },
        }
    }

    /// The time at which a node's container entered its current state, by the cluster's clock.
    pub fn since(&self, name: &NodeName) -> Duration {
        self.world().nodes[name].since
    }

    /// The stops and starts so far, in order: `stop b1`, `start b1`.
    pub fn stops_and_starts(&self) -> Vec<String> {
        self.world().stops_and_starts.clone()
    }

    /// The state of every container.
    pub fn states(&self) -> Prior {
        self.world()
            .nodes
            .iter()
            .map(|(name, node)| (name.clone(), node.container))
            .collect()
    }

    /// The files of every node, by dataset and directory.
    pub fn content(&self) -> BTreeMap<(NodeName, Dataset), Vec<Files>> {
        let world = self.world();
        let of = |(name, node): (&NodeName, &NodeState)| {
            [Dataset::Config, Dataset::Data].map(|dataset| ((name.clone(), dataset), node.files(dataset)))
        };
        world.nodes.iter().flat_map(of).collect()
    }

    /// Simulates producers, which change the data of every node.
    pub fn write_records(&self, what: &str) {
        self.with_all(|node| {
            for image in node.live.values_mut().flatten().flatten() {
                image
                    .files
                    .insert("orders-0/00000000000000000000.log".to_owned(), what.as_bytes().to_vec());
                image
                    .files
                    .insert(format!("{what}-0/00000000000000000000.log"), b"new".to_vec());
            }
        });
    }

    /// All violations so far: actions that kbo must never take.
    pub fn violations(&self) -> Vec<String> {
        self.world().violations.clone()
    }

    /// Declares the current state as the one that kbo finds. Containers that are down count as stopped by somebody
    /// else.
    pub fn as_found(&self) {
        self.with_all(|node| (node.stopped_by_kbo, node.fell, node.ran_on_restored) = Default::default());
        self.with_all(|node| (node.is_stale, node.started_alone) = (false, false));
    }

    /// Discards the violations so far, because the test expects them.
    pub fn forgive(&self) {
        self.world().violations.clear();
    }

    /// Work folders and leases that are left on nodes.
    pub fn leftovers(&self) -> Vec<String> {
        let world = self.world();
        let mut left = vec![];
        for (name, node) in &world.nodes {
            left.extend(node.work.keys().map(|run| format!("{name}: work folder of {run}")));
            // A lease without anything to undo does not count.
            let grave = node.lease.iter().filter(|held| held.start);
            left.extend(grave.map(|held| format!("{name}: lease of {}", held.run)));
            if node.is_frozen(self.clock.elapsed()) {
                left.push(format!("{name}: its container is frozen"));
            }
        }
        left
    }
}

fn paths(node: Member<'_>) -> BTreeMap<Dataset, Vec<String>> {
    let dirs = [Dataset::Config, Dataset::Data].map(|set| (set, node.dirs(set)));
    dirs.into_iter().filter(|(_, dirs)| !dirs.is_empty()).collect()
}

/// A node that has been running for an hour.
fn running(node: Member<'_>, id: i32, shape: Shape) -> NodeState {
    NodeState {
        role: node.role().unwrap_or(Role::Broker),
        companion: node.role().is_none().then_some(id),
        is_service: node.runner() == kbo_core::inventory::Runner::Service,
        is_pod: node.runner() == kbo_core::inventory::Runner::Pod,
        is_kept_in_memory: false,
        has_rebooted: false,
        cut_off_until: Duration::ZERO,
        streams: None,
        sharers: vec![],
        guests: vec![],
        exit_code: None,
        no_health_check: false,
        is_stale: false,
        swapped_back: None,
        started_alone: false,
        node_id: id,
        strange_disk: None,
        unclean_elections: false,
        topics: vec![],
        topic_ids: vec![],
        elsewhere_from_start: None,
        hazards: vec![],
        start_risk: None,
        has_lost_leases: false,
        wipes: false,
        wiped_at: None,
        frozen_by: None,
        rack: (shape.racks > 0).then(|| format!("rack{}", usize::try_from(id).unwrap_or(0) % shape.racks)),
        cluster_id: CLUSTER_ID.parse().expect("a cluster id"),
        container: ContainerState::Running,
        live: live_images(node, id),
        paths: paths(node),
        stop_takes: Duration::from_secs(if node.role().is_some_and(Role::is_broker) { 8 } else { 1 }),
        boots_in: Duration::from_secs(2),
        tells_progress: false,
        in_sync_after: Some(Duration::from_secs(3)),
        exits: false,
        exits_on_restored: false,
        cuts_shared: false,
        reused: BTreeMap::new(),
        unreachable: false,
        free: 1 << 40,
        size: 1 << 40,
        link: LinkProbe::Works,
        forgotten_dirs: vec![],
        unknown_dirs: vec![],
        unsupported: vec![],
        mount_point: false,
        between: None,
        unmounted: false,
        skew: SignedDuration::ZERO,
        locked: false,
        damage: vec![],
        work: BTreeMap::new(),
        kept: vec![],
        kept_unknown: false,
        previous: BTreeMap::new(),
        certs: BTreeMap::new(),
        chain: Vec::new(),
        defined: None,
        aside: None,
        logged_voters: vec![],
        static_quorum: true,
        removed: 0,
        restart_policy: "no",
        starts: 1,
        ends: 0,
        started_at: Duration::ZERO,
        ended_at: Duration::ZERO,
        made: 0,
        stopped_by_hand: false,
        started_by_another: false,
        stopped_without_controllers: false,
        since: Duration::ZERO,
        listened_until: Duration::ZERO,
        stopping: None,
        engine_absent: Duration::ZERO,
        disk_full: Duration::ZERO,
        disk_hangs: Duration::ZERO,
        freezes_late: Duration::ZERO,
        changes_too_much: false,
        cannot_freeze: false,
        work_unreadable: false,
        no_freezer: false,
        metadata_unreadable: false,
        fencing: None,
        frozen_at: None,
        stopped_by_kbo: false,
        is_new: false,
        fell: false,
        ran_on_restored: false,
        lease: None,
        alone: None,
    }
}

fn live_images(node: Member<'_>, id: i32) -> BTreeMap<Dataset, Vec<Option<Image>>> {
    let dirs = paths(node).into_iter();
    dirs.map(|(set, paths)| (set, images(node.name(), set, paths.len(), id)))
        .collect()
}

fn images(name: &NodeName, dataset: Dataset, dirs: usize, id: i32) -> Vec<Option<Image>> {
    let image = |dir: usize| {
        let mut files = Files::new();
        match dataset {
            Dataset::Config | Dataset::StreamsState => {
                files.insert("server.properties".to_owned(), format!("node.id={id}\n").into_bytes());
            }
            Dataset::Data => {
                files.insert(
                    "meta.properties".to_owned(),
                    format!("node.id={id}\ndir={dir}\n").into_bytes(),
                );
                for segment in ["00000000000000000000", "00000000000000000040"] {
                    let text = format!("{name} {dir} {segment} ").repeat(20);
                    files.insert(format!("orders-0/{segment}.log"), text.into_bytes());
                }
            }
        }
        Some(Image { files, clean: false })
    };
    (0..dirs).map(image).collect()
}
