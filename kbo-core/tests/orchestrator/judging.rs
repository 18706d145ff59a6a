//! Preflight on artificial facts: each finding with its severity.

mod completeness;
mod instant;
mod severities;

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::inventory::{Dataset, Role};
use kbo_core::manifest::NodeRecord;
use kbo_core::plan::Mode;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::node::{
    BrokerState, ContainerState, FactsRequest, KafkaSetup, LinkProbe, NodeData, NodeError, NodeErrorKind, NodeFacts,
    Owner, PartitionState, Presence,
};
use kbo_core::ports::store::Space;
use kbo_core::preflight::{Finding, Input, Purpose, Severity, judge};
use kbo_core::run::floor::FreeFloor;
use kbo_testing::{FakeCluster, Shape};

type AllFacts = BTreeMap<NodeName, Result<NodeFacts, NodeError>>;

const BOTH: [Dataset; 2] = [Dataset::Config, Dataset::Data];

struct Bench {
    cluster: FakeCluster,
    facts: AllFacts,
    quorum: Option<Result<(), String>>,
    partitions: Option<Vec<PartitionState>>,
    brokers: Option<Vec<BrokerState>>,
    voters: Option<Vec<(i32, bool)>>,
    retired: BTreeSet<i32>,
    allow_degraded: bool,
    unasked: BTreeMap<NodeName, NodeError>,
    store: Option<Space>,
    deduplicates: bool,
    ratios: BTreeMap<Dataset, f64>,
    adopted_id: Option<ClusterId>,
}

impl Bench {
    async fn new() -> Self {
        let cluster = FakeCluster::new(Shape::new(1, 0, 1));
        let mut facts = AllFacts::new();
        for node in cluster.cluster().start_order() {
            let request = FactsRequest {
                datasets: BOTH.to_vec(),
            };
            let found = cluster.node(node.name.as_str()).facts(&request).await;
            facts.insert(node.name.clone(), found);
        }
        Self {
            cluster,
            facts,
            quorum: Some(Ok(())),
            partitions: None,
            brokers: None,
            voters: None,
            retired: BTreeSet::new(),
            allow_degraded: false,
            unasked: BTreeMap::new(),
            store: Some(Space {
                free: 1 << 40,
                size: 1 << 40,
            }),
            deduplicates: false,
            ratios: BTreeMap::new(),
            adopted_id: None,
        }
    }

    fn broker(&mut self) -> &mut NodeFacts {
        let name: NodeName = "b1".parse().expect("a name");
        self.facts.get_mut(&name).expect("facts").as_mut().expect("facts")
    }

    fn setup(&mut self) -> &mut KafkaSetup {
        self.broker()
            .kafka
            .as_mut()
            .expect("a setup")
            .as_mut()
            .expect("a setup")
    }

    fn data(&mut self) -> &mut kbo_core::ports::node::DirFacts {
        self.broker()
            .dirs
            .iter_mut()
            .find(|dir| dir.dataset == Dataset::Data)
            .expect("a data dir")
    }

    /// Puts the data on a large disk and everything else on a small one, both almost empty.
    fn data_on_a_disk_of_its_own(&mut self) {
        for dir in &mut self.broker().dirs {
            let (device, free) = match dir.dataset {
                Dataset::Data => (8, 1 << 40),
                Dataset::Config | Dataset::StreamsState => (7, 1000),
            };
            (dir.device, dir.free, dir.size) = (device, free, free);
        }
    }

    fn judge(&self, purpose: &Purpose) -> Vec<Finding> {
        judge(&Input {
            asker: &Owner::default(),
            known: &[],
            cluster: self.cluster.cluster(),
            cluster_id: None,
            purpose,
            facts: &self.facts,
            now: self.cluster.clock().now(),
            quorum: self.quorum.as_ref(),
            partitions: self.partitions.as_deref(),
            brokers: self.brokers.as_deref(),
            voters: self.voters.as_deref(),
            retired: &self.retired,
            allow_degraded: self.allow_degraded,
            unasked: &self.unasked,
            store: self.store,
            deduplicates: self.deduplicates,
            ratios: &self.ratios,
            adopted_id: self.adopted_id.as_ref(),
            warn_free_percent: 20,
            node_free_floor: FreeFloor::Usual,
        })
    }
}

fn both(ratio: f64) -> BTreeMap<Dataset, f64> {
    BOTH.into_iter().map(|dataset| (dataset, ratio)).collect()
}

fn cold() -> Purpose {
    Purpose::Backup {
        datasets: BOTH.to_vec(),
        mode: Some(Mode::Cold),
    }
}

fn hot() -> Purpose {
    Purpose::Backup {
        datasets: vec![Dataset::Config],
        mode: None,
    }
}

fn restore(datasets: &[Dataset]) -> Purpose {
    restore_needing(datasets, BTreeMap::new())
}

/// A restore of `bytes` bytes to one directory of the broker.
fn restore_of(dataset: Dataset, bytes: u64) -> Purpose {
    let broker = "b1".parse().expect("a name");
    restore_needing(&BOTH, BTreeMap::from([((broker, dataset), vec![Some(bytes)])]))
}

fn restore_needing(datasets: &[Dataset], need: BTreeMap<(NodeName, Dataset), Vec<Option<u64>>>) -> Purpose {
    Purpose::Restore {
        datasets: datasets.to_vec(),
        need,
        cluster_id: None,
        other_cluster: false,
        nodes: vec![],
        starts: true,
    }
}

/// A restore of data that the broker wrote with this version of Kafka.
fn restore_from(version: &str) -> Purpose {
    let record = NodeRecord {
        name: "b1".parse().expect("a name"),
        role: Role::Broker,
        node_id: None,
        container: None,
        kafka_version: Some(version.to_owned()),
        clean_stop: None,
        degraded: false,
        left_out: vec![],
    };
    match restore(&BOTH) {
        Purpose::Restore {
            datasets,
            need,
            cluster_id,
            other_cluster,
            ..
        } => Purpose::Restore {
            datasets,
            need,
            cluster_id,
            other_cluster,
            nodes: vec![record],
            starts: true,
        },
        other => other,
    }
}

type Change = fn(&mut Bench);

fn partition(leader: i32, replicas: &[i32], isr: &[i32]) -> PartitionState {
    PartitionState {
        topic: "orders".into(),
        partition: 0,
        leader,
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        offline: vec![],
    }
}

fn broker(id: i32, fenced: bool) -> BrokerState {
    BrokerState {
        id,
        address: format!("10.0.0.{id}:9092"),
        fenced,
    }
}

fn shut_out(bench: &mut Bench) {
    let name: NodeName = "b1".parse().expect("a name");
    let error = NodeError::new(NodeErrorKind::Refused, "the user or its password is wrong");
    bench.unasked.insert(name, error);
}

/// If one broker does not answer, it may be down, which is a warning. If none answers, kbo cannot reach them.
#[tokio::test]
async fn silent_brokers_refuse_a_cold_backup_where_there_are_no_others() {
    let mut bench = Bench::new().await;
    let error = NodeError::new(NodeErrorKind::Unreachable, "10.0.0.7:9092: connection refused");
    bench.unasked.insert("b1".parse().expect("a name"), error);
    bench.partitions = Some(vec![]);
    let worst = |bench: &Bench, purpose: &Purpose| bench.judge(purpose).first().map(|finding| finding.severity);
    assert_eq!(worst(&bench, &cold()), Some(Severity::Warning));
    bench.partitions = None;
    assert_eq!(worst(&bench, &cold()), Some(Severity::Refusal));
    assert_eq!(worst(&bench, &Purpose::Look), Some(Severity::Warning));
}

/// A restore cannot repair this, whatever the operator confirms: the real second node would be missing.
#[tokio::test]
async fn two_nodes_that_reach_one_container_are_refused_also_for_a_restore_of_another_clusters_backup() {
    let mut bench = Bench::new().await;
    let facts = bench.broker().clone();
    let controller = bench.facts.iter_mut().find(|(name, _)| name.as_str() != "b1");
    *controller.expect("a controller").1 = Ok(facts);
    let purpose = match restore(&BOTH) {
        Purpose::Restore {
            datasets, need, nodes, ..
        } => Purpose::Restore {
            datasets,
            need,
            nodes,
            cluster_id: None,
            other_cluster: true,
            starts: true,
        },
        other => other,
    };
    let found = bench.judge(&purpose);
    assert!(
        found.iter().any(
            |finding| finding.severity == Severity::Refusal && finding.message.contains("is the same container as")
        ),
        "{found:?}"
    );
}

#[tokio::test]
async fn everything_is_found_at_once() {
    let mut bench = Bench::new().await;
    bench.data().presence = Presence::Empty;
    bench.data().unknown_dirs = vec!["a".into(), "b".into()];
    bench.quorum = Some(Err("no leader".into()));
    let refusals = bench
        .judge(&cold())
        .into_iter()
        .filter(|finding| finding.severity == Severity::Refusal);
    assert_eq!(refusals.count(), 4);
}
