//! Set-ups that a restart harms: scripts that wipe or format, ports that move, and companions that write at each start.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::field::VOLUME;
use super::project::{INSTANT, Project, RESTORE};
use super::{Case, Scene};
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Image, Single};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "harm_a_command_that_wipes_gets_an_instant_backup_and_its_hint_loses_nothing",
        |scene| {
            announced(
                scene,
                &format!("rm -rf /tmp/kraft-combined-logs/* && {DRAWS}"),
                "rm -rf",
            )
        },
    )
    .long(),
    Case::new(
        "harm_a_command_that_draws_an_id_gets_an_instant_backup_and_its_hint_loses_nothing",
        |scene| announced(scene, DRAWS, "new cluster id"),
    )
    .long(),
    Case::new("harm_a_hidden_wipe_is_called_that_and_loses_nothing", hidden_wipe).long(),
    Case::new("harm_a_killed_backup_keeps_what_its_start_has_wiped", killed).long(),
    Case::new("harm_a_backup_exists_although_kafka_cannot_start_again", failed_start).long(),
    Case::new(
        "harm_a_reset_names_a_seeder_a_moved_port_and_the_hooks_of_compose",
        seeder,
    )
    .long(),
    Case::new("harm_the_clients_of_testcontainers_keep_their_kafka", testcontainers).long(),
];

const DRAWS: &str = "CLUSTER_ID=$$(/opt/kafka/bin/kafka-storage.sh random-uuid) exec /etc/kafka/docker/run";

/// No reading of the script shows what it does.
const HIDDEN: &str = "$$(echo rm) -rf /var/lib/kafka/data/*; exec /etc/kafka/docker/run";

const SEEDER: &str = "
services:
  seed:
    image: ${IMAGE}
    depends_on: [kafka]
    ports: ['127.0.0.1::8080']
    init: true
    command:
      - bash
      - -c
      - |
        until : </dev/tcp/kafka/19092; do sleep 1; done 2>/dev/null
        seq 5 | /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server kafka:19092 --topic samples
        touch /tmp/seeded
        sleep infinity";

/// It ends without stopping the container.
const TESTCONTAINERS: &str = "
import os, sys
from testcontainers.kafka import KafkaContainer
kafka = KafkaContainer(sys.argv[1]).with_kraft().with_name(sys.argv[2]).start(timeout=180)
print(kafka.get_bootstrap_server(), flush=True)
os._exit(0)";

fn command(script: &str) -> String {
    format!("services: {{kafka: {{command: [bash, -c, '{script}']}}}}")
}

const MENDED: &str = "services: {kafka: {command: [/etc/kafka/docker/run]}}";

fn announced(scene: &Scene, script: &str, reason: &str) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[&command(script)])?;
    let (started, records) = (project.state("StartedAt")?, project.records("orders")?);
    project.kbo.expect(0, &["check"])?.says(reason)?;
    project
        .kbo
        .expect(0, &["backup", "--name", "seed"])?
        .says("instant")?
        .says(reason)?;
    project.has(&records)?;
    for args in [
        &["backup", "--cold"][..],
        RESTORE,
        &["reset", "seed"],
        &["stop"],
        &["restart"],
    ] {
        project.kbo.expect(3, args)?.says(reason)?.says("in its command")?;
    }
    ensure!(project.state("StartedAt")? == started, "Kafka was restarted");

    let records = project.produce("orders")?;
    project.backs_up(INSTANT)?;
    let manifest = project.kbo.json(&["show", "latest"])?;
    let id = manifest["data"]["cluster_id"]
        .as_str()
        .context("the backup has no cluster id")?;
    project
        .kbo
        .expect(3, &["stop"])?
        .says(&format!("fixed cluster id {id}"))?;
    project.change(MENDED)?;
    project.change(&format!("services: {{kafka: {{environment: {{CLUSTER_ID: '{id}'}}}}}}"))?;
    project.up()?;
    project.kbo.expect(0, &[RESTORE, &["--only", "data"]].concat())?;
    project.has(&records)
}

fn hidden_wipe(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[VOLUME, &command(HIDDEN)])?;
    let first = project.records("orders")?;
    let backup = project
        .kbo
        .expect(4, &["backup", "--cold", "--json"])?
        .says("wiped")?
        .document()?;
    let id = backup["id"].as_str().context("there is no backup")?;

    project.produce("orders")?;
    let second = project.produce("orders")?;
    let restore = project.kbo.expect(4, &["restore", id, "--yes"])?.says("wiped")?;
    ensure!(
        !restore.tells("as it was found"),
        "the cluster is said to be as it was found"
    );
    let listed = project.kbo.json(&["list"])?;
    ensure!(listed["data"][0]["state"] == "good", "the backup is blamed: {listed}");

    project.kbo.expect(0, &["backup"])?;
    project.change(MENDED)?;
    project.up()?;
    project.has(&second)?;
    project.kbo.expect(0, &["restore", id, "--yes"])?;
    project.has(&first)
}

fn killed(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[VOLUME, &command(HIDDEN)])?;
    for is_alone in [true, false] {
        let records = project.produce("orders")?;
        let grace = if is_alone { "5" } else { "600" };
        let mut run = project
            .kbo
            .with("KBO_LIMITS_LEASE_GRACE_SECONDS", grace)
            .spawn(&["backup", "--cold"])?;
        ensure!(run.says("done step=snapshot")?, "the backup has taken no snapshot");
        run.kill()?;
        if is_alone {
            wait_until("the agent has kept the snapshot", Duration::from_secs(180), || {
                std::thread::sleep(Duration::from_secs(3));
                Ok(project.kbo.run(&["status"])?.tells("kbo previous restore"))
            })?;
        }
        project
            .kbo
            .expect(4, &["recover"])?
            .says("wiped")?
            .says("kbo previous restore")?;
        project.change(MENDED)?;
        project.up()?;
        project.kbo.expect(0, &["previous", "restore", "--yes"])?;
        project.has(&records)?;
        project.change(&command(HIDDEN))?;
        project.up()?;
    }
    Ok(())
}

fn failed_start(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[&command(DRAWS)])?;
    let backup = project
        .kbo
        .expect(4, &["backup", "--cold", "--trust-restart", "--json"])?
        .document()?;
    let id = backup["id"].as_str().context("there is no backup")?;
    project.kbo.expect(0, &["verify", id, "--deep"])?;
    project
        .kbo
        .expect(0, &["cat", id, "orders"])?
        .says("value-19")
        .map(drop)
}

fn seeder(scene: &mut Scene) -> Result<()> {
    // A script that only looks as if it did harm.
    let script = "rm -rf /tmp/kraft-combined-logs/lost+found; exec /etc/kafka/docker/run";
    let project = Project::filled(scene, Image::APACHE, &[SEEDER, &command(script)])?;
    let seeded = "timeout 120 sh -c 'until test -e /tmp/seeded; do sleep 1; done'";
    project.compose(&["exec", "-T", "seed", "sh", "-c", seeded])?;
    project.backs_up(&["backup", "--cold", "--name", "seeded"])?;
    // Not every Compose knows the key, so the file has it only while kbo runs.
    let file = project.folder.join("change-1.yml");
    std::fs::write(&file, format!("{SEEDER}\n    post_start: [{{command: 'true'}}]\n"))?;
    let reset = project.kbo.expect(0, &["reset", "seeded"]);
    std::fs::write(file, SEEDER)?;
    let reset = reset?.says("samples by 5 records")?.says("kbo.companion=false")?;
    let port = project.compose(&["port", "seed", "8080"])?;
    let port = port.trim().rsplit(':').next().unwrap_or_default();
    reset.says("post_start")?.says(&format!(" to {port};")).map(drop)
}

fn testcontainers(scene: &mut Scene) -> Result<()> {
    let (project, node) = (Project::empty(scene)?, &scene.node);
    // The package reads Confluent's version from the tag.
    let image = "kbo-lab-testcontainers:8.0.0";
    node.docker(&["tag", &Image::CONFLUENT.provide(&Single::version())?, image])?;
    let mut python = Command::new(lab::python(&["testcontainers"])?);
    python.args(["-c", TESTCONTAINERS, image, &node.name]);
    let address = project.run(
        python
            .env("TESTCONTAINERS_RYUK_DISABLED", "true")
            .env("DOCKER_HOST", Single::ENGINE),
    )?;
    let kcat = |script: &str| project.run(Command::new("sh").args(["-c", script, address.trim()]));
    let has_records = || {
        let records = kcat("timeout 60 kcat -q -b $0 -C -t orders -e")?;
        ensure!(records.lines().count() == 5, "the client reads {records:?}");
        Ok(())
    };
    kcat("seq 5 | timeout 60 kcat -b $0 -P -t orders")?;
    let kbo = |code, args: &[&str]| project.kbo.expect(code, &[args, &["--container", &node.name]].concat());
    kbo(0, &["backup", "--name", "seed"])?.says("instant")?;
    has_records()?;
    kbo(3, &["reset", "seed"])?.says("fixed port")?;
    has_records()?;
    kbo(7, &["restart", "--trust-restart"])?
        .says("cut off")?
        .says("no longer do")
        .map(drop)
}
