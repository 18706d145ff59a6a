//! The library's handle for backups, over a store of archives and a repository.

use std::fs;
use std::sync::Arc;

use kbo::backups::{Backups, VerifyMode};
use kbo::cli::StoreKind;
use kbo::cli::backups::Endpoint;
use kbo::{Cluster, Kbo, Wanted};
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::whole::{Depth, VerifyProgress};

use crate::repository::with_repository;
use crate::scene::{ID, Scene};

async fn open(scene: &Scene) -> Cluster {
    let kbo = Kbo::from_file(scene.temp.path().join("kbo.toml")).unwrap();
    kbo.program(env!("CARGO_BIN_EXE_kbo"))
        .store_alone()
        .open()
        .await
        .unwrap()
}

/// Asserts that the one backup is listed in `stores`, and that its `copies` pass a deep verification.
async fn assert_intact(scene: &Scene, stores: &str, copies: usize) {
    let cluster = open(scene).await;
    let backups = cluster.catalog();
    let listed = backups.list().await.unwrap().backups;
    let listed: Vec<_> = listed.iter().map(|one| (one.id.as_str(), one.store)).collect();
    assert_eq!(listed, [(ID, stores)]);

    let backup = backups.find("latest", Wanted::Whole).await.unwrap();
    let report = backups.verify(&backup, VerifyMode::Deep).await.unwrap();
    assert!(report.is_ok() && !report.archives.is_empty(), "{report:?}");
    assert!(report.verdicts.iter().any(|verdict| verdict.check.is_of_content()));
    let all = backups.verify_all(VerifyMode::Deep).await.unwrap();
    assert_eq!(all.backups.len(), copies);
    assert!(all.backups.iter().all(|report| report.is_ok()), "{all:?}");

    let progress: VerifyProgress = Arc::new(|_, _, _| {});
    let of_port = cluster.stores().verify(&backup.id, Depth::Records, &progress).await;
    assert_eq!(of_port.unwrap(), report);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_handle_lists_and_deeply_verifies_backups_in_either_store() {
    let scene = with_repository();
    let backups = open(&scene).await.catalog();
    backups.init_repository().await.unwrap();
    assert_intact(&scene, "store", 1).await;

    assert_eq!(backups.copy(None, StoreKind::Repository).await.unwrap().copied.len(), 1);
    assert_intact(&scene, "store, repository", 2).await;

    fs::remove_dir_all(scene.backup()).unwrap();
    assert_intact(&scene, "repository", 1).await;
}

#[expect(dead_code, reason = "it only has to compile")]
fn its_futures_are_send(cluster: &Cluster, backups: &Backups) -> impl Send {
    async {
        let (backup, file) = (backups.find(ID, Wanted::Whole).await?, "backup.tar".as_ref());
        backups.init_repository().await?;
        backups.list().await?;
        backups.verify(&backup, VerifyMode::Deep).await?;
        backups.verify_all(VerifyMode::Deep).await?;
        backups.verify_by_server(None).await?;
        backups.export(&backup, Endpoint::File(file), false).await?;
        backups.import(Endpoint::File(file), None, None).await?;
        backups.copy(None, StoreKind::Store).await?;
        backups.rotate(Default::default(), false).await?;
        backups.adopt(None).await?;
        let contents = backups.contents(backup.id, "diff").await?;
        contents
            .compare(kbo::cli::backups::Side::Live(cluster), 0, cluster.cancel())
            .await
    }
}
