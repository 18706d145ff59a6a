//! What goes to a bucket and comes from it: how much, and how often.

use std::sync::Arc;
use std::time::Duration;

use kbo_core::ports::store::BackupStore;
use kbo_repository::Kind;

use super::{bucket, stored};
use crate::server::{Fault, Proxy, Server};
use crate::support::{Scene, backup, dev, id, ids, is_restored, is_whole};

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
async fn replicas_share_their_downloads_although_one_node_is_slower() {
    let Some(server) = Server::start() else { return };
    let scene = Scene::of(50_000);
    let backend = bucket(&server, server.endpoint());
    let store = stored(&scene, Arc::clone(&backend));
    backup(&store, &scene, &dev(), 1).await.unwrap();
    let mut sources = vec![];
    let before = backend.requests().unwrap();
    let archives = store.manifest(&id(1)).await.unwrap().archives;
    // The other one has its records twice.
    let archive = archives.iter().min_by_key(|archive| archive.size).unwrap();
    for _ in 0..3 {
        sources.push(store.open_for_node(&id(1), &archive.name).await.unwrap());
    }
    let mut nodes = tokio::task::JoinSet::new();
    for (number, mut source) in sources.into_iter().enumerate() {
        nodes.spawn(async move {
            while let Some(piece) = source.next().await.unwrap() {
                // Its line carries 20 MB in a second.
                if number == 0 {
                    tokio::time::sleep(Duration::from_nanos(50 * piece.len() as u64)).await;
                }
            }
        });
    }
    nodes.join_all().await;
    let downloaded = backend.requests().unwrap().downloaded - before.downloaded;
    assert!(
        downloaded < before.uploaded * 12 / 10,
        "{downloaded} bytes after {before}"
    );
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
