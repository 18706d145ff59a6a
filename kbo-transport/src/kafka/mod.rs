//! A node's own Kafka: what it is configured with, and whether it is ready.
//!
//! The rest of the crate may use only what this file exports. Files, environments, TLS, SASL and Kafka's protocol stay
//! inside, and nothing in here knows an engine, an agent or a carrier.
//!
//! It runs on the node (in the agent). [`NodeKafkaConfig`] says what the node's Kafka listens on, [`Credentials`] what lets kbo in, and
//! [`Prober`] asks: one bounded try at a time. When to ask again is the caller's to decide.
//!
//! Only [`remote`] runs on the central machine: it is the client with which records are replayed.

mod admin;
mod client;
mod config;
mod credentials;
#[cfg(feature = "fuzzing")]
mod fuzzing;
mod jaas;
mod launch;
mod listener;
mod look;
mod messages;
mod network;
mod plain;
mod prober;
mod properties;
mod provider;
mod quorum;
pub mod remote;
mod sasl;
mod sources;
mod surroundings;
#[cfg(test)]
mod tests;
mod tls;
mod version;
mod wire;

// Its input, from kbo.toml and from the inspection of the container.
pub use launch::Process;
pub use listener::Addresses;
pub use sasl::Sasl;
pub use surroundings::{EngineFiles, Surroundings};
pub use tls::KafkaAccess;

// What it is configured with.
pub use config::{Endpoint, NodeKafkaConfig};
pub use properties::parse as parse_properties;
pub(crate) use provider::OF_KUBERNETES;
pub(crate) use version::version_in;

// Whether a container is a Kafka node at all, for the survey.
pub(crate) use config::{TO_KRAFT, WITH_ZOOKEEPER};
pub(crate) use launch::{Image, Launch, Premises, Starts, is_of_vendor};
pub(crate) use sources::EffectiveConfig;
pub(crate) use surroundings::MAX_FILE;

// What it does with restored data.

// Whether it is ready.
pub use credentials::Credentials;
pub(crate) use network::Network;
pub use prober::{Answered, Prober, Timeouts};

// What the brokers of a rehearsal serve.
pub(crate) use admin::{Fetch, Fetched};
pub(crate) use plain::{Plain, Unanswered};

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use fuzzing::{decode_answers, read_jaas, read_scram_server};
#[cfg(test)]
pub(crate) use tests::living_broker;
