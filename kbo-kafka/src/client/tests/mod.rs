//! The prober against servers that use Kafka's protocol, correctly or not.

mod borrowed;
mod certs;
mod credentials;
mod failures;
mod look;
mod questions;
mod sasl;
mod tls;

use std::time::Duration;

use super::listener::Addresses;
use super::prober::{Prober, Timeouts};
use super::tls::KafkaAccess;
use crate::settings::config::NodeKafkaConfig;
use crate::settings::properties::parse_properties;

/// Long enough for a busy machine, and short enough for a test.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(2),
    total: Duration::from_secs(4),
};

fn prober(properties: &str, access: KafkaAccess) -> Prober {
    let config = NodeKafkaConfig::from_properties(&parse_properties(properties), None).unwrap();
    Prober::new(config, Addresses::default(), access, TIMEOUTS)
}

/// Node 4, a broker with one PLAINTEXT listener.
fn broker(port: u16) -> Prober {
    prober(
        &format!("process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://127.0.0.1:{port}"),
        KafkaAccess::default(),
    )
}

/// Node 1, a controller with a PLAINTEXT listener.
fn controller(port: u16) -> Prober {
    let text =
        format!("process.roles=controller\nnode.id=1\nlisteners=CTL://127.0.0.1:{port}\ncontroller.listener.names=CTL");
    prober(&text, KafkaAccess::default())
}
