//! Access to nodes: one agent, several carriers.
//!
//! [`local::LocalNode`] is the only code that touches a node's files and its container engine. [`agent`] serves it over a pair
//! of byte streams; a [`carrier::Carrier`] brings the agent to a node and opens those streams.

pub mod agent;
mod binary;
pub mod carrier;
mod complaints;
pub mod docker;
pub mod drill;
mod engine_api;
pub mod kafka;
mod linked;
pub mod local;
pub mod process;
pub mod ssh;
pub mod survey;
mod system_clock;

pub use system_clock::SystemClock;

/// Fills `bytes` with cryptographically secure random data.
///
/// # Errors
/// Fails if the system has no source of randomness.
pub fn random(bytes: &mut [u8]) -> std::io::Result<()> {
    openssl::rand::rand_bytes(bytes).map_err(std::io::Error::other)
}
