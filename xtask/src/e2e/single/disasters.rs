//! Topics of every kind are backed up and come back after a disaster: by the library's examples, and from a repository.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{Case, RESTORES, Scene};
use crate::e2e::kbo::Kbo;
use crate::e2e::repository::{beside_store, restic_on};
use crate::e2e::{data, text};
use crate::lab::Single;
use crate::test::example;

pub(super) const CASES: &[Case] = &[
    Case::new(
        "backups_into_a_repository_are_checked_by_restic_and_restored_after_a_disaster",
        from_a_repository,
    )
    .long(),
    Case::new("the_examples_of_the_library_back_up_and_restore_the_cluster", embedded).step_of(RESTORES),
    Case::new(
        "a_volume_outlives_a_script_that_discards_it_when_kafka_stops",
        discarded,
    )
    .long(),
];

fn from_a_repository(scene: &mut Scene) -> Result<()> {
    let digest = seeded(scene, 1)?;
    let (kbo, repository) = beside_store(&scene.kbo, &scene.dir.join("kbo.toml"))?;
    kbo.expect(0, &["repository", "init"])?;
    let id = text(&kbo.json(&["backup", "--cold"])?, "id")?;
    kbo.expect(0, &["verify", &id])?;
    restic(&kbo, &repository)?;
    unchanged(scene, &digest).context("after the backup")?;

    let first = bytes(&repository)?;
    let again = kbo.json(&["backup", "--cold"])?;
    let more = bytes(&repository)? - first;
    // Markers, checkpoints and offsets change with each restart; the records do not.
    ensure!(
        more <= first / 10,
        "a second backup of the same records adds {more} bytes to {first}"
    );
    let stores = kbo.json(&["list"])?;
    let of_second = stores["data"].as_array().and_then(|backups| backups.last());
    if of_second.is_none_or(|backup| backup["store"] != "repository" || backup["id"] != again["id"]) {
        bail!("the second backup is not in the repository: {stores}");
    }

    scene.node.wipe()?;
    scene.node.create()?;
    write_since(scene)?;
    kbo.expect(0, &["restore", &id, "--yes"])?;
    is_restored(scene, &digest)?;
    restic(&kbo, &repository)
}

/// What `compose up; compose down -v` does in a unit or a terminal, which a helper container cannot see.
fn discarded(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 100)?;
    let run = scene.kbo.spawn(&["backup", "--cold"])?;
    scene.node.docker(&["wait", &scene.node.name])?;
    let _ = scene.node.wipe();
    run.end()?.says("removed")?;
    scene.node.create()?;
    scene.has_records("orders", 100)
}

fn embedded(scene: &mut Scene) -> Result<()> {
    let (backup, restore) = (example("backup")?, example("restore")?);
    let digest = seeded(scene, 10)?;
    let told = scene.kbo.embedded(&backup, &[])?.expect(0)?;
    let id = text(&scene.kbo.json(&["list"])?["data"][0], "id").context("the example made no backup")?;
    told.says(&id)?;
    scene.kbo.expect(0, &["verify", &id])?;
    let manifest = scene.kbo.json(&["show", &id])?;
    let (node, consistency) = (&manifest["data"]["nodes"][0], &manifest["data"]["consistency"]);
    if node["kafka_version"] != Single::version().as_str() || consistency.is_null() {
        bail!("it is no instant backup of this Kafka: {node} {consistency}");
    }
    unchanged(scene, &digest).context("after the backup")?;

    write_since(scene)?;
    scene.node.client(&["delete", "--topic", "gzip"])?;
    scene.kbo.embedded(&restore, &[&id])?.expect(0)?;
    is_restored(scene, &digest)?;

    let run = |name, args: &[&str]| scene.kbo.embedded(&example(name)?, args)?.expect(0);
    run("verify", &[])?.says("intact")?;
    run("drill", &[])?;
    run("replay", &["gzip", "again"])?;
    let both = scene.node.client(&["digest", "--topic", "gzip", "again"])?;
    let count = |topic: &str| both["topics"][topic]["read_committed"]["count"].as_u64();
    ensure!(
        count("again") > Some(0) && count("again") == count("gzip"),
        "the replay lacks records"
    );
    let replay = |topic, how| {
        scene
            .kbo
            .expect(0, &["replay", &id, "--topic", topic, "--to=limited", how])
    };
    replay("lz4", "--set=retention.bytes=1000000000")?;
    replay("zstd", "--append")?.says("retention.bytes=1000000000")?;
    Ok(())
}

/// Starts the node, fills the topics with one in `share` of their records, and returns their digest.
fn seeded(scene: &mut Scene, share: u64) -> Result<Value> {
    scene.start()?;
    for topic in data::TOPICS {
        data::fill(topic, share, |args| scene.node.client(args))?;
    }
    data::digest_by(|args| scene.node.client(args))
}

fn unchanged(scene: &mut Scene, before: &Value) -> Result<()> {
    data::same(before, &data::digest_by(|args| scene.node.client(args))?)
}

fn write_since(scene: &mut Scene) -> Result<()> {
    scene.create_topic(data::SINCE, &[])?;
    scene.produce(data::SINCE, 1000)
}

fn is_restored(scene: &mut Scene, digest: &Value) -> Result<()> {
    ensure!(
        scene.node.client(&["list"])?["topics"].get(data::SINCE).is_none(),
        "a topic created after the backup is still there"
    );
    unchanged(scene, digest).context("after the restore")
}

/// Has restic read every byte.
fn restic(kbo: &Kbo, repository: &Path) -> Result<()> {
    let output = restic_on(kbo, repository)
        .args(["check", "--read-data"])
        .output()
        .context("cannot run restic")?;
    let told = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || !told.contains("no errors were found") {
        bail!("restic check: {told}{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// Bytes of all files below a folder.
fn bytes(folder: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let meta = entry.metadata()?;
        sum += if meta.is_dir() {
            bytes(&entry.path())?
        } else {
            meta.len()
        };
    }
    Ok(sum)
}
