//! The node on this machine. This is the only code that accesses a node's files and its container engine.

mod companion;
pub mod dirs;
pub mod freeze;
mod host;
mod kafka;
pub mod runner;

use std::convert::Infallible;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use freeze::fence::Freezing;
#[cfg(test)]
pub(crate) use freeze::freezer::Freezer;
#[cfg(test)]
pub(crate) use freeze::freezer::testing::{Frozen, Scripted};
pub use freeze::switch::{SwitchProgram, serve_switch};
use jiff::Timestamp;
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::{Dataset, DirSpec, Runner};
use kbo_core::ports::node::{
    ContainerNow, ContainerReport, ContainerRequest, ContainerState, EngineMount, FilesReport, FilesRequest, Named,
    NodeContainer, NodeError, NodeErrorKind, NodeFiles, Probe, ProbeRequest, SnapshotReport, StartOutcome, StopOutcome,
    StopRequest,
};
use kbo_kafka::client::prober::Answered;
use kbo_transport::agent::spec::{NodeSpec, ProgressSink};
use kbo_transport::systemd::systemctl::Systemctl;
use parking_lot::Mutex;
use runner::container::Container;
pub use runner::engine::{ContainerEngine, Inspected, Runtime};
pub use runner::engine_socket::EngineSocket;
use runner::pod::Pod;
use runner::processes::Processes;
use runner::service::Service;
use runner::stopping::Cue;
pub use runner::stopping::serve_attach;

use crate::data::files;
use crate::data::work::Place;

/// Additional time for systemd to stop a unit, after Kafka's own timeout.
const UNIT_STOPS: Duration = Duration::from_secs(120);

/// A container that does not end is asked again after this time, if it was started less than [`NEW`] before.
const ASKED_AGAIN: Duration = Duration::from_secs(5);
const NEW: Duration = Duration::from_secs(30);

/// Time limit for systemd to start a unit.
const UNIT_STARTS: Duration = Duration::from_secs(120);

/// A node whose directories and engine are on this machine.
///
/// It takes no lease, so it is not a transport: if its process dies, nothing is undone. The agent adds the
/// lease.
pub struct LocalNode {
    spec: NodeSpec,
    runtime: Arc<dyn Runtime>,
    /// The same as `engine`, if the node is a service.
    service: Option<Arc<Service>>,
    /// The same as `engine`, if the node is a pod.
    pod: Option<Arc<Pod>>,
    systemctl: Systemctl,
    cue: Cue,
    progress: Option<ProgressSink>,
    /// The addresses at which Kafka has answered.
    answered: Answered,
    /// Size of the last snapshot by dataset, for the progress of its archives.
    snapshot: Mutex<Option<SnapshotSize>>,
    freezing: Freezing,
    /// The state of an instant backup between its steps.
    fence: Mutex<Option<freeze::fence::FenceState>>,
    /// The run for which this agent has swapped a companion's data, until it swaps them back or cleans up.
    swapped_for: Mutex<Option<RunId>>,
    /// What a cold backup has copied of a companion before its stop.
    copies: Mutex<Option<(RunId, crate::data::snapshot::Mirror)>>,
    /// The state of a companion's Streams applications.
    streams: Mutex<companion::Found>,
    unmounted: Vec<dirs::unmounted::Unmounted>,
    /// There was no container in which to look for log dirs without a volume.
    was_missing: bool,
    /// The client's connection was closed while it still worked, so this node had a network when it lost the client.
    pub(crate) saw_hangup: bool,
}

/// Size of a run's snapshot in bytes.
struct SnapshotSize {
    run: RunId,
    bytes: Vec<(Dataset, u64)>,
}

impl LocalNode {
    /// Creates the node from `spec`, using systemd or the engine at the socket that `spec` names.
    pub fn new(spec: NodeSpec, progress: Option<ProgressSink>) -> Self {
        let cue = Cue::default();
        let service = (spec.runner == Runner::Service).then(|| Arc::new(Service::of(&spec, cue.clone())));
        let pod = (spec.runner == Runner::Pod)
            .then(|| Pod::of(&spec, cue.clone()))
            .flatten()
            .map(Arc::new);
        let runtime: Arc<dyn Runtime> = match (&service, &pod) {
            (Some(service), _) => service.clone(),
            (_, Some(pod)) => pod.clone(),
            _ => Arc::new(EngineSocket::new(&spec.engine_socket)),
        };
        Self {
            spec,
            runtime,
            service,
            pod,
            systemctl: Systemctl::default(),
            cue,
            progress,
            answered: Answered::default(),
            snapshot: Mutex::default(),
            freezing: Freezing::default(),
            fence: Mutex::default(),
            swapped_for: Mutex::default(),
            copies: Mutex::default(),
            streams: Mutex::default(),
            unmounted: Vec::new(),
            was_missing: false,
            saw_hangup: false,
        }
    }

    /// Replaces the mechanism that freezes containers.
    #[must_use]
    pub fn with_freezing(mut self, freezing: Freezing) -> Self {
        self.freezing = freezing;
        self
    }

    /// Stores the size of the run's snapshot, and puts the user's paths into its warnings.
    fn note_snapshot(&self, run: &RunId, report: &mut SnapshotReport) {
        report
            .warnings
            .iter_mut()
            .for_each(|text| *text = self.spec.retold(text));
        let size = SnapshotSize {
            run: run.clone(),
            bytes: report.bytes.clone(),
        };
        *self.snapshot.lock() = Some(size);
    }

    /// Replaces the engine.
    #[must_use]
    pub fn with_engine(mut self, engine: Arc<dyn Runtime>) -> Self {
        self.runtime = engine;
        self
    }

    /// The specification of the node.
    pub fn spec(&self) -> &NodeSpec {
        &self.spec
    }

    /// The folder for kbo's own files, beside the first data directory; `None` for a node without directories.
    pub fn work_root(&self) -> Option<PathBuf> {
        let data = self.spec.dirs.iter().find(|dir| dir.dataset == Dataset::Data);
        let first = data.or(self.spec.dirs.first())?;
        Place::of(first).ok().map(|place| place.root())
    }

    async fn inspect(&self) -> Result<Option<Inspected>, NodeError> {
        self.inspect_named(&self.spec.container).await
    }

    async fn inspect_named(&self, container: &str) -> Result<Option<Inspected>, NodeError> {
        let mut found = self.runtime.inspect(container).await?;
        // A helper container mounts the volume itself. From anywhere else, the volume's folder is empty while the
        // container is stopped.
        let mounts = found.iter_mut().flat_map(|container| &mut container.facts.mounts);
        for mount in mounts.filter(|_| self.spec.engine_paths.is_empty()) {
            if let Some(EngineMount::Folder(folder)) = &mount.by_engine {
                mount.source.clone_from(folder);
            }
        }
        Ok(found)
    }

    /// `the container NAME` or `the service NAME`
    fn called(&self) -> String {
        format!("the {} {}", self.spec.runner, self.spec.container)
    }

    fn missing(&self) -> NodeError {
        let text = format!(
            "the engine on {} has no container {}",
            self.spec.node, self.spec.container
        );
        NodeError::new(NodeErrorKind::State, text)
            .hint("check `container` (default: the node's name); `docker ps -a` on the node lists all containers")
    }

    /// Fails if the container is running. `what` is the operation that requires it to be stopped.
    async fn at_rest(&self, what: &str) -> Result<(), NodeError> {
        match self.state().await? {
            ContainerState::Stopped | ContainerState::Missing => Ok(()),
            state => {
                let text = format!("{} is {state}: {what} requires it to be stopped", self.called());
                Err(NodeError::new(NodeErrorKind::State, text))
            }
        }
    }

    /// Whether the container was started a moment ago.
    async fn is_new(&self) -> bool {
        let started = || async { self.look().await.ok()?.incarnation?.started.parse::<Timestamp>().ok() };
        let age = started().await.map(|started| Timestamp::now().duration_since(started));
        age.is_some_and(|age| age.unsigned_abs() < NEW)
    }

    /// Asks the container to end again and again. The first process of a container ignores SIGTERM until it has installed a handler, which takes
    /// Java about a second. If a node was restarted just before its stop, the engine would wait for the whole timeout, and then kill Kafka.
    ///
    /// Only for new containers: some start scripts end at the second signal, and take Kafka with them in the middle of its shutdown.
    async fn keep_asking(&self) -> Infallible {
        loop {
            tokio::time::sleep(ASKED_AGAIN).await;
            if let Err(error) = self.runtime.ask_again(&self.spec.container).await {
                tracing::debug!("{error}");
            }
        }
    }

    /// Stops the container with this id, or the service or pod.
    async fn stop_running(&self, id: &str, timeout: Duration) -> Result<(), NodeError> {
        let stop = async {
            match &self.spec.unit {
                None => self.runtime.stop(&self.spec.container, timeout).await,
                Some(unit) => self.stop_unit(unit, timeout).await,
            }
        };
        // A companion gets its own stop signal, once: many programs take a second one as the order to end at once.
        // The processes of a service get theirs from systemd, and a pod has a relay of its own.
        if self.is_companion() || !self.spec.runner.is_container() {
            return stop.await;
        }
        let (is_new, mut found) = (self.is_new().await, Processes::of(id));
        self.cue.reached().await;
        let relay = async {
            if self.spec.unit.is_some() {
                // The unit's own commands come first.
                tokio::time::sleep(ASKED_AGAIN).await;
                found = Processes::of(id);
            }
            runner::processes::relay_stop(id, &found, is_new).await
        };
        tokio::select! {
            biased;
            never = relay => match never {},
            stopped = stop => stopped,
            never = self.keep_asking(), if is_new => match never {},
        }
    }

    /// Stops the unit, whose command stops the container. systemd kills the processes after its own timeout.
    async fn stop_unit(&self, unit: &str, timeout: Duration) -> Result<(), NodeError> {
        self.systemctl.order("stop", unit, timeout + UNIT_STOPS).await?;
        match self.state().await? {
            state if state.is_up() => {
                let container = &self.spec.container;
                let text = format!("systemd has stopped {unit}, but the container {container} is still {state}");
                Err(NodeError::new(NodeErrorKind::State, text)
                    .hint("check that this unit runs the container; its ExecStop= must stop it"))
            }
            _ => Ok(()),
        }
    }

    /// Combines the container's state with that of its unit. A stopped container that the unit is about to start counts
    /// as restarting, as with an engine's restart policy. A container that the unit has removed, and recreates on the
    /// next start, counts as stopped.
    async fn under_its_unit(&self, state: ContainerState) -> ContainerState {
        match (&self.spec.unit, state) {
            (Some(unit), ContainerState::Stopped | ContainerState::Missing) => {
                match self.systemctl.is_starting(unit).await {
                    true => ContainerState::Restarting,
                    false => ContainerState::Stopped,
                }
            }
            _ => state,
        }
    }

    /// Whether the run has a work folder beside any of the directories.
    async fn has_work(&self, run: &RunId, dirs: &[DirSpec]) -> Result<bool, NodeError> {
        let (run, dirs) = (run.clone(), dirs.to_vec());
        blocking(move || {
            for dir in &dirs {
                if Place::of(dir)?.runs()?.contains(&run) {
                    return Ok(true);
                }
            }
            Ok::<_, kbo_disk::Error>(false)
        })
        .await
    }

    fn progress_of(&self, what: String, total: u64) -> impl Fn(u64) + Send + Sync + use<> {
        let progress = self.progress.clone();
        let node = self.spec.node.clone();
        move |done| {
            if let Some(progress) = &progress {
                progress(&node, &what, done, total);
            }
        }
    }
}

/// Runs a blocking function on a thread for blocking work.
async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, NodeError>
where
    T: Send + 'static,
    E: Into<NodeError> + Send + 'static,
{
    match kbo_archive::store::on_thread(work).await {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(error) if error.is_panic() => Err(NodeError::new(
            NodeErrorKind::Agent,
            "kbo itself failed on the node: it panicked",
        )
        .hint("report this as a bug")),
        Err(_) => Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted")),
    }
}

impl Named for LocalNode {
    fn name(&self) -> &NodeName {
        &self.spec.node
    }
}

#[async_trait]
impl NodeContainer for LocalNode {
    async fn look(&self) -> Result<ContainerNow, NodeError> {
        let found = self.inspect().await?;
        let state = found
            .as_ref()
            .map_or(ContainerState::Missing, |container| container.facts.state);
        Ok(ContainerNow {
            state: self.under_its_unit(state).await,
            incarnation: found.and_then(|container| container.facts.incarnation),
        })
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        let now = self.look().await?;
        match now.state {
            ContainerState::Stopped => Ok(StopOutcome::AlreadyStopped),
            ContainerState::Missing => Err(self.missing()),
            ContainerState::Paused => {
                let text = format!("{} is paused: it cannot stop cleanly", self.called());
                Err(NodeError::new(NodeErrorKind::State, text)
                    .hint(self.spec.runner.how_to_resume(&self.spec.container)))
            }
            ContainerState::Running | ContainerState::Restarting => {
                let id = now.incarnation.map(|now| now.container).unwrap_or_default();
                let stopped = self.assist(request, self.stop_running(&id, request.timeout)).await;
                stopped.map(|()| StopOutcome::Stopped)
            }
        }
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        let state = self.state().await?;
        if !state.is_up() {
            self.refuse_torn().await?;
        }
        match &self.spec.unit {
            Some(_) if state.is_up() => Ok(StartOutcome::AlreadyRunning),
            // The unit's command may recreate the container.
            Some(unit) => {
                self.systemctl.order("start", unit, UNIT_STARTS).await?;
                Ok(StartOutcome::Started)
            }
            None if state == ContainerState::Missing => Err(self.missing()),
            None => self.runtime.start(&self.spec.container).await,
        }
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        let container = Container {
            runtime: &*self.runtime,
            name: &self.spec.container,
        };
        container.ask(request).await
    }

    async fn probe(&self, request: &ProbeRequest) -> Result<Probe, NodeError> {
        if request.asks_for_work {
            let used = self.runtime.processor_time(&self.spec.container).await;
            return Ok(used.map_or(Probe::Running, Probe::HasWorked));
        }
        self.readiness().await
    }
}

#[async_trait]
impl NodeFiles for LocalNode {
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError> {
        request.check()?;
        let dir = self.spec.reach(request.dir())?;
        // Kafka refuses to start if a log dir contains a directory that is not a partition.
        if let Some(data) = self
            .spec
            .dirs_of(&[Dataset::Data])
            .iter()
            .find(|data| dir.starts_with(&data.path))
        {
            let text = format!(
                "{} is in the log dir {}, which may only contain Kafka's own files",
                request.dir(),
                data.label
            );
            return Err(NodeError::new(NodeErrorKind::State, text).hint("use another directory for certificates"));
        }
        let data = self
            .spec
            .dirs_of(&[Dataset::Data])
            .first()
            .map(|data| data.path.clone());
        let request = request.clone();
        blocking(move || {
            // The owner of Kafka's data must be able to read its certificates.
            let owner = data.and_then(|data| std::fs::metadata(data).ok());
            let owner = owner.map(|data| (data.uid(), data.gid()));
            files::carry_out(&dir, &request, owner)
        })
        .await
    }
}
