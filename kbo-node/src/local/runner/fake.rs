//! An in-memory container engine for tests. It has one container, records the requests, and can be told to fail.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, EngineFacts, Incarnation, Mount, NodeError, NodeErrorKind, StartOutcome,
};
use kbo_kafka::files::rules::CLEAN_SHUTDOWN;
use parking_lot::Mutex;
use serde_json::Value;

use super::engine::{ContainerEngine, Inspected, Runtime};

pub(crate) struct FakeEngine {
    inner: Mutex<Inner>,
}

struct Inner {
    state: ContainerState,
    starts: u32,
    starts_after_a_look: bool,
    looks: usize,
    failing_look: Option<usize>,
    calls: Vec<String>,
    stop_takes: Duration,
    failing_starts: u32,
    fails_stops: bool,
    /// Definitions of containers that were created or set aside. `state` is the state of the node's own container.
    bodies: BTreeMap<String, Value>,
    has_image: bool,
    broker: Option<PathBuf>,
    mounts: BTreeMap<String, Vec<Mount>>,
}

impl FakeEngine {
    pub(crate) fn new(state: ContainerState) -> Self {
        let inner = Inner {
            state,
            starts: 1,
            starts_after_a_look: false,
            looks: 0,
            failing_look: None,
            calls: Vec::new(),
            stop_takes: Duration::ZERO,
            failing_starts: 0,
            fails_stops: false,
            bodies: BTreeMap::new(),
            has_image: true,
            broker: None,
            mounts: BTreeMap::new(),
        };
        Self {
            inner: Mutex::new(inner),
        }
    }

    pub(crate) fn state(&self) -> ContainerState {
        self.inner.lock().state
    }

    /// The requests in order, such as `stop 10` and `start`.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.inner.lock().calls.clone()
    }

    /// How often a container has been inspected.
    pub(crate) fn looks(&self) -> usize {
        self.inner.lock().looks
    }

    pub(crate) fn stop_takes(&self, time: Duration) {
        self.inner.lock().stop_takes = time;
    }

    /// The container runs a broker with this log dir. It creates Kafka's marker for a clean shutdown when it stops, and
    /// removes it when it starts.
    pub(crate) fn run_broker_in(&self, log_dir: PathBuf) {
        self.inner.lock().broker = Some(log_dir);
    }

    /// The engine has no images, and cannot pull any.
    pub(crate) fn without_image(self) -> Self {
        self.inner.lock().has_image = false;
        self
    }

    /// Names of the containers that were created or set aside.
    pub(crate) fn containers(&self) -> Vec<String> {
        self.inner.lock().bodies.keys().cloned().collect()
    }

    /// Somebody other than kbo starts or stops the container.
    pub(crate) fn meddle(&self, state: ContainerState) {
        let mut inner = self.inner.lock();
        inner.starts += u32::from(state.is_up() && !inner.state.is_up());
        inner.state = state;
    }

    /// Somebody starts the container just after kbo has seen it stopped.
    pub(crate) fn start_after_the_next_look(&self) {
        self.inner.lock().starts_after_a_look = true;
    }

    pub(crate) fn mount(&self, container: &str, source: &Path, destination: &str) {
        let mount = Mount {
            source: source.display().to_string(),
            destination: destination.trim_end_matches(":ro").to_owned(),
            writable: !destination.ends_with(":ro"),
            by_engine: None,
            other_kind: None,
        };
        self.inner
            .lock()
            .mounts
            .entry(container.to_owned())
            .or_default()
            .push(mount);
    }

    /// One inspection fails, after so many further ones have succeeded.
    pub(crate) fn fail_a_look_after(&self, looks: usize) {
        let mut inner = self.inner.lock();
        inner.failing_look = Some(inner.looks + looks + 1);
    }

    pub(crate) fn fail_starts(&self, times: u32) {
        self.inner.lock().failing_starts = times;
    }

    pub(crate) fn fail_stops(&self, fails: bool) {
        self.inner.lock().fails_stops = fails;
    }
}

#[async_trait]
impl Runtime for FakeEngine {
    async fn facts(&self) -> Result<EngineFacts, NodeError> {
        Ok(EngineFacts {
            version: "Fake 1".to_owned(),
            api: "1.41".to_owned(),
        })
    }

    async fn inspect(&self, container: &str) -> Result<Option<Inspected>, NodeError> {
        {
            let mut inner = self.inner.lock();
            inner.looks += 1;
            if inner.failing_look == Some(inner.looks) {
                return Err(NodeError::new(NodeErrorKind::Engine, "the engine is not up"));
            }
        }
        let state = if is_aside(container) {
            let inner = self.inner.lock();
            if inner.bodies.contains_key(container) {
                ContainerState::Stopped
            } else {
                ContainerState::Missing
            }
        } else {
            self.state()
        };
        if std::mem::take(&mut self.inner.lock().starts_after_a_look) {
            self.meddle(ContainerState::Running);
        }
        if state == ContainerState::Missing {
            return Ok(None);
        }
        let mounts = self.inner.lock().mounts.get(container).cloned().unwrap_or_default();
        Ok(Some(Inspected {
            cgroup: None,
            facts: ContainerFacts {
                id: format!("id-of-{container}"),
                image: "kafka".to_owned(),
                state,
                restart_policy: "always".to_owned(),
                definition: serde_json::json!({}),
                mounts,
                incarnation: Some(Incarnation {
                    container: format!("id-of-{container}"),
                    started: format!("start {}", self.inner.lock().starts),
                    finished: String::new(),
                }),
                restarts: 0,
                exit_code: None,
            },
            env: Vec::new(),
            command: Vec::new(),
            working_dir: String::new(),
            addresses: Vec::new(),
        }))
    }

    async fn running(&self) -> Result<Vec<String>, NodeError> {
        Ok(self.inner.lock().mounts.keys().cloned().collect())
    }

    async fn is_filled(&self, container: &str, path: &str) -> bool {
        let mounts = self.inner.lock().mounts.get(container).cloned();
        kbo_transport::agent::paths::on_node(&mounts.unwrap_or_default(), path).is_some_and(|path| path.exists())
    }

    async fn exec(&self, _container: &str, command: &[String]) -> Result<(i64, String), NodeError> {
        let ran = std::process::Command::new(&command[0])
            .args(&command[1..])
            .output()
            .unwrap();
        Ok((
            ran.status.code().unwrap().into(),
            String::from_utf8(ran.stdout).unwrap(),
        ))
    }

    async fn stop(&self, _container: &str, timeout: Duration) -> Result<(), NodeError> {
        let takes = {
            let mut inner = self.inner.lock();
            inner.calls.push(format!("stop {}", timeout.as_secs()));
            if inner.fails_stops {
                return Err(NodeError::new(NodeErrorKind::Engine, "the engine is not up"));
            }
            inner.stop_takes
        };
        tokio::time::sleep(takes).await;
        let mut inner = self.inner.lock();
        inner.state = ContainerState::Stopped;
        if let Some(log_dir) = &inner.broker {
            std::fs::write(log_dir.join(CLEAN_SHUTDOWN), r#"{"version":0,"brokerEpoch":7}"#).unwrap();
        }
        Ok(())
    }

    async fn start(&self, _container: &str) -> Result<StartOutcome, NodeError> {
        let mut inner = self.inner.lock();
        inner.calls.push("start".to_owned());
        if inner.failing_starts > 0 {
            inner.failing_starts -= 1;
            return Err(NodeError::new(NodeErrorKind::Engine, "the engine is not up"));
        }
        if inner.state.is_up() {
            return Ok(StartOutcome::AlreadyRunning);
        }
        inner.state = ContainerState::Running;
        inner.starts += 1;
        if let Some(log_dir) = &inner.broker {
            let _ = std::fs::remove_file(log_dir.join(CLEAN_SHUTDOWN));
        }
        Ok(StartOutcome::Started)
    }

    async fn raw(&self, container: &str) -> Result<Option<Value>, NodeError> {
        let inner = self.inner.lock();
        Ok(inner
            .bodies
            .get(container)
            .map(|body| serde_json::json!({ "Config": body, "HostConfig": body["HostConfig"] })))
    }

    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError> {
        Ok(self)
    }
}

#[async_trait]
impl ContainerEngine for FakeEngine {
    async fn image(&self, _image: &str) -> Result<Option<Value>, NodeError> {
        Ok(self
            .inner
            .lock()
            .has_image
            .then(|| serde_json::json!({ "User": "appuser" })))
    }

    async fn pull(&self, image: &str) -> Result<(), NodeError> {
        self.inner.lock().calls.push(format!("pull {image}"));
        Err(NodeError::new(NodeErrorKind::Engine, "there is no registry"))
    }

    async fn create(&self, container: &str, body: &Value) -> Result<(), NodeError> {
        let mut inner = self.inner.lock();
        inner.calls.push(format!("create {container}"));
        inner.bodies.insert(container.to_owned(), body.clone());
        if !is_aside(container) {
            inner.state = ContainerState::Stopped;
        }
        Ok(())
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), NodeError> {
        let mut inner = self.inner.lock();
        inner.calls.push(format!("rename {from} {to}"));
        let body = inner.bodies.remove(from).unwrap_or_default();
        inner.bodies.insert(to.to_owned(), body);
        inner.state = if is_aside(to) {
            ContainerState::Missing
        } else {
            ContainerState::Stopped
        };
        Ok(())
    }

    async fn remove(&self, container: &str) -> Result<(), NodeError> {
        let mut inner = self.inner.lock();
        inner.calls.push(format!("remove {container}"));
        inner.bodies.remove(container);
        if !is_aside(container) {
            inner.state = ContainerState::Missing;
        }
        Ok(())
    }

    async fn run_once(&self, container: &str, body: &Value) -> Result<(i64, String), NodeError> {
        self.inner.lock().calls.push(format!("run {container}"));
        for bind in body["HostConfig"]["Binds"].as_array().into_iter().flatten() {
            let dir = bind
                .as_str()
                .and_then(|bind| bind.split(':').next())
                .unwrap_or_default();
            std::fs::write(PathBuf::from(dir).join("meta.properties"), "version=1\n").unwrap();
        }
        Ok((0, "Formatting".to_owned()))
    }
}

fn is_aside(container: &str) -> bool {
    container.contains(".kbo-")
}
