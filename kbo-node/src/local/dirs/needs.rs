//! What Kafka may need from its mounts, apart from its data.

use std::path::Path;

use kbo_core::ports::node::Mount;
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_transport::engine_api::mounted::{may_be_needed, overlap};

use crate::local::runner::processes::Processes;
use crate::local::{Inspected, LocalNode};

/// Bitnami's image copies this directory, so no setting names it. It is usually in the volume with the data.
const BITNAMI: &str = "/bitnami/kafka/config";

impl LocalNode {
    /// Paths in the container: the mounts that are not empty, and the stores in mounts that are there for another purpose. Then those of
    /// them that are small files.
    pub(crate) async fn needs(&self, container: &Inspected, config: &NodeKafkaConfig) -> (Vec<String>, Vec<String>) {
        let (mounts, entrance) = (&container.facts.mounts, Processes::of(container.home()).entrance());
        let data = || {
            config
                .log_dirs
                .iter()
                .map(String::as_str)
                .chain(config.own.get("metadata.log.dir"))
        };
        let (whole, others): (Vec<&Mount>, Vec<&Mount>) = mounts.iter().partition(|mount| {
            may_be_needed(&mount.source, &mount.destination) && !data().any(|dir| overlap(dir, &mount.destination))
        });
        let stores = config.own.entries().filter(|(key, _)| key.ends_with("store.location"));
        let jaas = container.facts.definition["Service"]["Jaas"].as_str();
        let named = stores
            .map(|(_, path)| path)
            .chain([BITNAMI])
            .chain(jaas)
            .filter(|path| {
                others
                    .iter()
                    .any(|mount| Path::new(path).starts_with(&mount.destination))
                    && !whole.iter().any(|mount| overlap(path, &mount.destination))
            });
        let mut paths: Vec<&str> = whole
            .iter()
            .map(|mount| mount.destination.as_str())
            .chain(named)
            .collect();
        paths.sort_unstable();
        paths.dedup();
        let (mut needs, mut small_files) = (vec![], vec![]);
        for path in paths {
            let is_filled = match entrance.and_then(|entrance| entrance.is_filled(path)) {
                Some(is_filled) => is_filled,
                None => self.runtime.is_filled(&self.spec.container, path).await,
            };
            if is_filled {
                needs.push(path.to_owned());
                let content = self.file(entrance, path).await.map(zeroize::Zeroizing::new);
                small_files.extend(content.map(|_| path.to_owned()));
            }
        }
        (needs, small_files)
    }
}
