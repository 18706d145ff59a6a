//! restic and borg. Both are told to ignore ctime, which kbo's links change.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::site::Site;

/// What turns the SHA instructions off in Go, and in the OpenSSL of borg.
const WITHOUT_SHA: [(&str, &str); 2] = [("GODEBUG", "cpu.sha=off"), ("OPENSSL_ia32cap", ":~0x20000000")];

/// A program with a repository of its own.
pub(super) struct Peer {
    pub(super) name: &'static str,
    /// As the program tells it, with its name.
    pub(super) version: String,
    program: PathBuf,
    home: PathBuf,
    without_sha: bool,
    backup: &'static str,
    /// Its exit code if Kafka has changed or replaced a file meanwhile.
    warning: i32,
}

impl Peer {
    pub(super) fn restic(program: &Path, site: &Site) -> Result<Self> {
        let peer = Self {
            name: "restic",
            version: String::new(),
            program: program.to_owned(),
            home: site.folder("restic")?,
            without_sha: site.without_sha,
            backup: "backup --quiet --ignore-ctime",
            warning: 3,
        };
        peer.initialised("init", "version")
    }

    pub(super) fn borg(site: &Site) -> Result<Self> {
        let peer = Self {
            name: "borg",
            version: String::new(),
            program: "borg".into(),
            home: site.folder("borg")?,
            without_sha: site.without_sha,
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

    /// Returns the seconds until restic's last backup is on the disk again, as it is when a restore of kbo ends.
    pub(super) fn restore(&self) -> Result<f64> {
        let (begun, target) = (Instant::now(), [self.home.join("restored")]);
        self.run("restore latest --quiet --target", &target)?;
        crate::e2e::system(&["sync", "--file-system", &self.home.to_string_lossy()])?;
        let seconds = begun.elapsed().as_secs_f64();
        crate::say(&format!("bench: {} restores: {seconds:.2} s", self.version));
        std::fs::remove_dir_all(&target[0])?;
        Ok(seconds)
    }

    fn run(&self, args: &str, dirs: &[PathBuf]) -> Result<String> {
        let output = Command::new(&self.program)
            .args(args.split(' '))
            .args(dirs)
            .envs(["RESTIC_REPOSITORY", "BORG_REPO"].map(|name| (name, self.home.join("repository"))))
            .envs(["RESTIC_CACHE_DIR", "BORG_BASE_DIR"].map(|name| (name, self.home.join("cache"))))
            .envs(["RESTIC_PASSWORD", "BORG_PASSPHRASE"].map(|name| (name, "of the benchmark")))
            .envs(WITHOUT_SHA.into_iter().filter(|_| self.without_sha))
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
