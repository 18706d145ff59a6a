//! Gets a backup into the container of the branches, unless it is there.

use std::path::Path;

use kbo_archive::topics::{Blueprint, Watch};
use kbo_core::health::{Check, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::inventory::{Dataset, Runner};
use kbo_core::orchestrator::note;
use kbo_core::ports::store::BackupStore;
use kbo_transport::branch::{Host, Hosts, Network, Owner};

use super::{Home, LIVE, failed};
use crate::drill::preflight::{image, refuse_tiered};
use crate::drill::{DrillEvent, Watcher, local_engine};
use crate::serving::named_holdings;
use crate::transports::blocking;
use crate::{Cluster, Error, Outcome, Wanted};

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
    pub(super) warnings: Vec<String>,
}

impl Cluster {
    pub(super) async fn hosts(&self) -> Result<Hosts, Error> {
        Hosts::connect(&local_engine(Some(self.config()))).await.map_err(failed)
    }

    pub(super) async fn claim(
        &self,
        hosts: &Hosts,
        backup: &str,
        other_image: Option<&str>,
        network: &Network,
        watch: Watcher<'_>,
    ) -> Result<Claim, Error> {
        let owner = self.unless_interrupted(Home::of(self.config()).owner()).await??;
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
            let claim = live
                .cluster
                .claim_on(hosts, &owner, &live.id, other_image, network, watch)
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
        let mut claim = self
            .claim_on(hosts, &owner, &backup.id, other_image, network, watch)
            .await?;
        claim.warnings.extend(backup.lines().into_iter().skip(1));
        claim.name = backup.name.map_or(claim.name, |name| name.to_string());
        Ok(claim)
    }

    async fn claim_on(
        &self,
        hosts: &Hosts,
        owner: &Owner,
        id: &BackupId,
        other_image: Option<&str>,
        network: &Network,
        watch: Watcher<'_>,
    ) -> Result<Claim, Error> {
        let manifest = self.stores().manifest(id).await?;
        let broker = manifest.nodes.iter().find(|node| node.role.is_broker());
        let broker = broker.filter(|_| manifest.kind.datasets().contains(&Dataset::Data));
        let image = image(
            broker.ok_or_else(|| Error::usage(format!("backup {id} has no data of a broker")))?,
            other_image,
        )?;
        let pulled = self.unless_interrupted(hosts.pull(&image)).await?.map_err(failed)?;
        let program = self.0.program.file().unwrap_or(Path::new("/proc/self/exe"));
        let mut host = hosts
            .open(owner, &pulled, network, program, self.cancel())
            .await
            .map_err(failed)?;
        let is_new = !self.unless_interrupted(host.claim(&manifest)).await?.map_err(failed)?;
        if is_new {
            let unpacking = Box::pin(self.unpack_template(&mut host, id, *network != Network::Closed, watch));
            self.unless_interrupted(unpacking).await??;
        }
        let companions = manifest.companions.iter().filter(|_| is_new);
        let warnings = companions
            .map(|one| format!("the data of the companion {} are left out", one.name))
            .collect();
        Ok(Claim {
            host,
            image,
            id: id.clone(),
            name: self.name().to_string(),
            is_new,
            warnings,
        })
    }

    /// Sends the nodes' configuration, and one replica of each partition.
    async fn unpack_template(
        &self,
        host: &mut Host,
        id: &BackupId,
        is_for_branches: bool,
        watch: Watcher<'_>,
    ) -> Result<(), Error> {
        // As long as it is open, no rotation removes it.
        let backup = self.examine(id, BY).await?;
        let (opened, cancel) = (backup.clone(), self.cancel().clone());
        let planning = blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            let nodes = named_holdings(&*opened, &watch)?;
            refuse_tiered(&nodes, "branch")?;
            Ok::<_, Error>(Blueprint::of(&*opened, nodes, &watch)?)
        });
        let (mut blueprint, manifest) = (
            host.during(planning).await.map_err(failed)???,
            backup.manifest().without_companions(),
        );
        let bytes: u64 = blueprint.replicas.values().flatten().map(|replica| replica.bytes).sum();
        let copies = if is_for_branches { 1 } else { COPIES_FOR_AN_IMAGE };
        host.check(bytes.saturating_mul(copies), is_for_branches)
            .await
            .map_err(failed)?;
        watch(DrillEvent::Step {
            title: &format!("unpacking {id}"),
            bytes,
        });
        let mut before = 0;
        for archive in &manifest.archives {
            let replicas = blueprint.replicas.remove(&archive.name).unwrap_or_default();
            if archive.dataset == Dataset::Data && replicas.is_empty() {
                continue;
            }
            let share: u64 = replicas.iter().map(|replica| replica.bytes).sum();
            let progress = |done: u64| watch(DrillEvent::Read(before + done.min(share)));
            if let Err(error) = self
                .unpack(&mut host.line, (id, BY), archive, replicas, &progress)
                .await
            {
                let error = error.of(&archive.name);
                if error.outcome == Outcome::Damaged {
                    note(self.stores(), id, &Verdict::failed(Check::Bytes, BY, &error.message)).await;
                }
                return Err(error);
            }
            before += share;
        }
        host.seal(manifest, blueprint).await.map_err(failed)
    }
}
