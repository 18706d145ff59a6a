//! The fake, and the fake behind decorators, pass the suites of their ports.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{ClaimReport, ContainerState, NodeLease, NodeTransport};
use kbo_testing::conformance::{self, Harness, Leasing, Ports};
use kbo_testing::{FakeCluster, Faults, Files, Image, MockNodeTransport, Shape};

struct Fake {
    cluster: Mutex<FakeCluster>,
    name: &'static str,
    decorated: bool,
    /// What stands in for its lease.
    lease: Option<Arc<dyn NodeLease>>,
}

impl Fake {
    fn new(decorated: bool) -> Self {
        Self {
            cluster: Mutex::new(FakeCluster::new(Shape::SINGLE)),
            name: "x1",
            decorated,
            lease: None,
        }
    }

    fn cluster(&self) -> FakeCluster {
        self.cluster.lock().expect("no panic elsewhere").clone()
    }
}

#[async_trait]
impl Harness for Fake {
    async fn node(&self) -> Ports {
        *self.cluster.lock().expect("no panic elsewhere") = FakeCluster::new(Shape::SINGLE.with_companions(&[1]));
        self.again().await
    }

    async fn put(&self, dataset: Dataset, files: &Files) {
        let image = Image {
            files: files.clone(),
            clean: false,
        };
        self.cluster()
            .with(self.name, |node| node.live.insert(dataset, vec![Some(image)]));
    }

    async fn live(&self, dataset: Dataset) -> Files {
        self.cluster().with(self.name, |node| node.files(dataset).remove(0))
    }

    async fn container(&self) -> ContainerState {
        self.cluster().with(self.name, |node| node.container)
    }

    fn certs(&self) -> String {
        "/srv/kafka/certs".to_owned()
    }

    async fn placed(&self) -> Files {
        self.cluster().with(self.name, |node| {
            let dir = node.certs.get("/srv/kafka/certs").cloned().unwrap_or_default();
            dir.live.into_iter().map(|(name, file)| (name, file.bytes)).collect()
        })
    }

    async fn leftovers(&self) -> Vec<String> {
        self.cluster().leftovers()
    }
}

#[async_trait]
impl Leasing for Fake {
    async fn again(&self) -> Ports {
        let cluster = self.cluster();
        let node: Arc<dyn NodeTransport> = match self.decorated {
            true => cluster
                .nodes(Some(&Faults::none(cluster.clock())))
                .remove(&self.name.parse::<NodeName>().expect("a plain name"))
                .expect("a node"),
            false => cluster.node(self.name),
        };
        let ports = Ports::of(node);
        Ports {
            lease: self.lease.clone().or(ports.lease),
            ..ports
        }
    }

    async fn abandoned(&self) {
        self.cluster().crash_of_centre();
    }
}

#[tokio::test]
async fn the_fake_companion_conforms() {
    conformance::companion(&Fake {
        name: "db1",
        ..Fake::new(true)
    })
    .await;
}

#[tokio::test]
async fn the_fake_node_conforms() {
    let fake = Fake::new(false);
    conformance::transport(&fake).await;
    conformance::fence(&fake).await;
}

/// Behind deadlines and faults, as orchestrators have it in tests.
#[tokio::test]
async fn a_decorated_node_conforms() {
    let fake = Fake::new(true);
    conformance::transport(&fake).await;
    conformance::fence(&fake).await;
}

/// Whoever says yes to everything and would put nothing back.
#[tokio::test]
#[should_panic(expected = "the run has its lease")]
async fn a_node_that_takes_no_lease_does_not_conform() {
    let mut none = MockNodeTransport::new();
    none.expect_claim().returning(|_| Ok(ClaimReport::default()));
    none.expect_release().returning(|| Ok(()));
    let mut fake = Fake::new(false);
    fake.lease = Some(Arc::new(none));
    conformance::lease(&fake).await;
}
