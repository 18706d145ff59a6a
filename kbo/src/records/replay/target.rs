//! The cluster that records are written to.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use kbo_core::restore::hold::Hold;
use kbo_core::run::cancel::Cancel;
use kbo_core::run::report::chain;
use kbo_kafka::client::credentials::ClientFile;
use kbo_kafka::remote::Remote;
use tokio::runtime::Handle;

use super::blocking;
use crate::access::brokers::{client_file, enter_by_file, enter_by_node};
use crate::{Cluster, Error};

/// A running cluster that has let kbo in as a client. This machine has to reach the addresses that its brokers advertise.
pub struct Target {
    pub(crate) remote: Remote,
    pub(super) cancel: Cancel,
    /// It may name a Schema Registry.
    pub(super) file: ClientFile,
    /// The cluster whose store records holds, and the runtime in which it was opened; `None` if kbo has only addresses.
    home: Option<(Cluster, Handle)>,
}

impl Target {
    /// The cluster of a kbo.toml. One of its brokers tells the listeners, and the credentials with which kbo probes them.
    ///
    /// # Errors
    /// Fails with the reason for each broker and listener if none can be used.
    pub async fn of(cluster: &Cluster) -> Result<Self, Error> {
        let cancel = cluster.cancel().clone();
        let enter = move |endpoints| {
            enter_by_node(endpoints, &cancel, |endpoint| {
                Remote::enter(endpoint, cancel.clone()).map(|remote| (remote.cluster_id().to_owned(), remote))
            })
        };
        Ok(Self {
            remote: cluster.enter(enter).await?,
            cancel: cluster.cancel().clone(),
            file: ClientFile::default(),
            home: Some((cluster.clone(), Handle::current())),
        })
    }

    /// The same for a cluster that nothing else uses. Its agents leave at once: Docker syncs its disk when it removes their containers,
    /// which after a replay would take as long as the broker needs to write the records.
    ///
    /// # Errors
    /// As for [`Self::of`].
    #[doc(hidden)]
    pub async fn of_unshared(cluster: Cluster) -> Result<Self, Error> {
        let target = Self::of(&cluster).await?;
        for node in cluster.nodes().values() {
            let node = Arc::clone(node);
            // They hold no lease, so a failure leaves nothing behind.
            tokio::spawn(async move { node.release().await });
        }
        Ok(target)
    }

    /// The cluster at these addresses (`host:port`), or without any at those in `properties`. That is a client's file with the settings
    /// for TLS and SASL, as Kafka's tools or kcat take it.
    ///
    /// # Errors
    /// Fails if the file cannot be used, or with the reason for each address.
    pub async fn at(bootstrap: Vec<String>, properties: Option<PathBuf>, cancel: Cancel) -> Result<Self, Error> {
        Self::with_tokens(bootstrap, properties, None, cancel).await
    }

    /// The same with a shell command that prints a token for OAUTHBEARER. It runs again before the token expires.
    ///
    /// # Errors
    /// As for [`Self::at`].
    pub async fn with_tokens(
        bootstrap: Vec<String>,
        properties: Option<PathBuf>,
        command: Option<String>,
        cancel: Cancel,
    ) -> Result<Self, Error> {
        blocking(move || {
            let file = client_file(&bootstrap, properties.as_deref(), command.as_deref())?;
            let remote = enter_by_file(&file, &cancel, |endpoint| Remote::enter(endpoint, cancel.clone()))?;
            Ok(Self {
                remote,
                cancel,
                file,
                home: None,
            })
        })
        .await
    }

    /// Records a hold in the cluster's store, where `kbo status` and `kbo release` find it. Returns false if there is none. This blocks.
    pub(super) fn remember(&self, hold: &Hold) -> bool {
        let Some((cluster, runtime)) = &self.home else {
            return false;
        };
        let Ok(store) = File::open(&cluster.config().storage.cold) else {
            return false;
        };
        // Replays do not take the cluster's lock, and several may run at once.
        if let Err(error) = store.lock() {
            tracing::debug!("the folder of the store cannot be locked: {error}");
        }
        let noted = runtime.block_on(cluster.0.orchestrator.remember_hold(hold));
        noted
            .inspect_err(|error| tracing::warn!("the store cannot record the hold: {}", chain(error)))
            .is_ok()
    }
}
