//! A repository to which kbo only adds.

use kbo_archive::store::Served;
use kbo_core::ports::store::{BackupStore, Pin, StoreError};

use crate::support::{Scene, backup, dev, files, id, is_whole};

#[tokio::test(flavor = "multi_thread")]
async fn an_append_only_repository_takes_backups_and_pins_and_loses_nothing() {
    let (scene, one) = (Scene::of(300), dev());
    let store = scene.store().append_only();
    backup(&store, &scene, &one, 1).await.unwrap();
    let pin = |reason: &str, second| Pin {
        name: None,
        reason: Some(reason.to_owned()),
        since: id(second).time(),
        by: None,
    };
    let mut known = files(&scene, "");
    for (reason, second) in [("before the upgrade", 5), ("after it, too", 6)] {
        store.pin(&id(1), &pin(reason, second)).await.unwrap();
    }
    backup(&store, &scene, &one, 2).await.unwrap();
    let refused = [
        ("unpin", store.unpin(&id(1)).await.map(drop)),
        ("remove", store.remove(&id(2)).await),
        ("prune", store.prune().await.map(drop)),
        (
            "unlock",
            store.opened().unwrap().unlock(true).map(drop).map_err(StoreError::from),
        ),
    ];
    for (what, outcome) in refused {
        let why = outcome.unwrap_err().to_string();
        assert!(why.contains("append-only"), "{what}: {why}");
    }
    let now = files(&scene, "");
    known.retain(|file| !now.contains(file));
    assert!(known.is_empty(), "{known:?} was there before");
    assert!(files(&scene, "locks").is_empty());
    let listed = store.list().await.unwrap();
    assert_eq!((listed.len(), &listed[0].pin), (2, &Some(pin("after it, too", 6))));

    // Elsewhere it is rotated as any other.
    let other = scene.store();
    assert!(other.unpin(&id(1)).await.unwrap());
    other.remove(&id(1)).await.unwrap();
    other.prune().await.unwrap();
    assert!(is_whole(&store, &id(2)).await);
}
