//! What users of a release have goes on working on a real node: its backups, offset maps and holds, and scripts that read its `--json`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Case, Scene};
use crate::answers;
use crate::e2e::nodes::wait_until;
use crate::e2e::{WHOLE, branch, data, system};
use crate::lab::{self, Authority, DOMAIN, Image, Key, Single, Usage, Validity, write_secret};

pub(super) const CASES: &[Case] = &[
    Case::new("the_backups_of_0_2_are_restored_and_its_scripts_go_on_working", of_0_2),
    Case::new("the_backups_of_0_3_are_restored_and_its_scripts_go_on_working", of_0_3).long(),
    Case::new(
        "the_backup_of_a_pod_by_0_4_is_served_and_its_scripts_go_on_working",
        of_0_4,
    )
    .long(),
    Case::new("the_seed_files_of_0_5_are_served_and_its_scripts_go_on_working", of_0_5).long(),
];

/// The folder and the containers that the golden kbo.toml names.
const HOME: &str = "/srv/kbo";
const CONTAINER: &str = "kafka-golden";
const COMPANION: &str = "db-golden";

/// The backup in the store of 0.3 that has a companion and a hold.
const WITH_COMPANION: &str = "20261229T152129Z";

fn of_0_2(scene: &mut Scene) -> Result<()> {
    let root = lab::workspace()?;
    prepare(scene, &root, "0.2")?;
    restore_and_continue(scene)?;
    compare_answers(scene, &root, "0.2")
}

fn of_0_3(scene: &mut Scene) -> Result<()> {
    let root = lab::workspace()?;
    // The records of `events` have expired. Kafka must keep them without a hold, so that the next restore makes one.
    scene.node.set("KAFKA_LOG_INITIAL_TASK_DELAY_MS", "3600000");
    prepare(scene, &root, "0.3")?;
    let db = add_companion(scene)?;
    let has_rows = |expected: &str| {
        let rows = db.docker(&["exec", &db.name, "cat", "/data/rows"])?;
        ensure!(rows.trim() == expected, "the companion has {rows}, not {expected}");
        Ok(())
    };
    // Read now, because the restores add holds of their own.
    let record = fs::read(scene.dir.join("cold/.kbo/restores/dev.json")).context("cannot read the holds")?;
    let held_ms = serde_json::from_slice::<Value>(&record)?["holds"][0]["held_ms"].to_string();

    scene.kbo.expect(0, &["reset", "seeded", "--kafka-only"])?;
    scene.has_records("orders", 20)?;
    // That backup is from before the hold, so only the store's record has the original value.
    let hold = [
        "configure",
        "--topic",
        "events",
        "--key",
        "retention.ms",
        "--value",
        &held_ms,
    ];
    scene.node.client(&hold)?;
    is_released(scene)?;

    scene.kbo.expect(0, &["restore", "grown", "--yes"])?;
    scene.has_records("orders", 33)?;
    has_rows("33 orders")?;
    scene.kbo.expect(0, &["restore", WITH_COMPANION, "--yes"])?;
    scene.has_records("orders", 30)?;
    has_rows("30 orders")?;
    is_released(scene)?;

    let services = scene.dir.join("services.toml");
    write_golden(scene, &root.join("kbo-cli/testdata/0.3/services.toml"), &services)?;
    let drill = ["drill", "--image", &scene.node.image];
    scene.kbo.configured(services).expect(0, &drill)?;
    compare_answers(scene, &root, "0.3")
}

/// Its new commands need an engine, but no cluster.
fn of_0_4(scene: &mut Scene) -> Result<()> {
    let (root, tag) = (lab::workspace()?, format!("{}-image", scene.node.name));
    let of = |part: &str| root.join(part).join("testdata/0.4");
    write_golden(scene, &of("kbo-cli").join("kbo.toml"), &scene.dir.join("kbo.toml"))?;
    let [from, to] = [of("kbo-archive").join("store"), scene.dir.join("cold")].map(|path| path.display().to_string());
    system(&["cp", "-rT", &from, &to])?;
    let (dir, image) = (
        scene.dir.display().to_string(),
        Image::APACHE.provide(&Single::version())?,
    );
    let words = [("{dir}", dir.as_str()), ("{image}", &image), ("{tag}", &tag)];
    let compared = answers::compare(
        &of("kbo-cli").join("answers-with-an-engine.jsonl"),
        &words,
        |arguments| {
            let ran = scene.kbo.run(arguments)?;
            Ok((ran.code(), ran.stdout))
        },
    );
    compared.and(scene.node.docker(&["rmi", &tag]).map(drop))
}

/// `digest.json` is what a consumer read of the Kafka from which 0.5 took its backups, the capture and the export.
fn of_0_5(scene: &mut Scene) -> Result<()> {
    let root = lab::workspace()?;
    prepare(scene, &root, "0.5")?;
    let seeds = scene.dir.join("seeds");
    let [from, to] =
        [root.join("kbo-archive/testdata/0.5/seeds"), seeds.clone()].map(|path| path.display().to_string());
    system(&["cp", "-r", &from, &to])?;
    let digest = serde_json::from_slice(&fs::read(seeds.join("digest.json")).context("cannot read the digest")?)?;
    // The lab has no registry for the default image.
    scene.node.docker(&["tag", &scene.node.image, "apache/kafka:4.4.0"])?;
    let checkout = scene.node.checkout()?;
    fs::create_dir_all(&checkout).context("cannot create the checkout")?;
    let kbo = scene.kbo.unconfigured(&checkout, &scene.dir.join("home"))?;
    let mut client = scene.node.client_serving()?;
    for file in ["capture.tar", "export.tar"] {
        let path = format!("{to}/{file}");
        let address = branch::start(&kbo, &[&path, "--image", &scene.node.image])?;
        data::same(&digest, &branch::at(&mut client, &address, "digest")?).context(file)?;
        kbo.expect(0, &["branches", "remove", &address])?;
    }
    for backup in ["latest", "seeded"] {
        scene.kbo.expect(0, &["restore", backup, "--yes", "--full"])?;
        data::same(&digest, &scene.digest()?).context(backup)?;
    }
    let (dir, bootstrap) = (
        scene.dir.display().to_string(),
        format!("localhost:{}", scene.node.port),
    );
    let words = [
        ("{dir}", dir.as_str()),
        ("{bootstrap}", &bootstrap),
        ("{container}", &scene.node.name),
    ];
    let file = root.join("kbo-cli/testdata/0.5/answers-with-a-cluster.jsonl");
    answers::compare(&file, &words, |arguments| {
        let ran = kbo.run(arguments)?;
        Ok((ran.code(), ran.stdout))
    })
}

/// Starts the companion of the golden kbo.toml: a container with a volume, and without a Kafka.
fn add_companion(scene: &Scene) -> Result<Single> {
    let db = Single::new(&scene.node.image)?;
    let (name, volume) = (format!("--name={}", db.name), format!("--volume={}:/data", db.name));
    let run = [
        "run",
        "--detach",
        "--network=none",
        "--user=0",
        "--entrypoint=sh",
        &name,
        &volume,
    ];
    let idle = [&db.image, "-c", "trap 'exit 0' TERM; sleep infinity & wait"];
    db.docker(&[&run[..], &idle].concat())?;
    let file = scene.dir.join("kbo.toml");
    let text = fs::read_to_string(&file).context("cannot read kbo.toml")?;
    fs::write(file, text.replace(COMPANION, &db.name)).context("cannot write kbo.toml")?;
    Ok(db)
}

/// Fails unless `kbo release` gives `events` the retention that it had before 0.3 held it.
fn is_released(scene: &mut Scene) -> Result<()> {
    scene.kbo.expect(0, &["release", "--all"])?;
    wait_until("events has its original retention", WHOLE, || {
        Ok(scene.node.client(&["describe", "--topic", "events"])?["retention.ms"] == "3600000")
    })
}

fn compare_answers(scene: &Scene, root: &Path, release: &str) -> Result<()> {
    // The commands get a store of their own, in which no backup has expired.
    for store in ["cold", "repository"] {
        fs::remove_dir_all(scene.dir.join(store)).with_context(|| format!("cannot remove {store}"))?;
    }
    let dir = scene.dir.display().to_string();
    let words = [("{dir}", dir.as_str()), ("{container}", &scene.node.name)];
    let file = root.join(format!("kbo-cli/testdata/{release}/answers-with-a-cluster.jsonl"));
    answers::compare(&file, &words, |arguments| {
        // The upgrade steps from 0.5, in which a backup without a mode was cold, and a release without a topic meant all holds.
        let step = match arguments {
            [.., "backup"] | [.., "backup", "--dry-run"] => Some("--cold"),
            [.., "release", "--dry-run"] => Some("--all"),
            _ => None,
        };
        let ran = scene.kbo.run(&[arguments, step.as_slice()].concat())?;
        Ok((ran.code(), ran.stdout))
    })
}

/// Copies a golden configuration, with the folder and the container of this scene.
fn write_golden(scene: &Scene, golden: &Path, to: &Path) -> Result<()> {
    let text = fs::read_to_string(golden).with_context(|| format!("cannot read {}", golden.display()))?;
    let text = text.replace(HOME, &scene.dir.display().to_string());
    fs::write(to, text.replace(CONTAINER, &scene.node.name)).with_context(|| format!("cannot write {}", to.display()))
}

/// Starts a node like the one of a release's golden backups, with its kbo.toml and what that names.
fn prepare(scene: &mut Scene, root: &Path, release: &str) -> Result<()> {
    let dir = &scene.dir;
    let of = |part: &str| root.join(part).join("testdata").join(release);
    write_golden(scene, &of("kbo-cli").join("kbo.toml"), &dir.join("kbo.toml"))?;
    for (from, name) in [
        (of("kbo-archive").join("store"), "cold"),
        (of("kbo-repository"), "repository"),
    ] {
        let to = dir.join(name);
        system(&["cp", "-r", &from.display().to_string(), &to.display().to_string()])?;
    }
    // The dead runs there have nothing to undo on this node.
    fs::remove_dir_all(dir.join("cold/.kbo/journal")).context("cannot remove the journals")?;
    write_secret(&dir.join("password"), "of the tests\n")?;
    let set = Authority::open(&dir.join("authority"))?.issue(DOMAIN, Validity::FRESH, Key::Ec, Usage::Both)?;
    set.write(&dir.join("acme"), DOMAIN)?;
    let config = dir.join("node/config");
    fs::create_dir_all(&config).context("cannot create the node's configuration")?;
    scene
        .node
        .mounts
        .push(format!("{}:/mnt/shared/config", config.display()));
    scene.node.create()
}

/// Restores the newest golden backup, and continues the replay that was made before it.
fn restore_and_continue(scene: &mut Scene) -> Result<()> {
    let listed = scene.kbo.json(&["list"])?;
    let whole = listed["data"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| one["kind"] == "cluster");
    let ids: Vec<&str> = whole.filter_map(|one| one["id"].as_str()).collect();
    let [oldest, .., newest] = ids[..] else {
        anyhow::bail!("golden backups are missing: {listed}");
    };
    scene.kbo.expect(0, &["restore", newest, "--yes"])?;
    scene.has_records("orders", 30)?;
    scene.has_records("payments", 15)?;
    let replay = ["replay", oldest, "--topic", "orders", "--to", "copy", "--groups"];
    let report = scene.kbo.json(&replay)?;
    ensure!(report["data"]["resumed"] == true, "the map was not used: {report}");
    scene.has_records("copy", 20)?;
    let groups = scene.digest()?["groups"].take();
    ensure!(
        groups["billing"]["copy-0"] == 10,
        "the group is not where the map says: {groups}"
    );
    Ok(())
}
