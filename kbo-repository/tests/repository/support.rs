//! Nodes with what Kafka leaves there, and backups of them in a repository.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use bytes::Bytes;
use kbo_core::ids::{BackupId, ClusterName, RunId};
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::{ArchiveRecord, BackupKind, DirRecord, Manifest};
use kbo_core::ports::node::{CleanRequest, StageRequest};
use kbo_core::ports::store::{ArchiveWriter, BackupStore, BackupWriter, StoreError};
use kbo_core::ports::stream::{Query, Response};
use kbo_core::ports::whole::{Depth, VerifyProgress};
use kbo_core::secret::Secret;
use kbo_node::data::snapshot;
use kbo_node::data::writer::chunks;
use kbo_node::data::writer::chunks::Receiver;
use kbo_repository::{Backend, Directory, Entry, Kind, Repository, Store};
pub(crate) use kbo_testing::needs::left_out as skipped;
use tempfile::TempDir;
use tokio::runtime::Handle;

pub(crate) const PASSWORD: &str = "of the tests";

pub(crate) fn dev() -> ClusterName {
    "dev".parse().unwrap()
}

pub(crate) fn id(second: i64) -> BackupId {
    BackupId::at(jiff::Timestamp::from_second(1_700_000_000 + second).unwrap())
}

/// A new repository, and two brokers that hold the same records.
pub(crate) struct Scene {
    pub(crate) temp: Folder,
}

/// A folder that is removed in the end, or somebody else's.
pub(crate) struct Folder {
    path: PathBuf,
    _temp: Option<TempDir>,
}

impl Folder {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        Self {
            path: temp.path().to_owned(),
            _temp: Some(temp),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Scene {
    /// With nine megabytes of records.
    pub(crate) fn new() -> Self {
        Self::of(3000)
    }

    /// With so many records of three kilobytes.
    pub(crate) fn of(records: usize) -> Self {
        let scene = Self { temp: Folder::new() };
        let directory = Directory::new(scene.path());
        directory.create().unwrap();
        Repository::init(Arc::new(directory), &Secret::new(PASSWORD)).unwrap();
        scene.write_nodes(records);
        scene
    }

    /// For tests that open the repository hundreds of times. Replaces it by an empty one whose key file has `N` = 16, so that scrypt
    /// takes no time.
    pub(crate) fn with_quick_key(self) -> Self {
        self.takes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/quick-key"));
        self
    }

    /// The scene of another process.
    pub(crate) fn at(path: impl Into<PathBuf>) -> Self {
        let (path, _temp) = (path.into(), None);
        Self {
            temp: Folder { path, _temp },
        }
    }

    /// Replaces the repository by a copy of another one.
    pub(crate) fn takes(&self, repository: &Path) {
        fs::remove_dir_all(self.path()).unwrap();
        Directory::new(self.path()).create().unwrap();
        let copied = Command::new("cp")
            .arg("-r")
            .arg(repository.join("."))
            .arg(self.path())
            .status();
        assert!(copied.unwrap().success());
    }

    /// A copy of it, as it is now.
    pub(crate) fn twin(&self) -> Self {
        let twin = Self { temp: Folder::new() };
        let copied = Command::new("cp")
            .arg("-a")
            .arg(self.temp.path().join("."))
            .arg(twin.temp.path())
            .status();
        assert!(copied.unwrap().success());
        twin
    }

    /// Where the repository is.
    pub(crate) fn path(&self) -> PathBuf {
        self.temp.path().join("repository")
    }

    /// A node's directory.
    pub(crate) fn node(&self, name: &str) -> PathBuf {
        self.temp.path().join("nodes").join(name)
    }

    pub(crate) fn store(&self) -> Store {
        self.store_of(dev(), Arc::new(Directory::new(self.path())))
    }

    pub(crate) fn store_of(&self, cluster: ClusterName, backend: Arc<dyn Backend>) -> Store {
        Store::over(backend, Secret::new(PASSWORD), cluster)
    }

    /// The same records on both brokers, each of which has cut them into segments in its own way.
    fn write_nodes(&self, records: usize) {
        let log: Vec<Vec<u8>> = (0..).map(batch).take(records).collect();
        for (name, at) in [("b1", records * 7 / 15), ("b2", records * 7 / 10)] {
            let partition = self.node(name).join("orders-0");
            fs::create_dir_all(&partition).unwrap();
            fs::write(partition.join(format!("{:020}.log", 0)), log[..at].concat()).unwrap();
            fs::write(partition.join(format!("{at:020}.log")), log[at..].concat()).unwrap();
            fs::write(partition.join(format!("{at:020}.index")), [7; 100]).unwrap();
            fs::create_dir_all(self.node(name).join("orders-0.dlq-0")).unwrap();
            fs::write(self.node(name).join("meta.properties"), format!("node.id={name}\n")).unwrap();
            fs::write(self.node(name).join("empty"), "").unwrap();
            std::os::unix::fs::symlink("meta.properties", self.node(name).join("link")).unwrap();
        }
        fs::create_dir(self.config()).unwrap();
        fs::write(self.config().join("server.properties"), "num.io.threads=8\n").unwrap();
    }

    /// The configuration of `b1`.
    fn config(&self) -> PathBuf {
        self.temp.path().join("config")
    }

    /// Puts a new file into every directory. A backup before it and one after it share records, but no directory.
    pub(crate) fn grow(&self, name: &str) {
        for node in ["b1", "b2"].map(|node| self.node(node)) {
            for folder in [node.clone(), node.join("orders-0"), node.join("orders-0.dlq-0")] {
                fs::write(folder.join(name), name).unwrap();
            }
        }
    }
}

/// restic, or another version of it.
pub(crate) fn restic() -> Command {
    Command::new(restic_program())
}

fn restic_program() -> OsString {
    std::env::var_os("KBO_RESTIC").unwrap_or_else(|| "restic".into())
}

pub(crate) fn has_restic() -> bool {
    has(&restic_program().to_string_lossy(), &["version"])
}

/// What a repository does with its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    List,
    Read,
    Write,
    Remove,
}

/// A directory whose accesses fail if `before` does: a disk that is full, or another process in between.
struct Watched<F> {
    directory: Directory,
    is_near: bool,
    before: F,
}

/// The repository of a scene, with something that happens before each access.
pub(crate) fn watched(
    scene: &Scene,
    before: impl Fn(Access, Kind) -> io::Result<()> + Send + Sync + 'static,
) -> Arc<dyn Backend> {
    let directory = Directory::new(scene.path());
    Arc::new(Watched {
        directory,
        is_near: true,
        before,
    })
}

/// The same, taken for a bucket.
pub(crate) fn far(
    scene: &Scene,
    before: impl Fn(Access, Kind) -> io::Result<()> + Send + Sync + 'static,
) -> Arc<dyn Backend> {
    let directory = Directory::new(scene.path());
    Arc::new(Watched {
        directory,
        is_near: false,
        before,
    })
}

impl<F: Fn(Access, Kind) -> io::Result<()> + Send + Sync> Backend for Watched<F> {
    fn root(&self) -> &Path {
        self.directory.root()
    }
    fn path(&self, kind: Kind, name: &str) -> PathBuf {
        self.directory.path(kind, name)
    }
    fn is_near(&self) -> bool {
        self.is_near
    }
    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        (self.before)(Access::List, kind)?;
        self.directory.list(kind)
    }
    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        (self.before)(Access::Read, kind)?;
        self.directory.read(kind, name)
    }
    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        (self.before)(Access::Read, kind)?;
        self.directory.read_at(kind, name, at, length)
    }
    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        (self.before)(Access::Write, kind)?;
        self.directory.write(kind, name, bytes)
    }
    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        (self.before)(Access::Remove, kind)?;
        self.directory.remove(kind, name)
    }
}

/// A record batch of one offset, whose content is random enough not to compress.
fn batch(offset: i64) -> Vec<u8> {
    batch_of(offset, &noise(offset, 3000))
}

/// Bytes that depend on a number, and do not compress.
pub(crate) fn noise(offset: i64, length: usize) -> Vec<u8> {
    let mut state = (offset as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut content = vec![];
    while content.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        content.extend(state.to_le_bytes());
    }
    content
}

/// A record batch of one offset.
pub(crate) fn batch_of(offset: i64, content: &[u8]) -> Vec<u8> {
    let mut bytes = offset.to_be_bytes().to_vec();
    bytes.extend(i32::try_from(content.len() + 49).unwrap().to_be_bytes());
    bytes.extend([0, 0, 0, 3, 2]);
    // In place of the checksum: the cuts go by it, and nobody else reads it here.
    bytes.extend(&content[..4]);
    bytes.extend([0; 36]);
    bytes.extend(1_i32.to_be_bytes());
    bytes.extend(content);
    bytes
}

/// A node's end of the way into the repository: what is written there, and how much that is.
struct Way {
    archive: Box<dyn ArchiveWriter>,
    runtime: Handle,
    bytes: Arc<AtomicU64>,
}

impl io::Write for Way {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let written = self.runtime.block_on(self.archive.write(Bytes::copy_from_slice(bytes)));
        written.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Receiver for Way {
    fn ask(&mut self, query: Query) -> io::Result<Response> {
        match &query {
            Query::Offer(chunks) => _ = self.bytes.fetch_add(32 * chunks.len() as u64, Ordering::Relaxed),
            Query::Hints(_) => {}
            // Without notes, the node reads every file.
            _ => return Ok(Response::Nothing),
        }
        self.runtime.block_on(self.archive.ask(query)).map_err(io::Error::other)
    }
}

/// Sends a node's archive as nodes do.
async fn send(
    writer: &dyn BackupWriter,
    run: &RunId,
    node: &str,
    (dataset, dirs): (Dataset, &[PathBuf]),
    bytes: &Arc<AtomicU64>,
) -> Result<ArchiveRecord, StoreError> {
    let spec = |path: &PathBuf| DirSpec {
        dataset,
        label: path.display().to_string(),
        path: path.clone(),
        name: None,
        of_companion: false,
    };
    let specs: Vec<DirSpec> = dirs.iter().map(spec).collect();
    let node = node.parse().unwrap();
    let name = ArchiveRecord::file_name(&node, dataset);
    let mut way = Way {
        archive: writer.create(&name).await?,
        runtime: Handle::current(),
        bytes: Arc::clone(bytes),
    };
    let (run, failed) = (run.clone(), name.clone());
    let sending = tokio::task::spawn_blocking(move || {
        snapshot_to_seal(&run, &specs);
        let key = way.archive.cut().unwrap();
        let sent = chunks::write(&run, &specs, key, 1, &mut way, &|_| {}, &|| false);
        kbo_node::data::clean::remove(&specs, &CleanRequest::Run(run)).unwrap();
        sent.map(|report| (report, way.archive))
    });
    let sent = sending.await.unwrap().map_err(|error| StoreError::Format {
        path: failed,
        why: kbo_core::run::report::chain(&error),
    });
    let (report, archive) = sent?;
    let stored = archive.finish().await?;
    assert_eq!((stored.size, stored.sha256), (report.size, report.sha256));
    Ok(report.record(node, dataset))
}

/// The snapshot of a named backup.
pub(crate) fn snapshot_to_seal(run: &RunId, dirs: &[DirSpec]) {
    use kbo_core::ports::data::reuse::{CompareMode, ReuseRequest};
    snapshot::take(run, dirs).unwrap();
    kbo_node::data::reuse::compare(&ReuseRequest::new(run.clone(), vec![], CompareMode::Seal), dirs).unwrap();
}

/// Backs both brokers up: `b1` has one log dir, and `b2` is taken for one with two.
pub(crate) async fn backup(
    store: &Store,
    scene: &Scene,
    cluster: &ClusterName,
    second: i64,
) -> Result<Manifest, StoreError> {
    backup_of(BackupKind::Data, store, scene, cluster, second).await
}

/// Backs up the data of both brokers, or the configuration of `b1`.
pub(crate) async fn backup_of(
    kind: BackupKind,
    store: &Store,
    scene: &Scene,
    cluster: &ClusterName,
    second: i64,
) -> Result<Manifest, StoreError> {
    counted(kind, store, scene, cluster, second)
        .await
        .map(|(manifest, _)| manifest)
}

/// The same. Also returns the bytes that the nodes have sent.
pub(crate) async fn counted(
    kind: BackupKind,
    store: &Store,
    scene: &Scene,
    cluster: &ClusterName,
    second: i64,
) -> Result<(Manifest, u64), StoreError> {
    let id = id(second);
    let run: RunId = id.as_str().parse().unwrap();
    let writer = store.begin(&id, kind).await?;
    let bytes = Arc::default();
    let written = write(&*writer, scene, cluster, &run, &bytes, kind).await;
    if written.is_err() {
        writer.abandon().await?;
    }
    Ok((written?, bytes.load(Ordering::Relaxed)))
}

async fn write(
    writer: &dyn BackupWriter,
    scene: &Scene,
    cluster: &ClusterName,
    run: &RunId,
    bytes: &Arc<AtomicU64>,
    kind: BackupKind,
) -> Result<Manifest, StoreError> {
    let id: BackupId = run.as_str().parse().unwrap();
    let mut archives = vec![];
    let (dataset, nodes) = match kind {
        BackupKind::Config => (Dataset::Config, vec![("b1", vec![scene.config()])]),
        _ => {
            let of_second = vec![scene.node("b2"), scene.node("b1")];
            (Dataset::Data, vec![("b1", vec![scene.node("b1")]), ("b2", of_second)])
        }
    };
    for (name, dirs) in nodes {
        archives.push(send(writer, run, name, (dataset, &dirs), bytes).await?);
    }
    let manifest = Manifest {
        lineage: None,
        kbo_version: "0.0.0-test".to_owned(),
        archives,
        ..kbo_testing::manifest(&id, kind, cluster.as_str())
    };
    writer.commit(&manifest).await.map(|()| manifest)
}

/// Reads every archive of a backup again, each byte compared with the manifest.
pub(crate) async fn is_whole(store: &Store, id: &BackupId) -> bool {
    let progress: VerifyProgress = Arc::new(|_, _, _| {});
    let report = store.verify(id, Depth::Bytes, &progress).await;
    // Shown if the test fails.
    println!("{id}: {report:?}");
    report.is_ok_and(|report| report.is_ok() && report.archives.len() == 2)
}

/// Stages every archive of a backup as the nodes of a restore do. They compare each byte with the manifest.
pub(crate) async fn is_restored(store: &Store, id: &BackupId) -> bool {
    for archive in store.manifest(id).await.unwrap().archives {
        let node = tempfile::tempdir().unwrap();
        if let Err(error) = stage(store, id, archive, |number| node.path().join(number.to_string())).await {
            // Shown if the test fails.
            println!("{id}: {error}");
            return false;
        }
    }
    true
}

/// Stages an archive beside new directories, whose paths go by their numbers. The run has the id of the backup.
pub(crate) async fn stage(
    store: &Store,
    id: &BackupId,
    archive: ArchiveRecord,
    path: impl Fn(usize) -> PathBuf,
) -> Result<Vec<DirSpec>, kbo_disk::Error> {
    let (mut source, mut sent) = (store.open_for_node(id, &archive.name).await.unwrap(), vec![]);
    while let Ok(Some(piece)) = source.next().await {
        sent.extend(piece);
    }
    let spec = |(number, dir): (usize, &DirRecord)| DirSpec {
        dataset: archive.dataset,
        label: dir.path.clone(),
        path: path(number),
        name: None,
        of_companion: false,
    };
    let dirs: Vec<DirSpec> = archive.dirs.iter().enumerate().map(spec).collect();
    dirs.iter().for_each(|dir| fs::create_dir_all(&dir.path).unwrap());
    let request = StageRequest {
        run: id.as_str().parse().unwrap(),
        dataset: archive.dataset,
        sha256: archive.sha256,
        hashed: archive.hashed,
        dirs: archive.dirs,
        raw_size: archive.raw_size,
        partitions: vec![],
        changes: Default::default(),
    };
    kbo_node::data::stage::unpack(&request, &dirs, &mut &sent[..], &|_| {}, &|| false)?;
    Ok(dirs)
}

pub(crate) async fn ids(store: &Store) -> Vec<BackupId> {
    store
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|backup| backup.id)
        .collect()
}

/// All files below a directory with their content, mode and time; links with their target.
pub(crate) fn content(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, u32, i64)> {
    let mut found = BTreeMap::new();
    let mut ahead = vec![dir.to_owned()];
    while let Some(path) = ahead.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let bytes = match meta.file_type() {
            kind if kind.is_dir() => {
                ahead.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                vec![]
            }
            kind if kind.is_symlink() => fs::read_link(&path).unwrap().into_os_string().into_encoded_bytes(),
            _ => fs::read(&path).unwrap(),
        };
        let name = path.strip_prefix(dir).unwrap().to_owned();
        found.insert(name, (bytes, meta.mode(), meta.mtime()));
    }
    found
}

/// Files of the repository below a folder of it.
pub(crate) fn files(scene: &Scene, folder: &str) -> Vec<PathBuf> {
    let (mut files, mut ahead) = (vec![], vec![scene.path().join(folder)]);
    while let Some(path) = ahead.pop() {
        match path.is_dir() {
            true => ahead.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path())),
            false => files.push(path),
        }
    }
    files.sort();
    files
}

/// Whether a program that a test needs is there. On CI nothing is left out.
pub(crate) fn has(program: &str, arguments: &[&str]) -> bool {
    let found = Command::new(program).args(arguments).output();
    let is_there = found.is_ok_and(|output| output.status.success());
    if !is_there {
        skipped(&format!("`{program} {}` does not work here", arguments.join(" ")));
    }
    is_there
}
