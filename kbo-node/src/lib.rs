//! What the agent does on a node. This is the only code that changes a node's files and its container. Nodes run Linux, so the crate is
//! empty elsewhere.
//!
//! | Module | Holds |
//! |---|---|
//! | [`data`] | the node's directories on the disk: snapshot, archive, stage and swap. It blocks |
//! | [`local`] | the node behind the ports: its runner, its freeze, its directories and its Kafka |
//! | [`agent`] | serves that node to the central machine, and keeps its leases |
//! | [`survey`] | finds the Kafkas of the machine, for `kbo init` |
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![cfg(target_os = "linux")]

pub mod agent;
pub mod data;
pub mod local;
pub mod survey;
