//! Starts that kbo cannot call harmless. The simulation has those that wipe while something else goes wrong.

use kbo_core::container::Body;
use kbo_core::orchestrator::{CreateRequest, Orchestrator, Prepared};
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::run::machine::{Operation, Phase};
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, Moment, Shape, doubtful_start};
use serde_json::json;

use crate::harm::{announces, power};
use crate::scene::{Alone, BACKUP, Job, SHAPES, Scene};

fn doubt(cluster: &FakeCluster, is_exposed: bool, wipes: bool) {
    cluster.with_all(|node| (node.start_risk, node.wipes) = (Some(doubtful_start(is_exposed)), wipes));
}

fn finds(report: &Report, text: &str) -> bool {
    report.findings.iter().any(|finding| finding.to_string().contains(text))
}

#[tokio::test]
async fn only_a_doubt_about_an_exposed_node_makes_the_window_longer() {
    for (is_exposed, has_survivors, is_trusted) in [
        (true, false, false),
        (false, false, false),
        (true, true, false),
        (true, false, true),
    ] {
        let mut risk = doubtful_start(is_exposed);
        risk.has_survivors = has_survivors;
        let scene = Scene::new(Shape::COMBINED, BACKUP).await;
        scene.cluster.with_all(|node| node.start_risk = Some(risk.clone()));
        let mut orchestrator = scene.orchestrator(None);
        orchestrator.settings.trusts_restarts = is_trusted;
        let report = scene.run(&orchestrator).await;
        scene.check(&report, "a cold backup");
        let at = |phase| report.phases.iter().position(|time| time.phase == phase);
        let is_longer = is_exposed && !has_survivors && !is_trusted;
        let found = (
            report.outcome,
            at(Phase::Committing) < at(Phase::Starting),
            finds(&report, "the window is longer"),
        );
        assert_eq!(found, (Outcome::Done, is_longer, is_longer), "{report:#?}");
    }
}

#[tokio::test]
async fn a_doubt_refuses_nothing_and_leaves_nothing_after_a_harmless_start() {
    for (shape, is_exposed) in SHAPES.into_iter().flat_map(|shape| [(shape, false), (shape, true)]) {
        let scene = Scene::with(shape, Job::ProvenRestore, |cluster| doubt(cluster, is_exposed, false)).await;
        let orchestrator = scene.orchestrator(None);
        let reports = [
            scene.run(&orchestrator).await,
            power(&orchestrator, Operation::Restart).await,
            power(&orchestrator, Operation::RollingRestart).await,
            power(&orchestrator, Operation::Stop).await,
        ];
        assert_eq!(scene.store.visible(), scene.visible, "{reports:#?}");
        for report in reports
            .into_iter()
            .chain([power(&orchestrator, Operation::Start).await])
        {
            assert!(
                report.outcome == Outcome::Done && finds(&report, "in doubt"),
                "{report:#?}"
            );
        }
        assert!(scene.cluster.leftovers().is_empty() && scene.cluster.content() == scene.restored);
    }
}

#[tokio::test]
async fn a_wipe_of_an_exposed_node_names_the_backup_that_was_made_first() {
    for operation in [Operation::Restore, Operation::Restart, Operation::RollingRestart] {
        let scene = Scene::with(Shape::SINGLE, Job::ProvenRestore, |cluster| doubt(cluster, true, true)).await;
        let report = match operation {
            Operation::Restore => scene.run(&scene.orchestrator(None)).await,
            _ => power(&scene.orchestrator(None), operation).await,
        };
        let saved = &scene.store.visible()[1];
        assert!(
            report.verdict.contains(&format!("`kbo restore {saved} --only data`")),
            "{report:#?}"
        );
        let is_hidden = scene.store.manifest_of(saved).unwrap().precedes_restore();
        assert_eq!(is_hidden, operation == Operation::Restore);
    }
}

#[tokio::test]
async fn a_recovery_saves_the_records_and_starts_the_nodes_wherever_the_run_has_died() {
    for job in [BACKUP, Job::ProvenRestore] {
        for at in 0.. {
            let scene = Scene::with(Shape::COMBINED, job, |cluster| doubt(cluster, true, false)).await;
            let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Hang);
            let orchestrator = scene.orchestrator(Some(&faults));
            tokio::select! {
                _ = scene.run(&orchestrator) => break,
                () = faults.struck() => {}
            }
            let recovered = scene.orchestrator(None).recover().await.unwrap();
            let are_up = scene
                .cluster
                .states()
                .values()
                .all(|state| *state == ContainerState::Running);
            assert!(recovered.outcome().is_done() && are_up, "{job:?} {at}: {recovered:#?}");
            if faults.operations().iter().any(|name| name.ends_with("start")) {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_lease_that_is_lost_at_the_snapshot_before_a_start_leaves_no_node_down() {
    let mut struck = 0;
    for at in 0.. {
        let scene = Scene::new(Shape::COMBINED, BACKUP).await;
        doubt(&scene.cluster, false, false);
        let operations = Scene::operations(Shape::COMBINED, BACKUP).await;
        let last_stop = operations.iter().rposition(|name| name.ends_with(": stop")).unwrap();
        let death = Faults::none(scene.cluster.clock()).and(last_stop, Moment::After, Effect::Hang);
        let orchestrator = scene.orchestrator(Some(&death));
        tokio::select! {
            report = scene.run(&orchestrator) => panic!("{report:#?}"),
            () = death.struck() => {}
        }
        let loss = Effect::Fail(NodeErrorKind::LeaseLost);
        let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, loss);
        let recovered = scene.orchestrator(Some(&faults)).recover().await;
        let Some(operation) = faults.operations().get(at).cloned() else {
            break;
        };
        if operation.ends_with(": snapshot") {
            struck += 1;
            let states = scene.cluster.states();
            let are_up = states.values().all(|state| *state == ContainerState::Running);
            assert!(are_up, "{operation}: {recovered:#?}");
        }
    }
    assert!(struck > 0);
}

/// Prepares to give every node a container of another image.
async fn recreation(scene: &Scene, orchestrator: &Orchestrator) -> Prepared {
    scene
        .cluster
        .with_all(|node| node.defined = Some(json!({ "Image": "old" })));
    let body = Body(json!({ "Image": "new" }));
    let bodies = scene.cluster.states().into_keys().map(|name| (name, body.clone()));
    let request = CreateRequest::new(bodies.collect()).recreate(true);
    orchestrator.prepare_create(&request).await
}

#[tokio::test]
async fn a_new_container_does_not_start_on_records_that_only_it_puts_in_doubt() {
    let scene = Scene::new(Shape::COMBINED, BACKUP).await;
    scene.cluster.with_all(|node| node.container = ContainerState::Missing);
    let (before, orchestrator) = (scene.cluster.content(), scene.orchestrator(None));
    let prepared = recreation(&scene, &orchestrator).await;
    // Preflight could not read a container that did not exist.
    doubt(&scene.cluster, true, true);
    let report = orchestrator.execute_alone(prepared).await;
    assert!(scene.cluster.content() == before, "{report:#?}");
    let hint = report.failures[0].hint.as_ref().unwrap();
    assert!(hint.starts_with("run `kbo start`"), "{report:#?}");

    let started = power(&orchestrator, Operation::Start).await;
    assert!(started.verdict.contains("--only data`"), "{started:#?}");
    assert_eq!(scene.store.visible().len(), scene.visible.len() + 1);
}

#[tokio::test]
async fn new_containers_get_snapshots_only_if_one_of_them_is_in_doubt() {
    for is_doubted in [false, true] {
        let scene = Scene::new(Shape::COMBINED, BACKUP).await;
        let faults = Faults::none(scene.cluster.clock());
        let orchestrator = scene.orchestrator(Some(&faults));
        let prepared = recreation(&scene, &orchestrator).await;
        let names = Vec::from_iter(scene.cluster.states().into_keys());
        scene.cluster.with(names.last().unwrap().as_str(), |node| {
            node.start_risk = is_doubted.then(|| doubtful_start(false));
        });
        let report = orchestrator.execute_alone(prepared).await;
        let operations = faults.operations();
        let snapshots = operations.iter().filter(|one| one.ends_with("snapshot")).count();
        let expected = if is_doubted { names.len() } else { 0 };
        assert_eq!((report.outcome, snapshots), (Outcome::Done, expected), "{operations:?}");
    }
}

#[tokio::test]
async fn a_failed_look_at_a_new_container_gives_snapshots_to_all_nodes_or_to_none() {
    for at in 0.. {
        let scene = Scene::new(Shape::COMBINED, BACKUP).await;
        let faults = Faults::none(scene.cluster.clock()).and(at, Moment::Before, Effect::Fail(NodeErrorKind::Io));
        let orchestrator = scene.orchestrator(Some(&faults));
        let prepared = recreation(&scene, &orchestrator).await;
        let report = orchestrator.execute_alone(prepared).await;
        let operations = faults.operations();
        let Some(struck) = operations.get(at) else { break };
        let snapshots = operations.iter().filter(|one| one.ends_with("snapshot")).count();
        let is_partial = snapshots % scene.cluster.states().len() != 0;
        assert!(
            !(is_partial && report.outcome == Outcome::Done),
            "{struck}: {operations:?}"
        );
    }
}

#[tokio::test]
async fn the_refusal_of_a_wipe_names_every_container_that_the_run_has_created() {
    let scene = Scene::new(Shape::COMBINED, BACKUP).await;
    scene.cluster.with_all(|node| node.container = ContainerState::Missing);
    let orchestrator = scene.orchestrator(None);
    let prepared = recreation(&scene, &orchestrator).await;
    announces(&scene.cluster);
    let report = orchestrator.execute_alone(prepared).await;
    let names = Vec::from_iter(scene.cluster.states().into_keys().map(|name| name.to_string()));
    let (hint, removal) = (
        report.failures[0].hint.as_ref(),
        format!("`kbo remove {}`", names.join(" ")),
    );
    assert!(hint.unwrap().contains(&removal), "{report:#?}");
}

#[tokio::test]
async fn a_doubted_replacement_starts_only_with_a_copy_out_of_its_reach_or_no_records() {
    for (is_exposed, has_records, is_trusted, outcome) in [
        (true, true, false, Outcome::Failed),
        (false, true, false, Outcome::Done),
        (true, false, false, Outcome::Done),
        (true, true, true, Outcome::Done),
    ] {
        let scene = Scene::new(Shape::COMBINED, BACKUP).await;
        scene.cluster.with_all(|node| {
            for image in node.live.values_mut().flatten().flatten() {
                image.files.retain(|name, _| has_records || !name.ends_with(".log"));
            }
        });
        let mut orchestrator = scene.orchestrator(None);
        orchestrator.settings.trusts_restarts = is_trusted;
        let prepared = recreation(&scene, &orchestrator).await;
        doubt(&scene.cluster, is_exposed, false);
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert!(scene.cluster.states().values().all(|state| state.is_up()));
    }
}

#[tokio::test]
async fn a_doubt_that_records_have_ended_returns_with_a_replacement() {
    let mut risk = doubtful_start(true);
    risk.has_survivors = true;
    let scene = Scene::new(Shape::COMBINED, BACKUP).await;
    scene.cluster.with_all(|node| node.start_risk = Some(risk.clone()));
    let orchestrator = scene.orchestrator(None);
    let report = orchestrator
        .execute_alone(recreation(&scene, &orchestrator).await)
        .await;
    assert!(
        report.outcome == Outcome::Done && finds(&report, "saves them to the store"),
        "{report:#?}"
    );
}
