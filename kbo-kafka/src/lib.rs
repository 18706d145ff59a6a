//! What kbo knows of Kafka itself. Nothing in here knows an engine, an agent or a carrier.
//!
//! | Module | Holds |
//! |---|---|
//! | [`files`] | readers of the files in a log dir |
//! | [`settings`] | what a node is configured with and started by |
//! | [`client`] | connections, logins and requests |
//! | [`remote`] | a whole cluster as the central machine sees it, for captures and replays |
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

pub mod client;
pub mod files;
pub mod remote;
pub mod settings;
