//! Works out a configuration from the containers of an engine, or the pods of a namespace: for `kbo init`, and for commands that have no kbo.toml.
//! [`Kafka`](crate::Kafka) does this for you.
//!
//! ```no_run
//! # async fn example() -> Result<(), kbo::Error> {
//! use kbo::discovery::{Choice, locate};
//!
//! let located = locate(&Choice::Compose("shop".to_owned())).await?;
//! let cluster = kbo::Kbo::new(located.config).open().await?;
//! println!("{} backups", cluster.backups().await?.len());
//! # Ok(()) }
//! ```

pub use crate::setup::discovery::{Choice, Located, Pods, locate};
