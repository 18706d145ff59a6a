//! Backups that are chosen by name or by time. No node answers.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use kbo_archive::store::DirStore;
use kbo_core::ports::control::Control;
use kbo_core::restore::hold::Restores;
use serde_json::{Value, json};

use crate::repository::{add, done, with_repository};
use crate::scene::{ID, Scene};
use crate::second::with_second;

const OLD: &str = "20261121T030000Z";

/// `OLD` in the repository, and `ID` there and in the store.
async fn two_backups() -> Scene {
    let scene = with_second("");
    add(&scene, OLD).await;
    scene
}

fn run(scene: &Scene, command: &str) -> Value {
    done(scene, &command.split(' ').collect::<Vec<_>>())
}

/// kbo with its nodes on an engine that is not there.
fn isolated(scene: &Scene, arguments: &[&str]) -> Command {
    configure(scene, "host = \"127.0.0.1\"\nport = 1", "transport = \"docker\"");
    let engine = format!("unix://{}/no.sock", scene.temp.path().display());
    let mut command = scene.command(arguments);
    command.env("KBO_DOCKER_HOST", engine).env("TZ", "UTC0");
    command.current_dir(&scene.temp);
    command
}

fn document(scene: &Scene, arguments: &[&str]) -> Value {
    serde_json::from_slice(&isolated(scene, arguments).arg("--json").output().unwrap().stdout).unwrap()
}

#[track_caller]
fn says(scene: &Scene, command: &str, code: i32, expected: &str) {
    let output = isolated(scene, &command.split(' ').collect::<Vec<_>>())
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && said.contains(expected),
        "{}: {said}",
        output.status
    );
}

/// The name of each backup, or else whether it is pinned.
fn pins(scene: &Scene, list: &str) -> Value {
    let listed = run(scene, list);
    let rows = listed["data"].as_array().unwrap().iter();
    rows.map(|row| row.get("name").unwrap_or(&row["pinned"]).clone())
        .collect()
}

fn configure(scene: &Scene, old: &str, new: &str) {
    let file = scene.temp.path().join("kbo.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
}

#[test]
fn a_stored_name_works_like_an_id_until_its_backup_is_unpinned() {
    let scene = Scene::of("lists");
    run(&scene, "pin latest");
    let folder = scene.store().join("cluster/pinned/2026/11/22").join(ID);
    fs::write(
        folder.join("pin.json"),
        include_str!("../../../kbo-archive/testdata/named-pin.json"),
    )
    .unwrap();
    assert_eq!(run(&scene, "verify seeded")["id"], ID);
    assert_eq!(run(&scene, "show latest")["data"]["name"], "seeded");
    says(&scene, "list", 0, "named seeded");
    says(&scene, "show seeded", 0, "name       seeded");
    says(&scene, "show seed", 2, "the names are seeded");
    run(&scene, "unpin seeded");
    says(&scene, "reset seeded", 2, "kbo backup --name seeded");
    for name in ["latest", "Latest-1", "live", "2026", ID, "a/b", "a,b", ""] {
        says(&scene, &format!("backup --name={name}"), 2, "not a valid backup name");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_moves_unpins_only_what_was_pinned_for_it() {
    let scene = two_backups().await;
    for (command, expected) in [
        ("pin latest --name seeded", json!([false, "seeded"])),
        ("pin latest~1 --name seeded", json!(["seeded", false])),
        ("pin seeded", json!(["seeded", false])),
        ("pin latest", json!(["seeded", true])),
        ("pin latest --name seeded", json!([true, "seeded"])),
        ("pin latest~1 --name seeded", json!(["seeded", true])),
        ("pin seeded --name other", json!(["other", true])),
        ("unpin other", json!([false, true])),
    ] {
        run(&scene, command);
        assert_eq!(pins(&scene, "list"), expected, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_moves_in_an_append_only_repository_and_in_the_second_one() {
    let scene = two_backups().await;
    configure(&scene, "[storage]\n", "[storage]\nappend_only = true\n");
    run(&scene, "pin latest --name seeded");
    for (id, expected) in [(OLD, json!(["seeded", true])), (ID, json!([true, "seeded"]))] {
        run(&scene, &format!("pin {id} --name seeded"));
        run(&scene, "copy --all");
        assert_eq!(pins(&scene, "list"), expected);
        assert_eq!(pins(&scene, "--second list"), expected);
    }
    run(&scene, "--second unpin seeded");
    says(&scene, "--second show seeded", 2, "no backup named seeded");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_backup_does_not_give_its_name_back_in_the_second_repository() {
    let scene = two_backups().await;
    for (id, name) in [(OLD, "seeded"), (ID, "seeded"), (ID, "other")] {
        run(&scene, &format!("pin {id} --name {name}"));
        run(&scene, "copy --all");
    }
    assert_eq!(pins(&scene, "--second list"), json!([true, "other"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_travels_with_an_export_and_with_a_copy() {
    let scene = two_backups().await;
    let file = scene.temp.path().join("seeded.tar").display().to_string();
    run(&scene, &format!("pin {OLD} --name seeded"));
    run(&scene, &format!("export seeded {file}"));
    for to in ["store", "repository"] {
        let other = with_repository();
        other.quick_repository();
        run(&other, "pin latest --name seeded");
        assert_eq!(
            run(&other, &format!("import {file} --to {to}"))["data"]["name"],
            "seeded"
        );
        assert_eq!(run(&other, "verify seeded")["id"], OLD);
        assert_eq!(pins(&other, "list"), json!(["seeded", true]));
    }
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.windows(6).position(|word| word == b"seeded").unwrap();
    bytes[at] = b'n';
    fs::write(&file, bytes).unwrap();
    says(&Scene::new(), &format!("import {file}"), 5, "pin.json");

    run(&scene, "copy seeded --to store");
    scene.configure("");
    assert_eq!(pins(&scene, "list"), json!(["seeded", false]));
}

#[test]
fn a_named_backup_is_cold_by_default_and_a_refused_one_leaves_the_name() {
    let scene = Scene::of("lists");
    scene.configure("[backup]\nmode = \"instant\"\n");
    let operation = |more: &[&str]| {
        document(&scene, &[&["backup", "--dry-run"], more].concat())["data"]["plan"]["operation"].clone()
    };
    assert_ne!(operation(&["--cold"]), operation(&[]));
    assert_eq!(operation(&["--name", "seeded"]), operation(&["--cold"]));
    assert_eq!(operation(&["--name", "seeded", "--instant"]), operation(&[]));
    run(&scene, "pin latest --name seeded");
    says(
        &scene,
        "backup --name seeded --dry-run",
        3,
        &format!("which {ID} has until then"),
    );
    says(&scene, "backup --name seeded", 3, "nothing was touched");

    let reset = document(&scene, &["reset", "seeded"]);
    assert_eq!(
        [&reset["outcome"], &reset["command"], &reset["id"]],
        ["refused", "reset", ID]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_means_the_newest_good_backup_at_or_before_it() {
    let scene = with_repository();
    scene.quick_repository();
    add(&scene, OLD).await;
    let chooses = |time: &str, id: &str| {
        says(
            &scene,
            &format!("restore --dry-run --at {time}"),
            3,
            &format!("cluster backup {id} of dev"),
        );
    };
    chooses("2026-11-22T04:00:00+01:00", ID);
    chooses("2026-11-22T02:59:59.999Z", OLD);
    chooses(ID, ID);
    says(
        &scene,
        "restore --at 2026-11-21",
        2,
        "its oldest is from 2026-11-21T03:00:00Z",
    );
    says(&scene, "restore latest --at 1h", 2, "cannot be used with");
    says(&scene, "restore latest --until 1h", 2, "--topic");
    fs::write(scene.backup().join("manifest.json"), "{").unwrap();
    chooses("2026-11-23", OLD);
}

#[test]
fn outside_utc_a_time_without_a_zone_is_refused_with_both_readings() {
    let scene = Scene::of("v2");
    let verdict = |zone: &str, command: &str, time: &str| {
        let arguments = Vec::from_iter(command.split(' ').chain([time, "--json"]));
        let output = isolated(&scene, &arguments).env("TZ", zone).output().unwrap();
        let document: Value = serde_json::from_slice(&output.stdout).unwrap();
        (output.status.code().unwrap(), document["data"].to_string())
    };
    for command in [
        "restore --yes --at",
        "restore latest --yes --topic orders --until",
        "cat latest orders --since",
        "cat latest orders --until",
        "replay latest --topic orders --since",
        "replay latest --topic orders --until",
        "capture --bootstrap 127.0.0.1:1 seed.tar --since",
    ] {
        for (time, clock) in [
            ("2026-11-23 14:30", "2026-11-23T14:30:00"),
            ("2026-11-23", "2026-11-23T00:00:00"),
            ("yesterday", "T00:00:00"),
            ("0:00", "T00:00:00"),
        ] {
            let (code, said) = verdict("EST5", command, time);
            let has_both = said.contains(&format!("{clock}Z")) && said.contains(&format!("{clock}-05:00"));
            assert!(code == 2 && has_both, "{command} {time}: {code} {said}");
        }
    }
    let cat = |zone, time| verdict(zone, "cat latest orders --max 1 --since", time).0;
    assert_eq!(cat("Nowhere/Town", "2026-11-23"), 2);
    assert_eq!(cat("UTC0", "2026-11-23"), 0);
    for time in ["2026-11-23T14:30:00-05:00", "2026-11-23T14:30:00Z", "1h"] {
        assert_eq!(cat("EST5", time), 0, "{time}");
    }
}

#[test]
fn no_data_are_replaced_if_the_folder_means_another_cluster_than_the_environment() {
    let scene = Scene::new();
    let run = |folder: &tempfile::TempDir, command: &str| {
        let mut kbo = isolated(&scene, &Vec::from_iter(command.split(' ')));
        String::from_utf8(kbo.current_dir(folder).output().unwrap().stderr).unwrap()
    };
    let [project, other, same] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    assert!(!run(&same, "restore latest --yes").contains("could be meant"));
    let toml = fs::read_to_string(scene.temp.path().join("kbo.toml")).unwrap();
    fs::write(project.path().join("compose.yaml"), "services: {kafka: {}}").unwrap();
    fs::write(other.path().join("kbo.toml"), toml.replace("b1", "b2")).unwrap();
    fs::write(same.path().join("kbo.toml"), toml).unwrap();
    for command in [
        "restore latest --yes",
        "restore latest --yes --topic orders",
        "previous restore --yes",
        "previous discard --yes",
        "replay latest --topic orders",
        "release",
        "format",
        "remove",
        "run --recreate",
        "stop --force",
    ] {
        for (folder, is_refused) in [(&project, true), (&other, true), (&same, false)] {
            let said = run(folder, command);
            assert_eq!(said.contains("could be meant"), is_refused, "{command}: {said}");
        }
    }
}

#[test]
fn in_a_compose_folder_a_reset_takes_another_cluster_from_the_option_and_not_from_the_environment() {
    let (scene, folder) = (Scene::new(), tempfile::tempdir().unwrap());
    fs::write(folder.path().join("compose.yaml"), "services: {kafka: {}}").unwrap();
    let option = format!("--config={}/kbo.toml", scene.temp.path().display());
    for (more, expected) in [("-q", "could be meant"), (&option, "no backup named")] {
        let output = isolated(&scene, &["reset", "seeded", more])
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
fn below_a_compose_file_a_suite_leaves_the_cluster_of_the_environment_and_its_records_alone() {
    let (scene, folder) = (Scene::new(), tempfile::tempdir().unwrap());
    fs::write(folder.path().join("compose.yaml"), "services: {kafka: {}}").unwrap();
    let below = tempfile::tempdir_in(&folder).unwrap();
    says(&scene, "pin latest --name seeded", 0, "pinned under the name seeded");
    says(&scene, "pin latest --name v1", 0, "no longer named seeded");
    let shown = isolated(&scene, &["show", "latest"]).current_dir(&below).output();
    assert!(shown.unwrap().status.success());
    for command in [
        "reset latest",
        "backup --name=seeded",
        "show seeded",
        "unpin v1",
        "pin latest --name seeded",
    ] {
        let command = Vec::from_iter(command.split(' '));
        let output = isolated(&scene, &command).current_dir(&below).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("could be meant"),
            "{output:?}"
        );
        assert_eq!(output.status.code(), Some(2));
    }
    assert!(!scene.store().join(".kbo/last").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_reset_can_wait_for_the_lock() {
    let scene = Scene::of("lists");
    let store = DirStore::new(scene.store());
    for command in ["restore", "reset"] {
        let lock = store.lock(&"dev".parse().unwrap(), "a test").await.unwrap();
        says(&scene, &format!("{command} latest -y"), 6, "a test");
        let mut waiting = isolated(&scene, &[command, "latest", "-y", "--let-expire", "--wait=60"]);
        let mut waiting = waiting.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut told = BufReader::new(waiting.stderr.take().unwrap()).lines();
        assert!(told.any(|line| line.unwrap().contains("waiting up to 60 s")));
        lock.release().await.unwrap();
        told.for_each(drop);
        assert_eq!(waiting.wait().unwrap().code(), Some(3), "it came as far as preflight");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_ends_a_hold_before_its_end_date_only_if_asked() {
    let scene = Scene::new();
    let hold = |topic, until| json!({ "topic": topic, "normal_ms": 1, "held_ms": 2, "until": until, "bytes": 0 });
    let holds = [
        hold("ended", "2020-01-01T00:00:00Z"),
        hold("needed", "2999-01-01T00:00:00Z"),
    ];
    let restores: Restores = serde_json::from_value(json!({ "holds": holds })).unwrap();
    let store = DirStore::new(scene.store());
    store.note_restores(&"dev".parse().unwrap(), &restores).await.unwrap();
    for (more, expected) in [
        (&[][..], &["ended"][..]),
        (&["--ended", "needed"], &[]),
        (&["needed"], &["needed"]),
        (&["--all"], &["ended", "needed"]),
    ] {
        let answer = document(&scene, &[&["release", "--dry-run"], more].concat());
        let released = answer["data"]["released"].as_array().unwrap().iter();
        assert_eq!(
            Vec::from_iter(released.map(|hold| hold["topic"].as_str().unwrap())),
            expected,
            "{answer}"
        );
    }
}
