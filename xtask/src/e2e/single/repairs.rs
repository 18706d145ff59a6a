//! A restore or a replay without options loses nothing: no group skips a record, no record expires, and no key is replaced.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{Case, Scene};
use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;

pub(super) const CASES: &[Case] = &[Case::new("a_repair_is_whole_without_options", repairs).long()];

/// A part of the case. It gets the id of the backup.
type Step = (&'static str, fn(&mut Scene, &str) -> Result<()>);

/// In their order. They share a start of Kafka and a backup.
const STEPS: &[Step] = &[
    ("replay into a new topic", a_new_topic_is_held),
    ("replay into another topic", a_short_retention_is_refused),
    ("emptied", latest_is_refused_if_it_has_the_topic_empty),
    ("members", members_are_refused),
    ("groups", groups_skip_nothing),
    ("keys", renewed_keys_stay),
];

const DAY: Duration = Duration::from_secs(24 * 3600);

fn client(scene: &mut Scene, line: &str) -> Result<Value> {
    scene.node.client(&line.split(' ').collect::<Vec<_>>())
}

fn kbo(scene: &Scene, code: i32, line: &str) -> Result<Ran> {
    scene.kbo.expect(code, &line.split(' ').collect::<Vec<_>>())
}

fn repairs(scene: &mut Scene) -> Result<()> {
    let keys = scene.dir.join("keys");
    fs::create_dir_all(&keys)?;
    fs::write(keys.join("key"), "old")?;
    scene.node.mounts.push(format!("{}:/keys", keys.display()));
    scene.node.set("KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS", "500");
    scene.node.set("KAFKA_LOG_INITIAL_TASK_DELAY_MS", "0");
    scene.start()?;
    let file = scene.dir.join("kbo.toml");
    fs::write(&file, fs::read_to_string(&file)? + "config = { keys = \"/keys\" }\n")?;

    for topic in ["grown", "deleted", "recreated"] {
        scene.create_topic(topic, &[])?;
        scene.produce(topic, 100)?;
        client(scene, &format!("commit-group --topic {topic} --group old --percent 60"))?;
    }
    client(scene, "commit-group --topic grown --group slow --percent 10")?;
    scene.create_topic("aged", &["retention.ms=-1"])?;
    let time = (SystemTime::now() - 30 * DAY).duration_since(SystemTime::UNIX_EPOCH)?;
    let aged = format!(
        "produce --topic aged --size 32 --records 100 --timestamp {}",
        time.as_millis()
    );
    client(scene, &aged)?;
    let backup = scene.back_up()?;

    scene.produce("grown", 50)?;
    client(scene, "delete --topic deleted recreated")?;
    scene.create_topic("recreated", &[])?;
    scene.back_up()?;
    scene.produce("recreated", 20)?;
    for line in [
        "read-group --topic grown --group old",
        "read-group --topic grown --group new",
        "commit-group --topic grown --group slow --percent 20",
        "read-group --topic recreated --group old",
        "read-group --topic recreated --group new",
    ] {
        client(scene, line)?;
    }
    let failed = STEPS.iter().filter_map(|(name, step)| {
        let error = step(scene, &backup).err()?;
        Some(format!("\n  {name}: {error:#}"))
    });
    let failed: String = failed.collect();
    ensure!(failed.is_empty(), "{failed}");
    Ok(())
}

/// Both topics get the brokers' retention of a week. The one that may expire shows that Kafka has checked.
fn a_new_topic_is_held(scene: &mut Scene, backup: &str) -> Result<()> {
    let replay = format!("replay {backup} --topic aged --set retention.ms= --to");
    let is_empty = |scene: &mut Scene, topic: &str| Ok(scene.has_records(topic, 0).is_ok());
    kbo(scene, 0, &format!("{replay} held"))?.says("`kbo release held`")?;
    let expiring = format!("{replay} expiring --let-expire");
    scene
        .kbo
        .run(&expiring.split(' ').collect::<Vec<_>>())?
        .says("100 records replayed")?;
    wait_until("Kafka has checked", Duration::from_secs(40), || {
        is_empty(scene, "expiring")
    })?;
    scene.has_records("held", 100)?;
    kbo(scene, 0, "status")?.says("held: retention.ms")?;
    kbo(scene, 0, "release held")?;
    wait_until("the hold has ended", Duration::from_secs(20), || {
        is_empty(scene, "held")
    })
}

fn a_short_retention_is_refused(scene: &mut Scene, backup: &str) -> Result<()> {
    scene.create_topic("weekly", &[])?;
    let replay = format!("replay {backup} --topic aged --to");
    kbo(scene, 3, &format!("{replay} weekly"))?.says("older than retention.ms")?;
    kbo(scene, 3, &format!("{replay} brief --set retention.ms=60000"))?.says("older than retention.ms")?;
    kbo(scene, 3, &format!("{replay} small --set retention.bytes=100"))?.says("more than retention.bytes")?;
    let topics = client(scene, "list")?["topics"].take();
    ensure!(topics.get("brief").or(topics.get("small")).is_none(), "{topics}");
    client(scene, "configure --topic weekly --key retention.ms --value -1")?;
    let report = kbo(scene, 0, &format!("--json {replay} weekly"))?.document()?;
    ensure!(report["data"]["partitions"][0]["start"] == 0, "{report}");
    scene.has_records("weekly", 100)
}

fn latest_is_refused_if_it_has_the_topic_empty(scene: &mut Scene, backup: &str) -> Result<()> {
    let named = format!("has records of it is {backup}");
    kbo(scene, 3, "restore latest --topic recreated grown --dry-run")?.says(&named)?;
    kbo(scene, 3, "restore latest --topic deleted --dry-run")?.says(&named)?;
    kbo(scene, 3, "replay latest --topic recreated --to again")?.says(&named)?;
    kbo(scene, 2, "replay latest --topic deleted")?.says(&named)?;
    let latest = crate::e2e::text(&scene.kbo.json(&["topics", "latest"])?, "id")?;
    kbo(scene, 0, &format!("restore {latest} --topic recreated --dry-run")).map(drop)
}

fn members_are_refused(scene: &mut Scene, backup: &str) -> Result<()> {
    client(scene, "join --topic grown --group slow")?;
    let refused = kbo(scene, 3, &format!("restore {backup} --topic grown --dry-run"));
    let other = kbo(scene, 0, &format!("restore {backup} --topic deleted --dry-run"));
    client(scene, "release")?;
    refused?.says("the group slow has members").and(other).map(drop)
}

fn groups_skip_nothing(scene: &mut Scene, backup: &str) -> Result<()> {
    kbo(
        scene,
        0,
        &format!("restore {backup} --topic grown deleted recreated --yes"),
    )?;
    let groups = scene.digest()?["groups"].take();
    let expected = json!({
        "old": {"grown-0": 100, "deleted-0": 60, "recreated-0": 60},
        "new": {"grown-0": 100, "recreated-0": 0},
        "slow": {"grown-0": 30},
    });
    ensure!(groups == expected, "the groups are at {groups}");
    scene.produce("grown", 80)?;
    let read = client(scene, "read-group --topic grown --group new")?;
    ensure!(read["records"] == 80, "the group has skipped new records: {read}");
    Ok(())
}

fn renewed_keys_stay(scene: &mut Scene, backup: &str) -> Result<()> {
    let key = scene.dir.join("keys/key");
    fs::write(&key, "renewed")?;
    kbo(scene, 0, &format!("restore {backup} --yes"))?;
    ensure!(fs::read(&key)? == b"renewed", "the restore has replaced the key");
    Ok(())
}
