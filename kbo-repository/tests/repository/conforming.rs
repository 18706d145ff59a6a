//! A repository keeps the contract of a store, and stores every byte once.

use std::fs::{self, File};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kbo_archive::format::chunked;
use kbo_archive::format::chunked::MAGIC;
use kbo_archive::format::encoder::Options;
use kbo_archive::store::{Served, Transfer, export, export_to_file};
use kbo_core::manifest::{BackupKind, FileKind, Hashed};
use kbo_core::ports::store::{BackupStore, Place};
use kbo_repository::{Kind, Store};

use crate::support::{Access, Scene, backup, counted, dev, id, is_restored, is_whole, watched};

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_is_a_store() {
    let scene = Scene::new();
    kbo_testing::conformance::store(&scene.store()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_and_second_backups_add_next_to_nothing_and_archives_come_back_to_the_byte() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    let manifest = backup(&store, &scene, &one, 1).await.unwrap();
    backup(&store, &scene, &one, 2).await.unwrap();
    let added: Vec<u64> = store
        .list()
        .await
        .unwrap()
        .iter()
        .map(|backup| backup.stored_bytes().unwrap())
        .collect();
    // Three times the same nine megabytes of records, one of them in other segments.
    let raw = manifest.raw_bytes();
    assert!(raw > 27_000_000 && added[0] < raw * 7 / 10, "{added:?} of {raw}");
    assert!(added[1] < raw / 100, "{added:?} of {raw}");
    for second in [1, 2] {
        assert!(is_whole(&store, &id(second)).await);
    }
    let files = store.files(&id(1), "b1.data.tar.zst").await.unwrap();
    assert_eq!(files.len() as u64, manifest.archives[0].entries);
    assert!(matches!(
        store.list().await.unwrap()[0].place,
        Place::Repository { added: Some(_) }
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_three_replicas_one_is_sent_and_of_a_second_backup_next_to_nothing() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    let sent = async |second| {
        let backup = counted(BackupKind::Data, &store, &scene, &one, second).await;
        backup.unwrap().1
    };
    // Three directories have the same nine megabytes of records, which cannot be compressed.
    let (first, second) = (sent(1).await, sent(2).await);
    // Where their segments end, they have chunks of their own.
    assert!((9_000_000..19_000_000).contains(&first), "{first} bytes");
    assert!(second < 20_000, "{second} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_an_archive_in_chunks_and_has_it_to_the_byte() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    let manifest = backup(&store, &scene, &one, 1).await.unwrap();
    for record in &manifest.archives {
        let (mut whole, mut sent) = (vec![], vec![]);
        let mut source = store.open(&id(1), &record.name).await.unwrap();
        while let Some(piece) = source.next().await.unwrap() {
            whole.extend(piece);
        }
        let mut source = store.open_for_node(&id(1), &record.name).await.unwrap();
        while let Some(piece) = source.next().await.unwrap() {
            sent.extend(piece);
        }
        let mut tar = vec![];
        let mut sum = |hashed| {
            tar.clear();
            chunked::join(&mut &sent[MAGIC.len()..], hashed, &mut tar, &|_| {}, &|| false).unwrap()
        };
        assert_eq!(sum(record.hashed), (record.size, record.sha256));
        assert_eq!(sum(Hashed::Bytes), (whole.len() as u64, kbo_testing::sha256(&whole)));
        assert!(tar == zstd::decode_all(&whole[..]).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_removes_what_no_backup_needs_and_nothing_else() {
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    assert_eq!(store.prune().await.unwrap().files, 0);
    // Another state of the same cluster: nothing that the first backup has stored is in it any more. A pack with a chunk in use stays.
    for node in ["b1", "b2"] {
        fs::remove_dir_all(scene.node(node).join("orders-0")).unwrap();
        fs::write(
            scene.node(node).join("meta.properties"),
            format!("node.id=new {node}\n"),
        )
        .unwrap();
    }
    backup(&store, &scene, &one, 2).await.unwrap();
    store.remove(&id(1)).await.unwrap();
    let pruned = store.prune().await.unwrap();
    assert!(pruned.bytes > 8_000_000, "{pruned:?}");
    assert!(is_whole(&store, &id(2)).await);
    assert!(is_whole(&scene.store(), &id(2)).await, "also for who opens it now");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_to_a_file_reads_the_backup_once_and_is_the_same_as_to_a_stream() {
    let scene = Scene::of(20);
    backup(&scene.store(), &scene, &dev(), 1).await.unwrap();
    let reads = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&reads);
    let backend = watched(&scene, move |access, kind| {
        counting.fetch_add(
            usize::from((access, kind) == (Access::Read, Kind::Pack)),
            Ordering::Relaxed,
        );
        Ok(())
    });
    let store = scene.store_of(dev(), backend);
    let transfer = Transfer::default().compressed(Options { level: 1, threads: 1 });
    let [streamed, file] = ["streamed", "file"].map(|name| scene.temp.path().join(name));
    let stream = Box::new(File::create(&streamed).unwrap());
    export(&store, &id(1), stream, &transfer).await.unwrap();
    let twice = reads.swap(0, Ordering::Relaxed);
    export_to_file(&store, &id(1), &file, false, &transfer).await.unwrap();
    let once = reads.load(Ordering::Relaxed);
    assert!(once * 10 < twice * 6, "{once} reads, and {twice} for a stream");
    assert!(fs::read(file).unwrap() == fs::read(streamed).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_leaves_the_repository_gets_the_hash_of_every_file_and_keeps_its_index() {
    let scene = Scene::new();
    let store = scene.store();
    let inside = backup(&store, &scene, &dev(), 1).await.unwrap().archives.remove(0);
    let files = store.files(&id(1), &inside.name).await.unwrap();
    let is_in_chunks = |kind: &FileKind| matches!(kind, FileKind::File { sha256: None, .. });
    assert!(inside.hashed == Hashed::Chunks && files.iter().any(|file| is_in_chunks(&file.kind)));

    let (file, transfer) = (scene.temp.path().join("exported"), Transfer::default());
    let refused = export_to_file(&store, &id(1), &file, false, &transfer)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("only be exported compressed"), "{refused}");
    let transfer = transfer.compressed(Options { level: 1, threads: 1 });
    export_to_file(&store, &id(1), &file, false, &transfer).await.unwrap();
    let other = Scene::of(1);
    let exported = Box::new(File::open(&file).unwrap());
    let outside = other
        .store()
        .import(exported, None, &transfer)
        .await
        .unwrap()
        .archives
        .remove(0);
    assert_eq!(outside.hashed, Hashed::Bytes);
    assert!(is_whole(&other.store(), &id(1)).await && is_restored(&other.store(), &id(1)).await);
    let relisted = other.store().files(&id(1), &outside.name).await.unwrap();
    assert_eq!(relisted.len(), files.len());
    for (mut before, after) in files.into_iter().zip(relisted) {
        if let FileKind::File { sha256, .. } = &mut before.kind {
            let content = fs::read(scene.node("b1").join(&before.path)).unwrap();
            assert_eq!(
                *sha256.get_or_insert(kbo_testing::sha256(&content)),
                kbo_testing::sha256(&content)
            );
        }
        assert_eq!(before, after);
    }
    let index = |store: Store, archive| store.look_into(&id(1)).unwrap().index(archive).unwrap().unwrap();
    assert_eq!(index(store, &inside), index(other.store(), &outside));
}
