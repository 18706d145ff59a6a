//! The state of a cluster now: its nodes, its last and next backup, and what needs attention.
//!
//! ```no_run
//! # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
//! let status = cluster.status(&kbo::schedule::Schedules::of("kbo.toml")).await?;
//! println!("{}", status.verdict());
//! # Ok(()) }
//! ```

pub use crate::monitoring::status::{NodeState, NodeStatus, Status};
