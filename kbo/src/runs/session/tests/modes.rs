//! The mode that kbo chooses for a backup.

use kbo_core::plan::Mode;
use kbo_core::ports::node::ContainerState;
use kbo_core::run::machine::Operation::{ColdBackup, InstantBackup};
use kbo_core::run::settings::Settings;

use super::*;

const WITH_DATABASE: Shape = Shape::COMBINED.with_companions(&[1]);

/// How a backup without a mode ends: as this operation, or with the text of its refusal. A refusal has stopped no node.
async fn backup(fake: &FakeCluster, change: impl FnOnce(&mut Settings)) -> Result<Operation, String> {
    let store = MemoryStore::default();
    let mut orchestrator = fake.orchestrator(&store, None);
    orchestrator.settings.mode = None;
    change(&mut orchestrator.settings);
    let is_chosen = orchestrator.settings.named_mode().is_none();
    let mut cluster = opened_with(CONFIG, orchestrator, |_| ());
    Arc::get_mut(&mut cluster.0).unwrap().config.cluster = fake.cluster().clone();
    let starts = || Vec::from_iter(fake.cluster().start_order().iter().map(|node| fake.since(&node.name)));
    let (before, states) = (starts(), fake.states());
    let session = cluster.lock("backup").await.unwrap();
    let plan = session.plan_backup(BackupKind::Cluster).await.unwrap();
    let report = session.run(plan).await;
    assert_eq!(fake.states(), states);
    if report.outcome == Outcome::Refused {
        assert_eq!(starts(), before);
        return Err(format!("{:?} {:?}", report.findings, report.failures));
    }
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert_eq!(store.manifest_of(&report.id.unwrap()).unwrap().mode_chosen, is_chosen);
    Ok(report.operation)
}

fn assert_refused(ended: Result<Operation, String>, words: &[&str]) {
    let text = ended.unwrap_err();
    assert!(words.iter().all(|word| text.contains(word)), "{words:?}: {text}");
}

fn doubted(fake: &FakeCluster) {
    fake.with_all(|node| node.start_risk = Some(kbo_testing::doubtful_start(true)));
}

#[tokio::test]
async fn a_running_cluster_is_frozen_and_one_that_is_down_is_read_as_it_lies() {
    let fake = FakeCluster::new(Shape::COMBINED);
    assert_eq!(backup(&fake, |_| ()).await, Ok(InstantBackup));
    let (cluster, _) = opened(&fake, &MemoryStore::default());
    let plan = cluster.plan_power(crate::Power::stop()).await.unwrap();
    cluster.lock("stop").await.unwrap().run(plan).await;
    assert!(fake.states().values().all(|state| *state == ContainerState::Stopped));
    assert_eq!(backup(&fake, |_| ()).await, Ok(ColdBackup));
}

#[tokio::test]
async fn without_a_freeze_the_cluster_is_stopped_only_if_that_is_harmless_or_asked_for() {
    for (is_impossible, why) in [(true, "is impossible"), (false, "has failed")] {
        let unfrozen = |shape| {
            let fake = FakeCluster::new(shape);
            fake.with_all(|node| (node.no_freezer, node.cannot_freeze) = (is_impossible, !is_impossible));
            fake
        };
        let fake = unfrozen(Shape::COMBINED);
        assert_eq!(backup(&fake, |_| ()).await, Ok(ColdBackup));
        fake.writes_anonymously("orders", None);
        assert_refused(backup(&fake, |_| ()).await, &[why, "of orders", "acks=all", "--cold"]);
        assert_eq!(backup(&fake, |it| it.mode = Some(Mode::Cold)).await, Ok(ColdBackup));
        assert_eq!(backup(&fake, |it| it.insists_on_cold = true).await, Ok(ColdBackup));

        let fake = unfrozen(Shape::SINGLE);
        fake.writes_anonymously("orders", None);
        assert_eq!(backup(&fake, |_| ()).await, Ok(ColdBackup));
        doubted(&fake);
        assert_refused(backup(&fake, |_| ()).await, &[why, "in doubt", "--cold"]);
        assert_eq!(backup(&fake, |it| it.trusts_restarts = true).await, Ok(ColdBackup));
    }
}

#[tokio::test]
async fn a_named_backup_is_cold_if_that_is_harmless_and_else_instant() {
    let named = |settings: &mut Settings| settings.is_seed = true;
    let harms: [fn(&FakeCluster); 2] = [doubted, |fake| fake.writes_anonymously("orders", None)];
    for harm in harms {
        let fake = FakeCluster::new(Shape::COMBINED);
        assert_eq!(backup(&fake, named).await, Ok(ColdBackup));
        harm(&fake);
        assert_eq!(backup(&fake, named).await, Ok(InstantBackup));
        fake.with_all(|node| node.no_freezer = true);
        assert_refused(backup(&fake, named).await, &["is impossible", "--cold"]);
    }
}

#[tokio::test]
async fn with_a_companions_data_only_that_companions_records_may_lack_a_producer_id() {
    let fake = FakeCluster::new(WITH_DATABASE);
    assert_eq!(backup(&fake, |_| ()).await, Ok(ColdBackup));
    fake.writes_anonymously("orders", Some(&"db1".parse().unwrap()));
    assert_eq!(backup(&fake, |_| ()).await, Ok(ColdBackup));
    fake.writes_anonymously("clicks", None);
    assert_refused(backup(&fake, |_| ()).await, &["of clicks:", "--cold", "--instant"]);
    let instant = |settings: &mut Settings| settings.mode = Some(Mode::Instant);
    assert_eq!(backup(&fake, instant).await, Ok(InstantBackup));

    for (name, why) in [("x1", "in doubt"), ("db1", "it would restart")] {
        let fake = FakeCluster::new(WITH_DATABASE);
        fake.with(name, |node| node.start_risk = Some(kbo_testing::doubtful_start(true)));
        assert_refused(backup(&fake, |_| ()).await, &[why, "--cold", "--instant"]);
    }
}

#[tokio::test]
async fn no_stop_is_harmless_while_an_unclean_election_could_choose_a_replica_that_lags() {
    let fake = FakeCluster::new(Shape::THREE_AND_THREE);
    fake.with_all(|node| node.unclean_elections = true);
    let (cluster, _) = opened(&fake, &MemoryStore::default());
    let stop = crate::Power::stop().only(&["b3".parse().unwrap()]);
    let plan = cluster.plan_power(stop).await.unwrap();
    cluster.lock("stop").await.unwrap().run(plan).await;
    fake.clock().advance(Duration::from_secs(600));
    let lenient = |settings: &mut Settings| settings.allow_degraded = true;
    assert_refused(backup(&fake, lenient).await, &["a stop could lose records of orders-0"]);
}
