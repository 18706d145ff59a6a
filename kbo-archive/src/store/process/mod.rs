//! A store whose files are accessed only by a separate process, which can be abandoned.
//!
//! A thread in a system call on a hanging disk (a frozen filesystem, a dead mount) cannot be ended, not even by SIGKILL,
//! and neither can its process. So the process that holds a run's window, its leases and the terminal never accesses the
//! store's disk. It asks [`serve`] in a child, waits for each answer until a deadline, and then continues without it.
//!
//! When the disk responds again, an abandoned process completes at most its current system call; then the pending SIGKILL
//! ends it. That one call cannot commit a backup. A backup exists when its manifest is in place *and* its claim is gone.
//! The claim is removed only on request of the other process, which must be alive and in time, after the manifest is in
//! place.
//!
//! | The child hangs in | The run | After the thaw |
//! |---|---|---|
//! | anything up to the manifest's rename | reports that there is no backup | the claim is still there: no command lists the backup, and the next sweep removes it |
//! | the removal of the claim | reports that the commit was not answered | the backup exists or is swept; it is complete either way |
//!
//! The second case is unavoidable between two parties that can lose each other. Other calls that complete late (a journal's
//! line, a pin, a deletion that the rotation had decided on) record what is true. One would not: that a restore is kept. It
//! is written only after another line was answered, and a later swap back revokes it. A repository has a child of its own,
//! and there the snapshot's file takes the place of both the manifest and the removal of the claim.
//!
//! Every call has a deadline (the table in `wire`): `limits.store_timeout_seconds`, or twenty times that if it may take a
//! healthy disk minutes. A prune has six hours, so a run prunes only after it has released the cluster's lock. A missed
//! deadline ends the connection for good, and the run is undone without a record. The child holds the cluster's lock. As
//! long as it waits for the disk nobody else gets that, and the next run reports which process holds it.

mod bucket;
mod client;
mod control;
mod error;
mod handles;
mod patience;
mod program;
mod serve;
mod wire;

pub use client::ProcessStore;
pub use program::StoreProgram;
pub use serve::{Services, serve};
