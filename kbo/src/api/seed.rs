//! Seeds: test data with their offsets in a file or a folder, which need neither a kbo.toml nor a cluster.
//!
//! ```no_run
//! use kbo::seed::{Capture, Seed};
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! Capture::of(["staging:9092"]).run("seed.tar", |_| {}).await?;
//! let branch = Seed::open("seed.tar").await?.branch(&Default::default(), |_| {}).await?;
//! println!("bootstrap.servers={}", branch.address());
//! # Ok(()) }
//! ```

pub use crate::sandboxes::seed::{Capture, Captured, Seed};
