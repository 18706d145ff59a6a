//! What Kafka has to serve after a restore, and the holds that keep it from deleting that.

use std::collections::BTreeMap;

use kbo_archive::topics::{Opened, Watch, holdings, live, metadata_log, parse_index};
use kbo_core::ids::{BackupId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{FileKind, Manifest, Sha256};
use kbo_core::orchestrator::ServingOptions;
use kbo_core::ports::data::reuse::{Selection, StableOffsets};
use kbo_core::restore::hold::{Hold, Restores};
use kbo_core::restore::served::Expectation;
use kbo_core::run::report::{Outcome, chain};
use kbo_core::topics::{Holdings, Metadata};

use super::onto::voter_hosts;
use super::session::Session;
use crate::cluster::Cluster;
use crate::error::Error;

impl Cluster {
    /// What restores have left: the holds in force on the retention of topics, and a restore that the next start proves.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    #[doc(hidden)]
    pub async fn restores(&self) -> Result<Restores, Error> {
        Ok(self.0.orchestrator.restores().await?)
    }

    /// What the restore of a whole backup has to serve, or why that is unknown. Staging reports a backup that cannot be read.
    pub(crate) async fn expectation(&self, id: &BackupId) -> Result<ServingOptions, Error> {
        let directly = self.read_backup(id, |opened, _| {
            let (manifest, mut nodes) = (opened.manifest(), vec![]);
            for archive in manifest.log_archives() {
                let Some(index) = opened.index(archive)? else {
                    return Ok(None);
                };
                nodes.push((archive.name.clone(), parse_index(&index)?));
            }
            Ok(Some((manifest.clone(), nodes)))
        });
        let reading = async {
            match self.served_indexes(id).await {
                None => directly.await,
                served => Ok(served),
            }
        };
        // The thread may hang on the store's disk.
        let limit = self.config().settings.store_timeout;
        let mut options = of_files();
        match self.unless_interrupted(tokio::time::timeout(limit, reading)).await? {
            Ok(Ok(Some((manifest, nodes)))) => {
                let described = nodes.iter().filter_map(|(_, held)| held.metadata.as_ref());
                let newest = described.max_by_key(|metadata| metadata.end);
                options.metadata = newest.filter(|metadata| !metadata.features.is_empty()).cloned();
                options.stable_offsets = StableOffsets::of(&manifest, &nodes);
                options.expectation = Some(Expectation::of(&manifest, nodes));
            }
            Ok(Ok(None)) => options.unindexed = Some("the backup has no index of its records".to_owned()),
            Ok(Err(error)) => options.unindexed = Some(format!("the backup's index cannot be read: {error}")),
            Err(_) => options.unindexed = Some(format!("the backup's index was not read in {} s", limit.as_secs())),
        }
        Ok(options)
    }

    /// The metadata from a controller's log, for a backup whose index does not have all of them. Staging reports a damaged archive.
    pub(crate) async fn logged_metadata(&self, id: &BackupId) -> Option<Metadata> {
        let reading = self.read_backup(id, |opened, watch| {
            let manifest = opened.manifest();
            let controllers = manifest.nodes.iter().filter(|node| node.role.is_controller());
            let mut archives = controllers.filter_map(|node| manifest.archive(&node.name, Dataset::Data));
            Ok(archives.find_map(|archive| {
                let read = metadata_log(opened, archive, watch);
                read.inspect_err(|error| tracing::info!("the backup's voters and feature levels are not read: {error}"))
                    .ok()?
            }))
        });
        let image = tokio::time::timeout(self.config().settings.store_timeout, reading).await;
        Some(image.ok()?.ok()??.metadata())
    }

    /// Where the backup's configuration has those of the `nodes` that are voters. Staging reports a damaged archive.
    pub(crate) async fn configured_voters(
        &self,
        id: &BackupId,
        nodes: Vec<NodeName>,
    ) -> BTreeMap<NodeName, Vec<String>> {
        if nodes.is_empty() {
            return BTreeMap::new();
        }
        let reading = self.read_backup(id, move |opened, watch| {
            let records = opened.manifest().nodes.iter();
            let voters = records.filter(|node| node.role.is_controller() && nodes.contains(&node.name));
            Ok(BTreeMap::from_iter(voters.filter_map(|node| {
                Some((node.name.clone(), voter_hosts(opened, node, watch)?))
            })))
        });
        let read = tokio::time::timeout(self.config().settings.store_timeout, reading).await;
        read.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The hashes of the single mounted files in a backup. A restore does not need these files, so it goes on if they cannot be read.
    pub(crate) async fn mounted_files(&self, backup: &Manifest) -> BTreeMap<NodeName, BTreeMap<String, Sha256>> {
        let mut all = BTreeMap::new();
        for node in &backup.nodes {
            let Some(archive) = backup.mounted_files(&node.name) else {
                continue;
            };
            let listed = self.stores().files(&backup.id, &archive.name).await;
            let listed = listed.inspect_err(|error| {
                tracing::warn!("{}: its mounted files are not compared: {}", node.name, chain(error))
            });
            let files = listed.into_iter().flatten().filter_map(|file| match file.kind {
                FileKind::File { sha256, .. } => Some((format!("/{}", file.path), sha256?)),
                _ => None,
            });
            all.insert(node.name.clone(), files.collect());
        }
        all
    }

    /// The indexes from the repository's process, which has the key already. If that fails, reading them directly tells and records why.
    async fn served_indexes(&self, id: &BackupId) -> Option<(Manifest, Vec<(String, Holdings)>)> {
        let store = &self.0.orchestrator.store;
        let (manifest, mut nodes) = (store.manifest(id).await.ok()?, vec![]);
        for archive in manifest.log_archives() {
            let mut source = store.open_selection(id, &archive.name, Selection::Index).await.ok()??;
            let mut index = vec![];
            while let Some(bytes) = source.next().await.ok()? {
                index.extend_from_slice(&bytes);
            }
            nodes.push((archive.name.clone(), parse_index(&index).ok()?));
        }
        Some((manifest, nodes))
    }

    /// Reads from a backup on a thread of its own.
    pub(crate) async fn read_backup<T: Send + 'static>(
        &self,
        id: &BackupId,
        read: impl FnOnce(&dyn Opened, &Watch<'_>) -> Result<T, kbo_disk::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (opened, cancel) = (self.examine(id, "restore").await?, self.cancel().clone());
        let reading = tokio::task::spawn_blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            read(&*opened, &watch)
        });
        let read = reading.await;
        Ok(read.map_err(|error| Error::new(Outcome::Failed, format!("a thread died: {error}")))??)
    }
}

/// The options of a run that learns from the nodes' files what Kafka has to serve.
pub(crate) fn of_files() -> ServingOptions {
    ServingOptions {
        read_index: Some(|index| live::parse(index).map_err(|error| chain(&error))),
        ..Default::default()
    }
}

/// What each archive of data holds, with its name.
pub(crate) fn named_holdings(
    opened: &dyn Opened,
    watch: &Watch<'_>,
) -> Result<Vec<(String, Holdings)>, kbo_disk::Error> {
    let nodes = holdings(opened, watch)?.into_iter();
    Ok(nodes.map(|(archive, held)| (archive.name.clone(), held)).collect())
}

impl Session {
    /// Gives held topics their original retention again, after which Kafka deletes what has expired by it. Returns the topics for which
    /// this failed, each with the reason.
    pub async fn release_holds(&self, holds: &[Hold]) -> BTreeMap<String, String> {
        self.0.orchestrator.release(holds).await
    }
}
