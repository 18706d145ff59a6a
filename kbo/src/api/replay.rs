//! Writes the records of a topic from a backup into a running cluster. Nothing is stopped.
//!
//! Order, keys, values, headers and timestamps stay as they are, offsets do not. An offset map on this machine tells where each record
//! went. It translates the offsets of groups, and lets the same replay continue after an interruption. It counts only as long as the topic
//! has the records that it names.
//!
//! ```no_run
//! use kbo::replay::{Replay, Target};
//!
//! # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
//! let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
//! let kbo::backups::Contents { backup, picture, .. } = cluster.catalog().contents(id, "replay").await?;
//! let replay = Replay::of("orders").to("orders-again");
//! let replayed = cluster.replay(backup, picture, replay, Target::of(&cluster).await?, |_| {}).await?;
//! println!("{}", replayed.verdict());
//! # Ok(()) }
//! ```

pub use crate::records::replay::{Existing, Replay, ReplayEvent, Replayed, Target};
