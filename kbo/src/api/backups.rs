//! The backups of a cluster, wherever they are stored: [`Cluster::catalog`](crate::Cluster::catalog) returns the handle, [`Backups`].
//!
//! ```no_run
//! use kbo::backups::VerifyMode;
//!
//! # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
//! let backups = cluster.catalog();
//! let latest = backups.find("latest", kbo::Wanted::WholeOrAny).await?;
//! assert!(backups.verify(&latest, VerifyMode::Deep).await?.is_ok());
//! # Ok(()) }
//! ```
//!
//! A backup is in the store of archives, in the repository, or in both, and may have a copy in a second repository. The
//! handle chooses among them. Whatever reads a backup records in its health what it has found, for all later listings.
//!
//! Listings, pins and rotations go through one process for each store, which is given up if its disk hangs. Verification,
//! export, import, copies between the repositories, looks into topics and the upkeep of the repository work in this
//! process, so a disk that hangs blocks it. The command line runs those in a process of their own.

pub use kbo_core::ports::whole::VerifyReport;

pub use crate::catalog::{BackupEvent, Backups, Contents, Listing, Verification, VerifyMode};
