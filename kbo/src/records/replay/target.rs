//! The cluster that records are written to.

use std::fs::File;
use std::path::PathBuf;

use kbo_core::ports::endpoints::ClientEndpoints;
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion};
use kbo_core::restore::hold::Hold;
use kbo_core::run::cancel::Cancel;
use kbo_core::run::report::{Outcome, chain};
use kbo_kafka::remote::{Producer, Remote, endpoints_at};
use tokio::runtime::Handle;

use super::{blocking, of_kafka};
use crate::{Cluster, Error};

/// A running cluster that has let kbo in as a client. This machine has to reach the addresses that its brokers advertise.
pub struct Target {
    pub(crate) remote: Remote,
    pub(super) cancel: Cancel,
    /// The cluster whose store records holds, and the runtime in which it was opened; `None` if kbo has only addresses.
    home: Option<(Cluster, Handle)>,
}

impl Target {
    /// The cluster of a kbo.toml. One of its brokers tells the listeners, and the credentials with which kbo probes them.
    ///
    /// # Errors
    /// Fails with the reason for each broker and listener if none can be used.
    pub async fn of(cluster: &Cluster) -> Result<Self, Error> {
        Producer::check_built_in().map_err(of_kafka)?;
        cluster.reaches_nodes()?;
        let mut reasons = vec![];
        let nodes = cluster.config().cluster.start_order();
        for name in nodes.iter().filter(|node| node.role.is_broker()).map(|node| &node.name) {
            let Some(node) = cluster.nodes().get(name) else {
                continue;
            };
            let why = match cluster
                .unless_interrupted(node.kafka(KafkaQuestion::ClientEndpoints))
                .await?
            {
                Ok(KafkaAnswer::ClientEndpoints(endpoints)) if endpoints.cluster_id.is_some() => {
                    let cancel = cluster.cancel().clone();
                    match blocking(move || Self::enter(endpoints, cancel)).await {
                        Err(error) if error.outcome != Outcome::Interrupted => error.message,
                        ended => {
                            let home = Some((cluster.clone(), Handle::current()));
                            return ended.map(|target| Self { home, ..target });
                        }
                    }
                }
                Ok(_) => "its log dirs have no cluster id".to_owned(),
                Err(error) => chain(&error),
            };
            reasons.push(format!("{name}: {why}"));
        }
        let text = format!(
            "cannot connect to cluster {} as a client: {}",
            cluster.name(),
            reasons.join("; ")
        );
        Err(Error::new(Outcome::Failed, text)
            .hint("the cluster has to run, and this machine has to reach one of its advertised.listeners; --bootstrap names other addresses"))
    }

    /// The cluster at these addresses (`host:port`). `properties` is a file with the settings for TLS and SASL, such as Kafka's tools take
    /// as `--command-config`.
    ///
    /// # Errors
    /// Fails if the file cannot be used, or with the reason for each address.
    pub async fn at(bootstrap: Vec<String>, properties: Option<PathBuf>, cancel: Cancel) -> Result<Self, Error> {
        Producer::check_built_in().map_err(of_kafka)?;
        blocking(move || {
            let listeners = endpoints_at(&bootstrap, properties.as_deref())
                .map_err(|error| Error::usage(error.message).maybe_hint(error.hint))?;
            let endpoints = ClientEndpoints {
                cluster_id: None,
                listeners: listeners.into_iter().map(Ok).collect(),
            };
            Self::enter(endpoints, cancel).map_err(|error| {
                error
                    .of("cannot connect to Kafka")
                    .hint("check the address, and the settings for TLS and SASL in the file of --command-config")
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

    fn enter(endpoints: ClientEndpoints, cancel: Cancel) -> Result<Self, Error> {
        let mut reasons = vec![];
        for listener in endpoints.listeners {
            if cancel.is_asked() {
                return Err(Error::new(
                    Outcome::Interrupted,
                    "interrupted before anything was touched",
                ));
            }
            let entered = listener
                .map_err(|error| error.message)
                .and_then(|endpoint| Remote::enter(endpoint, cancel.clone()).map_err(|error| of_kafka(error).message));
            match entered {
                Ok(remote) if endpoints.cluster_id.as_ref().is_none_or(|id| id == remote.cluster_id()) => {
                    return Ok(Self {
                        remote,
                        cancel,
                        home: None,
                    });
                }
                Ok(other) => reasons.push(format!(
                    "from here, {} leads to another cluster, {}",
                    other.address(),
                    other.cluster_id()
                )),
                Err(why) => reasons.push(why),
            }
        }
        Err(Error::new(Outcome::Failed, reasons.join("; ")))
    }
}
