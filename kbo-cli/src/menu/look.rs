//! Queries the cluster for the top of the menu, in the background and with a time limit. Results are shown as they
//! arrive.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kbo::discovery::{Choice, Located, locate};
use kbo::{Cancel, Kbo, Passphrases, Stores, config};
use kbo_core::belonging::{Identity, identity};
use kbo_core::config::Config;
use kbo_core::ids::{ClusterId, ClusterName};
use kbo_core::last_run::RunRecord;
use kbo_core::manifest::BackupKind;
use kbo_core::ports::control::Control;
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::{BackupStore, Listed, LockOwner, StoreError};
use kbo_core::report::chain;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::header::{Configuration, NextBackup, NodeOverview, NodeRow, Overview, StoreOverview};
use crate::open;
use crate::scheduler::{self, Place};

/// Time limit for the answer of a node or the store.
const LIMIT: Duration = Duration::from_secs(8);

/// A query of the cluster. Dropping it stops the query.
pub(super) struct Look {
    seen: Arc<Mutex<Overview>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Look {
    fn drop(&mut self) {
        self.end();
    }
}

/// Loads the configuration, with its state for the top of the menu.
pub(super) async fn configuration(choice: &Choice) -> (Configuration, Option<Config>) {
    match locate(choice).await {
        Ok(Located { config, file, .. }) => {
            let cluster = config.cluster_name.to_string();
            (Configuration::Loaded { file, cluster }, Some(config))
        }
        Err(_) if *choice == Choice::Here && !config::is_anywhere(None) => (Configuration::None, None),
        Err(error) => (Configuration::Wrong(error.message), None),
    }
}

impl Look {
    /// Creates the state in which nothing is known yet.
    pub(super) fn new(configuration: Configuration, config: Option<&Config>) -> Self {
        let nodes = config.map(|config| config.cluster.start_order()).unwrap_or_default();
        let nodes = nodes.iter().map(|node| NodeRow {
            name: node.name.to_string(),
            role: node.role.to_string(),
            seen: NodeOverview::Asked,
        });
        let seen = Overview {
            configuration,
            nodes: nodes.collect(),
            ..Overview::default()
        };
        Self {
            seen: Arc::new(Mutex::new(seen)),
            tasks: vec![],
        }
    }

    /// Starts the queries.
    pub(super) fn begin(&mut self, runtime: &Handle, config: &Config, passphrases: &Passphrases) {
        self.ask_nodes(runtime, config, passphrases);
        self.read_store(runtime, config);
        self.look_at_schedules(runtime, config);
    }

    /// Whether a node reports that the passphrase does not open its key.
    pub(super) fn has_wrong_passphrase(&self) -> bool {
        let is_wrong = |node: &NodeRow| matches!(&node.seen, NodeOverview::Unreachable(why) if why.contains("passphrase does not decrypt"));
        self.lock().nodes.iter().any(is_wrong)
    }

    /// Stops the queries; what is known is kept.
    pub(super) fn end(&mut self) {
        self.tasks.drain(..).for_each(|task| task.abort());
    }

    /// What is known so far.
    pub(super) fn seen(&self) -> Overview {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Overview> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ask_nodes(&mut self, runtime: &Handle, config: &Config, passphrases: &Passphrases) {
        let kbo = Kbo::new(config.clone())
            .program_is_this()
            .passphrases(passphrases.clone());
        let cluster = match runtime.block_on(kbo.open()) {
            Ok(cluster) => cluster,
            Err(error) => {
                let why = error.message;
                let nodes = &mut self.lock().nodes;
                nodes
                    .iter_mut()
                    .for_each(|node| node.seen = NodeOverview::Unreachable(why.clone()));
                return;
            }
        };
        for (number, node) in config.cluster.start_order().iter().enumerate() {
            let Some(transport) = cluster.nodes().get(&node.name).cloned() else {
                continue;
            };
            let seen = Arc::clone(&self.seen);
            self.tasks.push(runtime.spawn(async move {
                let answer = match timeout(LIMIT, transport.state()).await {
                    Ok(Ok(state)) => NodeOverview::State(state),
                    Ok(Err(error)) => NodeOverview::Unreachable(error.message),
                    Err(_) => NodeOverview::Unreachable(format!("no answer within {} s", LIMIT.as_secs())),
                };
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(node) = seen.nodes.get_mut(number) {
                    node.seen = answer;
                }
            }));
        }
    }

    fn look_at_schedules(&mut self, runtime: &Handle, config: &Config) {
        let cluster = config.cluster_name.clone();
        let seen = Arc::clone(&self.seen);
        // Calling systemd takes a moment.
        self.tasks.push(runtime.spawn_blocking(move || {
            let (mut installed, _) = Place::of_environment().installed(&cluster);
            installed.retain(|found| found.schedule.kind.backup().is_some());
            let now = kbo_core::ports::clock::now();
            let next = installed
                .iter()
                .filter_map(|found| scheduler::next(&found.schedule.when, now))
                .min();
            let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.next = match (installed.is_empty(), next) {
                (true, _) => NextBackup::NoSchedule,
                (false, Some(at)) => NextBackup::At(at),
                (false, None) => NextBackup::Unknown,
            };
        }));
    }

    fn read_store(&mut self, runtime: &Handle, config: &Config) {
        // A separate process accesses the disk, which may hang, while the menu holds the terminal.
        let patience = config.settings.store_timeout;
        let store = open::store_at(&config.storage.cold, patience, &Cancel::default());
        let cluster = config.cluster_name.clone();
        let storage = config.storage.clone();
        let configured = config.cluster_id.clone();
        let seen = Arc::clone(&self.seen);
        self.tasks.push(runtime.spawn(async move {
            let read = async {
                let store = store.map_err(|error| error.to_string())?;
                let stores = Stores::new(store.clone(), &storage, &cluster);
                let read = read(&store, &stores, &cluster, configured.as_ref()).await;
                read.map_err(|error| chain(&error))
            };
            let read = timeout(LIMIT, read).await;
            let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
            match read {
                Ok(Ok(read)) => {
                    seen.cluster_id = read.identity.id;
                    seen.store = StoreOverview::Listed(read.listed);
                    seen.running = read.running;
                    seen.died = read.died;
                    seen.runs = read.runs;
                }
                Ok(Err(why)) => seen.store = StoreOverview::Unknown(why),
                Err(_) => seen.store = StoreOverview::Unknown(format!("no answer within {} s", LIMIT.as_secs())),
            }
        }));
    }
}

/// What was read from the store.
struct Read {
    listed: Vec<Listed>,
    identity: Identity,
    running: Option<LockOwner>,
    died: bool,
    /// The last run of each kind of backup.
    runs: Vec<RunRecord>,
}

async fn read(
    store: &impl Control,
    stores: &Stores,
    cluster: &ClusterName,
    configured: Option<&ClusterId>,
) -> Result<Read, StoreError> {
    let listed = stores.list().await?;
    let identity = identity(store, cluster, configured, &listed).await?;
    let is_dead = |open: Vec<Box<dyn Journal>>| open.iter().any(|journal| !journal.is_alive());
    let mut died = is_dead(store.open_journals(cluster).await?);
    let running = store.holder(cluster).await?;
    if died && running.is_none() {
        // A run closes its journal before it releases the lock, so it may have ended between the two queries.
        died = is_dead(store.open_journals(cluster).await?);
    }
    let mut runs = vec![];
    for kind in BackupKind::ALL {
        // An unreadable record must not hide everything else.
        let known = store.last_runs(cluster, kind.into()).await.unwrap_or_default();
        runs.extend(known.last);
    }
    Ok(Read {
        listed,
        identity,
        running,
        died,
        runs,
    })
}
