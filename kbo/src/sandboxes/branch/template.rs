//! Gets a backup into the container of the branches, unless it is there.

use std::time::Duration;

use kbo_archive::topics::{Blueprint, Opened, Watch};
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::inventory::{Dataset, Runner};
use kbo_core::manifest::ArchiveRecord;
use kbo_core::orchestrator::{Settings, note};
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::ports::topics::StagedPartition;
use kbo_core::topics::ClusterContents;
use kbo_sandbox::branch::{Host, Hosts, Network, Owner, Purpose};

use super::{Home, LIVE, failed};
use crate::access::program::Program;
use crate::access::transports::blocking;
use crate::error::unless_interrupted;
use crate::records::schemas;
use crate::runs::serving::named_holdings;
use crate::sandboxes::drill::preflight::{image, refuse_tiered};
use crate::sandboxes::drill::{DrillEvent, Watcher, stage_request};
use crate::sandboxes::engine;
use crate::sandboxes::seed::Seed;
use crate::{Cancel, Cluster, Error, Outcome, Wanted};

/// The command, in the record of a backup's health.
const BY: &str = "branch";
/// An image needs room for its template, its layer, which containerd keeps packed and unpacked, and the copy that Kafka's start makes.
const COPIES_FOR_AN_IMAGE: u64 = 4;

/// A host that has the template of a backup, and keeps it as long as this lives.
pub(super) struct Claim {
    pub(super) host: Host,
    /// The host's image.
    pub(super) image: String,
    pub(super) id: BackupId,
    /// The name of the backup, or else that of its cluster.
    pub(super) name: String,
    /// Whether it was unpacked just now.
    pub(super) is_new: bool,
    /// Whether its records were typed, or written into an empty branch.
    pub(super) is_made_up: bool,
    pub(super) warnings: Vec<String>,
}

/// The engine that gets a branch, and who asks for it.
pub(crate) struct Site {
    pub(super) hosts: Hosts,
    owner: Owner,
    program: Program,
    pub(super) cancel: Cancel,
    /// Time for Kafka to start.
    pub(super) patience: Duration,
}

/// What a branch is made of.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A backup, as the user has named it.
    Backup(&'a Cluster, &'a str),
    File(&'a Seed),
}

/// The same once the backup is found.
#[derive(Clone, Copy)]
enum Source<'a> {
    Store(&'a Cluster, &'a BackupId),
    File(&'a Seed),
}

impl Origin<'_> {
    pub(super) async fn site(self) -> Result<Site, Error> {
        let (config, home, program, cancel) = match self {
            Self::Backup(cluster, _) => (
                Some(cluster.config()),
                Home::of(cluster.config()),
                cluster.0.program.clone(),
                cluster.cancel(),
            ),
            Self::File(seed) => (
                None,
                Home::of_files()?.marked(),
                seed.program.found().await?,
                &seed.cancel,
            ),
        };
        Ok(Site {
            hosts: unless_interrupted(cancel, Hosts::connect(&engine::chosen(config)?))
                .await?
                .map_err(failed)?,
            owner: unless_interrupted(cancel, home.owner()).await??,
            program,
            cancel: cancel.clone(),
            patience: config.map_or(Settings::default().ready_timeout, |config| {
                config.settings.ready_timeout
            }),
        })
    }

    pub(super) async fn claim(
        self,
        site: &Site,
        other_image: Option<&str>,
        (network, purpose): (&Network, Purpose),
        watch: Watcher<'_>,
    ) -> Result<Claim, Error> {
        match self {
            Self::Backup(cluster, backup) => {
                Box::pin(cluster.claim(site, backup, other_image, (network, purpose), watch)).await
            }
            Self::File(seed) => Box::pin(Source::File(seed).claim(site, other_image, (network, purpose), watch)).await,
        }
    }
}

impl Cluster {
    async fn claim(
        &self,
        site: &Site,
        backup: &str,
        other_image: Option<&str>,
        (network, purpose): (&Network, Purpose),
        watch: Watcher<'_>,
    ) -> Result<Claim, Error> {
        let hosts = &site.hosts;
        if backup == LIVE {
            // A mistake in the request must not cost the cluster a freeze.
            hosts.check_network(network).await.map_err(failed)?;
            let broker = self
                .config()
                .cluster
                .start_order()
                .iter()
                .find(|node| node.role.is_broker());
            if let Some(image) = other_image {
                self.unless_interrupted(hosts.pull(image)).await?.map_err(failed)?;
            } else if let Some(service) = broker.filter(|node| node.runner == Runner::Service) {
                let error = Error::usage(format!("{} is a service, so it has no image", service.name));
                return Err(error.hint("name one with --image, such as apache/kafka of the same version"));
            }
            let live = Box::pin(self.back_up_live()).await?;
            let claim = Source::Store(&live.cluster, &live.id)
                .claim(site, other_image, (network, purpose), watch)
                .await;
            live.discard().await;
            return Ok(Claim {
                name: LIVE.to_owned(),
                ..claim?
            });
        }
        let backup = self
            .unless_interrupted(self.find(backup, Wanted::Datasets(&[Dataset::Data])))
            .await??;
        let mut claim = Source::Store(self, &backup.id)
            .claim(site, other_image, (network, purpose), watch)
            .await?;
        claim.warnings.extend(backup.lines().into_iter().skip(1));
        claim.name = backup.name.map_or(claim.name, |name| name.to_string());
        Ok(claim)
    }
}

impl Source<'_> {
    async fn claim(
        self,
        site: &Site,
        other_image: Option<&str>,
        (network, purpose): (&Network, Purpose),
        watch: Watcher<'_>,
    ) -> Result<Claim, Error> {
        let Site { hosts, cancel, .. } = site;
        let (manifest, name) = match self {
            Self::Store(cluster, id) => (cluster.stores().manifest(id).await?, cluster.name().to_string()),
            Self::File(seed) => (seed.backup.manifest().clone(), seed.name()),
        };
        let (id, broker) = (&manifest.id, manifest.nodes.iter().find(|node| node.role.is_broker()));
        let broker = broker.filter(|_| manifest.kind.datasets().contains(&Dataset::Data));
        let broker = broker.ok_or_else(|| Error::usage(format!("backup {id} has no data of a broker")))?;
        let image = match self {
            Self::Store(..) => image(broker, other_image)?,
            Self::File(seed) => seed.vetted_image(broker, other_image)?,
        };
        let pulled = unless_interrupted(cancel, hosts.pull(&image)).await?.map_err(failed)?;
        let program = site.program.source();
        let mut host = hosts
            .open(&site.owner, &pulled, network, program, cancel)
            .await
            .map_err(failed)?;
        let is_new = !unless_interrupted(cancel, host.claim(&manifest, purpose))
            .await?
            .map_err(failed)?;
        if is_new {
            let unpacking = Box::pin(self.unpack_template(&mut host, cancel, purpose, watch));
            unless_interrupted(cancel, unpacking).await??;
        }
        let companions = manifest.companions.iter().filter(|_| is_new);
        let warnings = companions
            .map(|one| format!("the data of the companion {} are left out", one.name))
            .collect();
        Ok(Claim {
            host,
            image,
            id: id.clone(),
            name,
            is_new,
            is_made_up: manifest.is_made_up(),
            warnings,
        })
    }

    /// Sends the nodes' configuration, and one replica of each partition.
    async fn unpack_template(
        self,
        host: &mut Host,
        cancel: &Cancel,
        purpose: Purpose,
        watch: Watcher<'_>,
    ) -> Result<(), Error> {
        // As long as it is open, no rotation removes it.
        let backup = match self {
            Self::Store(cluster, id) => cluster.examine(id, BY).await?,
            Self::File(seed) => seed.backup.clone(),
        };
        let (opened, cancel) = (backup.clone(), cancel.clone());
        let planning = blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            let nodes = named_holdings(&*opened, &watch)?;
            refuse_tiered(&nodes, "branch")?;
            let (schemas, warning) = schemas::of_backup(&*opened, &ClusterContents::of(nodes.clone()), &watch)?;
            let mut blueprint = Blueprint::of(&*opened, nodes, &watch)?;
            blueprint.warnings.extend(warning);
            Ok::<_, Error>((blueprint, schemas))
        });
        let ((mut blueprint, schemas), manifest) = (
            host.during(planning).await.map_err(failed)???,
            backup.manifest().without_companions(),
        );
        let bytes = size(blueprint.replicas.values().flatten());
        let mut archives = Vec::from_iter(&manifest.archives);
        archives.retain(|archive| archive.dataset != Dataset::Data || blueprint.replicas.contains_key(&archive.name));
        let (needed, title) = match self {
            Self::Store(_, id) => (bytes, format!("unpacking {id}")),
            // Its index may understate its partitions, but the host takes no more of an archive than the manifest says.
            Self::File(seed) => (
                archives
                    .iter()
                    .map(|archive| archive.unpacked_size())
                    .fold(0, u64::saturating_add),
                format!("unpacking {seed}"),
            ),
        };
        let copies = if purpose.is_image { COPIES_FOR_AN_IMAGE } else { 1 };
        host.check(needed.saturating_mul(copies), !purpose.is_image)
            .await
            .map_err(failed)?;
        if !archives.is_empty() {
            watch(DrillEvent::Step { title: &title, bytes });
        }
        let mut before = 0_u64;
        for archive in archives {
            let replicas = blueprint.replicas.remove(&archive.name).unwrap_or_default();
            let share = size(&replicas);
            let progress = |done: u64| watch(DrillEvent::Read(before.saturating_add(done.min(share))));
            let sent = match self {
                Self::Store(cluster, id) => {
                    cluster
                        .unpack(&mut host.line, (id, BY), archive, replicas, &progress)
                        .await
                }
                Self::File(seed) => send(seed, host, archive, replicas, &progress).await,
            };
            if let Err(error) = sent.map_err(|error| error.of(&archive.name)) {
                if let (Self::Store(cluster, id), Outcome::Damaged) = (self, error.outcome) {
                    note(cluster.stores(), id, &Verdict::failed(Check::Bytes, BY, &error.message)).await;
                }
                return Err(error);
            }
            before = before.saturating_add(share);
        }
        host.seal(manifest, blueprint, schemas, purpose).await.map_err(failed)
    }
}

fn size<'a>(replicas: impl IntoIterator<Item = &'a StagedPartition>) -> u64 {
    replicas
        .into_iter()
        .fold(0, |sum, replica| sum.saturating_add(replica.bytes))
}

async fn send(
    seed: &Seed,
    host: &mut Host,
    archive: &ArchiveRecord,
    replicas: Vec<StagedPartition>,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(), Error> {
    let (mut source, mut done) = (seed.backup.stream(archive)?, 0_u64);
    host.line
        .unpack(&archive.node, stage_request(archive, replicas))
        .await
        .map_err(failed)?;
    while let Some(bytes) = source.next().await.map_err(StoreError::Stream)? {
        host.line.write(&bytes).await.map_err(failed)?;
        done += bytes.len() as u64;
        progress((done * 1000 / archive.size).saturating_mul(archive.raw_size) / 1000);
    }
    host.line.unpacked().await.map_err(failed)
}
