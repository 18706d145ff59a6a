//! A fixed address of one branch that its host cannot have: a name on another network, or a port that the engine has to forward.
//! A [`Proxy`] has that address.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_transport::engine_api::containers;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Hosts;
use super::hosts::PAUSE;
use super::proxy::{self, Proxy, Upstream};

/// Time for the proxy of a branch that was just removed to give up its address.
const LEAVING: Duration = Duration::from_secs(5);

/// A name and a port on a network of the engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// The engine's network.
    pub network: String,
    /// The name by which containers on it find the branch.
    pub hostname: String,
    /// Their port.
    pub port: u16,
}

impl Alias {
    pub fn new(network: String, hostname: String, port: u16) -> Self {
        Self {
            network,
            hostname,
            port,
        }
    }

    /// `HOST:PORT`, for `bootstrap.servers`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.hostname, self.port)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FixedAddress {
    pub(super) socket: PathBuf,
    pub(super) port: u16,
    /// Without one, the engine forwards the port.
    pub(super) alias: Option<Alias>,
}

impl Hosts {
    /// Refuses a name that a container has already, even a stopped one. The engine would give out both addresses, and clients of a real
    /// Kafka would lose their records to the branch.
    pub async fn check_alias(&self, alias: &Alias) -> Result<(), NodeError> {
        let (begun, network) = (
            Instant::now(),
            super::Network::Named(alias.network.clone())
                .identity(&self.engine)
                .await?,
        );
        while let Some(other) = self.bearer(&network, &alias.hostname).await? {
            if !containers::is_for_branches(&other) || begun.elapsed() > LEAVING {
                let text = format!(
                    "the container {other} has the name {} on the network {}",
                    alias.hostname, alias.network
                );
                return Err(NodeError::new(NodeErrorKind::Declined, text).hint("choose another --hostname"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn bearer(&self, network: &str, hostname: &str) -> Result<Option<String>, NodeError> {
        let all = containers::list(&self.engine.docker, &[]).await;
        for one in all.map_err(|error| self.engine.error("list the containers", &error))? {
            let Some(found) = self.engine.inspect(&one.id).await? else {
                continue;
            };
            let name = found.name.unwrap_or_default().trim_start_matches('/').to_owned();
            let own = [Some(name.clone()), found.config.and_then(|config| config.hostname)];
            for (called, endpoint) in found
                .network_settings
                .and_then(|settings| settings.networks)
                .unwrap_or_default()
            {
                let mut names = own.iter().flatten().chain(endpoint.aliases.iter().flatten());
                if names.any(|name| name.eq_ignore_ascii_case(hostname))
                    && super::Network::Named(called)
                        .identity(&self.engine)
                        .await
                        .is_ok_and(|id| id == network)
                {
                    return Ok(Some(name));
                }
            }
        }
        Ok(None)
    }

    /// `interface` is where the engine listens if it forwards the port.
    pub(super) async fn open_address(
        &self,
        host: &ContainerInspectResponse,
        fixed: &FixedAddress,
        interface: Ipv4Addr,
        program: &Path,
    ) -> Result<(), NodeError> {
        let socket = Upstream::Socket(fixed.socket.clone());
        let proxy = Proxy {
            routes: vec![(fixed.port, socket.clone())],
            lifeline: socket,
        };
        let mut body = proxy.body(host);
        body["HostConfig"]["VolumesFrom"] = json!([host.id]);
        if let Some(alias) = &fixed.alias {
            self.check_alias(alias).await?;
            body["HostConfig"]["NetworkMode"] = json!(alias.network);
            body["NetworkingConfig"]["EndpointsConfig"][&alias.network] = json!({ "Aliases": [alias.hostname] });
        } else {
            let port = format!("{}/tcp", fixed.port);
            body["ExposedPorts"][&port] = json!({});
            body["HostConfig"]["PortBindings"][&port] =
                json!([{ "HostIp": interface, "HostPort": fixed.port.to_string() }]);
        }
        let is_taken = |error: &NodeError| matches!(error.cause, Some(Cause::InUse | Cause::PortAllocated));
        let begun = Instant::now();
        loop {
            let name = proxy::name(host, "address");
            match self
                .engine
                .run_detached(&name, body.clone(), program, "branch-agent")
                .await
            {
                Err(error) if is_taken(&error) && begun.elapsed() < LEAVING => tokio::time::sleep(PAUSE).await,
                Err(error) if is_taken(&error) => return Err(taken(fixed.port)),
                ran => return ran,
            }
        }
    }
}

pub(super) fn taken(port: u16) -> NodeError {
    NodeError::new(NodeErrorKind::Declined, format!("the port {port} is taken"))
        .hint("choose another --port; `kbo branches` shows whether a branch has it")
}
