//! Branches: any backup as a private Kafka of one node, as many as you need. The cluster itself is not involved, and may be gone.
//!
//! ```no_run
//! # async fn example() -> Result<(), kbo::Error> {
//! let branch = kbo::Kafka::from_compose(".").await?.branch("seeded").await?;
//! println!("bootstrap.servers={}", branch.address());
//! drop(branch); // removes it
//! # Ok(()) }
//! ```
//!
//! [`Cluster::branch`](crate::Cluster::branch) takes options, and [`Cluster::image`](crate::Cluster::image) puts the same node
//! into a container image.

pub use kbo_sandbox::branch::{Endpoint, Service};

pub use crate::sandboxes::branch::{Branch, BranchInfo, Branching, Image, Imaging, Written};
