//! The tests of docs/fake-cluster.md, and what else a program may do with its own transports.

use kbo::orchestrator::{BackupRequest, Phase};
use kbo::transport::NodeErrorKind;
use kbo::{BackupKind, Outcome};
use kbo_testing::{Effect, FakeCluster, Faults, MemoryStore, Shape, Uncontested};

const BACKUP: BackupRequest = BackupRequest {
    kind: BackupKind::Cluster,
};

#[tokio::test]
async fn brokers_stop_first_and_start_last() {
    let fake = FakeCluster::new(Shape::new(1, 0, 2));
    let orchestrator = fake.orchestrator(&MemoryStore::default(), None);

    let prepared = orchestrator.prepare_backup(BACKUP).await;
    let report = orchestrator.execute(prepared, &Uncontested).await;

    assert_eq!(report.outcome, Outcome::Done);
    assert_eq!(
        fake.stops_and_starts(),
        ["stop b2", "stop b1", "stop c1", "start c1", "start b1", "start b2"]
    );
}

#[tokio::test]
async fn a_node_that_fails_does_not_leave_the_cluster_down() {
    let fake = FakeCluster::new(Shape::new(1, 0, 2));
    let faults = Faults::none(fake.clock()).at("b1", "stop", Effect::Fail(NodeErrorKind::Engine));
    let orchestrator = fake.orchestrator(&MemoryStore::default(), Some(&faults));

    let prepared = orchestrator.prepare_backup(BACKUP).await;
    let report = orchestrator.execute(prepared, &Uncontested).await;

    assert_eq!(report.outcome, Outcome::Failed);
    assert!(report.phases.iter().any(|time| time.phase == Phase::Undoing));
    assert_eq!(fake.stops_and_starts(), ["stop b2", "start b2"]);
    assert!(fake.states().values().all(|container| container.is_up()));
}

#[tokio::test(flavor = "multi_thread")]
async fn kbo_takes_the_transports_of_a_program() -> Result<(), Box<dyn std::error::Error>> {
    let (fake, store) = (FakeCluster::in_real_time(Shape::SINGLE), tempfile::tempdir()?);
    let config = kbo::config::parse(&fake.kbo_toml(store.path()))?;
    let cluster = kbo::Kbo::new(config)
        .transport(fake.node("x1"))
        .program(PROGRAM)
        .open()
        .await?;

    let session = cluster.lock("maintenance").await?;
    let plan = session.plan_power(kbo::Power::restart()).await?;
    assert_eq!(session.run(plan).await.outcome, Outcome::Done);

    assert_eq!(fake.stops_and_starts(), ["stop x1", "start x1"]);
    Ok(())
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_kbo");

#[test]
fn the_page_shows_these_tests() {
    let bare = |code: &str| String::from_iter(code.split_whitespace()).replace(".program(PROGRAM)", "");
    let blocks = include_str!("../../../docs/fake-cluster.md").split("```rust\n").skip(1);
    let shown = String::from_iter(blocks.map(|block| block.split("```").next().unwrap()));
    assert_eq!(shown.matches("#[tokio::test").count(), 3);
    assert!(bare(include_str!("fake_cluster.rs")).contains(&bare(&shown)));
}

#[tokio::test(flavor = "multi_thread")]
async fn fake_nodes_are_backed_up_into_a_real_store() {
    let (fake, store) = (
        FakeCluster::in_real_time(Shape::new(1, 0, 1)),
        tempfile::tempdir().unwrap(),
    );
    let config = kbo::config::parse(&fake.kbo_toml(store.path())).unwrap();
    let kbo = kbo::Kbo::new(config)
        .program(PROGRAM)
        .configure(|config| config.settings.mode = Some(kbo::types::Mode::Cold));
    let cluster = kbo
        .transport(fake.node("c1"))
        .transport(fake.node("b1"))
        .open()
        .await
        .unwrap();

    let session = cluster.lock("backup").await.unwrap();
    let plan = session.plan_backup(BackupKind::Cluster).await.unwrap();
    let report = session.run(plan).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert_eq!(fake.stops_and_starts(), ["stop b1", "stop c1", "start c1", "start b1"]);
    assert_eq!(cluster.backups().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_transport_for_no_node_is_refused() {
    let text = FakeCluster::new(Shape::SINGLE).kbo_toml("/nowhere".as_ref());
    let mut mock = kbo_testing::MockNodeTransport::new();
    mock.expect_name()
        .return_const("x2".parse::<kbo::types::NodeName>().unwrap());
    let kbo = kbo::Kbo::new(kbo::config::parse(&text).unwrap()).program(PROGRAM);
    let error = kbo.transport(std::sync::Arc::new(mock)).open().await.err().unwrap();
    assert_eq!(error.outcome, Outcome::Usage);
    assert!(error.message.contains("x2") && error.hint.unwrap().ends_with("x1"));
}
