//! `kbo restore --topic --until`: what Kafka and its Java client make of logs without their tails.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Case, Scene};
use crate::e2e::kbo::Ran;
use crate::lab::Single;

pub(super) const CASES: &[Case] = &[Case::new("a_topic_comes_back_without_its_tail", rewind)];

/// Each is also the name of a topic.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

fn client(scene: &mut Scene, line: &str) -> Result<Value> {
    scene.node.client(&line.split(' ').collect::<Vec<_>>())
}

fn kbo(scene: &Scene, code: i32, line: &str) -> Result<Ran> {
    scene.kbo.expect(code, &line.split(' ').collect::<Vec<_>>())
}

fn rewind(scene: &mut Scene) -> Result<()> {
    scene.node.set("KAFKA_LOG_CLEANER_BACKOFF_MS", "500");
    start_with_two_log_dirs(scene)?;
    // An hour ago, so that every marker is later than the cut.
    let date = Command::new("date")
        .args(["-u", "-d", "1 hour ago", "+%s000 %FT%TZ"])
        .output()?;
    let date = String::from_utf8(date.stdout)?;
    let (milliseconds, cut) = date.trim().split_once(' ').context("date prints no time")?;
    let milliseconds: i64 = milliseconds.parse()?;
    // Writes 100 records, of which so many are before the cut.
    let fill = |scene: &mut Scene, topic: &str, before: i64, options: &str| {
        let first = milliseconds - before;
        client(
            scene,
            &format!("produce --topic {topic} --size 32 --records 100 --timestamp {first} {options}"),
        )
    };
    for codec in CODECS {
        scene.create_topic(codec, &[])?;
        fill(scene, codec, 37, &format!("--headers --compression {codec}"))?;
    }
    scene.create_topic("emptied", &[])?;
    fill(scene, "emptied", 0, "--headers")?;
    client(scene, "trim --topic emptied --offset 15")?;
    // The second transaction has records 40 to 63 in partition 0, and the cut among its others in partition 1.
    client(scene, "create --topic paid --partitions 2 --replication 1")?;
    fill(scene, "paid", 70, "--transactional --transaction-records 40")?;
    scene.create_topic(
        "table",
        &[
            "cleanup.policy=compact",
            "segment.ms=60000",
            "min.cleanable.dirty.ratio=0",
        ],
    )?;
    fill(scene, "table", 50, "--keys 50")?;
    client(scene, "commit-group --topic gzip --group fast --percent 100")?;
    client(scene, "commit-group --topic gzip --group slow --percent 10")?;
    let uncompacted = scene.back_up()?;

    let compacted = compacted_backup(scene)?;
    let topics = format!(
        "--topic {} --topic emptied --topic paid --topic table",
        CODECS.join(" --topic ")
    );
    let refused = kbo(scene, 3, &format!("restore {compacted} {topics} --until {cut} --yes"))?;
    let output = format!("{}{}", refused.stdout, refused.stderr);
    let hint = output.split('`').find_map(|text| text.strip_prefix("kbo restore "));
    let restore = format!("restore {}", hint.context("kbo names no backup that has the values")?);

    restart_and_move(scene)?;

    let by_offset = format!("restore {uncompacted} --topic gzip --until 0=50 --dry-run");
    kbo(scene, 0, &by_offset)?
        .says("gzip-0 is CUT at offset 50 of 100")?
        .says("group fast goes back to offset 50")?;
    client(scene, "join --topic gzip --group slow")?;
    kbo(scene, 3, &by_offset)?.says("the group slow has members")?;
    client(scene, "release")?;

    // 37 of each codec, 70 of `paid` with the aborted ones, and 50 of `table`.
    kbo(scene, 0, &format!("{restore} --yes"))?.says("8 topics, 305 records")?;
    let groups = client(scene, "digest --topic gzip")?["groups"].take();
    ensure!(
        groups["fast"]["gzip-0"] == 37 && groups["slow"]["gzip-0"] == 10,
        "{groups}"
    );
    CODECS.iter().try_for_each(|codec| scene.has_records(codec, 37))?;
    scene.has_records("table", 50)?;
    scene.has_records("paid", 40)?;

    // The producer's next commit must not take the aborted records with it.
    client(scene, "produce --topic paid --size 32 --records 100 --transactional")?;
    scene.produce("emptied", 5)?;
    scene.produce("gzip", 80)?;
    let read = client(scene, "read-group --topic gzip --group fast")?;
    ensure!(read["records"] == 80, "the group has skipped new records: {read}");
    scene.has_records("emptied", 5)?;
    scene.has_records("paid", 140)?;
    kbo(scene, 0, &format!("verify {} --deep", scene.back_up()?)).map(drop)
}

/// A backup in which `table` has lost its first values.
fn compacted_backup(scene: &mut Scene) -> Result<String> {
    // A record of today closes the segment.
    client(scene, "produce --topic table --size 32 --records 1 --keys 1")?;
    let deadline = Instant::now() + Duration::from_secs(60);
    while client(scene, "describe --topic table")?["by time in table-0"] == 0 {
        ensure!(Instant::now() < deadline, "Kafka does not compact the topic");
        std::thread::sleep(Duration::from_millis(200));
    }
    scene.back_up()
}

fn start_with_two_log_dirs(scene: &mut Scene) -> Result<()> {
    let dirs = ["a", "b"].map(|name| format!("{}/{name}", Single::DATA));
    scene.node.set("KAFKA_LOG_DIRS", &dirs.join(","));
    scene.start()?;
    let path = scene.dir.join("kbo.toml");
    let text = fs::read_to_string(&path)?.replace(&format!("{:?}", Single::DATA), &format!("{dirs:?}"));
    Ok(fs::write(path, text)?)
}

/// The last record of `table` is in the active segment. That proves enough after a restart, but not after a move.
fn restart_and_move(scene: &mut Scene) -> Result<()> {
    let cut = "restore latest --topic table --until 100 --dry-run";
    kbo(scene, 0, "backup --cold")?;
    kbo(scene, 0, cut)?.says("table-0 is CUT at offset 100 of 101")?;
    client(scene, "move --topic table --to 1")?;
    scene.back_up()?;
    kbo(scene, 3, cut)?.says("has them, unless").map(drop)
}
