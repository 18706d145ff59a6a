//! The restore of a cluster in which some nodes run, but too few controllers.

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::run::report::Outcome;
use kbo_testing::{Effect, Faults, Moment, Shape};

use crate::scene::{Alone, Job, Scene, restoring};

async fn without(shape: Shape, dead: &[&str]) -> Scene {
    Scene::with(shape, Job::ProvenRestore, |cluster| {
        for name in dead {
            cluster.with(name, |node| node.container = ContainerState::Stopped);
        }
    })
    .await
}

fn is_restored_and_up(scene: &Scene) -> bool {
    scene.cluster.content() == scene.restored && scene.cluster.states().values().all(|state| state.is_up())
}

#[tokio::test]
async fn one_restore_brings_a_cluster_without_a_quorum_back() {
    for (shape, dead) in [
        (Shape::COMBINED, &["x1", "x3"][..]),
        (Shape::THREE_AND_THREE, &["c2", "c3", "b1"]),
        (Shape::MIXED.overlapping(2), &["c1", "x1", "x2"]),
    ] {
        let scene = without(shape, dead).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        assert!(is_restored_and_up(&scene), "{report:#?}");
        assert!(!report.findings.iter().any(|one| one.message.contains("stays down")));
        assert!(report.served.is_some_and(|served| served.unproven.is_empty()));
        assert_eq!(
            [scene.cluster.violations(), scene.cluster.leftovers()].concat(),
            [""; 0]
        );
    }
}

#[tokio::test]
async fn nodes_stay_down_if_the_quorum_does_not_need_them_or_all_are_down() {
    for dead in [&["x2"][..], &["x1", "x2", "x3"]] {
        let scene = without(Shape::COMBINED, dead).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert!(report.outcome.is_done(), "{report:#?}");
        assert_eq!(scene.cluster.states(), scene.found);
    }
}

#[tokio::test]
async fn dead_voters_are_not_started_on_their_own_data_or_beside_a_node_out_of_reach() {
    let scene = without(Shape::COMBINED, &["x1", "x2"]).await;
    let (orchestrator, manifest) = (scene.orchestrator(None), scene.store.manifest_of(&scene.visible[0]));
    let request = restoring(manifest.expect("a manifest"), vec![Dataset::Config]);
    let report = orchestrator
        .execute_alone(orchestrator.prepare_restore(request).await)
        .await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");

    let faults = Faults::none(scene.cluster.clock()).and(0, Moment::Before, Effect::Fail(NodeErrorKind::Unreachable));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    assert!(!report.findings.iter().any(|one| one.message.contains("also starts")));
}

#[tokio::test]
async fn a_fault_or_a_kill_at_any_operation_leaves_it_as_found_or_restored() {
    let scene = without(Shape::COMBINED, &["x1", "x2"]).await;
    let undisturbed = Faults::none(scene.cluster.clock());
    scene.run(&scene.orchestrator(Some(&undisturbed))).await;
    assert!(is_restored_and_up(&scene));
    for (at, operation) in undisturbed.operations().iter().enumerate() {
        for (is_killed, leases_run_off) in [(false, false), (true, false), (true, true)] {
            let label = format!("operation {at}, {operation}; killed: {is_killed}, nodes alone: {leases_run_off}");
            let scene = without(Shape::COMBINED, &["x1", "x2"]).await;
            let effect = if is_killed {
                Effect::Hang
            } else {
                Effect::Fail(NodeErrorKind::Io)
            };
            let faults = Faults::none(scene.cluster.clock()).and(at, Moment::After, effect);
            let orchestrator = scene.orchestrator(Some(&faults));
            tokio::select! {
                _ = scene.run(&orchestrator) => {}
                () = faults.struck(), if is_killed => {}
            }
            drop(orchestrator);
            // While the nodes agree to keep the data, only the journal can decide.
            if leases_run_off && !operation.ends_with("agree") {
                scene.cluster.crash_of_centre();
            }
            let recovered = scene.orchestrator(None).recover().await.expect("a recovery");
            let states = scene.cluster.states();
            let is_as_found = scene.cluster.content() == scene.original && states == scene.found;
            assert!(
                is_as_found || is_restored_and_up(&scene),
                "{label}: {states:?} {:#?}",
                recovered.runs
            );
            assert_eq!(scene.cluster.violations(), [""; 0], "{label}");
            assert_eq!(scene.store.open_runs(), [], "{label}");
        }
    }
}

#[tokio::test]
async fn after_a_kill_during_the_undo_no_agent_starts_a_dead_voter_on_its_own_data() {
    let scene = without(Shape::COMBINED, &["x1", "x2"]).await;
    let undisturbed = Faults::none(scene.cluster.clock());
    scene.run(&scene.orchestrator(Some(&undisturbed))).await;
    let operations = undisturbed.operations();
    let last_start = operations
        .iter()
        .rposition(|one| one.ends_with(": start"))
        .expect("a start");
    for at in last_start + 1.. {
        let scene = without(Shape::COMBINED, &["x1", "x2"]).await;
        let faults = Faults::none(scene.cluster.clock())
            .and(last_start, Moment::Before, Effect::Fail(NodeErrorKind::State))
            .and(at, Moment::Before, Effect::Hang);
        let orchestrator = scene.orchestrator(Some(&faults));
        tokio::select! {
            report = scene.run(&orchestrator) => {
                assert!(!report.outcome.is_done() && at > last_start + 20, "{at}: {report:#?}");
                return;
            }
            () = faults.struck() => {}
        }
        scene.cluster.crash_of_centre();
        assert_eq!(scene.cluster.states(), scene.found, "killed at operation {at}");
        assert_eq!(scene.cluster.content(), scene.original, "killed at operation {at}");
    }
}
