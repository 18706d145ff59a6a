//! The Kafka client. [`credentials`] finds what lets kbo in, and [`prober`] asks a node's own Kafka, one bounded try at a time. The caller
//! decides when to ask again.

pub mod admin;
pub(crate) mod connection;
pub mod credentials;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fake;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod jaas;
pub mod listener;
mod look;
mod messages;
pub mod network;
pub mod plain;
pub mod prober;
pub mod sasl;
#[cfg(test)]
mod tests;
pub mod tls;
pub(crate) mod wire;

// Its input, from kbo.toml and from the inspection of the container.

// What it is configured with.

// Whether a container is a Kafka node at all, for the survey.

// What it does with restored data.

// Whether it is ready.

// What the brokers of a rehearsal serve.
