//! A single fault at every operation of a node or the store: before, during and after it.

use std::time::Duration;

use kbo_core::manifest::BackupKind;
use kbo_core::ports::node::NodeErrorKind;
use kbo_core::run::report::Outcome;
use kbo_testing::{Effect, Faults, Moment, Shape};

use crate::scene::{Alone, BACKUP, GROUPS, Job, RESTORE, SHAPES, STACK, Scene};

/// Only for a stream does `During` differ from `Before`.
fn moments(operation: &str) -> &'static [Moment] {
    match operation.ends_with(": archive") || operation.ends_with(": stage") {
        true => &[Moment::Before, Moment::During, Moment::After],
        false => &[Moment::Before, Moment::After],
    }
}

/// Makes each operation fail in turn. Returns the number of cases.
async fn fail_everywhere(shape: Shape, job: Job, effect: Effect) -> usize {
    let operations = Scene::operations(shape, job).await;
    for (at, operation) in operations.iter().enumerate() {
        for &moment in moments(operation) {
            let label = format!("{job:?} of {shape:?}: {effect:?} {moment:?} operation {at}, {operation}");
            let scene = Scene::new(shape, job).await;
            let faults = Faults::none(scene.cluster.clock()).and(at, moment, effect.clone());
            let report = scene.run(&scene.orchestrator(Some(&faults))).await;
            assert_ne!(
                report.outcome,
                Outcome::NeedsPerson,
                "one fault is no reason: {label}\n{report:#?}"
            );
            scene.check(&report, &label);
            faults.mend();
            scene.check_undo_again(&report, &label).await;
            // The next backup takes as long as the case itself, so it is only tested occasionally.
            if at % 7 == 0 {
                scene.check_next_backup(&label).await;
            }
        }
    }
    operations.iter().map(|operation| moments(operation).len()).sum()
}

#[tokio::test]
async fn a_fault_at_any_operation_of_a_backup_leaves_the_cluster_as_found() {
    let mut cases = 0;
    for shape in SHAPES {
        cases += fail_everywhere(shape, BACKUP, Effect::Fail(NodeErrorKind::Io)).await;
    }
    assert!(cases > 800, "{cases}");
}

#[tokio::test]
async fn a_fault_at_any_operation_of_a_restore_leaves_the_cluster_as_found_or_restored() {
    let mut cases = 0;
    for shape in SHAPES {
        cases += fail_everywhere(shape, RESTORE, Effect::Fail(NodeErrorKind::Io)).await;
    }
    assert!(cases > 800, "{cases}");
}

#[tokio::test]
async fn a_fault_at_any_operation_of_holds_and_proof_leaves_the_cluster_as_found_or_restored() {
    fail_everywhere(Shape::new(1, 0, 2), Job::ProvenRestore, Effect::Fail(NodeErrorKind::Io)).await;
}

#[tokio::test]
async fn a_fault_at_any_operation_of_nodes_that_go_at_once_leaves_the_cluster_as_found_or_restored() {
    // The simulation covers the other faults.
    fail_everywhere(GROUPS, RESTORE, Effect::Fail(NodeErrorKind::Unreachable)).await;
}

#[tokio::test]
async fn a_fault_at_any_operation_with_companions_leaves_the_whole_stack_up() {
    for job in [BACKUP, Job::ProvenRestore] {
        fail_everywhere(STACK, job, Effect::Fail(NodeErrorKind::Io)).await;
        fail_everywhere(STACK, job, Effect::Fail(NodeErrorKind::Unreachable)).await;
    }
}

#[tokio::test]
async fn a_lost_connection_at_any_operation_is_no_worse() {
    for job in [BACKUP, RESTORE] {
        let slow = Effect::SlowFail(Duration::from_secs(60), NodeErrorKind::Unreachable);
        fail_everywhere(Shape::new(1, 0, 2), job, slow).await;
        fail_everywhere(Shape::new(1, 0, 2), job, Effect::Fail(NodeErrorKind::Unreachable)).await;
        fail_everywhere(Shape::new(1, 0, 2), job, Effect::Fail(NodeErrorKind::Interrupted)).await;
    }
}

#[tokio::test]
async fn a_fault_at_any_operation_of_a_backup_of_configuration_stops_nothing() {
    fail_everywhere(
        Shape::THREE_AND_THREE,
        Job::Backup(BackupKind::Config),
        Effect::Fail(NodeErrorKind::Io),
    )
    .await;
}

#[tokio::test]
async fn a_fault_at_any_operation_spares_what_is_to_be_kept() {
    let job = Job::Restore { keep_previous: true };
    fail_everywhere(Shape::new(1, 0, 1), job, Effect::Fail(NodeErrorKind::Io)).await;
}

#[tokio::test]
async fn a_node_or_a_store_that_dies_at_any_operation_is_told_truthfully_and_recovered_from() {
    for (shape, job) in [
        (STACK, RESTORE),
        (Shape::THREE_AND_THREE, BACKUP),
        (Shape::THREE_AND_THREE, RESTORE),
        (GROUPS, BACKUP),
        (Shape::COMBINED, RESTORE),
        (Shape::SINGLE, BACKUP),
    ] {
        for at in 0..Scene::operations(shape, job).await.len() {
            for moment in [Moment::Before, Moment::After] {
                let label = format!("{job:?} of {shape:?}: death {moment:?} operation {at}");
                let scene = Scene::new(shape, job).await;
                let effect = Effect::Die(NodeErrorKind::Unreachable);
                let faults = Faults::none(scene.cluster.clock()).and(at, moment, effect);
                let report = scene.run(&scene.orchestrator(Some(&faults))).await;
                scene.check(&report, &label);
                faults.mend();
                scene.check_recovery(&label).await;
                scene.check_next_backup(&label).await;
            }
        }
    }
}

#[tokio::test]
async fn a_store_that_is_full_after_any_number_of_bytes_fails_the_backup_and_says_so() {
    let scene = Scene::new(Shape::THREE_AND_THREE, BACKUP).await;
    let report = scene.run(&scene.orchestrator(None)).await;
    let size = report.stored_bytes;
    for bytes in (0..size).step_by(300) {
        let scene = Scene::new(Shape::THREE_AND_THREE, BACKUP).await;
        let orchestrator = scene.orchestrator(None);
        let request = kbo_core::orchestrator::BackupRequest {
            kind: BackupKind::Cluster,
        };
        let prepared = orchestrator.prepare_backup(request).await;
        scene.store.full_after(bytes);
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        let hint = report.failures[0].hint.as_deref().unwrap_or_default();
        assert!(hint.contains("room"), "{:?}", report.failures);
        scene.check(&report, &format!("full after {bytes} bytes"));
        scene.check_undo_again(&report, "a full store").await;
    }
}

#[tokio::test]
async fn a_controller_that_ends_again_after_the_undo_started_it_is_told_though_the_others_are_a_quorum() {
    let shape = Shape::THREE_AND_THREE;
    let operations = Scene::operations(shape, BACKUP).await;
    let snapshot = operations.iter().position(|what| what.ends_with(": snapshot"));
    let scene = Scene::new(shape, BACKUP).await;
    let cluster = scene.cluster.clone();
    let at = snapshot.expect("a snapshot");
    let faults = Faults::none(scene.cluster.clock())
        .and(
            at,
            Moment::Before,
            Effect::Call(std::sync::Arc::new(move || {
                cluster.with("c3", |node| node.exits = true)
            })),
        )
        .and(at, Moment::After, Effect::Fail(NodeErrorKind::Io));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::NeedsPerson, "{report:#?}");
    let told = report.failures.iter().any(|failure| {
        failure.step == "start c3" && failure.message.contains("has exited again") && failure.hint.is_some()
    });
    assert!(told, "{report:#?}");
}
