//! Queries the cluster for the top of the menu, in the background and with a time limit. Results are shown as they
//! arrive.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kbo::discovery::{Choice, Located, locate};
use kbo::schedule::Schedules;
use kbo::status::{Cause, role_of};
use kbo::types::Config;
use kbo::{Kbo, Passphrases, config};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::header::{Configuration, NextBackup, NodeOverview, NodeRow, Overview, StoreOverview};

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
        let members = config.into_iter().flat_map(|config| config.cluster.members());
        let nodes = members.map(|member| NodeRow {
            name: member.name().to_string(),
            role: role_of(member),
            is_companion: member.role().is_none(),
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
        self.lock().has_wrong_passphrase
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
        for (number, member) in config.cluster.members().enumerate() {
            let (cluster, name, seen) = (cluster.clone(), member.name().clone(), Arc::clone(&self.seen));
            self.tasks.push(runtime.spawn(async move {
                let answer = timeout(LIMIT, cluster.node_state(&name)).await;
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                let answer = match answer {
                    Ok(None) => return,
                    Ok(Some(Ok(state))) => NodeOverview::State(state),
                    Ok(Some(Err(error))) => {
                        seen.has_wrong_passphrase |= error.cause == Some(Cause::WrongPassphrase);
                        NodeOverview::Unreachable(error.message)
                    }
                    Err(_) => NodeOverview::Unreachable(format!("no answer within {} s", LIMIT.as_secs())),
                };
                if let Some(node) = seen.nodes.get_mut(number) {
                    node.seen = answer;
                }
            }));
        }
    }

    fn look_at_schedules(&mut self, runtime: &Handle, config: &Config) {
        let Configuration::Loaded { file, .. } = self.seen().configuration else {
            return;
        };
        let (cluster, seen) = (config.cluster_name.clone(), Arc::clone(&self.seen));
        // Calling systemd takes a moment.
        self.tasks.push(runtime.spawn_blocking(move || {
            let times = Schedules::of(file).next_backups(&cluster);
            seen.lock().unwrap_or_else(PoisonError::into_inner).next = match times.iter().flatten().min() {
                Some(at) => NextBackup::At(*at),
                None if times.is_empty() => NextBackup::NoSchedule,
                None => NextBackup::Unknown,
            };
        }));
    }

    fn read_store(&mut self, runtime: &Handle, config: &Config) {
        // It is opened apart from the nodes, whose keys may be locked.
        let kbo = Kbo::new(config.clone()).program_is_this().store_alone();
        let seen = Arc::clone(&self.seen);
        self.tasks.push(runtime.spawn(async move {
            let read = timeout(LIMIT, async { kbo.open().await?.store_status().await }).await;
            let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.store = match read {
                Ok(Ok(read)) => {
                    (seen.cluster_id, seen.runs) = (read.cluster_id, read.runs);
                    (seen.running, seen.died) = (read.running, read.died);
                    StoreOverview::Listed(read.backups)
                }
                Ok(Err(error)) => StoreOverview::Unknown(error.message),
                Err(_) => StoreOverview::Unknown(format!("no answer within {} s", LIMIT.as_secs())),
            };
        }));
    }
}
