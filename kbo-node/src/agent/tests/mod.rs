//! An agent and its client, connected by in-memory pipes, with real files and a fake engine.

mod certs;
mod claims;
mod companions;
mod conforming;
mod controller;
mod dead_restores;
mod fencing;
mod holdouts;
mod hostile;
mod lease_store;
mod leases;
mod operations;
mod others;
mod own_stops;
mod streams;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::agent::{AgentTimes, UndoLimits};
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec, Role};
use kbo_core::ports::node::{
    ContainerState, Fence, Lease, NodeContainer, NodeData, NodeError, NodeErrorKind, NodeFiles, NodeKafka, NodeLease,
    SnapshotRequest, StopRequest,
};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use kbo_kafka::client::tls::KafkaAccess;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::agent::{ClientLimits, RemoteNode};
use kbo_transport::carriers::{AgentPipe, Carrier};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::serve::{AgentLimits, serve};
use crate::local::Freezing;
use crate::local::runner::fake::FakeEngine;

pub(crate) fn run() -> RunId {
    "20261122T030000Z".parse().unwrap()
}

/// The agents that were started. Tests wait for them or kill them.
type Agents = Arc<Mutex<Vec<JoinHandle<Result<(), NodeError>>>>>;

/// A node with a data and a configuration directory. Starts agents on request.
pub(crate) struct Lab {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) engine: Arc<FakeEngine>,
    pub(crate) limits: AgentLimits,
    /// Interval at which clients check idle connections. Only tests of this feature use a short one.
    pub(crate) tend: Duration,
    agents: Agents,
}

/// Starts agents as tasks, and counts them.
pub(crate) struct TaskCarrier {
    limits: AgentLimits,
    agents: Agents,
    pub(crate) opened: Arc<AtomicUsize>,
    /// No connection is made while this is locked.
    pub(crate) network: Arc<tokio::sync::Mutex<()>>,
    capacity: usize,
    /// The paths that the carrier reports for directories.
    pub(crate) paths: Vec<(String, String)>,
}

#[async_trait]
impl Carrier for TaskCarrier {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        drop(self.network.lock().await);
        let (agent_in, client_out) = tokio::io::duplex(self.capacity);
        let (client_in, agent_out) = tokio::io::duplex(self.capacity);
        let task = tokio::spawn(serve(agent_in, agent_out, self.limits.clone()));
        self.agents.lock().push(task);
        self.opened.fetch_add(1, Ordering::SeqCst);
        Ok(AgentPipe {
            reader: Box::new(client_in),
            writer: Box::new(client_out),
            stderr_tail: Arc::new(|| "last words".to_owned()),
            paths: self.paths.clone(),
            engine_paths: Vec::new(),
            engine_socket: None,
            guard: Box::new(()),
        })
    }

    fn describe(&self) -> String {
        "a task".to_owned()
    }
}

impl Lab {
    pub(crate) fn new() -> Self {
        Self::with_state(ContainerState::Running)
    }

    pub(crate) fn with_state(state: ContainerState) -> Self {
        let engine = Arc::new(FakeEngine::new(state));
        let undo = UndoLimits {
            controllers: Duration::from_secs(5),
            settle: Duration::from_millis(50),
            retry: Duration::from_secs(5),
            ready: Duration::from_millis(100),
            poll: Duration::from_millis(20),
        };
        let limits = AgentLimits {
            heartbeat: Duration::from_millis(100),
            silence: Duration::from_secs(5),
            times: AgentTimes {
                grace: Duration::from_millis(300),
                patience: Duration::from_secs(5),
                undo,
            },
            engine: Some(engine.clone()),
            freezing: Freezing::default(),
        };
        let dir = tempfile::tempdir().unwrap();
        let lab = Self {
            dir,
            engine,
            limits,
            tend: Duration::from_secs(3600),
            agents: Arc::default(),
        };
        std::fs::create_dir_all(lab.data().join("t-0")).unwrap();
        std::fs::create_dir_all(lab.config()).unwrap();
        let meta = "version=1\ncluster.id=AkU3OEVBNTcwNTJENDM2Qg\nnode.id=4\n";
        std::fs::write(lab.data().join("meta.properties"), meta).unwrap();
        std::fs::write(
            lab.data().join(".kafka_cleanshutdown"),
            r#"{"version":0,"brokerEpoch":7}"#,
        )
        .unwrap();
        std::fs::write(lab.data().join("replication-offset-checkpoint"), "0\n1\nt 0 0\n").unwrap();
        let metadata = lab.data().join("__cluster_metadata-0");
        std::fs::create_dir_all(&metadata).unwrap();
        std::fs::write(metadata.join("00000000000000000000.log"), "").unwrap();
        std::fs::write(lab.data().join("t-0/partition.metadata"), "version: 0\ntopic_id: x\n").unwrap();
        std::fs::write(
            lab.config().join("server.properties"),
            // With the default port, the node would be ready if this machine has a Kafka.
            "process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://127.0.0.1:1\n",
        )
        .unwrap();
        lab
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("node/data")
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.dir.path().join("etc/config")
    }

    /// Directory of kbo's own files.
    pub(crate) fn work(&self) -> PathBuf {
        self.dir.path().join("node/.kbo")
    }

    pub(crate) fn spec(&self) -> NodeSpec {
        let dir = |dataset, path: PathBuf| DirSpec {
            name: None,
            dataset,
            label: path.to_string_lossy().into_owned(),
            path,
            of_companion: false,
        };
        NodeSpec {
            engine_paths: Vec::new(),
            seen_paths: Vec::new(),
            unit: None,
            runner: Default::default(),
            companion: None,
            node: "b1".parse().unwrap(),
            role: Role::Broker,
            container: "b1".to_owned(),
            engine_socket: "/nowhere".to_owned(),
            dirs: vec![dir(Dataset::Config, self.config()), dir(Dataset::Data, self.data())],
            hosts: Vec::new(),
            kafka: KafkaAccess::default(),
        }
    }

    pub(crate) fn carrier(&self) -> TaskCarrier {
        TaskCarrier {
            limits: self.limits.clone(),
            agents: self.agents.clone(),
            opened: Arc::default(),
            network: Arc::default(),
            capacity: 64 << 10,
            paths: Vec::new(),
        }
    }

    pub(crate) fn node(&self) -> RemoteNode<TaskCarrier> {
        self.remote(self.carrier())
    }

    pub(crate) fn remote(&self, carrier: TaskCarrier) -> RemoteNode<TaskCarrier> {
        RemoteNode::new(self.spec(), carrier).with_limits(ClientLimits {
            ping: Duration::from_millis(100),
            silence: Duration::from_secs(5),
            hello: Duration::from_secs(5),
            tend: self.tend,
        })
    }

    /// A process that holds Kafka's lock until its input is closed. This one would not see a lock of its own.
    pub(crate) async fn lock_holder(&self) -> std::process::Child {
        let mut kafka = std::process::Command::new("/proc/self/exe")
            .args(["agent::tests::the_lock_holder_of_other_tests", "--exact", "--ignored"])
            .env(LOCK_PATH, self.data().join(".lock"))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        while kbo_kafka::files::lock::holder(&self.data()).is_none() {
            assert_eq!(kafka.try_wait().unwrap(), None);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        kafka
    }

    /// Waits until all agents have ended. One that has a snapshot waits for Kafka to lock the log dir, so Kafka does.
    pub(crate) async fn agents_ended(&self) {
        let agents = std::mem::take(&mut *self.agents.lock());
        let (until, log_dir) = (
            Instant::now() + Duration::from_secs(20),
            self.spec().dirs_of(&[Dataset::Data]).remove(0),
        );
        let mut kafka = None;
        for agent in agents {
            while !agent.is_finished() {
                assert!(Instant::now() < until, "an agent is still running");
                if kafka.is_none()
                    && self.engine.state().is_up()
                    && crate::data::snapshot::rescue::exists(&run(), &log_dir)
                {
                    kafka = Some(self.lock_holder().await);
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            agent.await.unwrap().unwrap();
        }
        if let Some(mut kafka) = kafka {
            kafka.wait().unwrap();
        }
    }

    /// Waits until all agents have ended, and checks what they asked of the engine and that nothing is left.
    pub(crate) async fn end_with(&self, calls: &[&str]) {
        self.agents_ended().await;
        assert_eq!(self.engine.calls(), calls);
        leases::nothing_left(self);
    }

    /// Waits until all agents have ended, and checks the container's state and that nothing is left.
    pub(crate) async fn end_in(&self, state: ContainerState) {
        self.agents_ended().await;
        assert_eq!(self.engine.state(), state);
        leases::nothing_left(self);
    }

    /// Waits until the first agent has ended, whatever became of its lease. The others live on.
    pub(crate) async fn first_ended(&self) {
        let first = self.agents.lock().remove(0);
        let ended = tokio::time::timeout(Duration::from_secs(20), first).await;
        ended.expect("the first agent lives on").unwrap().unwrap();
    }

    /// Kills all agents, like a crash of their processes.
    pub(crate) async fn kill_agents(&self) {
        let agents = std::mem::take(&mut *self.agents.lock());
        for agent in agents {
            agent.abort();
            let _ = agent.await;
        }
    }

    /// A stop request whose lease has this grace period.
    pub(crate) fn stop(&self, grace_ms: u64) -> StopRequest {
        let lease = Lease {
            turn: Default::default(),
            grace: Duration::from_millis(grace_ms),
        };
        StopRequest {
            run: run(),
            timeout: Duration::from_secs(360),
            may_lack_quorum: false,
            lease: Some(lease),
        }
    }

    /// Creates enough data for an archive of several chunks.
    pub(crate) fn fill(&self, bytes: usize) {
        let mut state = 1_u32;
        let content: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        })
        .take(bytes)
        .collect();
        std::fs::write(self.config().join("big.bin"), content).unwrap();
    }
}

/// Accepts all data, or fails after a number of bytes.
#[derive(Default)]
pub(crate) struct Taken {
    pub(crate) bytes: Vec<u8>,
    pub(crate) limit: Option<usize>,
}

#[async_trait]
impl ByteSink for Taken {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        if self.limit.is_some_and(|limit| self.bytes.len() + chunk.len() > limit) {
            return Err(StreamError::Interrupted);
        }
        self.bytes.extend_from_slice(&chunk);
        Ok(())
    }
}

/// Returns bytes in chunks, and then ends, fails, or blocks forever.
pub(crate) struct Given {
    pub(crate) bytes: Bytes,
    pub(crate) end: End,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Proper,
    Error,
    Endless,
}

#[async_trait]
impl ByteSource for Given {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.bytes.is_empty() {
            return match self.end {
                End::Proper => Ok(None),
                End::Error => Err(StreamError::Other("the store burns".to_owned())),
                End::Endless => Ok(Some(Bytes::from_static(&[7; 64 << 10]))),
            };
        }
        let next = self.bytes.len().min(100_000);
        Ok(Some(self.bytes.split_to(next)))
    }
}

pub(crate) fn snapshot_of(datasets: &[Dataset]) -> SnapshotRequest {
    SnapshotRequest {
        run: run(),
        datasets: datasets.to_vec(),
    }
}

pub(crate) fn assert_kind<T: std::fmt::Debug>(outcome: Result<T, NodeError>, kind: NodeErrorKind) -> NodeError {
    let error = outcome.expect_err("it should have failed");
    assert_eq!(error.kind, kind, "{error:?}");
    error
}

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..500 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("never: {what}");
}

pub(crate) fn exists(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_ok()
}

const LOCK_PATH: &str = "KBO_TEST_LOCK";

#[test]
#[ignore = "other tests start it"]
fn the_lock_holder_of_other_tests() {
    let Some(path) = std::env::var_os(LOCK_PATH) else {
        return;
    };
    let lock = std::fs::File::create(path).unwrap();
    rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::LockExclusive).unwrap();
    std::io::read_to_string(std::io::stdin()).unwrap();
}
