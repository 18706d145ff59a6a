//! Restores a backup onto other nodes: a clone that can run beside its original.
//!
//! The clone has a kbo.toml of its own. Its containers are those of the backup, and its configuration is the backup's,
//! both with the clone's addresses.
//!
//! A clone must never reach its original. The plan refuses one that would share a container, a volume, a directory, a port or
//! `certs.output` with it, or its name together with its store or repository. It also refuses one that would still name an address of the
//! original, or whose controllers' addresses are in a file that the backup lacks. Addresses are replaced before a file reaches the clone's
//! disk. The containers of a clone have the label `kbo.copy`, and no other that has run with the original's cluster id is ever replaced.
//!
//! Up to five runs make a clone, and a failure undoes only its own. They remove the containers of an earlier clone, create the new ones,
//! restore, deploy certificates, and start. The data of an earlier clone stay until the new one is ready.
//!
//! ```no_run
//! use kbo::onto::Onto;
//! use kbo::prelude::*;
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! let original = Kbo::from_file("kbo.toml")?.store_alone().open().await?;
//! let backup = original.find("latest", Wanted::Whole).await?;
//! let onto = Onto::from_file("test.toml")?.new_cluster_id(true);
//! let plan = original.plan_onto(backup, &onto, Kbo::new(onto.config().clone())).await?;
//! println!("{plan}");
//! println!("{}", plan.run(|_| {}).await?.verdict);
//! # Ok(()) }
//! ```

pub use crate::runs::onto::{Onto, OntoPlan, OntoReport, Restored};
