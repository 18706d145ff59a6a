//! What `kbo replay`, `diff`, `topics`, `cat` and `restore --topic` take for the records of a topic.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{Case, Scene};
use crate::e2e::kbo::Ran;

pub(super) const CASES: &[Case] =
    &[Case::new("records_are_compared_counted_and_replayed_as_kafka_has_them", records).long()];

/// A part of the case. It gets the id of the backup.
type Step = (&'static str, fn(&mut Scene, &str) -> Result<()>);

/// In their order. They share a start of Kafka, a backup and a restore.
const STEPS: &[Step] = &[
    ("live", live_means_now),
    ("counts", deleted_records_are_not_counted),
    ("rehearsal", |scene, backup| {
        kbo(scene, 0, &format!("drill {backup}")).map(drop)
    }),
    ("headers", millions_of_headers_are_refused),
    ("settings", another_setting_is_refused),
    ("defaults", unknown_defaults_are_not_trusted),
    ("replayed commit", a_decided_commit_is_replayed),
    ("restore", restore),
    ("restored commit", |scene, _| scene.has_records("decided", 20)),
    ("restored start", |scene, _| scene.has_records("trimmed", 45)),
    ("histories", another_history_differs),
    ("maps", a_map_counts_only_for_records_that_are_there),
];

fn records(scene: &mut Scene) -> Result<()> {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    scene.node.set("KAFKA_AUTHORIZER_CLASS_NAME", authorizer);
    scene.node.set("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true");
    scene.start()?;
    for topic in ["orders", "history", "trimmed", "decided", "headers", "half"] {
        scene.create_topic(topic, &[])?;
    }
    scene.produce("orders", 100)?;
    for line in [
        "allow --prefix blind --operations create write read",
        "commit-group --topic orders --group readers --percent 50",
        "many-headers --topic headers --headers 2000000",
        "decide-transaction --topic decided",
        "produce --topic trimmed --size 32 --records 60 --transactional --transaction-records 20",
    ] {
        client(scene, line)?;
    }
    // Kafka has not written this down when the backup is taken.
    client(scene, "trim --topic trimmed --offset 15")?;
    let backup = scene.back_up()?;
    let failed = STEPS.iter().filter_map(|(name, step)| {
        let error = step(scene, &backup).err()?;
        Some(format!("\n  {name}: {error:#}"))
    });
    let failed: String = failed.collect();
    ensure!(failed.is_empty(), "{failed}");
    Ok(())
}

fn client(scene: &mut Scene, line: &str) -> Result<Value> {
    scene.node.client(&line.split(' ').collect::<Vec<_>>())
}

fn kbo(scene: &Scene, code: i32, line: &str) -> Result<Ran> {
    scene.kbo.expect(code, &line.split(' ').collect::<Vec<_>>())
}

fn data(scene: &Scene, line: &str) -> Result<Value> {
    Ok(kbo(scene, 0, &format!("--json {line}"))?.document()?["data"].take())
}

/// What the second side of a `kbo diff` shows of a partition.
fn difference(scene: &Scene, sides: &str, subject: &str, name: &str) -> Result<Value> {
    let shown = data(scene, &format!("diff {sides}"))?;
    let mut differences = shown["differences"].as_array().into_iter().flatten();
    match differences.find(|one| one["subject"] == subject && one["name"] == name) {
        Some(one) => Ok(one["second"].clone()),
        None => bail!("the {subject} of {name} do not differ: {shown}"),
    }
}

fn live_means_now(scene: &mut Scene, backup: &str) -> Result<()> {
    let shown = data(scene, &format!("diff {backup} live"))?;
    scene.produce("history", 30)?;
    client(scene, "trim --topic history --offset 5")?;
    let offsets = difference(scene, &format!("{backup} live"), "offsets", "history-0")?;
    ensure!(offsets == "5..30", "right after a write the offsets are {offsets}");
    let is_same = shown["verdict"]
        .as_str()
        .is_some_and(|text| text.ends_with("hold the same"));
    ensure!(
        is_same && shown["equal_records"] == 166,
        "an unchanged cluster: {shown}"
    );
    Ok(())
}

fn deleted_records_are_not_counted(scene: &mut Scene, backup: &str) -> Result<()> {
    let listed = data(scene, &format!("topics {backup} trimmed"))?;
    ensure!(listed["topics"][0]["records"] == 45, "{listed}");
    Ok(())
}

fn millions_of_headers_are_refused(scene: &mut Scene, backup: &str) -> Result<()> {
    for line in [
        format!("cat {backup} headers"),
        format!("replay {backup} --topic headers --to headers-again"),
    ] {
        let output = Command::new("prlimit")
            .arg(format!("--data={}", 256 << 20))
            .arg(scene.kbo.program())
            .arg("--config")
            .arg(scene.dir.join("kbo.toml"))
            .args(line.split(' '))
            .output()
            .context("cannot run prlimit")?;
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        let is_refused = output.status.code() == Some(1) && said.contains("has 2000000 headers");
        ensure!(is_refused, "kbo {line} ended with {}: {said:.300}", output.status);
    }
    Ok(())
}

fn another_setting_is_refused(scene: &mut Scene, backup: &str) -> Result<()> {
    let replay = format!("replay {backup} --topic orders --to small");
    let first = format!("{replay} --set max.message.bytes=70");
    kbo(scene, 1, &first)?.says("raise max.message.bytes")?;
    kbo(scene, 3, &format!("{first} --set retention.ms=-1"))?.says("another retention.ms")?;
    kbo(scene, 3, &format!("{replay} --set max.message.bytes="))?;
    client(scene, "configure --topic small --key max.message.bytes --value 100000")?;
    kbo(scene, 0, &first)?;
    scene.has_records("small", 100)
}

fn unknown_defaults_are_not_trusted(scene: &mut Scene, backup: &str) -> Result<()> {
    let replay = |to: &str| format!("replay {backup} --topic orders --to blind-{to}");
    kbo(scene, 3, &replay("unknown"))?.says("retention.ms of topic blind-unknown is unknown")?;
    kbo(scene, 3, &replay("short --set retention.ms=1000"))?.says("older than retention.ms")?;
    kbo(scene, 3, &replay("late --set message.timestamp.type=LogAppendTime"))?;
    kbo(
        scene,
        0,
        &replay("late --set message.timestamp.type= --set retention.ms=-1"),
    )?
    .says("100 records replayed")
    .map(drop)
}

fn a_decided_commit_is_replayed(scene: &mut Scene, backup: &str) -> Result<()> {
    let listed = data(scene, &format!("topics {backup} decided"))?;
    ensure!(
        listed["topics"][0]["open_transactions"] == 1,
        "the marker was written: {listed}"
    );
    kbo(scene, 0, &format!("replay {backup} --topic decided --to decided-again"))?;
    scene.has_records("decided-again", 20)
}

/// Takes `orders` back to before a replay, and `history` to before its records.
fn restore(scene: &mut Scene, backup: &str) -> Result<()> {
    kbo(scene, 0, &format!("replay {backup} --topic orders --append"))?;
    // A backup of the first history.
    scene.back_up()?;
    client(scene, "delete --topic decided")?;
    let topics = "--topic orders --topic history --topic decided --topic trimmed";
    kbo(scene, 0, &format!("restore {backup} {topics} --yes")).map(drop)
}

fn another_history_differs(scene: &mut Scene, _: &str) -> Result<()> {
    scene.produce("history", 30)?;
    client(scene, "trim --topic history --offset 5")?;
    difference(scene, "latest live", "records", "history-0")?;
    scene.back_up()?;
    difference(scene, "latest~1 latest", "records", "history-0").map(drop)
}

fn a_map_counts_only_for_records_that_are_there(scene: &mut Scene, backup: &str) -> Result<()> {
    scene.produce("orders", 150)?;
    let replay = format!("replay {backup} --topic orders --append --groups");
    kbo(scene, 3, &replay)?.says("the group readers would skip")?;
    client(scene, "read-group --topic orders --group readers")?;
    let report = data(scene, &replay)?;
    ensure!(
        report["written"] == 100 && report["groups"]["readers"]["0"] == 300,
        "{report}"
    );
    scene.has_records("orders", 350)?;
    kbo(scene, 3, &replay)?.says("replayed into it before")?;

    // A map that claims ten records more, where others have written, is right only in part.
    let replay = format!("replay {backup} --topic orders --to half --append");
    let map = crate::e2e::text(&data(scene, &replay)?, "map")?;
    scene.produce("half", 10)?;
    let claim = "{\"records\":{\"old\":[0,0],\"new\":[0,100],\"count\":10}}\n";
    std::fs::write(&map, std::fs::read_to_string(&map)? + claim)?;
    kbo(scene, 3, &format!("{replay} --groups"))?.says("half-0 has lost records of the replay")?;
    let groups = client(scene, "digest --topic half")?["groups"].take();
    ensure!(groups["readers"]["half-0"].is_null(), "the group was moved: {groups}");
    Ok(())
}
