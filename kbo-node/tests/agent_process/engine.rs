//! A container engine without an engine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, EngineFacts, Incarnation, NodeError, NodeErrorKind, StartOutcome,
};
use kbo_kafka::files::rules::CLEAN_SHUTDOWN;
use kbo_node::local::{ContainerEngine, Inspected, Runtime};

/// The names in a folder; none where there is no such folder.
pub(crate) fn left(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

/// A container that consists of a file with its state.
pub(crate) struct FileEngine {
    /// Its state, and how often it has been started.
    file: PathBuf,
    /// Its log dir: what runs in it leaves its marker there when it stops, as a broker does.
    log_dir: PathBuf,
}

impl FileEngine {
    /// The container of a folder, which may have been written by hand: `running`.
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            file: dir.join("container"),
            log_dir: dir.join("node/data"),
        }
    }

    fn read(&self) -> (ContainerState, u32) {
        let text = fs::read_to_string(&self.file).unwrap();
        let (state, starts) = text.split_once(' ').unwrap_or((&text, "1"));
        let state = match state {
            "running" => ContainerState::Running,
            _ => ContainerState::Stopped,
        };
        (state, starts.parse().unwrap())
    }

    fn write(&self, state: &str, starts: u32) {
        // As a whole: others read it at any moment.
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{state} {starts}")).unwrap();
        fs::rename(new, &self.file).unwrap();
    }
}

#[async_trait]
impl Runtime for FileEngine {
    async fn facts(&self) -> Result<EngineFacts, NodeError> {
        Ok(EngineFacts {
            version: "file".to_owned(),
            api: "1".to_owned(),
        })
    }

    async fn inspect(&self, _container: &str) -> Result<Option<Inspected>, NodeError> {
        let (state, starts) = self.read();
        let facts = ContainerFacts {
            // The name of its cgroup, if it has one.
            id: fs::read_to_string(self.file.with_file_name("id")).unwrap_or_default(),
            image: String::new(),
            state,
            restart_policy: "no".to_owned(),
            definition: serde_json::Value::Null,
            mounts: Vec::new(),
            restarts: 0,
            exit_code: None,
            incarnation: Some(Incarnation {
                container: "a file".to_owned(),
                started: format!("start {starts}"),
                finished: String::new(),
            }),
        };
        Ok(Some(Inspected {
            cgroup: None,
            facts,
            env: Vec::new(),
            command: Vec::new(),
            working_dir: String::new(),
            addresses: Vec::new(),
        }))
    }

    async fn stop(&self, _container: &str, _timeout: Duration) -> Result<(), NodeError> {
        self.write("stopped", self.read().1);
        fs::write(self.log_dir.join(CLEAN_SHUTDOWN), r#"{"version":0,"brokerEpoch":7}"#).unwrap();
        Ok(())
    }

    async fn start(&self, _container: &str) -> Result<StartOutcome, NodeError> {
        let (state, starts) = self.read();
        if state.is_up() {
            return Ok(StartOutcome::AlreadyRunning);
        }
        let _ = fs::remove_file(self.log_dir.join(CLEAN_SHUTDOWN));
        self.write("running", starts + 1);
        Ok(StartOutcome::Started)
    }

    async fn raw(&self, _container: &str) -> Result<Option<serde_json::Value>, NodeError> {
        Ok(None)
    }

    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError> {
        Ok(self)
    }
}

fn unchangeable<T>() -> Result<T, NodeError> {
    Err(NodeError::new(
        NodeErrorKind::Engine,
        "its only container cannot be changed",
    ))
}

#[async_trait]
impl ContainerEngine for FileEngine {
    async fn image(&self, _image: &str) -> Result<Option<serde_json::Value>, NodeError> {
        Ok(None)
    }

    async fn pull(&self, _image: &str) -> Result<(), NodeError> {
        unchangeable()
    }

    async fn create(&self, _container: &str, _body: &serde_json::Value) -> Result<(), NodeError> {
        unchangeable()
    }

    async fn rename(&self, _from: &str, _to: &str) -> Result<(), NodeError> {
        unchangeable()
    }

    async fn remove(&self, _container: &str) -> Result<(), NodeError> {
        unchangeable()
    }

    async fn run_once(&self, _container: &str, _body: &serde_json::Value) -> Result<(i64, String), NodeError> {
        unchangeable()
    }
}
