//! The modules that the crate offers. They only name items; the code is in the folders beside this one.

pub mod backups;
pub mod branch;
pub mod certs;
pub mod check;
pub mod config;
pub mod discovery;
pub mod drill;
pub mod hooks;
pub mod onto;
pub mod orchestrator;
pub mod prelude;
pub mod replay;
pub mod report;
pub mod schedule;
pub mod seed;
pub mod status;
pub mod transport;
pub mod types;
