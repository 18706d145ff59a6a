//! The central machine, in a process of its own: what a backup does once the cluster runs again, and a restore until it stops.
//!
//! Nodes, agents, carriers and stores are kbo's own. There is no Kafka, so nothing is stopped or started.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use kbo_archive::store::{ProcessStore, StoreProgram};
use kbo_core::config::repository::{Password, Repository};
use kbo_core::ids::{BackupId, ClusterName, RunId};
use kbo_core::inventory::{Dataset, DirSpec, Role};
use kbo_core::manifest::{ArchiveRecord, BackupKind, FORMAT};
use kbo_core::ports::node::{ArchiveRequest, CleanRequest, NodeData, StageRequest};
use kbo_core::ports::store::{BackupStore, BackupWriter};
use kbo_core::run::cancel::Cancel;
use kbo_kafka::client::tls::KafkaAccess;
use kbo_node::data::{snapshot, swap};
use kbo_node::local::LocalNode;
use kbo_repository::Store;
use kbo_transport::agent::RemoteNode;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::process::ChildCarrier;
use kbo_transport::carriers::ssh::{Identity, SshCarrier, SshSettings};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::brokers::NODES;
use crate::processes;
use crate::sshd::{Sshd, user};

/// Makes the benchmark's program carry out the [`Order`] that follows.
pub(crate) const FLAG: &str = "--centre";

pub(crate) const KBO: &str = env!("CARGO_BIN_EXE_kbo");

/// How nodes and store are reached.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Way {
    InProcess,
    /// Each node has its agent, and the store its process.
    Agents,
    /// The same, with the agents behind the sshd that has this folder and port.
    Ssh(PathBuf, u16),
}

impl Way {
    pub(crate) fn ssh(sshd: &Sshd) -> Self {
        Self::Ssh(sshd.dir.path().to_owned(), sshd.port)
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::InProcess => "in one process",
            Self::Agents => "through agents",
            Self::Ssh(..) => "over SSH",
        }
    }

    fn node(&self, spec: NodeSpec) -> Box<dyn NodeData> {
        match self {
            Self::InProcess => Box::new(LocalNode::new(spec, None)),
            Self::Agents => Box::new(RemoteNode::new(spec, ChildCarrier::new(KBO, ["agent".into()]))),
            Self::Ssh(folder, port) => {
                let mut settings = SshSettings::new("127.0.0.1", user(), folder.join("known_hosts"));
                settings.port = *port;
                settings.identities = vec![Identity::new(folder.join("key"))];
                settings.agent_dirs = vec![folder.join("agents").display().to_string()];
                settings.agent_binary = KBO.into();
                Box::new(RemoteNode::new(spec, SshCarrier::new(settings)))
            }
        }
    }
}

/// With the number of the backup.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Action {
    Backup(usize),
    Restore(usize),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) action: Action,
    pub(crate) way: Way,
    /// Has the log dir of each node.
    pub(crate) nodes: PathBuf,
    /// Of a store of archives, only the path counts.
    pub(crate) store: Repository,
    pub(crate) is_repository: bool,
}

/// The published password is checked and used like any other.
pub(crate) fn settings(path: &Path) -> Repository {
    Repository::in_folder(path, Password::Published)
}

fn dev() -> ClusterName {
    "dev".parse().unwrap()
}

impl Order {
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([FLAG, &serde_json::to_string(self).unwrap()]);
        command
    }

    /// The store through its process, which starts when it is first used.
    fn served(&self) -> ProcessStore {
        let program = StoreProgram::new(KBO, ["store-agent".into()]);
        let cold = ProcessStore::new(&self.store.path, program, Duration::from_secs(60), Cancel::default());
        match self.is_repository {
            true => cold.repository(&self.store, &dev()),
            false => cold,
        }
    }

    fn node(&self, name: &str) -> Node {
        let path = self.nodes.join(name);
        let spec = NodeSpec {
            node: name.parse().unwrap(),
            role: Role::Broker,
            container: name.to_owned(),
            engine_socket: "/nowhere".to_owned(),
            dirs: vec![DirSpec {
                name: None,
                dataset: Dataset::Data,
                label: path.display().to_string(),
                path,
                of_companion: false,
            }],
            hosts: vec![],
            kafka: KafkaAccess::default(),
            engine_paths: vec![],
            seen_paths: vec![],
            unit: None,
            runner: Default::default(),
            companion: None,
        };
        let data = self.way.node(spec.clone());
        Node { spec, data }
    }
}

/// Carries out an order, and prints how much memory and how many requests that took.
#[tokio::main]
pub(crate) async fn run(order: &str) {
    let order: Order = serde_json::from_str(order).unwrap();
    let (served, nodes) = (order.served(), NODES.map(|name| order.node(name)));
    let store: Box<dyn BackupStore> = match order.way {
        Way::InProcess => Box::new(Store::new(&order.store, dev())),
        _ => Box::new(served.clone()),
    };
    let (Action::Backup(number) | Action::Restore(number)) = order.action;
    let id = BackupId::at(jiff::Timestamp::from_second(1_700_000_000 + i64::try_from(number).unwrap()).unwrap());
    let run: RunId = id.as_str().parse().unwrap();
    if let Action::Backup(_) = order.action {
        let writer = store.begin(&id, BackupKind::Data).await.unwrap();
        let archives = join_all(nodes.iter().map(|node| node.archive(&run, &*writer))).await;
        let manifest = json!({
            "format": FORMAT, "id": id, "kind": "data", "cluster": "dev", "cluster_id": null, "kbo_version": "0.0.0-bench",
            "created": id.time(), "committed": id.time(), "nodes": [], "archives": archives,
        });
        writer.commit(&serde_json::from_value(manifest).unwrap()).await.unwrap();
    } else {
        let archives = store.manifest(&id).await.unwrap().archives;
        let restores = nodes.iter().zip(archives);
        join_all(restores.map(|(node, archive)| node.restore(&run, &*store, &id, archive))).await;
    }
    for node in &nodes {
        node.data.clean(&CleanRequest::Run(run.clone())).await.unwrap();
    }
    println!("{}", json!((processes::memory(), served.requests().await)));
}

struct Node {
    spec: NodeSpec,
    data: Box<dyn NodeData>,
}

impl Node {
    async fn archive(&self, run: &RunId, writer: &dyn BackupWriter) -> ArchiveRecord {
        // Directly, like the swap: a node would first ask its engine whether the container is stopped.
        let taken = snapshot::take(run, &self.spec.dirs).unwrap();
        assert!(
            taken.copied_bytes < 1 << 20,
            "segments are linked, as on a real broker: {taken:?}"
        );
        let name = ArchiveRecord::file_name(&self.spec.node, Dataset::Data);
        let mut sink = writer.create(&name).await.unwrap();
        let request = ArchiveRequest {
            run: run.clone(),
            dataset: Dataset::Data,
            level: 1,
            threads: 0,
            mounted_files: vec![],
            is_salvage: false,
        };
        let report = self.data.archive(&request, &mut *sink).await.unwrap();
        sink.finish().await.unwrap();
        report.record(self.spec.node.clone(), Dataset::Data)
    }

    async fn restore(&self, run: &RunId, store: &dyn BackupStore, id: &BackupId, archive: ArchiveRecord) {
        let mut source = store.open_for_node(id, &archive.name).await.unwrap();
        let request = StageRequest {
            run: run.clone(),
            dataset: archive.dataset,
            sha256: archive.sha256,
            hashed: archive.hashed,
            dirs: archive.dirs,
            raw_size: archive.raw_size,
            partitions: vec![],
            changes: Default::default(),
        };
        self.data.stage(&request, &mut *source).await.unwrap();
        swap::swap(run, &self.spec.dirs).unwrap();
    }
}
