//! Others at work while somebody prunes, and a prune of a full disk.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use kbo_archive::store::{Pruned, Served};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::{BackupStore, Pin, StoreError};
use kbo_core::ports::whole::{Depth, VerifyProgress};
use kbo_repository::Kind;
use tokio::task::JoinHandle;

use crate::support::{Access, Scene, backup, dev, files, id, is_whole, watched};

/// A prune that has its lock and waits before it looks at the backups.
struct Pruning {
    goes_on: Sender<()>,
    pruned: JoinHandle<Result<Pruned, StoreError>>,
}

impl Pruning {
    fn begin(scene: &Scene) -> Self {
        let (goes_on, may_go_on) = channel();
        let (has_lock, is_locked) = channel();
        let may_go_on = Mutex::new(may_go_on);
        let backend = watched(scene, move |access, kind| {
            if (access, kind) == (Access::List, Kind::Snapshot) {
                let _ = has_lock.send(());
                // It also goes on if the test is over.
                let _ = may_go_on.lock().unwrap().recv();
            }
            Ok(())
        });
        let store = scene.store_of(dev(), backend);
        let pruned = tokio::spawn(async move { store.prune().await });
        is_locked.recv().unwrap();
        Self { goes_on, pruned }
    }

    async fn end(self) {
        drop(self.goes_on);
        self.pruned.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_that_has_lost_its_lock_deletes_nothing_of_a_later_backup() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    store.remove(&id(1)).await.unwrap();
    let (goes_on, may_go_on) = channel::<()>();
    let (has_looked, looked) = channel();
    let may_go_on = Mutex::new(may_go_on);
    // It lists the packs once it knows which chunks are used.
    let backend = watched(&scene, move |access, kind| {
        if (access, kind) == (Access::List, Kind::Pack) {
            let _ = has_looked.send(());
            let _ = may_go_on.lock().unwrap().recv();
        }
        Ok(())
    });
    let suspended = scene.store_of(dev(), backend);
    let pruned = tokio::spawn(async move { suspended.prune().await });
    looked.recv().unwrap();
    files(&scene, "locks")
        .iter()
        .for_each(|lock| fs::remove_file(lock).unwrap());
    backup(&store, &scene, &one, 2).await.unwrap();
    drop(goes_on);
    let pruned = pruned.await.unwrap();
    assert!(is_whole(&scene.store(), &id(2)).await);
    assert!(kbo_core::run::report::chain(&pruned.unwrap_err()).contains("its lock has expired"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_pinned_read_or_begun_beside_a_prune() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store().waits(Duration::ZERO);
    backup(&store, &scene, &one, 1).await.unwrap();
    let pin = Pin {
        name: None,
        reason: None,
        since: id(1).time(),
        by: None,
    };
    let progress: VerifyProgress = Arc::new(|_, _, _| {});
    let pruning = Pruning::begin(&scene);
    let refused = [
        store.pin(&id(1), &pin).await.map(drop),
        store.open(&id(1), "b1.data.tar.zst").await.map(drop),
        store.verify(&id(1), Depth::Bytes, &progress).await.map(drop),
        store.begin(&id(2), BackupKind::Data).await.map(drop),
    ];
    for (what, outcome) in ["pin", "open", "verify", "begin"].iter().zip(refused) {
        assert!(
            matches!(outcome, Err(StoreError::RepositoryLocked { .. })),
            "{what}: {outcome:?}"
        );
    }
    pruning.end().await;
    assert!(store.pin(&id(1), &pin).await.unwrap());
    assert!(is_whole(&store, &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_a_prune_to_end() {
    let scene = Scene::new();
    let pruning = Pruning::begin(&scene);
    let (looks, goes_on) = (AtomicUsize::new(0), pruning.goes_on.clone());
    let backend = watched(&scene, move |access, kind| {
        // Whoever looks for locks again has found the prune's.
        if (access, kind) == (Access::List, Kind::Lock) && looks.fetch_add(1, Ordering::SeqCst) == 1 {
            let _ = goes_on.send(());
        }
        Ok(())
    });
    let store = scene.store_of(dev(), backend);
    let writer = store.begin(&id(1), BackupKind::Data).await.unwrap();
    writer.abandon().await.unwrap();
    pruning.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_cannot_be_written_is_read_without_a_lock() {
    let (scene, one) = (Scene::new(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    let backend = watched(&scene, |access, _| match access {
        Access::List | Access::Read => Ok(()),
        Access::Write | Access::Remove => Err(io::ErrorKind::ReadOnlyFilesystem.into()),
    });
    assert!(is_whole(&scene.store_of(dev(), backend), &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_finds_every_chunk_while_a_prune_replaces_the_index() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    scene.grow("two");
    backup(&store, &scene, &one, 2).await.unwrap();
    store.remove(&id(1)).await.unwrap();

    // The index as it was before the prune. It is replaced as soon as somebody has listed it and begins to read.
    let (before, after) = (scene.temp.path().join("before"), scene.temp.path().join("after"));
    fs::create_dir(&before).unwrap();
    for file in files(&scene, "index") {
        fs::copy(&file, before.join(file.file_name().unwrap())).unwrap();
    }
    assert!(store.prune().await.unwrap().files > 0);
    let index = scene.path().join("index");
    fs::rename(&index, &after).unwrap();
    fs::rename(&before, &index).unwrap();
    let after = Mutex::new(Some(after));
    let backend = watched(&scene, move |access, kind| {
        if (access, kind) == (Access::Read, Kind::Index)
            && let Some(after) = after.lock().unwrap().take()
        {
            fs::remove_dir_all(&index)?;
            fs::rename(after, &index)?;
        }
        Ok(())
    });
    let listed = scene.store_of(dev(), backend).list().await.unwrap();
    assert_eq!(listed.len(), 1);
    assert!(listed[0].manifest.is_ok() && listed[0].missing.is_none(), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_can_be_pruned() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    for (second, name) in [(1, "one"), (2, "two"), (3, "three")] {
        scene.grow(name);
        backup(&store, &scene, &one, second).await.unwrap();
    }
    for second in [1, 2] {
        store.remove(&id(second)).await.unwrap();
    }
    // There is room for the lock and one more file. Two files of the index have to be rewritten.
    let room = AtomicUsize::new(2);
    let backend = watched(&scene, move |access, _| match access {
        Access::List | Access::Read => Ok(()),
        Access::Write => {
            let room = room.try_update(Ordering::SeqCst, Ordering::SeqCst, |room| room.checked_sub(1));
            room.map(drop).map_err(|_| io::ErrorKind::StorageFull.into())
        }
        Access::Remove => {
            room.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    });
    let pruned = scene.store_of(dev(), backend).prune().await.unwrap();
    assert_eq!(pruned.files, 2, "the directories of two backups");
    assert!(is_whole(&scene.store(), &id(3)).await);
}
