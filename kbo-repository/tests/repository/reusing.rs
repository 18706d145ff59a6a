//! Restores that fetch only what differs, from both kinds of store, against those that fetch everything.

mod full_disk;
mod seals;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::DirStore;
use kbo_core::ids::{BackupId, RunId};
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::{ArchiveRecord, BackupKind, Manifest};
use kbo_core::ports::data::reuse::{CatalogFile, CompareMode, Delivery, ReuseReport, ReuseRequest, Selection};
use kbo_core::ports::node::{CleanRequest, NodeErrorKind, StageRequest};
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::stream::ByteSource;
use kbo_core::topics::{Assigned, Holdings, Metadata, Replica, TopicMetadata};
use kbo_disk::Error;
use kbo_node::data::{clean, previous_data, reuse, stage, swap, writer};

use crate::support::{self, Scene, batch_of, content, dev, id, noise};

/// Bytes of each batch.
const BATCH: u64 = 61 + 1000;
const SEGMENT: &str = "t-0/00000000000000000000.log";

/// The broker `b1` of a scene, and a store.
struct Node {
    scene: Scene,
    store: Arc<dyn BackupStore>,
    is_repository: bool,
    dirs: Vec<DirSpec>,
    /// Seeds all choices, and numbers backups and runs.
    ticks: i64,
    _temp: tempfile::TempDir,
}

type Backup = (BackupId, ArchiveRecord);

fn spec(path: PathBuf) -> Vec<DirSpec> {
    vec![DirSpec {
        dataset: Dataset::Data,
        label: path.display().to_string(),
        path,
        name: None,
        of_companion: false,
    }]
}

pub(crate) async fn bytes_of(mut source: Box<dyn ByteSource>) -> Vec<u8> {
    let mut bytes = vec![];
    while let Some(piece) = source.next().await.unwrap() {
        bytes.extend_from_slice(&piece);
    }
    bytes
}

fn files(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, u32, i64)> {
    content(dir)
        .into_iter()
        .filter(|(path, _)| dir.join(path).is_file())
        .collect()
}

fn open(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

pub(crate) fn unpack(
    run: &RunId,
    (_, archive): &Backup,
    delivery: Delivery,
    dirs: &[DirSpec],
    mut sent: &[u8],
) -> Result<(), Error> {
    let request = StageRequest {
        run: run.clone(),
        dataset: Dataset::Data,
        sha256: archive.sha256,
        hashed: archive.hashed,
        dirs: archive.dirs.clone(),
        raw_size: archive.raw_size,
        partitions: vec![],
        changes: kbo_core::ports::changes::Changes {
            delivery,
            ..Default::default()
        },
    };
    stage::unpack(&request, dirs, &mut sent, &|_| {}, &|| false).map(drop)
}

impl Node {
    /// In memory, because each restore syncs its filesystem.
    fn new(is_repository: bool) -> Self {
        Self::within(Path::new("/dev/shm"), is_repository)
    }

    fn within(folder: &Path, is_repository: bool) -> Self {
        let temp = tempfile::tempdir_in(folder).unwrap();
        let scene = Scene::at(temp.path());
        for dir in [
            scene.path(),
            scene.node("b1/t-0"),
            scene.node("b1/t-1"),
            scene.node("b2"),
        ] {
            fs::create_dir_all(dir).unwrap();
        }
        let scene = scene.with_quick_key();
        fs::write(scene.node("b1/meta.properties"), "node.id=1\n").unwrap();
        let store: Arc<dyn BackupStore> = match is_repository {
            true => Arc::new(scene.store()),
            false => Arc::new(DirStore::new(temp.path().join("store"))),
        };
        let mut node = Self {
            dirs: spec(scene.node("b1")),
            scene,
            store,
            is_repository,
            ticks: 0,
            _temp: temp,
        };
        node.append(SEGMENT, 200);
        node.append("t-1/00000000000000000000.log", 30);
        node
    }

    fn live(&self) -> &Path {
        &self.dirs[0].path
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.ticks += 1;
        (u64::from_le_bytes(noise(self.ticks, 8).try_into().unwrap()) >> 20) % below
    }

    fn run(&mut self) -> RunId {
        self.ticks += 1;
        id(self.ticks).as_str().parse().unwrap()
    }

    /// A batch has the offset of its position, and the time of the file is far from that of the test.
    fn append(&mut self, segment: impl AsRef<Path>, batches: u64) {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(self.live().join(segment))
            .unwrap();
        let first = file.metadata().unwrap().len() / BATCH;
        for offset in first..first + batches {
            self.ticks += 1;
            let mut batch = batch_of(offset.cast_signed(), &noise(self.ticks, 1000));
            let crc = crc32c::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            file.write_all(&batch).unwrap();
        }
        file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(self.ticks.cast_unsigned()))
            .unwrap();
    }

    /// Does what a Kafka may do, and worse.
    fn work(&mut self) {
        for _ in 0..self.draw(4) {
            let logs: Vec<PathBuf> = files(self.live())
                .into_keys()
                .filter(|path| path.extension() == Some("log".as_ref()))
                .collect();
            if logs.is_empty() {
                return;
            }
            let log = &logs[self.draw(logs.len() as u64) as usize];
            let (path, some) = (self.live().join(log), 1 + self.draw(12));
            let bytes = fs::read(&path).unwrap();
            match self.draw(14) {
                0 => {
                    open(&path)
                        .set_len((bytes.len() as u64).saturating_sub(some * BATCH))
                        .unwrap();
                    let again = self.draw(3) * some;
                    self.append(log, again);
                }
                // Compaction keeps the time.
                1 => {
                    let time = fs::metadata(&path).unwrap().modified().unwrap();
                    fs::remove_file(&path).unwrap();
                    self.append(log, bytes.len() as u64 / BATCH);
                    open(&path).set_modified(time).unwrap();
                }
                2 => fs::rename(&path, path.with_extension("log.deleted")).unwrap(),
                3 => fs::remove_file(&path).unwrap(),
                4 => self.append(log.with_file_name(format!("{:020}.log", self.ticks)), some),
                5 => {
                    let doomed = self.live().join(format!("t-0.{}-delete", self.ticks));
                    fs::rename(path.parent().unwrap(), doomed).unwrap();
                }
                _ => self.append(log, some),
            }
        }
    }

    async fn backup(&mut self) -> Backup {
        let (run, id) = (self.run(), id(self.ticks));
        if self.is_repository {
            let manifest = support::backup(&self.scene.store(), &self.scene, &dev(), self.ticks).await;
            return (id, manifest.unwrap().archives.remove(0));
        }
        let (mut bytes, options) = (vec![], Options { level: 1, threads: 1 });
        support::snapshot_to_seal(&run, &self.dirs);
        let report = writer::write(&run, &self.dirs, options, &mut bytes, &|_| {}, &|| false).unwrap();
        self.clean(CleanRequest::Run(run));
        let record = report.record("b1".parse().unwrap(), Dataset::Data);
        let writer = self.store.begin(&id, BackupKind::Data).await.unwrap();
        let mut archive = writer.create(&record.name).await.unwrap();
        archive.write(bytes.into()).await.unwrap();
        archive.finish().await.unwrap();
        let manifest = Manifest {
            archives: vec![record.clone()],
            ..kbo_testing::manifest(&id, BackupKind::Data, "dev")
        };
        writer.commit(&manifest).await.unwrap();
        (id, record)
    }

    fn clean(&self, request: CleanRequest) {
        clean::remove(&self.dirs, &request).unwrap();
    }

    async fn fetch(&self, (id, archive): &Backup, selection: Option<Selection>) -> Vec<u8> {
        bytes_of(match selection {
            Some(selection) => self
                .store
                .open_selection(id, &archive.name, selection)
                .await
                .unwrap()
                .unwrap(),
            None => self.store.open_for_node(id, &archive.name).await.unwrap(),
        })
        .await
    }

    async fn compare(&self, run: &RunId, backup: &Backup, scrutiny: CompareMode, stable: Option<i64>) -> ReuseReport {
        let mut request = ReuseRequest::new(run.clone(), backup.1.dirs.clone(), scrutiny);
        for line in String::from_utf8(self.fetch(backup, Some(Selection::Catalog)).await)
            .unwrap()
            .lines()
        {
            let mut file: CatalogFile = serde_json::from_str(line).unwrap();
            file.stable_offset = stable;
            request.files.push(file);
        }
        reuse::compare(&request, &self.dirs).unwrap()
    }

    /// Returns the bytes that were sent.
    async fn stage(&self, run: &RunId, backup: &Backup, report: &ReuseReport) -> Result<usize, Error> {
        let sent = self.fetch(backup, Some(Selection::Rest(report.held.clone()))).await;
        unpack(
            run,
            backup,
            Delivery::Rest(report.held.values().sum()),
            &self.dirs,
            &sent,
        )
        .map(|()| sent.len())
    }

    async fn restore(&mut self, backup: &Backup, scrutiny: CompareMode) -> (RunId, usize) {
        let run = self.run();
        let report = self.compare(&run, backup, scrutiny, Some(i64::MAX)).await;
        let sent = self.stage(&run, backup, &report).await.unwrap();
        swap::swap(&run, &self.dirs).unwrap();
        (run, sent)
    }

    async fn repair(&self, run: &RunId, backup: &Backup) {
        let broken = self.compare(run, backup, CompareMode::Broken, None).await.broken;
        let sent = self.fetch(backup, Some(Selection::Folders(broken))).await;
        unpack(run, backup, Delivery::Repair, &self.dirs, &sent).unwrap();
    }

    /// One restore while Kafka works, with any ending. Returns what has happened.
    async fn play(&mut self, backup: &Backup) -> &'static str {
        let (run, whole) = (self.run(), self.fetch(backup, None).await);
        let full = spec(self.scene.temp.path().join(run.as_str()));
        unpack(&run, backup, Delivery::Whole, &full, &whole).unwrap();
        swap::swap(&run, &full).unwrap();

        let scrutiny = [CompareMode::Hash, CompareMode::TrustVerified][self.draw(2) as usize];
        let stable = [None, Some(199), Some(i64::MAX), Some(i64::MAX)][self.draw(4) as usize];
        let report = self.compare(&run, backup, scrutiny, stable).await;
        self.work();
        let staged = self.stage(&run, backup, &report).await;
        self.work();
        let before = files(self.live());
        if let Err(error) = staged.and_then(|_| swap::swap(&run, &self.dirs)) {
            assert!(error.to_string().contains("was truncated"), "{error}");
            swap::swap_back(&run, &self.dirs).unwrap();
            self.clean(CleanRequest::Run(run));
            assert!(files(self.live()) == before);
            return "refused";
        }
        assert!(content(self.live()) == content(&full[0].path));
        let ending = match self.draw(4) {
            0 => {
                self.clean(CleanRequest::Run(run));
                assert!(files(self.live()) == files(&full[0].path));
                return if report.linked.is_empty() { "copied" } else { "linked" };
            }
            1 => {
                self.clean(CleanRequest::RunKeepingUntilReady(run.clone()));
                self.work();
                let back = self.run();
                previous_data::stage(&back, &run, &self.dirs).unwrap();
                swap::swap(&back, &self.dirs).unwrap();
                self.clean(CleanRequest::Run(back));
                "returned"
            }
            _ => {
                self.work();
                let served = files(self.live());
                let failure = swap::swap_back(&run, &self.dirs).err();
                if let Some(error) = &failure {
                    assert_eq!(error.kind(), NodeErrorKind::Damaged, "{error}");
                    self.repair(&run, backup).await;
                    swap::swap_back(&run, &self.dirs).unwrap();
                }
                self.clean(CleanRequest::RunKeepingPrevious(run.clone()));
                assert!(files(&self.scene.node(&format!("b1.previous-{run}"))) == served);
                self.clean(CleanRequest::Kept(run));
                failure.map_or("undone", |_| "repaired")
            }
        };
        assert!(files(self.live()) == before, "{ending}");
        ending
    }

    fn is_alone(&self) -> bool {
        fs::read_dir(self.scene.node("")).unwrap().count() == 2
    }
}

/// `KBO_HISTORIES=1000` plays more.
#[tokio::test(flavor = "multi_thread")]
async fn random_histories_give_the_bytes_of_a_full_restore_and_an_undo_gives_the_old_ones() {
    let histories = std::env::var("KBO_HISTORIES").map_or(60, |count| count.parse().unwrap());
    let mut endings: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in 0..histories {
        // Shown if the test fails.
        print!("{seed} ");
        let (mut node, mut backups) = (Node::new(seed % 2 == 0), vec![]);
        node.ticks += seed * 10_000;
        for _ in 0..2 {
            backups.push(node.backup().await);
            node.work();
        }
        for _ in 0..3 {
            let backup = &backups[node.draw(2) as usize];
            *endings.entry(node.play(backup).await).or_default() += 1;
            assert!(node.is_alone());
        }
    }
    println!("{endings:?}");
    assert_eq!(endings.len(), 6, "{endings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_resets_keep_the_inode_send_no_segment_and_leave_nothing() {
    for is_repository in [true, false] {
        let mut node = Node::new(is_repository);
        let (backup, seeded, path) = (node.backup().await, files(node.live()), node.live().join(SEGMENT));
        let first = File::open(&path).unwrap();
        for _ in 0..100 {
            node.append(SEGMENT, 2);
            let (run, sent) = node.restore(&backup, CompareMode::TrustVerified).await;
            node.clean(CleanRequest::Run(run));
            assert!(sent < 2000 && files(node.live()) == seeded && node.is_alone(), "{sent}");
            assert_eq!(first.metadata().unwrap().nlink(), 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_skips_the_hash_only_of_the_very_file_that_was_verified() {
    let mut node = Node::within(Path::new(env!("CARGO_TARGET_TMPDIR")), false);
    let (backup, path) = (node.backup().await, node.live().join(SEGMENT));
    let seeded = fs::read(&path).unwrap();
    let mut finds = async |at: u64, scrutiny, is_copied: bool| {
        for step in [CompareMode::Hash, CompareMode::Hash] {
            let (run, _) = node.restore(&backup, step).await;
            node.clean(CleanRequest::Run(run));
        }
        if is_copied {
            let copy = path.with_extension("copy");
            assert!(
                std::process::Command::new("cp")
                    .arg("-a")
                    .args([&path, &copy])
                    .status()
                    .unwrap()
                    .success()
            );
            fs::rename(copy, &path).unwrap();
        }
        open(&path).write_all_at(b"rot", at).unwrap();
        let (run, _) = node.restore(&backup, scrutiny).await;
        node.clean(CleanRequest::Run(run));
        fs::read(&path).unwrap() == seeded
    };
    assert!(!finds(500, CompareMode::TrustVerified, false).await, "it was hashed");
    assert!(finds(500, CompareMode::Hash, false).await);
    assert!(finds(500, CompareMode::TrustVerified, true).await);
    assert!(finds(200 * BATCH - 9, CompareMode::TrustVerified, false).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_link_to_a_segment_keeps_its_tail_even_if_it_is_made_after_staging() {
    let mut node = Node::new(true);
    let (backup, seeded, other) = (node.backup().await, files(node.live()), node.scene.node("b2/link"));
    node.append(SEGMENT, 2);
    let run = node.run();
    let estimate = node.compare(&run, &backup, CompareMode::Estimate, Some(i64::MAX)).await;
    assert!(node.is_alone());
    let report = node.compare(&run, &backup, CompareMode::Hash, Some(i64::MAX)).await;
    assert_eq!((&estimate, report.linked[&0]), (&report, 230 * BATCH));
    node.stage(&run, &backup, &report).await.unwrap();
    fs::hard_link(node.live().join(SEGMENT), &other).unwrap();
    swap::swap(&run, &node.dirs).unwrap();
    assert!(files(node.live()) == seeded);
    assert_eq!(fs::metadata(other).unwrap().len(), 202 * BATCH);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_keeps_what_clients_wrote_to_a_shared_segment() {
    let mut node = Node::new(true);
    let (backup, path) = (node.backup().await, node.live().join(SEGMENT));
    node.append(SEGMENT, 2);
    let before = files(node.live());
    let (run, _) = node.restore(&backup, CompareMode::Hash).await;
    node.append(SEGMENT, 3);
    open(&path)
        .set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(1))
        .unwrap();
    swap::swap_back(&run, &node.dirs).unwrap();
    node.clean(CleanRequest::Run(run.clone()));
    assert!(files(node.live()) == before);
    let kept = kbo_node::data::partitions::displaced(&run, true, &node.dirs).unwrap();
    assert_eq!(
        Vec::from_iter(kept.into_iter().map(|one| one.lacking)),
        [Some(200..203)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_archive_gives_single_partitions_and_the_files_that_differ() {
    for is_repository in [true, false] {
        let mut node = Node::new(is_repository);
        // More than one frame.
        node.append(SEGMENT, 33_000);
        let (backup, seeded) = (node.backup().await, files(node.live()));
        let sent = node
            .fetch(&backup, Some(Selection::Folders(["t-1".to_owned()].into())))
            .await;
        assert!((30_000..35_000).contains(&sent.len()), "{}", sent.len());
        fs::remove_dir_all(node.live().join("t-1")).unwrap();
        let (_, sent) = node.restore(&backup, CompareMode::Hash).await;
        assert!(sent < 35_000 && files(node.live()) == seeded, "{sent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_data_that_kafka_has_cut_are_repaired_before_they_are_kept_or_when_they_return() {
    for is_repaired in [true, false] {
        let mut node = Node::new(true);
        let backup = node.backup().await;
        node.append(SEGMENT, 2);
        let before = files(node.live());
        let (run, _) = node.restore(&backup, CompareMode::Hash).await;
        open(&node.live().join(SEGMENT)).set_len(0).unwrap();
        let error = clean::remove(&node.dirs, &CleanRequest::RunKeepingUntilReady(run.clone())).unwrap_err();
        assert_eq!(error.kind(), NodeErrorKind::Damaged);
        if is_repaired {
            node.repair(&run, &backup).await;
        }
        node.clean(CleanRequest::Orphans { keep: vec![] });
        let kept = previous_data::list(&node.dirs).unwrap().remove(0);
        assert_eq!(
            (kept.damage.is_none(), files(kept.path.as_ref()) == before),
            (is_repaired, is_repaired)
        );
        let back = node.run();
        previous_data::stage(&back, &run, &node.dirs).unwrap();
        if !is_repaired {
            assert_eq!(
                swap::swap(&back, &node.dirs).unwrap_err().kind(),
                NodeErrorKind::Damaged
            );
            node.repair(&back, &backup).await;
        }
        swap::swap(&back, &node.dirs).unwrap();
        node.clean(CleanRequest::Run(back));
        assert!(files(node.live()) == before && node.is_alone());
    }
}

#[test]
fn only_what_every_replica_has_in_the_same_epoch_is_stable() {
    let stable = |logs: &[(i32, i64)], damage: &[&str]| {
        let assigned = Assigned {
            replicas: vec![0, 1],
            ..Default::default()
        };
        let topic = TopicMetadata {
            partitions: [(0, assigned)].into(),
            ..Default::default()
        };
        let metadata = Metadata {
            topics: [("t".to_owned(), topic)].into(),
            ..Default::default()
        };
        let nodes = (0..).zip(logs).map(|(node, &(epoch, end))| {
            let replicas = vec![Replica {
                topic: "t".to_owned(),
                epoch,
                end,
                ..Default::default()
            }];
            (
                String::new(),
                Holdings {
                    node: Some(node),
                    metadata: Some(metadata.clone()),
                    replicas,
                },
            )
        });
        let mut manifest = kbo_testing::manifest(&id(0), BackupKind::Data, "dev");
        manifest.damage = Some(damage.iter().map(ToString::to_string).collect());
        kbo_core::ports::data::reuse::StableOffsets::of(&manifest, &Vec::from_iter(nodes)).of_file(SEGMENT)
    };
    assert_eq!(stable(&[(3, 90), (3, 70)], &[]), Some(70));
    assert_eq!(stable(&[(3, 90), (2, 70)], &[]), None);
    assert_eq!(stable(&[(3, 90)], &[]), None);
    assert_eq!(stable(&[(3, 90), (3, 90)], &["a wrong checksum"]), None);
}
