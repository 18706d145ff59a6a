//! kbo's repository, and those it is compared with.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use kbo_archive::{DirSpec, clean, snapshot, stage, writer};
use kbo_core::ids::{BackupId, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{ArchiveRecord, BackupKind, Consistency, FORMAT, Manifest};
use kbo_core::ports::node::{CleanRequest, StageRequest};
use kbo_core::ports::store::{ArchiveWriter, BackupStore, BackupWriter};
use kbo_core::ports::stream::ByteSource;
use kbo_core::secret::Secret;
use kbo_repository::{Directory, Repository, Store};
use tokio::runtime::Runtime;

use crate::brokers::Brokers;

const PASSWORD: &str = "of the benchmark";

pub(crate) enum Tool {
    Kbo(Kbo, PathBuf),
    Restic(String, PathBuf),
    Borg(PathBuf),
    Tar(PathBuf),
}

/// All that there are on this machine, tar last.
pub(crate) fn tools(work: &Path) -> Vec<Tool> {
    let at = |name: &str| work.join(name);
    let mut tools = vec![Tool::Kbo(Kbo::new(&at("kbo")), at("kbo"))];
    let programs = std::env::var("KBO_RESTIC").unwrap_or_else(|_| "restic".to_owned());
    for (number, program) in programs.split(':').enumerate() {
        let restic = Tool::Restic(program.to_owned(), at(&format!("restic-{number}")));
        restic.restic(&["init"]);
        tools.push(restic);
    }
    if Command::new("borg").arg("--version").output().is_ok() {
        let borg = Tool::Borg(at("borg"));
        borg.borg(work, &["init", "--encryption=repokey", at("borg").to_str().unwrap()]);
        tools.push(borg);
    }
    tools.push(Tool::Tar(at("tar")));
    tools
}

/// Bytes of all files below a folder.
pub(crate) fn size(folder: &Path) -> u64 {
    let size = |path: PathBuf| match path.is_dir() {
        true => size(&path),
        false => fs::metadata(path).unwrap().len(),
    };
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| size(entry.unwrap().path()))
        .sum()
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn shell(script: &str) {
    run(Command::new("bash").args(["-o", "pipefail", "-ec", script]));
}

impl Tool {
    pub(crate) fn name(&self) -> String {
        let version = |program: &str| {
            let output = Command::new(program).arg("--version").output().unwrap().stdout;
            let text = String::from_utf8_lossy(&output).into_owned();
            text.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
        };
        match self {
            Self::Kbo(..) => "kbo".to_owned(),
            Self::Restic(program, _) => {
                let output = Command::new(program).arg("version").output().unwrap().stdout;
                String::from_utf8_lossy(&output)
                    .split_whitespace()
                    .take(2)
                    .collect::<Vec<_>>()
                    .join(" ")
            }
            Self::Borg(_) => version("borg"),
            Self::Tar(_) => "`tar \\| zstd -1`".to_owned(),
        }
    }

    fn folder(&self) -> &Path {
        match self {
            Self::Kbo(_, folder) | Self::Restic(_, folder) | Self::Borg(folder) | Self::Tar(folder) => folder,
        }
    }

    pub(crate) fn stored(&self) -> u64 {
        size(self.folder())
    }

    pub(crate) fn remove(&self) {
        fs::remove_dir_all(self.folder()).unwrap();
    }

    fn restic(&self, arguments: &[&str]) {
        if let Self::Restic(program, folder) = self {
            let mut restic = Command::new(program);
            restic.args(["--no-cache", "-q", "-r"]).arg(folder).args(arguments);
            run(restic.env("RESTIC_PASSWORD", PASSWORD));
        }
    }

    fn borg(&self, folder: &Path, arguments: &[&str]) {
        let mut borg = Command::new("borg");
        borg.args(arguments).current_dir(folder);
        // Its keys and its cache stay out of the home directory.
        borg.env("BORG_PASSPHRASE", PASSWORD)
            .env("BORG_BASE_DIR", self.folder().with_extension("home"));
        run(&mut borg);
    }

    pub(crate) fn backup(&self, brokers: &Brokers, number: usize) {
        let nodes = brokers.root();
        match self {
            Self::Kbo(kbo, _) => kbo.backup(brokers, number),
            Self::Restic(..) => self.restic(&["backup", nodes.to_str().unwrap()]),
            Self::Borg(folder) => {
                let archive = format!("{}::{number}", folder.display());
                self.borg(nodes, &["create", "--compression", "zstd,1", &archive, "."]);
            }
            Self::Tar(folder) => {
                fs::create_dir_all(folder).unwrap();
                for node in ["b1", "b2", "b3"] {
                    let archive = folder.join(format!("{number}-{node}.tar.zst"));
                    let (nodes, archive) = (nodes.display(), archive.display());
                    shell(&format!(
                        "tar -C {nodes} -cf - {node} | zstd -q -1 -T0 > {archive}; sync {archive}"
                    ));
                }
            }
        }
    }

    /// Restores the second backup.
    pub(crate) fn restore(&self, brokers: &Brokers, target: &Path) {
        fs::create_dir_all(target).unwrap();
        let to = target.display();
        match self {
            Self::Kbo(kbo, _) => kbo.restore(2, target),
            Self::Restic(..) => {
                let whole = target.join("whole");
                self.restic(&["restore", "latest", "--target", whole.to_str().unwrap()]);
                let nodes = whole.join(brokers.root().strip_prefix("/").unwrap());
                shell(&format!("mv {}/* {to}/", nodes.display()));
            }
            Self::Borg(folder) => self.borg(target, &["extract", &format!("{}::2", folder.display())]),
            Self::Tar(folder) => {
                let archives = folder.display();
                shell(&format!(
                    "for b in 1 2 3; do zstd -q -dc {archives}/2-b$b.tar.zst | tar -C {to} -xf -; done"
                ));
            }
        }
        run(Command::new("sync").arg("-f").arg(target));
    }
}

/// A repository of kbo, used in this process.
pub(crate) struct Kbo {
    runtime: Runtime,
    store: Store,
}

fn id(number: usize) -> BackupId {
    BackupId::at(jiff::Timestamp::from_second(1_700_000_000 + i64::try_from(number).unwrap()).unwrap())
}

fn spec(path: &Path) -> DirSpec {
    DirSpec {
        name: None,
        dataset: Dataset::Data,
        label: path.display().to_string(),
        path: path.to_owned(),
    }
}

impl Kbo {
    pub(crate) fn new(path: &Path) -> Self {
        let directory = Directory::new(path);
        directory.create().unwrap();
        let password = Secret::new(PASSWORD);
        Repository::init(Arc::new(directory.clone()), &password).unwrap();
        Self {
            runtime: Runtime::new().unwrap(),
            store: Store::over(Arc::new(directory), password, "dev".parse().unwrap()),
        }
    }

    pub(crate) fn backup(&self, brokers: &Brokers, number: usize) {
        let id = id(number);
        let writer = self.runtime.block_on(self.store.begin(&id, BackupKind::Data)).unwrap();
        let archives = std::thread::scope(|scope| {
            let archive = |node: PathBuf| {
                let (writer, run) = (&*writer, id.as_str().parse().unwrap());
                scope.spawn(move || self.archive(writer, &run, &node))
            };
            let threads: Vec<_> = brokers.nodes().into_iter().map(archive).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        let manifest = Manifest {
            format: FORMAT,
            kind: BackupKind::Data,
            cluster: "dev".parse().unwrap(),
            cluster_id: None,
            kbo_version: "0.0.0-bench".to_owned(),
            created: id.time(),
            committed: id.time(),
            id,
            window: None,
            consistency: Consistency::default(),
            caveats: vec![],
            damage: Some(vec![]),
            degraded: vec![],
            nodes: vec![],
            archives,
        };
        self.runtime.block_on(writer.commit(&manifest)).unwrap();
    }

    fn archive(&self, writer: &dyn BackupWriter, run: &RunId, node: &Path) -> ArchiveRecord {
        let specs = [spec(node)];
        let name = node.file_name().unwrap().to_str().unwrap().parse().unwrap();
        let file = ArchiveRecord::file_name(&name, Dataset::Data);
        let mut sink = Sink {
            archive: self.runtime.block_on(writer.create(&file)).unwrap(),
            runtime: &self.runtime,
        };
        snapshot::take(run, &specs).unwrap();
        let options = writer::Options { level: 0, threads: 1 };
        let report = writer::write(run, &specs, options, &mut sink, &|_| {}, &|| false).unwrap();
        clean::remove(&specs, &CleanRequest::Run(run.clone())).unwrap();
        self.runtime.block_on(sink.archive.finish()).unwrap();
        report.record(name, Dataset::Data)
    }

    fn restore(&self, number: usize, target: &Path) {
        let manifest = self.runtime.block_on(self.store.manifest(&id(number))).unwrap();
        std::thread::scope(|scope| {
            for archive in manifest.archives {
                scope.spawn(move || self.stage(&id(number), archive, target));
            }
        });
    }

    fn stage(&self, id: &BackupId, archive: ArchiveRecord, target: &Path) {
        let mut source = Source {
            archive: self.runtime.block_on(self.store.open(id, &archive.name)).unwrap(),
            runtime: &self.runtime,
            piece: Bytes::new(),
        };
        let run: RunId = id.as_str().parse().unwrap();
        let request = StageRequest {
            run: run.clone(),
            dataset: Dataset::Data,
            sha256: archive.sha256,
            dirs: archive.dirs,
            raw_size: archive.raw_size,
            partitions: vec![],
        };
        let node = target.join(archive.node.as_str());
        fs::create_dir(&node).unwrap();
        let to = [spec(&node)];
        stage::unpack(&request, &to, &mut source, &|_| {}, &|| false).unwrap();
        kbo_archive::swap::swap(&run, &to).unwrap();
        clean::remove(&to, &CleanRequest::Run(run)).unwrap();
    }
}

struct Sink<'a> {
    archive: Box<dyn ArchiveWriter>,
    runtime: &'a Runtime,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.runtime.block_on(self.archive.write(Bytes::copy_from_slice(bytes)));
        written.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Source<'a> {
    archive: Box<dyn ByteSource>,
    runtime: &'a Runtime,
    piece: Bytes,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            let next = self.runtime.block_on(self.archive.next()).map_err(io::Error::other)?;
            self.piece = next.unwrap_or_default();
        }
        let piece = self.piece.split_to(self.piece.len().min(buffer.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}
