//! The branches that exist, whichever process has started them.

use std::path::{Path, PathBuf};

use kbo_core::config::Config;
use kbo_core::ids::ClusterName;
use kbo_transport::branch::{Hosts, Owner};

use super::{BranchList, Home, failed};
use crate::discovery::{Choice, enclosing_project, locate};
use crate::drill::local_engine;
use crate::{Error, config};

/// The branches of one cluster on this machine's engine, or those of all clusters.
#[derive(Debug, Clone)]
pub struct Branches {
    engine: String,
    scope: Scope,
}

#[derive(Debug, Clone)]
enum Scope {
    All,
    Cluster(Home),
    /// The folder of a Compose project that has no store yet, and so no branches.
    NewProject(PathBuf),
}

impl Branches {
    /// Those of the cluster of a configuration, from its store. Those that kbo 0.4 has started are known only by the cluster's name.
    pub fn of(config: &Config) -> Self {
        Self {
            engine: local_engine(Some(config)),
            scope: Scope::Cluster(Home::of(config)),
        }
    }

    /// Those of all clusters.
    pub fn all() -> Self {
        Self {
            engine: local_engine(None),
            scope: Scope::All,
        }
    }

    /// Those of the chosen cluster, or of all clusters if [`Choice::Here`] names none and is outside any Compose project with Kafka.
    ///
    /// # Errors
    /// Fails as [`locate`] does, and if both a kbo.toml elsewhere and this folder's Compose project could be meant.
    pub async fn chosen(choice: &Choice) -> Result<Self, Error> {
        match locate(choice).await {
            Err(error) if error.message == config::nowhere().message => match enclosing_project().await {
                Some(project) if project.is_known => Ok(Self::of(
                    &Box::pin(locate(&Choice::Folder(project.folder))).await?.config,
                )),
                Some(project) => Ok(Self {
                    scope: Scope::NewProject(project.folder),
                    ..Self::all()
                }),
                None => Ok(Self::all()),
            },
            Ok(located) if *choice == Choice::Here => located
                .ambiguity(false)
                .await
                .map_or(Ok(Self::of(&located.config)), Err),
            located => Ok(Self::of(&located?.config)),
        }
    }

    /// The cluster, unless these are the branches of all, or of a [new project](Self::new_project).
    pub fn cluster(&self) -> Option<&ClusterName> {
        match &self.scope {
            Scope::Cluster(home) => Some(&home.cluster),
            _ => None,
        }
    }

    /// The folder of the Compose project that is meant, if kbo has never seen its Kafka. It has no branches.
    pub fn new_project(&self) -> Option<&Path> {
        match &self.scope {
            Scope::NewProject(folder) => Some(folder),
            _ => None,
        }
    }

    /// Lists them with their templates.
    ///
    /// # Errors
    /// Fails if the engine does not answer. A container that does not is named in [`BranchList::silent`].
    pub async fn list(&self) -> Result<BranchList, Error> {
        let Some((hosts, owner)) = self.hosts().await? else {
            return Ok(BranchList::default());
        };
        hosts.list(owner.as_ref()).await.map_err(failed)
    }

    /// Removes a branch by its name or its address. Its template stays for further branches.
    ///
    /// # Errors
    /// Fails if there is no such branch.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        if let Some((hosts, owner)) = self.hosts().await?
            && hosts.remove(owner.as_ref(), name).await.map_err(failed)?
        {
            return Ok(());
        }
        Err(Error::usage(format!("there is no branch {name}")).hint("`kbo branches` shows the names"))
    }

    /// Removes all of them with their templates and containers, also those that are kept or in use. Returns what there was.
    ///
    /// # Errors
    /// Fails if the engine does not remove a container.
    pub async fn remove_all(&self) -> Result<BranchList, Error> {
        let Some((hosts, owner)) = self.hosts().await? else {
            return Ok(BranchList::default());
        };
        hosts.remove_all(owner.as_ref()).await.map_err(failed)
    }

    /// The engine, and whose hosts are meant unless all are. `None` if none is.
    async fn hosts(&self) -> Result<Option<(Hosts, Option<Owner>)>, Error> {
        let owner = match &self.scope {
            Scope::All => None,
            Scope::Cluster(home) => Some(home.owner().await?),
            Scope::NewProject(_) => return Ok(None),
        };
        Ok(Some((Hosts::connect(&self.engine).await.map_err(failed)?, owner)))
    }
}
