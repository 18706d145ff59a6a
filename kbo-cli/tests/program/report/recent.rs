//! A recent backup with an index of its topics. The golden ones are older than both.

use std::fs;
use std::process::Command;

use jiff::{SignedDuration, Timestamp};
use kbo_archive::format::encoder::Options;
use kbo_archive::store::DirStore;
use kbo_core::ids::{BackupId, RunId};
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{DirRecord, FORMAT};
use kbo_core::ports::store::BackupStore;
use kbo_node::data::{snapshot, writer};

use super::NEWEST;
use crate::scene::Scene;

/// The golden store of format 2, and its newest backup archived again three hours ago. Returns the id of that one.
pub(super) fn with_recent_backup() -> (Scene, String) {
    let scene = Scene::of("v2");
    let id = BackupId::at(Timestamp::now() - SignedDuration::from_hours(3));
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(archive_again(&scene, &id));
    (scene, id.to_string())
}

async fn archive_again(scene: &Scene, id: &BackupId) {
    let (store, golden, run) = (
        DirStore::new(scene.store()),
        NEWEST.parse().unwrap(),
        RunId::at(id.time()),
    );
    let (mut manifest, folder) = (
        store.manifest(&golden).await.unwrap(),
        store.folder(&golden).await.unwrap(),
    );
    let backup = store.begin(id, manifest.kind).await.unwrap();
    for record in &mut manifest.archives {
        let node = scene.temp.path().join("nodes").join(&record.name);
        fs::create_dir_all(&node).unwrap();
        let unpacked = Command::new("tar")
            .arg("-xf")
            .arg(folder.join(&record.name))
            .current_dir(&node)
            .status();
        assert!(unpacked.unwrap().success());
        let spec = |dir: &DirRecord| DirSpec {
            dataset: record.dataset,
            label: dir.path.clone(),
            path: node.join(&dir.prefix).components().collect(),
            name: None,
            of_companion: false,
        };
        let specs: Vec<DirSpec> = record.dirs.iter().map(spec).collect();
        snapshot::take(&run, &specs).unwrap();
        let (mut bytes, options) = (vec![], Options { level: 1, threads: 1 });
        let report = writer::write(&run, &specs, options, &mut bytes, &|_| {}, &|| false).unwrap();
        let mut archive = backup.create(&record.name).await.unwrap();
        archive.write(bytes.into()).await.unwrap();
        archive.finish().await.unwrap();
        *record = report.record(record.node.clone(), record.dataset);
    }
    (manifest.format, manifest.id) = (FORMAT, id.clone());
    (manifest.created, manifest.committed) = (id.time(), id.time());
    backup.commit(&manifest).await.unwrap();
}
