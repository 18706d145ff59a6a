//! Queries the cluster for the top of the menu, in the background. Results are shown as they arrive.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kbo::cli::status::{Cause, role_of};
use kbo::discovery::{Choice, Located, locate};
use kbo::schedule::Schedules;
use kbo::types::Config;
use kbo::{Kbo, Passphrases};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::header::{Configuration, NextBackup, NodeOverview, NodeRow, Overview, StoreOverview};

/// After this time, the menu says that a node or the store has not answered.
const LIMIT: Duration = Duration::from_secs(8);

/// Goes on waiting after it has called `overdue`, because a slow node may still answer.
async fn answer_to<T>(question: impl Future<Output = T>, overdue: impl FnOnce(String)) -> T {
    let mut question = pin!(question);
    if let Ok(answer) = timeout(LIMIT, &mut question).await {
        return answer;
    }
    overdue(format!("no answer within {} s", LIMIT.as_secs()));
    question.await
}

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
        Err(_) if *choice == Choice::Here && !kbo::cli::config::is_anywhere(None) => (Configuration::None, None),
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
        self.seen.lock()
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
                let lock = || seen.lock();
                let show = |answer| {
                    if let Some(node) = lock().nodes.get_mut(number) {
                        node.seen = answer;
                    }
                };
                match answer_to(cluster.node_state(&name), |why| show(NodeOverview::Unreachable(why))).await {
                    None => {}
                    Some(Ok(state)) => show(NodeOverview::State(state)),
                    Some(Err(error)) => {
                        lock().has_wrong_passphrase |= error.cause == Some(Cause::WrongPassphrase);
                        show(NodeOverview::Unreachable(error.message));
                    }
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
            seen.lock().next = match times.iter().flatten().min() {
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
            let lock = || seen.lock();
            let question = Box::pin(async { kbo.open().await?.store_status().await });
            let read = answer_to(question, |why| lock().store = StoreOverview::Unknown(why)).await;
            let mut seen = lock();
            seen.store = match read {
                Ok(read) => {
                    (seen.cluster_id, seen.runs) = (read.cluster_id, read.runs);
                    (seen.running, seen.died) = (read.running, read.died);
                    StoreOverview::Listed(read.backups)
                }
                Err(error) => StoreOverview::Unknown(error.message),
            };
        }));
    }
}
