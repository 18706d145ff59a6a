//! kbo, and the tools that it is compared with.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::brokers::{Brokers, NODES};
use crate::centre::{self, Action, Order, Way};
use crate::processes::{Cost, measure, run};

const PASSWORD: &str = "of the benchmark";

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    /// kbo with a repository.
    Repository(Way),
    /// kbo with its store of archives.
    Archives(Way),
    /// This program.
    Restic(String),
    Borg,
    Tar,
}

impl Kind {
    /// The other tools.
    pub(crate) fn peers() -> Vec<Self> {
        let programs = std::env::var("KBO_RESTIC").unwrap_or_else(|_| "restic".to_owned());
        let restics = programs.split(':').map(|program| Self::Restic(program.to_owned()));
        restics.chain([Self::Borg, Self::Tar]).collect()
    }

    pub(crate) fn name(&self) -> String {
        let version = |program: &str, argument: &str| {
            let text = run(Command::new(program).arg(argument));
            text.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
        };
        match self {
            Self::Repository(way) => format!("kbo {}", way.name()),
            Self::Archives(way) => format!("kbo's store of archives {}", way.name()),
            Self::Restic(program) => version(program, "version"),
            Self::Borg => version("borg", "--version"),
            Self::Tar => "`tar \\| zstd -1`".to_owned(),
        }
    }
}

/// A tool with its store, which is removed in the end.
pub(crate) struct Tool {
    pub(crate) kind: Kind,
    /// Has the store, and the caches beside it.
    home: TempDir,
}

/// Bytes of all files below a folder.
pub(crate) fn size(folder: &Path) -> u64 {
    let size = |path: PathBuf| match path.is_dir() {
        true => size(&path),
        false => fs::metadata(path).unwrap().len(),
    };
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| size(entry.unwrap().path())).sum()
}

/// Runs a script for all nodes at once, as kbo works, and makes what it has written in `folder` durable.
fn on_each_node(folder: &Path, script: &str) -> Command {
    let mut command = Command::new("bash");
    let all = format!(
        r#"for node; do {{ {script}; }} & all+=($!); done; for one in "${{all[@]}}"; do wait $one; done; sync -f ."#
    );
    command
        .args(["-o", "pipefail", "-ec", &all, "bash"])
        .args(NODES)
        .current_dir(folder);
    command
}

impl Tool {
    pub(crate) fn new(kind: Kind, work: &Path) -> Self {
        let home = tempfile::tempdir_in(work).unwrap();
        let tool = Self { kind, home };
        match &tool.kind {
            Kind::Repository(_) => drop(kbo_repository::create(&centre::settings(&tool.store())).unwrap()),
            Kind::Restic(program) => drop(run(tool.restic(program).arg("init"))),
            Kind::Borg => drop(run(tool.borg().args(["init", "--encryption=repokey"]))),
            Kind::Archives(_) | Kind::Tar => fs::create_dir(tool.store()).unwrap(),
        }
        tool
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.home.path().join("store")
    }

    pub(crate) fn stored(&self) -> u64 {
        size(&self.store())
    }

    fn restic(&self, program: &str) -> Command {
        let mut restic = Command::new(program);
        restic
            .args(["-q", "-r"])
            .arg(self.store())
            .env("RESTIC_PASSWORD", PASSWORD);
        restic.env("RESTIC_CACHE_DIR", self.home.path().join("cache"));
        restic
    }

    fn borg(&self) -> Command {
        let mut borg = Command::new("borg");
        borg.env("BORG_REPO", self.store()).env("BORG_PASSPHRASE", PASSWORD);
        borg.env("BORG_BASE_DIR", self.home.path());
        borg
    }

    fn kbo(&self, way: &Way, action: Action, nodes: &Path) -> Command {
        let order = Order {
            action,
            way: way.clone(),
            nodes: nodes.to_owned(),
            store: centre::settings(&self.store()),
            is_repository: matches!(self.kind, Kind::Repository(_)),
        };
        order.command()
    }

    fn measured(&self, what: &str, command: &mut Command) -> Cost {
        let cost = measure(command);
        eprintln!("{}: {what}: {cost}, {:?}", self.kind.name(), cost.memory);
        cost
    }

    pub(crate) fn backup(&self, brokers: &Brokers, number: usize) -> Cost {
        let (what, nodes) = (format!("backup {number}"), brokers.root());
        match &self.kind {
            Kind::Repository(way) | Kind::Archives(way) => {
                self.measured(&what, &mut self.kbo(way, Action::Backup(number), nodes))
            }
            Kind::Restic(program) => self.measured(&what, self.restic(program).arg("backup").arg(nodes)),
            Kind::Borg => {
                let create = ["create", "--compression", "zstd,1", &format!("::{number}"), "."];
                self.measured(&what, self.borg().args(create).current_dir(nodes))
            }
            Kind::Tar => {
                let script = format!(r#"tar -C "$NODES" -cf - $node | zstd -q -1 -T0 > {number}-$node.tar.zst"#);
                self.measured(&what, on_each_node(&self.store(), &script).env("NODES", nodes))
            }
        }
    }

    /// Restores the first backup of kbo or tar, durably.
    pub(crate) fn restore(&self, target: &Path) -> Cost {
        for node in NODES {
            fs::create_dir_all(target.join(node)).unwrap();
        }
        match &self.kind {
            Kind::Repository(way) => self.measured("restore", &mut self.kbo(way, Action::Restore(1), target)),
            _ => {
                let mut tar = on_each_node(target, r#"zstd -q -dc "$STORE/1-$node.tar.zst" | tar -xf -"#);
                self.measured("restore", tar.env("STORE", self.store()))
            }
        }
    }
}
