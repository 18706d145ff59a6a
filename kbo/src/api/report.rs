//! What is protected, for somebody who does not run kbo. No node is contacted.
//!
//! ```no_run
//! # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
//! let report = cluster.report(&kbo::schedule::Schedules::of("kbo.toml")).await?;
//! report.write_html("backups.html".as_ref())?;
//! println!("{}", report.verdict.sentence);
//! # Ok(()) }
//! ```

pub use crate::monitoring::report::{ProtectionReport, Verdict};
