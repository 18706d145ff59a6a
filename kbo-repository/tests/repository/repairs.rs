//! Damage that the next backup heals, without anybody's help.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use kbo_archive::store::Served;
use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::BackupStore;
use kbo_repository::{Kind, Part, Reading, Repaired, Store};

use crate::restic::restic;
use crate::support::{Access, Scene, backup, dev, files, has_restic, id, is_whole, watched};

fn flip(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 8;
    fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
    fs::write(file, bytes).unwrap();
}

/// The pack with the records.
fn largest(scene: &Scene) -> PathBuf {
    let packs = files(scene, "data").into_iter();
    packs.max_by_key(|pack| fs::metadata(pack).unwrap().len()).unwrap()
}

fn repaired(store: &Store, part: Option<Part>) -> (Vec<String>, Repaired) {
    let inspected = store
        .inspect(&part.map_or(Reading::Nothing, Reading::Part), &mut |_, _| true)
        .unwrap();
    (inspected.found.lines(), inspected.repaired.unwrap().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_backup_heals_a_pack_that_is_damaged_but_there() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    let pack = largest(&scene);
    flip(&pack, 100);
    let (found, repaired) = repaired(&store, Some(Part::WHOLE));
    let names = |text: &str| found.iter().any(|line| line.contains(text));
    assert!(names(pack.to_str().unwrap()), "{found:?}");
    let hit: Vec<&String> = found.iter().filter(|line| line.contains("backup ")).collect();
    let is_a_log = |line: &&String| line.contains("20231114T221321Z of dev: /nodes/") && line.contains(".log: ");
    assert!(
        !hit.is_empty() && hit.iter().all(is_a_log),
        "one chunk of records: {found:?}"
    );
    assert!(
        repaired.packs == 1 && repaired.lost == 1 && repaired.kept > 1,
        "{repaired:?}"
    );
    assert!(
        store.list().await.unwrap()[0].missing.is_some(),
        "it lacks that chunk until then"
    );

    backup(&store, &scene, &one, 2).await.unwrap();
    for second in [1, 2] {
        assert!(is_whole(&store, &id(second)).await, "{second}");
    }
    assert!(pack.exists(), "a prune removes it a day later");
    let inspected = store.inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true).unwrap();
    assert!(
        inspected.found.lines().is_empty() && inspected.repaired.is_none(),
        "{inspected:?}"
    );
    if has_restic() {
        restic(&scene, &["check", "--read-data"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_costs_neither_a_backup_nor_the_next_one() {
    let (scene, one) = (Scene::of(300), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    let index = files(&scene, "index");
    flip(&index[0], 50);
    assert!(is_whole(&scene.store(), &id(1)).await, "the packs say what is in them");
    backup(&scene.store(), &scene, &one, 2).await.unwrap();
    assert!(
        scene.store().list().await.unwrap()[1].stored_bytes().unwrap() < 100_000,
        "it finds the chunks"
    );
    let (found, repaired) = repaired(&scene.store(), None);
    assert!(
        found.len() == 1 && found[0].contains(index[0].to_str().unwrap()),
        "{found:?}"
    );
    assert_eq!((repaired.index_files, repaired.packs), (1, 0));
    assert!(!index[0].exists());
    for second in [1, 2] {
        assert!(is_whole(&scene.store(), &id(second)).await, "{second}");
    }
    if has_restic() {
        restic(&scene, &["check", "--read-data"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_forgets_lost_packs_once_a_backup_has_stored_their_chunks_again() {
    let (scene, one) = (Scene::of(300), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    let pack = largest(&scene);
    backup(&store, &scene, &one, 2).await.unwrap();
    fs::remove_file(pack).unwrap();
    backup(&store, &scene, &one, 3).await.unwrap();
    assert!(is_whole(&store, &id(2)).await && is_whole(&store, &id(3)).await);
    // The first one's own manifest was in that pack.
    store.remove(&id(1)).await.unwrap();
    let lines = || store.opened().unwrap().check(None, &mut |_, _| true).unwrap().lines();
    assert_eq!(lines().len(), 1, "the index still names it");
    store.prune().await.unwrap();
    assert_eq!(lines(), [""; 0]);
    assert!(is_whole(&store, &id(2)).await && is_whole(&store, &id(3)).await);
    if has_restic() {
        restic(&scene, &["check", "--read-data"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_that_names_packs_twice_is_harmless() {
    let (scene, one) = (Scene::of(300), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    scene.grow("two");
    backup(&store, &scene, &one, 2).await.unwrap();
    store.remove(&id(1)).await.unwrap();
    let before: Vec<(PathBuf, Vec<u8>)> = (files(&scene, "index").into_iter())
        .map(|file| (file.clone(), fs::read(file).unwrap()))
        .collect();
    assert!(store.prune().await.unwrap().files > 0);
    // As if the prune had died before it removed the old files: they also name packs that are gone.
    for (file, bytes) in &before {
        fs::write(file, bytes).unwrap();
    }
    assert!(is_whole(&scene.store(), &id(2)).await);
    backup(&scene.store(), &scene, &one, 3).await.unwrap();
    scene.store().prune().await.unwrap();
    let inspected = scene
        .store()
        .inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true)
        .unwrap();
    assert_eq!(inspected.found.lines(), [""; 0]);
    assert!(is_whole(&scene.store(), &id(2)).await && is_whole(&scene.store(), &id(3)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_saves_what_the_index_also_has_in_a_lost_pack_and_a_prune_keeps_what_may_help() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    fs::remove_file(largest(&scene)).unwrap();
    backup(&store, &scene, &one, 2).await.unwrap();
    // The first one's own manifest was in that pack.
    store.remove(&id(1)).await.unwrap();
    let (damaged, packs) = (largest(&scene), files(&scene, "data").len());
    flip(&damaged, 100);
    let (_, repaired) = repaired(&store, Some(Part::WHOLE));
    assert!(repaired.lost == 1 && repaired.kept > 1, "{repaired:?}");
    assert_eq!(files(&scene, "data").len(), packs + 1, "what is whole is in a new pack");

    let two_days_ago = SystemTime::now() - Duration::from_secs(48 * 3600);
    File::open(&damaged).unwrap().set_modified(two_days_ago).unwrap();
    store.prune().await.unwrap();
    assert!(damaged.exists(), "the backup still lacks a chunk of it");
    backup(&store, &scene, &one, 3).await.unwrap();
    assert!(is_whole(&store, &id(2)).await && is_whole(&store, &id(3)).await);
    store.prune().await.unwrap();
    assert!(!damaged.exists());
    assert!(is_whole(&store, &id(2)).await && is_whole(&store, &id(3)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_gives_up_nothing_that_cannot_be_read_for_a_moment() {
    let (scene, one) = (Scene::new(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    let index = files(&scene, "index");
    flip(&largest(&scene), 100);
    // The check takes the first lock, and the repair the second one.
    for (unreadable, damages_index) in [(1, false), (2, false), (2, true)] {
        if damages_index {
            flip(&index[0], 50);
        }
        let locks = AtomicUsize::new(0);
        let backend = watched(&scene, move |access, kind| match (access, kind) {
            (Access::Write, Kind::Lock) => {
                locks.fetch_add(1, Ordering::SeqCst);
                Ok(())
            }
            (Access::Read, Kind::Pack) if locks.load(Ordering::SeqCst) == unreadable => {
                Err(io::ErrorKind::PermissionDenied.into())
            }
            _ => Ok(()),
        });
        let store = scene.store_of(dev(), backend);
        let inspected = store.inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true).unwrap();
        assert!(!inspected.found.lines().is_empty());
        assert!(!matches!(inspected.repaired, Some(Ok(_))), "{inspected:?}");
        assert_eq!(files(&scene, "index"), index);
    }
    let (_, repaired) = repaired(&scene.store(), Some(Part::WHOLE));
    assert!(
        repaired.index_files == 1 && repaired.lost == 1 && repaired.kept > 1,
        "{repaired:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_names_the_damaged_snapshot_that_is_to_be_deleted() {
    let (scene, one) = (Scene::of(300), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    let snapshot = files(&scene, "snapshots").remove(0);
    backup(&store, &scene, &one, 2).await.unwrap();
    flip(&snapshot, 50);
    let refused = store.prune().await.unwrap_err().to_string();
    assert!(
        refused.contains(snapshot.to_str().unwrap()) && refused.contains("delete this file"),
        "{refused}"
    );
    fs::remove_file(snapshot).unwrap();
    store.prune().await.unwrap();
    assert!(is_whole(&store, &id(2)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_of_a_damaged_backup_lets_the_next_one_heal_it() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    flip(&largest(&scene), 100);
    let of = |second| {
        store
            .inspect(&Reading::Backups(vec![id(second)]), &mut |_, _| true)
            .unwrap()
    };
    assert!(of(7).repaired.is_none(), "no pack of another backup is read");
    assert_eq!(of(1).repaired.unwrap().unwrap().lost, 1);
    backup(&store, &scene, &one, 2).await.unwrap();
    assert!(is_whole(&store, &id(1)).await && is_whole(&store, &id(2)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_waits_for_a_backup_that_is_being_written() {
    let (scene, one) = (Scene::new(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    flip(&largest(&scene), 100);
    let writer = scene.store().begin(&id(2), BackupKind::Data).await.unwrap();
    let all = Reading::Part(Part::WHOLE);
    let hasty = scene.store().waits(Duration::ZERO).inspect(&all, &mut |_, _| true);
    assert!(hasty.unwrap().repaired.unwrap().unwrap_err().contains("locked"));

    let (tell, told) = std::sync::mpsc::channel();
    let is_checked = AtomicBool::new(false);
    // Once the check has removed its own lock, the repair finds the backup's.
    let backend = watched(&scene, move |access, kind| {
        match (access, kind) {
            (Access::Remove, Kind::Lock) => is_checked.store(true, Ordering::SeqCst),
            (Access::Read, Kind::Lock) if is_checked.load(Ordering::SeqCst) => drop(tell.send(())),
            _ => {}
        }
        Ok(())
    });
    let store = scene.store_of(one, backend).waits(Duration::from_secs(120));
    let patient = std::thread::spawn(move || store.inspect(&all, &mut |_, _| true));
    (0..2).for_each(|_| told.recv().expect("it tries again"));
    writer.abandon().await.unwrap();
    assert_eq!(patient.join().unwrap().unwrap().repaired.unwrap().unwrap().lost, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_central_machine_passes_over_a_backup_that_is_lost() {
    let (scene, one) = (Scene::of(20), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    let before = files(&scene, "data");
    backup(&scene.store(), &scene, &one, 2).await.unwrap();
    for pack in files(&scene, "data").iter().filter(|pack| !before.contains(pack)) {
        fs::remove_file(pack).unwrap();
    }
    let known = scene.store().opened().unwrap().clusters().unwrap();
    assert_eq!((known[0].name.as_str(), known[0].backups), ("dev", 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_written_between_a_check_and_its_repair_is_not_called_intact() {
    let (scene, one) = (Scene::new(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    flip(&largest(&scene), 100);
    let ((tell, told), (go_on, goes_on)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel());
    let (records, goes_on) = (AtomicUsize::new(0), std::sync::Mutex::new(goes_on));
    // The check has read everything, and is about to record the damage.
    let backend = watched(&scene, move |access, kind| {
        if (access, kind) == (Access::Write, Kind::Snapshot) && records.fetch_add(1, Ordering::SeqCst) == 0 {
            tell.send(()).unwrap();
            goes_on.lock().unwrap().recv().unwrap()
        }
        Ok(())
    });
    let store = scene.store_of(dev(), backend);
    let checking = std::thread::spawn(move || store.inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true));
    told.recv().unwrap();
    backup(&scene.store(), &scene, &one, 2).await.unwrap();
    go_on.send(()).unwrap();
    let found = checking.join().unwrap().unwrap().found;
    backup(&scene.store(), &scene, &one, 3).await.unwrap();
    let reports = scene.store().reports(&found).await.unwrap();
    let verdicts: Vec<_> = reports
        .iter()
        .map(|report| (report.id.clone(), report.is_ok()))
        .collect();
    assert_eq!(
        verdicts,
        [(id(1), false), (id(2), false)],
        "the check knows nothing of the third"
    );
}
