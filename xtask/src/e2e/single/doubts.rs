//! Starts that kbo doubts. Most remove all that they can reach, as root, and only while a file asks for that.

use std::fs;

use anyhow::{Result, ensure};

use super::project::Project;
use super::{Case, Scene};
use crate::e2e::kbo::Ran;
use crate::lab::Image;

pub(super) const CASES: &[Case] = &[
    Case::new("doubt_a_wipe_of_a_volume_around_the_log_dir_loses_nothing", |scene| {
        wiped(scene, "/var/lib/kafka/data", AROUND)
    })
    .long(),
    Case::new("doubt_a_wipe_of_a_mount_point_loses_nothing", |scene| {
        wiped(scene, "/var/lib/kafka/data", MOUNT_POINT)
    })
    .long(),
    Case::new("doubt_a_wipe_of_the_layer_loses_nothing", |scene| {
        wiped(scene, "/tmp", "services: {kafka: {restart: 'no'}}")
    })
    .long(),
    Case::new("doubt_a_script_that_deletes_a_topic_gets_no_restart_unasked", deleted).long(),
    Case::new(
        "doubt_a_companion_that_deletes_a_topic_gets_no_restart_unasked",
        deleted_by_companion,
    )
    .long(),
];

const AROUND: &str = "
services: {kafka: {volumes: ['data:/var/lib/kafka/data'], environment: {KAFKA_LOG_DIRS: /var/lib/kafka/data/a/logs}}}
volumes: {data: {}}";

const MOUNT_POINT: &str = "
services: {kafka: {volumes: ['data:/var/lib/kafka/data'], environment: {KAFKA_LOG_DIRS: /var/lib/kafka/data}}}
volumes: {data: {driver_opts: {type: none, o: bind, device: DISK}}}";

fn wiped(scene: &Scene, reach: &str, layout: &str) -> Result<()> {
    let disk = scene.dir.join("disk");
    fs::create_dir_all(&disk)?;
    let script = format!("[ ! -e /switch/on ] || find {reach} -mindepth 1 -delete; exec /etc/kafka/docker/run");
    let start =
        format!("services: {{kafka: {{user: root, volumes: ['./switch:/switch'], command: [bash, -c, '{script}']}}}}");
    let project = Project::filled(
        scene,
        Image::APACHE,
        &[&layout.replace("DISK", &disk.to_string_lossy()), &start],
    )?;
    let (kbo, switch) = (&project.kbo, project.folder.join("switch/on"));
    let renew = || {
        project.compose(&["up", "-d", "--force-recreate"])?;
        project.node.wait_for(&project.container)
    };
    let survives = |command: &dyn Fn() -> Result<Ran>| {
        let records = project.produce("orders")?;
        fs::write(&switch, "")?;
        let ran = command()?.says("wiped")?;
        fs::remove_file(&switch)?;
        for words in ran.ways_back() {
            kbo.expect(0, &words)?;
        }
        kbo.expect(0, &["start"])?;
        project.has(&records)
    };

    survives(&|| {
        let backup = kbo.expect(4, &["backup", "--cold"])?;
        ensure!(
            backup.tells("the window is longer") == (layout == MOUNT_POINT),
            "the wrong window"
        );
        Ok(backup)
    })?;
    // These records have come from a backup. On a fast machine that was within a second of the start, which proves nothing.
    kbo.expect(0, &["restart"])?;
    let check = kbo.expect(0, &["check"])?;
    ensure!(
        !check.tells("in doubt"),
        "records have survived a start, and the doubt stays"
    );
    // A new container brings the doubt back. Where a snapshot is safe, it protects without a doubt too.
    let renew_if_exposed = || if layout == MOUNT_POINT { renew() } else { Ok(()) };
    for command in [&["restart"][..], &["restore", "latest", "--only", "data", "--yes"]] {
        renew_if_exposed()?;
        survives(&|| kbo.expect(4, command))?;
    }
    renew_if_exposed()?;
    survives(&|| {
        let mut run = kbo.spawn(&["backup", "--cold"])?;
        ensure!(run.says("done step=stop")?, "the backup has stopped nothing");
        run.kill()?;
        kbo.expect(4, &["recover"])
    })?;

    renew()?;
    let (records, started) = (project.produce("orders")?, project.state("StartedAt")?);
    kbo.expect(0, &["backup", "--name", "doubted"])?
        .says("an instant one, because it is in doubt")?;
    ensure!(project.state("StartedAt")? == started, "Kafka was restarted");
    let count = || anyhow::Ok(kbo.json(&["list"])?["data"].as_array().map(Vec::len));
    let before = count()?;
    kbo.expect(0, &["stop"])?.says("in doubt")?;
    kbo.expect(0, &["start"])?;
    ensure!(count()? == before, "a harmless start has left a backup");
    project.has(&records)
}

fn deleted(scene: &mut Scene) -> Result<()> {
    let delete = "/opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:19092 --delete --topic orders";
    let script = format!("[ -e /tmp/begun ] && (sleep 10; {delete}) & touch /tmp/begun; exec /etc/kafka/docker/run");
    let start = format!("services: {{kafka: {{command: [bash, -c, '{script}']}}}}");
    let project = Project::filled(scene, Image::APACHE, &[&start])?;
    let (kbo, started, records) = (&project.kbo, project.state("StartedAt")?, project.records("orders")?);
    project.produce("other")?;
    kbo.expect(0, &["backup"])?;
    kbo.expect(0, &["backup", "--name", "seed"])?.says("kafka-topics.sh")?;
    kbo.expect(3, &["restore", "seed", "--topic", "other", "--yes"])?
        .says("kafka-topics.sh")?
        .says("--allow-restart")?;
    ensure!(project.state("StartedAt")? == started, "Kafka was restarted");
    project.has(&records)?;

    // The other topic survives this start, and that must not end the doubt.
    kbo.expect(0, &["restart"])?.says("stays")?;
    kbo.expect(0, &["check"])?.says("in doubt").map(drop)
}

fn deleted_by_companion(scene: &mut Scene) -> Result<()> {
    const APP: &str = "
services:
  app:
    image: ${IMAGE}
    init: true
    depends_on: [kafka]
    entrypoint: [sh, -c, '[ -e /tmp/begun ] && /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --delete --topic orders; touch /tmp/begun; sleep infinity']
    volumes: ['app:/app']
volumes: {app: {}}";
    let project = Project::filled(scene, Image::APACHE, &[APP])?;
    let (kbo, records) = (&project.kbo, project.records("orders")?);
    project.produce("other")?;
    kbo.expect(0, &["backup"])?;
    for command in [
        &["restore", "latest", "--topic", "other", "--yes"][..],
        &["backup", "--with-data", "app"],
    ] {
        kbo.expect(3, command)?
            .says("it would restart")?
            .says("kafka-topics.sh")?;
    }
    project.has(&records)
}
