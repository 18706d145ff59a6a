//! Tests the contract of [`BackupStore`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use kbo_core::ids::BackupId;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{ArchiveRecord, BackupKind, DirRecord, FileList, Manifest};
use kbo_core::ports::store::{BackupStore, BackupWriter, Pin, StoreError};
use kbo_core::ports::stream::{ByteSink, StreamError};
use kbo_core::ports::whole::{Depth, ExportSink, MANIFEST, SUMS, VerifyProgress, checksums};

use crate::sha256;

const ARCHIVE: &str = "b1.config.tar.zst";

/// A real backup's manifest and its first archive.
const REAL: (&[u8], &[u8]) = (
    include_bytes!(
        "../../../kbo-archive/testdata/lists/store/cluster/rotated/2026/11/22/20261122T030000Z/manifest.json"
    ),
    include_bytes!(
        "../../../kbo-archive/testdata/lists/store/cluster/rotated/2026/11/22/20261122T030000Z/kafka-controller-1.config.tar.zst"
    ),
);

/// Tests a store without backups. Every implementation must pass this suite.
///
/// # Panics
/// Panics if the contract is violated. The message tells where.
pub async fn store(store: &dyn BackupStore) {
    a_backup_exists_from_its_commit_on(store).await;
    what_was_given_up_leaves_nothing(store).await;
    a_sweep_takes_what_the_dead_have_left_and_nothing_else(store).await;
    what_is_pinned_is_not_removed(store).await;
    a_backup_is_verified_and_handed_out_whole(store).await;
    assert!(shown(store).await.is_empty(), "every case has cleaned up");
    if let Some(space) = store.space().await.expect("the space") {
        assert!(space.free > 0 && space.free <= space.size, "{space:?}");
    }
}

fn id(second: i64) -> BackupId {
    BackupId::at(at(second))
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + second).unwrap_or(Timestamp::UNIX_EPOCH)
}

async fn shown(store: &dyn BackupStore) -> Vec<BackupId> {
    let listed = store.list().await.expect("a listing");
    listed.into_iter().map(|backup| backup.id).collect()
}

/// Writes a backup with one archive of `content`, without committing it.
async fn written(store: &dyn BackupStore, second: i64, content: &[u8]) -> (Box<dyn BackupWriter>, Manifest) {
    let writer = store.begin(&id(second), BackupKind::Config).await.expect("a backup");
    let mut archive = writer.create(ARCHIVE).await.expect("an archive");
    for chunk in content.chunks(700_000) {
        archive.write(Bytes::copy_from_slice(chunk)).await.expect("room for it");
    }
    let stored = archive.finish().await.expect("a whole archive");
    assert_eq!(stored.size, content.len() as u64, "the size is reported");
    assert_eq!(stored.sha256, sha256(content), "and its hash");
    let record = ArchiveRecord {
        name: ARCHIVE.to_owned(),
        node: "b1".parse().expect("a plain name"),
        dataset: Dataset::Config,
        size: stored.size,
        sha256: stored.sha256,
        hashed: kbo_core::manifest::Hashed::Bytes,
        raw_size: 1,
        dirs: vec![DirRecord {
            path: "/config".to_owned(),
            prefix: String::new(),
            name: None,
        }],
        dir_sizes: vec![4096],
        entries: 1,
        list: Some(FileList {
            size: 0,
            sha256: sha256(&[]),
        }),
    };
    let manifest = Manifest {
        committed: at(second) + SignedDuration::from_secs(1),
        archives: vec![record],
        ..crate::manifest(&id(second), BackupKind::Config, "dev")
    };
    (writer, manifest)
}

async fn a_backup_exists_from_its_commit_on(store: &dyn BackupStore) {
    let content: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    let (writer, manifest) = written(store, 10, &content).await;
    assert_eq!(shown(store).await, [], "not before its commit");
    let early = store.manifest(&id(10)).await;
    assert!(matches!(early, Err(StoreError::NoSuchBackup(_))), "{early:?}");
    writer.commit(&manifest).await.expect("a commit");
    drop(writer);

    let (earlier, of_earlier) = written(store, 5, b"small").await;
    earlier.commit(&of_earlier).await.expect("a commit");
    assert_eq!(shown(store).await, [id(5), id(10)], "oldest first");
    let listed = store.list().await.expect("a listing");
    assert_eq!((&listed[1].missing, listed[1].pinned), (&None, false));
    assert_eq!(listed[1].manifest, Ok(manifest.clone()));
    assert_eq!(store.manifest(&id(10)).await.expect("its manifest"), manifest);

    let mut source = store.open(&id(10), ARCHIVE).await.expect("its archive");
    let mut back = vec![];
    while let Some(chunk) = source.next().await.expect("more of it") {
        back.extend_from_slice(&chunk);
    }
    assert!(back == content, "the bytes that were written");
    assert!(source.next().await.expect("its end, again").is_none());
    drop(source);

    let again = store.begin(&id(10), BackupKind::Data).await.map(drop);
    assert!(matches!(again, Err(StoreError::Taken(_))), "{again:?}");
    for second in [5, 10] {
        store.remove(&id(second)).await.expect("a removal");
    }
    let gone = store.remove(&id(10)).await;
    assert!(matches!(gone, Err(StoreError::NoSuchBackup(_))), "{gone:?}");
}

async fn what_was_given_up_leaves_nothing(store: &dyn BackupStore) {
    let (writer, _) = written(store, 20, b"abc").await;
    for _ in 0..2 {
        writer.abandon().await.expect("its end, also a second time");
    }
    drop(writer);
    let (writer, manifest) = written(store, 20, b"another").await;
    writer.commit(&manifest).await.expect("a commit by the same name");
    store.remove(&id(20)).await.expect("a removal");
}

async fn a_sweep_takes_what_the_dead_have_left_and_nothing_else(store: &dyn BackupStore) {
    let (done, manifest) = written(store, 30, b"done").await;
    done.commit(&manifest).await.expect("a commit");
    let (living, manifest) = written(store, 31, b"living").await;
    drop(written(store, 32, b"dead").await);
    assert_eq!(store.sweep().await.expect("a sweep"), [id(32)]);
    assert_eq!(store.sweep().await.expect("a sweep"), []);
    living.commit(&manifest).await.expect("a commit after it");
    assert_eq!(shown(store).await, [id(30), id(31)]);
    for second in [30, 31] {
        store.remove(&id(second)).await.expect("a removal");
    }
}

async fn what_is_pinned_is_not_removed(store: &dyn BackupStore) {
    let pin = |reason: &str| Pin {
        name: None,
        reason: Some(reason.to_owned()),
        since: at(41),
        by: None,
    };
    let missing = store.pin(&id(40), &pin("too early")).await;
    assert!(matches!(missing, Err(StoreError::NoSuchBackup(_))), "{missing:?}");
    let (writer, manifest) = written(store, 40, b"abc").await;
    writer.commit(&manifest).await.expect("a commit");
    assert!(store.pin(&id(40), &pin("before the upgrade")).await.expect("a pin"));
    let again = store.pin(&id(40), &pin("after it, too")).await.expect("another reason");
    assert!(!again, "it was pinned already");
    let listed = store.list().await.expect("a listing");
    assert_eq!((listed[0].pinned, &listed[0].pin), (true, &Some(pin("after it, too"))));
    store.remove(&id(40)).await.expect_err("a pinned backup stays");
    assert!(store.unpin(&id(40)).await.expect("no pin any more"));
    assert!(!store.unpin(&id(40)).await.expect("no pin any more"));
    store.remove(&id(40)).await.expect("a removal");
}

async fn a_backup_is_verified_and_handed_out_whole(store: &dyn BackupStore) {
    let mut manifest: Manifest = serde_json::from_slice(REAL.0).expect("a manifest");
    manifest.archives.truncate(1);
    (manifest.id, manifest.kind, manifest.created) = (id(50), BackupKind::Config, at(50));
    let record = manifest.archives[0].clone();
    let writer = store.begin(&id(50), BackupKind::Config).await.expect("a backup");
    let mut archive = writer.create(&record.name).await.expect("an archive");
    archive.write(Bytes::from_static(REAL.1)).await.expect("room for it");
    archive.finish().await.expect("a whole archive");
    writer.commit(&manifest).await.expect("a commit");
    drop(writer);

    let read = Arc::new(AtomicU64::new(0));
    let told = Arc::clone(&read);
    let progress: VerifyProgress = Arc::new(move |_, done, _| told.store(done, Ordering::Relaxed));
    let report = store.verify(&id(50), Depth::Bytes, &progress).await;
    let report = report.expect("a report");
    assert!(report.is_ok() && report.archives.len() == 1, "{report:?}");
    assert_eq!(read.load(Ordering::Relaxed), record.size, "it was read to its end");

    let mut left = Left::default();
    let exported = store.export(&id(50), &mut left).await.expect("an export");
    assert_eq!(exported, manifest);
    let names: Vec<&str> = left.files.iter().map(|(name, ..)| name.as_str()).collect();
    assert_eq!(names, [MANIFEST, SUMS, &record.name], "in this order");
    for (name, size, bytes) in &left.files {
        assert_eq!(*size, bytes.len() as u64, "{name} is as long as announced");
    }
    let [(_, _, document), (_, _, sums), (_, _, archive)] = &left.files[..] else {
        panic!("three files");
    };
    assert_eq!(
        serde_json::from_slice::<Manifest>(document).ok(),
        Some(manifest.clone())
    );
    assert_eq!(*sums, checksums(&manifest, sha256(document)).into_bytes());
    assert_eq!(archive, REAL.1);
    assert_eq!(left.announced, (document.len() + sums.len() + archive.len()) as u64);

    store.remove(&id(50)).await.expect("a removal");
    for gone in [
        store.verify(&id(50), Depth::Bytes, &progress).await.map(drop),
        store.export(&id(50), &mut Left::default()).await.map(drop),
    ] {
        assert!(matches!(gone, Err(StoreError::NoSuchBackup(_))), "{gone:?}");
    }
}

/// What has left a store: each file with the size that was announced.
#[derive(Default)]
struct Left {
    announced: u64,
    files: Vec<(String, u64, Vec<u8>)>,
}

#[async_trait]
impl ByteSink for Left {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        let (_, _, bytes) = self.files.last_mut().expect("a file has begun");
        bytes.extend_from_slice(&chunk);
        Ok(())
    }
}

#[async_trait]
impl ExportSink for Left {
    async fn begin(&mut self, _backup: &Manifest, bytes: u64) -> Result<(), StreamError> {
        self.announced = bytes;
        Ok(())
    }

    async fn file(&mut self, name: &str, size: u64) -> Result<(), StreamError> {
        self.files.push((name.to_owned(), size, vec![]));
        Ok(())
    }
}
