//! A carrier that starts the agent as a local process, for a node on the machine that runs kbo.
//!
//! kbo could serve such a node in its own process. But then nobody would undo the node's part of a run if kbo is
//! killed.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use async_trait::async_trait;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use super::stderr_tail::StderrTail;
use crate::carriers::{AgentPipe, Carrier};

/// Starts the agent as a child process.
#[derive(Debug, Clone)]
pub struct ChildCarrier {
    program: PathBuf,
    arguments: Vec<OsString>,
}

impl ChildCarrier {
    /// Creates a carrier that starts `program` with `arguments` as the agent.
    pub fn new(program: impl Into<PathBuf>, arguments: impl IntoIterator<Item = OsString>) -> Self {
        Self {
            program: program.into(),
            arguments: arguments.into_iter().collect(),
        }
    }

    /// Uses the running program, with the argument `agent`.
    ///
    /// # Errors
    /// Fails if the path of the running program is unknown.
    pub fn own() -> Result<Self, NodeError> {
        let program = kbo_disk::system::own_path().map_err(|error| {
            NodeError::new(
                NodeErrorKind::Agent,
                format!("cannot find the running program to start its agent: {error}"),
            )
        })?;
        Ok(Self::new(program, [OsString::from("agent")]))
    }
}

#[async_trait]
impl Carrier for ChildCarrier {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        let failed = |why: &dyn std::fmt::Display| {
            NodeError::new(
                NodeErrorKind::Agent,
                format!("cannot start {}: {why}", self.program.display()),
            )
        };
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Ctrl-C at the terminal is meant for kbo only. The agent notices the end of kbo when its standard input
            // closes.
            .process_group(0)
            .kill_on_drop(false)
            .spawn()
            .map_err(|error| failed(&error))?;
        let (Some(writer), Some(reader), Some(stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(failed(&"it has no pipes"));
        };
        // The child is not killed when dropped. The runtime reaps the process after it ends.
        Ok(AgentPipe::new(reader, writer, &keep_last(stderr), child))
    }

    fn describe(&self) -> String {
        "this machine".to_owned()
    }
}

/// Reads standard error to its end, so that the agent never blocks on a full pipe. Returns its last output.
pub(super) fn keep_last<R: AsyncRead + Send + Unpin + 'static>(mut stderr: R) -> StderrTail {
    let stderr_tail = StderrTail::default();
    let reader = stderr_tail.clone();
    tokio::spawn(async move {
        let mut buffer = [0; 1024];
        while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
            stderr_tail.push(&buffer[..length]);
        }
    });
    reader
}
