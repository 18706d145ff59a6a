//! The state of a fake node. Tests change it through `FakeCluster::with`.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::SignedDuration;
use kbo_core::ids::{ClusterId, NodeName, RunId};
use kbo_core::inventory::{Dataset, Role};
use kbo_core::ports::node::{
    Claim, CleanRequest, ContainerNow, ContainerState, Incarnation, LinkProbe, Owner, StartedAlone, TopicSetup,
};
use kbo_core::run::hazard::{Hazard, StartRisk};

use super::clock::wall_time;
use super::fencing::Fencing;
use super::files::FilesDir;

/// The files of a directory by path.
pub type Files = BTreeMap<String, Vec<u8>>;

/// The content of a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// Its files, except the marker.
    pub files: Files,
    /// Whether it contains Kafka's marker for a clean shutdown.
    pub clean: bool,
}

/// The work folder of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Work {
    /// The content of each dataset's directories when the snapshot was taken.
    pub snapshot: BTreeMap<Dataset, Vec<Image>>,
    /// Whether an archive has been made of the snapshot's data.
    pub is_archived: bool,
    /// Whether a snapshot has become kept data.
    pub is_rescued: bool,
    /// Unpacked and verified data that are ready for the swap.
    pub staged: BTreeMap<Dataset, Vec<Option<Image>>>,
    /// The data that the swap replaced.
    pub replaced: BTreeMap<Dataset, Vec<Option<Image>>>,
    /// If replaced data are staged: the run that replaced them.
    pub previous_of: Option<RunId>,
    /// Whether a companion has run on the staged data.
    pub is_written: bool,
}

/// Data that a run has replaced and that are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Previous {
    /// Whether they are removed once the node has been ready.
    pub until_ready: bool,
    /// The directories by dataset.
    pub images: BTreeMap<Dataset, Vec<Option<Image>>>,
}

/// A stop in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stopping {
    pub(super) until: Duration,
    /// Whether the marker for a clean shutdown will be written.
    pub(super) clean: bool,
}

/// The node's obligation to undo its part alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) run: RunId,
    pub(super) owner: Option<Owner>,
    pub(super) start: bool,
    /// Whether swapped data stay in place if the client disappears.
    pub(super) agreed: bool,
    /// Whether a companion has to restart if the client disappears, because Kafka's data go back.
    pub(super) on_trial: bool,
    pub(super) grace: Duration,
}

/// Nobody can know yet about events within this period.
pub(super) const JUST_NOW: Duration = Duration::from_secs(5);

/// After this period, everybody who waits for a node has noticed its state.
const SEEN: Duration = Duration::from_secs(60);

/// The state of a node.
#[derive(Debug, Clone)]
pub struct NodeState {
    /// Whether it is a service that is not enabled. systemd forgets its last start when it has stopped without a failure.
    pub(super) is_service: bool,
    /// Whether it is a pod, which exists only some time after its start.
    pub(super) is_pod: bool,
    /// Whether kbo has stopped the service, and keeps systemd from forgetting it.
    pub(super) is_kept_in_memory: bool,
    /// Whether its machine has rebooted.
    pub(super) has_rebooted: bool,
    /// Until then it reaches no other node.
    pub(super) cut_off_until: Duration,
    /// Role of the node. It means nothing for a companion.
    pub role: Role,
    /// A companion's place in the start order; `None` for a node of Kafka.
    pub(super) companion: Option<i32>,
    /// Other containers that write to a companion's directories, as (directory, container).
    pub sharers: Vec<(String, String)>,
    /// The stores of a companion's Streams application, if it has one. Their content is in `live`, as [`Dataset::StreamsState`].
    pub streams: Option<std::collections::BTreeSet<String>>,
    /// Containers in its network namespace.
    pub guests: Vec<String>,
    /// The exit code of its container while that is stopped. By default 1 if it has ended by itself, else 143.
    pub exit_code: Option<i64>,
    /// Whether a companion has no way to show that it is ready.
    pub no_health_check: bool,
    /// Whether data of Kafka were exchanged while this process of a companion ran.
    pub(super) is_stale: bool,
    /// The last run whose swap was reverted here.
    pub(super) swapped_back: Option<RunId>,
    /// Whether its agent has made the last start without a client.
    pub(super) started_alone: bool,
    /// `node.id` in its `meta.properties`.
    pub node_id: i32,
    /// The `node.id` of a foreign disk that is mounted here by mistake, until a restore replaces the data.
    pub strange_disk: Option<i32>,
    /// `broker.rack` in its configuration.
    pub rack: Option<String>,
    /// `unclean.leader.election.enable` in its configuration.
    pub unclean_elections: bool,
    /// Topic settings in its metadata log.
    pub topics: Vec<(String, TopicSetup)>,
    /// Topic ids in its metadata log.
    pub topic_ids: Vec<String>,
    /// From this start of its container on, counted from 1, Kafka writes to its default directory instead of those in kbo.toml.
    pub elsewhere_from_start: Option<u32>,
    /// What its start scripts show.
    pub hazards: Vec<Hazard>,
    /// What they leave in doubt. If the node is exposed, a wipe takes kbo's files along.
    pub start_risk: Option<StartRisk>,
    /// Whether such a wipe has happened since an agent last looked at its leases.
    pub(super) has_lost_leases: bool,
    /// Whether each start empties its log dirs and formats them again, whatever its scripts show.
    pub wipes: bool,
    /// When a start has last done that.
    pub(super) wiped_at: Option<Duration>,
    /// The run that has left the container frozen, because its agent and its switch were both killed.
    pub frozen_by: Option<RunId>,
    /// `cluster.id` in its `meta.properties`.
    pub cluster_id: ClusterId,
    /// What the engine would report.
    pub container: ContainerState,
    /// Configured directories by dataset.
    pub paths: BTreeMap<Dataset, Vec<String>>,
    /// Contents of the directories; `None` for a missing directory.
    pub live: BTreeMap<Dataset, Vec<Option<Image>>>,
    /// Time that Kafka takes for a clean shutdown.
    pub stop_takes: Duration,
    /// Time that Kafka takes after a start until it listens.
    pub boots_in: Duration,
    /// Whether it tells how many partitions it has loaded until it listens: one every ten seconds.
    pub tells_progress: bool,
    /// Time that a listening broker takes to be in sync; `None` for never.
    pub in_sync_after: Option<Duration>,
    /// Whether the container exits immediately after every start.
    pub exits: bool,
    /// Whether the container exits immediately when it is started with swapped data.
    pub exits_on_restored: bool,
    /// Whether Kafka truncates the segments that it shares with replaced data when it starts.
    pub cuts_shared: bool,
    pub(super) reused: BTreeMap<RunId, super::reuse::Reused>,
    /// Whether the node cannot be reached.
    pub unreachable: bool,
    /// Free disk space in bytes.
    pub free: u64,
    /// Size of the filesystem in bytes.
    pub size: u64,
    /// Result of the test for hardlinks.
    pub link: LinkProbe,
    /// Kafka's log dirs that are missing in kbo.toml.
    pub forgotten_dirs: Vec<String>,
    /// Directories in the log dirs with which Kafka refuses to start.
    pub unknown_dirs: Vec<String>,
    /// Entries that an archive cannot hold.
    pub unsupported: Vec<String>,
    /// Whether the data directories are mount points. Their contents are exchanged entry by entry, which takes time.
    pub mount_point: bool,
    /// The run that is performing such an exchange, or has died during it.
    pub(super) between: Option<RunId>,
    /// Whether the data directories are in no mount of the container.
    pub unmounted: bool,
    /// Time by which the node's clock is fast.
    pub skew: SignedDuration,
    /// Whether another process holds Kafka's lock.
    pub locked: bool,
    /// Damage that archiving reports.
    pub damage: Vec<String>,
    /// Work folders by run.
    pub work: BTreeMap<RunId, Work>,
    /// Paths of replaced directories that are kept on request.
    pub kept: Vec<String>,
    /// Whether the kept data cannot be listed.
    pub kept_unknown: bool,
    /// Replaced data by run that are kept, either on request or until the node has been ready.
    pub previous: BTreeMap<RunId, Previous>,
    /// Directories of small files by path.
    pub certs: BTreeMap<String, FilesDir>,
    /// The certificate chain that its TLS listeners present, each certificate in DER format.
    pub chain: Vec<Vec<u8>>,
    /// Definition of the container; `None` if somebody other than kbo created it.
    pub defined: Option<serde_json::Value>,
    /// The container that a run has set aside.
    pub aside: Option<(RunId, Option<serde_json::Value>)>,
    /// The voters that its metadata log names.
    pub logged_voters: Vec<i32>,
    /// Whether `controller.quorum.voters` is set.
    pub static_quorum: bool,
    /// Number of removed containers.
    pub removed: u32,
    /// Restart policy of the container: `no`, `always` or `unless-stopped`.
    pub restart_policy: &'static str,
    /// Number of starts and ends of the container's process.
    pub(super) starts: u32,
    pub(super) ends: u32,
    /// Times of the latest start and end.
    pub(super) started_at: Duration,
    pub(super) ended_at: Duration,
    /// Number of times that the container was recreated.
    pub(super) made: u32,
    /// Whether somebody has stopped it through the engine since its last start.
    pub(super) stopped_by_hand: bool,
    /// Whether something other than kbo has started it.
    pub(super) started_by_another: bool,
    /// Whether no controller was up when kbo stopped it. A start on restored data does not reset this.
    pub(super) stopped_without_controllers: bool,
    /// Time at which the container entered its current state.
    pub(super) since: Duration,
    /// The end of the last process that had come to listen.
    pub(super) listened_until: Duration,
    /// The stop in progress.
    pub(super) stopping: Option<Stopping>,
    /// End of the period in which the engine does not answer.
    pub(super) engine_absent: Duration,
    /// End of the period in which the disk is full.
    pub(super) disk_full: Duration,
    /// End of the period in which the disk does not answer.
    pub disk_hangs: Duration,
    /// Time until the container is frozen. It keeps running meanwhile.
    pub freezes_late: Duration,
    /// Whether a companion's changes never fit into a freeze.
    pub changes_too_much: bool,
    /// Whether the container has threads that cannot be frozen.
    pub cannot_freeze: bool,
    /// Whether the work folders cannot be read, so that the node cannot tell what it has swapped.
    pub work_unreadable: bool,
    /// Whether the agent has no access to a freezer.
    pub no_freezer: bool,
    /// Whether the metadata log in the snapshot of an instant backup cannot be read.
    pub metadata_unreadable: bool,
    pub(super) fencing: Option<Fencing>,
    /// The last run that froze the container, and when.
    pub(super) frozen_at: Option<(RunId, Duration)>,
    pub(super) stopped_by_kbo: bool,
    /// Whether its container has been created and never started.
    pub(super) is_new: bool,
    /// Whether it ended without a recognisable cause.
    pub(super) fell: bool,
    /// Whether its last start was on data that can still be swapped back.
    pub(super) ran_on_restored: bool,
    pub(super) lease: Option<Lease>,
    /// The start that its agent has made alone.
    pub(super) alone: Option<StartedAlone>,
}

/// A time in the engine's format. If two events occur at the same time, the later one has the higher `count`.
fn engine_time(at: Duration, count: u32) -> String {
    (wall_time(at) + Duration::from_nanos(u64::from(count))).to_string()
}

impl NodeState {
    pub(super) fn is_kafka(&self) -> bool {
        self.companion.is_none()
    }

    pub(super) fn is_broker(&self) -> bool {
        self.is_kafka() && self.role.is_broker()
    }

    pub(super) fn is_only_broker(&self) -> bool {
        self.is_kafka() && self.role == Role::Broker
    }

    pub(super) fn has_data(&self) -> bool {
        self.paths.contains_key(&Dataset::Data)
    }

    /// The container is down after a clean stop that nobody has seen.
    pub fn was_stopped_cleanly(&mut self) {
        self.container = ContainerState::Stopped;
        for image in self.live.get_mut(&Dataset::Data).into_iter().flatten().flatten() {
            image.clean = true;
        }
    }

    /// Empties the log dirs and formats them again.
    pub(super) fn wipe(&mut self, now: Duration) {
        for image in self.live.get_mut(&Dataset::Data).into_iter().flatten().flatten() {
            image.files.retain(|name, _| name == "meta.properties");
        }
        self.wiped_at = Some(now);
        if self.start_risk.as_ref().is_some_and(|risk| risk.is_exposed) {
            self.work.clear();
            self.previous.clear();
            self.has_lost_leases = true;
        }
    }

    /// When its present log dirs were formatted by a start.
    pub(super) fn wiped(&self) -> Option<Duration> {
        let mut images = self.live.get(&Dataset::Data).into_iter().flatten().flatten();
        self.wiped_at.filter(|_| images.all(|image| image.files.len() <= 1))
    }

    pub(super) fn writes_elsewhere(&self) -> bool {
        self.elsewhere_from_start.is_some_and(|start| self.starts >= start)
    }

    /// Identifies this run of the container.
    pub(super) fn incarnation(&self, name: &NodeName) -> Option<Incarnation> {
        let is_forgotten =
            self.is_service && self.container == ContainerState::Stopped && !self.fell && !self.is_kept_in_memory;
        (self.container != ContainerState::Missing && !is_forgotten).then(|| Incarnation {
            container: format!("id-{name}-{}", self.made),
            started: match self.is_new {
                true => Incarnation::NEVER.to_owned(),
                false => engine_time(self.started_at, self.starts),
            },
            finished: engine_time(self.ended_at, self.ends),
        })
    }

    /// Completes a stop that is due.
    pub(super) fn settle(&mut self, now: Duration) {
        if let Some(stopping) = self.stopping.take_if(|stopping| stopping.until <= now) {
            for image in self.live.get_mut(&Dataset::Data).into_iter().flatten().flatten() {
                image.clean = stopping.clean;
            }
            self.end(stopping.until);
        }
    }

    /// The state of the container in the answer to `look`.
    pub(super) fn look(&self, name: &NodeName) -> ContainerNow {
        ContainerNow {
            state: self.container,
            incarnation: self.incarnation(name),
        }
    }

    /// Updates whether the container that the agent started has become ready.
    pub(super) fn watch_alone(&mut self, now: Duration) {
        let (started, listens) = (engine_time(self.started_at, self.starts), self.listens(now));
        if let Some(alone) = &mut self.alone {
            let incarnation = alone.container.incarnation.as_ref();
            alone.ready |= listens && incarnation.is_some_and(|it| it.started == started);
        }
    }

    /// The starts that the agent has made alone for the runs in a claim.
    pub(super) fn started_alone(&mut self, claim: &Claim, now: Duration) -> Vec<StartedAlone> {
        self.watch_alone(now);
        let is_named = |run: &RunId| claim.run.as_ref() == Some(run) || claim.known.contains(run);
        let started = self.alone.iter().filter(|alone| is_named(&alone.run));
        started.cloned().collect()
    }

    /// Discards the note about such a start together with its run.
    pub(super) fn forget_alone(&mut self, request: &CleanRequest, runs: &[RunId]) {
        self.alone.take_if(|alone| match request {
            CleanRequest::Orphans { keep } => !keep.contains(&alone.run),
            _ => runs.contains(&alone.run),
        });
    }

    /// The process ends without anybody's intent, so the current run may start it again.
    pub(super) fn falls(&mut self, now: Duration) {
        self.end(now);
        (self.stopped_by_kbo, self.fell) = (false, true);
    }

    /// Whether it has been ready long enough for everybody who waited for it to notice.
    pub(super) fn has_settled(&self, now: Duration) -> bool {
        self.listens(now.saturating_sub(SEEN))
    }

    /// Whether it has just ended, so that nobody can know yet.
    pub(super) fn has_just_ended(&self, now: Duration) -> bool {
        !self.container.is_up() && now.saturating_sub(self.since) < JUST_NOW
    }

    /// Whether it has ended within the last minute.
    pub(super) fn has_ended_lately(&self, now: Duration) -> bool {
        !self.container.is_up() && now.saturating_sub(self.since) < SEEN
    }

    /// Whether its controller takes part in the quorum. In a combined node, it does so until the broker has stopped.
    pub(super) fn votes(&self, now: Duration) -> bool {
        let goes = self.stopping.is_some() && !self.is_broker();
        self.role.is_controller()
            && self.container == ContainerState::Running
            && !goes
            && now.saturating_sub(self.since) >= self.boots_in
    }

    /// Ends the process.
    pub(super) fn end(&mut self, now: Duration) {
        if now.saturating_sub(self.since) > self.boots_in {
            self.listened_until = now;
        }
        self.watch_alone(now);
        self.container = ContainerState::Stopped;
        self.stopping = None;
        (self.is_stale, self.started_alone) = (false, false);
        self.ends += 1;
        (self.since, self.ended_at) = (now, now);
    }

    /// Whether the process is listening.
    pub(super) fn listens(&self, now: Duration) -> bool {
        self.container == ContainerState::Running
            && self.stopping.is_none()
            && now.saturating_sub(self.since) >= self.boots_in
    }

    /// Whether a run's restored data are in place.
    pub(super) fn is_swapped(&self, run: &RunId) -> bool {
        self.work.get(run).is_some_and(|work| !work.replaced.is_empty())
    }

    /// The files of a dataset by directory. Missing directories are empty.
    pub fn files(&self, dataset: Dataset) -> Vec<Files> {
        let images = self.live.get(&dataset).into_iter().flatten();
        images
            .map(|image| image.as_ref().map(|image| image.files.clone()).unwrap_or_default())
            .collect()
    }
}
