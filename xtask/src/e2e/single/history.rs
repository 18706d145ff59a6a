//! Directories that are not what they seem: reformatted with the old id, not used by Kafka, or in an anonymous volume.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Case, RESTORES, Scene};
use crate::lab::Single;

pub(super) const CASES: &[Case] = &[
    Case::new("a_wiped_cluster_does_not_displace_the_last_good_backup", wiped).step_of(RESTORES),
    Case::new("a_directory_that_kafka_does_not_use_is_refused", unused).long(),
    Case::new("a_recreated_container_keeps_its_anonymous_volume", anonymous).long(),
];

fn wiped(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 100)?;
    let old = scene.back_up()?;
    scene.node.wipe()?;
    scene.node.create()?;
    for command in ["check", "backup"] {
        let refused = scene.kbo.expect(3, &[command])?;
        refused.says(&format!("kbo restore {old}"))?.says("kbo adopt")?;
    }

    scene.create_topic("fresh", &[])?;
    scene.produce("fresh", 7)?;
    scene.kbo.expect(0, &["backup", "--instant"])?.says("was reformatted")?;
    scene
        .kbo
        .expect(0, &["rotate", "--dry-run"])?
        .says("until `kbo adopt`")?;
    let list = scene.kbo.expect(0, &["list"])?;
    list.says(&old)?.says("AFTER THE REFORMAT")?.says("until `kbo adopt`")?;
    for topic in [&[][..], &["--topic", "fresh"]] {
        let refused = scene
            .kbo
            .expect(3, &[&["restore", "latest", "--yes"], topic].concat())?;
        refused.says(&format!("the last good backup from before is {old}"))?;
    }

    scene.kbo.expect(0, &["restore", &old, "--yes"])?;
    scene.has_records("orders", 100)?;
    ensure!(
        !scene.kbo.expect(0, &["check"])?.tells("reformatted"),
        "a restore counts as a reformat"
    );
    scene.kbo.expect(0, &["adopt"])?.says(&old)?;
    let rotation = scene.kbo.expect(0, &["rotate", "--dry-run"])?;
    ensure!(!rotation.tells("kbo adopt"), "{old} is spared after the adoption");
    Ok(())
}

fn unused(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    let backup = scene.back_up()?;
    scene.node.variables.remove("KAFKA_LOG_DIRS");
    scene.node.create()?;
    for command in [
        &["check"][..],
        &["backup"],
        &["diff", &backup, "live"],
        &["restore", &backup, "--yes"],
    ] {
        scene.kbo.expect(3, command)?.says("writes to /tmp/kafka-logs")?;
    }

    // Stopped, there is no evidence until the start.
    scene.kbo.expect(0, &["stop"])?;
    scene.kbo.expect(0, &["restore", &backup, "--yes"])?;
    scene.kbo.expect(7, &["start"])?.says("writes to /tmp/kafka-logs")?;

    // The image's script ends the container on data of another id.
    scene.node.wipe()?;
    scene.node.set("KAFKA_LOG_DIRS", Single::DATA);
    scene.node.set("CLUSTER_ID", "anotherClusterId00001Q");
    scene.node.create()?;
    let restore = ["restore", &backup, "--yes", "--other-cluster"];
    scene
        .kbo
        .expect(3, &restore)?
        .says("set CLUSTER_ID=kboLabSingleNode00001Q")?;
    let recreate = ["run", "--from", &backup, "--recreate"];
    scene
        .kbo
        .expect(3, &recreate)?
        .says("set CLUSTER_ID=anotherClusterId00001Q")?;
    scene.kbo.expect(0, &["stop"])?;
    scene.kbo.expect(0, &restore)?.says("does not start on the backup")?;
    scene.node.docker(&["update", "--restart=always", &scene.node.name])?;
    let begun = Instant::now();
    let failed = scene.kbo.run(&["start"])?;
    ensure!(!failed.is_done(), "a container that keeps restarting counts as started");
    failed.says("its container has exited")?.says("Invalid cluster.id")?;
    // Now it is found in its loop.
    scene.kbo.expect(1, &["start"])?.says("Invalid cluster.id")?;
    ensure!(begun.elapsed() < Duration::from_secs(150), "kbo waited for its timeout");
    Ok(())
}

fn anonymous(scene: &mut Scene) -> Result<()> {
    scene.node.mounts = vec![format!("{}:/var/lib/kafka", scene.node.name)];
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 20)?;
    scene.kbo.expect(0, &["check"])?.says("is in an anonymous volume")?;
    let backup = scene.back_up()?;
    let format = "--format={{range .Mounts}}{{if eq .Destination \"/var/lib/kafka/data\"}}{{.Name}}{{end}}{{end}}";
    let volume = scene.node.docker(&["inspect", format, &scene.node.name])?;

    scene
        .node
        .docker(&["update", "--restart=unless-stopped", &scene.node.name])?;
    let recreate = ["run", "--from", &backup, "--recreate"];
    let result = (|| {
        scene.kbo.expect(0, &recreate)?.says("creating")?;
        scene.has_records("orders", 20)?;
        let again = scene.kbo.expect(0, &[&recreate[..], &["--dry-run"]].concat())?;
        ensure!(
            !again.tells("is replaced"),
            "the volume that was kept counts as a difference"
        );

        // A definition that mounts an empty volume in its place.
        scene.node.wipe()?;
        scene.node.mounts = vec![format!("{}:{}", scene.node.name, Single::DATA)];
        scene.node.create()?;
        scene.kbo.expect(0, &["adopt"])?;
        let empty = scene.back_up()?;
        scene.node.wipe()?;
        scene.node.mounts = vec![format!("{}:{}", volume.trim(), Single::DATA)];
        scene.node.create()?;
        let failed = scene.kbo.expect(1, &["run", "--from", &empty, "--recreate"])?;
        failed.says("runs on another directory")?;
        scene.has_records("orders", 20)
    })();
    // The engine does not remove a volume that was mounted by its name.
    scene.node.wipe()?;
    let _ = scene.node.docker(&["volume", "rm", "--force", volume.trim()]);
    result
}
