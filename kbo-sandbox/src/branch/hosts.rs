//! The hosts of an engine, as the central machine sees them.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectImageOptions;
use kbo_archive::topics::Blueprint;
use kbo_core::manifest::Manifest;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_core::run::cancel::Cancel;
use kbo_kafka::client::Client;
use kbo_schemas::Schemas;
use kbo_transport::carriers::docker::Throwaway;
use kbo_transport::engine_api::containers::BRANCHES_PREFIX;
use serde::de::DeserializeOwned;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::alias::FixedAddress;
use super::owner::LABEL;
use super::ports::QUIET;
use super::shortcut::Shortcut;
use super::{
    BranchInfo, BranchList, BranchRequest, Demand, HostAddress, Network, Order, Owner, Purpose, ROOT, SOCKET, Settled,
    rota,
};
use crate::drill::sandbox::body;
use crate::line::{Line, SILENCE, failed};

/// How long another process may take between creating a host and starting it. After that it counts as killed.
const CREATING: Duration = Duration::from_secs(20);
/// Time to get a host that answers.
const OPENING: Duration = Duration::from_secs(90);
/// Time for a host that runs to answer.
const GREETING: Duration = Duration::from_secs(30);
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// An engine.
pub struct Hosts {
    pub(super) engine: Throwaway,
    address: String,
}

/// A line to a host. It can have one template, and one branch of that.
pub struct Host {
    pub line: Line,
    host_address: HostAddress,
    interface: Ipv4Addr,
    container: Box<ContainerInspectResponse>,
    program: PathBuf,
}

impl Hosts {
    pub async fn connect(address: &str) -> Result<Self, NodeError> {
        Ok(Self {
            engine: Throwaway::connect(address).await.map_err(|error| {
                if address.ends_with(":2376") { error.hint("kbo cannot use an engine with TLS: forward its socket with ssh, or in GitLab's CI use port 2375 and DOCKER_TLS_CERTDIR=\"\"") } else { error }
            })?,
            address: address.to_owned(),
        })
    }

    /// The name of the engine's machine, unless that is this one.
    pub fn machine(&self) -> Option<&str> {
        kbo_core::config::clear_tcp(&self.address, false).err()?;
        let authority = self.address.split('/').nth(2)?;
        Some(authority.rsplit_once(':').map_or(authority, |(name, _)| name))
    }

    /// Pulls an image unless the engine has it, and returns its id: a tag may move while a host runs.
    pub async fn pull(&self, image: &str) -> Result<String, NodeError> {
        self.engine.pull(image).await?;
        let found = self
            .engine
            .docker
            .inspect_image(image, None::<InspectImageOptions>)
            .await;
        let found = found.map_err(|error| self.engine.error(&format!("inspect the image {image}"), &error))?;
        Ok(found.id.unwrap_or_else(|| image.to_owned()))
    }

    /// Fails unless a host could be in this network.
    pub async fn check_network(&self, network: &Network) -> Result<(), NodeError> {
        network.identity(&self.engine).await.map(drop)
    }

    /// Connects to the host for an owner, an image and a network. If there is none, it starts one with a copy of `program`.
    /// Do not drop the future instead of using `cancel`: a container that never starts does not go by itself.
    pub async fn open(
        &self,
        owner: &Owner,
        image: &str,
        network: &Network,
        program: &Path,
        cancel: &Cancel,
    ) -> Result<Host, NodeError> {
        let build = build(program).map_err(|error| failed(&format!("cannot read {}: {error}", program.display())))?;
        let identity = format!(
            "{} {} {image} {} {build}",
            owner.cluster,
            owner.store,
            network.identity(&self.engine).await?,
        );
        let name = format!("{BRANCHES_PREFIX}{}", hex::encode(&Sha256::digest(identity)[..6]));
        let (begun, mut unstarted, mut starts) = (Instant::now(), None, 0);
        loop {
            let error = match self.engine.inspect(&name).await? {
                Some(found) if is_running(&found) => match self.greet(&found).await {
                    Ok(line) => {
                        return Ok(Host {
                            line,
                            host_address: network.host_address(&found)?,
                            interface: network.interface(),
                            container: Box::new(found),
                            program: program.to_owned(),
                        });
                    }
                    Err(error) => error,
                },
                Some(found) => {
                    let id = found.id.unwrap_or_default();
                    unstarted.take_if(|(known, _)| *known != id);
                    let (id, since) = unstarted.get_or_insert((id, Instant::now()));
                    if since.elapsed() > CREATING {
                        self.engine.remove(id).await;
                    }
                    failed(&format!("the container {name} does not start"))
                }
                None if starts == 3 => {
                    let error = failed(&format!("the container {name} ends as soon as it is started"));
                    return Err(error.hint("is the engine's disk full? see its log (journalctl -u docker)"));
                }
                None => match self.create(&name, owner, image, network, program).await {
                    Ok(()) => {
                        starts += 1;
                        continue;
                    }
                    // Another process was first.
                    Err(error) if error.cause == Some(Cause::InUse) => error,
                    // This one was so slow that another took it for killed.
                    Err(error) if begun.elapsed() > CREATING && error.kind == NodeErrorKind::Engine => error,
                    Err(error) => return Err(error),
                },
            };
            if cancel.is_asked() {
                return Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted"));
            }
            if begun.elapsed() > OPENING {
                return Err(error.hint("`kbo branches remove --all` removes that container with its branches"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn create(
        &self,
        name: &str,
        owner: &Owner,
        image: &str,
        network: &Network,
        program: &Path,
    ) -> Result<(), NodeError> {
        let mut body = body((LABEL, owner.cluster.as_str()), image);
        body["Labels"] = owner.labels();
        network.join(&self.engine, &self.address, &mut body).await?;
        body["Volumes"] = json!({ ROOT: {} });
        body["HostConfig"]["CapDrop"] = json!(["NET_RAW"]);
        body["HostConfig"]["LogConfig"] = json!({ "Type": "json-file", "Config": { "max-size": "10m" } });
        // Each branch has some sixty threads, and Podman allows 2,048 by default.
        let mut unlimited = body.clone();
        unlimited["HostConfig"]["PidsLimit"] = json!(-1);
        let run = |body| self.engine.run_detached(name, body, program, "branch-agent");
        match run(unlimited).await {
            // A rootless engine that lacks this controller sets no limit, and cannot lift one.
            Err(error) if error.cause == Some(Cause::NoPidsController) => run(body).await,
            ran => ran,
        }
    }

    pub(super) async fn greet(&self, host: &ContainerInspectResponse) -> Result<Line, NodeError> {
        let name = host.name.as_deref().unwrap_or_default().trim_start_matches('/');
        let hello = |mut line: Line| async move { line.ask::<()>(Order::Hello, &|_| {}).await.map(|()| line) };
        let by_shortcut = || async move {
            let pipe = Shortcut::of(host)?.connect().await?;
            hello(Line::new(name.to_owned(), pipe)).await.ok()
        };
        let greeting = async {
            if let Some(line) = by_shortcut().await {
                return Ok(line);
            }
            let pipe = self.engine.run_beside(host, &["relay-agent", SOCKET]).await?;
            let mut line = Line::new(name.to_owned(), pipe);
            // The relay announces itself.
            line.next_line().await?;
            let line = hello(line).await?;
            // A new host listens only now, and is about to get a template.
            Ok(by_shortcut().await.unwrap_or(line))
        };
        let greeted = tokio::time::timeout(GREETING, greeting).await;
        greeted.unwrap_or_else(|_| Err(failed(&format!("the container {name} does not answer"))))
    }
}

/// What tells a build of kbo from another of its version. A digest of the whole program would take a large part of a branch's time.
/// Its head has the linker's build id, for packages that give all files the same time.
fn build(program: &Path) -> std::io::Result<String> {
    let (file, mut head) = (kbo_disk::regular::open(program)?, vec![]);
    let meta = file.metadata()?;
    file.take(4096).read_to_end(&mut head)?;
    Ok(format!("{} {:?} {}", meta.len(), meta.modified()?, hex::encode(head)))
}

pub(super) fn is_running(container: &ContainerInspectResponse) -> bool {
    container
        .state
        .as_ref()
        .is_some_and(|state| state.running == Some(true))
}

impl Host {
    /// Takes the template of a backup, and returns whether it exists. If not, the caller checks, unpacks and seals it.
    pub async fn claim(&mut self, manifest: &Manifest, purpose: Purpose) -> Result<bool, NodeError> {
        // Two stores or files can have different backups under one id. The manifest has the hashes of all archives.
        let sum = hex::encode(Sha256::digest(json!([manifest, purpose]).to_string()));
        self.ask(Order::Claim(format!("{} {sum}", manifest.id))).await
    }

    /// Waits for long work. The host would take a line that is silent meanwhile for dead.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, NodeError> {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(SILENCE / 3, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.ask::<()>(Order::Hello).await?,
            }
        }
    }

    /// Refuses unless the host has room for a template of this size, and for a branch if one is to be started.
    pub async fn check(&mut self, bytes: u64, is_for_branches: bool) -> Result<(), NodeError> {
        self.ask(Order::Check(bytes, is_for_branches)).await
    }

    pub async fn seal(
        &mut self,
        manifest: Manifest,
        blueprint: Blueprint,
        schemas: Schemas,
        purpose: Purpose,
    ) -> Result<(), NodeError> {
        self.ask(Order::Seal(Box::new((manifest, blueprint, schemas, purpose))))
            .await
    }

    /// Starts a branch. One that is meant for this machine has answered this process when the call returns.
    pub async fn start(&mut self, hosts: &Hosts, wanted: BranchRequest) -> Result<BranchInfo, NodeError> {
        let keep = wanted.keep;
        let info = Box::pin(self.start_on_a_port(hosts, wanted)).await?;
        if let Err(error) = Box::pin(self.make_reachable(hosts, &info)).await {
            self.ask::<bool>(Order::Release).await?;
            return Err(error);
        }
        // Only now, so that no branch stays for ever whose start was interrupted.
        if keep {
            self.ask(Order::Detach(None)).await
        } else {
            Ok(info)
        }
    }

    async fn make_reachable(&mut self, hosts: &Hosts, info: &BranchInfo) -> Result<(), NodeError> {
        for proxy in self.ask::<Vec<FixedAddress>>(Order::FixedAddresses).await? {
            hosts
                .open_address(&self.container, &proxy, self.interface, &self.program)
                .await?;
        }
        self.ask::<()>(Order::AwaitProxies).await?;
        if info.network.is_some() {
            return Ok(());
        }
        // A name for the clients need not resolve here.
        let port = info.address.rsplit(':').next().unwrap_or_default();
        let address = format!("{}:{port}", hosts.machine().unwrap_or("127.0.0.1"));
        let asked = tokio::task::spawn_blocking(move || {
            let found = address
                .to_socket_addrs()
                .into_iter()
                .flatten()
                .find(SocketAddr::is_ipv4);
            let why = found.map_or(Some("it has no IPv4 address".to_owned()), |found| {
                Client::at(found).ask(|_| Ok(())).err().map(|error| error.to_string())
            })?;
            Some(format!(
                "the branch has started, but its port {address} does not lead to it from here: {why}"
            ))
        });
        match asked.await.unwrap_or_else(|error| Some(error.to_string())) {
            None => Ok(()),
            Some(text) => Err(NodeError::new(NodeErrorKind::Unreachable, text)
                .hint("if the engine is on another machine, run the clients in containers, and name their network with --network")),
        }
    }

    /// If no further ports can be had, it waits for a used one to become quiet.
    async fn start_on_a_port(&mut self, hosts: &Hosts, wanted: BranchRequest) -> Result<BranchInfo, NodeError> {
        let (mut first_miss, mut supplied) = (None, Ok(()));
        loop {
            if supplied.is_ok() {
                supplied = self.supply(hosts).await;
            }
            if let Some(info) = self
                .ask(Order::Start(wanted.clone().into(), self.host_address.clone()))
                .await?
            {
                return Ok(info);
            }
            if first_miss.get_or_insert_with(Instant::now).elapsed() > QUIET * 2 {
                let cause = supplied
                    .err()
                    .map(|error| format!("; {}", error.message))
                    .unwrap_or_default();
                let text = format!(
                    "there is no port for the branch: all are taken, or somebody still connects to them{cause}"
                );
                return Err(NodeError::new(NodeErrorKind::Declined, text).hint(
                    "close the clients of earlier branches, and remove a branch with `kbo branches remove NAME`",
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn supply(&mut self, hosts: &Hosts) -> Result<(), NodeError> {
        let offers = match self.ask(Order::Demand(self.host_address.clone())).await? {
            None => return Ok(()),
            Some(Demand::Forwarder(route)) => {
                hosts
                    .forward(&self.container, route, self.interface, &self.program)
                    .await?
            }
            Some(Demand::Ports(count)) => {
                let (address, now) = (
                    self.host_address.address,
                    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
                );
                let drawing = tokio::task::spawn_blocking(move || rota::draw(&rota::file(), address, count, now));
                drawing.await.unwrap_or_default()
            }
        };
        self.ask(Order::Supply(offers)).await
    }

    pub async fn reset(&mut self, name: &str) -> Result<BranchInfo, NodeError> {
        self.ask(Order::Reset(name.to_owned())).await
    }

    /// Waits until the branch shows all that it has acknowledged.
    pub async fn settle(&mut self, name: &str) -> Result<Settled, NodeError> {
        self.ask(Order::Settle(name.to_owned())).await
    }

    /// What is known of a branch now, if it exists.
    pub async fn info(&mut self, name: &str) -> Result<Option<BranchInfo>, NodeError> {
        let all: BranchList = self.ask(Order::List).await?;
        Ok(all.branches.into_iter().find(|branch| branch.name == name))
    }

    pub async fn detach(mut self, test: Option<String>) -> Result<BranchInfo, NodeError> {
        self.ask(Order::Detach(test)).await
    }

    /// Removes the branch, and returns whether its Kafka ran until now.
    pub async fn release(mut self) -> Result<bool, NodeError> {
        self.ask(Order::Release).await
    }

    pub(super) async fn ask<T: DeserializeOwned>(&mut self, order: Order) -> Result<T, NodeError> {
        self.line.ask(order, &|_| {}).await
    }
}
