//! A branch does what its cluster did, and says what it cannot isolate.

use std::fs;

use anyhow::{Result, ensure};

use super::{INSTANT, Project, SOON, Scene, all_of};
use crate::e2e::branch::at;
use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;
use crate::lab::{Image, hosts_of_branches};

const SETTINGS: &str = "
x-settings: &settings
  KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  KAFKA_SUPER_USERS: User:ANONYMOUS
  KAFKA_LOG_SEGMENT_DELETE_DELAY_MS: 1000
services:
  kafka: {environment: *settings}
  second:
    image: ${IMAGE}
    profiles: [later]
    environment:
      <<: *settings
      CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
      KAFKA_NODE_ID: 2
      KAFKA_PROCESS_ROLES: broker
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://second:19092,PLAINTEXT_HOST://second:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_LOG_DIRS: /tmp/kraft-combined-logs";

/// The config topic of a Connect worker, in which one of two connectors is deleted.
const CONNECTORS: &str = r#"session-key {"key":"a2V5","algorithm":"HmacSHA256","creation-timestamp":1}
connector-former {"properties":{"name":"former"}}
connector-to-billing {"properties":{"name":"to-billing","password":"hunter2"}}
"#;

pub(super) fn of_two_brokers(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[SETTINGS])?;
    fs::write(
        project.folder.join("connectors"),
        format!("{CONNECTORS}connector-former \n"),
    )?;
    project.kcat(&["-P", "-t", "pipes", "-Z", "-K", " ", "-l", "connectors"])?;
    project.produce("shop-counts-changelog")?;
    // Only now, because kcat does not reach the second broker.
    project.compose(&["up", "-d", "second"])?;
    let backed_up = scene
        .node
        .wait_for(&project.container.replace("kafka", "second"))
        .and_then(|()| project.backs_up(INSTANT));
    project.compose(&["--profile=later", "down", "--volumes", "--timeout=0"])?;
    let (records, started) = (backed_up?, project.kbo.expect(0, &["branch"])?);

    let mut client = scene.node.client_serving()?;
    let mut run = |line: &str| at(&mut client, started.stdout.trim(), line).map(drop);
    all_of([
        warns(&started, &["shop-counts-changelog", "state.dir"]),
        warns(&started, &["the topic pipes", "(to-billing)", "it is empty here"]),
        run("allow --prefix orders --operations READ"),
        run("feature --name share.version --level 0").and_then(|()| run("feature --name share.version --level 1")),
        frees_deleted_topics(scene, &mut run),
        project
            .kbo
            .expect(0, &["branch", "--", "sh", "-c", super::READ])
            .and_then(|ran| {
                ensure!(
                    ran.tells(&records) && !ran.tells("unpacking"),
                    "a deleted topic has harmed the template"
                );
                Ok(())
            }),
    ])
}

fn warns(started: &Ran, words: &[&str]) -> Result<()> {
    ensure!(words.iter().all(|word| started.tells(word)), "no warning has {words:?}");
    ensure!(!started.tells("hunter2"), "a connector's password is shown");
    Ok(())
}

fn frees_deleted_topics(scene: &Scene, run: &mut dyn FnMut(&str) -> Result<()>) -> Result<()> {
    let host = hosts_of_branches(&scene.node.name)?.concat();
    // A file that is removed keeps its space as long as Kafka has it open.
    let large =
        "open=$(for fd in /proc/$(pgrep java)/fd/*; do case $(readlink $fd) in /branches/*) echo $fd; esac; done)
        find -L /branches $open -type f -exec stat -Lc %b {} +; true";
    let has_large_file = || -> Result<bool> {
        let sizes = scene
            .node
            .docker(&["exec", "--user=65534:0", &host, "sh", "-c", large])?;
        Ok(sizes
            .lines()
            .any(|blocks| blocks.parse().is_ok_and(|blocks: u64| 512 * blocks > 2 << 20)))
    };
    run("produce --topic orders --records 4000 --size 2000")?;
    ensure!(has_large_file()?, "the records are not on the disk");
    run("delete --topic orders")?;
    wait_until("the deleted topic takes no space", SOON / 3, || Ok(!has_large_file()?))?;
    run("create --topic orders").and_then(|()| run("produce --topic orders"))
}
