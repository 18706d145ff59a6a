//! The backups that kbo makes before a start that is in doubt.

use kbo_core::run::hazard::Suspicion;

use super::*;

#[tokio::test]
async fn latest_is_the_backup_before_a_wiping_restart_but_not_that_before_a_restore() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    fake.with_all(|node| (node.start_risk, node.wipes) = (Some(kbo_testing::doubtful_start(true)), true));
    let cluster = opened(&fake, &store).0;
    let plan = cluster.plan_power(crate::Power::restart()).await.unwrap();
    cluster.lock("restart").await.unwrap().run(plan).await;
    let saved = cluster.find("latest", Wanted::Whole).await.unwrap();
    fake.write_records("later");
    let plan = cluster.plan_restore(saved.clone()).await.unwrap();
    cluster.lock("restore").await.unwrap().run(plan).await;
    assert_eq!(store.visible().len(), 2);
    assert_eq!(cluster.find("latest", Wanted::Whole).await.unwrap().id, saved.id);
}

#[tokio::test]
async fn a_backup_stays_after_a_restart_whose_script_may_yet_delete_a_topic() {
    for (suspicion, stays) in [(Suspicion::Removal, 0), (Suspicion::Deletion, 1)] {
        let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
        let mut risk = kbo_testing::doubtful_start(true);
        (risk.doubt.suspicion, risk.has_survivors) = (suspicion, false);
        fake.with_all(|node| node.start_risk = Some(risk.clone()));
        let cluster = opened(&fake, &store).0;
        let plan = cluster.plan_power(crate::Power::restart()).await.unwrap();
        let report = cluster.lock("restart").await.unwrap().run(plan).await;
        assert_eq!(store.visible().len(), stays, "{report:#?}");
    }
}

#[tokio::test]
async fn a_rolling_restart_does_not_stop_the_whole_cluster_for_its_backup() {
    let (fake, store) = (FakeCluster::new(Shape::COMBINED), MemoryStore::default());
    fake.with_all(|node| (node.start_risk, node.no_freezer) = (Some(kbo_testing::doubtful_start(true)), true));
    let cluster = opened(&fake, &store).0;
    let plan = cluster.plan_power(crate::Power::rolling_restart()).await.unwrap();
    let report = cluster.lock("restart").await.unwrap().run(plan).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    assert!(
        format!("{report:?}").contains("--trust-restart does without"),
        "{report:#?}"
    );
}
