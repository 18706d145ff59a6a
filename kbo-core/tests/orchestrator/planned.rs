//! What a plan tells of a run beside its steps, and that the run does that.

use std::time::Duration;

use kbo_core::container::Body;
use kbo_core::ids::RunId;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{BackupRequest, CreateRequest, Orchestrator, Prepared};
use kbo_core::plan::{Previous, prior_of};
use kbo_core::ports::node::{ContainerState, FactsRequest, UnitFacts};
use kbo_core::run::report::Outcome;
use kbo_testing::{FakeCluster, MemoryStore, Shape, Work};
use serde_json::json;

use crate::scene::{Alone, BACKUP, RESTORE, Scene, restoring};

async fn backup(orchestrator: &Orchestrator) -> Prepared {
    let kind = BackupKind::Cluster;
    orchestrator.prepare_backup(BackupRequest { kind }).await
}

#[tokio::test]
async fn a_plan_has_what_containers_are_made_of_and_shows_their_secrets_by_name_only() {
    let cluster = FakeCluster::new(Shape::new(1, 0, 2));
    cluster.with_all(|node| (node.container, node.defined) = (ContainerState::Missing, None));
    let body = Body(json!({ "Image": "kafka", "Env": ["HEAP=2g", "KEY_PASSWORD=hunter2"] }));
    let names = cluster.states().into_keys();
    let request = CreateRequest::new(names.map(|name| (name, body.clone())).collect());
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let prepared = orchestrator.prepare_create(&request).await;
    let text = prepared.plan.to_string();
    let shown =
        "container of b1, b2 and c1:\n  image: kafka\n  environment HEAP: 2g\n  environment KEY_PASSWORD: [redacted]\n";
    assert!(text.contains(shown), "{text}");
    let written = serde_json::to_string(&prepared.plan).expect("a document");
    assert!(
        !written.contains("hunter2") && written.contains("KEY_PASSWORD"),
        "{written}"
    );

    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    cluster.with_all(|node| assert_eq!(node.defined.as_ref(), Some(&body.0), "made with its secrets"));
}

#[tokio::test]
async fn a_plan_names_the_work_folders_that_its_run_removes() {
    let scene = Scene::new(Shape::new(1, 0, 2), BACKUP).await;
    let lost: RunId = "20200101T030000Z".parse().expect("a run");
    for node in ["b1", "c1"] {
        scene
            .cluster
            .with(node, |node| node.work.insert(lost.clone(), Work::default()));
    }
    let orchestrator = scene.orchestrator(None);
    let prepared = backup(&orchestrator).await;
    let text = prepared.plan.to_string();
    let shown = "left over from killed commands:\n  remove the work folder of run 20200101T030000Z on b1 and c1\n";
    assert!(text.contains(shown), "{text}");
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert_eq!(scene.cluster.leftovers(), Vec::<String>::new());
}

#[tokio::test]
async fn a_plan_names_the_dead_run_that_is_recovered_first() {
    let scene = Scene::new(Shape::new(1, 0, 2), BACKUP).await;
    let report = scene.run(&scene.orchestrator(None)).await;
    scene.store.reopen(&report.run);
    scene.cluster.clock().advance(Duration::from_secs(60));
    let text = backup(&scene.orchestrator(None)).await.plan.to_string();
    assert!(
        text.contains(&format!("clean up after the dead run {}", report.run)),
        "{text}"
    );
}

#[tokio::test]
async fn a_plan_of_a_restore_says_what_becomes_of_the_replaced_data() {
    let scene = Scene::new(Shape::new(1, 0, 2), RESTORE).await;
    let orchestrator = scene.orchestrator(None);
    let manifest = scene.store.manifest_of(&scene.visible[0]).expect("a manifest");
    for (previous, expected) in [
        (Previous::UntilReady, "removed once the nodes are ready"),
        (Previous::Keep, "kept until `kbo previous discard"),
        (Previous::Discard, "removed at the end, ready or not"),
    ] {
        let mut request = restoring(manifest.clone(), vec![kbo_core::inventory::Dataset::Data]);
        request.previous = previous;
        let plan = orchestrator.prepare_restore(request).await.plan;
        assert_eq!(plan.previous(), Some(previous));
        let text = plan.to_string();
        assert!(text.contains(&format!("replaced data:\n  {expected}")), "{text}");
    }
}

#[tokio::test]
async fn a_plan_that_is_read_back_is_the_same_but_for_its_secrets() {
    let scene = Scene::new(Shape::COMBINED, BACKUP).await;
    let plan = backup(&scene.orchestrator(None)).await.plan;
    let text = serde_json::to_string(&plan).expect("a document");
    let read: kbo_core::plan::Plan = serde_json::from_str(&text).expect("a plan");
    assert_eq!(read, plan);
    assert!(plan.rotation.is_some() && !plan.last_voters.is_empty(), "{plan}");
}

#[tokio::test]
async fn a_container_that_its_unit_is_about_to_create_again_counts_as_restarting() {
    let cluster = FakeCluster::new(Shape::new(0, 1, 0));
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let (name, node) = orchestrator.nodes.first_key_value().unwrap();
    let mut facts = node.facts(&FactsRequest { datasets: vec![] }).await.unwrap();
    facts.container = Ok(None);
    for (active, state) in [(true, ContainerState::Restarting), (false, ContainerState::Missing)] {
        facts.unit = Some(UnitFacts {
            active,
            ..UnitFacts::default()
        });
        assert_eq!(prior_of(&[(name.clone(), facts.clone())].into())[name], state);
    }
}

#[test]
fn a_start_includes_a_companion_whose_unit_has_removed_its_container() {
    let cluster = Shape::SINGLE.with_companions(&[0, 0]).cluster();
    let mut companions = cluster.companions().to_vec();
    companions[0].unit = Some("app.service".to_owned());
    let cluster = cluster.with_companions(companions).unwrap();
    let prior = cluster
        .members()
        .map(|one| (one.name().clone(), ContainerState::Missing));
    let run = kbo_core::ids::RunId::at(jiff::Timestamp::UNIX_EPOCH);
    let plan = kbo_core::plan::Plan::power(
        run,
        kbo_core::run::machine::Operation::Start,
        &[],
        &cluster,
        &prior.collect(),
    );
    assert_eq!(plan.companions, ["app1".parse().unwrap()]);
}

#[tokio::test]
async fn a_plan_shows_its_checks_where_they_are_made() {
    let scene = Scene::new(Shape::new(1, 0, 2), RESTORE).await;
    let orchestrator = scene.orchestrator(None);
    let text = backup(&orchestrator).await.plan.to_string();
    let expected = "  check that no node has run since its stop\nstarting:\n  check that no broker runs before its controllers\n  start c1\n";
    assert!(text.contains(expected), "{text}");

    let manifest = scene.store.manifest_of(&scene.visible[0]).expect("a manifest");
    let request = restoring(manifest, vec![kbo_core::inventory::Dataset::Data]);
    let text = orchestrator.prepare_restore(request).await.plan.to_string();
    assert!(
        text.contains("from here on the run is not undone\nsettling:\n"),
        "{text}"
    );
    assert!(!text.contains("companions"), "{text}");
}
