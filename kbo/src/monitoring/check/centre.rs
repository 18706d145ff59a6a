//! What would fail a backup on this machine. A run finds it out by trying, and a check must change nothing.

use std::io;
use std::path::{Path, PathBuf};

use kbo_core::config::Config;
use kbo_core::config::hooks::Moment;
use kbo_core::ports::store::BackupStore;
use kbo_core::preflight::{Finding, Severity};
use kbo_core::run::report::chain;
use rustix::fs::{Access, access, statfs};

use crate::{Cluster, Error};

pub(super) async fn findings(cluster: &Cluster) -> Result<Vec<Finding>, Error> {
    let config = cluster.config();
    // The listing comes first: it has a deadline, in case the disk hangs.
    let mut findings = match cluster.unless_interrupted(cluster.stores().overview()).await? {
        Ok(_) => unwritable(config),
        Err(error) => vec![Finding::refusal(format!("the store cannot be used: {}", chain(&error)))],
    };
    // A bucket has no permissions to look at.
    let repository = config.storage.repository();
    if repository.is_some_and(|repository| repository.bucket.is_some())
        && findings.is_empty()
        && let Err(error) = cluster.catalog().try_writing().await
    {
        findings.push(Finding::refusal(format!("the bucket cannot be written: {error}")));
    }
    let Some(program) = config.hooks.of(Moment::Before).first().and_then(|hook| hook.0.first()) else {
        return Ok(findings);
    };
    // A hook may mount the store, and provide the programs of later hooks.
    if !config.storage.cold.join(".kbo").exists() {
        for finding in &mut findings {
            finding.severity = Severity::Warning;
            finding
                .message
                .push_str("; a backup fails unless a `before` hook changes that");
        }
    }
    if !is_program(program) {
        let text = format!("hooks.before: {program} is not a program that can be started");
        findings.push(Finding::refusal(text).hint("correct its path in kbo.toml, or make it executable"));
    }
    Ok(findings)
}

/// The first folder of the store, or of the repository, to which a backup could not write.
fn unwritable(config: &Config) -> Vec<Finding> {
    let storage = &config.storage;
    let first = |key: &str, root: &Path, folders: &str| {
        folders.split(' ').find_map(|folder| {
            let path = std::path::absolute(root.join(folder)).ok()?;
            // A backup creates what is missing.
            let there = path.ancestors().find(|path| path.symlink_metadata().is_ok())?;
            let error = writable(there).err()?;
            let text = format!(
                "the store {} cannot be written: {}: {error}",
                root.display(),
                there.display()
            );
            let hint = format!("make it a folder that this user can write to, or set `{key}` under [storage] to one");
            Some(Finding::refusal(text).hint(hint))
        })
    };
    let of_backups = || match storage.repository() {
        None => first("cold", &storage.cold, "cluster/rotated"),
        Some(repository) if repository.bucket.is_some() => None,
        Some(repository) => first("repository", &repository.path, "locks data index snapshots"),
    };
    let control = format!(".kbo .kbo/journal/{}", config.cluster_name);
    Vec::from_iter(first("cold", &storage.cold, &control).or_else(of_backups))
}

fn writable(folder: &Path) -> io::Result<()> {
    if !folder.metadata()?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    access(folder, Access::WRITE_OK | Access::EXEC_OK)?;
    let filesystem = statfs(folder)?;
    if kbo_disk::system::linux::is_in_proc(folder) == Ok(true) {
        return Err(io::ErrorKind::ReadOnlyFilesystem.into());
    }
    // Some filesystems report no sizes at all.
    if (filesystem.f_blocks > 0 && filesystem.f_bfree == 0) || (filesystem.f_files > 0 && filesystem.f_ffree == 0) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

fn is_program(name: &str) -> bool {
    let runs = |path: PathBuf| path.is_file() && access(&path, Access::EXEC_OK).is_ok();
    if name.contains('/') {
        return runs(name.into());
    }
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&folders).any(|folder| runs(folder.join(name)))
}
