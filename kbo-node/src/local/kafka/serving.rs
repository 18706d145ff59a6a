//! Answers what decides the fate of restored data from the node's files, and passes other requests on to its Kafka.

use std::collections::BTreeMap;

use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::NodeError;
use kbo_core::ports::serving::{NodeSettings, Recipient, ServingAnswer, ServingRequest};
use kbo_core::restore::hold::topic_defaults;
use kbo_disk::Error;
use kbo_kafka::files::metadata;
use kbo_kafka::files::metadata::{Image, RestingLog};

use crate::data::{facts, partitions};
use crate::local::{LocalNode, blocking};

impl LocalNode {
    pub(crate) async fn serve(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        let mut registered = None;
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        let dirs: Vec<_> = dirs.iter().map(|dir| self.spec.on_the_host(dir)).collect();
        match request.clone() {
            ServingRequest::Keep { run, topics } => {
                return blocking(move || partitions::keep_topics(&run, &topics, &dirs).map(|()| ServingAnswer::Done))
                    .await;
            }
            ServingRequest::Displaced { run, compares } => {
                return blocking(move || partitions::displaced(&run, compares, &dirs).map(ServingAnswer::Displaced))
                    .await;
            }
            ServingRequest::StageDisplaced { run, of, partitions } => {
                blocking(move || partitions::stage_displaced(&run, &of, &partitions, &dirs)).await?;
                return Ok(ServingAnswer::Done);
            }
            ServingRequest::Amend {
                end,
                missing,
                amendment,
            } => {
                blocking(move || resting_log(&dirs)?.amend(end, &missing, &amendment)).await?;
                return Ok(ServingAnswer::Done);
            }
            ServingRequest::MetadataBetween(from, to) => {
                return blocking(move || resting_log(&dirs)?.between(from, to).map(ServingAnswer::Batches)).await;
            }
            ServingRequest::Locate(addresses) => return Ok(self.locate(&addresses).await),
            ServingRequest::Digests(paths) => return Ok(ServingAnswer::Digests(self.digests(paths).await)),
            ServingRequest::Settings => return self.settings().await.map(ServingAnswer::Settings),
            ServingRequest::SkipProducerIds {
                at: Recipient::Controller,
                floor: floor @ 1..,
            } => {
                let image = self.image().await?;
                if image.next_producer_id >= floor {
                    return Ok(ServingAnswer::Skipped(image.next_producer_id));
                }
                // The broker that has registered last is the least likely to do so again.
                let brokers = image.brokers.iter().map(|(id, broker)| (*id, broker.epoch));
                registered = brokers.max_by_key(|(_, epoch)| *epoch);
            }
            _ => {}
        }
        let cluster = blocking(move || partitions::cluster_id(&dirs)).await?;
        self.prober().await?.serve(cluster, request.clone(), registered).await
    }

    /// The state at the end of the node's metadata log; empty if it has none.
    pub(crate) async fn image(&self) -> Result<Image, NodeError> {
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        blocking(move || {
            let mut images = dirs.iter().filter_map(|dir| metadata::read_in(&dir.path).transpose());
            images
                .next()
                .unwrap_or_else(|| Ok(Image::default()))
                .map_err(|why| Error::Damaged(why.0))
        })
        .await
    }

    /// The `node.id` of the node's data.
    pub(crate) async fn node_id(&self) -> Option<i32> {
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        let read = move || Ok::<_, Error>(dirs.iter().find_map(|dir| facts::meta_properties(dir)?.node_id));
        blocking(read).await.ok()?
    }

    async fn settings(&self) -> Result<NodeSettings, NodeError> {
        let (image, config) = tokio::join!(self.image(), self.kafka_now());
        let mut image = image?;
        let config = config.inspect_err(|error| tracing::debug!(%error, "the broker's defaults are unknown"));
        let own = config.iter().flat_map(|(config, ..)| config.own.entries());
        // The others may be secret.
        let own = own.filter(|(key, _)| key.contains(".retention.") || key.ends_with(".cleanup.policy"));
        let mut broker: BTreeMap<String, String> = own.map(|(key, value)| (key.into(), value.into())).collect();
        broker.extend(image.configs.remove("").unwrap_or_default());
        let retentions = image.configs.into_iter().filter_map(|(topic, config)| {
            let retention = config.get("retention.ms")?.trim().parse().ok()?;
            Some((topic, retention))
        });
        let mut settings = NodeSettings {
            defaults: topic_defaults(&broker),
            retentions: retentions.collect(),
            ..NodeSettings::default()
        };
        let authorizer = config
            .iter()
            .find_map(|(config, ..)| config.own.get("authorizer.class.name"));
        settings.has_authorizer = authorizer.is_some_and(|class| !class.trim().is_empty());
        settings.supported = self
            .node_id()
            .await
            .and_then(|id| image.supported.remove(&id))
            .unwrap_or_default();
        if !settings.supported.is_empty() {
            // It runs with these levels, even if its registration does not name the feature.
            for (name, level) in image.features.into_iter().filter(|(_, level)| *level > 0) {
                settings.supported.entry(name).or_insert((1, level));
            }
        }
        settings.users = image.users;
        (settings.metadata_end, settings.next_producer_id) = (image.end, image.next_producer_id);
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        let end = move || RestingLog::end_of(RestingLog::find(dirs.iter().map(|dir| dir.path.as_path()))?.as_ref());
        settings.log_end = blocking(end).await.ok();
        Ok(settings)
    }
}

fn resting_log(dirs: &[DirSpec]) -> Result<RestingLog, Error> {
    let log = RestingLog::find(dirs.iter().map(|dir| dir.path.as_path()))?;
    log.ok_or_else(|| Error::Damaged("the node has no metadata log".to_owned()))
}
