//! How clients reach a host. A branch has no passwords, so nobody else should.

use std::net::Ipv4Addr;
use std::ops::Range;

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::carriers::docker::Throwaway;
use kbo_transport::carriers::unique_tag;
use kbo_transport::engine_api::containers;
use serde_json::{Value, json};

use super::shortcut::Shortcut;
use super::{GUEST, HostAddress};

/// The ports that an engine forwards, if it has to. Each costs it a process, and more take a forwarder.
pub(super) const FORWARDED: Range<u16> = 9100..9132;
/// How the name of a container ends that looks at the engine's network.
pub(super) const PROBE: &str = "-probe";
const BOOT: &str = "/proc/sys/kernel/random/boot_id";
const NAMESPACE: &str = "/proc/self/ns/net";

/// Where the clients are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Network {
    /// They have the loopback interface of this process.
    Loopback,
    /// On other machines. The engine forwards ports from all its interfaces.
    Published,
    /// In containers on this network of the engine.
    Named(String),
    /// There are none, and no other process shares the host.
    Closed,
}

impl Network {
    /// What tells this network from all others, also from an earlier one with its name.
    pub(super) async fn identity(&self, engine: &Throwaway) -> Result<String, NodeError> {
        let name = match self {
            Self::Loopback => return Ok(own_loopback()),
            Self::Published => return Ok("published".to_owned()),
            Self::Closed => return Ok(unique_tag()),
            Self::Named(name) => name,
        };
        let found = engine.docker.inspect_network(name, None).await;
        let hint = "`docker network ls` shows the networks; without --network, a branch listens on 127.0.0.1";
        let found = found.map_err(|error| engine.error(&format!("find the network {name}"), &error).hint(hint))?;
        if matches!(found.driver.as_deref(), Some("host" | "null")) {
            let text = format!("a container gets no address of its own on the network {name}");
            return Err(NodeError::new(NodeErrorKind::Declined, text).hint(hint));
        }
        Ok(found.id.unwrap_or_else(|| name.clone()))
    }

    /// Puts the definition of a host into this network.
    pub(super) async fn join(&self, engine: &Throwaway, host: &str, body: &mut Value) -> Result<(), NodeError> {
        body["HostConfig"]["NetworkMode"] = match self {
            Self::Closed => json!("none"),
            Self::Named(name) => json!(name),
            Self::Published => {
                publish(body, FORWARDED, self.interface());
                json!("bridge")
            }
            Self::Loopback if shares_loopback(engine, body.clone()).await => {
                body["Env"] = Shortcut::variable().into_iter().collect();
                json!("host")
            }
            Self::Loopback => {
                let all = kbo_transport::survey::placed(host).await?;
                match all.iter().find(|placed| placed.own_mounts.is_some()) {
                    Some(own) => {
                        body["Env"] = Shortcut::variable().into_iter().chain([format!("{GUEST}=1")]).collect();
                        json!(format!("container:{}", own.id))
                    }
                    // The engine is rootless, or in a virtual machine.
                    None => {
                        publish(body, FORWARDED, self.interface());
                        json!("bridge")
                    }
                }
            }
        };
        Ok(())
    }

    /// Where the engine listens if it forwards ports.
    pub(super) fn interface(&self) -> Ipv4Addr {
        if *self == Self::Published {
            Ipv4Addr::UNSPECIFIED
        } else {
            Ipv4Addr::LOCALHOST
        }
    }

    /// Where clients reach a host that runs.
    pub(super) fn host_address(&self, host: &ContainerInspectResponse) -> Result<HostAddress, NodeError> {
        let Self::Named(name) = self else {
            let forwarded = published(host, FORWARDED).unwrap_or_default();
            return Ok(HostAddress {
                address: Ipv4Addr::LOCALHOST,
                network: None,
                forwarded,
            });
        };
        let address = address(host).ok_or_else(|| {
            let text = format!("the container of the branches has no IPv4 address on the network {name}");
            NodeError::new(NodeErrorKind::Declined, text)
                .hint("if it was disconnected, run `kbo branches remove --all`")
        })?;
        Ok(HostAddress {
            address,
            network: Some(name.clone()),
            forwarded: vec![],
        })
    }
}

/// Lets the engine forward ports of its choice to these ports of a container.
pub(super) fn publish(body: &mut Value, ports: Range<u16>, interface: Ipv4Addr) {
    for port in ports.map(|port| format!("{port}/tcp")) {
        body["ExposedPorts"][&port] = json!({});
        body["HostConfig"]["PortBindings"][&port] = json!([{ "HostIp": interface, "HostPort": "" }]);
    }
}

/// Each of these ports with the one that the engine forwards to it, if all have one.
pub(super) fn published(container: &ContainerInspectResponse, ports: Range<u16>) -> Option<Vec<(u16, u16)>> {
    let all = container.network_settings.as_ref()?.ports.as_ref()?;
    let outer = |port: u16| {
        let bindings = all.get(&format!("{port}/tcp"))?.as_ref()?;
        Some((port, bindings.first()?.host_port.as_ref()?.parse().ok()?))
    };
    ports.map(outer).collect()
}

pub(super) fn address(container: &ContainerInspectResponse) -> Option<Ipv4Addr> {
    let mut endpoints = container.network_settings.as_ref()?.networks.as_ref()?.values();
    endpoints.find_map(|endpoint| endpoint.ip_address.as_ref()?.parse().ok())
}

/// The kernel and the network namespace of this process, as `cat` and `readlink` print them.
fn own_loopback() -> String {
    let (boot, namespace) = (std::fs::read_to_string(BOOT), std::fs::read_link(NAMESPACE));
    format!(
        "{}{}\n",
        boot.unwrap_or_default(),
        namespace.unwrap_or_default().display()
    )
}

/// Whether the engine's network `host` is that of this process. An engine may also forbid that network.
async fn shares_loopback(engine: &Throwaway, mut body: Value) -> bool {
    body["HostConfig"] = json!({ "NetworkMode": "host" });
    body["Labels"] = json!({});
    body["Entrypoint"] = json!(["/bin/sh", "-c"]);
    body["Cmd"] = json!([format!("cat {BOOT}; readlink {NAMESPACE}")]);
    let Ok(body) = serde_json::from_value(body) else {
        return false;
    };
    let said = containers::output_of(
        &engine.docker,
        &format!("{}{}{PROBE}", containers::BRANCHES_PREFIX, unique_tag()),
        body,
    )
    .await;
    said.is_ok_and(|said| said == own_loopback())
}
