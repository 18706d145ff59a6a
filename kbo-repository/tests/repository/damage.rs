//! Damage is found, named by what it hits, and never passed on as data; and what somebody has made so on purpose leads nowhere.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::secret::Secret;
use kbo_repository::{Kind, Part, Store};

use crate::support::{Access, Scene, backup, dev, files, id, ids, is_whole, watched};

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let before = fs::read(path).unwrap();
    let mut bytes = before.clone();
    change(&mut bytes);
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    fs::write(path, bytes).unwrap();
    before
}

fn findings(store: &Store, reads: bool) -> Vec<String> {
    let repository = store.opened().unwrap();
    let checked = repository.check(reads.then_some(Part::WHOLE), &mut |_, _| true);
    checked.unwrap().lines()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_a_truncated_pack_and_a_missing_one_are_found_and_named() {
    let (scene, one) = (Scene::new().with_quick_key(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    assert_eq!(findings(&scene.store(), true), [""; 0]);
    let packs = files(&scene, "data");
    assert!(packs.len() >= 2, "records and directories");
    for (number, pack) in packs.iter().enumerate() {
        let length = fs::metadata(pack).unwrap().len() as usize;
        for at in [0, length / 3, length / 2, length - 5, length - 1] {
            let before = change(pack, |bytes| bytes[at] ^= 4);
            // The length is right: without reading the data only damaged directories are found.
            let unread = findings(&scene.store(), false);
            assert!(
                unread.iter().all(|finding| finding.contains("is damaged")),
                "{unread:?}"
            );
            let found = findings(&scene.store(), true);
            // The list at the end is needed by no backup.
            let names_backup = found.iter().any(|finding| finding.contains("20231114T221321Z"));
            assert!(
                !found.is_empty() && names_backup == (at < length - 5),
                "{number}, {at}: {found:?}"
            );
            change(pack, |bytes| *bytes = before);
        }
        let before = change(pack, |bytes| bytes.truncate(length / 2));
        let listed = scene.store().list().await.unwrap();
        let is_told = listed[0].missing.is_some() || listed[0].manifest.is_err();
        assert!(is_told && !findings(&scene.store(), false).is_empty(), "{listed:?}");
        assert!(!is_whole(&scene.store(), &id(1)).await);
        fs::remove_file(pack).unwrap();
        assert!(!findings(&scene.store(), false).is_empty());
        fs::write(pack, before).unwrap();
    }
    assert!(is_whole(&scene.store(), &id(1)).await, "all is as it was");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_bit_of_the_small_files_counts() {
    let (scene, one) = (Scene::new().with_quick_key(), dev());
    backup(&scene.store(), &scene, &one, 1).await.unwrap();
    for folder in ["index", "snapshots", "config"] {
        for path in files(&scene, folder) {
            let length = fs::metadata(&path).unwrap().len() as usize;
            for at in (0..length).step_by(length / 20 + 1) {
                let before = change(&path, |bytes| bytes[at] ^= 0x20);
                let store = scene.store();
                let is_found = store.opened().map_or(true, |repository| {
                    repository
                        .check(None, &mut |_, _| true)
                        .map_or(true, |checked| !checked.lines().is_empty())
                });
                assert!(is_found, "{}, byte {at}", path.display());
                change(&path, |bytes| *bytes = before);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_and_a_folder_without_a_repository_say_so() {
    let scene = Scene::new();
    let backend = std::sync::Arc::new(kbo_repository::Directory::new(scene.path()));
    let wrong = Store::over(backend, Secret::new("another"), dev())
        .list()
        .await
        .unwrap_err();
    assert!(
        matches!(&wrong, StoreError::Unsupported { why, .. } if why.contains("password")),
        "{wrong}"
    );
    fs::remove_file(scene.path().join("config")).unwrap();
    let none = scene.store().list().await.unwrap_err();
    assert!(
        matches!(&none, StoreError::Unsupported { why, .. } if why.contains("kbo repository init")),
        "{none}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_backup_stores_again_what_was_in_a_lost_pack() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    let packs = files(&scene, "data");
    backup(&store, &scene, &one, 2).await.unwrap();
    for pack in packs {
        fs::remove_file(pack).unwrap();
    }
    assert!(!is_whole(&store, &id(2)).await);
    backup(&store, &scene, &one, 3).await.unwrap();
    assert!(is_whole(&store, &id(3)).await);
    assert!(is_whole(&store, &id(2)).await, "it needs the same chunks");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_not_committed_if_what_it_shares_is_lost_meanwhile() {
    for lost in [&["data"][..], &["index", "data"]] {
        let (scene, one) = (Scene::new(), dev());
        backup(&scene.store(), &scene, &one, 1).await.unwrap();
        let shared: Vec<_> = lost.iter().flat_map(|folder| files(&scene, folder)).collect();
        // The index is written last, when the backup has found everything else.
        let losing = watched(&scene, move |access, kind| {
            if (access, kind) == (Access::Write, Kind::Index) {
                shared.iter().try_for_each(fs::remove_file)?;
            }
            Ok(())
        });
        let refused = backup(&scene.store_of(dev(), losing), &scene, &one, 2).await;
        assert!(
            matches!(&refused, Err(StoreError::Format { why, .. }) if why.contains("run the backup again")),
            "{lost:?}: {refused:?}"
        );
        assert_eq!(ids(&scene.store()).await, [id(1)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_counts_as_damaged_if_the_index_does_not_know_its_chunks() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    let of_first = [files(&scene, "data"), files(&scene, "index")].concat();
    backup(&store, &scene, &one, 2).await.unwrap();
    // As `restic rebuild-index` leaves it: no index names the lost packs.
    for file in of_first {
        fs::remove_file(file).unwrap();
    }
    let listed = scene.store().list().await.unwrap();
    assert!(listed[1].manifest.is_ok() && listed[1].missing.is_some(), "{listed:?}");
}
