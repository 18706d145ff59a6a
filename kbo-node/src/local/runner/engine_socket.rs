//! A container engine behind a Unix socket: Docker, or Podman's service with the same API.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use bollard::Docker;
use bollard::errors::Error as BollardError;
use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ContainerStateStatusEnum as Status, HostConfig};
use bollard::query_parameters::{
    InspectImageOptions, KillContainerOptions, LogsOptions, RemoveContainerOptions, RenameContainerOptions,
    StartContainerOptions, StatsOptions, StopContainerOptions, WaitContainerOptions,
};
use futures_util::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use kbo_core::container::redact;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, EngineFacts, Incarnation, Mount, NodeError, NodeErrorKind, StartOutcome,
};
use kbo_transport::carriers::docker::inside::SOCKET_IN_HELPER;
use kbo_transport::engine_api::{cause_of, chain, containers, extent, files, io_kind, layer, volumes};
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use super::engine::{ContainerEngine, Inspected, Runtime};

/// Time limit for requests that do not wait for a container.
const REQUEST: Duration = Duration::from_secs(60);

/// Additional time for a stop after the container's own timeout, before the engine counts as hung. After killing the
/// process, the engine still has to unmount filesystems.
const AFTER_KILL: Duration = Duration::from_secs(120);

/// Time limit for pulling an image.
const PULL: Duration = Duration::from_secs(1800);

/// Time limit for a container that runs once.
const ONE_SHOT: Duration = Duration::from_secs(600);

/// So many lines tell what a container is at. A Kafka that recovers prints a few for each partition.
const SAID: u32 = 200;

/// An engine that listens on a Unix socket.
pub struct EngineSocket {
    path: String,
    client: OnceCell<Docker>,
}

impl EngineSocket {
    /// Creates a client for the engine at `path`, with or without `unix://`. It connects on first use.
    pub fn new(path: &str) -> Self {
        Self {
            path: path.strip_prefix("unix://").unwrap_or(path).to_owned(),
            client: OnceCell::new(),
        }
    }

    async fn client(&self) -> Result<&Docker, NodeError> {
        self.client
            .get_or_try_init(|| async {
                let docker = Docker::connect_with_unix(&self.path, REQUEST.as_secs(), bollard::API_DEFAULT_VERSION)?;
                docker.negotiate_version().await
            })
            .await
            .map_err(|error| self.failed("talk to it", &error))
    }

    fn failed(&self, what: &str, error: &BollardError) -> NodeError {
        let path = if self.path == SOCKET_IN_HELPER {
            "the helper's socket"
        } else {
            &self.path
        };
        let broken = |why: &str| NodeError::new(NodeErrorKind::Engine, format!("container engine at {path}: {why}"));
        match error {
            BollardError::SocketNotFoundError(_) => broken("there is no such socket")
                .hint("is the engine running, and is the socket's path correct (`[engine] socket`; \
                       Podman: `systemctl enable --now podman.socket`)?"),
            BollardError::DockerResponseServerError { status_code, message } => {
                NodeError::new(NodeErrorKind::Engine, format!("the container engine could not {what}: {message} ({status_code})"))
                    .caused_by(cause_of(message))
            }
            BollardError::RequestTimeoutError => broken(&format!("no answer in time to: {what}"))
                .hint("is the engine hung? `docker ps` on the node shows it"),
            other => match io_kind(other) {
                Some(std::io::ErrorKind::PermissionDenied) => broken("permission denied")
                    .hint("log in as root or as a member of the socket's group (`usermod -aG docker USER`), or set `become = true`"),
                Some(std::io::ErrorKind::ConnectionRefused | std::io::ErrorKind::NotFound) => {
                    broken("nothing listens there").hint("is the engine running? `systemctl status docker` on the node shows it")
                }
                _ => broken(&format!("could not {what}: {}", chain(other))),
            },
        }
    }
}

/// Checks a container's name before it becomes part of a URL.
fn checked(container: &str) -> Result<&str, NodeError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if !container.is_empty() && container.chars().all(plain) && !container.starts_with('.') {
        return Ok(container);
    }
    Err(NodeError::new(
        NodeErrorKind::Engine,
        format!("`{container}` is not a valid container name"),
    ))
}

#[async_trait]
impl Runtime for EngineSocket {
    async fn facts(&self) -> Result<EngineFacts, NodeError> {
        let client = self.client().await?;
        let version = client
            .version()
            .await
            .map_err(|error| self.failed("report its version", &error))?;
        let name = match version.components.as_deref() {
            Some([first, ..]) if !first.name.is_empty() => first.name.clone(),
            _ => "engine".to_owned(),
        };
        let number = version.version.unwrap_or_else(|| "of unknown version".to_owned());
        let api = client.client_version();
        Ok(EngineFacts {
            version: format!("{name} {number}"),
            api: format!("{}.{}", api.major_version, api.minor_version),
        })
    }

    async fn inspect(&self, container: &str) -> Result<Option<Inspected>, NodeError> {
        let container = checked(container)?;
        let client = self.client().await?;
        let look = || containers::inspect(client, container);
        let looked = match look().await {
            // Try again, because one slow answer from a busy engine is no reason to undo a run.
            Err(BollardError::RequestTimeoutError) => look().await,
            looked => looked,
        };
        match looked {
            Ok(response) => {
                let mut by_engine = volumes::by_engine(client, response.mounts.as_deref().unwrap_or_default()).await;
                let mut found = inspected(response);
                for mount in &mut found.facts.mounts {
                    mount.by_engine = by_engine.remove(&mount.destination);
                }
                Ok(Some(found))
            }
            Err(BollardError::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(self.failed(&format!("inspect {container}"), &error)),
        }
    }

    async fn command_lines(&self, container: &str) -> Result<Vec<String>, NodeError> {
        let container = checked(container)?;
        let lines = containers::command_lines(self.client().await?, container).await;
        lines.map_err(|error| self.failed(&format!("list the processes of {container}"), &error))
    }

    async fn processor_time(&self, container: &str) -> Option<Duration> {
        let once = StatsOptions {
            stream: false,
            one_shot: true,
        };
        let mut stats = self.client().await.ok()?.stats(checked(container).ok()?, Some(once));
        let used = stats.next().await?.ok()?.cpu_stats?.cpu_usage?.total_usage?;
        Some(Duration::from_nanos(used))
    }

    async fn is_filled(&self, container: &str, path: &str) -> bool {
        match (self.client().await, checked(container)) {
            (Ok(docker), Ok(container)) => kbo_transport::engine_api::mounted::is_filled(docker, container, path).await,
            _ => true,
        }
    }

    async fn file(&self, container: &str, path: &str) -> Option<Vec<u8>> {
        files::file(self.client().await.ok()?, checked(container).ok()?, path).await
    }

    async fn layer(&self, container: &str) -> Option<String> {
        let client = self.client().await.ok()?;
        layer::upper(client, &containers::inspect(client, container).await.ok()?).await
    }

    async fn files_below(&self, container: &str, dir: &str) -> Result<Vec<std::path::PathBuf>, NodeError> {
        let listed = files::below(self.client().await?, checked(container)?, dir).await;
        listed.map_err(|error| self.failed(&format!("list {dir} in {container}"), &error))
    }

    async fn make_dir(&self, container: &str, path: &str) -> Result<(), NodeError> {
        let made = layer::put(self.client().await?, checked(container)?, path, None).await;
        made.map_err(|error| self.failed(&format!("create {path} in {container}"), &error))
    }

    async fn guests(&self, container: &str, id: &str) -> Result<Vec<String>, NodeError> {
        self.running_where(|other| {
            let host = other.host_config["NetworkMode"]
                .as_str()
                .and_then(|mode| mode.strip_prefix("container:"));
            host.is_some_and(|host| host == container || id.starts_with(host))
        })
        .await
    }

    async fn running(&self) -> Result<Vec<String>, NodeError> {
        self.running_where(|_| true).await
    }

    async fn is_dir(&self, container: &str, path: &str) -> bool {
        let told = async { files::is_dir(self.client().await.ok()?, checked(container).ok()?, path).await };
        told.await.unwrap_or(true)
    }

    async fn lacks(&self, container: &str, path: &str) -> bool {
        match (self.client().await, checked(container)) {
            (Ok(docker), Ok(container)) => files::is_missing(docker, container, path).await,
            _ => false,
        }
    }

    async fn hides_subpaths(&self, container: &str) -> bool {
        let told = async { containers::by_podman(self.client().await.ok()?, container).await.ok() };
        told.await.is_none_or(|native| native.is_null())
    }

    async fn exec(&self, container: &str, command: &[String]) -> Result<(i64, String), NodeError> {
        let ran = containers::exec(self.client().await?, checked(container)?, command).await;
        ran.map_err(|error| self.failed(&format!("run a command in {container}"), &error))
    }

    async fn stop(&self, container: &str, timeout: Duration) -> Result<(), NodeError> {
        let container = checked(container)?;
        let deadline = Instant::now() + timeout + AFTER_KILL;
        let seconds = i32::try_from(timeout.as_secs()).unwrap_or(i32::MAX);
        let options = StopContainerOptions {
            signal: None,
            t: Some(seconds),
        };
        // Use a separate client, because this request takes as long as Kafka's shutdown.
        let patient = self.client().await?.clone().with_timeout(timeout + AFTER_KILL);
        patient
            .stop_container(container, Some(options))
            .await
            .map_err(|error| self.failed(&format!("stop {container}"), &error))?;
        // The engine answers when the process has ended, but the reported state may lag slightly behind.
        loop {
            match self.inspect(container).await? {
                Some(now) if now.facts.state.is_up() => {}
                _ => return Ok(()),
            }
            if Instant::now() > deadline {
                let text =
                    format!("the container engine reports that it has stopped {container}, but it is still running");
                return Err(NodeError::new(NodeErrorKind::Engine, text));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn ask_again(&self, container: &str) -> Result<(), NodeError> {
        let container = checked(container)?;
        let client = self.client().await?;
        let failed = |error| self.failed(&format!("send a signal to {container}"), &error);
        let found = containers::inspect(client, container);
        let config = found.await.map_err(failed)?.config.unwrap_or_default();
        let signal = config.stop_signal.filter(|signal| !signal.is_empty());
        let options = KillContainerOptions {
            signal: signal.unwrap_or_else(|| "SIGTERM".to_owned()),
        };
        client.kill_container(container, Some(options)).await.map_err(failed)
    }

    async fn said(&self, container: &str) -> Result<String, NodeError> {
        let container = checked(container)?;
        let found = self.inspect(container).await?;
        let started = found.and_then(|found| found.facts.incarnation?.started.parse::<Timestamp>().ok());
        let since = started.and_then(|started| i32::try_from(started.as_second()).ok());
        self.last_lines(container, SAID, since.unwrap_or(0)).await
    }

    async fn said_before_exit(&self, container: &str) -> Option<String> {
        /// In seconds. The start of a process that has been replaced is not known any more, and Kafka tells its cause last.
        const LAST_WORDS: i64 = 10;
        let facts = self.inspect(container).await.ok()??.facts;
        let times = facts.incarnation?;
        let second = |time: &str| Some(time.parse::<Timestamp>().ok()?.as_second());
        let since = match facts.state {
            ContainerState::Running => second(&times.finished)? - LAST_WORDS,
            _ => second(&times.started)?,
        };
        self.last_lines(container, SAID, i32::try_from(since).ok()?).await.ok()
    }

    async fn start(&self, container: &str) -> Result<StartOutcome, NodeError> {
        let container = checked(container)?;
        // The client library hides status 304 ("already started"), so ask for the state first.
        let now = self.inspect(container).await?;
        if now.is_some_and(|now| now.facts.state.is_up()) {
            return Ok(StartOutcome::AlreadyRunning);
        }
        self.start_now(container).await.map(|()| StartOutcome::Started)
    }

    async fn raw(&self, container: &str) -> Result<Option<Value>, NodeError> {
        let container = checked(container)?;
        let found = containers::inspect(self.client().await?, container).await;
        match found {
            Ok(response) => Ok(Some(serde_json::to_value(response).unwrap_or_default())),
            Err(BollardError::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(self.failed(&format!("inspect {container}"), &error)),
        }
    }

    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError> {
        Ok(self)
    }
}

#[async_trait]
impl ContainerEngine for EngineSocket {
    async fn image(&self, image: &str) -> Result<Option<Value>, NodeError> {
        match self
            .client()
            .await?
            .inspect_image(image_name(image)?, None::<InspectImageOptions>)
            .await
        {
            Ok(response) => Ok(Some(serde_json::to_value(response.config).unwrap_or_default())),
            Err(BollardError::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
            Err(error) => Err(self.failed(&format!("inspect the image {image}"), &error)),
        }
    }

    async fn pull(&self, image: &str) -> Result<(), NodeError> {
        let patient = self.client().await?.clone().with_timeout(PULL);
        containers::pull(&patient, image_name(image)?).await.map_err(|error| {
            let hint = format!(
                "pull it on the node manually (docker pull {image}, \
                 or docker save elsewhere and docker load here), then try again"
            );
            self.failed(&format!("pull the image {image}"), &error).hint(hint)
        })
    }

    async fn create(&self, container: &str, body: &Value) -> Result<(), NodeError> {
        let container = checked(container)?;
        let body: ContainerCreateBody = serde_json::from_value(body.clone()).map_err(|error| {
            NodeError::new(
                NodeErrorKind::Engine,
                format!("the definition of {container} is not valid for an engine: {error}"),
            )
        })?;
        let (client, asked) = (self.client().await?, subpaths(body.host_config.as_ref()));
        let created = containers::create(client, container, body).await;
        let created = created.map_err(|error| self.failed(&format!("create {container}"), &error))?;
        for warning in created.warnings {
            tracing::warn!(container, warning, "warning from the engine");
        }
        if asked == 0
            || containers::inspect(client, container)
                .await
                .is_ok_and(|made| subpaths(made.host_config.as_ref()) == asked)
        {
            return Ok(());
        }
        // Podman drops them from a request of Docker's API.
        self.remove(container).await?;
        let text = format!("the engine would give {container} a whole volume in place of its subpath");
        Err(NodeError::new(NodeErrorKind::Engine, text)
            .hint("create it with the engine's own command, or with Compose"))
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), NodeError> {
        let options = RenameContainerOptions {
            name: checked(to)?.to_owned(),
        };
        let renamed = self.client().await?.rename_container(checked(from)?, options).await;
        renamed.map_err(|error| self.failed(&format!("rename {from} to {to}"), &error))
    }

    async fn remove(&self, container: &str) -> Result<(), NodeError> {
        match self
            .client()
            .await?
            .remove_container(checked(container)?, None::<RemoveContainerOptions>)
            .await
        {
            Ok(()) | Err(BollardError::DockerResponseServerError { status_code: 404, .. }) => Ok(()),
            Err(error) => Err(self.failed(&format!("remove {container}"), &error)),
        }
    }

    async fn run_once(&self, container: &str, body: &Value) -> Result<(i64, String), NodeError> {
        self.create(container, body).await?;
        let ran = self.to_its_end(container).await;
        if let Err(error) = containers::discard(self.client().await?, container).await {
            tracing::warn!(container, %error, "cannot remove a one-shot container");
        }
        ran
    }
}

impl EngineSocket {
    async fn running_where(&self, holds: impl Fn(&containers::Summary) -> bool) -> Result<Vec<String>, NodeError> {
        let all = containers::list(self.client().await?, &[]).await;
        let mut all = all.map_err(|error| self.failed("list its containers", &error))?;
        all.retain(|one| {
            matches!(one.state.as_str(), "running" | "paused")
                && one.labels[containers::HELPER_LABEL].is_null()
                && holds(one)
        });
        let names = all.iter().map(|one| one.names[0].as_str().unwrap_or(&one.id));
        Ok(names.map(|name| name.trim_start_matches('/').to_owned()).collect())
    }

    async fn start_now(&self, container: &str) -> Result<(), NodeError> {
        let client = self.client().await?;
        let started = client.start_container(container, None::<StartContainerOptions>).await;
        started
            .map(drop)
            .map_err(|error| self.failed(&format!("start {container}"), &error))
    }

    async fn to_its_end(&self, container: &str) -> Result<(i64, String), NodeError> {
        self.start_now(container).await?;
        let patient = self.client().await?.clone().with_timeout(ONE_SHOT);
        let mut waiting = patient.wait_container(container, None::<WaitContainerOptions>);
        let code = match waiting.next().await {
            Some(Ok(ended)) => ended.status_code,
            // The client library reports an exit code other than 0 as an error.
            Some(Err(BollardError::DockerContainerWaitError { code, .. })) => code,
            Some(Err(error)) => return Err(self.failed(&format!("wait for {container}"), &error)),
            None => {
                return Err(NodeError::new(
                    NodeErrorKind::Engine,
                    format!("the engine did not report the exit status of {container}"),
                ));
            }
        };
        Ok((code, self.last_lines(container, 40, 0).await?))
    }

    /// So many of the last lines that a container has printed, since a time in seconds since 1970.
    async fn last_lines(&self, container: &str, count: u32, since: i32) -> Result<String, NodeError> {
        let options = LogsOptions {
            stdout: true,
            stderr: true,
            tail: count.to_string(),
            since,
            ..Default::default()
        };
        let lines = self.client().await?.logs(container, Some(options));
        let said = lines.map_ok(|line| line.to_string()).try_collect::<String>().await;
        said.map_err(|error| self.failed(&format!("read what was said by {container}"), &error))
    }
}

fn subpaths(host: Option<&HostConfig>) -> usize {
    let mounts = host.iter().flat_map(|host| host.mounts.iter().flatten());
    let subpaths = mounts.filter_map(|mount| mount.volume_options.as_ref()?.subpath.as_ref());
    subpaths.filter(|subpath| !subpath.is_empty()).count()
}

/// Checks an image's name before it becomes part of a URL.
fn image_name(image: &str) -> Result<&str, NodeError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_.-/:@".contains(c);
    if image.chars().all(plain) && image.starts_with(|c: char| c.is_ascii_alphanumeric()) && !image.contains("..") {
        return Ok(image);
    }
    Err(NodeError::new(
        NodeErrorKind::Engine,
        format!("`{image}` is not a valid image name"),
    ))
}

fn inspected(response: ContainerInspectResponse) -> Inspected {
    let config = response.config.clone().unwrap_or_default();
    let mut definition = serde_json::json!({
        "Config": response.config,
        "HostConfig": response.host_config,
        "NetworkSettings": response.network_settings,
    });
    redact(&mut definition);

    let state = match response.state.as_ref().and_then(|state| state.status) {
        Some(Status::RUNNING | Status::STOPPING) => ContainerState::Running,
        Some(Status::RESTARTING) => ContainerState::Restarting,
        Some(Status::PAUSED) => ContainerState::Paused,
        Some(Status::CREATED | Status::EXITED | Status::STOPPED | Status::DEAD | Status::REMOVING) => {
            ContainerState::Stopped
        }
        // Some engines report no status, or one that Docker does not have, but do report whether the container is running.
        Some(Status::EMPTY) | None => match response.state.as_ref().and_then(|state| state.running) {
            Some(true) => ContainerState::Running,
            _ => ContainerState::Stopped,
        },
    };
    let restart_policy = response
        .host_config
        .as_ref()
        .and_then(|host| host.restart_policy.as_ref())
        .and_then(|policy| policy.name.as_ref())
        .map(ToString::to_string)
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "no".to_owned());
    let mounts = response
        .mounts
        .unwrap_or_default()
        .into_iter()
        .map(|mount| Mount {
            other_kind: mount.typ.as_deref().and_then(extent::other_kind).map(str::to_owned),
            source: mount.source.unwrap_or_default(),
            destination: mount.destination.unwrap_or_default(),
            writable: mount.rw.unwrap_or(false),
            by_engine: None,
        })
        .collect();
    let addresses = response
        .network_settings
        .and_then(|settings| settings.networks)
        .unwrap_or_default()
        .into_values()
        .flat_map(|network| [network.ip_address, network.global_ipv6_address])
        .filter_map(|address| address?.to_string().parse::<IpAddr>().ok())
        .collect();
    let env = containers::environment(config.env.unwrap_or_default(), config.hostname);
    let mut command = config.entrypoint.unwrap_or_default();
    command.extend(config.cmd.unwrap_or_default());

    let restarts = response.restart_count.unwrap_or_default();
    let restarts = u32::try_from(restarts).unwrap_or_default();
    let id = response.id.unwrap_or_default();
    let times = response.state.unwrap_or_default();
    Inspected {
        facts: ContainerFacts {
            incarnation: Some(Incarnation {
                container: id.clone(),
                started: times.started_at.unwrap_or_default(),
                finished: times.finished_at.unwrap_or_default(),
            }),
            id,
            image: config.image.unwrap_or_default(),
            state,
            restart_policy,
            definition,
            mounts,
            restarts,
            exit_code: times.exit_code.filter(|_| state == ContainerState::Stopped),
        },
        env,
        command,
        working_dir: config.working_dir.unwrap_or_default(),
        addresses,
        cgroup: None,
    }
}
