//! A broker's log dir, and backups of it by the short way and by the full one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::data::reuse::{CatalogFile, CompareMode, Delivery, ReuseRequest, Selection};
use kbo_core::ports::node::{ArchiveReport, CleanRequest};
use kbo_core::ports::store::{ArchiveWriter, BackupStore};
use kbo_core::ports::stream::{Query, Response};
use kbo_node::data::writer::chunks;
use kbo_node::data::writer::chunks::Receiver;
use kbo_node::data::{reuse, snapshot, swap};
use kbo_repository::Store;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::reusing::{bytes_of, unpack};
use crate::support::{Scene, id, noise, stage};

/// What a batch of one record holds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Batch {
    /// So many bytes.
    Plain(usize),
    /// An offset of a group, or its deletion; in a transaction if there is a producer.
    Offset {
        group: u8,
        is_deleted: bool,
        producer: Option<i64>,
    },
    Marker {
        producer: i64,
        commits: bool,
    },
}

impl Batch {
    /// Batches of different seeds have the same length and other content.
    pub(super) fn bytes(self, offset: i64, epoch: i32, seed: i64) -> Vec<u8> {
        let short = |bytes: &[u8]| [&[u8::try_from(2 * bytes.len()).unwrap()], bytes].concat();
        let record = |key: &[u8], value: Option<&[u8]>| {
            short(&[vec![0; 3], short(key), value.map_or(vec![1], short), vec![0]].concat())
        };
        let (attributes, producer, content) = match self {
            Self::Plain(length) => (0, -1, noise(seed * 100_003 + offset, length)),
            Self::Offset {
                group,
                is_deleted,
                producer,
            } => {
                let key = [0, 1, 0, 1, b'a' + group, 0, 1, b't', 0, 0, 0, 0];
                let value = [&[0, 2][..], &(seed + offset).to_be_bytes(), &[0; 10]].concat();
                let content = record(&key, (!is_deleted).then_some(&value));
                (producer.map_or(0, |_| 0x10), producer.unwrap_or(-1), content)
            }
            Self::Marker { producer, commits } => (0x30, producer, record(&[0, 0, 0, commits.into()], Some(&[0; 6]))),
        };
        let time = (1_700_000_000_000 + seed + offset).to_be_bytes();
        // A marker raises the producer's epoch.
        let rest = [0, attributes >> 5, 0, 0, 0, 0, 0, 0, 0, 1];
        let covered = [
            &[0, attributes, 0, 0, 0, 0][..],
            &time,
            &time,
            &producer.to_be_bytes(),
            &rest,
            &content,
        ]
        .concat();
        let length = u32::try_from(covered.len() + 9).unwrap().to_be_bytes();
        let crc = crc32c::crc32c(&covered).to_be_bytes();
        [
            &offset.to_be_bytes()[..],
            &length,
            &epoch.to_be_bytes(),
            &[2],
            &crc,
            &covered,
        ]
        .concat()
    }
}

pub(super) fn open(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

pub(super) fn append(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap()
        .write_all(bytes)
        .unwrap();
}

pub(super) fn keeping_mtime(path: &Path, change: impl FnOnce()) {
    let mtime = path.metadata().unwrap().modified().unwrap();
    change();
    open(path).set_modified(mtime).unwrap();
}

/// Replaces a file as compaction does.
pub(super) fn replace(path: &Path, bytes: &[u8]) {
    keeping_mtime(path, || {
        fs::write(path.with_extension("cleaned"), bytes).unwrap();
        fs::rename(path.with_extension("cleaned"), path).unwrap();
    });
}

/// Puts the same files into a new directory, as a restore does.
pub(super) fn relink(folder: &Path) {
    let old = folder.with_extension("old");
    fs::rename(folder, &old).unwrap();
    fs::create_dir(folder).unwrap();
    for file in fs::read_dir(&old).unwrap().map(Result::unwrap) {
        fs::hard_link(file.path(), folder.join(file.file_name())).unwrap();
    }
    fs::remove_dir_all(old).unwrap();
}

pub(super) struct Broker {
    pub(super) scene: Scene,
    pub(super) store: Store,
    pub(super) runtime: Runtime,
    node: &'static str,
    /// The time of the last backup, and the seconds until the next.
    pub(super) now: i64,
    pub(super) pause: i64,
    pub(super) log_dirs: usize,
    pub(super) is_instant: bool,
    /// Changes what the snapshot has recorded of an entry, as another filesystem would.
    pub(super) filesystem: Box<dyn Fn(&mut Value)>,
    /// Changes the notes on their way into the repository.
    pub(super) version: fn(&mut Vec<(String, String)>),
    /// The notes of the last backup.
    pub(super) notes: Vec<(String, String)>,
    _temp: tempfile::TempDir,
}

impl Broker {
    pub(super) fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        fs::create_dir(temp.path().join("repository")).unwrap();
        let scene = Scene::at(temp.path()).with_quick_key();
        Self {
            _temp: temp,
            store: scene.store(),
            scene,
            runtime: Runtime::new().unwrap(),
            node: "b1",
            now: 0,
            pause: 1,
            log_dirs: 1,
            is_instant: true,
            filesystem: Box::new(|_| {}),
            version: |_| {},
            notes: vec![],
        }
    }

    /// The broker of a release's golden repository, with the files and the time of its last backup.
    pub(super) fn of_release(release: &str) -> Self {
        let mut broker = Self::new();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(release);
        broker.scene.takes(&golden);
        (broker.store, broker.node) = (broker.scene.store(), "kafka");
        let last = broker.runtime.block_on(broker.store.list()).unwrap().pop().unwrap();
        broker.now = last.id.time().as_second() - id(0).time().as_second();
        let mut archives = last.manifest.unwrap().archives.into_iter();
        let archive = archives.find(|archive| archive.name == broker.archive()).unwrap();
        let staging = stage(&broker.store, &last.id, archive, |number| broker.log_dir(number));
        let dirs = broker.runtime.block_on(staging).unwrap();
        let run: RunId = last.id.as_str().parse().unwrap();
        kbo_node::data::swap::swap(&run, &dirs).unwrap();
        kbo_node::data::clean::remove(&dirs, &CleanRequest::Run(run)).unwrap();
        broker
    }

    fn archive(&self) -> String {
        format!("{}.data.tar.zst", self.node)
    }

    /// The note on a file that the next backup would get.
    pub(super) fn note(&self, path: &str) -> Value {
        self.runtime.block_on(async {
            let writer = self.store.begin(&id(self.now + 1), BackupKind::Data).await.unwrap();
            let mut archive = writer.create(&self.archive()).await.unwrap();
            let answer = archive.ask(Query::Previous(vec![path.to_owned()])).await;
            drop(archive);
            writer.abandon().await.unwrap();
            let Response::Previous(files) = answer.unwrap() else {
                panic!("the repository keeps no notes");
            };
            serde_json::from_str(&files[0].as_ref().unwrap().note).unwrap()
        })
    }

    pub(super) fn log_dir(&self, number: usize) -> PathBuf {
        self.scene.node(&format!("disk-{number}")).join("data")
    }

    /// Backs up by the short way.
    pub(super) fn backup(&mut self) -> ArchiveReport {
        self.with_snapshot(|broker, run, dirs| broker.send(run, dirs, false))
    }

    /// The same, and compares the archive with that of the full way. Its hash covers every file, their list and the index of topics.
    pub(super) fn compared(&mut self) -> ArchiveReport {
        self.with_snapshot(|broker, run, dirs| {
            // In this order the full one cuts where the short one has.
            let (short, mut full) = (broker.send(run, dirs, false), broker.send(run, dirs, true));
            assert_eq!(full.read_size, full.raw_size);
            full.read_size = short.read_size;
            assert_eq!(short, full);
            short
        })
    }

    fn dirs(&self) -> Vec<DirSpec> {
        let spec = |number| DirSpec {
            dataset: Dataset::Data,
            label: format!("/data-{number}"),
            path: self.log_dir(number),
            name: None,
            of_companion: false,
        };
        (0..self.log_dirs).map(spec).collect()
    }

    /// Restores the backup of that time, with all that can be linked unless `scrutiny` is `None`. Returns the bytes linked.
    pub(super) fn restore(&self, time: i64, scrutiny: Option<CompareMode>, is_undone: bool) -> u64 {
        let (run, dirs): (RunId, _) = (id(self.now).as_str().parse().unwrap(), self.dirs());
        let manifest = self.runtime.block_on(self.store.manifest(&id(time))).unwrap();
        let backup = (manifest.id, manifest.archives[0].clone());
        let fetch = |selection| {
            let source = self
                .runtime
                .block_on(self.store.open_selection(&backup.0, &backup.1.name, selection));
            self.runtime.block_on(bytes_of(source.unwrap().unwrap()))
        };
        let report = scrutiny.map_or_else(Default::default, |scrutiny| {
            let mut request = ReuseRequest::new(run.clone(), backup.1.dirs.clone(), scrutiny);
            for line in String::from_utf8(fetch(Selection::Catalog)).unwrap().lines() {
                let mut file: CatalogFile = serde_json::from_str(line).unwrap();
                file.stable_offset = Some(i64::MAX);
                request.files.push(file);
            }
            reuse::compare(&request, &dirs).unwrap()
        });
        let delivery = Delivery::Rest(report.held.values().sum());
        unpack(&run, &backup, delivery, &dirs, &fetch(Selection::Rest(report.held))).unwrap();
        swap::swap(&run, &dirs).unwrap();
        if is_undone {
            swap::swap_back(&run, &dirs).unwrap();
        }
        kbo_node::data::clean::remove(&dirs, &CleanRequest::Run(run)).unwrap();
        report.linked.values().sum()
    }

    fn with_snapshot(&mut self, send: impl FnOnce(&mut Self, &RunId, &[DirSpec]) -> ArchiveReport) -> ArchiveReport {
        self.now += self.pause;
        let run: RunId = id(self.now).as_str().parse().unwrap();
        let dirs = self.dirs();
        if self.is_instant {
            let mut fence = snapshot::Fence::link(&run, &dirs).unwrap();
            fence.take().unwrap();
            fence.keep().unwrap();
        } else {
            snapshot::take(&run, &dirs).unwrap();
        }
        let work = crate::support::files(&self.scene, "../nodes/disk-0/.kbo");
        let index = work.iter().find(|file| file.ends_with("index.jsonl")).unwrap();
        let changed = |line| {
            let mut entry = serde_json::from_str(line).unwrap();
            (self.filesystem)(&mut entry);
            entry.to_string()
        };
        let text = fs::read_to_string(index).unwrap();
        fs::write(index, Vec::from_iter(text.lines().map(changed)).join("\n")).unwrap();
        let report = send(self, &run, &dirs);
        kbo_node::data::clean::remove(&dirs, &CleanRequest::Run(run)).unwrap();
        report
    }

    /// A full backup is abandoned, so that each short one builds on a short one.
    fn send(&mut self, run: &RunId, dirs: &[DirSpec], is_full: bool) -> ArchiveReport {
        let (id, runtime) = (id(self.now + i64::from(is_full)), &self.runtime);
        let writer = runtime.block_on(self.store.begin(&id, BackupKind::Data)).unwrap();
        let mut way = Way {
            archive: runtime.block_on(writer.create(&self.archive())).unwrap(),
            runtime,
            version: self.version,
            notes: vec![],
        };
        if is_full {
            way.ask(Query::WithholdNotes).unwrap();
        }
        let key = way.archive.cut().unwrap();
        let report = chunks::write(run, dirs, key, 2, &mut way, &|_| {}, &|| false).unwrap();
        assert_eq!(runtime.block_on(way.archive.finish()).unwrap().sha256, report.sha256);
        self.notes = way.notes;
        let mut manifest = kbo_testing::manifest(&id, BackupKind::Data, "dev");
        manifest.archives = vec![report.clone().record(self.node.parse().unwrap(), Dataset::Data)];
        runtime
            .block_on(if is_full {
                writer.abandon()
            } else {
                writer.commit(&manifest)
            })
            .unwrap();
        report
    }

    /// Whether a node can stage the last backup, which compares every byte with its hash.
    pub(super) fn is_restored(&self) -> bool {
        self.runtime
            .block_on(crate::support::is_restored(&self.store, &id(self.now)))
    }
}

struct Way<'a> {
    archive: Box<dyn ArchiveWriter>,
    runtime: &'a Runtime,
    version: fn(&mut Vec<(String, String)>),
    notes: Vec<(String, String)>,
}

impl Write for Way<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.runtime.block_on(self.archive.write(Bytes::copy_from_slice(bytes)));
        written.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Receiver for Way<'_> {
    fn ask(&mut self, mut query: Query) -> io::Result<Response> {
        if let Query::Keep(notes) = &mut query {
            (self.version)(notes);
            self.notes.extend_from_slice(notes);
            if notes.is_empty() {
                return Ok(Response::Nothing);
            }
        }
        self.runtime.block_on(self.archive.ask(query)).map_err(io::Error::other)
    }
}
