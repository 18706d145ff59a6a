//! Every version reads what an earlier one has written. `testdata/v1` is the repository of kbo's first release that had one: a pinned backup of
//! two brokers, and one of a configuration. `testdata/0.2` and `testdata/0.3` are of those releases, from a real broker; that of 0.3 has
//! two instant backups with a companion, of which the second is incremental and has a name. That of 0.5 has two instant backups.
//! They are never replaced.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use kbo_archive::store::Served;
use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::whole::{Depth, VerifyProgress};
use kbo_repository::Part;

use crate::restic::restic;
use crate::support::{Scene, backup, batch_of, dev, has_restic, id, is_restored, is_whole, noise};

/// Nine megabytes of records that compress to almost nothing: enough for some cuts.
fn write_long_log(scene: &Scene) {
    let partition = scene.node("b1").join("long-0");
    fs::create_dir(&partition).unwrap();
    let record = |offset| batch_of(offset, &[noise(offset, 8), vec![0; 2992]].concat());
    let log: Vec<Vec<u8>> = (0..3000).map(record).collect();
    fs::write(partition.join(format!("{:020}.log", 0)), log.concat()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_repository_is_listed_verified_restored_and_continued() {
    let scene = Scene::of(20);
    write_long_log(&scene);
    scene.takes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1"));
    let store = scene.store();
    let listed = store.list().await.unwrap();
    let kinds: Vec<BackupKind> = listed.iter().map(|backup| backup.kind).collect();
    assert_eq!(kinds, [BackupKind::Data, BackupKind::Config]);
    let pin = listed[0].pin.as_ref().unwrap();
    assert_eq!(pin.reason.as_deref(), Some("kept for later versions"));
    assert!(is_whole(&store, &id(1)).await);
    let archives = &listed[0].manifest.as_ref().unwrap().archives;
    assert_eq!((archives[0].entries, archives[1].entries), (11, 20));
    assert_eq!(store.files(&id(1), "b1.data.tar.zst").await.unwrap().len(), 11);
    let checked = store
        .opened()
        .unwrap()
        .check(Some(Part::WHOLE), &mut |_, _| true)
        .unwrap();
    assert_eq!(checked.lines(), [""; 0]);

    backup(&store, &scene, &dev(), 3).await.unwrap();
    let added = store.list().await.unwrap()[2].stored_bytes().unwrap();
    assert!(
        added < 20_000,
        "the same records are cut as they were: {added} bytes added"
    );
    if has_restic() {
        restic(&scene, &["check", "--read-data"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_repositories_of_releases_are_listed_verified_restored_and_continued() {
    use BackupKind::{Cluster, Config};
    for (release, kinds, pinned, reason, name) in [
        ("0.2", [Cluster, Config], 0, Some("kept for later versions"), None),
        ("0.3", [Cluster, Cluster], 1, None, Some("grown")),
        ("0.5", [Cluster, Cluster], 0, None, None),
    ] {
        let scene = Scene::of(20);
        scene.takes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(release));
        let store = scene.store();
        let listed = store.list().await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|backup| backup.kind)), kinds);
        let pin = listed[pinned].pin.as_ref();
        assert_eq!(pin.and_then(|pin| pin.reason.as_deref()), reason);
        assert_eq!(
            pin.and_then(|pin| pin.name.as_ref())
                .map(ToString::to_string)
                .as_deref(),
            name
        );
        assert!(listed[0].manifest.as_ref().unwrap().consistency.fence().is_some());
        for backup in &listed {
            let progress: VerifyProgress = Arc::new(|_, _, _| {});
            let report = store.verify(&backup.id, Depth::Bytes, &progress).await.unwrap();
            assert!(report.is_ok(), "{report:?}");
            assert_eq!(report.archives.len(), backup.manifest.as_ref().unwrap().archives.len());
            assert!(is_restored(&store, &backup.id).await, "{}", backup.id);
        }

        backup(&store, &scene, &dev(), 3).await.unwrap();
        let checked = store.opened().unwrap().check(Some(Part::WHOLE), &mut |_, _| true);
        assert_eq!(checked.unwrap().lines(), [""; 0]);
        if has_restic() {
            restic(&scene, &["check", "--read-data"]);
        }
    }
}
