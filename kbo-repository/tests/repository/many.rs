//! Many backups: what a command reads of them, and what the cache must not hide. `KBO_BACKUPS` sets their number.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use kbo_archive::store::Served;
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ports::store::{BackupStore, Listed};
use kbo_repository::{Backend, Directory, Entry, Kind, Reading, Store};

use crate::support::{Scene, backup, dev, files, id, is_whole};

/// Counts reads, and lets files rot: their bytes change, and their listing does not.
struct Disk {
    directory: Directory,
    is_near: bool,
    reads: AtomicUsize,
    rotten: Mutex<Vec<PathBuf>>,
}

impl Disk {
    fn served(&self, kind: Kind, name: &str, mut bytes: Vec<u8>) -> Vec<u8> {
        let counts = matches!(kind, Kind::Snapshot | Kind::Index | Kind::Pack);
        self.reads.fetch_add(counts.into(), Ordering::Relaxed);
        bytes[0] ^= u8::from(self.rotten.lock().unwrap().contains(&self.path(kind, name)));
        bytes
    }
}

impl Backend for Disk {
    fn root(&self) -> &Path {
        self.directory.root()
    }
    fn is_near(&self) -> bool {
        self.is_near
    }
    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        self.directory.list(kind)
    }
    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        Ok(self.served(kind, name, self.directory.read(kind, name)?))
    }
    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        Ok(self.served(kind, name, self.directory.read_at(kind, name, at, length)?))
    }
    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.directory.write(kind, name, bytes)
    }
    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        self.directory.remove(kind, name)
    }
}

/// The backups 0, -60, -120 and so on, all in the cache.
struct Many {
    scene: Scene,
    disk: Arc<Disk>,
}

impl Many {
    async fn new(count: u32, is_near: bool) -> Self {
        let scene = Scene::of(10).with_quick_key();
        backup(&scene.store(), &scene, &dev(), 0).await.unwrap();
        scene.store().fill(count - 1).unwrap();
        let directory = Directory::new(scene.path());
        let disk = Arc::new(Disk {
            directory,
            is_near,
            reads: AtomicUsize::new(0),
            rotten: Mutex::default(),
        });
        let many = Self { scene, disk };
        many.damaged().await;
        many.reads();
        many
    }

    /// As a new command finds it.
    fn store(&self) -> Store {
        let store = self.scene.store_of(dev(), self.disk.clone());
        store.caches(Some(self.scene.temp.path().join("cache")))
    }

    /// Since the last call.
    fn reads(&self) -> usize {
        self.disk.reads.swap(0, Ordering::Relaxed)
    }

    fn cached(&self, name: &str) -> PathBuf {
        files(&self.scene, "../cache")
            .into_iter()
            .find(|file| file.ends_with(name))
            .unwrap()
    }

    /// The number of damaged backups. The overview must be what a listing without a cache finds.
    async fn damaged(&self) -> usize {
        let facts = |one: Listed| (one.damage(), one.id, one.pin, one.place, one.manifest);
        let overview: Vec<_> = self.store().overview().await.unwrap().into_iter().map(facts).collect();
        let listed = self.store().caches(None).list().await.unwrap();
        assert!(listed.into_iter().map(Listed::abridged).map(facts).eq(overview.clone()));
        overview.iter().filter(|facts| facts.0.is_some()).count()
    }
}

/// Damages a file, and keeps its size and time.
fn overwrite(path: &Path) {
    let before = fs::metadata(path).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&vec![0; before.len().try_into().unwrap()], 0)
        .unwrap();
    file.set_modified(before.modified().unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_its_rotation_reads_no_more_among_more_backups() {
    let most = std::env::var("KBO_BACKUPS").map_or(90, |count| count.parse().unwrap());
    for is_near in [true, false] {
        let mut reads = vec![];
        for count in [55, most] {
            let many = Many::new(count, is_near).await;
            let store = many.store();
            assert_eq!(store.overview().await.unwrap().len(), count as usize);
            assert_eq!(many.reads(), 0);
            backup(&store, &many.scene, &dev(), 60).await.unwrap();
            store.overview().await.unwrap();
            store.remove(&id(-60)).await.unwrap();
            assert_eq!(store.tidy(1).await.unwrap(), None);
            many.store().overview().await.unwrap();
            // The index of a folder is not worth a copy.
            reads.push(many.reads() - if is_near { count as usize } else { 0 });
        }
        assert_eq!(reads[0], reads[1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_comes_after_an_hour_or_many_removals_and_keeps_the_cache_valid() {
    let many = Many::new(55, false).await;
    let rotate = async |seconds: &[i64]| {
        let store = many.store();
        store.overview().await.unwrap();
        for second in seconds {
            store.remove(&id(*second)).await.unwrap();
        }
        store.tidy(seconds.len()).await.unwrap().map(|pruned| pruned.files)
    };
    assert_eq!(rotate(&[-60]).await, None);
    File::open(many.cached("pruned"))
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH)
        .unwrap();
    assert_eq!(rotate(&[-120]).await, Some(4));
    many.reads();
    assert_eq!(rotate(&[-180]).await, None);
    assert_eq!(rotate(&[-240, -300]).await, Some(6));
    assert_eq!(many.reads(), 3, "the snapshots that were removed");
    for file in files(&many.scene, "../cache") {
        // Neither a compressed document nor JSON shows.
        assert!(
            !fs::read(&file)
                .unwrap()
                .windows(5)
                .any(|bytes| bytes == [2, 0x28, 0xB5, 0x2F, 0xFD] || bytes == b"\"dev\"")
        );
        overwrite(&file);
    }
    assert_eq!(rotate(&[-360, -420]).await, Some(4));
    assert_eq!(many.damaged().await, 0);
    assert!(is_whole(&many.store(), &id(-480)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_hides_no_change_of_a_file_and_no_verdict_of_another_machine() {
    for is_near in [true, false] {
        let many = Many::new(22, is_near).await;
        for (folder, is_removed, hurts) in [
            ("data", true, true),
            ("data", false, true),
            ("index", true, true),
            ("index", false, false),
            ("snapshots", true, false),
            ("snapshots", false, true),
        ] {
            let file = files(&many.scene, folder).remove(0);
            let bytes = fs::read(&file).unwrap();
            if is_removed {
                fs::remove_file(&file).unwrap();
            } else {
                overwrite(&file);
            }
            assert_eq!(many.damaged().await > 0, hurts, "{folder} {is_removed}");
            fs::write(&file, bytes).unwrap();
            assert_eq!(many.damaged().await, 0);
        }
        let verdict = Verdict::failed(Check::Records, "verify", "a gap");
        many.scene.store().note(&id(-60), &verdict).await.unwrap();
        assert_eq!(many.damaged().await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rot_shows_after_a_check_or_a_few_backups() {
    for folder in ["data", "snapshots"] {
        let many = Many::new(22, true).await;
        let newest = files(&many.scene, folder)
            .into_iter()
            .max_by_key(|file| fs::metadata(file).unwrap().modified().unwrap());
        let rot = |file: Option<PathBuf>| *many.disk.rotten.lock().unwrap() = Vec::from_iter(file);
        rot(newest.clone());
        for second in 1..=3 {
            backup(&many.scene.store(), &many.scene, &dev(), second).await.unwrap();
            many.store().overview().await.unwrap();
        }
        assert_eq!(many.damaged().await, 1);
        rot(None);
        assert_eq!(many.damaged().await, 0);
        rot(newest);
        many.store().inspect(&Reading::Nothing, &mut |_, _| true).unwrap();
        assert_eq!(many.damaged().await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_never_read_through_its_cached_snapshot() {
    let many = Many::new(22, true).await;
    let store = many.store();
    store.overview().await.unwrap();
    *many.disk.rotten.lock().unwrap() = files(&many.scene, "snapshots");
    assert!(store.manifest(&id(0)).await.is_err());
    assert_eq!(many.damaged().await, 22);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statistics_count_all_backups_and_read_none() {
    let many = Many::new(25, false).await;
    let stats = many.store().opened().unwrap().stats().unwrap();
    assert_eq!(many.reads(), 0);
    let one = many.store().manifest(&id(0)).await.unwrap().raw_bytes();
    assert_eq!((stats.backups, stats.raw_bytes), (25, 25 * one));
}
