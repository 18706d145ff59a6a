//! Replaced data that share segments with the live ones, and resets in a row.

use std::time::Duration;

use kbo_core::backups::retention::Policies;
use kbo_core::inventory::Dataset;
use kbo_core::orchestrator::ServingOptions;
use kbo_core::ports::store::BackupStore;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::Shape;

use crate::scene::{Alone, Job, Scene, restoring};

async fn scene() -> Scene {
    let scene = Scene::new(Shape::THREE_AND_THREE, Job::ProvenRestore).await;
    scene.store.selects();
    scene.cluster.serving(|kafka| kafka.links = true);
    scene
}

async fn is_spared(scene: &Scene) -> bool {
    let rotation = scene
        .orchestrator(None)
        .plan_rotation(&Policies::default(), &Default::default())
        .await
        .expect("a rotation");
    let restored = rotation
        .decisions
        .iter()
        .find(|one| one.id == scene.visible[0])
        .expect("a decision");
    restored.keep && restored.reasons.iter().any(|reason| reason.contains("in use"))
}

/// A restore keeps the replaced data against its plan, and Kafka cuts them later.
async fn kept_and_cut() -> Scene {
    let scene = scene().await;
    let usual = scene.cluster.with("b1", |node| node.in_sync_after.take());
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_eq!(
        (report.outcome, report.kept.len()),
        (Outcome::Attention, 1),
        "{report:#?}"
    );
    scene
        .cluster
        .with("b1", |node| (node.in_sync_after, node.cuts_shared) = (usual, true));
    scene.cluster.operator_stops("b1");
    scene.cluster.operator_starts("b1");
    scene.cluster.clock().advance(Duration::from_secs(600));
    assert!(is_spared(&scene).await);
    scene
}

async fn go_back(scene: &Scene) -> Report {
    let orchestrator = scene.orchestrator(None);
    let mut prepared = orchestrator.prepare_go_back(None).await;
    assert!(
        prepared
            .findings
            .iter()
            .any(|finding| finding.message.contains("Kafka has truncated"))
    );
    orchestrator
        .plan_serving(&mut prepared, ServingOptions::default())
        .await;
    orchestrator.execute_alone(prepared).await
}

#[tokio::test]
async fn kept_data_keep_their_backup_and_are_repaired_from_it() {
    let scene = kept_and_cut().await;
    let report = go_back(&scene).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert_eq!(scene.cluster.content(), scene.original);
    assert!(!is_spared(&scene).await);
}

#[tokio::test]
async fn without_their_backup_cut_data_are_refused_before_the_stop() {
    let scene = kept_and_cut().await;
    scene.store.remove(&scene.visible[0]).await.unwrap();
    assert_eq!(go_back(&scene).await.outcome, Outcome::Refused);
}

#[tokio::test]
async fn discarded_data_release_their_backup() {
    let scene = kept_and_cut().await;
    let orchestrator = scene.orchestrator(None);
    orchestrator.discard(&orchestrator.kept().await.0[0]).await;
    assert!(!is_spared(&scene).await);
}

#[tokio::test]
async fn resets_in_a_row_skip_the_margin_of_producer_ids_once_and_again_after_a_wipe() {
    let scene = scene().await;
    let (orchestrator, manifest) = (
        scene.orchestrator(None),
        scene.store.manifest_of(&scene.visible[0]).unwrap(),
    );
    scene.cluster.serving(|kafka| kafka.restored_producer_id = Some(1000));
    for (before, torn, after, requested) in [
        (2000, None, 52_000, 51_000),
        (53_000, None, 56_000, 55_000),
        (1000, None, 107_000, 1000),
        (900_000, None, 904_000, 1000),
        (904_000, Some("b1"), 907_000, 906_000),
    ] {
        let torn = torn.map(|name| name.parse().unwrap());
        scene
            .cluster
            .serving(|kafka| (kafka.next_producer_id, kafka.requested_ids, kafka.torn_log) = (before, 0, torn));
        let mut options = scene.cluster.serving_options(&manifest);
        options.trusts_verified = true;
        let mut prepared = orchestrator
            .prepare_restore(restoring(manifest.clone(), vec![Dataset::Data]))
            .await;
        orchestrator.plan_serving(&mut prepared, options).await;
        let report = orchestrator.execute_alone(prepared).await;
        assert!(
            report.traffic.is_some_and(|traffic| traffic.linked_bytes > 0),
            "{report:#?}"
        );
        assert_eq!(
            scene
                .cluster
                .serving(|kafka| (kafka.next_producer_id, kafka.requested_ids)),
            (after, requested)
        );
        assert!(!is_spared(&scene).await);
    }
}
