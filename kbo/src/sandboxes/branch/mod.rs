//! Branches: any backup as a private Kafka of one node, as many as you need. The cluster itself is not involved, and may be gone.

mod addresses;
mod admission;
mod image;
mod list;
mod live;
mod template;
mod written;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use image::{Image, Imaging};
use kbo_core::config::Config;
use kbo_core::ids::ClusterName;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::{clip, one_line};
#[doc(inline)]
pub use kbo_sandbox::branch::BranchInfo;
pub use kbo_sandbox::branch::{BranchList, BranchState};
use kbo_sandbox::branch::{BranchRequest, Host, Network, Owner, Purpose, Service, objection};
pub use list::{Branches, Running};
pub(crate) use template::Origin;
use tokio::sync::Mutex;
pub use written::{Extent, Written};

use super::drill::{DrillEvent, Watcher};
use super::seed::{Capture, Captured, Kind};
use crate::access::transports::blocking;
use crate::error::{OrUsage, unless_interrupted};
use crate::{Cluster, Error, Outcome};

/// In the place of a backup: the cluster as it is now.
pub const LIVE: &str = "live";

/// How to make a branch.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Branching {
    /// An image instead of the one that the backup's brokers had. A backup of services needs one.
    pub image: Option<String>,
    /// A network of the engine, for clients in containers. By default the branch listens on the loopback interface.
    pub network: Option<String>,
    /// The name by which clients find the branch. With a `network`, it is the branch's `Alias` there, and clients on this machine get an
    /// address of their own.
    pub hostname: Option<String>,
    /// A fixed port. Clients of an earlier Kafka on that port can write to the branch. An alias has 9092 by default.
    pub port: Option<u16>,
    /// Whether the branch listens on all interfaces of the engine's machine, where anybody can use it.
    pub publish: bool,
    /// Whether the branch and its template stay until somebody removes them, even if the [`Branch`] is dropped.
    pub keep: bool,
    /// How long a [detached](Branch::detach) branch stays without a client, and its template without a branch. The default is an hour.
    pub idle: Duration,
    /// Whether Kafka deletes and compacts records as their topics say. By default nothing expires.
    pub let_expire: bool,
    /// Settings of the broker, such as `auto.create.topics.enable`. They win over those of the source.
    pub settings: BTreeMap<String, String>,
    /// Whether the configuration topic of Kafka Connect keeps its records. They have passwords, and a worker would run the connectors.
    pub connect_configs: bool,
    /// Whether every user of this machine may connect, even if only its owner may read the source.
    pub all_users: bool,
    /// Whether it offers its Schema Registry even if its source has no schemas. A new id there may be one that old records name.
    pub with_registry: bool,
}

impl Default for Branching {
    fn default() -> Self {
        Self {
            image: None,
            network: None,
            hostname: None,
            port: None,
            publish: false,
            keep: false,
            idle: Duration::from_secs(3600),
            let_expire: false,
            settings: BTreeMap::new(),
            connect_configs: false,
            all_users: false,
            with_registry: false,
        }
    }
}

/// A Kafka that serves a backup. It is removed when this value is dropped, or when the process ends in any way.
#[must_use = "a branch is removed when it is dropped"]
pub struct Branch {
    info: BranchInfo,
    host: Mutex<Host>,
    has_connect_configs: bool,
}

impl Branch {
    /// `HOST:PORT`, for `bootstrap.servers`. Clients need neither TLS nor a password.
    pub fn address(&self) -> &str {
        &self.info.address
    }

    /// The address of its own Schema Registry, for `schema.registry.url`.
    ///
    /// # Errors
    /// Fails if its source is neither the empty seed nor has schemas, unless it was started [with one](Branching::with_registry).
    pub fn schema_registry_url(&self) -> Result<&str, Error> {
        let registry = self
            .info
            .endpoints
            .iter()
            .find(|one| one.service == Service::SchemaRegistry);
        registry.map(|one| one.address.as_str()).ok_or_else(|| {
            Error::usage("this branch offers no Schema Registry, because its seed has no schemas, and a new id could misread its old records")
                .hint("capture the seed with --schema-registry URL, or start the branch with the option --with-registry if its records name no schemas")
        })
    }

    /// Its name and its backup, and what it served at its start.
    pub fn info(&self) -> &BranchInfo {
        &self.info
    }

    /// Takes it back to its seed, at the same address. Clients remember offsets and producer ids, so create them again afterwards.
    ///
    /// # Errors
    /// Fails if no further Kafka can be started. The branch then stays as it was.
    pub async fn reset(&mut self) -> Result<(), Error> {
        self.host
            .get_mut()
            .reset(&self.info.name)
            .await
            .map(drop)
            .map_err(failed)
    }

    /// What is known of it now, such as whom it has [turned away](BranchInfo::turned_away); `None` if somebody has removed it.
    ///
    /// # Errors
    /// Fails if its container does not answer.
    #[doc(hidden)]
    pub async fn look(&self) -> Result<Option<BranchInfo>, Error> {
        self.host.lock().await.info(&self.info.name).await.map_err(failed)
    }

    /// Captures all that it has now into a new file, or into a folder if the name ends in `/`.
    ///
    /// # Errors
    /// As for [`Capture::run`].
    pub async fn save(&self, file: impl Into<PathBuf>) -> Result<Captured, Error> {
        self.save_with(Capture::of([self.address()]), file, |_| {}).await
    }

    /// The same with options. Unlike a plain capture of its address, the file has the replication factors and settings that were asked
    /// for, and not those that the branch has made of them to suit one node.
    ///
    /// # Errors
    /// As for [`Capture::run`].
    #[doc(hidden)]
    pub async fn save_with(
        &self,
        mut capture: Capture,
        file: impl Into<PathBuf>,
        watch: impl Fn(DrillEvent<'_>) + Send + 'static,
    ) -> Result<Captured, Error> {
        let settling = async { self.host.lock().await.settle(&self.info.name).await };
        capture.branch = Some(unless_interrupted(&capture.cancel, settling).await?.map_err(failed)?);
        capture.bootstrap = vec![self.address().to_owned()];
        capture.connect_configs |= self.has_connect_configs;
        capture.run(file, watch).await
    }

    /// Leaves the branch running, until it has been [idle](Branching::idle) for long enough or somebody removes it.
    ///
    /// # Errors
    /// Fails if the branch has been removed.
    pub async fn detach(self) -> Result<BranchInfo, Error> {
        self.into_host().detach(None).await.map_err(failed)
    }

    /// The same, so that somebody can look into it after a test has failed. `kbo branches` lists it with this name of the test.
    ///
    /// # Errors
    /// As for [`Self::detach`].
    pub async fn detach_for(self, test: &str) -> Result<BranchInfo, Error> {
        self.into_host()
            .detach(Some(clip(&one_line(test), 300).into_owned()))
            .await
            .map_err(failed)
    }

    /// Removes the branch, also a kept one, and waits until its port is closed.
    ///
    /// # Errors
    /// Fails if the branch was lost or removed before, which may explain why a client of it has failed.
    pub async fn remove(self) -> Result<(), Error> {
        let lost = format!("the branch {} was lost or removed while it was in use", self.info.name);
        match self.into_host().release().await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::new(Outcome::Failed, lost)),
            Err(error) => Err(failed(error).of(lost)),
        }
    }

    fn into_host(self) -> Host {
        self.host.into_inner()
    }
}

impl fmt::Debug for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Branch").field(&self.info).finish()
    }
}

impl Cluster {
    /// Starts a branch of a backup, and returns when it is proven to serve that backup. `watch` is told of the steps that take long.
    ///
    /// `backup` is what [`Self::find`] takes, or [`LIVE`] for an instant backup that is not kept. Only then are the nodes contacted.
    ///
    /// # Errors
    /// [`Outcome::Refused`] if the engine lacks memory or disk space, and [`Outcome::Damaged`] if the backup is damaged.
    pub async fn branch(
        &self,
        backup: &str,
        how: &Branching,
        watch: impl Fn(DrillEvent<'_>) + Sync,
    ) -> Result<Branch, Error> {
        Origin::Backup(self, backup).branch(how, &watch).await
    }
}

impl Origin<'_> {
    pub(crate) async fn branch(self, how: &Branching, watch: Watcher<'_>) -> Result<Branch, Error> {
        check_settings(&how.settings)?;
        let site = self.site().await?;
        let (network, addressed) = how.addresses(site.hosts.machine())?;
        if let Some(alias) = &addressed.alias {
            site.hosts.check_alias(alias).await.map_err(failed)?;
        }
        let purpose = Purpose {
            is_image: false,
            has_connect_configs: how.connect_configs,
        };
        let mut claim = self
            .claim(&site, how.image.as_deref(), (&network, purpose), watch)
            .await?;
        if network == Network::Published {
            let nameless = "without --hostname, Kafka sends the clients on other machines to their own 127.0.0.1";
            claim
                .warnings
                .extend(addressed.hostname.is_none().then(|| nameless.to_owned()));
            claim.warnings.push(
                "whoever reaches the engine's machine can read and write the branch, without a password".to_owned(),
            );
        }
        if claim.is_new {
            watch(DrillEvent::Step {
                title: "starting Kafka",
                bytes: 0,
            });
        }
        let is_shared = how.all_users || how.publish || how.network.is_some();
        let wanted = BranchRequest {
            settings: how.settings.clone(),
            users: self.users().filter(|_| !is_shared),
            prefix: claim.name,
            idle: how.idle,
            keep: how.keep,
            is_last: matches!(self, Self::Backup(_, LIVE)),
            lets_expire: how.let_expire,
            with_registry: how.with_registry || matches!(self, Self::File(seed) if seed.kind == Kind::Empty),
            seed: match self {
                Self::File(seed) => Some(seed.to_string()),
                Self::Backup(..) => None,
            },
            folder: std::env::current_dir()
                .ok()
                .filter(|_| matches!(self, Self::File(_)))
                .map(|folder| folder.display().to_string()),
            patience: site.patience,
            ..addressed
        };
        let mut info = unless_interrupted(&site.cancel, claim.host.start(&site.hosts, wanted))
            .await?
            .map_err(failed)?;
        info.warnings.extend(claim.warnings);
        info.warnings.iter().for_each(|text| watch(DrillEvent::Warning(text)));
        Ok(Branch {
            info,
            host: Mutex::new(claim.host),
            has_connect_configs: how.connect_configs,
        })
    }
}

fn check_settings(settings: &BTreeMap<String, String>) -> Result<(), Error> {
    let mut objections = settings
        .iter()
        .filter_map(|(key, value)| Some((key, objection(key, value)?)));
    objections.next().map_or(Ok(()), |(key, why)| {
        Err(Error::usage(format!("--set {} is refused: {why}", one_line(key))))
    })
}

/// A cluster in its store, or the working folder for files. Branches are known by it.
#[derive(Debug, Clone)]
struct Home {
    cluster: ClusterName,
    store: PathBuf,
    timeout: Duration,
    is_of_files: bool,
}

impl Home {
    fn of(config: &Config) -> Self {
        let store = &config.storage.cold;
        Self {
            cluster: config.cluster_name.clone(),
            store: std::path::absolute(store).unwrap_or_else(|_| store.clone()),
            timeout: config.settings.store_timeout,
            is_of_files: false,
        }
    }

    fn of_files() -> Result<Self, Error> {
        let nowhere = || "cannot tell to which folder the branches of files belong".to_owned();
        Ok(Self {
            cluster: "files".parse().or_usage(nowhere)?,
            store: std::env::current_dir().or_usage(nowhere)?,
            timeout: kbo_core::orchestrator::Settings::default().store_timeout,
            is_of_files: true,
        })
    }

    /// An empty file that says that this folder has had branches of files. Without it, a second `kbo branches remove --all` there
    /// would mean the branches of all clusters.
    fn mark(&self) -> Option<PathBuf> {
        let digest = kbo_disk::hash::of(self.store.as_os_str().as_encoded_bytes());
        Some(super::seed::state_folder()?.join(format!("folders/{digest}")))
    }

    fn marked(self) -> Self {
        // A job without a home folder gets its branch all the same.
        if let Some(mark) = self.mark()
            && let Some(folder) = mark.parent()
            && let Err(error) = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&mark, ""))
        {
            tracing::debug!(%error, "cannot note that this folder has branches of files");
        }
        self
    }

    async fn owner(&self) -> Result<Owner, Error> {
        let Self {
            cluster,
            store,
            timeout,
            is_of_files,
        } = self.clone();
        let owner = if is_of_files { Owner::of_files } else { Owner::of };
        let found = tokio::time::timeout(timeout, blocking(move || owner(cluster, &store))).await;
        found.map_err(|_| {
            let text = format!("the disk of the store {} does not answer", self.store.display());
            Error::new(Outcome::Failed, text).hint("check that disk and its mount")
        })?
    }
}

fn failed(error: NodeError) -> Error {
    let is_refusal = matches!(
        error.kind,
        NodeErrorKind::NoSpace | NodeErrorKind::Refused | NodeErrorKind::Declined
    );
    let mut error = super::drill::failed(error);
    if is_refusal {
        error.outcome = Outcome::Refused;
    }
    error
}
