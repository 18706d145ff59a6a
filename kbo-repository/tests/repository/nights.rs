//! What a night costs if many partitions have a small active segment.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::stream::{HINTED_FILES, Query, Response};
use kbo_repository::Store;

use crate::support::{Scene, backup_of, batch_of, counted, dev, files, id, is_whole, noise};

/// More than one question about hints covers.
const PARTITIONS: i64 = 70;
const SEGMENT: &str = "00000000000000000000.log";

fn partition(scene: &Scene, node: &str, number: i64) -> PathBuf {
    scene.node(node).join(format!("events-{number}"))
}

/// Appends records of 5 kB to every partition of a broker. Returns their size, which no compression makes much smaller.
fn append(scene: &Scene, node: &str, offsets: Range<i64>) -> u64 {
    let mut size = 0;
    for number in 0..PARTITIONS {
        let record = |offset| batch_of(offset, &noise(1_000_000 * (number + 1) + offset, 5000));
        let records = offsets.clone().map(record).collect::<Vec<_>>().concat();
        let folder = partition(scene, node, number);
        fs::create_dir_all(&folder).unwrap();
        let log = File::options().create(true).append(true).open(folder.join(SEGMENT));
        log.unwrap().write_all(&records).unwrap();
        size += 5000 * offsets.clone().count() as u64;
    }
    size
}

fn append_to_both(scene: &Scene, offsets: Range<i64>) -> u64 {
    append(scene, "b1", offsets.clone());
    append(scene, "b2", offsets)
}

/// Backs up. Returns the bytes that were stored, or those that were sent if they are more.
async fn night(store: &Store, scene: &Scene, number: i64) -> u64 {
    let stored = || -> u64 { files(scene, "").iter().map(|file| file.metadata().unwrap().len()).sum() };
    let before = stored();
    let (_, sent) = counted(BackupKind::Data, store, scene, &dev(), number).await.unwrap();
    sent.max(stored() - before)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_night_costs_its_new_records_and_next_to_nothing_without_any() {
    let scene = Scene::of(20);
    let store = scene.store();
    append_to_both(&scene, 0..50);
    let first = night(&store, &scene, 1).await;
    // It is newer than the backup of the data, and has no hints.
    backup_of(BackupKind::Config, &store, &scene, &dev(), 2).await.unwrap();
    for (number, offsets) in [(3, 50..65), (4, 65..80)] {
        let new = append_to_both(&scene, offsets);
        let cost = night(&store, &scene, number).await;
        assert!(cost * 10 <= new * 11, "{cost} bytes for {new} in night {number}");
    }
    let cost = night(&store, &scene, 5).await;
    assert!(cost * 100 <= first, "{cost} bytes after {first}");
    assert!(is_whole(&store, &id(5)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_lagged_or_is_new_gets_the_chunks_of_the_others() {
    let scene = Scene::of(20);
    let store = scene.store();
    append(&scene, "b1", 0..9);
    night(&store, &scene, 1).await;
    let lag = append(&scene, "b1", 9..10);
    append(&scene, "b2", 0..9);
    let cost = night(&store, &scene, 2).await;
    assert!(cost < 2 * lag, "{cost} bytes for {lag} and a new replica");
    append(&scene, "b2", 9..10);
    let new = append_to_both(&scene, 10..25);
    let cost = night(&store, &scene, 3).await;
    assert!(cost * 10 <= new * 11, "{cost} bytes for {new}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_whole_if_the_one_before_is_of_other_records_or_is_lost() {
    let scene = Scene::of(20);
    let store = scene.store();
    append_to_both(&scene, 0..2);
    night(&store, &scene, 1).await;
    for number in 0..PARTITIONS {
        fs::write(
            partition(&scene, "b1", number).join(SEGMENT),
            batch_of(0, &noise(number, 70)),
        )
        .unwrap();
    }
    append(&scene, "b1", 1..4);
    night(&store, &scene, 2).await;
    assert!(is_whole(&store, &id(2)).await);
    files(&scene, "data")
        .iter()
        .for_each(|pack| fs::remove_file(pack).unwrap());
    night(&store, &scene, 3).await;
    assert!(is_whole(&store, &id(3)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_a_limited_answer_whatever_it_asks_about() {
    let scene = Scene::of(20);
    let store = scene.store();
    append(&scene, "b1", 0..1);
    night(&store, &scene, 1).await;
    let writer = store.begin(&id(2), BackupKind::Data).await.unwrap();
    let mut archive = writer.create("b1.data.tar.zst").await.unwrap();
    let odd = ["", "/", "../../config", "events-0", "meta.properties"].map(str::to_owned);
    let paths = [&odd[..], &vec![format!("events-0/{SEGMENT}"); 10_000]].concat();
    let hints = [vec![vec![]; odd.len()], vec![vec![5061]; HINTED_FILES - odd.len()]].concat();
    assert_eq!(archive.ask(Query::Hints(paths)).await.unwrap(), Response::Hints(hints));
    drop(archive);
    writer.abandon().await.unwrap();
}
