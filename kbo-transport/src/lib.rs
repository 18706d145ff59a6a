//! The way from the central machine to a node's agent.
//!
//! | Module | Holds |
//! |---|---|
//! | [`engine_api`], [`kubernetes`], [`systemd`] | clients of what runs Kafka. The agent uses them too |
//! | [`carriers`] | SSH, Docker, kubectl and a child process: each starts the agent and opens a pair of byte streams to it |
//! | [`agent`] | the protocol on those streams, and its client |
//! | [`survey`] | finds the Kafka containers of an engine, and the pods of a namespace |
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

pub mod agent;
pub mod carriers;
pub mod engine_api;
pub mod kubernetes;
pub mod linked;
pub mod survey;
pub mod system_clock;
pub mod systemd;

pub use system_clock::SystemClock;

/// Fills `bytes` with cryptographically secure random data.
///
/// # Errors
/// Fails if the system has no source of randomness.
pub fn random(bytes: &mut [u8]) -> std::io::Result<()> {
    openssl::rand::rand_bytes(bytes).map_err(std::io::Error::other)
}
