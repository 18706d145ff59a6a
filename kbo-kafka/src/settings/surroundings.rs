//! The files and environment of a container, which its properties may refer to.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use parking_lot::Mutex;
use zeroize::Zeroizing;

/// Maximum size in bytes of a properties file, secret or script. Normal ones have a few KiB.
pub const MAX_FILE: u64 = 1024 * 1024;

/// Translates a path in the container to a local path; `None` if it is in no mount.
pub(crate) type Locate = dyn Fn(&str) -> Option<PathBuf> + Send + Sync;

/// The files and environment of a container.
#[derive(Clone)]
pub struct Surroundings {
    /// The node's configuration directory.
    pub config_dir: Option<PathBuf>,
    /// Environment variables of the container.
    pub env: Vec<(String, String)>,
    /// Translates paths in the container.
    pub locate: Arc<Locate>,
    /// Files from the engine, for paths that are in no mount.
    pub lent: EngineFiles,
}

// Implemented manually, because the environment must not be shown.
impl std::fmt::Debug for Surroundings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Surroundings")
            .field("config_dir", &self.config_dir)
            .finish_non_exhaustive()
    }
}

/// Files that the engine has provided from a container, and those that are still missing.
///
/// Reading a configuration does not wait for the engine. Missing files are noted here. A caller with access to the
/// engine then fetches them and reads the configuration again.
#[derive(Clone, Default)]
pub struct EngineFiles {
    inner: Arc<Mutex<Inner>>,
    /// Whether there is an engine that can provide files.
    is_asked: bool,
}

type Bytes = Zeroizing<Vec<u8>>;

#[derive(Default)]
struct Inner {
    known: BTreeMap<String, Option<Bytes>>,
    wanted: BTreeSet<String>,
}

impl EngineFiles {
    /// Creates an empty collection for a caller that can ask an engine.
    pub fn by_engine() -> Self {
        Self {
            is_asked: true,
            ..Self::default()
        }
    }

    /// Returns the paths that were missing since the last call.
    pub fn wanted(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.lock().wanted)
    }

    /// Adds a file from the engine; `None` if it does not exist.
    pub fn lend(&self, path: &str, bytes: Option<Vec<u8>>) {
        self.lock().known.insert(path.to_owned(), bytes.map(Zeroizing::new));
    }

    fn get(&self, path: &str) -> Option<Bytes> {
        let mut inner = self.lock();
        match inner.known.get(path) {
            Some(known) => known.clone(),
            None => {
                inner.wanted.insert(path.to_owned());
                None
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Surroundings {
    /// The value of an environment variable of the container.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        let found = self.env.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Whether this path in the container is accessible at all.
    pub(crate) fn knows(&self, path: &str) -> bool {
        self.lent.is_asked || (self.locate)(path).is_some()
    }

    /// Reads a small file from the container; `None` if it does not exist or has not been fetched yet.
    pub(crate) fn file(&self, path: &str) -> Result<Option<Bytes>, NodeError> {
        if let Some(here) = (self.locate)(path)
            && let Some(bytes) = read(&here, MAX_FILE)?
        {
            return Ok(Some(bytes));
        }
        Ok(self.lent.get(path).filter(|_| self.lent.is_asked))
    }

    /// The same as text, for scripts.
    pub fn script(&self, path: &str) -> Option<String> {
        let bytes = self.file(path).ok()??;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Reads a regular file; `None` if there is none.
pub(crate) fn read(path: &Path, most: u64) -> Result<Option<Zeroizing<Vec<u8>>>, NodeError> {
    let failed = |why: String| NodeError::new(NodeErrorKind::Io, format!("cannot read {}: {why}", path.display()));
    // Check the type before opening, since opening a FIFO would wait for a writer.
    let length = match std::fs::metadata(path) {
        Ok(meta) if meta.is_file() => meta.len(),
        Ok(_) => return Ok(None),
        Err(error) if is_absence(&error) => return Ok(None),
        Err(error) => return Err(failed(error.to_string())),
    };
    if length > most {
        return Err(failed(format!("it is larger than {most} bytes")));
    }
    // Allocate the full size at once, because a growing buffer leaves copies behind.
    let room = usize::try_from(length).unwrap_or(0) + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(room));
    kbo_disk::regular::open(path)
        .and_then(|file| file.take(most).read_to_end(&mut bytes))
        .map_err(|error| failed(error.to_string()))?;
    Ok(Some(bytes))
}

pub(crate) fn is_absence(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory
    )
}
