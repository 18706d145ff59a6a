//! The network namespace from which a Kafka is asked.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use kbo_disk::system::linux;

/// That of a container, or by default that of this process.
#[derive(Debug, Clone, Default)]
pub struct Network(Option<Arc<File>>);

impl Network {
    /// The namespace at a path in `/proc`; `None` if it may not be entered.
    pub fn at(path: &Path) -> Option<Self> {
        let namespace = File::open(path).ok()?;
        if namespace.metadata().ok()?.ino() == fs::metadata("/proc/self/ns/net").ok()?.ino() {
            return Some(Self::default());
        }
        on_a_thread(|| enter(&namespace)).then(|| Self(Some(Arc::new(namespace))))
    }

    /// Does blocking work there; `None` if the namespace cannot be entered any more.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Option<T> {
        match &self.0 {
            Some(namespace) => on_a_thread(|| enter(namespace).then(work)),
            None => Some(work()),
        }
    }
}

/// The reason if [`Network::run`] has not done the work.
pub(super) const CLOSED: &str = "the container's network cannot be entered";

fn enter(namespace: &File) -> bool {
    linux::enter_network(namespace).is_ok()
}

/// A thread stays in the namespace that it has entered, so it must not be one of a pool.
fn on_a_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
