//! The health of backups in a repository, where they share their chunks.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use kbo_core::backups::health::{Check, Verdict};
use serde_json::json;

use super::{OLD, OLDER, change, flip, latest, redated, rows, states};
use crate::repository::{add, done, packs_by_size, repository, with_repository};
use crate::scene::{self, ID, Scene};
use crate::second::with_second;

/// Moves backups of the store into the repository.
pub(super) fn moved(scene: &Scene, ids: &[&str]) {
    for id in ids {
        let folder = redated(scene, id);
        done(scene, &["copy", id, "--to", "repository"]);
        fs::remove_dir_all(folder).unwrap();
    }
}

fn snapshots(scene: &Scene) -> Vec<PathBuf> {
    let files = fs::read_dir(repository(scene).join("snapshots")).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

#[test]
fn no_backup_builds_on_a_pack_that_an_export_a_copy_or_a_check_has_found_damaged() {
    let finders = [
        (&["export", OLD, "-"][..], false),
        (&["copy", OLD, "--to", "store"], false),
        (&["copy", OLD], false),
        (&["repository", "check", "--read-data"], true),
    ];
    for (command, is_append_only) in finders {
        let scene = with_second("");
        fs::remove_dir_all(repository(&scene)).unwrap();
        done(&scene, &["repository", "init"]);
        let storage = format!("[storage]\nappend_only = {is_append_only}\n");
        change(&scene, |text| text.replace("[storage]\n", &storage));
        moved(&scene, &[OLDER]);
        // The files of this backup take less room than its directories.
        let pack = packs_by_size(&scene).remove(0);
        moved(&scene, &[OLD]);
        flip(&pack, 20);
        assert!(!scene.kbo(command).status.success(), "{command:?}");
        assert_eq!(states(&scene), ["damaged", "damaged", "good"], "{command:?}");

        done(&scene, &["copy", ID, "--to", "repository"]);
        fs::remove_dir_all(scene.backup()).unwrap();
        assert_eq!(
            states(&scene),
            ["good"; 3],
            "it has stored the chunk again: {command:?}"
        );
        done(&scene, &["verify", ID]);
        done(&scene, &["verify", "--all"]);
    }
}

#[test]
fn a_pack_that_is_put_back_clears_the_record() {
    let scene = with_repository();
    scene.quick_repository();
    moved(&scene, &[OLD]);
    let pack = packs_by_size(&scene).remove(0);
    flip(&pack, 20);
    assert!(!scene.kbo(&["export", OLD, "-"]).status.success());
    flip(&pack, 20);
    assert_eq!(states(&scene), ["damaged", "good"]);
    done(&scene, &["verify", OLD]);
    assert_eq!(states(&scene), ["good", "good"]);
}

#[test]
fn the_first_record_in_a_repository_is_read() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    fs::remove_dir_all(repository(&scene)).unwrap();
    fs::remove_dir_all(scene.backup()).unwrap();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../kbo-repository/testdata/health");
    scene::copy(&golden, &repository(&scene));
    fs::write(scene.temp.path().join("password"), "of the tests\n").unwrap();
    let row = &rows(&scene)[0];
    assert!(row["damage"].to_string().contains("does not match its name"), "{row}");
    assert_eq!(row["faults"][0]["check"], "rehearsal");
}

#[test]
fn a_snapshot_that_cannot_be_read_is_an_error_and_hides_no_failed_prune() {
    let scene = with_second("");
    change(&scene, |text| text + "[retention]\ndays = 1\n");
    let newest = snapshots(&scene).remove(0);
    moved(&scene, &[OLDER, OLD]);
    fs::remove_dir_all(scene.backup()).unwrap();
    flip(&newest, 50);
    assert_eq!(states(&scene), ["good", "good", "damaged"]);
    assert!(rows(&scene)[2]["damage"].to_string().contains(newest.to_str().unwrap()));
    for command in [
        &["list"][..],
        &["verify", "latest"],
        &["verify", ID],
        &["copy", "--all"],
    ] {
        assert_eq!(scene.json(command).0, 5, "{command:?}");
    }
    assert_eq!(
        done(&scene, &["--second", "show", "latest"])["id"],
        OLD,
        "the others are copied"
    );
    let (code, rotated) = scene.json(&["rotate", "--yes"]);
    assert_eq!((code, &rotated["data"]["removed"]), (7, &json!([OLDER])));
    assert!(
        rotated["warnings"].to_string().contains("cannot free the space"),
        "{rotated}"
    );
    flip(&newest, 50);
    assert_eq!(latest(&scene), ID);
}

#[test]
fn what_root_writes_into_the_repository_of_another_user_is_that_users() {
    if !rustix::process::geteuid().is_root() {
        return kbo_testing::needs::left_out("it needs root");
    }
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    moved(&scene, &[OLD]);
    chown(repository(&scene).join("keys"), Some(4321), Some(4321)).unwrap();
    done(&scene, &["pin", OLD]);
    assert_eq!(fs::metadata(&snapshots(&scene)[0]).unwrap().uid(), 4321);
}

#[test]
fn a_lost_manifest_of_another_cluster_does_not_fail_a_copy() {
    let scene = with_second("");
    let before = packs_by_size(&scene);
    let folder = redated(&scene, OLD);
    let [manifest, sums] = ["manifest.json", "SHA256SUMS"].map(|name| folder.join(name));
    let ours = fs::read_to_string(&manifest).unwrap();
    let theirs = ours.replace("\"cluster\":\"dev\"", "\"cluster\":\"other\"");
    let [old, new] = [&ours, &theirs].map(|text| kbo_testing::sha256(text.as_bytes()).to_string());
    fs::write(&sums, fs::read_to_string(&sums).unwrap().replace(&old, &new)).unwrap();
    fs::write(&manifest, theirs).unwrap();
    let mut copy = scene.command(&["copy", OLD, "--to", "repository"]);
    assert!(copy.env("KBO_CLUSTER_NAME", "other").output().unwrap().status.success());
    for pack in packs_by_size(&scene).iter().filter(|pack| !before.contains(pack)) {
        fs::remove_file(pack).unwrap();
    }
    assert_eq!(done(&scene, &["copy", "--all"])["data"]["copied"], json!([ID]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_repository_at_another_path_keeps_its_retention_and_a_first_one_its_second() {
    let scene = with_second("[second.retention]\nkeep_last = 5\n");
    add(&scene, OLD).await;
    done(&scene, &["copy", "--all"]);
    done(&scene, &["pin", ID]);
    let at = |name: &str| scene.temp.path().join(name);
    let init = |from: &str, password: &str| {
        fs::rename(at(from), at("moved")).unwrap();
        let init = format!("init --from moved --password-file {password} --out kbo.toml --force");
        let mut command = scene.command(&init.split(' ').collect::<Vec<_>>());
        let output = command.current_dir(scene.temp.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        fs::read_to_string(at("kbo.toml")).unwrap()
    };
    assert!(init("repository", "password").contains("[second]"));
    for folder in [at("moved"), scene.store()] {
        fs::remove_dir_all(folder).unwrap();
    }
    assert!(!init("elsewhere", "second.password").contains("[second]"));
    assert_eq!(done(&scene, &["rotate", "--yes"])["data"]["removed"], json!([]));
    assert_eq!(states(&scene), ["good", "good"]);
}

#[test]
fn the_record_outlasts_a_rewrite_by_restic() {
    let scene = with_repository();
    done(&scene, &["repository", "init"]);
    moved(&scene, &[OLD]);
    let pack = packs_by_size(&scene).remove(0);
    super::note(&scene, &Verdict::failed(Check::Rehearsal, "drill", "orders-1 is cut"));
    done(&scene, &["copy", ID, "--to", "repository"]);
    fs::remove_dir_all(scene.backup()).unwrap();
    flip(&pack, 20);
    assert!(!scene.kbo(&["export", OLD, "-"]).status.success());

    let mut restic = Command::new("restic");
    restic.args([
        "--no-cache",
        "-p",
        "password",
        "-r",
        "repository",
        "tag",
        "--add",
        "mine",
    ]);
    let tagged = restic.current_dir(scene.temp.path()).output().unwrap();
    assert!(tagged.status.success(), "{tagged:?}");
    assert_eq!(states(&scene), ["damaged", "damaged"]);
    flip(&pack, 20);
    done(&scene, &["verify", OLD]);
    assert_eq!(states(&scene), ["good", "damaged"]);
    assert_eq!(rows(&scene)[1]["faults"][0]["check"], "rehearsal");
}
