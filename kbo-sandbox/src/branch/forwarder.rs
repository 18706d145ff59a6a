//! More ports for a host whose ports the engine forwards. An engine cannot add any to a container that runs, so a further container
//! publishes them and passes each connection on to the same port of the host.
//!
//! Once it listens, it opens one connection of its own to the host, its lifeline. It ends when that connection does.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::carriers::unique_tag;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::AsyncReadExt;

use super::ports::Offer;
use super::{Hosts, network};
use crate::drill::sandbox::body;
use crate::line::failed;

/// The variable that makes the host's program a forwarder. It has the host's address and the [`Route`], as JSON.
pub(super) const ROUTE: &str = "KBO_FORWARD";
/// The label of a forwarder. Its value is the id of its host.
pub(super) const LABEL: &str = "kbo.forwards";
/// Time for a forwarder that runs to reach its host.
pub(super) const ARRIVAL: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(10);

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

/// The host's end of the lifeline. The listener must not block.
pub(super) fn await_lifeline(listener: &TcpListener) -> Result<TcpStream, NodeError> {
    let begun = Instant::now();
    while begun.elapsed() < ARRIVAL {
        if let Ok((lifeline, _)) = listener.accept() {
            return Ok(lifeline);
        }
        std::thread::sleep(PAUSE);
    }
    let text = "a container with further ports does not reach that of the branches on the engine's default network";
    Err(NodeError::new(NodeErrorKind::Unreachable, text))
}

/// The program of a forwarder.
pub(super) async fn serve(route: &str) -> io::Result<()> {
    let (host, route): (Ipv4Addr, Route) = serde_json::from_str(route)?;
    for port in route.ports {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((client, _)) => drop(tokio::spawn(carry(client, host, port))),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
        });
    }
    let mut lifeline = tokio::time::timeout(ARRIVAL, tokio::net::TcpStream::connect((host, route.lifeline))).await??;
    // A host that is taken off the network cannot close it.
    rustix::net::sockopt::set_socket_keepalive(&lifeline, true)?;
    rustix::net::sockopt::set_tcp_keepidle(&lifeline, Duration::from_secs(1))?;
    rustix::net::sockopt::set_tcp_keepintvl(&lifeline, Duration::from_secs(1))?;
    let _ = lifeline.read_u8().await;
    Ok(())
}

async fn carry(mut client: tokio::net::TcpStream, host: Ipv4Addr, port: u16) -> io::Result<()> {
    let mut gate = tokio::net::TcpStream::connect((host, port)).await?;
    client.set_nodelay(true).and(gate.set_nodelay(true))?;
    tokio::io::copy_bidirectional(&mut client, &mut gate).await.map(drop)
}
