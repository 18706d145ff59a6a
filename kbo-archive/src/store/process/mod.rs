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
