//! The second opinion: restic lists, checks, restores and prunes what kbo has written, and kbo reads what is left; and the other way round.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use kbo_archive::store::Served;
use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::{BackupStore, Pin};
use kbo_core::secret::Secret;
use kbo_repository::{Directory, Kind, Part, Reading, Repository, Tree};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    self, Access, PASSWORD, Scene, backup, backup_of, content, dev, files, has_restic, id, ids, is_whole, skipped,
    watched,
};

/// restic on the repository of a scene.
fn program(scene: &Scene, arguments: &[&str]) -> Command {
    let mut restic = support::restic();
    restic
        .arg("-r")
        .arg(scene.path())
        .args(["--cache-dir", "cache"])
        .args(arguments)
        .env("RESTIC_PASSWORD", PASSWORD)
        .current_dir(scene.temp.path());
    restic
}

/// Runs restic on a repository. Gives whether it succeeds, and what it prints.
fn run(scene: &Scene, arguments: &[&str]) -> (bool, String) {
    let output = program(scene, arguments).output().unwrap();
    let told = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&told).into_owned())
}

pub(crate) fn restic(scene: &Scene, arguments: &[&str]) -> String {
    let (is_done, told) = run(scene, arguments);
    assert!(is_done, "restic {arguments:?}: {told}");
    told
}

fn same(one: &Path, other: &Path) {
    let (one, other) = (content(one), content(other));
    assert_eq!(one.keys().collect::<Vec<_>>(), other.keys().collect::<Vec<_>>());
    for (path, file) in &one {
        assert!(other[path] == *file, "{}", path.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_checks_restores_and_prunes_and_kbo_still_reads() {
    if !has_restic() {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    for second in [1, 2, 3] {
        backup(&store, &scene, &one, second).await.unwrap();
        std::fs::write(scene.node("b1").join(format!("later-{second}")), [second as u8; 3000]).unwrap();
    }
    let pin = Pin {
        name: None,
        reason: Some("before the upgrade, with care".to_owned()),
        since: id(5).time(),
        by: None,
    };
    assert!(store.pin(&id(1), &pin).await.unwrap());

    let told = restic(&scene, &["check", "--read-data"]);
    assert!(told.contains("no errors were found"), "{told}");
    let told = restic(&scene, &["snapshots", "--host", "dev", "--tag", "kbo"]);
    assert!(told.contains("3 snapshots") && told.contains("pinned"), "{told}");

    let target = scene.temp.path().join("restored");
    let target_text = target.display().to_string();
    restic(&scene, &["restore", "latest", "--target", &target_text]);
    same(&scene.node("b2"), &target.join("nodes/b2/data/0"));
    assert!(target.join("manifest.json").is_file());

    // restic groups by host and paths, and keeps what is pinned.
    restic(
        &scene,
        &[
            "forget",
            "--keep-last",
            "1",
            "--keep-tag",
            "pinned",
            "--prune",
            "--max-unused",
            "0",
        ],
    );
    assert_eq!(ids(&store).await, [id(1), id(3)]);
    for second in [1, 3] {
        assert!(is_whole(&store, &id(second)).await, "{second}");
    }
    assert_eq!(store.list().await.unwrap()[0].pin, Some(pin));
    backup(&store, &scene, &one, 4).await.unwrap();
    store.remove(&id(3)).await.unwrap();
    store.prune().await.unwrap();
    restic(&scene, &["check", "--read-data"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_by_restic_keeps_backups_of_each_kind() {
    if !has_restic() {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    for second in [2, 3] {
        backup_of(BackupKind::Config, &store, &scene, &one, second)
            .await
            .unwrap();
    }
    restic(&scene, &["forget", "--keep-last", "1"]);
    assert_eq!(ids(&store).await, [id(1), id(3)]);
    let target = scene.temp.path().join("restored");
    let target_text = target.display().to_string();
    restic(
        &scene,
        &["restore", "latest", "--path", "/kbo/dev/data", "--target", &target_text],
    );
    same(&scene.node("b2"), &target.join("nodes/b2/data/0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_respects_the_lock_of_a_backup_and_does_not_take_its_process_for_dead() {
    if !has_restic() {
        return;
    }
    let scene = Scene::new();
    let writer = scene.store().begin(&id(1), BackupKind::Data).await.unwrap();
    // It would send SIGHUP to this process if it took the lock for one of this host.
    restic(&scene, &["unlock"]);
    assert_eq!(files(&scene, "locks").len(), 1);
    let (is_done, told) = run(&scene, &["prune"]);
    let pid = format!("PID {} on ", std::process::id());
    assert!(!is_done && told.contains(&pid), "{told}");
    writer.abandon().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_restic_has_made_takes_backups_beside_its_own() {
    if !has_restic() {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    std::fs::remove_dir_all(scene.path()).unwrap();
    restic(&scene, &["init"]);
    restic(&scene, &["backup", "nodes"]);
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    assert_eq!(ids(&store).await, [id(1)], "what restic has saved is none of kbo's");
    restic(&scene, &["check", "--read-data"]);
    store.remove(&id(1)).await.unwrap();
    assert!(store.prune().await.unwrap().files > 0);
    let told = restic(&scene, &["check", "--read-data"]);
    assert!(told.contains("no errors were found"), "{told}");
    let target = scene.temp.path().join("restored").display().to_string();
    restic(&scene, &["restore", "latest", "--target", &target]);
}

#[test]
fn passwords_that_kbo_adds_open_the_repository_for_restic() {
    if !has_restic() {
        return;
    }
    let scene = Scene::new();
    let open = |password: &str| Repository::open(Arc::new(Directory::new(scene.path())), &Secret::new(password));
    let repository = open(PASSWORD).unwrap();
    let added = repository.add_key(&Secret::new("another")).unwrap();
    let keys = repository.keys().unwrap();
    let current = &keys.iter().find(|key| key.is_current).unwrap().id;
    assert!(repository.remove_key(current).is_err(), "not the one in use");
    open("another").unwrap().remove_key(current).unwrap();
    let error = open(PASSWORD).err().unwrap().to_string();
    assert!(error.contains("wrong password"), "{error}");
    assert!(
        open("another")
            .unwrap()
            .keys()
            .unwrap()
            .iter()
            .all(|key| key.id == added)
    );
    let mut restic = support::restic();
    restic
        .arg("-r")
        .arg(scene.path())
        .args(["--no-cache", "snapshots"])
        .env("RESTIC_PASSWORD", "another");
    assert!(restic.output().unwrap().status.success());
}

/// A prune of restic that has its lock and does not go on before it is told to.
struct Held(Child);

impl Held {
    fn prune(scene: &Scene) -> Self {
        loop {
            let restic = program(scene, &["prune", "--max-unused", "0"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            let mut held = Self(restic);
            // restic writes its lock, and looks 200 ms later whether somebody else has done so as well.
            // The file has another name until it is whole.
            let is_locked = || {
                files(scene, "locks")
                    .iter()
                    .any(|lock| lock.file_name().unwrap().len() == 64)
            };
            while !is_locked() && held.0.try_wait().unwrap().is_none() {
                std::thread::yield_now();
            }
            held.signal(Signal::STOP);
            if held.0.try_wait().unwrap().is_none() && is_locked() {
                return held;
            }
            // This machine was too slow: restic was done before it could be stopped.
            held.signal(Signal::CONT);
            held.0.wait().unwrap();
        }
    }

    fn signal(&self, signal: Signal) {
        let _ = kill_process(Pid::from_child(&self.0), signal);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_a_prune_of_restic_and_both_lose_nothing() {
    if !has_restic() {
        return;
    }
    let (scene, one) = (Scene::of(300), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    scene.grow("two");
    backup(&store, &scene, &one, 2).await.unwrap();
    store.remove(&id(1)).await.unwrap();

    let held = Arc::new(Mutex::new(Held::prune(&scene)));
    let refused = scene
        .store()
        .waits(std::time::Duration::ZERO)
        .begin(&id(3), BackupKind::Data)
        .await;
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains("locked exclusively by restic (PID "), "{refused}");
    let (looks, goes_on) = (AtomicUsize::new(0), Arc::clone(&held));
    let backend = watched(&scene, move |access, kind| {
        // Whoever looks for locks again has found that of restic.
        if (access, kind) == (Access::List, Kind::Lock) && looks.fetch_add(1, Ordering::SeqCst) == 1 {
            goes_on.lock().unwrap().signal(Signal::CONT);
        }
        Ok(())
    });
    backup(&scene.store_of(dev(), backend), &scene, &one, 3).await.unwrap();
    assert!(held.lock().unwrap().0.wait().unwrap().success());
    for second in [2, 3] {
        assert!(is_whole(&store, &id(second)).await, "{second}");
    }
    restic(&scene, &["check", "--read-data"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_mounts_backups() {
    // Containers often lack it.
    if !has_restic() || File::options().read(true).write(true).open("/dev/fuse").is_err() {
        skipped("restic mount needs /dev/fuse");
        return;
    }
    let (scene, one) = (Scene::of(30), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    let target = scene.temp.path().join("mounted");
    fs::create_dir(&target).unwrap();
    let mut restic = program(&scene, &["mount", target.to_str().unwrap()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // It prints more later, and would end if nobody could read that.
    let mut told = BufReader::new(restic.stdout.take().unwrap()).lines();
    let mut lines = told.by_ref().map_while(Result::ok);
    let is_mounted = lines.any(|line| line.contains("Now serving"));
    if is_mounted {
        let of_broker = target.join("hosts/dev/latest/nodes/b2/data/0");
        assert_eq!(
            fs::read(of_broker.join("meta.properties")).unwrap(),
            fs::read(scene.node("b2").join("meta.properties")).unwrap()
        );
    } else {
        skipped("this machine does not let restic mount anything");
    }
    let _ = kill_process(Pid::from_child(&restic), Signal::INT);
    restic.wait().unwrap();
}

/// What `restic repair snapshots --forget` leaves after a pack was lost. An older restic makes the same by a backup of less.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_which_restic_has_cut_what_was_lost_is_damaged_and_blocks_no_prune() {
    if !has_restic() {
        return;
    }
    for loses_directories in [false, true] {
        let (scene, one) = (Scene::of(300), dev());
        let store = scene.store();
        backup(&store, &scene, &one, 1).await.unwrap();
        let mut shared = files(&scene, "data");
        shared.sort_by_key(|pack| fs::metadata(pack).unwrap().len());
        backup(&store, &scene, &one, 2).await.unwrap();
        store.remove(&id(1)).await.unwrap();
        if run(&scene, &["repair", "snapshots", "--help"]).1.contains("--forget") {
            fs::remove_file(&shared[usize::from(!loses_directories)]).unwrap();
            restic(&scene, &["repair", "index"]);
            restic(&scene, &["repair", "snapshots", "--forget"]);
            assert!(store.list().await.unwrap()[0].missing.is_some());
        } else {
            let target = scene.temp.path().join("restored");
            restic(&scene, &["restore", "latest", "--target", "restored"]);
            fs::write(target.join("nodes/b1/data/orders-0").join(format!("{:020}.log", 0)), "").unwrap();
            store.remove(&id(2)).await.unwrap();
            let tags = format!("kbo,kind:data,id:{}", id(2));
            let arguments = [
                "backup",
                "manifest.json",
                "lists",
                "nodes",
                "--host",
                "dev",
                "--tag",
                &tags,
            ];
            assert!(
                program(&scene, &arguments)
                    .current_dir(target)
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
        }
        let found = store
            .inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true)
            .unwrap()
            .found;
        assert!(found.lines().concat().contains("has rewritten the backup"), "{found:?}");
        assert!(store.list().await.unwrap()[0].missing.is_some());
        store.prune().await.unwrap();
    }
    assert_eq!(serde_json::from_str::<Tree>(r#"{"nodes":null}"#).unwrap().nodes, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rotation_by_restic_in_the_manual_leaves_other_clusters_alone() {
    if !has_restic() {
        return;
    }
    let (scene, other) = (Scene::of(3), "other".parse().unwrap());
    let theirs = scene.store_of("other".parse().unwrap(), Arc::new(Directory::new(scene.path())));
    for second in [1, 2] {
        backup(&scene.store(), &scene, &dev(), second).await.unwrap();
        backup(&theirs, &scene, &other, second + 2).await.unwrap();
    }
    let manual = include_str!("../../../docs/restore-by-hand.md");
    let line = manual
        .split("restic forget ")
        .nth(1)
        .unwrap()
        .split(['`', '\n'])
        .next()
        .unwrap();
    restic(&scene, &Vec::from_iter(["forget"].into_iter().chain(line.split(' '))));
    assert!(ids(&theirs).await.ends_with(&[id(2), id(3), id(4)]));
}
