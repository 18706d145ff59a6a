//! The domain of kbo: the model of a cluster, the order in which it stops and starts, and the steps of a run with their
//! undo.
//!
//! No I/O: everything outside the process is behind the [`ports`].
//!
//! | Module | Holds |
//! |---|---|
//! | [`config`], [`inventory`], [`container`] | the validated configuration, the only definition of the start and stop order, and definitions of containers |
//! | [`preflight`], [`plan`] | findings and plans. `plan/runbook.rs` has the phases and checks of every run |
//! | [`run`] | what every run has: phases, journal, undo and report |
//! | [`orchestrator`] | executes plans. `driver/` follows the runbook; backup, restore and undo each have a folder and a state of their own |
//! | [`agent`] | leases, and a node's own undo. It is behind ports, so the simulation runs the same code |
//! | [`backups`], [`restore`], [`rehearsal`], [`topics`] | rules for stored backups, the proof of a restore, the verdict of a rehearsal, and topics as data |
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

pub mod agent;
pub mod backups;
pub mod config;
pub mod container;
pub mod deploy;
pub mod flaw;
pub mod ids;
pub mod inventory;
pub mod manifest;
pub mod orchestrator;
pub mod plan;
pub mod planted;
pub mod ports;
pub mod preflight;
pub mod rehearsal;
pub mod restore;
pub mod run;
pub mod secret;
pub mod text;
pub mod topics;
