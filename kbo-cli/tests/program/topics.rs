//! Backups of a real cluster, looked into without any node.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::scene::{ID, Scene, copy};

/// The newest backup of the golden store of format 2.
const NEWEST: &str = "20261124T030000Z";

fn done(scene: &Scene, arguments: &[&str]) -> Value {
    let (code, document) = scene.json(arguments);
    assert_eq!(code, 0, "{arguments:?}: {document}");
    document["data"].clone()
}

/// Standard output of a command that succeeds.
fn printed(scene: &Scene, arguments: &[&str]) -> String {
    let output = scene.kbo(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn topics_and_groups_of_a_backup_are_listed() {
    let scene = Scene::of("v2");
    let data = done(&scene, &["topics", NEWEST, "--groups", "--partitions"]);
    let topics = data["topics"].as_array().unwrap();
    let names: Vec<&Value> = topics.iter().map(|topic| &topic["name"]).collect();
    assert_eq!(names, ["orders", "prices"]);
    assert_eq!(topics[0]["partitions"][1]["end"], 547);
    assert_eq!(topics[1]["config"]["cleanup.policy"], "compact");
    assert_eq!(
        (&data["groups"][0]["group"], &data["groups"][0]["lag"]),
        (&"g".into(), &46.into())
    );

    let table = printed(&scene, &["topics", NEWEST, "prices", "--groups"]);
    assert!(table.contains("prices") && !table.contains("orders"), "{table}");
    assert!(printed(&scene, &["topics", NEWEST, "--internal"]).contains("__consumer_offsets"));
    let (code, verdict) = scene.verdict(&["topics", NEWEST, "order"]);
    assert!(code == 2 && verdict.contains("has no topic order"), "{code} {verdict}");
}

#[test]
fn records_are_printed_one_a_line_or_in_the_document() {
    let scene = Scene::of("v2");
    let lines = printed(
        &scene,
        &["cat", NEWEST, "orders", "--partition", "0", "--offset", "158..165"],
    );
    let offsets = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["offset"].clone());
    // The end of a transaction is no record.
    assert_eq!(offsets.collect::<Vec<_>>(), [158, 159, 160, 161, 163, 164]);
    let data = done(&scene, &["cat", NEWEST, "orders", "--max", "3"]);
    assert_eq!(data["records"].as_array().unwrap().len(), 3);
    let raw = printed(&scene, &["cat", NEWEST, "orders", "--max", "2", "--format", "raw"]);
    let value = data["records"][0]["value"].as_str().unwrap();
    assert_eq!(raw.lines().next(), Some(value));
    let table = printed(&scene, &["cat", NEWEST, "orders", "--max", "2", "--format", "csv"]);
    assert_eq!(
        table.lines().next(),
        Some("partition,offset,timestamp,key,value,headers")
    );
    assert_eq!(printed(&scene, &["cat", NEWEST, "orders", "--max", "0"]), "");
    assert_eq!(scene.verdict(&["cat", NEWEST, "orders", "--partition", "9"]).0, 2);
}

#[test]
fn a_reader_that_has_seen_enough_ends_the_command_without_an_error() {
    let scene = Scene::of("v2");
    let mut cat = Command::new(env!("CARGO_BIN_EXE_kbo"))
        .args(["cat", NEWEST, "orders"])
        .env("KBO_CONFIG", scene.temp.path().join("kbo.toml"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    drop(cat.stdout.take());
    assert_eq!(cat.wait().unwrap().code(), Some(0));
}

#[test]
fn what_differs_between_two_backups_is_named() {
    let scene = Scene::of("v2");
    // The golden store of format 1 has the backup of a small cluster without records.
    copy(&Scene::new().backup(), &scene.backup());
    let data = done(&scene, &["diff", ID, NEWEST]);
    let differences = data["differences"].as_array().unwrap();
    let offsets = json!({ "subject": "offsets", "name": "orders-0", "first": "0..0", "second": "0..673" });
    assert!(differences.contains(&offsets), "{data}");
    let (code, verdict) = scene.verdict(&["diff", NEWEST, NEWEST]);
    assert!(code == 0 && verdict.contains("hold the same"), "{code} {verdict}");
    let data = done(&scene, &["diff", NEWEST, NEWEST]);
    assert!(
        data["equal_records"].as_u64() > Some(1000) && data["not_compared"] == json!([]),
        "{data}"
    );
}

#[test]
fn a_replay_that_cannot_work_says_why() {
    let scene = Scene::of("v2");
    for (more, expected, why) in [
        (&["--to", "../x"][..], 2, "cannot be the name of a topic"),
        (&["--to", "__consumer_offsets"], 2, "Kafka's own"),
        (&["--partition", "2"], 2, "has no partition 2"),
        (&["--partitions", "0"], 2, "at least one partition"),
        (&["--command-config", "/missing"], 2, "/missing"),
        (&[], 1, "127.0.0.1:1: connection refused"),
    ] {
        let replay = ["replay", NEWEST, "--bootstrap", "127.0.0.1:1", "--topic", "orders"];
        let (code, verdict) = scene.verdict(&[&replay, more].concat());
        assert!(code == expected && verdict.contains(why), "{more:?}: {code} {verdict}");
    }
}
