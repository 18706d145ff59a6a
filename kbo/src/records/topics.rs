//! Looks into backups: the topics and groups that they hold, and their records.

mod emptied;
mod recording;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kbo_archive::topics::{Opened, live};
use kbo_core::ids::{BackupId, NodeName};
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, NodeTransport};
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::topics::{Admin, PartitionName, TopicsAnswer, TopicsRequest};
use kbo_core::run::report::{Outcome, chain};
use kbo_core::topics::{ClusterContents, Holdings, is_internal};

use crate::access::transports::blocking;
use crate::catalog::stores::StoreKind;
use crate::{Cluster, Error};

impl Cluster {
    /// Opens a backup to read its topics, from either store. No node is contacted. Reading blocks, so do it on a thread
    /// of its own.
    ///
    /// # Errors
    /// Fails if there is no such backup, or its manifest cannot be read.
    pub(crate) async fn look_into(&self, id: &BackupId) -> Result<Arc<dyn Opened>, Error> {
        Ok(self.open_backup(id).await?.0.into())
    }

    /// Like [`Self::look_into`], and damage that is met in its files is recorded in the backup's health, as found by the command `by`.
    ///
    /// # Errors
    /// As for [`Self::look_into`].
    pub(crate) async fn examine(&self, id: &BackupId, by: &str) -> Result<Arc<dyn Opened>, Error> {
        let ((opened, store), by) = (self.open_backup(id).await?, by.to_owned());
        Ok(Arc::new(recording::Recording { opened, store, by }))
    }

    /// Opens a backup, and returns it with the store through which it is read.
    async fn open_backup(&self, id: &BackupId) -> Result<(Box<dyn Opened>, Box<dyn BackupStore>), Error> {
        let (which, id, cluster) = (self.stores().which(id).await?, id.clone(), self.clone());
        let store = self.local_store().0;
        let open = move || match (which == StoreKind::Repository)
            .then(|| cluster.local_repository())
            .flatten()
        {
            Some(repository) => Ok((repository.look_into(&id)?, Box::new(repository) as _)),
            None => Ok((store.look_into(&id)?, Box::new(store) as _)),
        };
        blocking(open).await?
    }

    /// What the cluster holds now, by the files of its brokers, and the brokers that did not answer, with the reason. The replicas have no
    /// numbers and times of records. Their offsets are those that a running broker tells.
    ///
    /// # Errors
    /// Fails if the cluster was opened for its store alone, if no broker answers, or if a Kafka does not use the directories in kbo.toml.
    pub(crate) async fn live_contents(&self) -> Result<(ClusterContents, Vec<(NodeName, String)>), Error> {
        self.reaches_nodes()?;
        if let Some(unused) = self.0.orchestrator.unused_log_dirs().await.first() {
            return Err(Error::new(Outcome::Refused, unused.to_string()));
        }
        let brokers = self.config().cluster.start_order();
        let brokers = brokers.iter().filter(|node| node.role.is_broker());
        let asked = brokers.filter_map(|node| Some((&node.name, self.nodes().get(&node.name)?)));
        let answers = join_all(asked.map(|(name, node)| async move { (name, holdings(&**node).await) }));
        let (mut nodes, mut silent) = (vec![], vec![]);
        for (name, holdings) in answers.await {
            match holdings {
                Ok(holdings) => nodes.push((name.to_string(), holdings)),
                Err(why) => silent.push((name.clone(), why)),
            }
        }
        match (nodes.is_empty(), silent.first()) {
            (true, Some((name, why))) => Err(Error::new(Outcome::Failed, format!("{name}: {why}"))),
            _ => Ok((ClusterContents::of(nodes), silent)),
        }
    }
}

/// What a broker holds, or why it does not tell.
async fn holdings(node: &dyn NodeTransport) -> Result<Holdings, String> {
    let mut holdings = match node.kafka(KafkaQuestion::Topics).await.map_err(|error| chain(&error))? {
        KafkaAnswer::Topics(gathered) => live::parse(&gathered).map_err(|error| chain(&error))?,
        other => return Err(format!("it answers {other:?}")),
    };
    // Kafka writes down first offsets only once a minute. If it does not run or does not tell, its files are all that is known.
    let replicas = holdings
        .replicas
        .iter_mut()
        .filter(|replica| !is_internal(&replica.topic));
    let mut replicas: BTreeMap<_, _> = replicas
        .map(|replica| (PartitionName::new(&replica.topic, replica.partition), replica))
        .collect();
    if !replicas.is_empty() {
        let request = TopicsRequest::Admin(Admin::Offsets(replicas.keys().cloned().collect()));
        match node.topics(&request).await {
            Ok(TopicsAnswer::Offsets(extents)) => {
                for extent in extents {
                    if let Some(replica) = replicas.get_mut(&extent.name) {
                        replica.last_batch = replica.last_batch.filter(|_| replica.end == extent.end);
                        (replica.start, replica.end) = (extent.start, extent.end);
                    }
                }
            }
            other => tracing::debug!("a broker does not tell its offsets: {other:?}"),
        }
    }
    Ok(holdings)
}

impl From<kbo_disk::Error> for Error {
    fn from(error: kbo_disk::Error) -> Self {
        let outcome = match &error {
            kbo_disk::Error::Damaged(_) => Outcome::Damaged,
            kbo_disk::Error::Interrupted => Outcome::Interrupted,
            _ => Outcome::Failed,
        };
        let hint = error.hint().map(String::from);
        Self::from_cause(outcome, error).maybe_hint(hint)
    }
}
