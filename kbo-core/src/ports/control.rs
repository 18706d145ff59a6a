//! The port to the state that runs share: the lock, the journals and the results of the last runs.

use async_trait::async_trait;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backups::last_run::{LastRuns, RunKind, RunRecord};
use crate::backups::lineage::Acceptance;
use crate::ids::{ClusterId, ClusterName, RunId};
use crate::ports::journal::Journal;
use crate::ports::store::StoreError;
use crate::restore::hold::Restores;

/// The control directory of a centre, the machine that runs kbo.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::control`.
///
/// - **Always a local directory**, wherever the backups are. The undo of a stopped cluster depends on the journal,
///   which must not depend on a network.
/// - **One run at a time changes a cluster.** The kernel holds `lock` for the process and releases it when the process
///   ends for any reason. Once a run only makes archives and has called [`StoreLock::share`], another may run beside it
///   with `lock_beside`.
/// - **Dead runs are recognised.** [`Journal::is_alive`] tells whether the run of a journal is still alive.
/// - **Durability.** When `adopt` or `Journal::append` returns, the data survive a power failure.
#[async_trait]
pub trait Control: Send + Sync {
    /// The unique id of this centre, by which nodes recognise its runs. `None` until something has been written here.
    async fn id(&self) -> Result<Option<String>, StoreError>;

    /// Locks the cluster for a run.
    ///
    /// # Errors
    /// [`StoreError::Locked`] with the owner's record if another live process holds the lock.
    async fn lock(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError>;

    /// Locks the cluster for a run that stops and replaces nothing. This takes the whole lock if it is free, else the
    /// place beside a run that only makes archives.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if the lock is held and not shared, or if the place beside it is taken.
    async fn lock_beside(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError>;

    /// The current owner of the lock. Does not take the lock, so it blocks nobody.
    async fn holder(&self, cluster: &ClusterName) -> Result<Option<LockOwner>, StoreError>;

    /// Journals of the cluster's unfinished runs, oldest first.
    async fn open_journals(&self, cluster: &ClusterName) -> Result<Vec<Box<dyn Journal>>, StoreError>;

    /// Creates the journal of a run. The caller must hold the lock.
    ///
    /// # Errors
    /// [`StoreError::Taken`] if there is already a journal with this id, finished or not.
    async fn begin_journal(&self, cluster: &ClusterName, run: &RunId) -> Result<Box<dyn Journal>, StoreError>;

    /// The cluster id noted for a cluster name; `None` if there is no note.
    ///
    /// # Errors
    /// Fails if the note exists but cannot be read.
    async fn adopted_id(&self, cluster: &ClusterName) -> Result<Option<ClusterId>, StoreError>;

    /// Notes the cluster id that belongs to a name from now on. Backups with other ids are left unchanged.
    async fn adopt(&self, cluster: &ClusterName, id: &ClusterId) -> Result<(), StoreError>;

    /// The holds that restores have made, and the restore that is unproven.
    async fn restores(&self, cluster: &ClusterName) -> Result<Restores, StoreError>;

    /// Replaces what [`Self::restores`] returns. The caller must hold the lock.
    async fn note_restores(&self, cluster: &ClusterName, restores: &Restores) -> Result<(), StoreError>;

    /// The reformats that the operator has accepted.
    ///
    /// # Errors
    /// Fails if the note exists but cannot be read.
    async fn acceptance(&self, cluster: &ClusterName) -> Result<Acceptance, StoreError>;

    /// Like [`Control::adopt`], and notes which reformats are accepted. `adopt` leaves that unchanged.
    async fn accept(&self, cluster: &ClusterName, id: &ClusterId, acceptance: Acceptance) -> Result<(), StoreError>;

    /// Results of the last runs of this kind.
    async fn last_runs(&self, cluster: &ClusterName, kind: RunKind) -> Result<LastRuns, StoreError>;

    /// Records the result of a run. This needs no lock, so a run that was locked out can be recorded while another one
    /// runs.
    async fn note_run(&self, run: &RunRecord) -> Result<LastRuns, StoreError>;
}

/// The lock of a cluster. Dropping it also releases it.
#[async_trait]
pub trait StoreLock: Send + Sync {
    /// The record of the previous owner, if it died without releasing the lock.
    fn took_over(&self) -> Option<&LockOwner>;
    /// Declares that this run only makes archives from now on, so that another may run beside it with
    /// [`Control::lock_beside`]. This cannot be revoked: all other runs still wait for the release.
    async fn share(&self) -> Result<(), StoreError>;
    /// Releases the lock.
    async fn release(self: Box<Self>) -> Result<(), StoreError>;
}

/// The process that holds the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockOwner {
    /// Name of the machine on which the process runs.
    pub host: String,
    /// Its process id on that machine.
    pub pid: u32,
    /// Boot id of the host. It prevents confusion with a process that had the same pid before a reboot.
    pub boot_id: String,
    /// Time at which it took the lock.
    pub since: Timestamp,
    /// What the run does, such as `backup` or `restore 20261122T030000Z`.
    pub purpose: String,
    /// Pid of the process that holds the kernel's lock on its behalf, if that is a different one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<u32>,
    /// Whether the run only makes archives now, so that a backup of configuration may run beside it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub archiving: bool,
}

impl LockOwner {
    /// For the run that it locks out. The pid 0 stands for an owner without a record.
    pub(super) fn described(&self) -> String {
        let Self {
            purpose,
            pid,
            host,
            since,
            ..
        } = self;
        match pid {
            0 => "it has not recorded who it is yet; try again".to_owned(),
            _ => format!("{purpose} of pid {pid} on {host} since {since}{}", self.note()),
        }
    }

    /// Suffix for error messages that tells what may run at the same time.
    fn note(&self) -> &'static str {
        match self.archiving {
            true => {
                "; it is archiving and the cluster is up; until it ends, only `kbo backup --only config` and read-only commands can run"
            }
            false => "",
        }
    }
}
