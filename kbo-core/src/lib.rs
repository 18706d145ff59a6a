//! The domain of kbo: the model of a cluster, the order in which it stops and starts, and the steps of a run with their
//! undo.
//!
//! No I/O: everything outside the process is behind the [`ports`].

pub mod agent;
pub mod belonging;
pub mod cancel;
pub mod config;
pub mod container;
pub mod deploy;
mod finding;
pub mod floor;
pub mod hazard;
pub mod health;
pub mod hold;
pub mod ids;
pub mod inventory;
mod job;
pub mod journal;
pub mod last_run;
pub mod lineage;
pub mod machine;
pub mod manifest;
pub mod orchestrator;
mod overview;
pub mod plan;
pub mod planted;
pub mod ports;
pub mod preflight;
pub mod punctual;
pub mod rehearsal;
pub mod replaced;
pub mod report;
pub mod retention;
pub mod rotation;
mod sasl;
pub mod secret;
pub mod served;
pub mod settings;
pub mod ssh_config;
pub mod streams;
pub mod text;
pub mod topics;
pub mod undo;
pub mod whose;

/// The former name of [`replaced`].
pub use replaced as kept;
