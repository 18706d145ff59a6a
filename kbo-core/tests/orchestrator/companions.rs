//! The stack around Kafka: its order, its barrier, and companions that fail. The modules that try every operation in turn have it, too.

use std::sync::Arc;
use std::time::Duration;

use kbo_core::manifest::BackupKind;
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, Moment};

use crate::scene::{Alone, BACKUP, Job, RESTORE, STACK, Scene};

const INSTANT: Job = Job::Instant(BackupKind::Cluster);
const STOPS: &str = "app3: stop, db2: stop, app1: stop, b1: stop, c1: stop";
const STARTS: &str = "c1: start, b1: start, app1: start, db2: start, app3: start";

/// The stops and starts, in order.
fn switched(mut operations: Vec<String>) -> String {
    operations.retain(|what| what.ends_with(": stop") || what.ends_with(": start"));
    operations.join(", ")
}

fn first(operations: &[String], what: &str) -> usize {
    operations.iter().position(|one| one.ends_with(what)).expect(what)
}

fn last(operations: &[String], what: &str) -> usize {
    operations.iter().rposition(|one| one.ends_with(what)).expect(what)
}

fn down(scene: &Scene) -> Vec<String> {
    let states = scene.cluster.states().into_iter();
    states
        .filter(|(_, state)| !state.is_up())
        .map(|(name, _)| name.to_string())
        .collect()
}

fn assert_named(report: &Report, name: &str) {
    let failures = report.failures.iter().map(ToString::to_string);
    let is_named = failures.chain(report.attention.clone()).any(|text| text.contains(name));
    assert!(is_named && report.outcome.exit_code() != 0, "{name}: {report:#?}");
}

async fn run(job: Job, turn: impl FnOnce(&FakeCluster)) -> (Scene, Report) {
    let scene = Scene::with(STACK, job, turn).await;
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_eq!(scene.cluster.violations(), [""; 0], "{report:#?}");
    (scene, report)
}

/// A run in which somebody else acts before the first such operation.
async fn meddled(job: Job, before: &str, deed: fn(&FakeCluster)) -> (Scene, Report) {
    let at = first(&Scene::operations(STACK, job).await, before);
    let scene = Scene::new(STACK, job).await;
    let cluster = scene.cluster.clone();
    let faults =
        Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Call(Arc::new(move || deed(&cluster))));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(scene.cluster.violations(), [""; 0], "{report:#?}");
    (scene, report)
}

#[tokio::test]
async fn a_restore_stops_companions_before_kafka_and_starts_them_in_order_after_its_proof() {
    let operations = Scene::operations(STACK, Job::ProvenRestore).await;
    for (earlier, later) in [
        (": stage", ": stop"),
        (": stop", ": swap"),
        (": swap", ": start"),
        (": topics", "app1: start"),
        ("db2: start", ": agree"),
    ] {
        assert!(
            last(&operations, earlier) < first(&operations, later),
            "{earlier}, {later}: {operations:?}"
        );
    }
    assert_eq!(switched(operations), format!("{STOPS}, {STARTS}"));
}

#[tokio::test]
async fn each_companion_is_waited_for_and_its_data_come_back() {
    let boot = Duration::from_secs(40);
    let (scene, report) = run(RESTORE, |cluster| cluster.with_all(|node| node.boots_in = boot)).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    scene.check(&report, "slow companions");
    let mut times = ["b1", "app1", "db2", "app3"]
        .map(|name| scene.cluster.since(&name.parse().expect("a name")))
        .to_vec();
    times.push(scene.cluster.clock().elapsed());
    assert!(times.is_sorted_by(|one, next| *one + boot <= *next), "{times:?}");
}

#[tokio::test]
async fn a_backup_leaves_companions_without_data_running() {
    let cold = switched(Scene::operations(STACK, BACKUP).await);
    assert_eq!(cold, "db2: stop, b1: stop, c1: stop, c1: start, b1: start, db2: start");
    for job in [INSTANT, Job::Backup(BackupKind::Config)] {
        assert_eq!(switched(Scene::operations(STACK, job).await), "");
    }
}

#[tokio::test]
async fn kafka_and_companions_with_data_are_frozen_behind_one_barrier() {
    let operations = Scene::operations(STACK, INSTANT).await;
    let frozen: Vec<&str> = operations
        .iter()
        .filter_map(|what| what.strip_suffix(": freeze"))
        .collect();
    assert_eq!(frozen, ["c1", "b1", "db2"]);
    assert!(last(&operations, ": freeze") < first(&operations, ": thaw"));

    let late = Duration::from_millis(700);
    let (scene, report) = run(INSTANT, |cluster| cluster.with("db2", |db| db.freezes_late = late)).await;
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    assert!(
        report.failures[0]
            .hint
            .as_ref()
            .is_some_and(|hint| hint.contains("--cold")),
        "{report:#?}"
    );
    scene.check(&report, "a late companion");
}

#[tokio::test]
async fn stop_start_and_restart_take_the_whole_stack_or_what_is_named() {
    let scene = Scene::new(STACK, BACKUP).await;
    for (operation, chosen, expected) in [
        (Operation::Stop, None, STOPS),
        (Operation::Start, None, STARTS),
        (Operation::Restart, None, &format!("{STOPS}, {STARTS}")),
        (Operation::Restart, Some("db2"), "db2: stop, db2: start"),
        (Operation::Stop, Some("app1"), "app1: stop"),
        (Operation::Start, None, "app1: start"),
    ] {
        let faults = Faults::none(scene.cluster.clock());
        let orchestrator = scene.orchestrator(Some(&faults));
        let chosen = chosen.map(|name| name.parse().expect("a name"));
        let prepared = orchestrator.prepare_power(operation, chosen.as_slice(), false).await;
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        assert_eq!(switched(faults.operations()), expected);
    }
    scene.check_whole("all are started");
}

#[tokio::test]
async fn a_companion_that_was_down_stays_down() {
    for name in ["app1", "db2", "app3"] {
        for job in [BACKUP, INSTANT, RESTORE] {
            let (scene, report) = run(job, |cluster| {
                cluster.with(name, |one| one.container = ContainerState::Stopped)
            })
            .await;
            assert!(report.outcome.is_done(), "{report:#?}");
            scene.check(&report, name);
            scene.check_undo_again(&report, name).await;
        }
    }
}

#[tokio::test]
async fn a_companion_that_somebody_else_stops_during_a_restore_stays_down_and_is_named() {
    for before in [": stage", ": swap", "app1: start"] {
        let (scene, report) = meddled(RESTORE, before, |cluster| {
            cluster.operator_starts("app3");
            cluster.operator_stops("app3");
        })
        .await;
        assert_eq!(down(&scene), ["app3"], "{before}: {report:#?}");
        assert_named(&report, "app3");
    }
}

#[tokio::test]
async fn a_companion_that_somebody_else_starts_in_the_window_does_not_run_through_the_swap() {
    let (scene, report) = meddled(RESTORE, "b1: stop", |cluster| cluster.operator_starts("app3")).await;
    scene.check(&report, "started in the window");
    let (scene, report) = meddled(BACKUP, "b1: stop", |cluster| cluster.operator_starts("db2")).await;
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    scene.check(&report, "started in the window");
}

#[tokio::test]
async fn stops_that_fail_are_not_blamed_on_further_starts() {
    let start = first(&Scene::operations(STACK, RESTORE).await, "b1: stop");
    // Each run shows where the next stop comes.
    let mut refused = vec![];
    let report = loop {
        let scene = Scene::new(STACK, RESTORE).await;
        let cluster = scene.cluster.clone();
        let starts = Effect::Call(Arc::new(move || cluster.operator_starts("db2")));
        let mut faults = Faults::none(scene.cluster.clock()).and(start, Moment::Before, starts);
        for at in &refused {
            faults = faults.and(*at, Moment::Before, Effect::Fail(NodeErrorKind::Refused));
        }
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        if refused.len() == 3 {
            break report;
        }
        let from = refused.last().unwrap_or(&start) + 1;
        refused.push(from + first(&faults.operations()[from..], "db2: stop"));
    };
    let said = format!("{:?}", report.failures);
    assert!(said.contains("db2 is running and cannot be stopped"), "{said}");
    assert!(!said.contains("keeps starting"), "{said}");
}

#[tokio::test]
async fn a_database_that_does_not_run_on_its_restored_data_takes_the_whole_stack_back() {
    for no_health_check in [false, true] {
        let (scene, report) = run(Job::ProvenRestore, |cluster| {
            cluster.with("db2", |db| {
                (db.exits_on_restored, db.no_health_check) = (true, no_health_check)
            });
        })
        .await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        assert_named(&report, "db2");
        scene.check(&report, "it exits");
        scene.check_undo_again(&report, "it exits").await;
    }
    let (scene, report) = meddled(RESTORE, ": swap", |cluster| {
        cluster.with("db2", |db| db.boots_in = Duration::from_secs(9000))
    })
    .await;
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    scene.check(&report, "it is never ready");
}

#[tokio::test]
async fn an_application_that_fails_after_the_point_of_no_return_is_named_and_keeps_no_other_down() {
    let scene = Scene::with(STACK.with_companions(&[1, 0, 0]), RESTORE, |cluster| {
        cluster.with("app2", |app| app.exits = true)
    })
    .await;
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_named(&report, "app2");
    assert_eq!(down(&scene), ["app2"]);
    assert_eq!(scene.cluster.content(), scene.restored);
    assert_eq!(scene.store.open_runs(), []);
}

#[tokio::test]
async fn a_companion_that_is_down_after_a_cold_backup_is_named_and_the_backup_stays() {
    for (name, (scene, report)) in [
        (
            "app3",
            meddled(BACKUP, ": snapshot", |cluster| cluster.engine_stops("app3")).await,
        ),
        (
            "db2",
            run(BACKUP, |cluster| cluster.with("db2", |db| db.exits = true)).await,
        ),
    ] {
        assert_eq!(down(&scene), [name]);
        assert_named(&report, name);
        assert_eq!(scene.store.visible().len(), 1);
    }
}

#[tokio::test]
async fn a_database_that_ends_while_the_next_is_awaited_takes_the_stack_back_even_if_it_is_restarted() {
    let shape = STACK.with_companions(&[1, 1]);
    let operations = Scene::operations(shape, RESTORE).await;
    let at = first(&operations, "db2: start");
    let look = last(&operations[..first(&operations, ": agree")], "db1: look");
    for is_away in [false, true] {
        let scene = Scene::new(shape, RESTORE).await;
        let cluster = scene.cluster.clone();
        let crash = Effect::Call(Arc::new(move || {
            cluster.operator_stops("db1");
            cluster.operator_starts("db1");
        }));
        let mut faults = Faults::none(scene.cluster.clock()).and(at, Moment::After, crash);
        if is_away {
            faults = faults.and(look, Moment::Before, Effect::Away(Duration::from_secs(5)));
        }
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        assert_named(&report, "db1");
        scene.check(&report, "it has ended");
    }
}

#[tokio::test]
async fn a_cold_backup_copies_the_data_of_companions_before_anything_stops() {
    let operations = Scene::operations(STACK, BACKUP).await;
    assert!(
        last(&operations, "db2: link") < first(&operations, ": stop"),
        "{operations:?}"
    );
}

#[tokio::test]
async fn a_broken_application_before_the_database_does_not_undo_a_restore() {
    let (scene, report) = run(RESTORE, |cluster| cluster.with("app1", |app| app.exits = true)).await;
    assert_eq!(report.outcome, Outcome::Attention, "{report:#?}");
    assert_named(&report, "app1");
    assert_eq!(down(&scene), ["app1"]);
    assert_eq!(scene.cluster.content(), scene.restored);
}

#[tokio::test]
async fn a_container_that_is_removed_at_any_moment_of_the_window_is_reported_as_removed() {
    let operations = Scene::operations(STACK, BACKUP).await;
    for name in ["c1", "b1", "db2"] {
        let [stop, start] = ["stop", "start"].map(|what| first(&operations, &format!("{name}: {what}")));
        for at in stop..=start + 1 {
            let scene = Scene::new(STACK, BACKUP).await;
            let cluster = scene.cluster.clone();
            let removal = Effect::Call(Arc::new(move || cluster.operator_removes(name)));
            let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, removal);
            let report = scene.run(&scene.orchestrator(Some(&faults))).await;
            let said = format!("{:?} {:?}", report.failures, report.attention);
            let misleads = said.contains("no container") || said.contains("has exited");
            assert!(said.contains("was removed") && !misleads, "{name} at {at}: {said}");
            assert_eq!(scene.store.open_runs(), [], "{name} at {at}: {said}");
        }
    }
}

#[tokio::test]
async fn a_companion_that_was_unhealthy_before_gets_its_whole_timeout_only_on_restored_data() {
    for (name, job, outcome, timeouts) in [
        ("app3", RESTORE, Outcome::Attention, 0),
        ("db2", BACKUP, Outcome::Attention, 0),
        ("db2", RESTORE, Outcome::Failed, 1),
    ] {
        let scene = Scene::new(STACK, job).await;
        scene
            .cluster
            .with(name, |one| one.boots_in = Duration::from_secs(1 << 30));
        scene.cluster.clock().advance(Duration::from_secs(100));
        let (orchestrator, from) = (scene.orchestrator(None), scene.cluster.clock().elapsed());
        let report = scene.run(&orchestrator).await;
        let took = scene.cluster.clock().elapsed().saturating_sub(from).as_secs();
        assert_eq!(
            (report.outcome, took / orchestrator.settings.ready_timeout.as_secs()),
            (outcome, timeouts),
            "{report:#?}"
        );
        assert_named(&report, "unhealthy before");
        assert_eq!(down(&scene), [""; 0]);
    }
}

#[tokio::test]
async fn changes_that_do_not_fit_into_the_freeze_are_refused() {
    let (scene, report) = run(INSTANT, |cluster| cluster.with("db2", |db| db.changes_too_much = true)).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    assert!(report.verdict.contains("--cold"), "{report:#?}");
    scene.check_whole("too many changes");
}

#[tokio::test]
async fn an_undo_says_what_a_companion_has_written_and_what_it_may_have_damaged() {
    for (damage, outcome) in [
        (vec![], Outcome::Failed),
        (vec!["mixed".to_owned()], Outcome::NeedsPerson),
    ] {
        let (scene, report) = run(RESTORE, |cluster| {
            cluster.with("db2", |db| (db.exits_on_restored, db.damage) = (true, damage.clone()))
        })
        .await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert!(
            report.warnings.concat().contains(&report.kept[0].dirs[0].path),
            "{report:#?}"
        );
        // The restore that mends it must be possible.
        assert_eq!(scene.store.open_runs(), []);
        let next = scene
            .orchestrator(None)
            .prepare_power(Operation::Restart, &[], false)
            .await;
        for said in [report.verdict, format!("{:?}", next.findings)] {
            assert_eq!(said.contains("db2 may be damaged"), !damage.is_empty(), "{said}");
        }
    }
}
