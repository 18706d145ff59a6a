//! The interface for scripts: exit codes, one JSON document, one verdict. No node is contacted.

use std::fs;

use kbo_archive::store::DirStore;
use kbo_core::ports::control::Control;
use serde_json::Value;

use crate::scene::{ID, Scene};

#[test]
fn a_whole_store_is_listed_shown_and_verified_without_reaching_a_node() {
    let scene = Scene::new();
    // Neither file exists, and commands that only read the store do not need them.
    scene.configure("[ssh]\nkey = \"/nowhere/key\"\n[kafka]\nca = \"/nowhere/ca.pem\"\n");
    let (code, list) = scene.json(&["list"]);
    assert_eq!((code, &list["data"][0]["id"]), (0, &Value::from(ID)));
    let (code, shown) = scene.json(&["show", "latest"]);
    assert_eq!((code, &shown["id"]), (0, &Value::from(ID)));
    let (code, verified) = scene.json(&["verify"]);
    assert_eq!((code, &verified["outcome"]), (0, &Value::from("done")));
    let (code, verdict) = scene.verdict(&["verify", "latest"]);
    assert_eq!(code, 0);
    assert!(verdict.contains(ID) && verdict.contains("intact"), "{verdict}");
}

#[test]
fn every_command_answers_in_the_same_envelope_and_names_itself() {
    let scene = Scene::new();
    let file = scene.temp.path().join("exported.tar");
    let file = file.to_str().unwrap();
    // `Scene::json` checks the keys of the envelope.
    for (arguments, command, outcome, id) in [
        (&["list"][..], Some("list"), "done", None),
        (&["show", "latest"], Some("show"), "done", Some(ID)),
        (&["verify", ID], Some("verify"), "done", Some(ID)),
        (&["pin", ID], Some("pin"), "done", Some(ID)),
        (&["export", ID, file], Some("export"), "done", Some(ID)),
        (&["rotate", "--dry-run"], Some("rotate"), "done", None),
        (
            &["schedule", "show", "--root", "/nowhere"],
            Some("schedule show"),
            "done",
            None,
        ),
        (&["completions", "bash"], Some("completions"), "done", None),
        (&["show", "2025"], Some("show"), "usage", None),
        (&["backup", "--only", "x"], Some("backup"), "usage", None),
        (&["bogus"], None, "usage", None),
    ] {
        let (_, document) = scene.json(arguments);
        assert_eq!(document["command"].as_str(), command, "{arguments:?}: {document}");
        assert_eq!(document["outcome"], outcome, "{arguments:?}: {document}");
        assert_eq!(document["id"].as_str(), id, "{arguments:?}: {document}");
    }
    assert!(scene.json(&["list"]).1["data"].is_array());
    assert_eq!(scene.json(&["show", ID]).1["data"]["id"], ID, "the manifest as it is");
}

#[test]
fn a_list_says_in_a_word_what_each_backup_is() {
    let scene = Scene::new();
    let row = |scene: &Scene| {
        let shown = String::from_utf8(scene.kbo(&["list"]).stdout).unwrap();
        let state = shown.lines().next().unwrap().find("STATE").unwrap();
        let row = shown.lines().find(|line| line.starts_with(ID)).unwrap();
        let cell = row[state..].split("  ").next().unwrap().to_owned();
        (
            cell,
            scene.json(&["list"]).1["data"][0]["state"].as_str().unwrap().to_owned(),
        )
    };
    assert_eq!(row(&scene), ("good".to_owned(), "good".to_owned()));
    assert_eq!(scene.json(&["pin", ID]).0, 0);
    assert_eq!(row(&scene), ("good, pinned".to_owned(), "good".to_owned()));
    assert_eq!(scene.json(&["unpin", ID]).0, 0);
    let path = scene.backup().join("manifest.json");
    let mut manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    for node in manifest["nodes"].as_array_mut().unwrap() {
        node["clean_stop"] = serde_json::json!({"clean": false, "dirs": []});
    }
    fs::write(&path, manifest.to_string()).unwrap();
    assert_eq!(row(&scene).0, "unclean");
    fs::remove_file(scene.backup().join("kafka-broker-1.data.tar.zst")).unwrap();
    assert_eq!(row(&scene).0, "damaged");
}

#[test]
fn whoever_reads_a_store_is_told_that_others_can_too() {
    use std::os::unix::fs::PermissionsExt;
    let scene = Scene::new();
    let set = |mode: u32| {
        for folder in ["cluster/rotated", "cluster"] {
            fs::set_permissions(scene.store().join(folder), fs::Permissions::from_mode(mode)).unwrap();
        }
    };
    for arguments in [&["list"][..], &["show", ID], &["verify", ID], &["verify", "--all"]] {
        let told = || String::from_utf8(scene.kbo(arguments).stderr).unwrap();
        set(0o755);
        assert!(
            told().contains("warning: other users can read the store"),
            "{arguments:?}: {}",
            told()
        );
        set(0o700);
        assert!(!told().contains("other users"), "{arguments:?}: {}", told());
    }
    set(0o755);
    let warnings = scene.json(&["verify"]).1["warnings"].to_string();
    assert!(warnings.contains("chmod -R go="), "{warnings}");
}

#[test]
fn damage_is_exit_5_whatever_looks_at_it() {
    let scene = Scene::new();
    let archive = scene.backup().join("kafka-broker-1.data.tar.zst");
    let mut bytes = fs::read(&archive).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&archive, bytes).unwrap();
    let (code, verified) = scene.json(&["verify"]);
    assert_eq!((code, &verified["outcome"]), (5, &Value::from("damaged")));

    fs::write(scene.backup().join("manifest.json"), "{").unwrap();
    assert_eq!(scene.json(&["list"]).0, 5);
    for command in ["show", "verify"] {
        let (code, document) = scene.json(&[command, ID]);
        assert_eq!((code, &document["outcome"]), (5, &Value::from("damaged")), "{command}");
    }
}

#[test]
fn a_newer_backup_with_a_damaged_manifest_is_not_passed_over_silently() {
    let scene = Scene::new();
    let newer = scene.store().join("cluster/rotated/2026/11/23/20261123T030000Z");
    fs::create_dir_all(&newer).unwrap();
    fs::write(newer.join("manifest.json"), "{").unwrap();
    let (code, verdict) = scene.verdict(&["verify"]);
    assert_eq!(code, 5);
    assert!(verdict.starts_with("DAMAGED") && verdict.contains(ID), "{verdict}");
}

#[test]
fn wrong_usage_and_configuration_are_exit_2_with_a_document() {
    let scene = Scene::new();
    for arguments in [
        &["bogus"][..],
        &["backup", "--only", "x"],
        &["show", "nonsense"],
        &["show", "2025"],
    ] {
        let (code, document) = scene.json(arguments);
        assert_eq!(
            (code, &document["outcome"]),
            (2, &Value::from("usage")),
            "{arguments:?}"
        );
    }
    assert_eq!(scene.kbo(&["--json", "--help"]).status.code(), Some(0));

    scene.configure("[storage2]\nx = 1\n");
    let (code, verdict) = scene.verdict(&["list"]);
    assert_eq!(code, 2);
    assert!(
        verdict.contains("storage2") && verdict.contains("kbo.toml"),
        "{verdict}"
    );
}

#[test]
fn a_store_of_a_later_format_is_exit_2_and_no_damage() {
    let scene = Scene::new();
    fs::write(scene.store().join("kbo-store.json"), r#"{"format": 3}"#).unwrap();
    let (code, document) = scene.json(&["list"]);
    assert_eq!((code, &document["outcome"]), (2, &Value::from("usage")));
    let verdict = document["data"]["verdict"].as_str().unwrap();
    assert!(verdict.contains("format 3"), "{verdict}");
    // A check fails as well.
    let (code, document) = scene.json(&["check"]);
    assert_eq!(code, 3);
    assert!(
        document["data"]["findings"].to_string().contains("format 3"),
        "{document}"
    );
}

#[test]
fn a_check_refuses_what_would_fail_the_backup_on_this_machine() {
    let scene = Scene::new();
    let is_refused_for = |words: &str| {
        let (_, document) = scene.json(&["check"]);
        let mut findings = document["data"]["findings"].as_array().unwrap().iter();
        findings.any(|finding| finding["severity"] == "refusal" && finding["message"].to_string().contains(words))
    };
    scene.configure("[hooks]\nbefore = [[\"/nowhere/hook\"]]\n");
    assert!(is_refused_for("/nowhere/hook"));
    scene.configure("");
    fs::remove_dir_all(scene.store()).unwrap();
    assert!(!is_refused_for("the store") && !scene.store().exists());
    std::os::unix::fs::symlink("unmounted/cold", scene.store()).unwrap();
    assert!(is_refused_for("the store"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_cluster_is_exit_6_and_says_whose_lock_it_is() {
    let scene = Scene::new();
    let lock = DirStore::new(scene.store())
        .lock(&"dev".parse().unwrap(), "a test")
        .await
        .unwrap();
    let (code, document) = scene.json(&["backup"]);
    assert_eq!((code, &document["outcome"]), (6, &Value::from("locked")));
    let verdict = document["data"]["verdict"].as_str().unwrap();
    assert!(
        verdict.contains("a test") && verdict.contains(&std::process::id().to_string()),
        "{verdict}"
    );
    lock.release().await.unwrap();
}

#[test]
fn nodes_that_nobody_reaches_are_a_refusal_and_nothing_is_touched() {
    let scene = Scene::new();
    fs::write(scene.temp.path().join("known_hosts"), "").unwrap();
    let (code, document) = scene.json(&["backup"]);
    assert_eq!((code, &document["outcome"]), (3, &Value::from("refused")));
    assert_eq!(document["id"], Value::Null);
    let (code, verdict) = scene.verdict(&["backup"]);
    assert_eq!(code, 3);
    assert!(verdict.contains("nothing was touched"), "{verdict}");
}
