//! Nodes that stop and start at the same time.

use std::collections::BTreeSet;
use std::sync::Arc;

use kbo_core::ids::NodeName;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{BackupRequest, Orchestrator};
use kbo_core::plan::Overlap;
use kbo_core::ports::monitor::MonitorEvent;
use kbo_core::ports::node::NodeErrorKind;
use kbo_core::preflight::Severity;
use kbo_core::run::machine::{Operation, Phase};
use kbo_core::run::report::Outcome;
use kbo_testing::{Effect, FakeCluster, Faults, MemoryStore, Moment, Recorder, Shape, breathe};

use crate::scene::{Alone, BACKUP, GROUPS, RESTORE, Scene, backup};

/// The steps of a phase as they were performed. Steps that overlapped are in one set.
fn taken(recorder: &Recorder, wanted: Phase) -> Vec<BTreeSet<String>> {
    let (mut parts, mut part, mut running, mut phase) = (vec![], BTreeSet::new(), 0, Phase::Idle);
    for event in recorder.events() {
        match event {
            MonitorEvent::Phase(next) => phase = next,
            MonitorEvent::StepStarted { step } if phase == wanted => {
                running += 1;
                part.insert(step.to_string());
            }
            MonitorEvent::StepFinished { .. } if phase == wanted => {
                running -= 1;
                if running == 0 {
                    parts.push(std::mem::take(&mut part));
                }
            }
            _ => {}
        }
    }
    assert_eq!(running, 0, "{wanted} has ended before its steps");
    parts
}

fn watched(scene: &Scene, faults: Option<&Faults>) -> (Orchestrator, Recorder) {
    let recorder = Recorder::default();
    let orchestrator = Orchestrator {
        monitor: Arc::new(recorder.clone()),
        ..scene.orchestrator(faults)
    };
    (orchestrator, recorder)
}

fn steps<const N: usize>(steps: [&str; N]) -> BTreeSet<String> {
    steps.map(str::to_owned).into()
}

/// The operation of an undisturbed run at which a node first gets this request.
async fn first(shape: Shape, job: crate::scene::Job, what: &str) -> usize {
    let operations = Scene::operations(shape, job).await;
    let at = operations.iter().position(|operation| operation == what);
    at.unwrap_or_else(|| panic!("{what} is none of {operations:?}"))
}

#[tokio::test]
async fn the_groups_that_the_plan_shows_are_those_that_go_at_once() {
    let scene = Scene::new(GROUPS, BACKUP).await;
    let (orchestrator, recorder) = watched(&scene, None);
    let prepared = orchestrator
        .prepare_backup(BackupRequest {
            kind: BackupKind::Cluster,
        })
        .await;
    let plan = prepared.plan.clone();
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    for phase in [Phase::Stopping, Phase::Starting] {
        let planned = &plan.phase(phase).expect("a phase of the plan").steps;
        let parts = plan.parts(planned);
        let planned: Vec<BTreeSet<String>> = parts
            .map(|part| part.iter().map(ToString::to_string).collect())
            .collect();
        assert_eq!(taken(&recorder, phase), planned, "{phase}");
    }
    assert_eq!(
        taken(&recorder, Phase::Stopping)[..2],
        [steps(["stop b4"]), steps(["stop b1", "stop b2", "stop b3"])]
    );
}

#[tokio::test]
async fn racks_of_the_nodes_own_configuration_keep_their_brokers_apart_and_those_of_kbo_toml_outrank_them() {
    let cluster = FakeCluster::new(Shape {
        racks: 2,
        ..Shape::new(1, 0, 4).overlapping(4)
    });
    let mut orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let text = async |orchestrator: &Orchestrator| {
        let prepared = orchestrator.prepare_power(Operation::Stop, &[], false).await;
        prepared.plan.to_string()
    };
    let shown = text(&orchestrator).await;
    assert!(
        shown.contains("stop b4 and b3 at once\n  stop b2 and b1 at once\n"),
        "{shown}"
    );
    let apart = ["b1", "b2", "b3", "b4"].map(|name| (name.parse::<NodeName>().expect("a name"), name.to_owned()));
    orchestrator.settings.overlap.racks = apart.into();
    let shown = text(&orchestrator).await;
    assert!(shown.contains("stop b4, b3, b2 and b1 at once\n"), "{shown}");
}

#[tokio::test]
async fn brokers_that_start_at_once_are_warned_of_where_unclean_elections_are_on() {
    for (parallel, expected) in [(1, 0), (2, 1)] {
        let cluster = FakeCluster::new(Shape::new(1, 0, 2).overlapping(parallel));
        cluster.with("b2", |node| node.unclean_elections = true);
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
        let prepared = orchestrator.prepare_power(Operation::Restart, &[], false).await;
        let warnings = prepared.findings.iter().filter(|finding| {
            finding.severity == Severity::Warning
                && finding.message.contains("unclean.leader.election.enable is on at b2")
        });
        assert_eq!(warnings.count(), expected, "{:#?}", prepared.findings);
    }
}

#[tokio::test]
async fn what_stops_one_node_of_a_group_lets_the_others_come_to_their_end_before_the_undo() {
    let at = first(GROUPS, BACKUP, "b2: stop").await;
    let group = steps(["stop b1", "stop b2", "stop b3"]);
    for is_failure in [true, false] {
        let scene = Scene::new(GROUPS, BACKUP).await;
        let faults = Faults::none(scene.cluster.clock());
        let (orchestrator, recorder) = watched(&scene, Some(&faults));
        let cancel = orchestrator.cancel.clone();
        let effect = match is_failure {
            true => Effect::Fail(NodeErrorKind::Io),
            false => Effect::Call(Arc::new(move || cancel.ask())),
        };
        let _planned = faults.and(at, Moment::Before, effect);
        let report = scene.run(&orchestrator).await;
        let expected = if is_failure {
            Outcome::Failed
        } else {
            Outcome::Interrupted
        };
        assert_eq!(report.outcome, expected, "{report:#?}");
        assert_eq!(taken(&recorder, Phase::Stopping), [steps(["stop b4"]), group.clone()]);
        let undone = taken(&recorder, Phase::Undoing);
        assert!(
            undone.contains(&steps(["start b1", "start b2", "start b3"])),
            "{undone:?}"
        );
        scene.check_whole("after the undo");
    }
}

#[tokio::test]
async fn a_dead_run_is_undone_in_the_groups_of_its_journal() {
    let at = first(GROUPS, RESTORE, "b3: start").await;
    let scene = Scene::new(GROUPS, RESTORE).await;
    let faults = Faults::none(scene.cluster.clock()).and(at, Moment::After, Effect::Hang);
    let orchestrator = scene.orchestrator(Some(&faults));
    tokio::select! {
        report = scene.run(&orchestrator) => panic!("it is not killed: {report:#?}"),
        () = faults.struck() => {}
    }
    let (mut orchestrator, recorder) = watched(&scene, None);
    orchestrator.settings.overlap = Overlap::default();
    let recovered = orchestrator.recover().await.expect("a recovery");
    assert_ne!(recovered.outcome(), Outcome::NeedsPerson, "{recovered:#?}");
    let undone = taken(&recorder, Phase::Undoing);
    for group in [
        steps(["stop b1", "stop b2", "stop b3"]),
        steps(["start c1", "start c2", "start c3"]),
        steps([
            "wait until b1 is ready",
            "wait until b2 is ready",
            "wait until b3 is ready",
        ]),
    ] {
        assert!(undone.contains(&group), "{group:?} is none of {undone:#?}");
    }
    scene.check_whole("after the recovery");
}

/// Downtime of a backup with twelve brokers, in seconds.
async fn window(parallel: usize) -> f64 {
    let cluster = FakeCluster::driven(Shape::new(3, 0, 12).overlapping(parallel));
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let time = async {
        loop {
            // Advance the clock when all tasks are waiting.
            for _ in 0..500 {
                breathe().await;
            }
            cluster.clock().next_moment();
        }
    };
    let report = tokio::select! {
        report = backup(&orchestrator, BackupKind::Cluster) => report,
        () = time => unreachable!("time does not end"),
    };
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    report.window_seconds.expect("a window")
}

#[tokio::test]
async fn three_at_once_keep_a_cluster_of_twelve_brokers_down_for_less_than_half_of_the_time() {
    let (one, three) = (window(1).await, window(3).await);
    assert!(three < one / 2.0, "{three} s of {one} s");
}

#[tokio::test]
async fn brokers_that_start_at_once_are_warned_of_where_a_topic_allows_unclean_elections() {
    let setup = kbo_core::ports::node::TopicSetup {
        unclean_elections: Some(true),
        ..Default::default()
    };
    for parallel in [1, 2] {
        let cluster = FakeCluster::new(Shape::new(1, 0, 2).overlapping(parallel));
        cluster.with_all(|node| node.topics = vec![("orders".to_owned(), setup)]);
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
        let kind = BackupKind::Cluster;
        for prepared in [
            orchestrator.prepare_backup(BackupRequest { kind }).await,
            orchestrator.prepare_power(Operation::Restart, &[], false).await,
        ] {
            let said = format!("{:?}", prepared.findings);
            assert_eq!(said.contains("is on for orders"), parallel > 1, "{said}");
        }
    }
}
