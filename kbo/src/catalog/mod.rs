//! The backups of a cluster, wherever they are stored: [`Cluster::catalog`] returns the handle, [`Backups`].

mod contents;
pub(crate) mod copy;
mod listing;
pub(crate) mod local_store;
mod rehearsals;
mod repository;
mod retention;
pub(crate) mod second;
pub(crate) mod stores;
mod transfer;
mod verify;

use std::sync::Arc;

pub use contents::{Contents, replica_warnings};
pub(crate) use copy::CopyReport;
pub use kbo_archive::topics::Chosen;
pub(crate) use kbo_core::ports::whole::VerifyReport;
pub use kbo_disk::Error as ReadError;
pub use kbo_kafka::files::records::Record;
pub use kbo_repository::{ByServer, Inspected, KeyInfo, Lock, Part, Stats};
pub(crate) use listing::damage_warning;
pub use listing::{BackupSummary, Listing};
pub use rehearsals::{RehearsalRecord, Rehearsals};
pub(crate) use retention::RotationReport;
pub use second::SecondStatus;
pub use transfer::Endpoint;
pub use verify::{Verification, VerifyMode};

use crate::{Backup, Cluster};

/// The backups of a cluster, in all of its stores. It contacts no node, and takes the locks that it needs.
#[derive(Clone)]
pub struct Backups {
    cluster: Cluster,
    watch: Arc<dyn Fn(BackupEvent<'_>) + Send + Sync>,
}

/// What happens while [`Backups`] works.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum BackupEvent<'a> {
    /// A task begins: its title, and its size in bytes, or 0 if that is unknown. Tasks may nest.
    Begin(&'a str, u64),
    /// The task moves on, and has this title now.
    Title(&'a str),
    /// A part of the task, such as an archive, and how many of its bytes are done.
    Bytes(&'a str, u64),
    /// The task that began last has ended, successfully or not.
    End,
    /// A line for the operator that should not wait for the result: damage, a repair, or a failure after which the work goes on.
    Notice(&'a str),
    /// `latest` has skipped newer backups, and means this one. [`Backup::lines`] says why.
    Fallback(&'a Backup),
    /// [`Backups::verify_all`] is done with a backup.
    Verified(&'a VerifyReport),
}

impl Cluster {
    /// The handle for all work on its backups, in the store of archives and in the repositories.
    pub fn catalog(&self) -> Backups {
        Backups {
            cluster: self.clone(),
            watch: Arc::new(|_| ()),
        }
    }
}

impl Backups {
    /// Receives the events. It is called often and from several threads, so it should return quickly.
    #[must_use]
    pub fn on_event(mut self, watch: impl Fn(BackupEvent<'_>) + Send + Sync + 'static) -> Self {
        self.watch = Arc::new(watch);
        self
    }

    fn notice(&self, text: &str) {
        (self.watch)(BackupEvent::Notice(text));
    }

    fn task(&self, title: &str, bytes: u64) -> Task<'_> {
        (self.watch)(BackupEvent::Begin(title, bytes));
        Task(self)
    }
}

/// Ends a task when it is dropped, so that errors and interrupts end it too.
struct Task<'a>(&'a Backups);

impl Drop for Task<'_> {
    fn drop(&mut self) {
        (self.0.watch)(BackupEvent::End);
    }
}
