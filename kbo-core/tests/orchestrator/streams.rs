//! The state of Streams applications in companions, and the members that a backup has in their groups.

use std::time::Duration;

use kbo_core::inventory::Dataset;
use kbo_core::orchestrator::RestoreRequest;
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::restore::streams::StreamsState;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, Moment, Shape};

use crate::scene::{Alone, Job, Scene, restoring};

const STACK: Shape = Shape::SINGLE.with_companions(&[1, 0]);

fn is_aside(scene: &Scene, name: &str) -> bool {
    scene
        .cluster
        .with(name, |node| node.live.contains_key(&Dataset::StreamsState))
}

fn has_unlogged_store(cluster: &FakeCluster) {
    cluster.with("app2", |node| node.streams = Some(["counts".to_owned()].into()));
}

#[tokio::test]
async fn a_store_without_a_changelog_is_named_and_comes_back_with_the_replaced_data() {
    let scene = Scene::with(STACK, Job::ProvenRestore, has_unlogged_store).await;
    let orchestrator = scene.orchestrator(None);
    let report = scene.run(&orchestrator).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert!(format!("{:?}", report.findings).contains("no changelog topic, so they start empty: counts"));
    assert!(is_aside(&scene, "app2") && !is_aside(&scene, "db1"));
    assert!(!scene.cluster.serving(|kafka| kafka.has_members));

    let (kept, _) = orchestrator.kept().await;
    assert!(
        kept[0].complete && !kept[0].until_ready && kept[0].nodes().len() == 3,
        "{kept:#?}"
    );
    let report = orchestrator
        .execute_alone(orchestrator.prepare_go_back(None).await)
        .await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert!(scene.cluster.content() == scene.original && orchestrator.kept().await.0.is_empty());
}

#[tokio::test]
async fn a_restore_starts_no_application_on_state_that_it_cannot_replace() {
    for (container, outcome) in [
        (ContainerState::Running, Outcome::Refused),
        (ContainerState::Stopped, Outcome::Attention),
    ] {
        let scene = Scene::new(STACK, Job::ProvenRestore).await;
        scene.cluster.with("app2", |node| node.container = container);
        let (orchestrator, manifest) = (
            scene.orchestrator(None),
            scene.store.manifest_of(&scene.visible[0]).unwrap(),
        );
        let options = scene.cluster.serving_options(&manifest);
        let mut prepared = orchestrator
            .prepare_restore(restoring(manifest, vec![Dataset::Data]))
            .await;
        let application = prepared.facts.companions.get_mut(&"app2".parse().unwrap()).unwrap();
        application.as_mut().unwrap().streams = vec![StreamsState::unreached("/state".to_owned())];
        orchestrator.plan_serving(&mut prepared, options).await;
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert!(format!("{:?}", report.findings).contains("cannot replace the Streams state of app2"));
    }
}

#[tokio::test]
async fn state_is_set_aside_whenever_all_of_kafkas_data_go_back() {
    let streams = |cluster: &FakeCluster| cluster.with("db1", |node| node.streams = Some([].into()));
    let scene = Scene::with(STACK, Job::ProvenRestore, streams).await;
    let manifest = scene.store.manifest_of(&scene.visible[0]).unwrap();
    for (dataset, kafka_only, line) in [
        (Dataset::Data, false, Some("swap data of db1")),
        (Dataset::Data, true, Some("swap the Streams state of db1")),
        (Dataset::Config, false, None),
    ] {
        let request = RestoreRequest {
            kafka_only,
            ..restoring(manifest.clone(), vec![dataset])
        };
        let plan = scene.orchestrator(None).prepare_restore(request).await.plan.to_string();
        assert_eq!(plan.contains("db1: /tmp/kafka-streams/app"), line.is_some(), "{plan}");
        assert!(line.is_none_or(|line| plan.contains(line)), "{plan}");
    }
}

/// `app1` starts on the restored records, and `db2` then fails the restore. `app3` would start last.
async fn failing_restore(application: &str) -> Scene {
    Scene::with(crate::scene::STACK, Job::ProvenRestore, |cluster| {
        cluster.with(application, |app| app.streams = Some([].into()));
        cluster.with("db2", |db| db.exits_on_restored = true);
    })
    .await
}

/// Runs that restore with a fault at the last operation of this name.
async fn failed_restore(application: &str, operation: &str, effect: Effect) -> (Scene, Report) {
    let scene = failing_restore(application).await;
    let calm = Faults::none(scene.cluster.clock());
    scene.run(&scene.orchestrator(Some(&calm))).await;
    let at = calm
        .operations()
        .iter()
        .rposition(|what| what == operation)
        .expect("the operation");

    let scene = failing_restore(application).await;
    let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, effect);
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    (scene, report)
}

const GONE: Effect = Effect::Die(NodeErrorKind::Unreachable);

/// Recovers while a member does not answer.
async fn recover_without(scene: &Scene, name: &str) -> Outcome {
    let faults = Faults::none(scene.cluster.clock());
    faults.freeze(name);
    scene
        .orchestrator(Some(&faults))
        .recover()
        .await
        .expect("a recovery")
        .outcome()
}

#[tokio::test]
async fn an_undo_waits_for_a_streams_application_that_runs_on_the_restored_records_and_does_not_answer() {
    for (seconds, outcome) in [(60, Outcome::Failed), (86_400, Outcome::NeedsPerson)] {
        let absence = Effect::Away(Duration::from_secs(seconds));
        let (scene, report) = failed_restore("app1", "app1: stop", absence).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert_eq!(scene.cluster.stale(), [], "{report:#?}");
        assert_eq!(scene.cluster.content() == scene.original, outcome == Outcome::Failed);
        let is_urged = |warning: &String| warning.contains("stop app1 by hand");
        assert_eq!(report.warnings.iter().any(is_urged), outcome == Outcome::NeedsPerson);
    }
}

#[tokio::test]
async fn a_recovery_takes_back_the_streams_state_although_all_others_have_gone_back_alone() {
    let (scene, _) = failed_restore("app1", "app1: stop", GONE).await;
    for name in ["c1", "b1", "db2", "app3"] {
        scene.cluster.fire(name);
    }
    scene.cluster.clock().advance(Duration::from_secs(120));
    assert_eq!(recover_without(&scene, "app1").await, Outcome::NeedsPerson);
    let recovered = scene.orchestrator(None).recover().await.unwrap();
    assert_eq!(recovered.outcome(), Outcome::Done, "{recovered:#?}");
    scene.check_whole("after the recovery");
}

#[tokio::test]
async fn a_recovery_does_not_wait_for_a_streams_application_that_the_run_has_not_started() {
    let (scene, _) = failed_restore("app3", "b1: stop", GONE).await;
    assert_eq!(recover_without(&scene, "app3").await, Outcome::NeedsPerson);
    let broker = ("b1".parse().unwrap(), Dataset::Data);
    assert_eq!(scene.cluster.content()[&broker], scene.original[&broker]);
    assert!(scene.cluster.states()[&broker.0].is_up());

    let started = scene.cluster.since(&broker.0);
    assert_eq!(recover_without(&scene, "app3").await, Outcome::NeedsPerson);
    scene.check_recovery("once it answers").await;
    assert_eq!(scene.cluster.since(&broker.0), started, "Kafka was restarted for it");
}
