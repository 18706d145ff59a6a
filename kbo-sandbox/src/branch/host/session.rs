//! The orders of one line to a host.

use std::cell::Cell;
use std::io::Read;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_archive::topics::Blueprint;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::Manifest;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_node::data::partitions::Template;
use kbo_schemas::Schemas;
use kbo_transport::carriers::unique_tag;
use serde_json::{Value, json};

use super::daemon::Daemon;
use super::gate::Gate;
use super::jvm::Java;
use super::registry::{Branch, Scratch, Unpacked};
use super::server::{knows, prove};
use super::settings::{self, Settings};
use super::spares::Spares;
use super::{PRIVATE, applications, cannot};
use crate::branch::allowed::OF_COORDINATORS;
use crate::branch::ports::Offer;
use crate::branch::ports::pool::Shortage;
use crate::branch::proxy::Route;
use crate::branch::proxy::server::await_lifeline;
use crate::branch::{
    Adaptations, BranchInfo, BranchRequest, Demand, HostAddress, IMAGE_DATA, IMAGE_PORT, Order, Purpose, ROOT, Settled,
    TemplateInfo, allowed,
};
use crate::drill::setup::Properties;
use crate::drill::{holder, setup};
use crate::line::holder::Holder;
use crate::line::{SILENCE, failed};

/// What one line holds. Dropping it gives that up.
pub(crate) struct Session<'a> {
    host: &'static Daemon,
    socket: &'a UnixStream,
    /// The key of its template.
    key: String,
    /// The template while this line makes it.
    draft: Option<(Scratch, Template)>,
    is_maker: bool,
    backup: Option<Arc<Unpacked>>,
    branch: Option<String>,
    /// The settings that the user has asked for in its image.
    exported: Properties,
    /// For the lifeline of the forwarder that this line is starting.
    awaited: Option<Arc<TcpListener>>,
}

impl Holder for Session<'_> {
    type Order = Order;

    fn unpack(&mut self, node: &NodeName, request: &StageRequest, archive: &mut dyn Read) -> Result<(), NodeError> {
        let (folder, template) = self.draft.as_mut().ok_or_else(|| failed("no template is being made"))?;
        let done = Cell::new(0);
        let (progress, is_beyond) = (|bytes| done.set(bytes), || done.get() > request.raw_size);
        let unpacked = match request.dataset {
            Dataset::Config | Dataset::StreamsState => {
                holder::unpack(&folder.0.join("nodes"), node, request, archive, &progress, &is_beyond)
            }
            Dataset::Data => template
                .unpack(request, archive, &progress, &is_beyond)
                .map_err(NodeError::from),
        };
        if is_beyond() {
            return Err(NodeError::new(
                NodeErrorKind::Damaged,
                "it unpacks to more than its manifest says",
            ));
        }
        unpacked
    }

    fn obey(&mut self, order: Order, progress: &dyn Fn(u64)) -> Result<Value, NodeError> {
        let registry = || self.host.registry.lock();
        // After any other order than `Supply`, the forwarder has failed.
        let awaited = self.awaited.take();
        Ok(match order {
            Order::Hello => Value::Null,
            Order::List => json!(registry().list()),
            Order::Remove(name) => {
                let all = registry().list().branches;
                let found = all.iter().find(|branch| branch.name == name || branch.address == name);
                let server = found.and_then(|branch| registry().remove(&branch.name));
                json!(server.is_some())
            }
            Order::Reset(name) => json!(self.reset(&name)?),
            Order::FixedAddresses => json!(Vec::from_iter(
                self.gates()?
                    .iter()
                    .flat_map(|gate| &gate.passage)
                    .map(|passage| &passage.address)
            )),
            Order::AwaitProxies
                if self
                    .gates()?
                    .iter()
                    .flat_map(|gate| &gate.passage)
                    .all(|passage| passage.await_proxy()) =>
            {
                Value::Null
            }
            Order::AwaitProxies => {
                return Err(failed(
                    "the container with the branch's fixed address does not reach the branch",
                ));
            }
            Order::Claim(key) => json!(self.claim(key, progress)),
            Order::Check(bytes, is_for_branches) => {
                if is_for_branches {
                    self.host.java()?;
                } else {
                    settings::prefix()?;
                }
                self.host
                    .with_room(bytes, 0)?
                    .unfinished
                    .entry(self.key.clone())
                    .and_modify(|(_, reserved)| *reserved = bytes);
                Value::Null
            }
            Order::Seal(parts) => json!(self.seal(&parts.0, parts.1, parts.2, parts.3)?),
            Order::Demand(host_address) => json!(self.demand(&host_address).map_err(cannot("open a port"))?),
            Order::Supply(offers) => json!(self.supply(offers, awaited.as_deref())?),
            Order::Start(wanted, host_address) => json!(self.start(*wanted, &host_address)?),
            Order::Detach(test) => json!(self.detach(test)?),
            Order::Settle(name) => json!(self.settle(&name)?),
            Order::Log(name) => json!(registry().branches.get(&name).ok_or_else(removed)?.server.log()),
            Order::Release => json!(self.release()),
            Order::Export { lets_expire, settings } => json!(self.export(lets_expire, settings)?),
            Order::Prove => {
                let kafka = (Ipv4Addr::LOCALHOST, IMAGE_PORT).into();
                let served = prove(self.backup()?, kafka);
                if served.is_ok() {
                    knows(kafka, &self.exported)?;
                }
                json!(served)
            }
        })
    }
}

impl<'a> Session<'a> {
    pub(crate) fn new(host: &'static Daemon, socket: &'a UnixStream) -> Self {
        host.registry.lock().lines += 1;
        Self {
            host,
            socket,
            key: String::new(),
            draft: None,
            is_maker: false,
            backup: None,
            branch: None,
            exported: Properties::new(),
            awaited: None,
        }
    }

    fn backup(&self) -> Result<&Arc<Unpacked>, NodeError> {
        self.backup.as_ref().ok_or_else(|| failed("no template is claimed"))
    }

    fn claim(&mut self, key: String, progress: &dyn Fn(u64)) -> bool {
        self.key = key;
        let folder = Path::new(PRIVATE).join(unique_tag());
        loop {
            let mut registry = self.host.registry.lock();
            let known = registry.templates.get(&self.key).map(|one| &one.backup);
            self.backup = known.filter(|backup| backup.template.is_unchanged()).cloned();
            if self.backup.is_some() {
                return true;
            }
            if !registry.unfinished.contains_key(&self.key) {
                registry.unfinished.insert(self.key.clone(), (folder.clone(), 0));
                break;
            }
            drop(registry);
            progress(0);
            std::thread::sleep(Duration::from_millis(50));
        }
        // Others wait for this line, so it must not hang for ever.
        let _ = self.socket.set_read_timeout(Some(SILENCE));
        (self.is_maker, self.draft) = (
            true,
            Some((Scratch(folder.clone()), Template::new(folder.join("partitions")))),
        );
        false
    }

    fn seal(
        &mut self,
        manifest: &Manifest,
        blueprint: Blueprint,
        schemas: Schemas,
        purpose: Purpose,
    ) -> Result<(), NodeError> {
        let (folder, mut template) = self.draft.take().ok_or_else(|| failed("no template is being made"))?;
        let Blueprint {
            mut metadata,
            unfinished,
            mut expectation,
            mut warnings,
            ..
        } = blueprint;
        for (partition, keys) in &unfinished {
            template.delete_keys(partition, keys, &metadata)?;
        }
        for (topic, _) in OF_COORDINATORS {
            template.merge(topic, &mut metadata)?;
        }
        warnings.extend(applications::isolate(&mut template, &mut expectation, purpose)?);
        if purpose.is_image {
            template.drop_deleted()?;
            if !schemas.is_empty() {
                warnings.push("an image has no Schema Registry, so clients do not get the schemas of its source; a branch has one".to_owned());
            }
        }
        // The configuration has keys and passwords, so it goes as soon as it is read.
        let nodes = Scratch(folder.0.join("nodes"));
        let is_capture = manifest.is_capture();
        let broker = manifest.nodes.iter().find(|node| node.role.is_broker() && !is_capture);
        let config = broker.map(|node| setup::configuration(&nodes.0, manifest, node, &mut warnings));
        let own = setup::own_properties(&config.unwrap_or_default());
        let mut properties = setup::portable(&own);
        properties.retain(|key, value| allowed::is_of_kafka(key) && allowed::is_plain(value));
        let captured = manifest.source.iter().flat_map(|source| source.settings.clone());
        properties.extend(captured.filter(|(key, value)| allowed::objection(key, value).is_none()));
        let (then, now) = (
            broker.and_then(|node| node.kafka_version.as_ref()),
            self.host.java().ok().and_then(Java::kafka_version),
        );
        if let Some((then, now)) = then.zip(now.as_ref()).filter(|(then, now)| then != now) {
            warnings.push(format!("the backup is of Kafka {then}, and the image has {now}"));
        }
        let mut settings = Settings {
            properties,
            metadata,
            warnings,
            adaptations: Adaptations::default(),
            has_authorizer: own.get("authorizer.class.name").is_some_and(|class| !class.is_empty()),
            deletion_delay: None,
        };
        if is_capture {
            settings.of_capture(now.as_deref());
        }
        let backup = Arc::new(Unpacked {
            info: TemplateInfo {
                cluster: manifest.cluster.clone(),
                backup: manifest.id.clone(),
                bytes: template.sizes().0,
            },
            template,
            cluster_id: manifest
                .cluster_id
                .clone()
                .ok_or_else(|| failed("the backup has no cluster id"))?,
            settings,
            expectation,
            is_made_up: manifest.is_made_up(),
            schemas: Arc::new(schemas.checked().map_err(|error| failed(&error.to_string()))?),
            _folder: folder,
        });
        let _ = self.socket.set_read_timeout(None);
        let mut registry = self.host.registry.lock();
        let _changed = registry.templates.insert(self.key.clone(), Arc::clone(&backup).into());
        registry.unfinished.remove(&self.key);
        drop(registry);
        (self.is_maker, self.backup) = (false, Some(backup));
        Ok(())
    }

    fn demand(&mut self, host_address: &HostAddress) -> std::io::Result<Option<Demand>> {
        let (mut ports, mut awaited) = (self.host.ports.lock(), self.host.awaited.lock());
        Ok(match ports.shortage(host_address, Instant::now()) {
            Some(Shortage::Ports(count)) => Some(Demand::Ports(count)),
            Some(Shortage::Forwarded(ports)) if awaited.strong_count() == 0 => {
                let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?;
                listener.set_nonblocking(true)?;
                let lifeline = listener.local_addr()?.port();
                *awaited = Arc::downgrade(self.awaited.insert(Arc::new(listener)));
                Some(Demand::Forwarder(Route { ports, lifeline }))
            }
            _ => None,
        })
    }

    fn supply(&self, offers: Vec<Offer>, awaited: Option<&TcpListener>) -> Result<(), NodeError> {
        let lifeline = awaited.map(await_lifeline).transpose()?;
        let mut ports = self.host.ports.lock();
        if let Some(lifeline) = lifeline {
            ports.tie(lifeline, &offers).map_err(cannot("watch a connection"))?;
        }
        ports.supply(offers, Instant::now());
        Ok(())
    }

    fn start(
        &mut self,
        mut wanted: BranchRequest,
        host_address: &HostAddress,
    ) -> Result<Option<BranchInfo>, NodeError> {
        // Through a forwarded port, all clients are the engine.
        wanted.users.take_if(|_| !host_address.forwarded.is_empty());
        let (host, backup) = (self.host, self.backup()?);
        // A spare with retention would lose records while it waits.
        let has_spares = !wanted.is_last && !wanted.lets_expire && wanted.port.is_none() && wanted.alias.is_none();
        let hostname = wanted
            .hostname
            .clone()
            .unwrap_or_else(|| host_address.address.to_string())
            + ":";
        // If the start fails, the next attempt finds the template, and the user the container's log.
        host.registry.lock().renew(&self.key, &wanted, wanted.idle);
        let limit = Spares::limit(holder::room(ROOT)?.memory);
        drop(host.with_room(0, 0)?);
        let next_spare = || {
            let mut registry = host.registry.lock();
            let template = registry.templates.get_mut(&self.key).filter(|_| has_spares)?;
            template.spares.take(limit, Instant::now())
        };
        let spare = std::iter::from_fn(next_spare)
            .filter_map(|spare| spare.join().ok()?)
            .find(|server| !server.is_lost())
            .filter(|server| server.gates[0].address().starts_with(&hostname) && server.asked == wanted.settings);
        let server = match spare.map_or_else(|| host.start(backup, &wanted, host_address), |spare| Ok(Some(spare)))? {
            Some(server) if server.open(host.java()?, &wanted)? => server,
            _ => return Ok(None),
        };

        let (is_warm, mut registry) = (self.host.java()?.jvms_for(1) == 0, host.registry.lock());
        if let Some(one) = registry.templates.get_mut(&self.key).filter(|_| has_spares && is_warm) {
            let (backup, wanted, host_address) = (Arc::clone(&one.backup), wanted.clone(), host_address.clone());
            one.spares
                .refill(move || host.start(&backup, &wanted, &host_address).ok().flatten());
        }
        let branch = Branch::new(server, (&self.key, &backup.info), wanted, host_address.network.clone());
        let info = branch.info.clone();
        registry
            .branches
            .insert(self.branch.insert(info.name.clone()).clone(), branch);
        Ok(Some(info))
    }

    fn gates(&self) -> Result<Arc<[Gate]>, NodeError> {
        let registry = self.host.registry.lock();
        let branch = self.branch.as_ref().and_then(|name| registry.branches.get(name));
        Ok(Arc::clone(&branch.ok_or_else(removed)?.server.gates))
    }

    /// The old Kafka serves until the new one is proven, so a failure leaves the branch as it was.
    fn reset(&self, name: &str) -> Result<BranchInfo, NodeError> {
        let mut registry = self.host.registry.lock();
        let branch = registry.branches.get_mut(name).ok_or_else(removed)?;
        branch.detached = branch.detached.map(|_| Instant::now());
        let (gates, wanted, key) = (
            Arc::clone(&branch.server.gates),
            branch.wanted.clone(),
            branch.template.clone(),
        );
        let backup = registry.templates.get(&key).map(|one| Arc::clone(&one.backup));
        drop(registry);
        let backup = backup.filter(|backup| backup.template.is_unchanged());
        let backup =
            backup.ok_or_else(|| failed("the template of the branch has changed").hint("start a new branch"))?;
        let server = self.host.start_behind(gates, &backup, &wanted)?;

        let mut registry = self.host.registry.lock();
        let branch = registry.branches.get_mut(name).ok_or_else(removed)?;
        server.open(self.host.java()?, &wanted)?;
        server.begin_log(name);
        let old = std::mem::replace(&mut branch.server, server);
        let _ = std::thread::Builder::new().spawn(move || drop(old));
        Ok(branch.info())
    }

    fn settle(&self, name: &str) -> Result<Settled, NodeError> {
        let registry = self.host.registry.lock();
        let branch = registry.branches.get(name).ok_or_else(removed)?;
        if branch.server.is_lost() {
            return Err(failed(&format!(
                "the Kafka of the branch {name} has ended, and its records are gone"
            )));
        }
        let settling = branch.server.settling(branch.wanted.patience);
        drop(registry);
        settling()
    }

    fn detach(&mut self, test: Option<String>) -> Result<BranchInfo, NodeError> {
        let mut registry = self.host.registry.lock();
        let branch = self.branch.as_ref().and_then(|name| registry.branches.get_mut(name));
        let branch = branch.ok_or_else(removed)?;
        (branch.detached, branch.info.test) = (Some(Instant::now()), test);
        Ok(branch.info())
    }

    /// Removes the line's branch, and returns whether its Kafka ran until now. Nobody waits for the stop.
    fn release(&mut self) -> bool {
        let server = self
            .branch
            .take()
            .and_then(|name| self.host.registry.lock().remove(&name));
        let Some(server) = server else { return false };
        let ran = !server.is_lost();
        let _ = std::thread::Builder::new().spawn(move || drop(server));
        ran
    }

    fn export(
        &mut self,
        lets_expire: bool,
        asked: Properties,
    ) -> Result<(Vec<String>, String, Vec<String>), NodeError> {
        self.exported = asked;
        let (backup, version) = (self.backup()?, self.host.java().ok().and_then(Java::kafka_version));
        let mut settings = backup
            .settings
            .fitted(version.as_deref(), lets_expire)
            .with(&self.exported);
        let mut variables = settings.variables(&backup.cluster_id)?;
        // Testcontainers format the log dir with a cluster id of their own.
        backup
            .template
            .link(Path::new(&format!("{ROOT}{IMAGE_DATA}")), &settings.metadata, None)?;
        let advertised = format!("{}ADVERTISED_LISTENERS", settings::prefix()?);
        // The base image may have an address of its own.
        variables.push(format!("{advertised}="));
        Ok((variables, advertised, settings.warnings))
    }
}

fn removed() -> NodeError {
    failed("somebody has removed the branch")
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let is_detached = |name: &String| {
            self.host
                .registry
                .lock()
                .branches
                .get(name)
                .is_some_and(|branch| branch.detached.is_some())
        };
        if !self.branch.as_ref().is_some_and(is_detached) {
            self.release();
        }
        self.draft = None;
        let mut registry = self.host.registry.lock();
        registry.lines -= 1;
        if self.is_maker {
            registry.unfinished.remove(&self.key);
        }
    }
}
