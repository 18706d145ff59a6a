//! Rehearsals: a backup is started in throwaway containers, and everything that it serves is compared with its archives.

mod engine;
pub(crate) mod preflight;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use kbo_archive::topics::{Opened, Watch, holdings};
use kbo_core::backups::health::{Check, Verdict};
pub(crate) use kbo_core::ids::BackupId;
use kbo_core::ids::RunId;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::orchestrator::note;
use kbo_core::ports::data::reuse::{Delivery, Selection};
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::ports::topics::StagedPartition;
pub use kbo_core::rehearsal::Rehearsal;
use kbo_core::text::{agreeing, counted};
use kbo_core::topics::Holdings;
use kbo_sandbox::drill::{Line, Sandbox, Subject};
pub(crate) use kbo_transport::carriers::ssh::SshSettings;
use kbo_transport::carriers::ssh::relay::Relay;
use kbo_transport::engine_api::sockets::DOCKER_SOCKET;
use preflight::{heap, image, is_own_kafka, refuse_tiered, startable};
use serde::Serialize;

use crate::access::transports::blocking;
use crate::{Cluster, Error, Outcome};

/// The command, in the record of a backup's health.
const BY: &str = "drill";

/// How to rehearse.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Drill {
    /// The engine that runs the containers.
    pub on: Engine,
    /// An image for all nodes instead of their own, to rehearse an upgrade. A failure in it does not count against the backup.
    pub image: Option<String>,
    /// Whether only the ends of each partition are read.
    pub sample: bool,
    /// Whether the containers stay, unless the rehearsal is interrupted.
    pub keep: bool,
}

/// A container engine.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Engine {
    /// That of this machine.
    #[default]
    Local,
    /// The one at `unix:///PATH` or `tcp://HOST:PORT`.
    At(String),
    /// That of a host.
    Ssh(Box<SshSettings>),
}

/// How far a rehearsal is, or a [branch](crate::branch).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DrillEvent<'a> {
    /// A step begins.
    Step {
        /// What is done, for people.
        title: &'a str,
        /// The bytes that it reads; 0 if they are not known.
        bytes: u64,
    },
    /// The step has read so many bytes.
    Read(u64),
    /// Something that the rehearsal cannot show, or could not clear up.
    Warning(&'a str),
}

/// A rehearsal that has come to its end.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Drilled {
    /// The backup.
    pub id: BackupId,
    /// What was found.
    #[serde(flatten)]
    pub rehearsal: Rehearsal,
    /// Whether it has failed under another Kafka than that of the backup. That says nothing of the backup, and is not recorded with it.
    pub blames_image: bool,
    /// How long all of it took.
    pub seconds: f64,
    /// The container that holds the others, if they were kept.
    pub kept: Option<String>,
    /// `host:port` of the brokers, within these containers.
    pub brokers: Vec<String>,
    /// What was told as [`DrillEvent::Warning`].
    pub warnings: Vec<String>,
}

impl Drilled {
    /// [`Outcome::Damaged`] if the backup has failed, and [`Outcome::Failed`] if the image may be to blame.
    pub fn outcome(&self) -> Outcome {
        if self.rehearsal.has_passed() {
            Outcome::Done
        } else if self.blames_image {
            Outcome::Failed
        } else {
            Outcome::Damaged
        }
    }

    /// The result in one sentence.
    pub fn verdict(&self) -> String {
        let (id, found) = (&self.id, &self.rehearsal);
        let under = match found.kafka_versions.as_slice() {
            [] => String::new(),
            versions => format!(" under Kafka {}", versions.join(" and ")),
        };
        let (None, Some(seconds)) = (found.findings.first(), found.operational_seconds) else {
            let first = found.findings.first().map_or("it did not start", String::as_str);
            if self.blames_image {
                return format!(
                    "the rehearsal of {id} has failed in {}{under}: {first}; the backup was not taken with that image, so this does not count against the backup",
                    found.images.join(" and ")
                );
            }
            return format!("backup {id} FAILED its rehearsal{under}: {first}");
        };
        format!(
            "backup {id} passed its rehearsal{under}: operational after {seconds:.0} s; {} {} {} and the offsets of {} are as in the backup",
            counted(found.records, "record"),
            if found.sampled { "at the ends of" } else { "in" },
            counted(found.partitions, "partition"),
            counted(found.groups, "group")
        )
    }
}

pub(crate) type Watcher<'a> = &'a (dyn Fn(DrillEvent<'_>) + Sync);

impl Cluster {
    /// Rehearses a backup with data. No node of the cluster is contacted, and no lock is taken. What is found is
    /// recorded in the health of the backup, unless it [blames the image](Drilled::blames_image).
    ///
    /// # Errors
    /// Fails if the backup could not be judged: [`Outcome::Refused`] if the engine lacks memory or disk space, or if topics are in tiered
    /// storage. What is wrong with the backup is not an error, but in [`Drilled::rehearsal`].
    pub async fn drill(
        &self,
        id: &BackupId,
        drill: &Drill,
        watch: impl Fn(DrillEvent<'_>) + Sync,
    ) -> Result<Drilled, Error> {
        let begun = Instant::now();
        // As long as it is open, no rotation removes it.
        let backup = self.unless_interrupted(self.look_into(id)).await??;
        let (manifest, warnings) = startable(backup.manifest())?;
        let images = manifest.nodes.iter().map(|node| image(node, drill.image.as_deref()));
        let images: Vec<String> = images.collect::<Result<BTreeSet<_>, _>>()?.into_iter().collect();
        let program = self.0.program.source();
        let title = "preparing the containers";
        watch(DrillEvent::Step { title, bytes: 0 });
        let (on, host, _relay) = self.unless_interrupted(self.reach(&drill.on, program)).await??;
        let opened = Sandbox::open(&host, &images, program, self.cancel()).await;
        let mut sandbox = opened.map_err(failed)?;
        let mut drilled = Drilled {
            id: id.clone(),
            rehearsal: Rehearsal::default(),
            blames_image: false,
            seconds: 0.0,
            kept: None,
            brokers: vec![],
            warnings,
        };
        let rehearsing = self.rehearse(&mut sandbox, &backup, manifest, drill, &mut drilled, &watch);
        let mut ended = self.unless_interrupted(rehearsing).await.and_then(|ended| ended);
        drilled.rehearsal.sampled = drill.sample;
        match &ended {
            Ok(()) if drilled.blames_image => {}
            Ok(()) => note(self.stores(), id, &Verdict::of_rehearsal(&drilled.rehearsal)).await,
            Err(damage) if damage.outcome == Outcome::Damaged => {
                // Kafka has not seen it. Another copy may be whole.
                note(self.stores(), id, &Verdict::failed(Check::Bytes, BY, &damage.message)).await;
                drilled.rehearsal.findings = vec![damage.message.clone()];
                ended = Ok(());
            }
            Err(_) => {}
        }
        if drill.keep && !drilled.brokers.is_empty() && !self.cancel().is_asked() && sandbox.keep().await.is_ok() {
            let name = sandbox.name().to_owned();
            ended = ended.map_err(|error| error.of(format!("in {name}, which is kept")));
            drilled.kept = Some(name);
        } else {
            let title = "removing the containers";
            watch(DrillEvent::Step { title, bytes: 0 });
            let left = sandbox.close().await;
            let text = |name| {
                format!("the container {name} could not be removed from {on}: docker rm --force --volumes {name}")
            };
            drilled.warnings.extend(left.iter().map(text));
        }
        drilled
            .warnings
            .iter()
            .for_each(|text| watch(DrillEvent::Warning(text)));
        ended?;
        drilled.seconds = begun.elapsed().as_secs_f64();
        let rehearsal = &mut drilled.rehearsal;
        (rehearsal.on, rehearsal.images) = (on, images);
        rehearsal.kbo_version = env!("CARGO_PKG_VERSION").to_owned();
        Ok(drilled)
    }

    /// The name of an engine for people, its address on this machine, and what keeps that open.
    async fn reach(&self, engine: &Engine, program: &Path) -> Result<(String, String, Option<Relay>), Error> {
        let socket = self.config().engine_socket.as_deref().unwrap_or(DOCKER_SOCKET);
        Ok(match engine {
            Engine::Local => match super::engine::chosen(Some(self.config()))? {
                socket if socket.starts_with("unix://") => ("local".to_owned(), socket, None),
                host => (host.clone(), host, None),
            },
            Engine::At(host) => (host.clone(), host.clone(), None),
            Engine::Ssh(settings) => {
                let mut settings = (**settings).clone();
                program.clone_into(&mut settings.agent_binary);
                let name = settings.host.clone();
                let relay = Relay::open(settings, socket).await.map_err(failed)?;
                (name, relay.host(), Some(relay))
            }
        })
    }

    async fn rehearse(
        &self,
        sandbox: &mut Sandbox,
        backup: &Arc<dyn Opened>,
        manifest: Manifest,
        drill: &Drill,
        drilled: &mut Drilled,
        watch: Watcher<'_>,
    ) -> Result<(), Error> {
        let step = |title: &str, bytes| watch(DrillEvent::Step { title, bytes });
        let heap = heap(&manifest, sandbox.room().await.map_err(failed)?)?;
        let holdings = self.indexes(backup).await?;
        refuse_tiered(&holdings, "rehearsal")?;

        step(&format!("unpacking {}", manifest.id), manifest.stored_bytes());
        let mut before = 0;
        for archive in &manifest.archives {
            let progress = |done: u64| watch(DrillEvent::Read(before + done.min(archive.size)));
            let unpacked = self
                .unpack(sandbox.line(), (&manifest.id, BY), archive, vec![], &progress)
                .await;
            unpacked.map_err(|error| error.of(&archive.name))?;
            before += archive.size;
        }
        if manifest.archives.len() == backup.manifest().archives.len() {
            note(self.stores(), &manifest.id, &Verdict::passed(Check::Bytes, BY)).await;
        }

        let replicas = holdings.iter().flat_map(|(_, holdings)| &holdings.replicas);
        let bytes = replicas.filter(|_| !drill.sample).map(|replica| replica.bytes).sum();
        step("reading the segments", bytes);
        let nodes = manifest.nodes.clone();
        let settings = &self.config().settings;
        let subject = Subject {
            manifest,
            holdings,
            sample: drill.sample,
            heap,
            ready_timeout: settings.ready_timeout,
            patience: settings.isr_timeout,
        };
        let prepared = sandbox.prepare(subject, &|done| watch(DrillEvent::Read(done))).await;
        let prepared = prepared.map_err(failed)?;
        drilled.warnings.extend(prepared.warnings);
        drilled.brokers = prepared.brokers;

        let (count, each) = (counted(nodes.len(), "node"), agreeing(nodes.len(), "| each"));
        step(&format!("starting {count} with up to {heap} MiB of heap{each}"), 0);
        for node in &nodes {
            sandbox
                .start(&node.name, &image(node, drill.image.as_deref())?)
                .await
                .map_err(failed)?;
        }
        let reading = std::sync::Once::new();
        let progress = |done: u64| {
            if done > 0 {
                reading.call_once(|| step("reading the records from the brokers", bytes));
                watch(DrillEvent::Read(done));
            }
        };
        drilled.rehearsal = sandbox.judge(&progress).await.map_err(failed)?;
        let is_own = |node| is_own_kafka(node, drill.image.as_deref(), &drilled.rehearsal);
        drilled.blames_image = !drilled.rehearsal.has_passed() && !nodes.iter().all(is_own);
        let ran = &drilled.rehearsal.kafka_versions;
        let mut then = nodes.iter().filter_map(|node| node.kafka_version.as_ref());
        if let Some(then) = then.find(|then| drill.image.is_none() && !ran.is_empty() && !ran.contains(then)) {
            let now = ran.join(" and ");
            drilled.warnings.push(format!(
                "the backup is of Kafka {then}, but its image has {now} by now; --image names another"
            ));
        }
        Ok(())
    }

    /// The index of each node's data, by the node's name.
    async fn indexes(&self, backup: &Arc<dyn Opened>) -> Result<Vec<(String, Holdings)>, Error> {
        let (opened, cancel) = (Arc::clone(backup), self.cancel().clone());
        let looking = blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            let found = holdings(&*opened, &watch)?.into_iter();
            Ok(found
                .map(|(archive, holdings)| (archive.node.to_string(), holdings))
                .collect())
        });
        looking.await?
    }

    /// Sends an archive to a container for the command `by`: these partitions of it, or all of it if there are none.
    pub(crate) async fn unpack(
        &self,
        line: &mut Line,
        (id, by): (&BackupId, &str),
        archive: &ArchiveRecord,
        partitions: Vec<StagedPartition>,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Error> {
        // As a whole, an archive is faster than most of it.
        let is_part =
            !partitions.is_empty() && partitions.iter().map(|one| one.bytes).sum::<u64>() < archive.raw_size / 4 * 3;
        let folders = Selection::Folders(partitions.iter().map(|one| one.folder.clone()).collect());
        let mut request = stage_request(archive, partitions);
        let mut source = if is_part && let Some(part) = self.stores().open_selection(id, &archive.name, folders).await?
        {
            request.changes.delivery = Delivery::Rest(0);
            part
        } else {
            self.stores().open_for_node(id, &archive.name).await?
        };
        let mut done = 0;
        line.unpack(&archive.node, request).await.map_err(failed)?;
        loop {
            let bytes = match source.next().await.map_err(StoreError::Stream) {
                Ok(Some(bytes)) => bytes,
                Ok(None) => break,
                Err(error) => {
                    if let Some(verdict) = Verdict::of_reading(by, Some(&error)) {
                        note(self.stores(), id, &verdict).await;
                    }
                    return Err(error.into());
                }
            };
            line.write(&bytes).await.map_err(failed)?;
            done += bytes.len() as u64;
            progress(done);
        }
        line.unpacked().await.map_err(failed)
    }
}

pub(crate) fn stage_request(archive: &ArchiveRecord, partitions: Vec<StagedPartition>) -> StageRequest {
    StageRequest {
        run: RunId::at(Timestamp::now()),
        dataset: archive.dataset,
        sha256: archive.sha256,
        hashed: archive.hashed,
        dirs: archive.dirs.clone(),
        raw_size: archive.unpacked_size(),
        partitions,
        changes: Default::default(),
    }
}

pub(crate) fn failed(error: NodeError) -> Error {
    let outcome = match error.kind {
        NodeErrorKind::Damaged => Outcome::Damaged,
        NodeErrorKind::Interrupted => Outcome::Interrupted,
        _ => Outcome::Failed,
    };
    Error::new(outcome, &error.message)
        .maybe_hint(error.hint.clone())
        .caused_by(error)
}
