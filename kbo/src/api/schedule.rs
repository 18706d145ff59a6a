//! Schedules: what is backed up when, and the corresponding files for systemd or cron. These files are the only state:
//! each one contains its schedule in a comment.
//!
//! ```no_run
//! use kbo::schedule::{InstallRequest, RunKind, Schedules, When};
//!
//! let nightly = InstallRequest::new(RunKind::Cluster, When::At("03:00".parse()?));
//! println!("{}", Schedules::of("/etc/kbo/kbo.toml").install(&nightly)?.verdict);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use crate::monitoring::schedule::{
    Cron, InstallRequest, Installation, Mode, Removal, RemoveRequest, RunKind, Schedules, Times, When,
};
