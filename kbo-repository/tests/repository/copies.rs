//! Backups copied from one repository into another.

use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use kbo_archive::store::Served;
use kbo_core::ports::store::StoreError;
use kbo_core::run::report::chain;
use kbo_repository::Kind;

use crate::support::{Access, Scene, backup, dev, files, id, ids, is_whole, watched};

/// A scene with a backup, and an empty repository with another key.
async fn two() -> (Scene, Scene) {
    let first = Scene::new();
    backup(&first.store(), &first, &dev(), 1).await.unwrap();
    (first, Scene::of(0))
}

fn largest_pack(scene: &Scene) -> std::path::PathBuf {
    let packs = files(scene, "data").into_iter();
    packs.max_by_key(|pack| fs::metadata(pack).unwrap().len()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_adds_only_what_the_target_lacks_or_has_lost() {
    let (first, second) = two().await;
    let (source, target) = (first.store(), second.store());
    let copy = |second| target.copy_from(&source, &id(second), &mut |_| true).unwrap();
    first.grow("since");
    backup(&source, &first, &dev(), 2).await.unwrap();
    let added = [copy(1), copy(2), copy(2)];
    assert!(added[0] > 9_000_000 && added[1] < 100_000 && added[2] == 0, "{added:?}");
    assert_eq!(files(&second, "snapshots").len(), 2);

    fs::remove_file(largest_pack(&second)).unwrap();
    assert!(!is_whole(&target, &id(2)).await);
    assert!(copy(2) > 9_000_000 && is_whole(&target, &id(2)).await);
    assert!(files(&first, "locks").is_empty() && files(&second, "locks").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_named_and_not_copied() {
    let (first, second) = two().await;
    let pack = largest_pack(&first);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[4_000_000] ^= 1;
    fs::set_permissions(&pack, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&pack, bytes).unwrap();
    let failed = second
        .store()
        .copy_from(&first.store(), &id(1), &mut |_| true)
        .unwrap_err();
    let is_named = chain(&failed).contains(pack.to_str().unwrap());
    assert!(is_named && matches!(failed, StoreError::Format { .. }), "{failed}");
    assert_eq!(ids(&second.store()).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_that_the_source_has_lost_is_damage_of_that_backup() {
    let (first, second) = two().await;
    fs::remove_file(largest_pack(&first)).unwrap();
    let failed = second.store().copy_from(&first.store(), &id(1), &mut |_| true);
    assert!(matches!(failed, Err(StoreError::Format { .. })), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_fails_at_any_write_leaves_no_backup_and_the_next_one_completes_it() {
    let (first, empty) = two().await;
    let source = first.store();
    for fails in 0.. {
        let (second, writes) = (empty.twin(), AtomicUsize::new(0));
        let failing = watched(&second, move |access, kind| {
            let counts = access == Access::Write && kind != Kind::Lock;
            match counts && writes.fetch_add(1, Ordering::Relaxed) >= fails {
                true => Err(io::ErrorKind::StorageFull.into()),
                false => Ok(()),
            }
        });
        let target = second.store_of(dev(), failing);
        if target.copy_from(&source, &id(1), &mut |_| true).is_ok() {
            assert!(fails >= 4, "chunks, directories, the index and the snapshot");
            return;
        }
        let target = second.store();
        assert_eq!(ids(&target).await, []);
        target.copy_from(&source, &id(1), &mut |_| true).unwrap();
        assert!(is_whole(&target, &id(1)).await, "{fails}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_copy_keeps_what_it_has_and_no_prune_runs_beside_one() {
    let (first, second) = two().await;
    let (source, target) = (first.store(), second.store());
    let runtime = tokio::runtime::Handle::current();
    let is_locked = |scene: &Scene| {
        let pruned = tokio::task::block_in_place(|| runtime.block_on(scene.store().prune()));
        matches!(pruned, Err(StoreError::RepositoryLocked { .. }))
    };
    let mut told = |done| {
        assert!(done > 0 || is_locked(&first) && is_locked(&second));
        done < 6_000_000
    };
    target.copy_from(&source, &id(1), &mut told).unwrap_err();
    let packs = files(&first, "data").into_iter();
    let all: u64 = packs.map(|pack| fs::metadata(pack).unwrap().len()).sum();
    let rest = target.copy_from(&source, &id(1), &mut |_| true).unwrap();
    assert!(
        rest < all - 5_000_000 && is_whole(&target, &id(1)).await,
        "{rest} of {all} bytes"
    );
}
