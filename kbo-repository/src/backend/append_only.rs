//! A repository to which kbo only adds (`storage.append_only`): no mistake and no stolen credentials of this machine can delete a backup.
//! Another machine rotates and prunes it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::run::report::Requests;

use crate::backend::{Backend, Entry, Kind, RemoteChecksum};
use crate::error::Error;

/// Removes nothing but locks.
pub(crate) struct AppendOnly(pub(crate) Arc<dyn Backend>);

/// Refuses what would delete something there.
pub(crate) fn refused(backend: &dyn Backend, instead: &str) -> Error {
    Error::Unusable {
        path: backend.root().display().to_string(),
        why: format!("the repository is append-only (storage.append_only): {instead}"),
    }
}

impl Backend for AppendOnly {
    fn root(&self) -> &Path {
        self.0.root()
    }

    fn path(&self, kind: Kind, name: &str) -> PathBuf {
        self.0.path(kind, name)
    }

    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        self.0.list(kind)
    }

    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        self.0.read(kind, name)
    }

    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        self.0.read_at(kind, name, at, length)
    }

    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.0.write(kind, name, bytes)
    }

    fn read_only_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        self.0.read_only_at(kind, name, at, length)
    }

    fn write_pack(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.0.write_pack(name, bytes)
    }

    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        match kind {
            Kind::Lock => self.0.remove(kind, name),
            _ => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the repository is append-only (storage.append_only)",
            )),
        }
    }

    fn is_append_only(&self) -> bool {
        true
    }

    fn is_near(&self) -> bool {
        self.0.is_near()
    }

    fn vouched(&self, kind: Kind, name: &str) -> io::Result<Option<RemoteChecksum>> {
        self.0.vouched(kind, name)
    }

    fn is_archived(&self, pack: &str) -> bool {
        self.0.is_archived(pack)
    }

    fn requests(&self) -> Option<Requests> {
        self.0.requests()
    }
}
