//! restic and borg. Both are told to ignore ctime, which kbo's links change.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

/// A program with a repository of its own.
pub(super) struct Peer {
    pub(super) name: &'static str,
    /// As the program tells it, with its name.
    pub(super) version: String,
    program: PathBuf,
    home: PathBuf,
    backup: &'static str,
    /// Its exit code if Kafka has changed or replaced a file meanwhile.
    warning: i32,
}

impl Peer {
    pub(super) fn restic(program: &Path, home: PathBuf) -> Result<Self> {
        let peer = Self {
            name: "restic",
            version: String::new(),
            program: program.to_owned(),
            home,
            backup: "backup --quiet --ignore-ctime",
            warning: 3,
        };
        peer.initialised("init", "version")
    }

    pub(super) fn borg(home: PathBuf) -> Result<Self> {
        let peer = Self {
            name: "borg",
            version: String::new(),
            program: "borg".into(),
            home,
            backup: "create --compression=zstd,1 --files-cache=mtime,size,inode ::{utcnow:%s.%f}",
            warning: 1,
        };
        peer.initialised("init --encryption=repokey", "--version")
    }

    fn initialised(mut self, init: &str, version: &str) -> Result<Self> {
        self.run(init, &[])?;
        self.version = self
            .run(version, &[])?
            .split_whitespace()
            .take(2)
            .collect::<Vec<_>>()
            .join(" ");
        Ok(self)
    }

    /// Returns the seconds of a backup.
    pub(super) fn back_up(&self, dirs: &[PathBuf]) -> Result<f64> {
        let begun = Instant::now();
        self.run(self.backup, dirs)?;
        let seconds = begun.elapsed().as_secs_f64();
        crate::say(&format!("bench: {}: {seconds:.2} s", self.version));
        Ok(seconds)
    }

    fn run(&self, args: &str, dirs: &[PathBuf]) -> Result<String> {
        let output = Command::new(&self.program)
            .args(args.split(' '))
            .args(dirs)
            .envs(["RESTIC_REPOSITORY", "BORG_REPO"].map(|name| (name, self.home.join("repository"))))
            .envs(["RESTIC_CACHE_DIR", "BORG_BASE_DIR"].map(|name| (name, self.home.join("cache"))))
            .envs(["RESTIC_PASSWORD", "BORG_PASSPHRASE"].map(|name| (name, "of the benchmark")))
            .output()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        let said = String::from_utf8_lossy(&output.stderr);
        if output.status.code() == Some(self.warning) {
            crate::say(&format!("bench: {} warns: {}", self.name, said.trim()));
        } else {
            ensure!(output.status.success(), "{} {args} has failed: {said}", self.name);
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
