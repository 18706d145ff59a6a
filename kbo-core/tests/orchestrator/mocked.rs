//! Requests that nodes and stores must never get. The mocks panic on unexpected calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::backups::retention::{Policies, Policy};
use kbo_core::ids::NodeName;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{BackupRequest, Orchestrator, RotationRequest};
use kbo_core::plan::Prior;
use kbo_core::ports::node::{ClaimReport, CleanReport, ContainerNow, ContainerState, Held, KafkaAnswer, NodeTransport};
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::run::machine::Operation;
use kbo_core::run::report::Outcome;
use kbo_testing::{MockBackupStore, MockBackupWriter, MockNodeTransport, Shape};

use crate::scene::{Alone, BACKUP, Scene};

/// Nodes that may only be inspected. They report their initial state.
fn only_looked_at(found: &Prior) -> BTreeMap<NodeName, Arc<dyn NodeTransport>> {
    let node = |(name, state): (&NodeName, &ContainerState)| -> (NodeName, Arc<dyn NodeTransport>) {
        let (mut node, state) = (MockNodeTransport::new(), *state);
        node.expect_look().returning(move || Ok(now(state)));
        (name.clone(), Arc::new(node))
    };
    found.iter().map(node).collect()
}

fn now(state: ContainerState) -> ContainerNow {
    ContainerNow {
        state,
        incarnation: None,
    }
}

fn full() -> StoreError {
    StoreError::NoSpace {
        path: "/backup/cold".to_owned(),
    }
}

/// Plans a backup on the fake cluster, and executes it with `store` and nodes that may only be inspected.
async fn backed_up(store: MockBackupStore, change: impl FnOnce(&Scene, &mut Orchestrator)) -> Outcome {
    let scene = Scene::new(Shape::THREE_AND_THREE, BACKUP).await;
    let planning = scene.orchestrator(None);
    let kind = BackupKind::Cluster;
    let prepared = planning.prepare_backup(BackupRequest { kind }).await;
    let mut orchestrator = Orchestrator {
        nodes: only_looked_at(&scene.found),
        store: Arc::new(store),
        ..planning
    };
    change(&scene, &mut orchestrator);
    orchestrator.execute_alone(prepared).await.outcome
}

#[tokio::test]
async fn nothing_is_stopped_where_the_store_refuses_the_backup() {
    let mut store = MockBackupStore::new();
    store.expect_begin().times(1).returning(|_, _| Err(full()));
    assert_eq!(backed_up(store, |_, _| ()).await, Outcome::Failed);
}

#[tokio::test]
async fn nothing_is_stopped_where_no_journal_can_be_begun_and_the_backup_is_given_up() {
    let mut store = MockBackupStore::new();
    store.expect_begin().times(1).returning(|_, _| {
        let mut writer = MockBackupWriter::new();
        writer.expect_abandon().times(1).returning(|| Ok(()));
        Ok(Box::new(writer))
    });
    let outcome = backed_up(store, |scene, orchestrator| {
        use kbo_core::ports::node::NodeErrorKind::Io;
        use kbo_testing::{Effect, Faults, Moment};
        let faults = Faults::none(scene.cluster.clock()).and(0, Moment::Before, Effect::Fail(Io));
        orchestrator.control = Arc::new(scene.store.with_faults(&faults));
    });
    assert_eq!(outcome.await, Outcome::Failed);
}

#[tokio::test]
async fn a_restart_of_everything_starts_no_node_that_it_did_not_stop() {
    let scene = Scene::with(Shape::new(1, 0, 2), BACKUP, |cluster| {
        cluster.with("b2", |node| node.container = ContainerState::Stopped);
    })
    .await;
    let mut orchestrator = scene.orchestrator(None);
    let prepared = orchestrator.prepare_power(Operation::Restart, &[], false).await;
    let mut b2 = MockNodeTransport::new();
    b2.expect_look().returning(|| Ok(now(ContainerState::Stopped)));
    b2.expect_claim().returning(|_| Ok(ClaimReport::default()));
    b2.expect_holds().returning(|_| Ok(Held::default()));
    b2.expect_end_lease().returning(|_| Ok(()));
    b2.expect_release().returning(|| Ok(()));
    b2.expect_kafka()
        .returning(|_| Ok(KafkaAnswer::NotYet("it is down".into())));
    b2.expect_clean().returning(|_| {
        Ok(CleanReport {
            removed: vec![],
            kept: vec![],
        })
    });
    b2.expect_stop().never();
    b2.expect_start().never();
    orchestrator
        .nodes
        .insert("b2".parse().expect("a plain name"), Arc::new(b2));
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
}

#[tokio::test]
async fn the_last_good_backup_is_never_asked_to_go() {
    let scene = Scene::new(Shape::SINGLE, BACKUP).await;
    let mut orchestrator = scene.orchestrator(None);
    assert_eq!(scene.run(&orchestrator).await.outcome, Outcome::Done);
    scene.cluster.clock().advance(Duration::from_secs(400 * 86_400));
    let listed = scene.store.list().await.expect("a listing");
    let mut store = MockBackupStore::new();
    store.expect_list().returning(move || Ok(listed.clone()));
    store.expect_remove().never();
    orchestrator.store = Arc::new(store);
    let policy = Policy {
        days: 1,
        ..Policy::default()
    };
    let policies = Policies {
        cluster: policy,
        config: policy,
        data: policy,
        by_mode: None,
    };
    let rotated = orchestrator.rotate(&policies, &RotationRequest::default()).await;
    assert_eq!(rotated.expect("a rotation").removed, []);
}
