//! Access to nodes: one agent, several carriers.
//!
//! | module | holds | imports |
//! |---|---|---|
//! | [`kafka`] | the Kafka client, and what reads a node's configuration | |
//! | `engine_api` | uses of a container engine's API that several modules share | |
//! | `kubernetes` | the same for Kubernetes | `kafka` |
//! | [`node`] | [`node::LocalNode`], the only code that changes a node's files and its container | `kafka`, `engine_api`, `kubernetes` |
//! | [`carriers`] | SSH, Docker, kubectl and a child process: each starts the agent on a node and opens a pair of byte streams to it | `node`, `engine_api`, `kubernetes` |
//! | [`agent`] | the protocol over those streams, its client and its server | `node`, `carriers`, `kafka`, `kubernetes` |
//! | [`survey`] | finds the Kafka containers of a machine | all above but `agent` |
//! | [`drill`] | the sandbox of a rehearsal | `carriers`, `kafka` |
//! | `branch` | the container of branches | all above |
//!
//! The feature `librdkafka`, which is on by default, builds the producer that replays records.

#![cfg_attr(
    not(target_os = "linux"),
    allow(
        dead_code,
        unused_imports,
        reason = "the servers on nodes and in containers are compiled only for Linux"
    )
)]

pub mod agent;
#[doc(hidden)]
pub mod branch;
pub mod carriers;
pub mod drill;
mod engine_api;
pub mod kafka;
#[doc(hidden)]
pub mod kubernetes;
mod linked;
pub mod node;
pub mod survey;
mod system_clock;

// Released paths.
pub use carriers::{self as carrier, docker, process, ssh};
pub use node as local;

pub use system_clock::SystemClock;

/// Fills `bytes` with cryptographically secure random data.
///
/// # Errors
/// Fails if the system has no source of randomness.
pub fn random(bytes: &mut [u8]) -> std::io::Result<()> {
    openssl::rand::rand_bytes(bytes).map_err(std::io::Error::other)
}
