//! Runs and removes containers that belong to no node.

use std::path::Path;
use std::time::{Duration, Instant};

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::StartContainerOptions;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use serde_json::{Value, json};

use super::{DockerCarrier, DockerSettings, engine, helper, planned};
use crate::carriers::AgentPipe;
use crate::carriers::binary::AgentBinary;
use crate::engine_api::containers;

/// Time for the engine to remove a container, and the gigabytes in its volume.
const REMOVAL: Duration = Duration::from_secs(120);

/// An engine.
pub(crate) struct Throwaway {
    carrier: DockerCarrier,
    docker: Docker,
}

impl Throwaway {
    pub(crate) async fn connect(host: &str) -> Result<Self, NodeError> {
        let carrier = DockerCarrier::new(DockerSettings::new(host, "", vec![]));
        let docker = engine::connect(&carrier.settings).await?;
        Ok(Self { carrier, docker })
    }

    /// Removes containers with this label that a kbo which was killed has created but not started.
    pub(crate) async fn sweep(&self, label: &str) {
        self.carrier.sweep_labelled(&self.docker, vec![label.to_owned()]).await;
    }

    /// Pulls an image, unless the engine has it.
    pub(crate) async fn pull(&self, image: &str) -> Result<(), NodeError> {
        planned::pull(&self.docker, &self.carrier.settings.host, image).await
    }

    /// Creates a container from the body of a request, and starts it.
    pub(crate) async fn run(&self, name: &str, body: Value) -> Result<(), NodeError> {
        self.create(name, body).await?;
        let started = self.docker.start_container(name, None::<StartContainerOptions>).await;
        started.map_err(|error| self.carrier.error(&format!("start {name}"), &error))
    }

    /// The same with a copy of `program` as its process, which gets one argument. Its standard input ends with the pipe.
    pub(crate) async fn run_program(
        &self,
        name: &str,
        mut body: Value,
        program: &Path,
        argument: &str,
    ) -> Result<AgentPipe, NodeError> {
        let binary = AgentBinary::of(program)?;
        self.carrier.check_machine(&self.docker, &binary).await?;
        body["Entrypoint"] = json!([format!("/{}", helper::PROGRAM)]);
        body["Env"] = json!(super::program::environment());
        body["Cmd"] = json!([argument]);
        for flag in ["OpenStdin", "StdinOnce", "AttachStdin", "AttachStdout", "AttachStderr"] {
            body[flag] = json!(true);
        }
        self.create(name, body).await?;
        let starting = async {
            self.carrier.upload(&self.docker, name, &binary).await?;
            self.carrier.start(&self.docker, name).await
        };
        let pipe = starting.await;
        if pipe.is_err() {
            self.remove(name).await;
        }
        pipe
    }

    /// Removes a container with its anonymous volumes. Returns whether it is gone. The engine may be removing it by itself.
    pub(crate) async fn remove(&self, name: &str) -> bool {
        self.carrier.remove(&self.docker, name).await;
        let begun = Instant::now();
        loop {
            match containers::inspect(&self.docker, name).await {
                Ok(_) if begun.elapsed() < REMOVAL => tokio::time::sleep(Duration::from_millis(200)).await,
                found => return matches!(found, Err(Error::DockerResponseServerError { status_code: 404, .. })),
            }
        }
    }

    async fn create(&self, name: &str, body: Value) -> Result<(), NodeError> {
        let body = serde_json::from_value(body);
        let body =
            body.map_err(|error| NodeError::new(NodeErrorKind::Engine, format!("{name} cannot be defined: {error}")))?;
        let created = containers::create(&self.docker, name, body).await;
        created
            .map(drop)
            .map_err(|error| self.carrier.error(&format!("create {name}"), &error))
    }
}
