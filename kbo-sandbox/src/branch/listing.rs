//! Lists and removes the branches of an engine's hosts. A host that hangs does not hold up the others.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::engine_api::containers;
use kbo_transport::engine_api::containers::Summary;
use serde::de::DeserializeOwned;

use super::hosts::{PAUSE, is_running};
use super::owner::LABEL;
use super::{BranchInfo, BranchList, Hosts, Order, Owners, Settled};
use crate::line::failed;

/// Time for a host to tell what it has.
const LISTING: Duration = Duration::from_secs(15);

impl Hosts {
    pub async fn list(&self, owners: &Owners) -> Result<BranchList, NodeError> {
        Ok(self.list_all(&self.all(owners).await?).await)
    }

    /// Returns whether there was a branch with this name or address.
    pub async fn remove(&self, owners: &Owners, name: &str) -> Result<bool, NodeError> {
        Ok(self.order(owners, name, Order::Remove).await? == Some(true))
    }

    pub async fn reset(&self, owners: &Owners, name: &str) -> Result<Option<BranchInfo>, NodeError> {
        self.order(owners, name, Order::Reset).await
    }

    /// Gives an order about a branch to its host, if there is one.
    async fn order<T: DeserializeOwned>(
        &self,
        owners: &Owners,
        name: &str,
        order: fn(String) -> Order,
    ) -> Result<Option<T>, NodeError> {
        match self.find(owners, name).await? {
            Some((host, found)) => self.ask(&host, order(found.name)).await,
            None => Ok(None),
        }
    }

    /// As [`Host::settle`](super::Host::settle); `None` if the host has ended.
    pub async fn settle(&self, host: &str, name: &str) -> Result<Option<Settled>, NodeError> {
        self.ask(host, Order::Settle(name.to_owned())).await
    }

    pub async fn log(&self, host: &str, name: &str) -> Result<Vec<String>, NodeError> {
        Ok(self.ask(host, Order::Log(name.to_owned())).await?.unwrap_or_default())
    }

    /// The branch with this name or address, and the id of its host.
    pub async fn find(&self, owners: &Owners, name: &str) -> Result<Option<(String, BranchInfo)>, NodeError> {
        let (hosts, mut silent) = (self.all(owners).await?, vec![]);
        let lists = hosts
            .iter()
            .map(|host| async move { (host, self.list_one(host).await) });
        let mut lists = FuturesUnordered::from_iter(lists);
        while let Some((host, list)) = lists.next().await {
            if let Some(found) = list
                .branches
                .into_iter()
                .find(|one| one.name == name || one.address == name)
            {
                return Ok(Some((host.id.clone(), found)));
            }
            silent.extend(list.silent);
        }
        let Some(host) = silent.first() else { return Ok(None) };
        let error = failed(&format!(
            "the branch {name} was not found, but the container {host} does not answer"
        ));
        Err(error.hint(format!(
            "try again; `docker rm --force --volumes {host}` removes it with all its branches"
        )))
    }

    /// Removes the hosts, also those that do not answer. Returns what the others had.
    pub async fn remove_all(&self, owners: &Owners) -> Result<BranchList, NodeError> {
        let (hosts, mut left) = (self.all(owners).await?, vec![]);
        let list = self.list_all(&hosts).await;
        for host in &hosts {
            // A proxy would keep the host's volume.
            let proxies =
                containers::list(&self.engine.docker, &[format!("{}={}", super::proxy::LABEL, host.id)]).await;
            for proxy in proxies.unwrap_or_default() {
                self.engine.remove(&proxy.id).await;
            }
            if !self.engine.remove(&host.id).await {
                left.push(name(host));
            }
        }
        self.sweep().await;
        if left.is_empty() {
            return Ok(list);
        }
        let text = format!("the engine does not remove the container {}", left.join(", nor "));
        Err(NodeError::new(NodeErrorKind::Engine, text).hint(format!("docker rm --force --volumes {}", left.join(" "))))
    }

    async fn all(&self, owners: &Owners) -> Result<Vec<Summary>, NodeError> {
        let found = containers::list(&self.engine.docker, &[LABEL.to_owned()]).await;
        let mut found = found.map_err(|error| self.engine.error("list the containers", &error))?;
        found.retain(|host| owners.own(&host.labels));
        Ok(found)
    }

    async fn list_all(&self, hosts: &[Summary]) -> BranchList {
        let mut all = BranchList::default();
        for list in futures_util::future::join_all(hosts.iter().map(|host| self.list_one(host))).await {
            all.branches.extend(list.branches);
            all.templates.extend(list.templates);
            all.silent.extend(list.silent);
        }
        all.branches.sort_by_key(|branch| branch.created);
        all
    }

    async fn list_one(&self, host: &Summary) -> BranchList {
        match tokio::time::timeout(LISTING, self.ask::<BranchList>(&host.id, Order::List)).await {
            Ok(Ok(list)) => list.unwrap_or_default(),
            failure => {
                tracing::debug!(?failure, "{} does not list its branches", name(host));
                BranchList {
                    silent: vec![name(host).to_owned()],
                    ..BranchList::default()
                }
            }
        }
    }

    /// Gives a host one order; `None` if the host does not run. It may be starting or ending just now.
    async fn ask<T: DeserializeOwned>(&self, id: &str, order: Order) -> Result<Option<T>, NodeError> {
        let begun = Instant::now();
        while let Some(found) = self.engine.inspect(id).await?.filter(is_running) {
            match self.greet(&found).await {
                Ok(mut line) => return line.ask(order, &|_| {}).await.map(Some),
                Err(error) if begun.elapsed() > PAUSE * 30 => return Err(error),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
        Ok(None)
    }
}

fn name(host: &Summary) -> &str {
    host.names[0].as_str().unwrap_or(&host.id).trim_start_matches('/')
}
