//! Hooks, run records and metrics of a backup, restore, copy or rehearsal. None of them changes the outcome of the run, except for a
//! `before` hook that refuses it. The output of hooks goes to the standard error of this process.
//!
//! The calls of [`Kafka`](crate::Kafka) do all this by themselves. With more control, [`Cluster::back_up`](crate::Cluster::back_up) does all that `kbo backup` does:
//!
//! ```no_run
//! use kbo::hooks::{Job, RunKind};
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! let cluster = kbo::Kbo::from_file("kbo.toml")?.open().await?;
//! let (report, hooks) = cluster.back_up(Job::new(RunKind::Cluster, "kbo.toml")).await;
//! println!("{}; {} hooks ran", report?.verdict, hooks.runs.len());
//! # Ok(()) }
//! ```
//!
//! [`Cluster::restore_with`](crate::Cluster::restore_with) is `kbo restore`.

pub use crate::monitoring::hooks::{HookReport, Job, RunKind};
