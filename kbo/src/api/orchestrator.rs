//! Plans a run and takes it through its [phases](Phase), over any transports and any store.
//!
//! [`Kbo`](crate::Kbo) makes one from a kbo.toml. For tests, the fake cluster of the crate `kbo-testing` makes one that stays in memory.

pub use kbo_core::orchestrator::{BackupRequest, Orchestrator, Prepared, RestoreRequest};
pub use kbo_core::ports::monitor::Monitor;
pub use kbo_core::run::machine::Phase;
