//! The mode of a backup whose start is in doubt.

use super::*;

#[tokio::test]
async fn a_backup_in_doubt_is_an_instant_one_unless_the_nodes_cannot_be_frozen() {
    for (is_refused, fails) in [(false, false), (true, false), (false, true)] {
        let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
        fake.with_all(|node| {
            node.start_risk = Some(kbo_testing::doubtful_start(true));
            (node.no_freezer, node.cannot_freeze) = (is_refused, fails);
        });
        let session = opened(&fake, &store).0.lock("backup").await.unwrap();
        let plan = session.plan_backup(BackupKind::Cluster).await.unwrap();
        let report = session.run(plan).await;
        let is_told = format!("{:?} {:?}", report.findings, report.warnings).contains("the backup is a cold one");
        let found = (report.outcome, report.operation == Operation::ColdBackup, is_told);
        assert_eq!(
            found,
            (Outcome::Done, is_refused || fails, is_refused || fails),
            "{report:#?}"
        );
    }
}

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
