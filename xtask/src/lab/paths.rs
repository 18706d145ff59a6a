//! Paths of the lab's files. `xtask/lab/sandbox/boot.sh` mounts them all from the cache folder.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use super::{Kind, sandbox};

/// The variable with the path of [`files`].
pub(super) const FILES: &str = "LAB_FILES";
/// A folder on the disk that goes with the sandbox.
pub(super) const SCRATCH: &str = "/var/lab";

/// Returns the root of the clone in which this task runs.
pub(crate) fn workspace() -> Result<PathBuf> {
    let start = match std::env::var_os("CARGO_MANIFEST_DIR") {
        Some(crate_dir) => PathBuf::from(crate_dir),
        None => std::env::current_dir().context("cannot determine the current directory")?,
    };
    for dir in start.ancestors() {
        if dir.join("xtask/lab").is_dir() && dir.join("Cargo.toml").is_file() {
            return dir
                .canonicalize()
                .with_context(|| format!("cannot resolve {}", dir.display()));
        }
    }
    bail!("{} is not inside a clone of the project", start.display());
}

/// The one folder of the host in which the lab keeps anything.
pub(super) fn host_cache() -> Result<PathBuf> {
    let given = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    let caches = given.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    Ok(caches.context("set HOME or XDG_CACHE_HOME")?.join("kbo-lab"))
}

/// The folder for the files of clusters and cases. The host has it at the same path, until the next run.
pub(crate) fn files() -> Result<PathBuf> {
    sandbox::require()?;
    Ok(std::env::var_os(FILES)
        .with_context(|| format!("{FILES} is not set"))?
        .into())
}

/// Returns the directory for all files of one lab.
pub(super) fn lab_dir(kind: Kind) -> Result<PathBuf> {
    Ok(files()?.join(kind.name()))
}

/// Returns the directory for files that all sandboxes share: images, jars and the compiled client.
pub(super) fn cache_dir() -> Result<PathBuf> {
    sandbox::require()?;
    Ok("/var/cache/lab".into())
}

/// Waits until no other task changes a cluster or the downloads. Dropping the file releases the lock.
pub(super) fn lock() -> Result<File> {
    let path = cache_dir()?.join("lock");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    file.lock().with_context(|| format!("cannot lock {}", path.display()))?;
    Ok(file)
}

/// Returns the path of one of the lab's source files.
pub(super) fn source(name: &str) -> Result<PathBuf> {
    Ok(workspace()?.join("xtask/lab").join(name))
}
