//! A Kafka that does not work on the directories in kbo.toml, or does not start on them.

use std::time::Duration;

use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::Shape;
use serde_json::json;

use crate::scene::{Alone, BACKUP, RESTORE, Scene};

fn told(report: &Report) -> String {
    let findings = report.findings.iter().map(ToString::to_string);
    let failures = report.failures.iter().map(ToString::to_string);
    findings
        .chain(failures)
        .chain(report.attention.clone())
        .collect::<Vec<_>>()
        .join("\n")
}

#[tokio::test]
async fn a_kafka_that_writes_elsewhere_refuses_backups_and_restores_and_its_directory_is_named() {
    for (job, node) in [(BACKUP, "b2"), (BACKUP, "c2"), (RESTORE, "b2"), (RESTORE, "c2")] {
        let scene = Scene::with(Shape::THREE_AND_THREE, job, |cluster| {
            cluster.with(node, |node| node.elsewhere_from_start = Some(1));
        })
        .await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
        let first = report.findings[0].to_string();
        assert!(
            first.starts_with(node) && first.contains("writes to /tmp/kafka-logs"),
            "{first}"
        );
        assert_eq!(scene.orchestrator(None).unused_log_dirs().await.len(), 1);
    }
}

#[tokio::test]
async fn a_kafka_that_is_still_starting_is_no_evidence() {
    let scene = Scene::new(Shape::THREE_AND_THREE, BACKUP).await;
    scene.cluster.with("b2", |node| {
        node.elsewhere_from_start = Some(1);
        node.boots_in = Duration::from_secs(86_400);
    });
    assert_eq!(scene.orchestrator(None).unused_log_dirs().await, []);
}

#[tokio::test]
async fn a_restore_is_undone_if_a_kafka_that_it_has_started_does_not_hold_the_restored_directories() {
    for node in ["b2", "c2"] {
        // The backup has started it for the second time.
        let scene = Scene::with(Shape::THREE_AND_THREE, RESTORE, |cluster| {
            cluster.with(node, |node| node.elsewhere_from_start = Some(3));
        })
        .await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
        assert!(
            told(&report).contains(node) && told(&report).contains("/tmp/kafka-logs"),
            "{report:#?}"
        );
        scene.check(&report, node);
    }
}

#[tokio::test]
async fn a_start_after_the_restore_of_a_stopped_node_keeps_the_replaced_data_if_kafka_writes_elsewhere() {
    let scene = Scene::with(Shape::SINGLE, RESTORE, |cluster| {
        cluster.with_all(|node| {
            node.was_stopped_cleanly();
            node.elsewhere_from_start = Some(1);
        });
    })
    .await;
    let orchestrator = scene.orchestrator(None);
    assert_eq!(scene.run(&orchestrator).await.outcome, Outcome::Done);
    scene.cluster.may_start();
    let start = orchestrator.prepare_power(Operation::Start, &[], false).await;
    let report = orchestrator.execute_alone(start).await;
    assert_eq!(report.outcome, Outcome::Attention, "{report:#?}");
    assert!(told(&report).contains("/tmp/kafka-logs"), "{report:#?}");
    assert_eq!((report.discarded.len(), report.kept.len()), (0, 1));
}

#[tokio::test]
async fn a_container_that_ends_is_reported_with_its_cause_long_before_the_timeout() {
    for node in ["b1", "c1"] {
        let scene = Scene::with(Shape::THREE_AND_THREE, RESTORE, |cluster| {
            cluster.with(node, |node| node.exits_on_restored = true);
        })
        .await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert!(
            told(&report).contains("has exited: java.lang.RuntimeException"),
            "{report:#?}"
        );
        let starting = report
            .phases
            .iter()
            .find(|time| time.phase == kbo_core::run::machine::Phase::Starting);
        assert!(starting.unwrap().seconds < 10.0, "{report:#?}");
    }
}

#[tokio::test]
async fn a_restore_is_refused_if_the_start_script_of_the_image_insists_on_other_ids() {
    let id = format!("CLUSTER_ID={}", kbo_testing::FakeCluster::cluster_id());
    let (apache, confluent) = (["/etc/kafka/docker/run"], ["/etc/confluent/docker/run"]);
    for (config, needs) in [
        (json!({ "Cmd": apache, "Env": ["CLUSTER_ID=other"] }), Some(id.as_str())),
        (
            json!({ "Cmd": apache, "Entrypoint": ["/__cacert_entrypoint.sh"] }),
            Some(id.as_str()),
        ),
        (
            json!({ "Cmd": confluent, "Env": [id, "KAFKA_NODE_ID=7"] }),
            Some("KAFKA_NODE_ID=1"),
        ),
        (json!({ "Cmd": apache, "Env": [id, "KAFKA_NODE_ID=1"] }), None),
        (
            json!({ "Cmd": ["sh", "-c", ". /id; /etc/kafka/docker/run"], "Env": ["CLUSTER_ID=other"] }),
            None,
        ),
    ] {
        let scene = Scene::with(Shape::SINGLE, RESTORE, |cluster| {
            cluster.with_all(|node| {
                node.defined = Some(json!({ "Config": config }));
                // Without meta.properties nothing shows that the script accepts other ids.
                let dirs = node.live.get_mut(&kbo_core::inventory::Dataset::Data).unwrap();
                dirs.iter_mut().flatten().for_each(|dir| dir.files.clear());
            });
        })
        .await;
        let report = scene.run(&scene.orchestrator(None)).await;
        assert_eq!(
            report.outcome == Outcome::Refused,
            needs.is_some(),
            "{config}: {report:#?}"
        );
        assert!(
            needs.is_none_or(|needs| told(&report).contains(&format!("set {needs}"))),
            "{report:#?}"
        );
    }
}
