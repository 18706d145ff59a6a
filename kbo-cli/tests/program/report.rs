//! `kbo report`, and what other commands say of rehearsals. No node is contacted.

mod browser;
mod page;
mod recent;
mod rehearsals;

use std::fs;

use jiff::{SignedDuration, Timestamp};
use kbo::Outcome;
use kbo_archive::store::DirStore;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::ports::control::Control;
use kbo_core::rehearsal::Rehearsal;
use kbo_testing::run_record;
use recent::with_recent_backup;
use serde_json::{Value, json};

use crate::repository::{done, naming_repository};
use crate::scene::{ID, Scene};
use crate::second::with_second;

/// The backups of data in the golden store of format 2.
const NEWEST: &str = "20261124T030000Z";
const OLDER: &str = "20261123T030000Z";

fn run(kind: RunKind, hours_ago: i64, outcome: Outcome) -> RunRecord {
    let ended = Timestamp::now() - SignedDuration::from_hours(hours_ago);
    RunRecord {
        kind,
        started: ended - SignedDuration::from_secs(95),
        ..run_record(ended, outcome)
    }
}

/// A rehearsal that has passed if it has no findings.
fn drill(id: &str, hours_ago: i64, findings: &[&str]) -> RunRecord {
    let outcome = if findings.is_empty() {
        Outcome::Done
    } else {
        Outcome::Damaged
    };
    RunRecord {
        id: Some(id.parse().unwrap()),
        rehearsal: Some(Rehearsal {
            on: "local".to_owned(),
            kafka_versions: vec!["4.1.0".to_owned()],
            kbo_version: "0.2.0".to_owned(),
            operational_seconds: Some(21.0),
            partitions: 3,
            records: 1200,
            groups: 2,
            findings: findings.iter().map(ToString::to_string).collect(),
            ..Rehearsal::default()
        }),
        ..run(RunKind::Drill, hours_ago, outcome)
    }
}

fn record(scene: &Scene, runs: impl IntoIterator<Item = RunRecord>) {
    let (store, runtime) = (DirStore::new(scene.store()), tokio::runtime::Runtime::new().unwrap());
    for run in runs {
        runtime.block_on(store.note_run(&run)).unwrap();
    }
}

fn report(scene: &Scene) -> Value {
    done(scene, &["report"])["data"].clone()
}

fn printed(scene: &Scene, arguments: &[&str]) -> String {
    String::from_utf8(scene.kbo(arguments).stdout).unwrap()
}

fn html(scene: &Scene) -> String {
    let file = scene.temp.path().join("report.html");
    done(scene, &["report", "--html", file.to_str().unwrap()]);
    fs::read_to_string(file).unwrap()
}

#[test]
fn the_report_has_the_topics_of_the_newest_backup_and_the_sizes_of_all() {
    let (scene, id) = with_recent_backup();
    let data = report(&scene);
    assert_eq!(data["protected"]["id"], id);
    assert_eq!(
        data["verdict"], "dev is protected: backed up 3 h ago, never rehearsed",
        "{data}"
    );
    let sizes = |topics: &Value| {
        let topics = topics.as_array().unwrap().iter();
        let sizes = topics.map(|topic| {
            (
                topic["name"].to_string(),
                topic["bytes"].as_u64(),
                topic["records"].as_u64(),
            )
        });
        sizes.collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(
        sizes(&data["protected"]["topics"]),
        sizes(&done(&scene, &["topics"])["data"]["topics"])
    );
    let listed = done(&scene, &["list"]);
    for key in ["raw_bytes", "stored_bytes"] {
        let sizes = listed["data"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row[key].as_u64().unwrap());
        assert_eq!(data["space"][key], sizes.sum::<u64>(), "{key}");
    }
    assert_eq!(
        data["windows_seconds"].as_array().unwrap().len(),
        3,
        "the run and the manifest of a backup are one window"
    );
    let text = printed(&scene, &["report"]);
    assert!(
        text.contains("2 topics") && text.contains("last rehearsed      never"),
        "{text}"
    );
    assert_eq!(text.lines().last(), data["verdict"].as_str());
}

#[test]
fn a_store_that_is_empty_or_missing_gives_a_report_that_says_so_and_is_left_alone() {
    let scene = Scene::new();
    fs::remove_dir_all(scene.store()).unwrap();
    assert_eq!(report(&scene)["level"], "at_risk");
    assert!(!scene.store().exists());
    fs::create_dir(scene.store()).unwrap();
    assert!(html(&scene).contains("<h1>dev is NOT protected"));
    assert_eq!(fs::read_dir(scene.store()).unwrap().count(), 0);
}

#[test]
fn a_backup_without_an_index_is_reported_without_reading_its_data() {
    let data = report(&Scene::new());
    assert_eq!(
        (&data["protected"]["id"], &data["protected"]["topics"]),
        (&json!(ID), &Value::Null)
    );
}

#[test]
fn the_size_of_a_repository_is_that_of_its_packs() {
    let scene = naming_repository(with_recent_backup().0);
    done(&scene, &["repository", "init"]);
    let before = report(&scene);
    done(&scene, &["copy", "--all", "--to", "repository"]);
    let packs = &done(&scene, &["repository", "stats"])["data"]["stored_bytes"];
    let both = report(&scene);
    assert_eq!(&both["space"]["repository_bytes"], packs);
    assert_eq!(both["space"]["archive_bytes"], before["space"]["archive_bytes"]);
    for kind in ["cluster", "config"] {
        fs::remove_dir_all(scene.store().join(kind)).unwrap();
    }
    let alone = report(&scene);
    assert_eq!(&alone["space"]["stored_bytes"], packs);
    assert_eq!(alone["protected"], before["protected"]);
}

#[test]
fn the_second_repository_is_reported_with_what_it_lacks() {
    let scene = with_second("");
    assert!(
        report(&scene)["concerns"]
            .to_string()
            .contains("the second repository has no backup")
    );
    assert!(html(&scene).contains("It still lacks 1 backup."));
    done(&scene, &["copy", "--all"]);
    assert!(html(&scene).contains("It is up to date. The last good copy ended"));
}

#[test]
fn refused_backups_are_reported_with_the_reasons_of_preflight() {
    let scene = Scene::new();
    let (code, refused) = scene.json(&["backup"]);
    assert_eq!((code, scene.json(&["backup"]).0), (3, 3));
    let data = report(&scene);
    let failure = &data["failures"][0];
    assert_eq!(
        (&failure["outcome"], &failure["times"]),
        (&json!("refused"), &json!(2)),
        "{data}"
    );
    let findings = refused["data"]["findings"].as_array().unwrap().iter();
    let refusals: Vec<&Value> = findings.filter(|finding| finding["severity"] == "refusal").collect();
    let reasons = failure["reasons"].as_array().unwrap();
    assert_eq!(reasons.len(), refusals.len());
    assert!(
        reasons[0]
            .as_str()
            .unwrap()
            .contains(refusals[0]["message"].as_str().unwrap())
    );
    assert!(
        data["concerns"].to_string().contains("the last backup was refused"),
        "{data}"
    );
}

#[test]
fn a_page_replaces_the_file_and_nothing_that_is_no_file() {
    let scene = Scene::new();
    fs::write(scene.temp.path().join("report.html"), "old").unwrap();
    assert!(html(&scene).starts_with("<!DOCTYPE html>"));
    assert_eq!(
        scene.verdict(&["report", "--html", scene.store().to_str().unwrap()]).0,
        2
    );
    let nowhere = scene.temp.path().join("nowhere/report.html");
    assert_eq!(scene.verdict(&["report", "--html", nowhere.to_str().unwrap()]).0, 1);
}
