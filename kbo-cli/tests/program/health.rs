//! One record of a backup's health: whoever finds a fault writes it, and everybody reads it. No node is contacted.

mod bucket;
mod repository;

use std::fs;
use std::path::{Path, PathBuf};

use kbo_archive::store::DirStore;
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ports::store::BackupStore;
use kbo_testing::sha256;
use serde_json::{Value, json};

use crate::repository::{done, with_repository};
use crate::scene::{ID, Scene};
use crate::second::with_second;

const OLD: &str = "20210101T030000Z";
const OLDER: &str = "20200101T030000Z";
const ARCHIVE: &str = "kafka-broker-1.data.tar.zst";

/// Copies the golden backup of the store under another id, with checksums to match.
fn redated(scene: &Scene, id: &str) -> PathBuf {
    let folder = crate::retention::older(scene, id);
    let [old, new] = [&scene.backup(), &folder].map(|of| sha256(&fs::read(of.join("manifest.json")).unwrap()));
    let sums = fs::read_to_string(folder.join("SHA256SUMS")).unwrap();
    let sums = sums.replace(&old.to_string(), &new.to_string());
    fs::write(folder.join("SHA256SUMS"), sums).unwrap();
    folder
}

/// Changes a bit. A second call changes it back.
fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::remove_file(file).unwrap();
    fs::write(file, bytes).unwrap();
}

fn change(scene: &Scene, change: impl FnOnce(String) -> String) {
    let file = scene.temp.path().join("kbo.toml");
    fs::write(&file, change(fs::read_to_string(&file).unwrap())).unwrap();
}

/// The rows of `kbo list`, oldest first.
fn rows(scene: &Scene) -> Vec<Value> {
    scene.json(&["list"]).1["data"].as_array().unwrap().clone()
}

fn states(scene: &Scene) -> Vec<Value> {
    rows(scene).iter().map(|row| row["state"].clone()).collect()
}

fn latest(scene: &Scene) -> Value {
    done(scene, &["show", "latest"])["id"].clone()
}

#[test]
fn what_a_verification_finds_is_known_to_all_until_one_passes() {
    let (scene, archive) = (Scene::of("lists"), Path::new(ARCHIVE));
    let textfile = scene.temp.path().join("kbo.prom");
    scene.configure(&format!(
        "[retention]\ndays = 1\nkeep_last = 2\n[metrics]\ntextfile = {textfile:?}\n"
    ));
    let metrics = || {
        let text = fs::read_to_string(&textfile).unwrap();
        ["kbo_backup_damaged_copies", "kbo_backup_last_success_timestamp_seconds"].map(|name| {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap();
            line.rsplit(' ').next().unwrap().parse::<i64>().unwrap()
        })
    };
    for id in [OLDER, OLD] {
        redated(&scene, id);
    }
    flip(&scene.backup().join(archive), 100);
    assert_eq!(scene.json(&["verify"]).0, 5);
    assert_eq!(states(&scene), ["good", "good", "damaged"]);
    assert_eq!((scene.json(&["list"]).0, latest(&scene)), (5, json!(OLD)));
    assert_eq!(metrics(), [1, 1_609_470_000], "the last good backup is that of 2021");
    let alarm = format!("backup {ID} is DAMAGED in the store: {ARCHIVE}");
    let status = scene.json(&["status"]).1;
    assert!(status["warnings"].to_string().contains(&alarm), "{status}");
    assert_eq!(status["data"]["last_backup"]["id"], OLD);
    assert!(
        done(&scene, &["report"])["data"]["concerns"]
            .to_string()
            .contains(&alarm)
    );
    let rotation = scene.json(&["rotate", "--dry-run"]).1;
    let kept = [0, 1].map(|at| &rotation["data"]["decisions"][at]["keep"]);
    assert_eq!(kept, [true, true], "it displaces no sound backup");

    // The record moves with a pin, and a look at the sizes does not clear it.
    done(&scene, &["pin", ID]);
    done(&scene, &["unpin", ID]);
    flip(&scene.backup().join(archive), 100);
    assert_eq!(scene.json(&["verify", ID, "--quick"]).0, 5);
    done(&scene, &["verify", ID]);
    assert_eq!((latest(&scene), metrics()[0]), (json!(ID), 0));
    assert!(!scene.backup().join("health.json").exists());
}

#[test]
fn an_export_a_copy_and_a_rotation_record_what_they_find() {
    for command in [
        &["export", ID, "-"][..],
        &["copy", ID, "--to", "repository"],
        &["rotate"],
    ] {
        let scene = with_repository();
        change(&scene, |text| text + "[retention]\ndays = 1\n");
        scene.quick_repository();
        redated(&scene, OLD);
        flip(&scene.backup().join(ARCHIVE), 100);
        assert!(!scene.kbo(command).status.success(), "{command:?}");
        assert_eq!(rows(&scene)[1]["faults"][0]["by"], command[0]);
        assert_eq!(latest(&scene), OLD, "{command:?}");
    }
}

#[test]
fn a_stray_file_and_an_export_that_cannot_be_written_are_no_faults_of_the_backup() {
    let scene = Scene::of("lists");
    fs::write(scene.backup().join("notes.txt"), "mine").unwrap();
    assert_eq!(scene.json(&["verify"]).0, 5);
    assert_eq!(scene.json(&["export", ID, "/dev/full", "--force"]).0, 1);
    assert_eq!(scene.json(&["export", ID, "/nowhere/backup.tar"]).0, 1);
    assert_eq!(states(&scene), ["good"]);
}

#[test]
fn a_backup_that_has_lost_its_manifest_is_listed_as_damaged() {
    let scene = Scene::of("lists");
    redated(&scene, OLD);
    fs::remove_file(scene.backup().join("manifest.json")).unwrap();
    assert_eq!(states(&scene), ["good", "damaged"]);
    assert_eq!(scene.json(&["verify", "latest"]).0, 5);
}

#[test]
fn a_dry_run_keeps_what_the_rotation_keeps_and_records_nothing() {
    let scene = Scene::of("lists");
    scene.configure("[retention]\ndays = 1\n");
    for id in [OLDER, OLD] {
        redated(&scene, id);
    }
    flip(&scene.backup().join(ARCHIVE), 100);
    let (code, dry) = scene.json(&["rotate", "--dry-run"]);
    assert_eq!((code, states(&scene)), (7, vec![json!("good"); 3]));
    assert_eq!(dry["data"]["decisions"], scene.json(&["rotate"]).1["data"]["decisions"]);
}

#[test]
fn each_store_keeps_a_good_backup_if_only_its_copy_of_the_newest_is_damaged() {
    for is_verified in [true, false] {
        let scene = with_repository();
        change(&scene, |text| text + "[retention]\ndays = 1\n");
        scene.quick_repository();
        done(&scene, &["copy", ID, "--to", "repository"]);
        redated(&scene, OLD);
        flip(&scene.backup().join(ARCHIVE), 100);
        if is_verified {
            assert_eq!(scene.json(&["verify", "--all"]).0, 5);
        }
        assert_eq!(scene.json(&["rotate", "--yes"]).1["data"]["removed"], json!([]));
        let row = &rows(&scene)[1];
        assert_eq!(
            [&row["state"], &row["store"], &row["damaged_copy"]["store"]],
            ["good", "repository", "store"]
        );
        assert_eq!(latest(&scene), ID);
    }
}

#[test]
fn the_first_record_is_read_and_only_a_rehearsal_clears_a_failed_one() {
    let scene = Scene::of("lists");
    redated(&scene, OLD);
    let golden = include_str!("../../../kbo-archive/testdata/health/health.json");
    fs::write(scene.backup().join("health.json"), golden).unwrap();
    assert_eq!(
        rows(&scene)[1]["faults"],
        serde_json::from_str::<Value>(golden).unwrap()["faults"]
    );
    done(&scene, &["verify", ID]);
    assert_eq!(rows(&scene)[1]["faults"][0]["check"], "rehearsal");
    assert_eq!(latest(&scene), OLD);
    assert_eq!(done(&scene, &["report"])["data"]["level"], "at_risk");
    note(&scene, &Verdict::passed(Check::Rehearsal, "drill"));
    assert_eq!(latest(&scene), ID);

    fs::write(scene.backup().join("health.json"), golden.replace("540", "541")).unwrap();
    assert_eq!(latest(&scene), OLD, "a record that cannot be read is no clean one");
    done(&scene, &["verify", ID]);
    assert_eq!(latest(&scene), ID);
}

fn note(scene: &Scene, verdict: &Verdict) {
    let (store, id) = (DirStore::new(scene.store()), ID.parse().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(store.note(&id, verdict)).unwrap();
}

#[test]
fn a_failed_rehearsal_goes_with_every_copy() {
    for is_copied_before in [false, true] {
        let scene = with_second("");
        if is_copied_before {
            done(&scene, &["copy", "--all"]);
        }
        note(&scene, &Verdict::failed(Check::Rehearsal, "drill", "orders-1 is cut"));
        fs::remove_dir_all(crate::repository::repository(&scene)).unwrap();
        done(&scene, &["repository", "init"]);
        done(&scene, &["copy", ID, "--to", "repository"]);
        done(&scene, &["copy", "--all"]);
        let row = &done(&scene, &["--second", "list"])["data"][0];
        assert_eq!(
            (&row["good"], &row["faults"][0]["check"]),
            (&json!(false), &json!("rehearsal"))
        );
    }
}

#[test]
fn the_report_names_a_restore_that_did_not_succeed() {
    let scene = Scene::of("lists");
    assert_eq!(scene.json(&["restore", ID, "--yes"]).0, 3);
    let report = done(&scene, &["report"])["data"].clone();
    let failure = &report["failures"][0];
    assert_eq!(
        (&failure["restore"], &failure["outcome"]),
        (&json!(true), &json!("refused"))
    );
    assert!(!report["concerns"].to_string().contains("the last backup"), "{report}");
}

#[test]
fn a_look_into_a_backup_records_the_damage_that_it_meets() {
    const INDEXED: &str = "20261226T211955Z";
    let cat = ["cat", INDEXED, "orders"];
    let replay = ["replay", INDEXED, "--bootstrap", "127.0.0.1:1", "--topic", "orders"];
    // Positions in the golden archive. A changed record fails its own checksum before that of its file is compared.
    let (in_record, in_frame, in_index) = (2500, 3000, 8000);
    for (command, at, is_in_repository) in [
        (&["topics", INDEXED][..], in_index, false),
        (&replay, in_index, false),
        (&["diff", INDEXED, INDEXED], in_record, false),
        (&cat, in_frame, false),
        (&cat, 7000, true),
    ] {
        let scene = Scene::of("0.2");
        let folder = scene.store().join("cluster/pinned/2026/12/26").join(INDEXED);
        let mut file = folder.join("kafka.data.tar.zst");
        if is_in_repository {
            let place = crate::repository::repository(&scene);
            let storage = format!("[storage]\nrepository = {place:?}\nencryption = \"none\"\n");
            change(&scene, |text| text.replace("[storage]\n", &storage));
            done(&scene, &["repository", "init"]);
            done(&scene, &["copy", INDEXED, "--to", "repository"]);
            fs::remove_dir_all(folder).unwrap();
            file = crate::repository::packs_by_size(&scene).pop().unwrap();
        }
        flip(&file, at);
        assert_eq!(states(&scene)[0], "good");
        assert_eq!(scene.json(command).0, 5, "{command:?}");
        assert_eq!(states(&scene)[0], "damaged", "{command:?}");
    }
}

#[test]
fn a_verification_calls_nothing_intact_that_it_has_not_read() {
    let scene = Scene::new();
    for command in [&["verify", "--quick"][..], &["verify", "--all", "--quick"]] {
        let (code, verdict) = scene.verdict(command);
        assert!(code == 0 && !verdict.contains("intact"), "{verdict}");
    }
    fs::remove_dir_all(scene.backup()).unwrap();
    let (code, verdict) = scene.verdict(&["verify", "--all"]);
    assert!(code == 2 && verdict.contains("no backup"), "{code} {verdict}");
}
