//! The proof that Kafka serves a restore, the holds on retention, and the producer ids.

use std::time::Duration;

use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{BackupRequest, Prepared, ServingOptions};
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_core::topics::Metadata;
use kbo_testing::Shape;

use crate::scene::{Alone, Job, SHAPES, Scene, restoring};

async fn restore(scene: &Scene, lets_expire: bool) -> Prepared {
    let (orchestrator, manifest) = (
        scene.orchestrator(None),
        scene.store.manifest_of(&scene.visible[0]).expect("a manifest"),
    );
    let mut options = scene.cluster.serving_options(&manifest);
    options.lets_expire = lets_expire;
    let mut prepared = orchestrator
        .prepare_restore(restoring(manifest, vec![Dataset::Config, Dataset::Data]))
        .await;
    orchestrator.plan_serving(&mut prepared, options).await;
    prepared
}

async fn run(scene: &Scene, prepared: Prepared) -> Report {
    scene.orchestrator(None).execute_alone(prepared).await
}

async fn power(scene: &Scene, operation: Operation) -> Report {
    let orchestrator = scene.orchestrator(None);
    let mut prepared = orchestrator.prepare_power(operation, &[], false).await;
    orchestrator
        .plan_serving(&mut prepared, ServingOptions::default())
        .await;
    run(scene, prepared).await
}

fn warnings(prepared: &Prepared) -> String {
    prepared.findings.iter().map(|finding| finding.weighed()).collect()
}

#[tokio::test]
async fn an_old_backup_is_held_before_brokers_start_and_proven() {
    for shape in SHAPES {
        let scene = Scene::with(shape, Job::ProvenRestore, |cluster| {
            cluster.serving(|kafka| kafka.next_producer_id = 7000);
        });
        let scene = scene.await;
        let prepared = restore(&scene, false).await;
        let plan = prepared.plan.to_string();
        assert!(plan.contains("retention holds:\n  orders: retention.ms 3"), "{plan}");
        let report = run(&scene, prepared).await;
        scene.check(&report, "proven");
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        let verdict = &report.verdict;
        assert!(
            verdict.starts_with("restored and served: 1 topic, 300 records, 1 group; "),
            "{verdict}"
        );
        let kafka = scene.cluster.serving(|kafka| kafka.clone());
        assert_eq!(kafka.retentions["orders"], report.holds[0].held_ms);
        assert!(report.holds[0].held_ms > 3_660_000 && !kafka.was_late, "{kafka:?}");
        assert!(kafka.next_producer_id > 17_000, "{kafka:?}");
        assert_eq!(kafka.renewed, ["billing"]);
        assert!(kafka.fenced_in.is_empty(), "the backup is a cold one");
        let restores = scene.orchestrator(None).restores().await.unwrap();
        assert_eq!((restores.holds, restores.unproven), (report.holds, None));
    }
}

#[tokio::test]
async fn a_restore_that_is_not_served_is_undone_and_keeps_what_clients_wrote() {
    let scene = Scene::new(Shape::THREE_AND_THREE, Job::ProvenRestore).await;
    scene.cluster.serving(|kafka| kafka.lacks = 1);
    let report = run(&scene, restore(&scene, false).await).await;
    scene.check(&report, "disproven");
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    for text in [
        "orders-0 ends at offset 99 instead of 100",
        "what clients wrote meanwhile is kept",
    ] {
        assert!(report.verdict.contains(text), "{}", report.verdict);
    }
    assert_eq!((report.served, report.holds), (None, vec![]));
    let orchestrator = scene.orchestrator(None);
    assert_eq!(orchestrator.restores().await.unwrap().unproven, None);
    let back = run(&scene, orchestrator.prepare_go_back(Some(&report.run)).await).await;
    assert_eq!(back.outcome, Outcome::Done, "{back:#?}");
    assert_ne!(scene.cluster.content(), scene.original);
}

#[tokio::test]
async fn the_next_start_proves_and_holds_what_was_restored_onto_stopped_nodes_and_undoes_nothing() {
    for (lacks, outcome) in [(0, Outcome::Done), (1, Outcome::Attention)] {
        let scene = Scene::new(Shape::THREE_AND_THREE, Job::ProvenRestore).await;
        power(&scene, Operation::Stop).await;
        let prepared = restore(&scene, false).await;
        let warned = warnings(&prepared);
        assert!(warned.contains("the offsets of billing may expire"), "{warned}");
        let report = run(&scene, prepared).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        // Docker may start the nodes now.
        let held = || scene.cluster.serving(|kafka| kafka.retentions.get("orders").copied());
        assert!(held() > Some(3_660_000) && report.holds.len() == 1, "{report:#?}");
        scene.cluster.clock().advance(Duration::from_secs(3600));
        assert!(
            report.verdict.contains("unproven") && !report.verdict.contains("served"),
            "{}",
            report.verdict
        );

        scene.cluster.serving(|kafka| kafka.lacks = lacks);
        let restored = scene.cluster.content();
        let started = power(&scene, Operation::Start).await;
        assert_eq!(started.outcome, outcome, "{started:#?}");
        assert_eq!(
            started.verdict.starts_with("restored and served"),
            lacks == 0,
            "{}",
            started.verdict
        );
        assert_eq!((started.holds.len(), scene.cluster.content()), (1, restored));
        assert!(held() > Some(7_260_000), "the hold lacks the time until the start");
        // The replaced data stay as long as the restore is in doubt.
        assert_eq!(started.discarded.is_empty(), lacks > 0);
        let again = power(&scene, Operation::Restart).await;
        assert_eq!((again.served, again.discarded), (None, vec![]));
    }
}

#[tokio::test]
async fn a_restore_onto_stopped_nodes_that_cannot_hold_retention_is_undone() {
    for (lets_expire, outcome) in [(false, Outcome::Failed), (true, Outcome::Done)] {
        let scene = Scene::new(Shape::THREE_AND_THREE, Job::ProvenRestore).await;
        power(&scene, Operation::Stop).await;
        let before = scene.cluster.content();
        scene.cluster.serving(|kafka| kafka.torn_log = "b1".parse().ok());
        let report = run(&scene, restore(&scene, lets_expire).await).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert_eq!(scene.cluster.content() == before, !lets_expire);
        assert_eq!(
            report.verdict.contains("would delete records of orders"),
            !lets_expire,
            "{}",
            report.verdict
        );
    }
}

#[tokio::test]
async fn what_is_let_expire_is_told_before_the_stop() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    let prepared = restore(&scene, true).await;
    let warned = warnings(&prepared);
    assert!(
        warned.contains("--let-expire") && warned.contains("orders loses all its records"),
        "{warned}"
    );
    let report = run(&scene, prepared).await;
    assert_eq!((report.outcome, &report.holds), (Outcome::Done, &vec![]), "{report:#?}");
    assert!(report.verdict.contains("orders"), "{}", report.verdict);
    assert!(scene.cluster.serving(|kafka| kafka.retentions.is_empty()));
}

#[tokio::test]
async fn a_hold_needs_a_permission_only_if_it_cannot_be_written_into_the_metadata() {
    for (torn, denies, outcome) in [
        (None, true, Outcome::Done),
        (Some("x1"), false, Outcome::Done),
        (Some("x1"), true, Outcome::Attention),
    ] {
        let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
        let torn = torn.map(|name| name.parse().unwrap());
        scene
            .cluster
            .serving(|kafka| (kafka.torn_log, kafka.denies) = (torn, denies));
        let report = run(&scene, restore(&scene, false).await).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        let is_held = scene.cluster.serving(|kafka| kafka.retentions.contains_key("orders"));
        assert_eq!(is_held, outcome == Outcome::Done);
        assert_eq!(
            report.verdict.contains("cannot hold retention"),
            !is_held,
            "{}",
            report.verdict
        );
    }
}

#[tokio::test]
async fn the_brokers_of_an_instant_backup_are_fenced_on_every_controller_unless_a_broker_knows_more() {
    for (behind, is_clone, fenced, outcome) in [
        (&[][..], false, 3, Outcome::Done),
        (&["c1", "c3", "b1"], true, 3, Outcome::Done),
        (&["c1", "c2", "c3"], false, 0, Outcome::Done),
        (&["c1", "c2", "c3"], true, 0, Outcome::Failed),
    ] {
        let scene = Scene::new(Shape::THREE_AND_THREE, Job::Instant(BackupKind::Cluster)).await;
        let orchestrator = scene.orchestrator(None);
        let manifest = scene
            .store
            .manifest_of(&scene.run(&orchestrator).await.id.unwrap())
            .unwrap();
        let behind = behind.iter().map(|name| name.parse().unwrap()).collect();
        scene.cluster.serving(|kafka| kafka.behind = behind);
        let mut options = scene.cluster.serving_options(&manifest);
        options.starts_later = is_clone;
        let mut prepared = orchestrator
            .prepare_restore(restoring(manifest, vec![Dataset::Data]))
            .await;
        orchestrator.plan_serving(&mut prepared, options).await;
        let report = run(&scene, prepared).await;
        let found = scene.cluster.serving(|kafka| kafka.fenced_in.len());
        assert_eq!((found, report.outcome), (fenced, outcome), "{report:#?}");
    }
}

#[tokio::test]
async fn a_backup_records_the_holds_and_warns_after_their_end_until_they_are_released() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    let holds = run(&scene, restore(&scene, false).await).await.holds;
    let orchestrator = scene.orchestrator(None);
    let back_up = async || {
        scene.cluster.clock().advance(Duration::from_secs(600));
        let kind = BackupKind::Cluster;
        let mut prepared = orchestrator.prepare_backup(BackupRequest { kind }).await;
        orchestrator
            .plan_serving(&mut prepared, ServingOptions::default())
            .await;
        let warns = warnings(&prepared).contains("kbo release");
        let id = run(&scene, prepared).await.id.unwrap();
        (warns, scene.store.manifest_of(&id).unwrap().holds)
    };
    assert_eq!(back_up().await, (true, holds.clone()));
    assert_eq!(orchestrator.release(&holds).await, [].into());
    assert!(scene.cluster.serving(|kafka| kafka.retentions.is_empty()));
    assert_eq!(back_up().await, (false, vec![]));
}

#[tokio::test]
async fn the_next_start_asks_what_was_denied_and_does_not_blame_the_restore_for_what_clients_did_since() {
    for lacks in [0, 1] {
        let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
        scene.cluster.serving(|kafka| kafka.hides = true);
        let report = run(&scene, restore(&scene, false).await).await;
        assert!(
            report.verdict.contains("unproven: kbo may not ask"),
            "{}",
            report.verdict
        );
        scene
            .cluster
            .serving(|kafka| (kafka.hides, kafka.lacks) = (false, lacks));
        let started = power(&scene, Operation::Start).await;
        assert_eq!(
            (started.outcome, &started.holds),
            (Outcome::Done, &vec![]),
            "{started:#?}"
        );
        let told = if lacks == 0 {
            "restored and served"
        } else {
            "has been in use since"
        };
        assert!(started.verdict.contains(told), "{}", started.verdict);
        assert_eq!(power(&scene, Operation::Start).await.served, None);
    }
}

#[tokio::test]
async fn producer_ids_move_past_those_of_an_earlier_restore_or_the_run_says_that_they_have_not() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    for (denies, torn, least, outcome) in [
        (true, Some("x1"), 1000, Outcome::Attention),
        (false, None, 51_000, Outcome::Done),
        (false, None, 101_000, Outcome::Done),
        (true, None, 151_000, Outcome::Done),
        (true, None, 201_000, Outcome::Done),
    ] {
        let torn = torn.map(|name| name.parse().unwrap());
        // As after a wipe: only the backup knows of any.
        scene
            .cluster
            .serving(|kafka| (kafka.next_producer_id, kafka.denies, kafka.torn_log) = (1000, denies, torn));
        let report = run(&scene, restore(&scene, true).await).await;
        assert_eq!(report.outcome, outcome, "{report:#?}");
        assert_eq!(
            format!("{report:?}").contains("restart the producers"),
            outcome == Outcome::Attention,
            "{report:#?}"
        );
        assert_eq!(scene.cluster.serving(|kafka| kafka.next_producer_id), least);
    }
    power(&scene, Operation::Stop).await;
    run(&scene, restore(&scene, true).await).await;
    assert_eq!(power(&scene, Operation::Start).await.outcome, Outcome::Done);
    assert_eq!(scene.cluster.serving(|kafka| kafka.next_producer_id), 251_000);

    scene.cluster.serving(|kafka| {
        (kafka.next_producer_id, kafka.grants_single_ids) = (1000, true);
        kafka.torn_log = Some("x1".parse().unwrap());
    });
    let report = run(&scene, restore(&scene, true).await).await;
    assert_eq!(report.outcome, Outcome::Attention, "{report:#?}");
}

/// Whether the restore of a backup with these metadata is refused, and all findings. `change` gets the `node.id` of x1.
async fn fitness(scene: &Scene, change: impl FnOnce(&mut Metadata, i32)) -> (bool, String) {
    let (orchestrator, manifest) = (
        scene.orchestrator(None),
        scene.store.manifest_of(&scene.visible[0]).expect("a manifest"),
    );
    let mut options = scene.cluster.serving_options(&manifest);
    change(
        options.metadata.insert(Metadata::default()),
        manifest.nodes[0].node_id.expect("an id"),
    );
    let mut prepared = orchestrator
        .prepare_restore(restoring(manifest, vec![Dataset::Data]))
        .await;
    orchestrator.plan_serving(&mut prepared, options).await;
    (kbo_core::preflight::refuses(&prepared.findings), warnings(&prepared))
}

#[tokio::test]
async fn a_backup_whose_voters_are_not_this_clusters_is_refused() {
    for (shape, host, is_foreign) in [
        (Shape::COMBINED, "x1", false),
        (Shape::COMBINED, "x1.old", true),
        (Shape::SINGLE, "x1.old", false),
    ] {
        let scene = Scene::new(shape, Job::ProvenRestore).await;
        let (is_refused, said) = fitness(&scene, |backup, id| backup.voters = vec![(id, host.to_owned(), 9093)]).await;
        assert_eq!(
            (is_refused, said.contains("x1.old:9093, but it is at x1:9093")),
            (is_foreign, is_foreign),
            "{said}"
        );
        scene.cluster.with_all(|node| node.logged_voters = vec![1]);
        let (is_refused, said) = fitness(&scene, |_, _| {}).await;
        assert!(is_refused && said.contains("static quorum"), "{said}");
    }
}

#[tokio::test]
async fn feature_levels_that_kafka_lacks_refuse_a_restore_unless_it_may_have_been_changed() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    scene
        .cluster
        .serving(|kafka| kafka.supported = [("metadata.version".to_owned(), (7, 27))].into());
    for is_up in [true, false] {
        for (name, level, is_lacking) in [
            ("metadata.version", 27, false),
            ("metadata.version", 28, true),
            ("metadata.version", 6, true),
            ("share.version", 0, false),
            ("share.version", 1, true),
        ] {
            let (is_refused, said) =
                fitness(&scene, |backup, _| backup.features = [(name.to_owned(), level)].into()).await;
            assert_eq!(
                (is_refused, said.contains(name)),
                (is_lacking && is_up, is_lacking),
                "{said}"
            );
        }
        power(&scene, Operation::Stop).await;
    }
}

#[tokio::test]
async fn a_restore_names_the_users_whose_passwords_go_back() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    let user = |name: &str, salt: &str| (name.to_owned(), [("SCRAM-SHA-256".to_owned(), salt.to_owned())].into());
    scene
        .cluster
        .serving(|kafka| kafka.users = [user("new", "1"), user("same", "2"), user("set", "3")].into());
    let (is_refused, said) = fitness(&scene, |backup, _| {
        backup.users = [user("same", "2"), user("set", "4")].into()
    })
    .await;
    assert!(
        !is_refused && said.contains("passwords of new, set were set after"),
        "{said}"
    );
}

#[tokio::test]
async fn a_cluster_that_others_have_started_and_used_gets_no_groups_back_and_no_blame() {
    let scene = Scene::new(Shape::SINGLE, Job::ProvenRestore).await;
    power(&scene, Operation::Stop).await;
    run(&scene, restore(&scene, false).await).await;
    scene.cluster.operator_starts("x1");
    scene.cluster.clock().advance(Duration::from_secs(86_400));
    scene.cluster.serving(|kafka| kafka.lacks = 1);
    let report = power(&scene, Operation::Restart).await;
    assert_eq!((report.outcome, &report.holds), (Outcome::Done, &vec![]), "{report:#?}");
    assert!(scene.cluster.serving(|kafka| kafka.renewed.is_empty()));
    let again = power(&scene, Operation::Restart).await;
    assert_eq!((report.discarded, again.discarded), (vec![], vec![]));
}

#[tokio::test]
async fn the_coordinators_of_every_broker_are_checked_also_after_a_clean_stop() {
    for job in [Job::Backup(BackupKind::Cluster), Job::Restore { keep_previous: false }] {
        let operations = Scene::operations(Shape::THREE_AND_THREE, job).await;
        let since_the_starts = operations.iter().rev().take_while(|one| !one.contains("start"));
        let checks = since_the_starts.filter(|one| one.contains("topics"));
        assert_eq!(checks.count(), 3, "{operations:?}");
    }
}
