//! Rehearsals: a backup is started in throwaway containers, and everything that it serves is compared with its archives.
//!
//! The containers share one loopback interface and have no other. kbo itself runs in one of them, and the others end with it. So a
//! rehearsal is not a run: there is nothing to lock, journal or undo.
//!
//! ```no_run
//! use kbo::drill::Drill;
//! use kbo::prelude::*;
//!
//! # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
//! let backup = cluster.find("latest", Wanted::Whole).await?;
//! let drilled = cluster.drill(&backup.id, &Drill::default(), |_| {}).await?;
//! println!("{}", drilled.verdict());
//! # Ok(()) }
//! ```

pub use crate::sandboxes::drill::{Drill, DrillEvent, Drilled, Engine, Rehearsal};
