//! What goes to a bucket and comes from it: how much, how often, and how much of it at the same time.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use kbo_core::ports::store::BackupStore;
use kbo_repository::Kind;

use super::{bucket, stored};
use crate::server::{Fault, Proxy, Server};
use crate::support::{Access, Scene, backup, dev, far, files, id, ids, is_restored, is_whole};

/// Records that fill a pack, and begin another.
const TWO_PACKS: usize = 6500;

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_is_filled_and_sent_while_the_one_before_is_on_its_way() {
    let scene = Scene::of(TWO_PACKS);
    let (tell, told) = mpsc::channel();
    let (told, packs) = (Mutex::new(told), AtomicUsize::new(0));
    let backend = far(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Pack) if packs.fetch_add(1, Ordering::Relaxed) == 0 => {
            let next = told.lock().unwrap().recv_timeout(Duration::from_secs(120));
            next.map_err(io::Error::other)
        }
        (Access::Write, Kind::Pack) => tell.send(()).map_err(io::Error::other),
        _ => Ok(()),
    });
    backup(&scene.store_of(dev(), backend), &scene, &dev(), 1)
        .await
        .unwrap();
    assert!(is_whole(&scene.store(), &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_that_does_not_arrive_fails_the_backup_although_nobody_waited_for_it() {
    let scene = Scene::of(TWO_PACKS);
    let has_failed = AtomicBool::new(false);
    let backend = far(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Pack) if !has_failed.swap(true, Ordering::Relaxed) => {
            Err(io::Error::other("lost on the way"))
        }
        _ => Ok(()),
    });
    let failed = backup(&scene.store_of(dev(), backend), &scene, &dev(), 1)
        .await
        .unwrap_err();
    assert!(kbo_core::report::chain(&failed).contains("lost on the way"), "{failed}");
    assert!(files(&scene, "snapshots").is_empty() && files(&scene, "index").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_downloads_what_replicas_share_once_and_a_verification_believes_none_of_it() {
    let Some(server) = Server::start() else { return };
    let scene = Scene::new();
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    // It has the same records three times.
    backup(&store, &scene, &dev(), 1).await.unwrap();
    let before = backend.requests().unwrap();
    assert!(is_restored(&store, &id(1)).await);
    let downloaded = backend.requests().unwrap().downloaded - before.downloaded;
    assert!(
        downloaded < before.uploaded * 11 / 10,
        "{downloaded} bytes after {before}"
    );

    let packs = backend.list(Kind::Pack).unwrap();
    let largest = packs.iter().max_by_key(|pack| pack.size).unwrap();
    let mut changed = backend.read(Kind::Pack, &largest.name).unwrap();
    changed[4_000_000] ^= 1;
    backend.write(Kind::Pack, &largest.name, &changed).unwrap();
    assert!(!is_whole(&store, &id(1)).await);
    assert!(!is_restored(&scene.store_of(dev(), backend), &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_listing_reads_only_what_has_changed() {
    let Some(server) = Server::start() else { return };
    let scene = Scene::of(10);
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    for second in 1..=3 {
        backup(&store, &scene, &dev(), second).await.unwrap();
    }
    assert_eq!(ids(&store).await.len(), 3);
    let reads = backend.requests().unwrap().reads;
    assert_eq!(ids(&store).await.len(), 3);
    assert_eq!(backend.requests().unwrap().reads, reads);

    let snapshots = backend.list(Kind::Snapshot).unwrap();
    backend.remove(Kind::Snapshot, &snapshots[0].name).unwrap();
    backend.write(Kind::Snapshot, &snapshots[1].name, b"pay").unwrap();
    let listed = store.list().await.unwrap();
    let readable: Vec<bool> = listed.iter().map(|backup| backup.manifest.is_ok()).collect();
    assert_eq!(readable, [true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_fails_if_the_server_withholds_a_backup() {
    let Some(server) = Server::start() else { return };
    let scene = Scene::of(10);
    let store = stored(&scene, bucket(&server, server.endpoint()));
    backup(&store, &scene, &dev(), 1).await.unwrap();
    // Left out or taken for damaged, it would make an older backup the latest.
    for folder in ["/snapshots/", "/data/"] {
        let proxy = Proxy::before(&server, move |_, request| match request.contains(folder) {
            true => Fault::Status(403),
            false => Fault::None,
        });
        let store = scene.store_of(dev(), bucket(&server, format!("http://{}", proxy.address)));
        let failed = store.list().await.unwrap_err().to_string();
        assert!(failed.contains(folder), "{failed}");
    }
}
