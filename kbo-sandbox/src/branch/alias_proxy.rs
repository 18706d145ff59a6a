//! A fixed address of one branch that its host cannot have: a name on another network, or a port that the engine has to forward.
//!
//! A door is a container with that address. It shares the host's volume, and passes each connection through a socket in there, so it works
//! in whatever network the host is. Its first connection is its lifeline, which the host closes when the branch is removed.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bollard::models::ContainerInspectResponse;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_transport::carriers::unique_tag;
use kbo_transport::engine_api::containers;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::{AbortHandle, JoinSet};

use super::forwarder::{ARRIVAL, LABEL};
use super::hosts::PAUSE;
use super::{Hosts, PRIVATE};
use crate::drill::sandbox::body;

/// The variable that makes the host's program a door. It has the [`AliasProxy`], as JSON.
pub(super) const VARIABLE: &str = "KBO_DOOR";
/// Time for the door of a branch that was just removed to give up its address.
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
pub(super) struct AliasProxy {
    socket: PathBuf,
    port: u16,
    /// Without one, the engine forwards the port.
    alias: Option<Alias>,
}

/// The host's side of a door.
pub(super) struct Passage {
    pub(super) door: AliasProxy,
    task: AbortHandle,
    arrival: tokio::sync::watch::Receiver<bool>,
}

impl Passage {
    pub(super) fn to(gate: SocketAddr, port: u16, alias: Option<Alias>) -> io::Result<Self> {
        let socket = Path::new(PRIVATE).join(unique_tag());
        let (listener, (arrived, arrival)) = (UnixListener::bind(&socket)?, tokio::sync::watch::channel(false));
        let task = tokio::spawn(async move {
            let (_lifeline, mut clients) = (listener.accept().await, JoinSet::new());
            arrived.send_replace(true);
            loop {
                match listener.accept().await {
                    Ok((client, _)) => {
                        drop(clients.spawn(async move { carry(TcpStream::connect(gate).await?, client).await }))
                    }
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
                while clients.try_join_next().is_some() {}
            }
        });
        Ok(Self {
            door: AliasProxy { socket, port, alias },
            task: task.abort_handle(),
            arrival,
        })
    }

    /// Waits for the door to listen, and returns whether it does.
    pub(super) fn await_door(&self) -> bool {
        let begun = Instant::now();
        while !*self.arrival.borrow() && begun.elapsed() < ARRIVAL {
            std::thread::sleep(PAUSE / 10);
        }
        *self.arrival.borrow()
    }

    pub(super) fn close(&self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.door.socket);
    }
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
                return Err(NodeError::new(NodeErrorKind::Refused, text).hint("choose another --hostname"));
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
    pub(super) async fn open_door(
        &self,
        host: &ContainerInspectResponse,
        door: &AliasProxy,
        interface: Ipv4Addr,
        program: &Path,
    ) -> Result<(), NodeError> {
        let [id, name, image] = [&host.id, &host.name, &host.image].map(|text| text.as_deref().unwrap_or_default());
        let mut body = body((LABEL, id), image);
        body["Env"] = json!([format!("{VARIABLE}={}", json!(door))]);
        body["HostConfig"]["VolumesFrom"] = json!([id]);
        body["HostConfig"]["CapDrop"] = json!(["NET_RAW"]);
        if let Some(alias) = &door.alias {
            self.check_alias(alias).await?;
            body["HostConfig"]["NetworkMode"] = json!(alias.network);
            body["NetworkingConfig"]["EndpointsConfig"][&alias.network] = json!({ "Aliases": [alias.hostname] });
        } else {
            let port = format!("{}/tcp", door.port);
            body["HostConfig"]["NetworkMode"] = json!("bridge");
            body["ExposedPorts"][&port] = json!({});
            body["HostConfig"]["PortBindings"][&port] =
                json!([{ "HostIp": interface, "HostPort": door.port.to_string() }]);
        }
        let is_taken = |error: &NodeError| matches!(error.cause, Some(Cause::InUse | Cause::PortAllocated));
        let begun = Instant::now();
        loop {
            let name = format!("{}-door-{:.8}", name.trim_start_matches('/'), unique_tag());
            match self
                .engine
                .run_detached(&name, body.clone(), program, "branch-agent")
                .await
            {
                Err(error) if is_taken(&error) && begun.elapsed() < LEAVING => tokio::time::sleep(PAUSE).await,
                Err(error) if is_taken(&error) => return Err(taken(door.port)),
                ran => return ran,
            }
        }
    }
}

pub(super) fn taken(port: u16) -> NodeError {
    NodeError::new(NodeErrorKind::Refused, format!("the port {port} is taken"))
        .hint("choose another --port; `kbo branches` shows whether a branch has it")
}

/// The program of a door.
pub(super) async fn serve(door: &str) -> io::Result<()> {
    let AliasProxy { socket, port, .. } = serde_json::from_str(door)?;
    let (listener, mut lifeline) = (
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?,
        UnixStream::connect(&socket).await?,
    );
    loop {
        let socket = socket.clone();
        tokio::select! {
            _ = lifeline.read_u8() => return Ok(()),
            client = listener.accept() => match client {
                Ok((client, _)) => drop(tokio::spawn(async move { carry(client, UnixStream::connect(socket).await?).await })),
                Err(_) => tokio::time::sleep(PAUSE).await,
            },
        }
    }
}

async fn carry(mut outer: TcpStream, mut inner: UnixStream) -> io::Result<()> {
    outer.set_nodelay(true)?;
    copy_bidirectional(&mut outer, &mut inner).await.map(drop)
}
