//! The two stores as one port. [`Backups`](crate::backups::Backups) is the way to work on backups.

pub use crate::backups::stores::{Stores, Which, repository};
