//! Starts that do harm: those that a node's scripts announce, and those that only a comparison shows.

use std::time::Duration;

use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::Orchestrator;
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::ports::store::BackupStore;
use kbo_core::run::hazard::{Deed, Hazard};
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, Moment, Shape};

use crate::scene::{Alone, BACKUP, Job, SHAPES, Scene};

pub(crate) fn announces(cluster: &FakeCluster) {
    let hazard = Hazard::new(
        Deed::Empties {
            dir: "/data".to_owned(),
        },
        "`rm -rf /data` in its command".to_owned(),
    );
    cluster.with_all(|node| node.hazards = vec![hazard.clone()]);
}

fn wipes(cluster: &FakeCluster) {
    cluster.with_all(|node| node.wipes = true);
}

pub(crate) async fn power(orchestrator: &Orchestrator, operation: Operation) -> Report {
    let prepared = match operation {
        Operation::RollingRestart => orchestrator.prepare_rolling(&[], true).await,
        _ => orchestrator.prepare_power(operation, &[], false).await,
    };
    orchestrator.execute_alone(prepared).await
}

fn is_down(scene: &Scene) -> bool {
    scene
        .cluster
        .states()
        .values()
        .all(|state| *state == ContainerState::Stopped)
}

/// Kills a backup just before its first start.
async fn killed_in_the_window(scene: &Scene) {
    let operations = Scene::operations(Shape::SINGLE, BACKUP).await;
    let at = operations
        .iter()
        .position(|name| name.ends_with("start"))
        .expect("a start");
    let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Hang);
    let orchestrator = scene.orchestrator(Some(&faults));
    tokio::select! {
        report = scene.run(&orchestrator) => panic!("{report:#?}"),
        () = faults.struck() => {}
    }
}

#[tokio::test]
async fn all_that_needs_the_stop_of_a_node_that_would_wipe_is_refused_with_its_line_unless_it_is_trusted() {
    for job in [BACKUP, Job::ProvenRestore] {
        let scene = Scene::with(Shape::SINGLE, job, announces).await;
        let mut orchestrator = scene.orchestrator(None);
        let mut reports = vec![scene.run(&orchestrator).await];
        for operation in [Operation::Stop, Operation::Restart, Operation::RollingRestart] {
            reports.push(power(&orchestrator, operation).await);
        }
        for report in reports {
            assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
            assert!(
                report.findings[0]
                    .to_string()
                    .contains("without `rm -rf /data` in its command")
            );
        }
        orchestrator.settings.trusts_restarts = true;
        assert_eq!(scene.run(&orchestrator).await.outcome, Outcome::Done);
    }
    let scene = Scene::with(Shape::SINGLE, Job::Instant(BackupKind::Cluster), announces).await;
    assert_eq!(scene.run(&scene.orchestrator(None)).await.outcome, Outcome::Done);
}

#[tokio::test]
async fn neither_a_recovery_nor_a_start_wipes_a_node_that_is_down_and_a_backup_saves_it() {
    let scene = Scene::new(Shape::SINGLE, BACKUP).await;
    killed_in_the_window(&scene).await;
    announces(&scene.cluster);
    wipes(&scene.cluster);
    let orchestrator = scene.orchestrator(None);
    let recovered = orchestrator.recover().await.unwrap();
    assert_eq!(recovered.outcome(), Outcome::NeedsPerson);
    assert!(
        recovered.runs[0].verdict.contains("a start would wipe"),
        "{recovered:#?}"
    );
    assert_eq!(power(&orchestrator, Operation::Start).await.outcome, Outcome::Refused);
    assert!(scene.run(&orchestrator).await.outcome.is_done());
    assert!(is_down(&scene) && scene.cluster.content() == scene.original);
}

#[tokio::test]
async fn a_recovery_wipes_no_node_that_has_failed_to_answer_once() {
    let recover = async |fault: Option<(usize, Effect)>| {
        let scene = Scene::new(Shape::SINGLE, BACKUP).await;
        killed_in_the_window(&scene).await;
        announces(&scene.cluster);
        wipes(&scene.cluster);
        let mut faults = Faults::none(scene.cluster.clock());
        if let Some((at, effect)) = fault {
            faults = faults.and(at, Moment::Before, effect);
        }
        let recovered = scene.orchestrator(Some(&faults)).recover().await.unwrap();
        assert!(
            is_down(&scene) && scene.cluster.content() == scene.original,
            "{:?}\n{recovered:#?}",
            faults.operations()
        );
        assert_eq!(recovered.outcome(), Outcome::NeedsPerson);
        faults.operations()
    };
    let operations = recover(None).await.into_iter().enumerate();
    for (at, _) in operations.filter(|(_, what)| what.starts_with("x1: ")) {
        for effect in [
            Effect::Fail(NodeErrorKind::Unreachable),
            Effect::Fail(NodeErrorKind::State),
            Effect::Hang,
        ] {
            recover(Some((at, effect))).await;
        }
    }
}

#[tokio::test]
async fn a_recovery_does_not_say_of_a_running_node_that_it_stays_down() {
    let recover = async |failing: Option<usize>| {
        let scene = Scene::new(Shape::SINGLE, BACKUP).await;
        killed_in_the_window(&scene).await;
        scene.cluster.operator_starts("x1");
        let mut faults = Faults::none(scene.cluster.clock());
        if let Some(at) = failing {
            faults = faults.and(at, Moment::Before, Effect::Fail(NodeErrorKind::State));
        }
        let recovered = scene.orchestrator(Some(&faults)).recover().await.unwrap();
        assert!(recovered.outcome().is_done(), "{recovered:#?}");
        faults.operations()
    };
    let facts = recover(None).await.iter().position(|what| what == "x1: facts");
    recover(Some(facts.unwrap())).await;
}

#[tokio::test]
async fn a_backup_whose_start_wipes_is_committed_says_so_and_rotates_nothing() {
    for shape in SHAPES {
        let scene = Scene::with(shape, BACKUP, wipes).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(
            (report.outcome, &report.rotation),
            (Outcome::NeedsPerson, &None),
            "{report:#?}"
        );
        let id = report.id.as_ref().unwrap();
        assert!(
            report.verdict.contains("wiped") && report.verdict.contains(&format!("`kbo restore {id} --only data`"))
        );
        assert_eq!(scene.store.visible(), std::slice::from_ref(id));
    }
}

#[tokio::test]
async fn a_proven_snapshot_is_committed_if_the_start_fails() {
    for shape in SHAPES {
        let scene = Scene::with(shape, BACKUP, |cluster| cluster.with_all(|node| node.exits = true)).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(
            (report.outcome, &report.rotation),
            (Outcome::NeedsPerson, &None),
            "{report:#?}"
        );
        assert_eq!(scene.store.visible(), [report.id.clone().unwrap()]);
        scene.cluster.with_all(|node| node.exits = false);
        scene.check_recovery("after the mend").await;
        assert_eq!(scene.store.visible().len(), 1);
    }
}

#[tokio::test]
async fn a_restore_whose_start_wipes_keeps_the_old_data_and_does_not_blame_the_backup() {
    for shape in SHAPES {
        let scene = Scene::with(shape, Job::ProvenRestore, wipes).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::NeedsPerson, "{report:#?}");
        assert!(report.verdict.contains("wiped") && !report.verdict.contains("as it was found"));
        assert!(
            is_down(&scene) && scene.cluster.content() == scene.original,
            "{report:#?}"
        );
        assert_eq!(scene.store.list().await.unwrap()[0].health, Default::default());
        assert_eq!(scene.store.open_runs(), []);
    }
}

#[tokio::test]
async fn a_restart_and_a_recovery_call_a_wipe_that_and_name_the_newest_backup() {
    let scene = Scene::with(Shape::SINGLE, Job::ProvenRestore, wipes).await;
    let report = power(&scene.orchestrator(None), Operation::Restart).await;
    assert_eq!(report.outcome, Outcome::NeedsPerson, "{report:#?}");
    assert!(
        report
            .verdict
            .contains(&format!("`kbo restore {} --only data`", scene.visible[0]))
    );

    let scene = Scene::with(Shape::SINGLE, BACKUP, wipes).await;
    killed_in_the_window(&scene).await;
    let report = scene.orchestrator(None).recover().await.unwrap().runs.remove(0);
    assert_eq!(report.outcome, Outcome::NeedsPerson, "{report:#?}");
    assert!(report.verdict.contains("wiped"));
}

#[tokio::test]
async fn a_rolling_restart_ends_at_the_first_node_that_has_lost_its_data() {
    let scene = Scene::with(Shape::COMBINED, BACKUP, wipes).await;
    let report = power(&scene.orchestrator(None), Operation::RollingRestart).await;
    assert!(
        !report.outcome.is_done() && report.verdict.contains("formatted log dirs again"),
        "{report:#?}"
    );
    let now = scene.cluster.content();
    assert_eq!(
        scene
            .original
            .iter()
            .filter(|(key, files)| now[*key] != **files)
            .count(),
        1
    );
}

#[tokio::test]
async fn deleted_and_hidden_topics_are_no_wipe_and_not_as_it_was_found_either() {
    let changes: [fn(&FakeCluster); 2] = [
        |cluster| cluster.serving(|kafka| kafka.is_deleted_by_starts = true),
        |cluster| cluster.serving(|kafka| kafka.hides = true),
    ];
    for change in changes {
        let scene = Scene::with(Shape::SINGLE, BACKUP, change).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(
            (report.outcome, report.warnings.len()),
            (Outcome::Done, 0),
            "{report:#?}"
        );

        let scene = Scene::with(Shape::SINGLE, BACKUP, change).await;
        scene
            .cluster
            .with_all(|node| node.stop_takes = Duration::from_secs(1000));
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        assert!(
            report.verdict.contains("not seen to have all its records"),
            "{report:#?}"
        );
    }
}
