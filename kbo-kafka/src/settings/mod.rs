//! What a node's Kafka is configured with and started by: its properties, its container's variables, and its start scripts.

pub mod config;
pub mod launch;
pub mod portable;
pub mod properties;
pub mod provider;
pub(crate) mod quorum;
pub mod sources;
pub mod surroundings;
pub mod version;
