//! What the lines of a host share: its templates and branches, the room for more, and when they expire.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::restore::served::Expectation;
use kbo_core::text::human;
use kbo_node::data::partitions::Template;
use kbo_schemas::Schemas;
use kbo_transport::carriers::unique_tag;

use super::gate::Gate;
use super::server::Server;
use super::settings::Settings;
use super::spares::Spares;
use crate::branch::{BranchInfo, BranchList, BranchRequest, BranchState, Endpoint, ROOT, Service, TemplateInfo};
use crate::drill::Room;
use crate::drill::holder::room;

/// How long a new host waits for its first line.
const GRACE: Duration = Duration::from_secs(10);
/// What is left to the branches that run. A full disk would end them all.
const RESERVE: Room = Room {
    memory: 128 << 20,
    disk: 256 << 20,
};
/// The memory of a JVM, of a Kafka in it, and of each partition. A partition's small files take about as much disk.
const JVM: u64 = 256 << 20;
const KAFKA: u64 = 40 << 20;
const PARTITION: u64 = 32 << 10;

pub(crate) struct Registry {
    pub(crate) templates: BTreeMap<String, CachedTemplate>,
    /// The keys of the templates that lines are making, each with its folder and the bytes that it will take.
    pub(crate) unfinished: BTreeMap<String, (PathBuf, u64)>,
    pub(crate) branches: BTreeMap<String, Branch>,
    pub(crate) lines: usize,
    /// The number of branches that are starting, whose memory does not show yet.
    pub(crate) starting: u64,
    /// The JVM stays warm so long after its last branch.
    expiry: Expiry,
}

/// A template, with what its branches need besides the files.
pub(crate) struct Unpacked {
    pub(crate) template: Template,
    pub(crate) info: TemplateInfo,
    pub(crate) cluster_id: ClusterId,
    pub(crate) settings: Settings,
    pub(crate) expectation: Expectation,
    pub(crate) is_made_up: bool,
    pub(crate) schemas: Arc<Schemas>,
    pub(crate) _folder: Scratch,
}

/// A folder that is removed when this is dropped.
pub(crate) struct Scratch(pub(super) PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A template that further lines can claim.
pub(crate) struct CachedTemplate {
    pub(crate) backup: Arc<Unpacked>,
    pub(crate) spares: Spares,
    expiry: Expiry,
}

impl From<Arc<Unpacked>> for CachedTemplate {
    fn from(backup: Arc<Unpacked>) -> Self {
        Self {
            backup,
            spares: Spares::default(),
            expiry: Expiry::of(Duration::ZERO),
        }
    }
}

pub(crate) struct Branch {
    pub(crate) server: Server,
    pub(crate) info: BranchInfo,
    pub(crate) wanted: BranchRequest,
    /// The key of its template.
    pub(crate) template: String,
    /// When its line has let go of it.
    pub(crate) detached: Option<Instant>,
}

/// A time that only moves on; `None` is for ever.
struct Expiry(Option<Instant>);

impl Expiry {
    fn of(time: Duration) -> Self {
        Self(Instant::now().checked_add(time))
    }

    fn extend(&mut self, time: Duration) {
        self.0 = self.0.zip(Self::of(time).0).map(|(old, new)| old.max(new));
    }

    fn has_come(&self) -> bool {
        self.0.is_some_and(|end| end <= Instant::now())
    }
}

impl Branch {
    pub(crate) fn new(
        server: Server,
        (key, template): (&str, &TemplateInfo),
        wanted: BranchRequest,
        network: Option<String>,
    ) -> Self {
        let has_registry = wanted.with_registry || !server.schema_registry.schemas().is_empty();
        let services = [(Service::Kafka, ""), (Service::SchemaRegistry, "http://")];
        let mut endpoints = vec![];
        for (service, scheme) in services.into_iter().take(1 + usize::from(has_registry)) {
            endpoints.extend(server.gates.iter().map(|gate| Endpoint {
                service,
                address: format!("{scheme}{}", gate.address()),
                network: gate.alias().map(|alias| alias.network.clone()).or(network.clone()),
            }));
        }
        let info = BranchInfo {
            endpoints,
            name: format!("{}-{:.8}", wanted.prefix, unique_tag()),
            address: server.gates[0].address().to_owned(),
            alias: wanted.alias.clone(),
            network,
            cluster: template.cluster.clone(),
            backup: template.backup.clone(),
            seed: wanted.seed.clone(),
            folder: wanted.folder.clone(),
            test: None,
            state: BranchState::Running,
            created: Timestamp::now(),
            expires: None,
            kept: wanted.keep,
            served: server.served.clone(),
            warnings: server.warnings.clone(),
            turned_away: vec![],
        };
        server.begin_log(&info.name);
        Self {
            server,
            info,
            wanted,
            template: key.to_owned(),
            detached: None,
        }
    }

    /// The time until it expires, if it does.
    fn time_left(&self) -> Option<Duration> {
        let detached = self.detached.filter(|_| !self.wanted.keep)?;
        Some(
            self.wanted.idle.saturating_sub(
                self.server
                    .gates
                    .iter()
                    .map(Gate::idle)
                    .fold(detached.elapsed(), Duration::min),
            ),
        )
    }

    pub(crate) fn info(&self) -> BranchInfo {
        BranchInfo {
            state: if self.server.is_lost() {
                BranchState::Lost
            } else {
                BranchState::Running
            },
            expires: self
                .time_left()
                .and_then(|left| Timestamp::now().checked_add(left).ok()),
            turned_away: self.server.gates[0].turned_away(),
            ..self.info.clone()
        }
    }
}

impl Registry {
    pub(crate) fn new() -> Self {
        Self {
            templates: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            branches: BTreeMap::new(),
            lines: 0,
            starting: 0,
            expiry: Expiry::of(GRACE),
        }
    }

    pub(crate) fn list(&self) -> BranchList {
        BranchList {
            branches: self.branches.values().map(Branch::info).collect(),
            templates: self.templates.values().map(|one| one.backup.info.clone()).collect(),
            silent: vec![],
        }
    }

    /// Takes a branch off the list and closes its port. The caller drops it without the lock.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Server> {
        let Branch {
            server,
            wanted,
            template,
            detached,
            ..
        } = self.branches.remove(name)?;
        server.gates.iter().for_each(Gate::close);
        self.renew(
            &template,
            &wanted,
            if wanted.keep && detached.is_some() {
                Duration::MAX
            } else {
                wanted.idle
            },
        );
        Some(server)
    }

    /// Notes that a template was in use just now, and keeps it for so long.
    pub(crate) fn renew(&mut self, template: &str, wanted: &BranchRequest, time: Duration) {
        self.expiry.extend(wanted.idle);
        if let Some(template) = self.templates.get_mut(template).filter(|_| !wanted.is_last) {
            template.expiry.extend(time);
        }
    }

    /// Takes out what has expired. The caller drops it without the lock.
    pub(crate) fn expire(&mut self) -> (Vec<Server>, Vec<(String, CachedTemplate)>) {
        let idle = self
            .branches
            .iter()
            .filter(|(_, branch)| branch.time_left() == Some(Duration::ZERO));
        let idle = Vec::from_iter(idle.map(|(name, _)| name.clone()));
        let mut servers = Vec::from_iter(idle.iter().filter_map(|name| self.remove(name)));
        let spares = self.templates.values_mut().map(|one| &mut one.spares);
        servers.extend(
            spares
                .filter(|spares| spares.is_in_a_lull(Instant::now()))
                .flat_map(Spares::retire),
        );
        (servers, self.take(&self.unused(Expiry::has_come)))
    }

    /// Takes out the templates that would expire some time, unless all of them would not make room for so many bytes. The caller drops
    /// them without the lock.
    pub(crate) fn evict(&mut self, bytes: u64, free: u64) -> Vec<(String, CachedTemplate)> {
        let unused = self.unused(|expiry| expiry.0.is_some());
        let gain: u64 = unused.iter().map(|key| self.templates[key].backup.info.bytes).sum();
        if bytes <= free + gain {
            self.take(&unused)
        } else {
            vec![]
        }
    }

    /// Whether a template is only in use because its spare is starting.
    pub(crate) fn starts_spares(&self) -> bool {
        self.templates.values().any(|one| one.spares.is_starting())
    }

    /// The keys of the templates that are due, and that neither a branch nor a line has.
    fn unused(&self, is_due: impl Fn(&Expiry) -> bool) -> Vec<String> {
        let unused = self.templates.iter().filter(|(key, one)| {
            let has_branch = self.branches.values().any(|branch| branch.template == **key);
            is_due(&one.expiry) && !has_branch && Arc::strong_count(&one.backup) == 1
        });
        unused.map(|(key, _)| key.clone()).collect()
    }

    fn take(&mut self, keys: &[String]) -> Vec<(String, CachedTemplate)> {
        keys.iter().filter_map(|key| self.templates.remove_entry(key)).collect()
    }

    /// Whether the host has nothing left to do.
    pub(crate) fn is_over(&self) -> bool {
        self.lines == 0 && self.branches.is_empty() && self.templates.is_empty() && self.expiry.has_come()
    }

    /// Refuses unless there is room for so many bytes and JVMs, and for one more Kafka with so many partitions.
    pub(crate) fn check_room(&self, bytes: u64, partitions: usize, jvms: u64) -> Result<(), NodeError> {
        let (free, partitions) = (room(ROOT)?, partitions as u64 * PARTITION);
        let memory = RESERVE.memory + (self.starting + 1) * (KAFKA + partitions) + jvms * JVM;
        let disk = self.unfinished.values().fold(
            bytes.saturating_add(RESERVE.disk + partitions),
            |sum, (folder, bytes)| {
                // What is written already is missing from the free space.
                sum.saturating_add(bytes.saturating_sub(written(folder)))
            },
        );
        for (what, needed, free) in [("disk space", disk, free.disk), ("memory", memory, free.memory)] {
            if free < needed {
                let (needed, free) = (human(needed), human(free));
                return Err(no_room(&format!(
                    "this needs {needed} of {what}, and the engine has {free} free"
                )));
            }
        }
        Ok(())
    }
}

/// Bytes of the files below a folder.
fn written(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => written(&entry.path()),
        meta => meta.map_or(0, |meta| meta.len()),
    });
    sizes.sum()
}

pub(crate) fn no_room(why: &str) -> NodeError {
    NodeError::new(NodeErrorKind::NoSpace, why)
        .hint("make room; `kbo branches` shows the branches, and `kbo branches remove --all` removes them")
}

#[cfg(test)]
mod tests;
