//! Named backups and resets.

use kbo_core::ports::node::NodeErrorKind;
use kbo_testing::{Effect, Faults, Moment};

use super::*;
use crate::Power;

async fn seed(fake: &FakeCluster, store: &MemoryStore) -> Result<Report, Error> {
    let (mut cluster, _) = opened(fake, store);
    Arc::get_mut(&mut cluster.0).unwrap().backup_name = "seeded".parse().ok();
    let session = cluster.lock("backup").await?;
    let plan = session.plan_backup(BackupKind::Cluster).await?;
    Ok(session.run(plan).await)
}

#[tokio::test]
async fn a_name_moves_exactly_if_its_backup_succeeds_whichever_call_of_the_store_fails() {
    let mut unnamed = 0;
    for at in 0.. {
        let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
        let first = seed(&fake, &store).await.unwrap().id;
        let faults = Faults::none(fake.clock()).and(at, Moment::Before, Effect::Fail(NodeErrorKind::State));
        let second = seed(&fake, &store.with_faults(&faults)).await.ok();
        let expected = match second {
            Some(report) if report.outcome.is_done() => report.id,
            failed => {
                unnamed += usize::from(failed.is_some_and(|report| report.verdict.contains("CANNOT BE NAMED")));
                first
            }
        };
        let (cluster, _) = opened(&fake, &store);
        let found = cluster.find("seeded", Wanted::Whole).await.unwrap();
        assert_eq!(Some(found.id), expected, "{at}: {:?}", faults.operations());
        if faults.count() <= at {
            let listed = cluster.backups().await.unwrap();
            assert_eq!(Vec::from_iter(listed.iter().map(|backup| backup.pinned)), [false, true]);
            break;
        }
    }
    assert!(unnamed > 0);
}

#[tokio::test]
async fn a_reset_does_not_succeed_without_the_proof_and_is_refused_while_a_node_is_down() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let data = || {
        Vec::from_iter(
            fake.content()
                .into_iter()
                .filter(|((_, dataset), _)| *dataset == Dataset::Data),
        )
    };
    let seeded = data();
    seed(&fake, &store).await.unwrap();
    fake.write_records("later");
    // The backups of this store have no index. The task shows that the future is `Send`.
    let own = cluster.clone();
    let unproven = tokio::spawn(async move { own.reset("seeded").await })
        .await
        .unwrap()
        .unwrap_err();
    assert!(
        unproven.outcome == Outcome::Attention && unproven.message.contains("unproven"),
        "{unproven}"
    );
    assert!(data() == seeded && fake.leftovers().is_empty());

    let stop = cluster.plan_power(Power::stop()).await.unwrap();
    cluster.lock("stop").await.unwrap().run(stop).await;
    let refused = cluster.reset("seeded").await.unwrap_err();
    assert!(
        refused.outcome == Outcome::Refused && refused.message.contains("it is down"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_backup_that_was_under_way_at_the_chosen_time_says_so() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let id = seed(&fake, &store).await.unwrap().id.unwrap();
    let end = id.time() + Duration::from_secs(20);
    store.change_manifest(&id, |manifest| manifest.window.as_mut().unwrap().to = end);
    for (time, is_under_way) in [(id.time(), true), (end, false)] {
        let about = cluster.find_at(time, Wanted::Whole).await.unwrap().about;
        assert_eq!(about.contains("UNDER WAY"), is_under_way, "{about}");
    }
}
