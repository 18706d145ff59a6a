//! A store and its exports contain keys, so only their owner may read them.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kbo_archive::store::{DirStore, Transfer, export_to_file, import};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Pin};
use rustix::fs::Mode;

use crate::sample::{backup, dev, id, new_store, sample_backup};
use crate::store_last::run;

/// Everything at and below `path` that other users can access. Links are ignored.
fn open_to_others(path: &Path) -> Vec<(PathBuf, String)> {
    let there = fs::symlink_metadata(path).unwrap();
    let mode = there.permissions().mode() & 0o7777;
    let wanted = if there.is_dir() { 0o700 } else { 0o600 };
    let mut found = vec![];
    if mode != wanted {
        found.push((path.to_owned(), format!("{mode:o}")));
    }
    if there.is_dir() {
        let below = fs::read_dir(path).unwrap();
        found.extend(below.flat_map(|entry| open_to_others(&entry.unwrap().path())));
    }
    found
}

fn all_closed(path: &Path) {
    let open = open_to_others(path);
    assert!(open.is_empty(), "{open:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_of_a_store_and_of_an_export_is_for_its_owner_alone_whatever_the_umask() {
    // This changes the umask of the whole process; no other test here depends on it.
    rustix::process::umask(Mode::empty());
    let (temp, store) = new_store();
    let lock = store.lock(&dev(), "backup").await.unwrap();
    let journal = store
        .begin_journal(&dev(), &"20261122T030000Z".parse().unwrap())
        .await
        .unwrap();
    let manifest = sample_backup(&store, &temp.path().join("node")).await;
    let pinned = id("20261122T040000Z");
    backup(&store, &pinned, BackupKind::Config, &[("b1", b"bytes")]).await;
    let pin = Pin {
        name: None,
        reason: Some("kept".to_owned()),
        since: jiff::Timestamp::now(),
        by: None,
    };
    store.pin(&pinned, &pin).await.unwrap();
    store
        .adopt(&dev(), manifest.cluster_id.as_ref().unwrap())
        .await
        .unwrap();
    store
        .note_run(&run(100, kbo_core::run::report::Outcome::Done))
        .await
        .unwrap();
    let unfinished = store.begin(&id("20261122T050000Z"), BackupKind::Data).await.unwrap();
    let archive = unfinished.create("b1.data.tar.zst").await.unwrap();
    all_closed(store.root());

    let file = temp.path().join("backup.tar");
    let how = Transfer::default();
    export_to_file(&store, &manifest.id, &file, false, &how).await.unwrap();
    all_closed(&file);
    // Replacing a file that other users can read does not make the new one readable.
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    export_to_file(&store, &manifest.id, &file, true, &how).await.unwrap();
    all_closed(&file);

    let other = DirStore::new(temp.path().join("other/cold"));
    import(&other, Box::new(File::open(&file).unwrap()), Some(&pin), &how)
        .await
        .unwrap();
    all_closed(&temp.path().join("other"));
    drop((archive, journal, lock));
}

#[tokio::test]
async fn a_store_that_others_can_read_is_closed_by_the_next_run_and_its_backups_stay() {
    let (temp, store) = new_store();
    let manifest = sample_backup(&store, &temp.path().join("node")).await;
    let elsewhere = temp.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    std::os::unix::fs::symlink(&elsewhere, store.root().join("data")).unwrap();
    fs::create_dir(elsewhere.join("rotated")).unwrap();
    // As left by `cp -r` or a well-meaning colleague.
    let open = |path: &Path| fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    let backups = store.root().join("cluster/rotated");
    for folder in [
        store.root(),
        &store.root().join("cluster"),
        &store.root().join(".kbo"),
        &backups,
        &elsewhere,
    ] {
        open(folder);
    }

    let lock = store.lock(&dev(), "backup").await.unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&backups), mode(&store.root().join(".kbo"))), (0o700, 0o700));
    assert_eq!(mode(&elsewhere.join("rotated")), 0o700, "also on another disk");
    assert_eq!(
        (mode(store.root()), mode(&elsewhere)),
        (0o755, 0o755),
        "folders that may belong to others are left unchanged"
    );
    lock.release().await.unwrap();
    assert_eq!(store.manifest(&manifest.id).await.unwrap(), manifest);
}
