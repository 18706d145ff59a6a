//! The repository beside the store, as its user sees it. No node is contacted.

mod many;
mod sending;

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kbo_archive::store::{DirStore, ProcessStore, StoreProgram};
use kbo_core::config::repository::{Password, Repository};
use kbo_core::manifest::Manifest;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::BackupStore;
use kbo_core::run::cancel::Cancel;
use kbo_testing::conformance;
use serde_json::Value;

use crate::scene::{ID, Scene};

/// The golden store, whose kbo.toml names a repository.
pub(crate) fn with_repository() -> Scene {
    naming_repository(Scene::of("lists"))
}

pub(crate) fn naming_repository(scene: Scene) -> Scene {
    let file = scene.temp.path().join("kbo.toml");
    let text = fs::read_to_string(&file).unwrap();
    let more = format!(
        "[storage]\nrepository = {:?}\npassword_file = {:?}\n",
        repository(&scene),
        scene.temp.path().join("password")
    );
    fs::write(&file, text.replace("[storage]\n", &more)).unwrap();
    scene
}

pub(crate) fn repository(scene: &Scene) -> PathBuf {
    scene.temp.path().join("repository")
}

/// The repository, through a process of its own.
fn served(scene: &Scene) -> ProcessStore {
    let program = StoreProgram::new(env!("CARGO_BIN_EXE_kbo"), [OsString::from("store-agent")]);
    let cold = ProcessStore::new(scene.store(), program, Duration::from_secs(30), Cancel::default());
    let password = Password::File(scene.temp.path().join("password"));
    let settings = Repository::in_folder(repository(scene), password);
    cold.repository(&settings, &"dev".parse().unwrap())
}

pub(crate) fn done(scene: &Scene, arguments: &[&str]) -> Value {
    let (code, document) = scene.json(arguments);
    assert_eq!(code, 0, "{arguments:?}: {document}");
    document
}

fn stores(scene: &Scene) -> Vec<Value> {
    let listed = done(scene, &["list"]);
    let rows = listed["data"].as_array().unwrap().iter();
    rows.map(|row| row["store"].clone()).collect()
}

#[test]
fn a_repository_is_made_once_with_a_password_that_only_its_owner_reads() {
    let scene = with_repository();
    let (code, verdict) = scene.verdict(&["list"]);
    assert!(code == 2 && verdict.contains("kbo repository init"), "{code} {verdict}");
    done(&scene, &["repository", "init"]);
    let password = scene.temp.path().join("password");
    assert_eq!(fs::metadata(&password).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_to_string(&password).unwrap().trim().len(), 32, "128 bits");
    let (code, _) = scene.verdict(&["repository", "init"]);
    assert_eq!(code, 2);
    assert_eq!(stores(&scene), ["store"]);
    let offline = scene.temp.path().join("password.offline");
    assert_ne!(fs::read(&offline).unwrap(), fs::read(&password).unwrap());
    fs::rename(offline, &password).unwrap();
    assert_eq!(stores(&scene), ["store"], "the second password opens it too");
    fs::set_permissions(&password, fs::Permissions::from_mode(0o644)).unwrap();
    let (code, verdict) = scene.verdict(&["list"]);
    assert!(code == 2 && verdict.contains("chmod 600"), "{code} {verdict}");
}

#[test]
fn a_new_repository_names_its_password_even_if_the_file_was_there() {
    let (first, second) = (with_repository(), with_repository());
    done(&first, &["repository", "init"]);
    let password = |scene: &Scene| scene.temp.path().join("password");
    fs::rename(password(&first), password(&second)).unwrap();
    let told = String::from_utf8(second.kbo(&["repository", "init"]).stderr).unwrap();
    assert!(told.contains("also keep it away from this machine"), "{told}");

    let (code, verdict) = first.verdict(&["repository", "init"]);
    assert!(code == 2 && verdict.contains("already exists"), "{code} {verdict}");
    assert!(!password(&first).exists(), "it would not open the repository");
}

#[test]
fn kbo_toml_comes_back_with_the_whole_path_and_a_wrong_password_is_told() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    done(&scene, &["copy", ID, "--to", "repository"]);
    let at = |name: &str| scene.temp.path().join(name);
    fs::copy(at("password"), at("from-the-safe")).unwrap();
    fs::write(at("password"), "of another repository\n").unwrap();
    let init = "init --from repository --password-file from-the-safe --out new.toml";
    let mut command = scene.command(&init.split(' ').collect::<Vec<_>>());
    let output = command.current_dir(scene.temp.path()).output().unwrap();
    let told = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && told.contains("wrong password"), "{told}");
    let written = fs::read_to_string(at("new.toml")).unwrap();
    let whole = format!("repository = {:?}", repository(&scene));
    assert!(written.contains(&whole), "{written}");
}

#[test]
fn a_backup_is_copied_there_and_back_and_is_the_same() {
    let scene = with_repository();
    scene.quick_repository();
    let files = |scene: &Scene| done(scene, &["show", ID, "--files"])["data"]["archives"].clone();
    let of_store = files(&scene);
    let copied = done(&scene, &["copy", "--all", "--to", "repository"]);
    assert_eq!(copied["data"]["copied"][0], ID);
    assert_eq!(stores(&scene), ["store, repository"]);
    let again = done(&scene, &["copy", ID, "--to", "repository"]);
    assert_eq!(again["data"]["there"], 1);
    done(&scene, &["verify", "--all"]);

    // The store's copy is lost.
    fs::remove_dir_all(scene.backup()).unwrap();
    assert_eq!(stores(&scene), ["repository"]);
    for command in [
        &["verify", "latest"][..],
        &["verify", "latest", "--deep"],
        &["repository", "check", "--read-data"],
    ] {
        done(&scene, command);
    }
    let of_repository = files(&scene);
    for (one, other) in of_store
        .as_array()
        .unwrap()
        .iter()
        .zip(of_repository.as_array().unwrap())
    {
        assert_eq!(one["files"], other["files"]);
        assert!(!one["files"].as_array().unwrap().is_empty());
    }
    done(&scene, &["copy", ID, "--to", "store"]);
    assert_eq!(stores(&scene), ["store, repository"]);
    done(&scene, &["verify", "--all"]);
}

#[test]
fn a_damaged_copy_does_not_count_as_copied() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["copy", ID, "--to", "repository"]);
    let files = fs::read_dir(scene.backup()).unwrap().map(|entry| entry.unwrap().path());
    for archive in files.filter(|path| path.extension().is_some_and(|extension| extension == "zst")) {
        fs::remove_file(archive).unwrap();
    }
    let (code, verdict) = scene.verdict(&["copy", ID, "--to", "store"]);
    assert!(
        code == 5 && verdict.contains("the store has a damaged copy"),
        "{code} {verdict}"
    );
    assert_eq!(scene.verdict(&["copy", "--all", "--to", "store"]).0, 5);
}

#[test]
fn every_depth_of_verify_finds_a_snapshot_that_cannot_be_read() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["copy", ID, "--to", "repository"]);
    let mut snapshots = fs::read_dir(repository(&scene).join("snapshots")).unwrap();
    let snapshot = snapshots.next().unwrap().unwrap().path();
    fs::remove_file(&snapshot).unwrap();
    fs::write(snapshot, [7; 300]).unwrap();
    for depth in ["--quick", "--deep"] {
        let (code, verdict) = scene.verdict(&["verify", "--all", depth]);
        assert!(
            code == 5 && verdict.contains("REPOSITORY HAS DAMAGED FILES"),
            "{depth}: {verdict}"
        );
    }
}

#[test]
fn a_backup_is_exported_from_a_repository_and_imported_into_another() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["copy", ID, "--to", "repository"]);
    fs::remove_dir_all(scene.backup()).unwrap();
    let files = |scene: &Scene| done(scene, &["show", ID, "--files"])["data"]["archives"].clone();
    let before = files(&scene);
    let exported = scene.temp.path().join("exported.tar");
    let exported = exported.to_str().unwrap();
    let document = done(&scene, &["export", ID, exported]);
    let stored = before
        .as_array()
        .unwrap()
        .iter()
        .map(|archive| archive["size"].as_u64().unwrap());
    let leaves = document["data"]["stored_bytes"].as_u64().unwrap();
    assert!(leaves < stored.sum(), "its archives are compressed");
    let piped = scene.kbo(&["export", ID, "-"]);
    assert!(piped.stdout == fs::read(exported).unwrap(), "the same bytes every time");
    let (code, verdict) = scene.verdict(&["import", exported]);
    assert!(
        code == 2 && verdict.contains("the repository already has a backup"),
        "{code} {verdict}"
    );

    let other = with_repository();
    fs::remove_dir_all(other.backup()).unwrap();
    done(&other, &["repository", "init"]);
    let imported = done(&other, &["import", exported, "--pin", "--reason", "from elsewhere"]);
    assert_eq!(imported["id"], ID);
    let listed = done(&other, &["list"]);
    assert_eq!(
        (&listed["data"][0]["store"], &listed["data"][0]["pin_reason"]),
        (&"repository".into(), &"from elsewhere".into())
    );
    done(&other, &["import", exported, "--to", "store"]);
    assert_eq!(stores(&other), ["store, repository"]);
    for command in [
        &["verify", "--all"][..],
        &["verify", "--all", "--deep"],
        &["verify", "--all", "--quick"],
    ] {
        done(&other, command);
    }
    let names = |archives: &Value| -> Vec<Value> {
        let archives = archives.as_array().unwrap().iter();
        archives.map(|archive| archive["files"].clone()).collect()
    };
    assert_eq!(names(&files(&other)), names(&before));
}

#[test]
fn a_backup_of_kbo_0_1_0_is_imported_into_the_store_only() {
    let old = Scene::new();
    let exported = old.temp.path().join("old.tar");
    let exported = exported.to_str().unwrap();
    done(&old, &["export", ID, exported]);
    let scene = with_repository();
    fs::remove_dir_all(scene.backup()).unwrap();
    scene.quick_repository();
    let (code, verdict) = scene.verdict(&["import", exported]);
    assert!(code == 2 && verdict.contains("--to store"), "{code} {verdict}");
    assert!(stores(&scene).is_empty());
    done(&scene, &["import", exported, "--to", "store"]);
    assert_eq!(stores(&scene), ["store"]);
}

/// Changes a byte in the largest pack. Returns its name.
pub(crate) fn damage(scene: &Scene) -> String {
    flip(&packs_by_size(scene).pop().unwrap())
}

pub(crate) fn packs_by_size(scene: &Scene) -> Vec<PathBuf> {
    let folders = fs::read_dir(repository(scene).join("data")).unwrap();
    let packs = folders.flat_map(|folder| fs::read_dir(folder.unwrap().path()).unwrap());
    let mut packs: Vec<PathBuf> = packs.map(|pack| pack.unwrap().path()).collect();
    packs.sort_by_key(|pack| fs::metadata(pack).unwrap().len());
    packs
}

/// Changes a bit of the first chunk in a pack, and returns the pack's name.
fn flip(pack: &Path) -> String {
    let mut bytes = fs::read(pack).unwrap();
    bytes[20] ^= 1;
    fs::set_permissions(pack, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(pack, bytes).unwrap();
    pack.file_name().unwrap().to_str().unwrap().to_owned()
}

#[test]
fn a_verification_of_all_reads_the_repository_and_names_what_damage_hits() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["copy", ID, "--to", "repository"]);
    done(&scene, &["verify", "--all"]);
    let pack = damage(&scene);
    let (code, found) = scene.json(&["verify", "--all"]);
    assert_eq!(code, 5, "{found}");
    assert!(found["data"]["repository"].to_string().contains(&pack), "{found}");
    assert!(found["data"]["backups"].to_string().contains(&pack), "{found}");
    // The damaged pack is out of the index now, so no data has to be read to know what is lost.
    let (code, checked) = scene.json(&["repository", "check"]);
    assert_eq!(code, 5, "{checked}");
}

#[test]
fn whatever_verification_finds_a_damaged_pack_takes_it_out_of_the_index() {
    for command in [&["verify", ID][..], &["verify", "--all", "--deep"]] {
        let scene = with_repository();
        scene.quick_repository();
        done(&scene, &["copy", ID, "--to", "repository"]);
        fs::remove_dir_all(scene.backup()).unwrap();
        // The files of this backup take less room than its directories.
        flip(&packs_by_size(&scene)[0]);
        done(&scene, &["verify", ID, "--quick"]);
        assert_eq!(scene.json(command).0, 5, "{command:?}");
        // Nothing has to be read any more, so a backup knows it too.
        assert_eq!(scene.json(&["verify", ID, "--quick"]).0, 5, "after {command:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_backups_stay_in_an_append_only_repository_and_the_rotation_says_so() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    add(&scene, "20200101T030000Z").await;
    add(&scene, "20200102T030000Z").await;
    let file = scene.temp.path().join("kbo.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("[storage]\n", "[storage]\nappend_only = true\n")).unwrap();
    let (code, verdict) = scene.verdict(&["repository", "prune"]);
    assert!(code == 2 && verdict.contains("append-only"), "{code} {verdict}");
    let rotated = done(&scene, &["rotate", "--yes"]);
    assert!(rotated["data"]["removed"].as_array().unwrap().is_empty());
    let reasons = rotated["data"]["decisions"][0]["reasons"].to_string();
    assert!(reasons.contains("append-only"), "{rotated}");
    assert_eq!(stores(&scene), ["repository", "repository", "store"]);
}

#[test]
fn of_two_copies_the_whole_one_is_read() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["copy", ID, "--to", "repository"]);
    for folder in fs::read_dir(repository(&scene).join("data")).unwrap() {
        for pack in fs::read_dir(folder.unwrap().path()).unwrap() {
            let pack = pack.unwrap().path();
            let mut bytes = fs::read(&pack).unwrap();
            // The first file is damaged. The manifest, which is written last, can still be read.
            bytes[20] ^= 1;
            bytes.pop();
            fs::set_permissions(&pack, fs::Permissions::from_mode(0o600)).unwrap();
            fs::write(&pack, bytes).unwrap();
        }
    }
    assert_eq!(stores(&scene), ["store"]);
    done(&scene, &["verify", ID]);
}

/// Puts the golden backup into the repository under another id.
pub(crate) async fn add(scene: &Scene, id: &str) {
    let document = fs::read(scene.backup().join("manifest.json")).unwrap();
    let mut manifest: Manifest = serde_json::from_slice(&document).unwrap();
    manifest.id = id.parse().unwrap();
    manifest.created = manifest.id.time();
    manifest.committed = manifest.id.time();
    let writer = served(scene).begin(&manifest.id, manifest.kind).await.unwrap();
    for record in &manifest.archives {
        let bytes = fs::read(scene.backup().join(&record.name)).unwrap();
        let mut archive = writer.create(&record.name).await.unwrap();
        archive.write(bytes.into()).await.unwrap();
        archive.finish().await.unwrap();
    }
    writer.commit(&manifest).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_prunes_the_repository_after_it_has_released_the_lock() {
    let scene = Arc::new(with_repository());
    done(&scene, &["repository", "init"]);
    add(&scene, "20200101T030000Z").await;
    // If only one stayed in the repository, the rotation would read it first.
    for hours in [1, 2] {
        let recent = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(hours);
        add(&scene, kbo_core::ids::BackupId::at(recent).as_str()).await;
    }
    let rotated = Arc::clone(&scene);
    let rotating = tokio::task::spawn_blocking(move || done(&rotated, &["rotate", "--yes"]));
    // Nothing but the prune locks the repository here, and it keeps its lock for 200 ms at least.
    let locks = repository(&scene).join("locks");
    while !rotating.is_finished() && fs::read_dir(&locks).unwrap().next().is_none() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let cold = DirStore::new(scene.store());
    let lock = cold.lock(&"dev".parse().unwrap(), "the next run").await.unwrap();
    lock.release().await.unwrap();
    assert_eq!(rotating.await.unwrap()["data"]["removed"][0], "20200101T030000Z");
}

#[test]
fn a_backup_of_kbo_0_1_0_is_copied_and_gets_the_lists_of_its_files() {
    let scene = naming_repository(Scene::new());
    done(&scene, &["repository", "init"]);
    let files = || {
        let shown = done(&scene, &["show", ID, "--files"]);
        let archives = shown["data"]["archives"].as_array().unwrap().iter();
        archives.map(|archive| archive["files"].clone()).collect::<Vec<_>>()
    };
    let before = files();
    done(&scene, &["repository", "copy", "--all", "--to", "repository"]);
    assert_eq!(stores(&scene), ["store, repository"]);
    fs::remove_dir_all(scene.backup()).unwrap();
    done(&scene, &["verify", ID]);
    assert_eq!(files(), before);
    done(&scene, &["copy", ID, "--to", "store"]);
    done(&scene, &["verify", "--all"]);
}

#[test]
fn pins_and_rotations_reach_both_stores() {
    let scene = with_repository();
    scene.quick_repository();
    done(&scene, &["pin", ID, "--reason", "before the upgrade"]);
    done(&scene, &["copy", ID, "--to", "repository"]);
    let pinned = scene.backup().display().to_string().replace("rotated", "pinned");
    fs::remove_dir_all(pinned).unwrap();
    let listed = done(&scene, &["list"]);
    assert_eq!(listed["data"][0]["pin_reason"], "before the upgrade");
    done(&scene, &["unpin", ID]);
    let rotated = done(&scene, &["rotate"]);
    assert_eq!(rotated["data"]["decisions"][0]["keep"], true, "the last good one stays");
    let stats = done(&scene, &["repository", "stats"]);
    assert_eq!(stats["data"]["backups"], 1);
}

#[test]
fn passwords_are_added_listed_and_removed_and_the_published_one_is_said_to_be() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    let added = done(&scene, &["repository", "key", "add"]);
    assert_eq!(added["data"]["password"].as_str().unwrap().len(), 32);
    assert_eq!(
        done(&scene, &["repository", "key", "list"])["data"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    done(
        &scene,
        &["repository", "key", "remove", added["data"]["key"].as_str().unwrap()],
    );
    done(&scene, &["repository", "unlock"]);
    done(&scene, &["repository", "prune"]);

    let open = with_repository();
    let file = open.temp.path().join("kbo.toml");
    let text = fs::read_to_string(&file).unwrap();
    let password_file = format!("password_file = {:?}", open.temp.path().join("password"));
    fs::write(&file, text.replace(&password_file, "encryption = \"none\"")).unwrap();
    let output = open.kbo(&["repository", "init"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("published"));
    let readme = fs::read_to_string(repository(&open).join("README.txt")).unwrap();
    assert!(readme.contains("NOT ENCRYPTED"), "{readme}");
    if let Ok(restic) = Command::new("restic")
        .arg("-r")
        .arg(repository(&open))
        .args(["--no-cache", "snapshots"])
        .env("RESTIC_PASSWORD", "kbo")
        .output()
    {
        assert!(restic.status.success());
    } else {
        kbo_testing::needs::left_out("a part of it needs restic");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_does_the_same_through_a_process_of_its_own() {
    let scene = with_repository();
    scene.quick_repository();
    let store = served(&scene);
    conformance::store(&store).await;
    store.prune().await.unwrap();
}
