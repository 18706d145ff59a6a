//! Nodes that hang, restart or reboot during a run, and a store that hangs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kbo_core::orchestrator::Settings;
use kbo_core::ports::monitor::{Monitor, MonitorEvent};
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::run::machine::Phase;
use kbo_core::run::report::Outcome;
use kbo_testing::{Effect, FakeCluster, Faults, Moment, Recorder, Shape};

use crate::scene::{BACKUP, Job, RESTORE, Scene};

/// The operations on nodes, with their numbers. The store has its own deadlines.
async fn of_nodes(shape: Shape, job: Job) -> Vec<(usize, String)> {
    let operations = Scene::operations(shape, job).await.into_iter().enumerate();
    operations
        .filter(|(_, what)| !what.starts_with("store") && !what.starts_with("journal"))
        .collect()
}

#[tokio::test]
async fn an_operation_that_never_returns_is_given_up_and_the_cluster_is_as_found() {
    for job in [BACKUP, RESTORE] {
        for (at, what) in of_nodes(Shape::new(1, 0, 2), job).await {
            for moment in [Moment::Before, Moment::After] {
                let label = format!("{job:?}: hangs {moment:?} operation {at}, {what}");
                let scene = Scene::new(Shape::new(1, 0, 2), job).await;
                let faults = Faults::none(scene.cluster.clock()).and(at, moment, Effect::Hang);
                let report = scene.run(&scene.orchestrator(Some(&faults))).await;
                assert_ne!(report.outcome, Outcome::NeedsPerson, "{label}\n{report:#?}");
                scene.check(&report, &label);
            }
        }
    }
}

#[tokio::test]
async fn a_slow_look_at_a_container_undoes_no_run() {
    let (job, shape) = (BACKUP, Shape::THREE_AND_THREE);
    let mut looks = of_nodes(shape, job).await;
    looks.retain(|(_, what)| what.ends_with(": look"));
    assert!(!looks.is_empty());
    for (at, what) in looks {
        let scene = Scene::new(shape, job).await;
        let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Hang);
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        assert_eq!(report.outcome, Outcome::Done, "operation {at}, {what}\n{report:#?}");
    }
}

#[tokio::test]
async fn an_engine_that_restarts_and_a_machine_that_reboots_leave_the_cluster_as_found() {
    for seconds in [10, 90] {
        for job in [BACKUP, RESTORE] {
            for (at, what) in of_nodes(Shape::new(3, 0, 2), job).await {
                for moment in [Moment::Before, Moment::After] {
                    let label = format!("{job:?}: away for {seconds} s {moment:?} operation {at}, {what}");
                    let scene = Scene::new(Shape::new(3, 0, 2), job).await;
                    let away = Effect::Away(Duration::from_secs(seconds));
                    let faults = Faults::none(scene.cluster.clock()).and(at, moment, away);
                    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
                    assert_ne!(report.outcome, Outcome::NeedsPerson, "{label}\n{report:#?}");
                    scene.check(&report, &label);
                }
            }
        }
    }
}

#[tokio::test]
async fn a_node_that_hangs_for_good_keeps_no_other_node_down_and_is_named() {
    let shape = Shape::THREE_AND_THREE;
    for job in [BACKUP, RESTORE] {
        for (at, what) in of_nodes(shape, job).await {
            let label = format!("{job:?}: frozen at operation {at}, {what}");
            let scene = Scene::new(shape, job).await;
            let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Freeze);
            let mut orchestrator = scene.orchestrator(Some(&faults));
            let undone_from = Arc::new(UndoneFrom(scene.cluster.clone(), Mutex::default()));
            orchestrator.monitor = undone_from.clone();
            let report = scene.run(&orchestrator).await;
            let undone_from = *undone_from.1.lock().expect("no panic");
            if !undone_from.is_zero() {
                // Removing files may take half an hour, but not on a node that has stopped answering.
                let took = scene.cluster.clock().elapsed() - undone_from;
                assert!(took < Duration::from_secs(1800), "{label}: the undo took {took:?}");
            }
            scene.check(&report, &label);
            if report.outcome != Outcome::NeedsPerson {
                continue;
            }
            let frozen = what.split(':').next().unwrap_or_default();
            let told = report
                .failures
                .iter()
                .any(|failure| failure.to_string().contains(frozen));
            assert!(told, "{label}\n{report:#?}");
            // A node that may run on restored data keeps the others down, since a mixed cluster would be worse.
            let may_run_restored = report.failures.iter().any(|failure| failure.step.starts_with("stop"));
            for (name, state) in scene.cluster.states() {
                let is_as_found = state == ContainerState::Running || name.as_str() == frozen;
                assert!(
                    is_as_found || may_run_restored,
                    "{label}: {name} is {state}\n{report:#?}"
                );
            }
            faults.mend();
            scene.check_recovery(&label).await;
            scene.check_next_backup(&label).await;
        }
    }
}

#[tokio::test]
async fn a_linked_restore_that_is_undone_does_not_wait_for_the_hung_node_again() {
    let links = |cluster: &FakeCluster| cluster.serving(|serving| serving.links = true);
    let linked = || Scene::with(Shape::THREE_AND_THREE, Job::ProvenRestore, links);
    let usual = linked().await;
    let faults = Faults::none(usual.cluster.clock());
    usual.run(&usual.orchestrator(Some(&faults))).await;
    let staging = faults.operations().iter().position(|what| what == "b1: stage");

    let scene = linked().await;
    let faults = Faults::none(scene.cluster.clock()).and(staging.expect("b1 stages"), Moment::Before, Effect::Freeze);
    let from = scene.cluster.clock().elapsed();
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    scene.check(&report, "frozen in staging");
    let took = scene.cluster.clock().elapsed() - from;
    assert!(took < Duration::from_secs(1200), "{took:?}\n{report:#?}");
    faults.mend();
    scene.check_recovery("frozen in staging").await;
}

#[tokio::test]
async fn however_many_nodes_hang_an_undo_has_the_others_up_within_one_deadline() {
    let deadline = Settings::default().node_timeout;
    let mut measured = 0;
    let shape = Shape::THREE_AND_THREE;
    for job in [BACKUP, RESTORE] {
        let operations = Scene::operations(shape, job).await;
        let usual = Scene::new(shape, job).await;
        let usual = usual.run(&usual.orchestrator(None)).await.window_seconds;
        let usual = Duration::from_secs_f64(usual.expect("a window"));
        let last_stop = operations.iter().rposition(|what| what.ends_with(": stop"));
        let first_start = operations.iter().position(|what| what.ends_with(": start"));
        let all_hung = [vec!["b2"], vec!["b1", "b3"], vec!["c3"], vec!["c3", "b1"]];
        for (hung, whole) in all_hung.iter().flat_map(|hung| [(hung, false), (hung, true)]) {
            let window = last_stop.expect("a stop") + 1..first_start.expect("a start");
            for (at, what) in operations.iter().enumerate().filter(|(at, _)| window.contains(at)) {
                let is_node = ["b", "c"].iter().any(|role| what.starts_with(role));
                if !is_node || hung.iter().any(|name| what.starts_with(name)) {
                    continue;
                }
                let label = format!("{job:?}: {hung:?} hang at operation {at}, {what}");
                let scene = Scene::new(shape, job).await;
                let faults = Faults::none(scene.cluster.clock());
                let (freezing, names) = (faults.clone(), hung.clone());
                let hang = Effect::Call(Arc::new(move || {
                    for name in &names {
                        match whole {
                            true => freezing.freeze(name),
                            false => freezing.freeze_engine(name),
                        }
                    }
                }));
                let faults =
                    faults
                        .and(at, Moment::Before, hang)
                        .and(at, Moment::After, Effect::Fail(NodeErrorKind::Io));
                let mut orchestrator = scene.orchestrator(Some(&faults));
                let undone_from = Arc::new(UndoneFrom(scene.cluster.clone(), Mutex::default()));
                orchestrator.monitor = undone_from.clone();
                let report = scene.run(&orchestrator).await;
                let undone_from = *undone_from.1.lock().expect("no panic");
                // After an inspection that only provides information the run continues. And a node that may run on
                // restored data keeps the others down.
                let may_run_restored = report.failures.iter().any(|failure| failure.step.starts_with("stop"));
                if report.outcome.is_done() || may_run_restored {
                    continue;
                }
                measured += 1;
                assert_eq!(report.outcome, Outcome::NeedsPerson, "{label}\n{report:#?}");
                for (name, state) in scene.cluster.states() {
                    if hung.contains(&name.as_str()) {
                        continue;
                    }
                    assert_eq!(state, ContainerState::Running, "{label}: {name}\n{report:#?}");
                    let after = scene.cluster.since(&name).saturating_sub(undone_from);
                    assert!(
                        after <= deadline + usual * 2 + FOLLOWED,
                        "{label}: {name} is up after {after:?}, usually {usual:?}\n{report:#?}"
                    );
                }
                faults.mend();
                scene.check_recovery(&label).await;
            }
        }
    }
    assert!(measured > 100, "{measured}");
}

/// Records when the undo began.
struct UndoneFrom(FakeCluster, Mutex<Duration>);

impl Monitor for UndoneFrom {
    fn event(&self, event: MonitorEvent) {
        if event == MonitorEvent::Phase(Phase::Undoing) {
            *self.1.lock().expect("no panic") = self.0.clock().elapsed();
        }
    }
}

/// If the leader's node hangs, its followers are trusted after this time.
const FOLLOWED: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_claim_that_waits_long_says_for_which_node() {
    let scene = Scene::new(Shape::new(1, 0, 2), BACKUP).await;
    let faults = Faults::none(scene.cluster.clock());
    faults.freeze("b1");
    let mut orchestrator = scene.orchestrator(Some(&faults));
    let recorder = Recorder::default();
    orchestrator.monitor = Arc::new(recorder.clone());
    assert_eq!(orchestrator.settle().await, vec![]);
    let said = recorder.events().into_iter().filter_map(|event| match event {
        MonitorEvent::Waiting(waiting) => Some(waiting.to_string()),
        _ => None,
    });
    let said: Vec<String> = said.collect();
    assert!(
        !said.is_empty() && said.iter().all(|text| text.starts_with("b1")),
        "{said:?}"
    );
}

#[tokio::test]
async fn a_store_that_hangs_in_the_window_keeps_the_cluster_down_no_longer_than_its_deadline() {
    const DEADLINE: Duration = Duration::from_secs(30);
    let shape = Shape::new(3, 0, 2);
    for job in [BACKUP, RESTORE] {
        let undisturbed = Scene::new(shape, job).await;
        let usual = undisturbed.run(&undisturbed.orchestrator(None)).await.window_seconds;
        let operations = Scene::operations(shape, job).await;
        let first_stop = operations.iter().position(|what| what.ends_with(": stop"));
        let closed = operations.iter().rposition(|what| what == "store: close");
        let last_agreement = operations.iter().rposition(|what| what.ends_with(": agree"));
        let line_that_keeps = last_agreement.map(|at| at + 2);
        let mut asked = BTreeSet::new();
        for (at, what) in operations.iter().enumerate().skip(first_stop.expect("a stop")) {
            let Some(what) = what.strip_prefix("store: ") else {
                continue;
            };
            // `After`: the disk has done the work without answering, like a frozen disk when it thaws.
            for moment in [Moment::Before, Moment::After] {
                let label = format!("{job:?}: the store hangs {moment:?} operation {at}, {what}");
                let scene = Scene::new(shape, job).await;
                let faults = Faults::none(scene.cluster.clock()).and(at, moment, Effect::GiveUp(DEADLINE));
                let report = scene.run(&scene.orchestrator(Some(&faults))).await;
                if Some(at) == line_that_keeps {
                    // It may have been written, and then a recovery would not know of an undo.
                    let are_up = scene.cluster.states().values().all(|state| state.is_up());
                    assert!(are_up && scene.cluster.content() == scene.restored, "{label}");
                    assert_eq!(report.outcome, Outcome::NeedsPerson, "{label}\n{report:#?}");
                } else {
                    assert_ne!(report.outcome, Outcome::NeedsPerson, "{label}\n{report:#?}");
                }
                scene.check(&report, &label);
                let told: Vec<String> = report.failures.iter().map(ToString::to_string).collect();
                let words = format!("hangs: no answer within 30 s to: {what}");
                if report.outcome.is_done() {
                    // The run is committed or kept. Once the journal is closed, further results may stay unknown.
                    let is_told = report.warnings.iter().any(|warning| warning.contains(&words));
                    assert!(is_told || Some(at) > closed, "{label}\n{report:#?}");
                } else {
                    assert!(told.iter().any(|told| told.contains(&words)), "{label}\n{report:#?}");
                    let hints = report.failures.iter().filter_map(|failure| failure.hint.as_deref());
                    assert!(
                        hints.into_iter().any(|hint| hint.contains("kbo recover")),
                        "{label}\n{report:#?}"
                    );
                }
                // The undo starts what was stopped, which takes no longer than the regular start.
                let most = DEADLINE.as_secs_f64() + 2.0 * usual.expect("a window");
                assert!(
                    report.window_seconds.is_none_or(|seconds| seconds <= most),
                    "{label}\n{report:#?}"
                );
                faults.mend();
                scene.check_recovery(&label).await;
                scene.check_next_backup(&label).await;
                asked.insert(what.to_owned());
            }
        }
        assert!(asked.contains("append"), "{asked:?}");
        if job == BACKUP {
            assert!(
                ["create", "write", "finish", "commit"]
                    .iter()
                    .all(|what| asked.contains(*what)),
                "{asked:?}"
            );
        }
    }
}
