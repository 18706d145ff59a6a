//! The branches that exist, whichever process has started them.

use std::path::{Path, PathBuf};

use kbo_core::config::{Config, clear_tcp};
use kbo_core::ids::ClusterName;
use kbo_sandbox::branch::{Hosts, Owners};

use super::{BranchInfo, BranchList, Extent, Home, failed, written};
use crate::Error;
use crate::sandboxes::engine;
use crate::sandboxes::seed::Seed;
use crate::setup::config;
use crate::setup::discovery::{Choice, enclosing_project, locate};

/// The branches of one cluster on this machine's engine, or those of all clusters.
#[derive(Debug, Clone)]
pub struct Branches {
    engine: Result<String, Error>,
    scope: Scope,
    /// The folder whose branches of files are meant too.
    files: Option<Home>,
}

#[derive(Debug, Clone)]
enum Scope {
    All,
    Files,
    Cluster(Home),
    /// The folder of a Compose project that has no store yet, and so no branches.
    NewProject(PathBuf),
}

impl Branches {
    /// Those of the cluster of a configuration, from its store. Those that kbo 0.4 has started are known only by the cluster's name.
    pub fn of(config: &Config) -> Self {
        Self {
            engine: engine::chosen(Some(config)),
            files: None,
            scope: Scope::Cluster(Home::of(config)),
        }
    }

    /// Those of all clusters and files.
    pub fn all() -> Self {
        Self {
            engine: engine::chosen(None),
            files: None,
            scope: Scope::All,
        }
    }

    /// Those of the chosen cluster, or of all clusters if [`Choice::Here`] names none and is outside any Compose project with Kafka.
    /// With that choice, the branches of files that this user has started in the working folder are meant too. If there have
    /// ever been any, they take the place of those of all clusters.
    ///
    /// # Errors
    /// Fails as [`locate`] does, and if both a kbo.toml elsewhere and this folder's Compose project could be meant.
    pub async fn chosen(choice: &Choice) -> Result<Self, Error> {
        let files = Home::of_files().ok().filter(|_| *choice == Choice::Here);
        let of_clusters = Self::of_clusters(choice).await;
        // That includes a project whose broker kbo cannot back up.
        let has_no_cluster = of_clusters.as_ref().map_or_else(
            |_| config::is_absent(),
            |found| matches!(found.scope, Scope::All) || found.engine != engine::chosen(None),
        );
        let of_files = Self {
            scope: Scope::Files,
            files: files.clone(),
            ..Self::all()
        };
        // An engine on another machine may have the clusters of other people.
        let is_shared = of_files
            .engine
            .as_ref()
            .is_ok_and(|engine| clear_tcp(engine, false).is_err())
            && config::is_absent();
        let has_had_files = of_clusters.as_ref().is_ok_and(|found| found.cluster().is_none())
            && files.as_ref().and_then(Home::mark).is_some_and(|mark| mark.exists());
        if has_had_files
            || files.is_some()
                && has_no_cluster
                && (is_shared || of_files.list().await.is_ok_and(|list| list != BranchList::default()))
        {
            return Ok(of_files);
        }
        Ok(Self { files, ..of_clusters? })
    }

    /// Whether these are only the branches of files.
    pub fn is_of_files(&self) -> bool {
        matches!(self.scope, Scope::Files)
    }

    async fn of_clusters(choice: &Choice) -> Result<Self, Error> {
        match locate(choice).await {
            Err(error) if error.is_caused_by::<config::NoConfiguration>() => match enclosing_project().await {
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

    /// The folder of the Compose project that is meant, if kbo has never seen its Kafka. It has only branches of files.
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
        let (hosts, owners) = self.hosts().await?;
        hosts.list(&owners).await.map_err(failed)
    }

    /// The branches of files that other folders have on the same engine.
    ///
    /// # Errors
    /// As for [`Self::list`].
    pub async fn elsewhere(&self) -> Result<Vec<BranchInfo>, Error> {
        let (hosts, owners) = self.hosts().await?;
        hosts
            .list(&Owners::FilesBut(Box::new(owners)))
            .await
            .map(|list| list.branches)
            .map_err(failed)
    }

    /// The branch with this name or address, whoever has started it on the same engine.
    ///
    /// # Errors
    /// Fails if the engine does not answer, or a container that may have it.
    pub async fn find(&self, name: &str) -> Result<Option<Running>, Error> {
        let hosts = Hosts::connect(&self.engine.clone()?).await.map_err(failed)?;
        let found = hosts.find(&Owners::All, name).await.map_err(failed)?;
        Ok(found.map(|(host, info)| Running { hosts, host, info }))
    }

    /// Removes a branch by its name or its address. Its template stays for further branches.
    ///
    /// # Errors
    /// Fails if there is no such branch.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let (hosts, owners) = self.hosts().await?;
        hosts
            .remove(&owners, name)
            .await
            .map_err(failed)?
            .then_some(())
            .ok_or_else(|| unknown(name))
    }

    /// Takes a branch back to its seed, as [`Branch::reset`](super::Branch::reset) does.
    ///
    /// # Errors
    /// Fails if there is no branch with this name or address, or if no further Kafka can be started.
    pub async fn reset(&self, name: &str) -> Result<BranchInfo, Error> {
        let (hosts, owners) = self.hosts().await?;
        hosts
            .reset(&owners, name)
            .await
            .map_err(failed)?
            .ok_or_else(|| unknown(name))
    }

    /// Removes all of them with their templates and containers, also those that are kept or in use. Returns what there was.
    ///
    /// # Errors
    /// Fails if the engine does not remove a container.
    pub async fn remove_all(&self) -> Result<BranchList, Error> {
        let (hosts, owners) = self.hosts().await?;
        hosts.remove_all(&owners).await.map_err(failed)
    }

    async fn hosts(&self) -> Result<(Hosts, Owners), Error> {
        let mut owners = vec![];
        if let Some(home) = &self.files {
            owners.push(home.owner().await?);
        }
        let owners = match &self.scope {
            Scope::All if owners.is_empty() => Owners::All,
            Scope::All => Owners::ClustersAnd(owners),
            Scope::Cluster(home) => Owners::These([owners, vec![home.owner().await?]].concat()),
            Scope::NewProject(_) | Scope::Files => Owners::These(owners),
        };
        Ok((Hosts::connect(&self.engine.clone()?).await.map_err(failed)?, owners))
    }
}

/// A branch that some process has started.
pub struct Running {
    hosts: Hosts,
    /// The id of its container.
    host: String,
    /// What was known of it when it was found.
    pub info: BranchInfo,
}

impl Running {
    /// What it has now.
    ///
    /// # Errors
    /// Fails if it is lost or gone, or cannot be reached from this machine.
    pub async fn read(&self, extent: Extent) -> Result<Seed, Error> {
        let settled = self.hosts.settle(&self.host, &self.info.name).await.map_err(failed)?;
        written::read(
            self.info.clone(),
            settled.ok_or_else(|| unknown(&self.info.name))?,
            extent,
        )
        .await
    }

    /// The last warnings and errors of its own broker, since that serves clients.
    ///
    /// # Errors
    /// Fails if its container does not answer.
    pub async fn log(&self) -> Result<Vec<String>, Error> {
        self.hosts.log(&self.host, &self.info.name).await.map_err(failed)
    }
}

fn unknown(name: &str) -> Error {
    Error::usage(format!("there is no branch {name}")).hint(
        "`kbo branches` shows the names; those of a seed file are known only in the folder where they were started",
    )
}
