//! A disk that fails, or a process that dies, at every single write of a backup.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use kbo_core::ports::store::BackupStore;
use kbo_core::secret::Secret;
use kbo_repository::{Backend, Directory, Kind, Repository};

use crate::support::{Access, PASSWORD, Scene, backup, dev, files, id, ids, is_whole, watched};
use crate::work::{Work, is_sound};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_fails_at_any_write_is_not_there_and_harms_nothing() {
    let (scene, one) = (Scene::new().with_quick_key(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    for writes in 0.. {
        // Something new each time, or there would be nothing to write.
        std::fs::write(scene.node("b1").join("new"), format!("{writes}").repeat(100_000)).unwrap();
        let left = AtomicUsize::new(writes);
        let failing = watched(&scene, move |access, _| match access {
            Access::List | Access::Read => Ok(()),
            // From the n-th change on, as on a disk that is full or gone.
            Access::Write | Access::Remove => {
                let left = left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
                left.map(drop).map_err(|_| io::ErrorKind::StorageFull.into())
            }
        });
        let second = 10 + i64::try_from(writes).unwrap();
        let outcome = backup(&scene.store_of(dev(), failing), &scene, &one, second).await;
        let listed = ids(&scene.store()).await;
        assert_eq!(
            listed.contains(&id(second)),
            outcome.is_ok(),
            "after {writes} writes: {outcome:?}"
        );
        assert!(is_whole(&scene.store(), &id(1)).await, "after {writes} writes");
        if outcome.is_ok() {
            assert!(writes >= 5, "a lock, chunks, directories, the index, the snapshot");
            assert!(is_whole(&scene.store(), &id(second)).await);
            break;
        }
    }
    // What the failed ones left is in nobody's way.
    store.sweep().await.unwrap();
    backup(&store, &scene, &one, 2).await.unwrap();
    let findings = store
        .opened()
        .unwrap()
        .check(Some(kbo_repository::Part::WHOLE), &mut |_, _| true)
        .unwrap()
        .lines();
    assert_eq!(findings, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "thorough"), ignore = "every change in turn")]
async fn whatever_changes_a_repository_loses_no_backup_if_the_disk_fails() {
    let prepared = Work::prepared().await;
    // A backup has a test of its own.
    for work in Work::ALL.into_iter().filter(|work| *work != Work::Backup) {
        for changes in 0.. {
            let scene = prepared.twin();
            work.damage(&scene);
            let left = AtomicUsize::new(changes);
            let failing = watched(&scene, move |access, _| match access {
                Access::List | Access::Read => Ok(()),
                Access::Write | Access::Remove => {
                    let left = left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
                    left.map(drop).map_err(|_| io::ErrorKind::StorageFull.into())
                }
            });
            let outcome = work.run(&scene.store_of(dev(), failing), &scene).await;
            is_sound(
                &scene,
                &format!("{work:?}, and the disk failed after {changes} changes"),
            )
            .await;
            if outcome.is_ok() {
                assert!(changes >= 3, "{work:?}: a lock, something, and the lock's end");
                break;
            }
        }
    }
}

fn init(backend: Arc<dyn Backend>) -> Result<(), kbo_repository::Error> {
    Repository::init(backend, &Secret::new(PASSWORD)).map(drop)
}

fn open(scene: &Scene) -> Result<(), kbo_repository::Error> {
    let directory = Arc::new(Directory::new(scene.path()));
    Repository::open(directory, &Secret::new(PASSWORD)).map(drop)
}

#[test]
fn an_init_that_fails_or_dies_can_be_repeated_and_overwrites_no_repository() {
    let scene = Scene::new();
    let config = scene.path().join("config");
    fs::remove_file(&config).unwrap();
    for key in files(&scene, "keys") {
        fs::remove_file(key).unwrap();
    }
    let refused = || Err(io::ErrorKind::StorageFull.into());
    let full = watched(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Config) => refused(),
        _ => Ok(()),
    });
    init(full).unwrap_err();
    assert!(files(&scene, "keys").is_empty(), "a key without a repository");
    // A process that dies removes nothing.
    let dying = watched(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Config) | (Access::Remove, _) => refused(),
        _ => Ok(()),
    });
    init(dying).unwrap_err();
    assert_eq!(files(&scene, "keys").len(), 1);
    init(Arc::new(Directory::new(scene.path()))).unwrap();
    assert_eq!(files(&scene, "keys").len(), 1, "the key that was left is used");
    open(&scene).unwrap();

    let before = fs::read(&config).unwrap();
    let unreadable = watched(&scene, |access, kind| match (access, kind) {
        (Access::Read, Kind::Config) => Err(io::ErrorKind::PermissionDenied.into()),
        _ => Ok(()),
    });
    init(unreadable).unwrap_err();
    assert!(fs::read(&config).unwrap() == before);
}

#[test]
fn of_two_keys_with_one_password_the_one_that_opens_the_configuration_counts() {
    let scenes = [Scene::new(), Scene::new()];
    let mut keys = vec![];
    for key in scenes.iter().flat_map(|scene| files(scene, "keys")) {
        keys.push((key.file_name().unwrap().to_owned(), fs::read(&key).unwrap()));
        fs::remove_file(key).unwrap();
    }
    // Both list the same two names in the same order, so one of them finds the wrong key first.
    for scene in &scenes {
        for (name, key) in &keys {
            fs::write(scene.path().join("keys").join(name), key).unwrap();
        }
    }
    for scene in &scenes {
        open(scene).unwrap();
    }
}
