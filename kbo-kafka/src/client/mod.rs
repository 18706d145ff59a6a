//! The Kafka client.
//!
//! A [`Client`] keeps connections to the brokers of a cluster, and each is a [`Broker`](admin::Broker), which has the requests. A request
//! is sent once, and [`patiently`] repeats it. On a node, [`credentials`] finds what lets kbo in, and [`prober`] the address at which the
//! node's own Kafka answers.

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
mod pool;
pub mod prober;
mod retry;
pub mod sasl;
#[cfg(test)]
mod tests;
pub mod tls;
pub(crate) mod wire;

pub use connection::ClientError;
pub use pool::Client;
pub use retry::patiently;
