//! Whether a backup would run: its preflight, and what else would fail it. See [`Cluster::check`](crate::Cluster::check).

pub use crate::monitoring::check::CheckReport;
