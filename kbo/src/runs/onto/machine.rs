//! The machine on which a node's container runs.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use kbo_core::config::Access;

const SSH_PORT: u16 = 22;

/// A machine, as far as the central machine can tell one from another.
#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    /// Its name or address in kbo.toml; `None` if it is reached without one.
    pub(super) address: Option<String>,
    /// What that name stands for here.
    pub(super) ips: BTreeSet<IpAddr>,
    /// Machines behind one address differ by this.
    ssh_port: Option<u16>,
    /// Whether it is the central machine.
    is_here: bool,
}

impl Machine {
    /// Blocks while a name is resolved.
    pub(super) fn of(access: &Access) -> Self {
        match access {
            Access::Ssh(ssh) => {
                let (host, port) = crate::access::transports::reached_at(ssh);
                Self::at(&host, Some(port))
            }
            Access::Docker { host, .. } if !host.starts_with("unix://") => {
                let place = host.split_once("://").map_or(host.as_str(), |(_, place)| place);
                let host = place.rsplit_once(':').map_or(place, |(host, _)| host);
                Self::at(host.trim_matches(['[', ']']), None)
            }
            Access::Pod(_) => Self::default(),
            Access::Docker { .. } | Access::Local => Self {
                is_here: true,
                ..Self::default()
            },
        }
    }

    fn at(host: &str, ssh_port: Option<u16>) -> Self {
        let found = (host, 0).to_socket_addrs().into_iter().flatten();
        let ips: BTreeSet<IpAddr> = found.map(|address| address.ip()).collect();
        // Another port of this machine usually leads into a virtual one.
        let is_forwarded = ssh_port.is_some_and(|port| port != SSH_PORT);
        Self {
            address: Some(host.to_ascii_lowercase()),
            is_here: !is_forwarded && ips.iter().any(|ip| UdpSocket::bind((*ip, 0)).is_ok()),
            ips,
            ssh_port,
        }
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        let is_one_address =
            (self.address.is_some() && self.address == other.address) || !self.ips.is_disjoint(&other.ips);
        let ports_differ = self
            .ssh_port
            .zip(other.ssh_port)
            .is_some_and(|(one, other)| one != other);
        (self.is_here && other.is_here) || (is_one_address && !ports_differ)
    }

    /// Its name and its addresses.
    pub(super) fn hosts(&self) -> impl Iterator<Item = String> {
        self.address
            .iter()
            .cloned()
            .chain(self.ips.iter().map(IpAddr::to_string))
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address.as_deref().unwrap_or("this machine"))
    }
}
