//! Runs and removes containers that belong to no node.

use std::path::Path;
use std::time::{Duration, Instant};

use bollard::Docker;
use bollard::container::AttachContainerResults;
use bollard::errors::Error;
use bollard::exec::StartExecResults;
use bollard::models::{ContainerInspectResponse, ExecConfig};
use bollard::query_parameters::StartContainerOptions;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use serde_json::{Value, json};

use super::{DockerCarrier, DockerSettings, attach, engine, helper, planned};
use crate::carriers::AgentPipe;
use crate::engine_api::containers;

/// Time for the engine to remove a container, and the gigabytes in its volume.
const REMOVAL: Duration = Duration::from_secs(120);

/// An engine.
pub struct Throwaway {
    carrier: DockerCarrier,
    pub docker: Docker,
}

impl Throwaway {
    pub async fn connect(host: &str) -> Result<Self, NodeError> {
        let carrier = DockerCarrier::new(DockerSettings::new(host, "", vec![]));
        let docker = engine::connect(&carrier.settings).await?;
        Ok(Self { carrier, docker })
    }

    /// Removes containers with this label that a kbo which was killed has created but not started.
    pub async fn sweep(&self, label: &str) {
        self.carrier.sweep_labelled(&self.docker, vec![label.to_owned()]).await;
    }

    /// Pulls an image, unless the engine has it.
    pub async fn pull(&self, image: &str) -> Result<(), NodeError> {
        planned::pull(&self.docker, &self.carrier.settings.host, image).await
    }

    /// Creates a container from the body of a request, and starts it.
    pub async fn run(&self, name: &str, body: Value) -> Result<(), NodeError> {
        self.create(name, body).await?;
        self.start(name).await
    }

    async fn start(&self, name: &str) -> Result<(), NodeError> {
        let started = self.docker.start_container(name, None::<StartContainerOptions>).await;
        started
            .map(drop)
            .map_err(|error| self.carrier.error(&format!("start {name}"), &error))
    }

    /// Like [`Self::run`], with a copy of `program` as its process, which gets one argument. Its standard input ends with the pipe.
    pub async fn run_program(
        &self,
        name: &str,
        mut body: Value,
        program: &Path,
        argument: &str,
    ) -> Result<AgentPipe, NodeError> {
        let (binary, _) = self.carrier.program_for(&self.docker, program.into()).await?;
        body["Entrypoint"] = json!([format!("/{}", helper::PROGRAM)]);
        body["Env"] = json!(super::program::environment());
        body["Cmd"] = json!([argument]);
        for flag in ["OpenStdin", "StdinOnce", "AttachStdin", "AttachStdout", "AttachStderr"] {
            body[flag] = json!(true);
        }
        self.create(name, body).await?;
        let starting = async {
            self.carrier.upload(&self.docker, name, &binary, true).await?;
            self.carrier.start(&self.docker, name).await
        };
        let pipe = starting.await;
        if pipe.is_err() {
            self.remove(name).await;
        }
        pipe
    }

    /// The same for a process that outlives this one, and starts programs of the image.
    pub async fn run_detached(
        &self,
        name: &str,
        mut body: Value,
        program: &Path,
        argument: &str,
    ) -> Result<(), NodeError> {
        let (binary, _) = self.carrier.program_for(&self.docker, program.into()).await?;
        body["Entrypoint"] = json!(super::program::command_beside_others(&binary));
        if !binary.libraries.is_empty() {
            // What the image preloads is made for another C library.
            let others = body["Env"].as_array().into_iter().flatten().cloned();
            body["Env"] = others.chain([json!("LD_PRELOAD=")]).collect();
        }
        body["Cmd"] = json!([argument]);
        // By its id, because another process may take over the name.
        let id = self.create(name, body).await?;
        let starting = async {
            self.carrier.upload(&self.docker, &id, &binary, false).await?;
            self.start(&id).await
        };
        let started = starting.await;
        if started.is_err() {
            self.remove(&id).await;
        }
        started
    }

    /// Runs the program of such a container once more in it, with other arguments. Its standard input ends with the pipe.
    pub async fn run_beside(
        &self,
        container: &ContainerInspectResponse,
        arguments: &[&str],
    ) -> Result<AgentPipe, NodeError> {
        let mut command = container
            .config
            .as_ref()
            .and_then(|config| config.entrypoint.clone())
            .unwrap_or_default();
        command.extend(arguments.iter().map(|&word| word.to_owned()));
        let config = ExecConfig {
            cmd: Some(command),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..Default::default()
        };
        let id = container.id.as_deref().unwrap_or_default();
        let starting = async {
            self.docker
                .start_exec(&self.docker.create_exec(id, config).await?.id, None)
                .await
        };
        match starting.await {
            Ok(StartExecResults::Attached { output, input }) => {
                Ok(attach::pipe(AttachContainerResults { output, input }, None))
            }
            Ok(StartExecResults::Detached) => Err(NodeError::new(
                NodeErrorKind::Engine,
                "the engine does not attach to a process",
            )),
            Err(error) => Err(self.error(&format!("run a process in the container {id:.12}"), &error)),
        }
    }

    /// `None` if there is no such container.
    pub async fn inspect(&self, name: &str) -> Result<Option<ContainerInspectResponse>, NodeError> {
        match containers::inspect(&self.docker, name).await {
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            found => found
                .map(Some)
                .map_err(|error| self.error(&format!("inspect {name}"), &error)),
        }
    }

    pub fn error(&self, doing: &str, error: &Error) -> NodeError {
        self.carrier.error(doing, error)
    }

    /// Removes a container with its anonymous volumes. Returns whether it is gone. The engine may be removing it by itself.
    pub async fn remove(&self, name: &str) -> bool {
        self.carrier.remove(&self.docker, name).await;
        let begun = Instant::now();
        loop {
            match containers::inspect(&self.docker, name).await {
                Ok(_) if begun.elapsed() < REMOVAL => tokio::time::sleep(Duration::from_millis(200)).await,
                found => return matches!(found, Err(Error::DockerResponseServerError { status_code: 404, .. })),
            }
        }
    }

    /// Returns the id of the new container.
    pub async fn create(&self, name: &str, body: Value) -> Result<String, NodeError> {
        let body = serde_json::from_value(body);
        let body =
            body.map_err(|error| NodeError::new(NodeErrorKind::Engine, format!("{name} cannot be defined: {error}")))?;
        let created = containers::create(&self.docker, name, body).await;
        created
            .map(|created| created.id)
            .map_err(|error| self.carrier.error(&format!("create {name}"), &error))
    }
}
