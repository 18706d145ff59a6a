//! The steps of an instant backup on the node: link the files, freeze the container's cgroup, capture the changes, and
//! thaw the container.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::future::OptionFuture;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec, Runner};
use kbo_core::ports::node::{
    Cause, CleanRequest, ContainerNow, ContainerState, Fence, FenceReport, FenceRequest, NodeContainer, NodeError,
    NodeErrorKind, SnapshotReport, Thawed,
};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_kafka::files::rules;

use super::freezer::{Freezer, ROOTS};
use super::switch::{Latch, Switch, SwitchProgram};
use super::weight::FullWeight;
use crate::data::work::Place;
use crate::data::{clean, snapshot};
use crate::local::runner::processes::Processes;
use crate::local::{LocalNode, blocking};

/// Name of the file in a run's work folder that records the frozen cgroup.
const NOTE: &str = "freezes.json";

/// An engine removes a container's cgroup before it tells that the container has ended. This is the time that it gets for that.
const ENGINE_LAG: Duration = Duration::from_secs(3);

/// How containers are frozen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Freezing {
    /// Possible mount points of the machine's cgroups, the most likely first.
    pub roots: Vec<PathBuf>,
    /// The process that thaws a container if all others are gone.
    pub switch: SwitchProgram,
}

impl Default for Freezing {
    fn default() -> Self {
        Self {
            roots: ROOTS.map(PathBuf::from).to_vec(),
            switch: SwitchProgram::default(),
        }
    }
}

/// The state between two steps of a fence.
pub(crate) struct FenceState {
    run: RunId,
    /// What is a snapshot already: all but the data, and these too where the container was down.
    taken: SnapshotReport,
    files: Option<Files>,
    container: Container,
    /// Held from the end of linking until the thaw.
    weight: Option<FullWeight>,
}

/// The data's files, as they were captured while the container ran.
enum Files {
    Linked(snapshot::Fence),
    /// With the limit of the freeze.
    Copied(snapshot::Mirror, Duration),
}

impl Files {
    fn take_stopped(&mut self) -> Result<(), kbo_disk::Error> {
        match self {
            Self::Linked(fence) => fence.take_stopped(),
            Self::Copied(mirror, _) => mirror.take(None),
        }
    }

    fn keep(self) -> Result<SnapshotReport, kbo_disk::Error> {
        match self {
            Self::Linked(fence) => fence.keep(),
            Self::Copied(mirror, _) => mirror.keep(),
        }
    }
}

enum Container {
    /// With the path of the note that says which run freezes it.
    Running(Box<dyn Latch>, Option<PathBuf>),
    /// As it was before the last of its files was read.
    Down(ContainerNow),
}

#[async_trait]
impl Fence for LocalNode {
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError> {
        match request {
            FenceRequest::Link { run, limit, .. } if limit.is_zero() && self.is_companion() => {
                self.copy_ahead(run).await.map(|()| FenceReport::Linked)
            }
            FenceRequest::Link { run, datasets, limit } => {
                // This ends an earlier, failed fence of the same run. Its copies only have to catch up.
                let earlier = match self.held_for(run) {
                    Ok(held) if self.is_still_copied(&held).await => {
                        self.hold(held);
                        return Ok(FenceReport::Linked);
                    }
                    held => held.ok().and_then(|held| held.files),
                };
                self.thaw_for(&CleanRequest::Run(run.clone())).await;
                let before = self.look().await?;
                let held = match self.link(before.clone(), run, datasets, *limit, earlier).await {
                    Ok(held) => held,
                    Err(error) => {
                        let now = self.after_its_end(&before).await.ok_or(error)?;
                        self.link(now, run, datasets, *limit, None).await?
                    }
                };
                self.hold(held);
                Ok(FenceReport::Linked)
            }
            FenceRequest::Freeze { run } => {
                let held = self.freeze(self.held_for(run)?).await?;
                self.hold(held);
                Ok(FenceReport::Frozen)
            }
            FenceRequest::Thaw { run } => {
                let Ok(held) = self.held_for(run) else {
                    // The agent that froze the container is gone, and its switch may have been killed with it.
                    self.thaw_for(&CleanRequest::Run(run.clone())).await;
                    return Ok(FenceReport::Thawed(Thawed {
                        held: false,
                        frozen: None,
                    }));
                };
                let (mut held, thawed) = self.thaw(held).await?;
                held.weight = None;
                self.hold(held);
                Ok(FenceReport::Thawed(thawed))
            }
            FenceRequest::Keep { run } => {
                let FenceState {
                    mut taken,
                    mut files,
                    container,
                    ..
                } = self.held_for(run)?;
                if let Some(Files::Linked(fence)) = &mut files {
                    self.confirm_starts(fence).await;
                }
                let mut report = blocking(move || {
                    drop(container);
                    if let Some(files) = files {
                        snapshot::merge(&mut taken, files.keep()?);
                    }
                    Ok::<_, kbo_disk::Error>(taken)
                })
                .await?;
                self.note_snapshot(run, &mut report);
                Ok(FenceReport::Kept(report))
            }
        }
    }
}

impl LocalNode {
    /// Asks the broker whether it has just deleted records, where its files suggest that.
    async fn confirm_starts(&self, fence: &mut snapshot::Fence) {
        let doubted = fence.doubted_starts();
        if doubted.is_empty() {
            return;
        }
        match Box::pin(self.serve(&ServingRequest::Starts(doubted))).await {
            Ok(ServingAnswer::Starts(told)) => fence.tell_starts(told),
            other => tracing::info!("the broker does not tell its first offsets: {other:?}"),
        }
    }

    fn held(&self) -> Option<FenceState> {
        self.fence.lock().take()
    }

    fn hold(&self, held: FenceState) {
        *self.fence.lock() = Some(held);
    }

    fn held_for(&self, run: &RunId) -> Result<FenceState, NodeError> {
        let nothing = || {
            let text = format!("no files of {} were linked for run {run}", self.spec.node);
            NodeError::new(NodeErrorKind::State, text)
        };
        self.held().filter(|held| held.run == *run).ok_or_else(nothing)
    }

    /// Whether a companion has stayed down since its files were copied.
    async fn is_still_copied(&self, held: &FenceState) -> bool {
        let Container::Down(before) = &held.container else {
            return false;
        };
        self.is_companion() && self.look().await.is_ok_and(|now| now == *before)
    }

    /// How a container stands that has ended since `before`, if it has.
    async fn after_its_end(&self, before: &ContainerNow) -> Option<ContainerNow> {
        let until = Instant::now() + ENGINE_LAG;
        while before.state == ContainerState::Running && Instant::now() < until {
            let now = self.look().await.ok()?;
            if now != *before {
                return Some(now);
            }
            tokio::time::sleep(ENGINE_LAG / 50).await;
        }
        None
    }

    async fn link(
        &self,
        now: ContainerNow,
        run: &RunId,
        datasets: &[Dataset],
        limit: Duration,
        earlier: Option<Files>,
    ) -> Result<FenceState, NodeError> {
        let run = run.clone();
        let others: Vec<Dataset> = datasets.iter().copied().filter(|set| *set != Dataset::Data).collect();
        let (others, data) = (self.spec.dirs_of(&others), self.spec.dirs_of(&[Dataset::Data]));
        let (is_companion, runner) = (self.is_companion(), self.spec.runner);
        if now.state == ContainerState::Stopped {
            let (dirs, of) = (self.spec.dirs_of(datasets), run.clone());
            let role = self.spec.role;
            let taken = blocking(move || {
                if is_companion {
                    return snapshot::take(&of, &dirs);
                }
                // Such as one in a container of another name. It would not be frozen with the others.
                if let Some(dir) = clean::prove(&data, role)?.dirs.iter().find(|dir| dir.locked) {
                    let what = format!(
                        "the {runner} is stopped, but a Kafka process holds the lock on {}",
                        dir.path
                    );
                    let hint =
                        Some("find it with `fuser -v` on the .lock file, and check that kbo.toml names what runs it");
                    return Err(kbo_disk::Error::State { what, hint });
                }
                let stopped_cleanly = |dir: &DirSpec| dir.path.join(rules::CLEAN_SHUTDOWN).exists();
                if data.iter().all(stopped_cleanly) {
                    return snapshot::take(&of, &dirs);
                }
                // Kafka did not stop cleanly and will truncate segments when it recovers, so a snapshot would have to
                // copy them. Instead, they are linked and read up to their current length.
                let mut taken = snapshot::take(&of, &others)?;
                let mut files = snapshot::Fence::link(&of, &data)?;
                files.take_stopped()?;
                snapshot::merge(&mut taken, files.keep()?);
                Ok(taken)
            })
            .await?;
            return Ok(FenceState {
                run,
                taken,
                files: None,
                container: Container::Down(now),
                weight: None,
            });
        }
        let found = self.inspect().await?.ok_or_else(|| self.missing())?;
        if now.state != ContainerState::Running {
            let text = format!("{} is {}: it cannot be frozen", self.called(), now.state);
            let hint = match now.state {
                ContainerState::Paused => runner.how_to_resume(&self.spec.container),
                _ => runner.how_to_calm(&self.spec.container),
            };
            return Err(NodeError::new(NodeErrorKind::State, text).hint(hint));
        }
        let Freezing { roots, switch } = self.freezing.clone();
        let signals = OptionFuture::from(self.pod.as_ref().map(|pod| pod.arm(limit)))
            .await
            .transpose()?;
        blocking(move || {
            let (latch, freezer): (Box<dyn Latch>, _) = match signals {
                Some(signals) => (Box::new(signals), None),
                None => {
                    let freezer = Freezer::find(&roots, found.home())?;
                    (Box::new(Switch::arm(&switch, freezer.clone(), limit)?), Some(freezer))
                }
            };
            let taken = snapshot::take(&run, &others)?;
            let files = if is_companion {
                let mut mirror = match earlier {
                    Some(Files::Copied(mirror, _)) => mirror,
                    _ => snapshot::Mirror::new(&run, &data)?,
                };
                mirror.catch_up(&|| Processes::of(&found.facts.id).mapped())?;
                Files::Copied(mirror, limit)
            } else {
                if let Some(freezer) = &freezer {
                    data.iter().try_for_each(|dir| stops_its_kafka(freezer, dir, runner))?;
                }
                Files::Linked(snapshot::Fence::link(&run, &data)?)
            };
            let noted = data
                .first()
                .map(|first| note(&Place::of(first)?, &run, freezer.as_ref()));
            Ok::<_, NodeError>(FenceState {
                run,
                taken,
                files: Some(files),
                container: Container::Running(latch, noted.transpose()?),
                weight: FullWeight::take(),
            })
        })
        .await
    }

    async fn freeze(&self, mut held: FenceState) -> Result<FenceState, NodeError> {
        if let Container::Down(_) = held.container {
            return Ok(held);
        }
        let (held, frozen) = blocking(move || {
            let frozen = match (&mut held.container, &mut held.files) {
                (Container::Running(switch, note), Some(files)) => {
                    take_frozen(switch.as_mut(), files).inspect_err(|_| retract(note))
                }
                _ => Ok(()),
            };
            Ok::<_, NodeError>((held, frozen))
        })
        .await?;
        let has_ended =
            matches!(&held.container, Container::Running(switch, _) if frozen.is_err() && switch.has_ended());
        match frozen {
            Ok(()) => Ok(held),
            Err(_) if has_ended => self.take_ended(held).await,
            Err(error) => {
                if self.is_companion() {
                    self.hold(held);
                }
                Err(error)
            }
        }
    }

    /// Takes the files of a Kafka that has ended since they were linked. If its container is still as it is now when the others are thawed, it
    /// was down at the instant at which they all stood still.
    async fn take_ended(&self, mut held: FenceState) -> Result<FenceState, NodeError> {
        let now = self.look().await?;
        if now.state != ContainerState::Stopped {
            // Its engine has not noticed yet, or is about to start it again: the next fence finds it in one state or the other.
            let text = format!(
                "its {} has just ended, and {} is {}",
                if self.is_companion() { "process" } else { "Kafka" },
                self.called(),
                now.state
            );
            return Err(NodeError::new(NodeErrorKind::TimedOut, text));
        }
        held.container = Container::Down(now);
        blocking(move || {
            held.files.iter_mut().try_for_each(Files::take_stopped)?;
            Ok::<_, kbo_disk::Error>(held)
        })
        .await
    }

    async fn thaw(&self, mut held: FenceState) -> Result<(FenceState, Thawed), NodeError> {
        if let Container::Down(before) = &held.container {
            let is_down = self.look().await? == *before;
            return Ok((
                held,
                Thawed {
                    held: is_down,
                    frozen: None,
                },
            ));
        }
        blocking(move || {
            let thawed = match &mut held.container {
                Container::Running(switch, note) => {
                    let thawed = switch.thaw();
                    retract(note);
                    thawed
                }
                Container::Down(_) => Thawed {
                    held: true,
                    frozen: None,
                },
            };
            Ok::<_, NodeError>((held, thawed))
        })
        .await
    }

    /// Whether the container can be frozen.
    pub(crate) async fn freezer(&self, container: &str) -> Result<(), NodeError> {
        if let Some(pod) = &self.pod {
            return pod.freezable().await;
        }
        let (roots, id) = (self.freezing.roots.clone(), container.to_owned());
        blocking(move || Freezer::find(&roots, &id).map(drop)).await
    }

    /// The runs that have frozen the container without thawing it, with its cgroup unless it is a pod. Excludes containers that were
    /// paused by others.
    async fn left_frozen(&self) -> Vec<(RunId, Option<Freezer>)> {
        let Some(first) = self.spec.dirs_of(&[Dataset::Data]).into_iter().next() else {
            return vec![];
        };
        let left = blocking(move || {
            let place = Place::of(&first)?;
            let runs = place.runs()?.into_iter();
            let frozen = runs.filter_map(|run| {
                let text = std::fs::read(place.folder(&run).join(NOTE)).ok()?;
                let freezer: Option<Freezer> = serde_json::from_slice(&text).ok()?;
                freezer
                    .as_ref()
                    .map_or(Ok(true), Freezer::is_frozen)
                    .ok()?
                    .then_some((run, freezer))
            });
            Ok::<_, kbo_disk::Error>(frozen.collect::<Vec<_>>())
        });
        let left = left.await.unwrap_or_default();
        if left.is_empty() {
            return left;
        }
        if let Some(pod) = &self.pod {
            return if pod.is_frozen().await { left } else { vec![] };
        }
        match self.runtime.inspect(&self.spec.container).await {
            Ok(Some(found)) if found.facts.state == ContainerState::Paused => vec![],
            _ => left,
        }
    }

    /// The run that has left the container frozen.
    pub(crate) async fn frozen_by(&self) -> Option<RunId> {
        self.left_frozen().await.into_iter().next().map(|(run, _)| run)
    }

    /// Thaws containers that were left frozen by the runs in this clean-up.
    pub(crate) async fn thaw_for(&self, request: &CleanRequest) {
        let is_meant = |run: &RunId| match request {
            CleanRequest::Run(of)
            | CleanRequest::RunKeepingPrevious(of)
            | CleanRequest::RunKeepingUntilReady(of)
            | CleanRequest::Kept(of) => of == run,
            CleanRequest::Orphans { keep } => !keep.contains(run),
        };
        // Dropping the state of this process also ends its switch, which thaws the container.
        match self.held() {
            Some(held) if !is_meant(&held.run) => self.hold(held),
            held => drop(held),
        }
        for (run, freezer) in self.left_frozen().await.into_iter().filter(|(run, _)| is_meant(run)) {
            tracing::warn!(%run, container = self.spec.container, "thawing the container that the run has left frozen");
            if let Some(pod) = &self.pod {
                pod.thaw().await;
            }
            let _ = blocking(move || {
                freezer.iter().for_each(Freezer::thaw);
                Ok::<_, NodeError>(())
            })
            .await;
        }
    }
}

/// Fails if the Kafka that writes to a log dir would not be frozen: kbo.toml may name another container with the same volume.
fn stops_its_kafka(freezer: &Freezer, dir: &DirSpec, runner: Runner) -> Result<(), NodeError> {
    let holder = || kbo_kafka::files::lock::holder(&dir.path);
    // One that has just ended is in no cgroup either.
    match holder().filter(|pid| !freezer.has(*pid) && holder() == Some(*pid)) {
        None => Ok(()),
        Some(pid) => {
            let text = format!(
                "process {pid} holds Kafka's lock on {}, and is not in the {runner} that would be frozen",
                dir.label
            );
            Err(NodeError::new(NodeErrorKind::State, text).hint(format!("see `{runner}` in kbo.toml")))
        }
    }
}

/// Freezes the container, and takes what has changed since its files were linked.
fn take_frozen(switch: &mut dyn Latch, files: &mut Files) -> Result<(), NodeError> {
    let began = Instant::now();
    switch.freeze()?;
    let taken = match files {
        Files::Linked(fence) => fence.take(),
        Files::Copied(mirror, limit) => match mirror.take(began.checked_add(*limit)) {
            Err(kbo_disk::Error::Io { path, source, .. }) if source.kind() == std::io::ErrorKind::TimedOut => {
                switch.thaw();
                let (limit, path) = (limit.as_millis(), path.display());
                let text =
                    format!("its files change too much to be copied in a freeze of {limit} ms: time ran out at {path}");
                return Err(NodeError::new(NodeErrorKind::TimedOut, text)
                    .hint("stop it for the backup: kbo backup --cold")
                    .caused_by(Cause::TooManyChanges));
            }
            taken => taken,
        },
    };
    // Where it fails because the switch has thawed meanwhile, nobody but Kafka has changed anything: it is only late.
    taken.map_err(|error| match switch.thaw().held {
        true => error.into(),
        false => NodeError {
            cause: matches!(files, Files::Copied(..)).then_some(Cause::TooManyChanges),
            ..NodeError::new(
                NodeErrorKind::TimedOut,
                "it was thawed before all changes had been captured",
            )
        },
    })
}

/// Records in the run's work folder which cgroup it freezes, so that a later clean-up can thaw it. A restart of the
/// machine also ends the freeze.
fn note(place: &Place, run: &RunId, freezer: Option<&Freezer>) -> Result<PathBuf, NodeError> {
    let path = place.folder(run).join(NOTE);
    let written = serde_json::to_vec(&freezer).map_err(std::io::Error::from);
    let written = written.and_then(|text| std::fs::write(&path, text));
    written.map_err(|error| NodeError::new(NodeErrorKind::Io, format!("cannot write {}: {error}", path.display())))?;
    Ok(path)
}

/// Removes that note once the run has nothing frozen. Whoever freezes the container from now on is somebody else. If
/// this fails, the note goes with the work folder.
fn retract(note: &mut Option<PathBuf>) {
    if let Some(path) = note.take() {
        let _ = std::fs::remove_file(path);
    }
}
