//! Dead runs whose journals no undo can go by.

use std::time::Duration;

use kbo_core::ids::RunId;
use kbo_core::orchestrator::Recovered;
use kbo_core::ports::node::ContainerState;
use kbo_core::run::journal::{Entry, FORMAT, order};
use kbo_core::run::report::Outcome;
use kbo_core::run::undo::undo_steps;
use kbo_testing::{Effect, Faults, Moment, Shape, Unreadable};

use crate::scene::{BACKUP, Job, RESTORE, STACK, Scene};

const SHAPE: Shape = Shape::new(1, 0, 2);

/// A scene whose run dies before this operation, and that run.
async fn killed(job: Job, operation: &str) -> (Scene, RunId) {
    killed_on(SHAPE, job, operation).await
}

async fn killed_on(shape: Shape, job: Job, operation: &str) -> (Scene, RunId) {
    let operations = Scene::operations(shape, job).await;
    let at = operations.iter().rposition(|what| what == operation);
    let scene = Scene::new(shape, job).await;
    let faults = Faults::none(scene.cluster.clock()).and(at.expect("the operation"), Moment::Before, Effect::Hang);
    let orchestrator = scene.orchestrator(Some(&faults));
    tokio::select! {
        report = scene.run(&orchestrator) => panic!("{operation} is not reached: {report:#?}"),
        () = faults.struck() => {}
    }
    let run = scene.store.open_runs().pop().expect("an open journal");
    (scene, run)
}

async fn recovered(scene: &Scene) -> Recovered {
    scene.orchestrator(None).recover().await.expect("a recovery")
}

#[tokio::test]
async fn a_damaged_journal_is_set_aside_once_the_nodes_have_undone_the_run_alone() {
    for (job, operation) in [(BACKUP, "b1: snapshot"), (RESTORE, "c1: start")] {
        let (scene, run) = killed(job, operation).await;
        scene.cluster.crash_of_centre();
        scene.store.spoil_journal(&run, Unreadable::Damaged(3));
        let recovered = recovered(&scene).await;
        let [refused] = &recovered.refused[..] else {
            panic!("{recovered:#?}")
        };
        assert_eq!(recovered.outcome(), Outcome::Attention, "{recovered:#?}");
        let text = refused.to_string();
        for part in [
            run.as_str(),
            "line 3 is damaged",
            "all nodes are as they should be",
            ".refused",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(recovered.attention().contains(&text));
        assert_eq!(scene.store.open_runs(), vec![]);
        scene.check_whole(operation);
        scene.check_next_backup(operation).await;
    }
}

#[tokio::test]
async fn a_node_that_a_refused_run_has_left_down_is_named_once() {
    let (scene, run) = killed(BACKUP, "b1: snapshot").await;
    scene.cluster.crash_of_centre();
    scene
        .cluster
        .with("b2", |node| node.container = ContainerState::Stopped);
    scene.store.spoil_journal(&run, Unreadable::Damaged(2));
    let first = recovered(&scene).await;
    assert_eq!(first.outcome(), Outcome::NeedsPerson, "{first:#?}");
    let nodes = &first.refused[0].nodes;
    assert!(nodes.len() == 1 && nodes[0].0.as_str() == "b2", "{nodes:?}");
    assert!(nodes[0].1.contains("kbo start b2"), "{nodes:?}");
    let second = recovered(&scene).await;
    assert_eq!(
        (second.refused.len(), second.outcome()),
        (0, Outcome::Done),
        "{second:#?}"
    );
}

#[tokio::test]
async fn a_journal_in_an_order_that_no_run_writes_is_refused_with_the_line() {
    let (scene, run) = killed(BACKUP, "b1: snapshot").await;
    scene.cluster.crash_of_centre();
    // Somebody has taken the first intent out.
    scene.store.change_journal(&run, |entries| drop(entries.remove(1)));
    let recovered = recovered(&scene).await;
    let why = &recovered.refused[0].why;
    assert_eq!(why, "line 2: an outcome without an intent: stop b2");
    scene.check_whole("a refused journal");
}

#[tokio::test]
async fn a_journal_of_a_later_kbo_stays_for_that_one() {
    let (scene, run) = killed(BACKUP, "b1: snapshot").await;
    scene.store.spoil_journal(&run, Unreadable::OfALaterKbo);
    for _ in 0..2 {
        let recovered = recovered(&scene).await;
        assert_eq!(recovered.outcome(), Outcome::NeedsPerson, "{recovered:#?}");
        assert_eq!(recovered.refused[0].kept_as, None);
        assert_eq!(scene.store.open_runs(), std::slice::from_ref(&run));
    }
    let orchestrator = scene.orchestrator(None);
    assert!(
        orchestrator.is_half_restored().await.expect("the journals"),
        "it may be a restore"
    );
}

#[tokio::test]
async fn a_run_that_has_ended_and_not_closed_its_journal_is_not_undone() {
    let (scene, _) = killed(BACKUP, "store: close").await;
    scene.cluster.clock().advance(Duration::from_secs(60));
    let recovered = recovered(&scene).await;
    assert!(
        recovered.runs.is_empty() && recovered.refused.is_empty(),
        "{recovered:#?}"
    );
    assert_eq!(scene.store.open_runs(), vec![]);
    assert_eq!(scene.store.visible().len(), 1);
    scene.check_whole("an ended run");
}

fn golden(format: u32) -> String {
    format!("{}/testdata/journal-{format}.jsonl", env!("CARGO_MANIFEST_DIR"))
}

fn undo_of_golden(format: u32, shape: Shape) -> Vec<String> {
    let text = std::fs::read_to_string(golden(format)).expect("a journal");
    let head = format!("{{\"entry\":\"begin\",\"format\":{format},");
    assert!(text.starts_with(&head), "{text}");
    let entries = text.lines().map(|line| serde_json::from_str(line).expect("an entry"));
    let entries: Vec<Entry> = entries.collect();
    assert_eq!(order::check(&entries), Ok(()));
    let steps = undo_steps(&entries, &shape.cluster());
    steps.iter().map(ToString::to_string).collect()
}

#[test]
fn a_restore_of_format_2_that_was_killed_at_its_first_start_is_swapped_back() {
    let steps = undo_of_golden(2, SHAPE);
    assert_eq!(
        steps[..5],
        [
            "stop c1",
            "swap back config and data of c1",
            "swap back config and data of b1",
            "swap back config and data of b2",
            "start c1",
        ]
    );
}

#[test]
fn a_journal_of_format_3_is_undone_with_its_companions() {
    let steps = undo_of_golden(3, STACK).join(", ");
    for part in [
        "stop db2, stop app1, stop b1, stop c1, swap back",
        "swap back data of db2, start c1",
        "start app1, start db2, start app3",
    ] {
        assert!(steps.contains(part), "{steps}");
    }
}

/// The file is written once for each format, by the first run of this test that misses it, and never replaced.
#[tokio::test]
async fn the_format_that_is_written_has_a_golden_journal() {
    for (shape, operation) in [(SHAPE, "c1: start"), (STACK, "db2: start")] {
        let (scene, run) = killed_on(shape, RESTORE, operation).await;
        let entries = scene.store.journal_of(&run);
        let Entry::Begin { format, .. } = entries[0] else {
            panic!("{entries:?}")
        };
        assert_eq!(format == FORMAT, shape == SHAPE, "kbo 0.2 would undo half a stack");
        let path = golden(format);
        if !std::fs::exists(&path).expect("testdata") {
            let line = |entry| serde_json::to_string(entry).expect("a line") + "\n";
            std::fs::write(&path, entries.iter().map(line).collect::<String>()).expect("a file");
            panic!("{path} was missing and has been written: commit it, and test how a later kbo undoes it");
        }
    }
}
