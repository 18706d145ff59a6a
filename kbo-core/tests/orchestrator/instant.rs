//! Instant backups: either all nodes are frozen at the same instant or there is no backup. Nothing stays frozen, and
//! nothing is stopped.

use std::time::Duration;

use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_core::ports::node::{ContainerState, NodeErrorKind, TopicSetup};
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, Faults, Moment, Shape};

use crate::scene::{Alone, Job, SHAPES, STACK, Scene};

const INSTANT: Job = Job::Instant(BackupKind::Cluster);

#[tokio::test]
async fn an_instant_backup_stops_nothing_and_proves_that_all_nodes_were_frozen_at_once() {
    for shape in SHAPES {
        let scene = Scene::new(shape, INSTANT).await;
        let starts = scene.cluster.states();
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        scene.check(&report, "an instant backup");
        scene.check_whole("an instant backup");
        assert_eq!((report.window_seconds, scene.cluster.states()), (None, starts));
        assert!(report.verdict.contains("cluster frozen for"), "{}", report.verdict);

        let manifest = scene
            .store
            .manifest_of(&report.id.expect("an id"))
            .expect("its manifest");
        let proof = manifest.consistency.fence().expect("the proof").clone();
        assert_eq!(proof.nodes.len(), scene.cluster.cluster().start_order().len());
        for node in &proof.nodes {
            assert!(
                node.frozen <= proof.barrier && proof.barrier <= node.thawed,
                "{proof:?}"
            );
            assert!(node.frozen_ms.is_some(), "{node:?}");
        }
        assert!(!manifest.is_unclean() && manifest.window.is_none());
        assert_eq!(manifest.archives.len(), 2 * proof.nodes.len());
    }
}

#[tokio::test]
async fn the_plan_says_that_nothing_is_stopped() {
    let scene = Scene::new(Shape::SINGLE, INSTANT).await;
    let orchestrator = scene.orchestrator(None);
    assert_eq!(orchestrator.settings.mode, Some(Mode::Instant));
    let kind = BackupKind::Data;
    let prepared = orchestrator
        .prepare_backup(kbo_core::orchestrator::BackupRequest { kind })
        .await;
    assert!(!prepared.plan.stops_anything());
    let text = prepared.plan.to_string();
    let (link, freeze) = (
        text.find("link data of x1 while it runs"),
        text.find("freeze all nodes at once"),
    );
    assert!(link < freeze && link.is_some(), "{text}");
}

#[tokio::test]
async fn a_switch_that_fires_before_all_are_frozen_voids_the_fence_and_it_is_tried_again_later() {
    let late = Duration::from_millis(700);
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    scene.cluster.with("b2", |node| node.freezes_late = late);
    let faults = Faults::none(scene.cluster.clock());
    let count = Scene::operations(Shape::THREE_AND_THREE, INSTANT).await;
    let keep = count.iter().position(|what| what.ends_with("keep")).expect("a keep");
    // At the operation that would have kept the first fence, all files are linked again. From then on the node freezes
    // fast enough.
    let cluster = scene.cluster.clone();
    let mend = move || cluster.with("b2", |node| node.freezes_late = Duration::ZERO);
    let faults = faults.and(keep, Moment::Before, Effect::Call(std::sync::Arc::new(mend)));
    let before = scene.cluster.clock().elapsed();
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    let took = scene.cluster.clock().elapsed().saturating_sub(before);
    assert!(took >= Duration::from_secs(10), "{took:?}");
    assert!(
        report.warnings.iter().any(|text| text.contains("no usable snapshot")),
        "{report:#?}"
    );
    scene.check(&report, "the second fence");
}

#[tokio::test]
async fn a_log_that_is_truncated_right_after_the_thaw_costs_another_freeze_and_not_the_backup() {
    let shape = Shape::THREE_AND_THREE;
    let operations = Scene::operations(shape, INSTANT).await;
    let keep = operations.iter().position(|what| what == "b2: keep").expect("a keep");
    let scene = Scene::new(shape, INSTANT).await;
    let faults = Faults::none(scene.cluster.clock());
    let faults = faults.and(keep, Moment::Before, Effect::Fail(NodeErrorKind::Damaged));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    let operations = faults.operations();
    assert_eq!(operations.iter().filter(|what| *what == "b2: freeze").count(), 2);
    scene.check(&report, "the second fence");
}

#[tokio::test]
async fn logs_that_are_truncated_after_each_freeze_are_not_blamed_on_a_slow_node() {
    let mut keeps = vec![];
    let report = loop {
        let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
        let faults = keeps.iter().fold(Faults::none(scene.cluster.clock()), |faults, keep| {
            faults.and(*keep, Moment::Before, Effect::Fail(NodeErrorKind::Damaged))
        });
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        if keeps.len() == 3 {
            break report;
        }
        keeps.extend(faults.operations().iter().rposition(|what| what == "b2: keep"));
    };
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    assert!(report.verdict.contains("leaders") && !report.verdict.contains("slow to freeze"));
}

#[tokio::test]
async fn a_freeze_that_catches_a_compaction_is_repeated_and_the_third_is_kept_with_a_warning() {
    for (compactions, freezes) in [(1, 2), (2, 3), (3, 3)] {
        let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
        scene
            .cluster
            .serving(|kafka| kafka.compactions.insert("b2".parse().unwrap(), compactions));
        let faults = Faults::none(scene.cluster.clock());
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        let operations = faults.operations();
        assert_eq!(operations.iter().filter(|what| *what == "b1: freeze").count(), freezes);
        let warns = report.warnings.iter().any(|text| text.contains("only as a whole"));
        assert_eq!(warns, compactions == 3, "{report:#?}");
        scene.check(&report, "a compaction");
    }
}

#[tokio::test]
async fn a_cluster_that_cannot_be_frozen_at_once_is_left_alone_after_three_tries() {
    for knob in ["late", "never"] {
        let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
        scene.cluster.with("b2", |node| match knob {
            "late" => node.freezes_late = Duration::from_millis(700),
            _ => node.cannot_freeze = true,
        });
        let faults = Faults::none(scene.cluster.clock());
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        let freezes = faults
            .operations()
            .iter()
            .filter(|what| what.ends_with("b2: freeze"))
            .count();
        assert_eq!(freezes, 3);
        let failure = &report.failures[0];
        assert!(
            failure.message.contains("3 freezes") && failure.hint.is_some(),
            "{failure:?}"
        );
        scene.check(&report, knob);
        scene.check_whole(knob);
    }
}

#[tokio::test]
async fn a_node_without_a_freezer_is_refused_with_the_way_out() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    scene.cluster.with("b2", |node| node.no_freezer = true);
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    let told = report.findings.iter().any(|finding| {
        finding.message.contains("cannot be frozen")
            && finding.hint.as_ref().is_some_and(|hint| hint.contains("--cold"))
    });
    assert!(told, "{report:#?}");
}

#[tokio::test]
async fn a_topic_that_preallocates_is_refused_though_no_brokers_file_says_so() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    let setup = TopicSetup {
        preallocates: Some(true),
        ..TopicSetup::default()
    };
    for node in scene.cluster.cluster().start_order() {
        let topics = vec![("orders".to_owned(), setup)];
        scene.cluster.with(node.name.as_str(), |node| node.topics = topics);
    }
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    let told = report
        .findings
        .iter()
        .any(|finding| finding.message.ends_with(": orders"));
    assert!(told, "{report:#?}");
    scene.check(&report, "a topic preallocates");
}

#[tokio::test]
async fn a_node_that_is_down_is_in_the_backup_as_it_lies() {
    let down = |cluster: &kbo_testing::FakeCluster| {
        cluster.with("b3", kbo_testing::NodeState::was_stopped_cleanly);
    };
    let scene = Scene::with(Shape::THREE_AND_THREE, INSTANT, down).await;
    let report = scene.run(&scene.orchestrator(None)).await;
    assert!(report.outcome.is_done(), "{report:#?}");
    scene.check(&report, "a node is down");
    let manifest = scene
        .store
        .manifest_of(&report.id.expect("an id"))
        .expect("its manifest");
    let proof = manifest.consistency.fence().expect("the proof");
    let frozen = proof.nodes.iter().filter(|node| node.frozen_ms.is_some()).count();
    assert_eq!((frozen, proof.nodes.len()), (5, 6));
    assert!(
        manifest.caveats.iter().any(|caveat| caveat.contains("b3 was stopped")),
        "{manifest:?}"
    );
}

#[tokio::test]
async fn a_node_that_dies_before_it_is_frozen_is_in_the_backup_as_it_lies_and_that_is_said() {
    let shape = Shape::THREE_AND_THREE;
    let operations = Scene::operations(shape, INSTANT).await;
    let freeze = operations
        .iter()
        .position(|what| what == "b2: freeze")
        .expect("a freeze");
    let scene = Scene::new(shape, INSTANT).await;
    let cluster = scene.cluster.clone();
    let dies = move || cluster.with("b2", |node| node.container = ContainerState::Stopped);
    let faults = Faults::none(scene.cluster.clock());
    let faults = faults.and(freeze, Moment::Before, Effect::Call(std::sync::Arc::new(dies)));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::Attention, "{report:#?}");
    assert_eq!(scene.cluster.violations(), Vec::<String>::new());
    let manifest = scene
        .store
        .manifest_of(&report.id.expect("an id"))
        .expect("its manifest");
    for told in [&report.attention, &manifest.caveats] {
        assert!(told.iter().any(|text| text.contains("b2 went down")), "{told:?}");
    }
}

/// Gives all topics these settings, and makes a backup in which b2 dies after preflight.
async fn with_a_late_death(setup: TopicSetup) -> (Scene, Report) {
    let shape = Shape::THREE_AND_THREE;
    let operations = Scene::operations(shape, INSTANT).await;
    let link = operations.iter().position(|what| what == "b2: link").expect("a link");
    let scene = Scene::new(shape, INSTANT).await;
    for node in scene.cluster.cluster().start_order() {
        let topics = vec![(String::new(), setup)];
        scene.cluster.with(node.name.as_str(), |node| node.topics = topics);
    }
    let cluster = scene.cluster.clone();
    let dies = move || cluster.with("b2", |node| node.container = ContainerState::Stopped);
    let faults = Faults::none(scene.cluster.clock());
    let faults = faults.and(link, Moment::Before, Effect::Call(std::sync::Arc::new(dies)));
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    (scene, report)
}

#[tokio::test]
async fn there_is_no_backup_in_which_an_unclean_election_could_choose_a_replica_that_fell_behind_after_preflight() {
    let (_, report) = with_a_late_death(TopicSetup {
        unclean_elections: Some(true),
        ..TopicSetup::default()
    })
    .await;
    assert_eq!((report.outcome, &report.id), (Outcome::Failed, &None), "{report:#?}");
    assert!(
        report.failures[0].message.contains("unclean.leader.election.enable"),
        "{report:#?}"
    );
}

#[tokio::test]
async fn replicas_that_cannot_be_judged_are_a_warning_or_with_unclean_elections_a_failure() {
    for (is_unclean, outcome) in [(false, Outcome::Done), (true, Outcome::Failed)] {
        let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
        let setup = TopicSetup {
            unclean_elections: Some(is_unclean),
            ..TopicSetup::default()
        };
        scene.cluster.with_all(|node| {
            node.topics = vec![(String::new(), setup)];
            node.metadata_unreadable = true;
        });
        let report = scene.run(&scene.orchestrator(None)).await;
        let is_told = report
            .warnings
            .iter()
            .any(|text| text.contains("which replicas were in sync"));
        assert!(is_told && report.outcome == outcome, "{report:#?}");
    }
}

#[tokio::test]
async fn partitions_that_fall_below_their_minimum_after_preflight_are_recorded() {
    let (scene, report) = with_a_late_death(TopicSetup {
        min_isr: Some(3),
        ..TopicSetup::default()
    })
    .await;
    let warned = report.warnings.iter().any(|text| text.contains("min.insync.replicas"));
    assert!(warned, "{report:#?}");
    let manifest = scene.store.manifest_of(&report.id.expect("an id"));
    assert_ne!(manifest.expect("its manifest").degraded, Vec::<String>::new());
}

#[tokio::test]
async fn a_freeze_waits_for_ten_seconds_after_the_last_though_another_backup_is_dated_in_the_future() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    let (orchestrator, clock) = (scene.orchestrator(None), scene.cluster.clock());
    let hour = jiff::SignedDuration::from_hours(1);
    let barrier = async |kind| {
        let prepared = orchestrator.prepare_backup(kbo_core::orchestrator::BackupRequest { kind });
        let report = orchestrator.execute_alone(prepared.await).await;
        let manifest = scene.store.manifest_of(report.id.as_ref().unwrap()).unwrap();
        manifest.consistency.fence().unwrap().barrier
    };
    clock.set_on(hour);
    barrier(BackupKind::Cluster).await;
    clock.set_on(-hour);
    let (first, second) = (barrier(BackupKind::Cluster).await, barrier(BackupKind::Data).await);
    let apart = second.duration_since(first).as_secs();
    assert!((10..20).contains(&apart), "{apart} s");
}

#[tokio::test]
async fn a_run_that_fails_after_its_freeze_ends_only_when_the_cluster_has_rested() {
    let shape = Shape::THREE_AND_THREE;
    let operations = Scene::operations(shape, INSTANT).await;
    let keep = operations.iter().position(|what| what == "b2: keep").expect("a keep");
    let scene = Scene::new(shape, INSTANT).await;
    let faults = Faults::none(scene.cluster.clock());
    let faults = faults.and(keep, Moment::Before, Effect::Fail(NodeErrorKind::Io));
    let before = scene.cluster.clock().elapsed();
    let report = scene.run(&scene.orchestrator(Some(&faults))).await;
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    let operations = faults.operations();
    assert_eq!(operations.iter().filter(|what| *what == "b2: freeze").count(), 1);
    let took = scene.cluster.clock().elapsed().saturating_sub(before);
    assert!(took >= Duration::from_secs(10), "{took:?}");
}

#[tokio::test]
async fn a_node_that_a_dead_run_has_left_frozen_is_named_and_refuses_the_next_backup() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    let orchestrator = scene.orchestrator(None);
    let dead = scene.run(&orchestrator).await.run;
    scene.cluster.clock().advance(Duration::from_secs(60));
    scene.cluster.with("b2", |node| node.frozen_by = Some(dead));
    let frozen = orchestrator.left_frozen().await;
    assert_eq!(frozen.keys().map(|name| name.as_str()).collect::<Vec<_>>(), ["b2"]);
    let report = scene.run(&orchestrator).await;
    let told = report
        .findings
        .iter()
        .any(|one| one.message.contains("and not thawed it"));
    assert!(told && report.outcome == Outcome::Refused, "{report:#?}");
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "every operation in turn")]
async fn a_failure_at_any_operation_leaves_the_cluster_running_and_no_backup_or_a_whole_one() {
    for shape in [STACK, Shape::THREE_AND_THREE, Shape::SINGLE] {
        for (at, operation) in Scene::operations(shape, INSTANT).await.iter().enumerate() {
            for (moment, effect) in [
                (Moment::Before, Effect::Fail(NodeErrorKind::Io)),
                (Moment::After, Effect::Fail(NodeErrorKind::Unreachable)),
                (Moment::After, Effect::Die(NodeErrorKind::Unreachable)),
            ] {
                let label = format!("{shape:?}: {effect:?} {moment:?} operation {at}, {operation}");
                let scene = Scene::new(shape, INSTANT).await;
                let faults = Faults::none(scene.cluster.clock()).and(at, moment, effect);
                let report = scene.run(&scene.orchestrator(Some(&faults))).await;
                // A node that nobody can tell to thaw thaws by itself.
                scene.cluster.clock().advance(Duration::from_secs(1));
                scene.check(&report, &label);
                faults.mend();
                scene.check_recovery(&label).await;
                scene.check_next_backup(&label).await;
            }
        }
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "every operation in turn")]
async fn a_centre_that_dies_at_any_operation_leaves_nothing_frozen() {
    let shape = Shape::THREE_AND_THREE.with_companions(&[1, 0]);
    for (at, operation) in Scene::operations(shape, INSTANT).await.iter().enumerate() {
        for moment in [Moment::Before, Moment::After] {
            let label = format!("killed {moment:?} operation {at}, {operation}");
            let scene = Scene::new(shape, INSTANT).await;
            let faults = Faults::none(scene.cluster.clock()).and(at, moment, Effect::Hang);
            let orchestrator = scene.orchestrator(Some(&faults));
            tokio::select! {
                report = scene.run(&orchestrator) => panic!("operation {at} is not reached: {report:#?}"),
                () = faults.struck() => {}
            }
            scene.cluster.clock().advance(Duration::from_secs(1));
            let frozen: Vec<String> = scene.cluster.leftovers();
            assert!(
                !frozen.iter().any(|left| left.contains("frozen")),
                "{label}: {frozen:?}"
            );
            assert_eq!(scene.cluster.states(), scene.found, "{label}");
            scene.check_recovery(&label).await;
            scene.check_next_backup(&label).await;
        }
    }
}

#[tokio::test]
async fn an_instant_backup_is_restored_as_any_other() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    let report = scene.run(&scene.orchestrator(None)).await;
    let manifest = scene
        .store
        .manifest_of(&report.id.expect("an id"))
        .expect("its manifest");
    scene.cluster.write_records("later");
    let datasets = BackupKind::Cluster.datasets().to_vec();
    let orchestrator = scene.orchestrator(None);
    let prepared = orchestrator
        .prepare_restore(crate::scene::restoring(manifest, datasets))
        .await;
    assert!(
        prepared.plan.notes.iter().any(|note| note.contains("instant backup")),
        "{}",
        prepared.plan
    );
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert_eq!(scene.cluster.content(), scene.original);
}

#[tokio::test]
async fn a_broker_that_recovers_for_long_is_waited_for_as_long_as_it_gets_on() {
    for gets_on in [true, false] {
        let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
        let report = scene.run(&scene.orchestrator(None)).await;
        let manifest = scene
            .store
            .manifest_of(&report.id.expect("an id"))
            .expect("its manifest");
        let orchestrator = scene.orchestrator(None);
        let takes = 3 * orchestrator.settings.ready_timeout;
        scene.cluster.clock().advance(2 * takes);
        scene
            .cluster
            .with("b2", |node| (node.boots_in, node.tells_progress) = (takes, gets_on));
        let datasets = BackupKind::Cluster.datasets().to_vec();
        let prepared = orchestrator
            .prepare_restore(crate::scene::restoring(manifest, datasets))
            .await;
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome.is_done(), gets_on, "{report:#?}");
    }
}

#[tokio::test]
async fn a_restore_that_would_leave_a_broker_down_is_refused_for_an_instant_backup() {
    let scene = Scene::new(Shape::THREE_AND_THREE, INSTANT).await;
    let orchestrator = scene.orchestrator(None);
    let report = scene.run(&orchestrator).await;
    let manifest = scene
        .store
        .manifest_of(&report.id.expect("an id"))
        .expect("its manifest");
    scene
        .cluster
        .with("b3", |node| node.container = ContainerState::Stopped);
    let datasets = vec![kbo_core::inventory::Dataset::Config, kbo_core::inventory::Dataset::Data];
    let restore = || crate::scene::restoring(manifest.clone(), datasets.clone());
    let refused = |prepared: &kbo_core::orchestrator::Prepared| {
        let mut findings = prepared.findings.iter();
        findings.any(|finding| finding.message.contains("it led last would have no leader"))
    };
    assert!(refused(&orchestrator.prepare_restore(restore()).await));
    // If all brokers are down, none is started without the others.
    for broker in ["b1", "b2"] {
        scene
            .cluster
            .with(broker, |node| node.container = ContainerState::Stopped);
    }
    assert!(!refused(&orchestrator.prepare_restore(restore()).await));
}
