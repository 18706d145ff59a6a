//! More ports for a host whose ports the engine forwards. An engine cannot add any to a container that runs, so a further container
//! publishes them and passes each connection on to the same port of the host.
//!
//! Once it listens, it opens one connection of its own to the host, its lifeline. It ends when that connection does.

#[cfg(target_os = "linux")]
pub(crate) mod server;

use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::Path;

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::NodeError;
use kbo_transport::carriers::unique_tag;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ports::Offer;
use super::{Hosts, network};
use crate::drill::sandbox::body;
use crate::line::failed;

/// The variable that makes the host's program a forwarder. It has the host's address and the [`Route`], as JSON.
pub(super) const ROUTE: &str = "KBO_FORWARD";
/// The label of a forwarder. Its value is the id of its host.
pub(super) const LABEL: &str = "kbo.forwards";

/// The ports of a host to which a forwarder connects.
#[derive(Serialize, Deserialize)]
pub(super) struct Route {
    pub(super) ports: Range<u16>,
    pub(super) lifeline: u16,
}

impl Hosts {
    /// Starts a forwarder, and returns its ports.
    pub(super) async fn forward(
        &self,
        host: &ContainerInspectResponse,
        route: Route,
        interface: Ipv4Addr,
        program: &Path,
    ) -> Result<Vec<Offer>, NodeError> {
        let [id, name, image] = [&host.id, &host.name, &host.image].map(|text| text.as_deref().unwrap_or_default());
        let name = format!("{}-ports-{:.8}", name.trim_start_matches('/'), unique_tag());
        let address = network::address(host).ok_or_else(|| failed("the container of the branches has no address"))?;
        let mut body = body((LABEL, id), image);
        body["Env"] = json!([format!("{ROUTE}={}", json!([address, route]))]);
        body["HostConfig"]["NetworkMode"] = json!("bridge");
        body["HostConfig"]["CapDrop"] = json!(["NET_RAW"]);
        network::publish(&mut body, route.ports.clone(), interface);
        self.engine.run_detached(&name, body, program, "branch-agent").await?;
        let found = self.engine.inspect(&name).await?;
        let ports = found.and_then(|found| network::published(&found, route.ports));
        let ports = ports.ok_or_else(|| failed(&format!("the container {name} has ended, or has got no ports")))?;
        Ok(ports.into_iter().map(Offer::forwarded).collect())
    }
}
