//! Opens a cluster from a configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_archive::store::ProcessStore;
use kbo_core::config::{Access, Config};
use kbo_core::container::Body;
use kbo_core::ids::{BackupName, NodeName};
use kbo_core::orchestrator::Orchestrator;
use kbo_core::plan::Mode;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::deadlines::DeadlineNode;
use kbo_core::ports::monitor::Monitor;
use kbo_core::ports::node::NodeTransport;
use kbo_core::run::cancel::Cancel;
use kbo_transport::SystemClock;

use super::passphrases::Passphrases;
use super::program::Program;
use super::transports::{NodeMonitor, Reach, Transports, ssh_settings, this_process, transports};
use crate::catalog::stores::Stores;
use crate::cluster::{Cluster, Inner};
use crate::error::Error;
use crate::event::{Event, Watch, Watched};
use crate::runs::containers::planned;
use crate::setup::config::load;

/// A configuration, and the options of the embedding program. For a backup, a restore or a reset, [`Kafka`](crate::Kafka) is shorter.
///
/// ```no_run
/// # async fn example() -> Result<(), kbo::Error> {
/// use kbo::prelude::*;
///
/// let cancel = Cancel::default();
/// let cluster = Kbo::from_file("/etc/kbo/kbo.toml")?
///     .program("/opt/kbo/bin/kbo")
///     .cancel(cancel.clone())
///     .on_event(|event| println!("{event:?}"))
///     .open()
///     .await?;
/// # drop(cluster); Ok(()) }
/// ```
#[derive(Clone)]
pub struct Kbo {
    config: Config,
    program: Program,
    passphrases: Passphrases,
    cancel: Cancel,
    watch: Watch,
    reach: Reach,
    own_transports: Transports,
    backup_name: Option<BackupName>,
}

impl Kbo {
    /// Uses a configuration that was built in code or loaded by [`config`](crate::config).
    pub fn new(config: Config) -> Self {
        let reach = Reach::Nodes {
            planned: planned(&config),
            makes_volumes: false,
        };
        Self {
            config,
            program: Program::default(),
            passphrases: Passphrases::default(),
            cancel: Cancel::default(),
            watch: Arc::new(|_| ()),
            reach,
            own_transports: Transports::new(),
            backup_name: None,
        }
    }

    /// Reads a kbo.toml. Environment variables take precedence, as they do for `kbo`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not valid.
    pub fn from_file(file: impl AsRef<Path>) -> Result<Self, Error> {
        load(Some(file.as_ref())).map(|(config, _)| Self::new(config))
    }

    /// Reads the kbo.toml that `kbo` itself would use: `./kbo.toml`, the user's, or the system's.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), kbo::Error> {
    /// let cluster = kbo::Kbo::find()?.open().await?;
    /// println!("{}", cluster.name());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if there is none, or if it is not valid.
    pub fn find() -> Result<Self, Error> {
        load(None).map(|(config, _)| Self::new(config))
    }

    /// Changes the configuration, such as a time limit or the number of nodes that stop at once.
    ///
    /// ```
    /// # let text = "[cluster]\nname = 'dev'\n[storage]\ncold = '/cold'\n[defaults]\ndata = '/data'\ntransport = 'local'\n[[node]]\nname = 'k'\nrole = 'combined'";
    /// # let kbo = kbo::Kbo::new(kbo::config::parse(text)?);
    /// let kbo = kbo.configure(|config| config.settings.allow_degraded = true);
    /// # drop(kbo);
    /// # Ok::<(), kbo::Error>(())
    /// ```
    #[must_use]
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Pins each new backup under this name, which [`Cluster::find`] takes like an id. The backup that had the name loses it once
    /// the new one has succeeded, and can then expire.
    ///
    /// Kafka starts faster on a cold backup, so these are cold where that is harmless, even if kbo.toml asks for instant ones, unless
    /// they take a companion's data. A later [`Self::configure`] can set a mode.
    #[must_use]
    pub fn backup_name(mut self, name: BackupName) -> Self {
        self.backup_name = Some(name);
        self.config.settings.is_seed = true;
        if crate::runs::mode::companions_with_data(&self.config).is_empty() {
            let mode = &mut self.config.settings.mode;
            *mode = mode.filter(|mode| *mode == Mode::Cold);
        }
        self
    }

    /// Makes backups read all data, also those that the previous backup in the repository has. Restores then fetch the whole
    /// backup, and reuse nothing that the nodes have.
    #[must_use]
    #[doc(hidden)]
    pub fn read_all(self) -> Self {
        self.configure(|config| config.settings.reads_all = true)
    }

    /// Path of the program that runs on the nodes and accesses the store's disk: `kbo` of this crate's version. It
    /// is copied to the nodes, with the libraries that it needs. The default is the `kbo` in `PATH`.
    #[must_use]
    pub fn program(mut self, file: impl Into<PathBuf>) -> Self {
        self.program = Program::At(file.into());
        self
    }

    /// Declares that this program can serve as kbo: called with `agent` or `store-agent`, it does what kbo does.
    ///
    /// Never call this in any other program. It would be copied to every node and started there as root, and run its
    /// own `main`.
    #[must_use]
    pub fn program_is_this(mut self) -> Self {
        self.program = Program::This;
        self
    }

    /// Reaches a node through this transport, instead of as kbo.toml says. The transport's name says which node or companion it is.
    /// Its requests get the usual deadlines.
    #[must_use]
    pub fn transport(mut self, transport: Arc<dyn NodeTransport>) -> Self {
        self.own_transports.insert(transport.name().clone(), transport);
        self
    }

    /// Source of the passphrases of SSH keys. By default nobody is asked for them.
    #[must_use]
    pub fn passphrases(mut self, passphrases: Passphrases) -> Self {
        self.passphrases = passphrases;
        self
    }

    /// Allows a run to be ended early. Keep a clone and call [`Cancel::ask`] when somebody presses Ctrl-C: the run
    /// undoes its changes and ends.
    #[must_use]
    pub fn cancel(mut self, cancel: Cancel) -> Self {
        self.cancel = cancel;
        self
    }

    /// Receives the events. It is called often and from several threads, so it should return quickly.
    #[must_use]
    pub fn on_event(mut self, watch: impl Fn(Event) + Send + Sync + 'static) -> Self {
        self.watch = Arc::new(watch);
        self
    }

    /// Opens the store only: no node is contacted, and no key, passphrase or certificate is read. Plans and runs
    /// return errors.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), kbo::Error> {
    /// let cluster = kbo::Kbo::find()?.store_alone().open().await?;
    /// println!("{} backups", cluster.backups().await?.len());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn store_alone(mut self) -> Self {
        self.reach = Reach::Nothing;
        self
    }

    /// Definitions for missing containers, if they differ from kbo.toml. They make the nodes of these containers
    /// reachable.
    #[must_use]
    #[doc(hidden)]
    pub fn containers(mut self, bodies: BTreeMap<NodeName, Body>) -> Self {
        self.reach = Reach::Nodes {
            planned: bodies,
            makes_volumes: false,
        };
        self
    }

    /// Allows kbo to create the volumes of missing containers, for log dirs that are about to be formatted.
    #[must_use]
    #[doc(hidden)]
    pub fn make_volumes(mut self) -> Self {
        if let Reach::Nodes { makes_volumes, .. } = &mut self.reach {
            *makes_volumes = true;
        }
        self
    }

    /// Asks for the passphrases of the SSH keys now, so that clones of this do not ask again.
    pub(crate) fn ask_passphrases(&mut self) -> Result<(), Error> {
        for access in self.config.access.values() {
            if let Access::Ssh(ssh) = access {
                ssh_settings(ssh, &mut self.passphrases)?;
            }
        }
        Ok(())
    }

    /// Sets up everything needed to work on the cluster. Nothing is contacted yet.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), kbo::Error> {
    /// let cluster = kbo::Kbo::from_file("kbo.toml")?.open().await?;
    /// println!("{} has {} nodes", cluster.name(), cluster.nodes().len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the program cannot be found or is not kbo of this version and protocol, if a file named in kbo.toml
    /// cannot be read, or if a [transport](Self::transport) is for no node of the cluster.
    pub async fn open(mut self) -> Result<Cluster, Error> {
        let program = self.program.found().await?;
        let monitor: Arc<dyn Monitor> = Arc::new(Watched(Arc::clone(&self.watch)));
        let config = self.config;
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
        let node_monitor = NodeMonitor::new(monitor.clone());
        let freezes = crate::runs::mode::opens_for_freeze(&config);
        let nodes = transports(
            &config,
            &self.own_transports,
            &self.reach,
            freezes,
            &program,
            &node_monitor,
            &mut self.passphrases,
        )?;
        let nodes = punctual(nodes, &config, &clock);
        let store = ProcessStore::new(
            &config.storage.cold,
            program.of_store()?,
            config.settings.store_timeout,
            self.cancel.clone(),
        );
        let stores = Stores::new(store.clone(), &config.storage, &config.cluster_name);
        let mut settings = config.settings.clone();
        if let Some(repository) = config.storage.repository() {
            settings.append_only = repository.append_only;
            // The repository compresses chunks, and each but once.
            settings.level = 0;
        }
        let orchestrator = Orchestrator {
            name: config.cluster_name.clone(),
            cluster_id: config.cluster_id.clone(),
            cluster: config.cluster.clone(),
            nodes,
            control: Arc::new(store.clone()),
            store: Arc::new(stores.clone()),
            clock,
            monitor,
            cancel: self.cancel,
            settings,
            kbo_version: env!("CARGO_PKG_VERSION").to_owned(),
            owner: this_process(),
        };
        let mut nodes = orchestrator.nodes.clone();
        nodes.retain(|name, _| config.cluster.node(name).is_some());
        Ok(Cluster(Arc::new(Inner {
            config,
            orchestrator,
            nodes,
            store,
            stores,
            node_monitor,
            watch: self.watch,
            program,
            passphrases: self.passphrases,
            backup_name: self.backup_name,
            own_transports: self.own_transports,
            has_nodes: !matches!(self.reach, Reach::Nothing),
        })))
    }
}

/// Gives every request its deadline.
fn punctual(nodes: Transports, config: &Config, clock: &Arc<dyn Clock>) -> Transports {
    let punctual = |node: Arc<dyn NodeTransport>| -> Arc<dyn NodeTransport> {
        let runner = config.cluster.runner(node.name());
        Arc::new(DeadlineNode::new(node, Arc::clone(clock), config.settings.node_timeout).run_by(runner))
    };
    nodes.into_iter().map(|(name, node)| (name, punctual(node))).collect()
}

impl Cluster {
    /// The same orchestrator with new helper containers, which can freeze their nodes or not.
    pub(crate) fn with_other_helpers(
        &self,
        freezes: bool,
        mut orchestrator: Orchestrator,
    ) -> Result<Orchestrator, Error> {
        let config = self.config();
        if !config
            .access
            .values()
            .any(|access| matches!(access, Access::Docker { .. }))
        {
            return Ok(orchestrator);
        }
        let reach = Reach::Nodes {
            planned: planned(config),
            makes_volumes: false,
        };
        let (program, mut passphrases) = (&self.0.program, self.0.passphrases.clone());
        let mut nodes = transports(
            config,
            &self.0.own_transports,
            &reach,
            freezes,
            program,
            &self.0.node_monitor,
            &mut passphrases,
        )?;
        nodes.retain(|name, _| matches!(config.access.get(name), Some(Access::Docker { .. })));
        orchestrator.nodes.extend(punctual(nodes, config, &orchestrator.clock));
        Ok(orchestrator)
    }

    /// Opens the stores of another configuration.
    pub(crate) async fn open_stores(&self, config: Config) -> Result<Cluster, Error> {
        self.like_this(config).store_alone().open().await
    }

    /// Another configuration with the program, passphrases, transports, events and cancellation of this one.
    pub(crate) fn like_this(&self, config: Config) -> Kbo {
        let mut kbo = Kbo::new(config).cancel(self.cancel().clone());
        (kbo.program, kbo.watch) = (self.0.program.clone(), Arc::clone(&self.0.watch));
        kbo.own_transports.clone_from(&self.0.own_transports);
        kbo.own_transports
            .retain(|name, _| kbo.config.access.contains_key(name));
        kbo.passphrases(self.0.passphrases.clone())
    }
}
