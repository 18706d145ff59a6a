//! The rules for stored backups: whose they are, whether they are sound, and which of them stay.

pub mod belonging;
pub mod health;
pub mod last_run;
pub mod lineage;
pub(crate) mod overview;
pub mod retention;
pub mod rotation;
