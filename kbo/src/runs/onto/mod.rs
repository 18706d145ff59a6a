//! Restores a backup onto other nodes: a clone that can run beside its original.

mod addresses;
mod apart;
mod container;
mod design;
mod listening;
mod machine;
mod mounts;
mod occupants;
mod original;
mod pairs;
mod pins;
mod plan;
mod run;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod unfinished;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kbo_core::config::Config;
use kbo_core::config::map::{RawMap, Stated, stated};
use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::manifest::Manifest;
pub(crate) use original::voter_hosts;
pub use plan::OntoPlan;
pub use run::{OntoReport, Restored};

use super::containers::new_cluster_id;
use crate::setup::config::load_with_raw;
use crate::{Error, Kbo};

/// The nodes onto which a backup is restored, and the options of that restore.
#[derive(Debug, Clone)]
pub struct Onto {
    file: PathBuf,
    config: Config,
    map: RawMap,
    stated: BTreeMap<NodeName, Stated>,
    new_cluster_id: bool,
    other_cluster: bool,
    lets_expire: bool,
}

impl Onto {
    /// Reads the kbo.toml of the copy. Environment variables do not apply to it: they are meant for the original.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not valid.
    pub fn from_file(file: impl AsRef<Path>) -> Result<Self, Error> {
        let (file, home) = (file.as_ref(), std::env::home_dir());
        let (config, raw) = load_with_raw(file, home.as_deref())?;
        let mut of_nodes = BTreeMap::new();
        for node in config.cluster.start_order() {
            for written in raw.node.iter().filter(|written| written.name == node.name.as_str()) {
                let found = stated(&raw, written, node, home.as_deref());
                let found = found.map_err(|error| Error::usage(error.to_string()).of(file.display()))?;
                of_nodes.extend(found.map(|found| (node.name.clone(), found)));
            }
        }
        Ok(Self {
            file: file.to_owned(),
            config,
            map: raw.map.unwrap_or_default(),
            stated: of_nodes,
            new_cluster_id: false,
            other_cluster: false,
            lets_expire: false,
        })
    }

    /// The configuration of the copy.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether the copy gets a cluster id of its own: `cluster.id` of its kbo.toml, else a random one.
    #[must_use]
    pub fn new_cluster_id(mut self, is_new: bool) -> Self {
        self.new_cluster_id = is_new;
        self
    }

    /// Whether containers and files may be replaced that are not those of an earlier copy. The original's never are.
    #[must_use]
    #[doc(hidden)]
    pub fn other_cluster(mut self, is_accepted: bool) -> Self {
        self.other_cluster = is_accepted;
        self
    }

    /// The image of all containers, whatever the backup and kbo.toml say. A node that was a service has no other.
    #[must_use]
    #[doc(hidden)]
    pub fn image(mut self, image: &str) -> Self {
        for stated in self.stated.values_mut() {
            stated.keys.image = Some(image.to_owned());
        }
        self
    }

    /// As [`Restore::let_expire`](crate::Restore::let_expire).
    #[must_use]
    #[doc(hidden)]
    pub fn let_expire(mut self, lets_expire: bool) -> Self {
        self.lets_expire = lets_expire;
        self
    }

    /// Checks the copy's certificates, if it has any, before anything is created. `kbo` opens the copy.
    ///
    /// # Errors
    /// As for [`Cluster::try_certs`](crate::Cluster::try_certs).
    #[doc(hidden)]
    pub async fn try_certs(&self, kbo: &Kbo) -> Result<(), Error> {
        if self.config.certs.dir.is_none() {
            return Ok(());
        }
        let copy = kbo.clone().store_alone().open().await?;
        copy.try_certs().await.map_err(|error| error.of(self.file.display()))
    }

    /// The cluster id of the copy; `None` if it keeps the backup's.
    fn cluster_id(&self, backup: &Manifest) -> Result<Option<ClusterId>, Error> {
        let name = &self.config.cluster_name;
        let configured = self.config.cluster_id.as_ref();
        match (configured, self.new_cluster_id) {
            (None, is_new) => Ok(is_new.then(new_cluster_id)),
            (Some(id), is_new) if is_new == (configured != backup.cluster_id.as_ref()) => {
                Ok(is_new.then(|| id.clone()))
            }
            (Some(id), true) => Err(
                Error::usage(format!("cluster.id of {name} is {id}, the id of the backup"))
                    .hint("--new-cluster-id needs another `id` under [cluster], or none"),
            ),
            (Some(id), false) => Err(Error::usage(format!(
                "cluster.id of {name} is {id}, but the backup has another one"
            ))
            .hint("--new-cluster-id gives the clone that id")),
        }
    }
}
