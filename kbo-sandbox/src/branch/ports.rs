//! The ports of a host. The client of a removed branch goes on trying its address, and would send its records to the next Kafka there.
//!
//! So a port listens for some time before a branch gets it, and whoever connects meanwhile *knocks*. A port that a client may know is given
//! out only after [`QUIET`] without a knock, and only after all others. The central machine supplies the ports: it draws them from its
//! `rota`, or starts a `proxy` if the engine has to forward them.

#[cfg(target_os = "linux")]
pub(crate) mod pool;

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Longer than clients wait between two attempts by default: 1 s in Java, 10 s in librdkafka, and about 30 s in some others.
pub(super) const QUIET: Duration = Duration::from_secs(40);

/// A port that the central machine has for a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// What clients are told.
    pub(super) address: SocketAddr,
    /// The port in the host to which that address is forwarded, if it is.
    pub(super) inner: Option<u16>,
    /// Whether a branch may have had it lately.
    pub(super) is_used: bool,
}

impl Offer {
    pub(super) fn forwarded((inner, outer): (u16, u16)) -> Self {
        Self {
            address: (Ipv4Addr::LOCALHOST, outer).into(),
            inner: Some(inner),
            is_used: false,
        }
    }
}
