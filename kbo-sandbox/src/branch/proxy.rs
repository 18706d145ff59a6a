//! A container that listens where a host cannot, and passes each connection on to the host.
//!
//! An engine cannot add ports or networks to a container that runs. So a proxy publishes further ports for all branches of a host, or has
//! the fixed address of one branch. It opens one connection of its own to the host, its lifeline, and ends when that does.

#[cfg(target_os = "linux")]
pub(crate) mod server;

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::NodeError;
use kbo_transport::carriers::unique_tag;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ports::Offer;
use super::{Hosts, network};
use crate::drill::sandbox::body;
use crate::line::failed;

/// The variable that makes the host's program a proxy. It has the [`Proxy`], as JSON.
pub(super) const VARIABLE: &str = "KBO_PROXY";
/// The label of a proxy. Its value is the id of its host.
pub(super) const LABEL: &str = "kbo.forwards";

#[derive(Serialize, Deserialize)]
pub(super) struct Proxy {
    /// The ports on which it listens, and where each leads.
    pub(super) routes: Vec<(u16, Upstream)>,
    pub(super) lifeline: Upstream,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Upstream {
    Port(SocketAddr),
    /// A socket in the host's volume, which works in whatever network the host is.
    Socket(PathBuf),
}

/// The ports of a host that are to be published, and the one for the lifeline.
#[derive(Serialize, Deserialize)]
pub(super) struct Route {
    pub(super) ports: Range<u16>,
    pub(super) lifeline: u16,
}

impl Proxy {
    /// Its container, on the engine's default network.
    pub(super) fn body(&self, host: &ContainerInspectResponse) -> Value {
        let [id, image] = [&host.id, &host.image].map(|text| text.as_deref().unwrap_or_default());
        let mut body = body((LABEL, id), image);
        body["Env"] = json!([format!("{VARIABLE}={}", json!(self))]);
        body["HostConfig"]["NetworkMode"] = json!("bridge");
        body["HostConfig"]["CapDrop"] = json!(["NET_RAW"]);
        body
    }
}

/// A name for a new proxy of this host.
pub(super) fn name(host: &ContainerInspectResponse, purpose: &str) -> String {
    let host = host.name.as_deref().unwrap_or_default().trim_start_matches('/');
    format!("{host}-{purpose}-{:.8}", unique_tag())
}

impl Hosts {
    /// Starts a proxy that publishes ports of a host, and returns them.
    pub(super) async fn forward(
        &self,
        host: &ContainerInspectResponse,
        route: Route,
        interface: Ipv4Addr,
        program: &Path,
    ) -> Result<Vec<Offer>, NodeError> {
        let address = network::address(host).ok_or_else(|| failed("the container of the branches has no address"))?;
        let at = |port| Upstream::Port((address, port).into());
        let proxy = Proxy {
            routes: route.ports.clone().map(|port| (port, at(port))).collect(),
            lifeline: at(route.lifeline),
        };
        let (name, mut body) = (name(host, "ports"), proxy.body(host));
        network::publish(&mut body, route.ports.clone(), interface);
        self.engine.run_detached(&name, body, program, "branch-agent").await?;
        let found = self.engine.inspect(&name).await?;
        let ports = found.and_then(|found| network::published(&found, route.ports));
        let ports = ports.ok_or_else(|| failed(&format!("the container {name} has ended, or has got no ports")))?;
        Ok(ports.into_iter().map(Offer::forwarded).collect())
    }
}
