//! Runs a command like kbo: take the lock, recover dead runs, plan, and run. Corresponds to `conduct.rs` in kbo-cli.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use kbo_core::backups::retention::Condition;
use kbo_core::container::Body;
use kbo_core::ids::NodeName;
use kbo_core::inventory::{Cluster, Dataset, Node};
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::orchestrator::{
    BackupRequest, CreateRequest, Formatting, Orchestrator, Prepared, Recovered, RestoreRequest, RotationRequest,
    Settings, condition,
};
use kbo_core::plan::{Previous, Step};
use kbo_core::ports::deadlines::DeadlineNode;
use kbo_core::ports::monitor::{Monitor, MonitorEvent, Silent};
use kbo_core::ports::node::NodeTransport;
use kbo_core::ports::store::{Pin, StoreError, StoreLock};
use kbo_core::run::cancel::Urgency;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report, not_back};
use parking_lot::Mutex;
use serde_json::json;

use super::deploying;
use super::link::Link;
use super::scenario::{Job, StoreFault};
use super::stage::{Centre, Side, Stage};
use crate::{Effect, FakeCluster, Faults, MemoryStore, Moment};

/// The result of a command.
#[derive(Clone)]
pub(super) struct Ended {
    pub(super) outcome: Outcome,
    pub(super) report: Option<Report>,
    /// Messages that need the attention of a person.
    pub(super) attention: Vec<String>,
    /// What the verdict says about nodes that are not back. Unlike `attention`, this does not excuse a later recovery.
    pub(super) not_back: String,
    /// What a recovery says about dead runs that have no journal here.
    pub(super) settled: Vec<String>,
    /// The backup that was restored or pinned.
    pub(super) source: Option<Manifest>,
}

impl Ended {
    pub(super) fn with(outcome: Outcome) -> Self {
        Self {
            outcome,
            report: None,
            attention: vec![],
            not_back: String::new(),
            settled: vec![],
            source: None,
        }
    }

    fn of_recovery(recovered: &Recovered) -> Self {
        Self {
            attention: attention_of_recovery(recovered),
            not_back: not_back(&recovered.runs),
            settled: (recovered.undone.iter().map(|(node, left)| format!("{node}: {left}"))).collect(),
            ..Self::with(recovered.outcome())
        }
    }

    /// Whether the run failed because a node was no longer held for it.
    pub(super) fn has_lost_a_lease(&self) -> bool {
        let mut failures = self.report.iter().flat_map(|report| &report.failures);
        failures.any(|failure| failure.message.contains("is no longer held for run"))
    }
}

/// The trace has the details.
impl fmt::Debug for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outcome.fmt(f)
    }
}

/// The lines that ask for a person's attention, which kbo prints as soon as it knows of them, and the nodes of [`Self::revived`].
#[derive(Default)]
pub(super) struct Screen(Mutex<Vec<(String, bool)>>, Mutex<Vec<NodeName>>);

impl Screen {
    /// Those that need attention.
    pub(super) fn lines(&self) -> Vec<String> {
        let lines = self.0.lock().clone().into_iter();
        lines
            .filter_map(|(line, attention)| attention.then_some(line))
            .collect()
    }

    pub(super) fn warns(&self, text: &str) -> bool {
        self.0.lock().iter().any(|(line, _)| line.contains(text))
    }

    /// The nodes that were down, and that a restore has announced to start for the sake of those that it stops.
    pub(super) fn revived(&self) -> Vec<NodeName> {
        self.1.lock().clone()
    }

    pub(super) fn clear(&self) {
        self.1.lock().clear();
        self.0.lock().clear();
    }
}

impl Monitor for Screen {
    fn event(&self, event: MonitorEvent) {
        match event {
            MonitorEvent::Warning { message, attention } => self.0.lock().push((message, attention)),
            MonitorEvent::Begun(plan) if plan.operation == Operation::Restore => {
                let nodes = |is_meant: fn(&&Step) -> bool| plan.steps().filter(is_meant).filter_map(Step::node);
                let stopped = Vec::from_iter(nodes(|step| matches!(step, Step::Stop { .. })));
                let started = nodes(|step| matches!(step, Step::Start { .. }));
                let revived = started.filter(|node| !stopped.is_empty() && !stopped.contains(node));
                self.1.lock().extend(revived.cloned());
            }
            _ => {}
        }
    }
}

/// The store, with the faults of this act.
pub(super) fn store(stage: &Stage, fails: &[(usize, StoreFault)]) -> MemoryStore {
    let mut faults = Faults::none(&stage.clock());
    for (at, trouble) in fails {
        let effect = match trouble {
            StoreFault::Fails => Effect::Fail(kbo_core::ports::node::NodeErrorKind::Io),
            StoreFault::Hangs => Effect::GiveUp(Settings::default().store_timeout),
            StoreFault::WritesShort => {
                let store = stage.store.clone();
                Effect::Call(Arc::new(move || store.cuts_short(true)))
            }
        };
        faults = faults.and(*at, Moment::Before, effect);
    }
    stage.store.with_faults(&faults)
}

/// An orchestrator on the centre.
pub(super) fn orchestrator(stage: &Arc<Stage>, centre: &Centre, store: MemoryStore) -> Orchestrator {
    let mut orchestrator = stage.cluster.orchestrator(&store, None);
    let node_timeout = orchestrator.settings.node_timeout;
    let names: Vec<NodeName> = orchestrator.nodes.keys().cloned().collect();
    let clock = Arc::new(stage.clock());
    let node = |name: NodeName| -> (NodeName, Arc<dyn NodeTransport>) {
        let link = Arc::new(Link::new(Arc::clone(stage), name.clone()));
        (name, Arc::new(DeadlineNode::new(link, clock.clone(), node_timeout)))
    };
    orchestrator.nodes = names.into_iter().map(node).collect::<BTreeMap<_, _>>();
    orchestrator.cancel = centre.cancel.clone();
    orchestrator.monitor = stage.screen.clone();
    if centre.side == Side::Beside {
        orchestrator.monitor = Arc::new(Silent);
        orchestrator.owner.host = "beside".to_owned();
    }
    // Poll less often, because nothing changes between two polls.
    orchestrator.settings.poll = std::time::Duration::from_secs(1);
    orchestrator.settings.retention = Some(stage.retention);
    orchestrator
}

/// Takes the first node out of the configuration.
pub(super) fn forget_first(orchestrator: &mut Orchestrator, job: Job) {
    let mut nodes = orchestrator.cluster.start_order().to_vec();
    let first = nodes.remove(0);
    orchestrator.nodes.remove(&first.name);
    if job == Job::RecoverWithFirstReplaced {
        let name = "x9".parse().expect("a valid name");
        nodes.push(Node { name, ..first });
    }
    orchestrator.cluster = Cluster::new(nodes, None).expect("the other nodes are a cluster");
}

/// Carries out a job from beginning to end. If there is a cluster to be `proven`, restores and starts do that.
pub(super) async fn command(orchestrator: &Orchestrator, job: Job, proven: Option<&FakeCluster>) -> Ended {
    let purpose = format!("{job:?}");
    let lock = match job {
        Job::Backup(BackupKind::Config) => orchestrator.control.lock_beside(&orchestrator.name, &purpose).await,
        _ => orchestrator.control.lock(&orchestrator.name, &purpose).await,
    };
    let lock = match lock {
        Ok(lock) => lock,
        Err(StoreError::Locked { .. } | StoreError::Waits { .. }) => return Ended::with(Outcome::Locked),
        Err(_) => return Ended::with(Outcome::Failed),
    };
    let ended = under_lock(orchestrator, job, (&*lock, proven)).await;
    let _ = lock.release().await;
    ended
}

/// The lock, and the cluster if it is proven.
type Under<'a> = (&'a dyn StoreLock, Option<&'a FakeCluster>);

async fn under_lock(orchestrator: &Orchestrator, job: Job, lock: Under<'_>) -> Ended {
    if matches!(
        job,
        Job::Recover | Job::RecoverWithoutFirst | Job::RecoverWithFirstReplaced
    ) {
        return match orchestrator.recover().await {
            Ok(recovered) => Ended::of_recovery(&recovered),
            Err(_) => Ended::with(Outcome::Failed),
        };
    }
    let attention = match undo_the_dead(orchestrator).await {
        Ok(attention) => attention,
        Err(ended) => return ended,
    };
    let mut ended = ordered(orchestrator, job, lock).await;
    ended.attention.extend(attention);
    ended
}

async fn ordered(orchestrator: &Orchestrator, job: Job, lock: Under<'_>) -> Ended {
    match job {
        Job::Backup(kind) => {
            let prepared = orchestrator.prepare_backup(BackupRequest { kind });
            run(orchestrator, prepared, lock, None).await
        }
        Job::Restore { keep } => {
            let Some(manifest) = latest(orchestrator).await else {
                return Ended::with(Outcome::Failed);
            };
            if let Some(request) = lock.1.and_then(|cluster| super::topic::request(cluster, &manifest)) {
                return run(
                    orchestrator,
                    orchestrator.prepare_topic_restore(request),
                    lock,
                    Some(manifest),
                )
                .await;
            }
            let request = RestoreRequest {
                manifest: manifest.clone(),
                datasets: vec![Dataset::Config, Dataset::Data],
                other_cluster: false,
                kafka_only: false,
                previous: match keep {
                    true => Previous::Keep,
                    false => Previous::UntilReady,
                },
                replaces_config: false,
            };
            run(
                orchestrator,
                orchestrator.prepare_restore(request),
                lock,
                Some(manifest),
            )
            .await
        }
        Job::Power(operation) => {
            let prepared = orchestrator.prepare_power(operation, &[], false);
            run(orchestrator, prepared, lock, None).await
        }
        Job::Rolling => run(orchestrator, orchestrator.prepare_rolling(&[], false), lock, None).await,
        Job::Rotate => {
            let policies = orchestrator.settings.retention.unwrap_or_default();
            // Whoever keeps no backup for its age is asked every time, and says yes.
            let request = RotationRequest::default().confirmed(policies.cluster.days == 0);
            match orchestrator.rotate(&policies, &request).await {
                Ok(rotation) if rotation.withheld.is_some() => Ended::with(Outcome::Attention),
                Ok(_) => Ended::with(Outcome::Done),
                Err(_) => Ended::with(Outcome::Failed),
            }
        }
        Job::GoBack => {
            let (kept, _) = orchestrator.kept().await;
            let last = kept.last().map(|kept| kept.run.clone());
            run(orchestrator, orchestrator.prepare_go_back(last.as_ref()), lock, None).await
        }
        Job::Pin => pin(orchestrator).await,
        Job::Create { recreate } => {
            let image = json!({ "Image": orchestrator.clock.now().to_string() });
            let request = CreateRequest::new(every(orchestrator, |_| Body(image.clone()))).recreate(recreate);
            run(orchestrator, orchestrator.prepare_create(&request), lock, None).await
        }
        Job::Remove => run(orchestrator, orchestrator.prepare_remove(&[], false), lock, None).await,
        Job::Format => {
            let nodes = every(orchestrator, |node| {
                let dirs = vec!["/data".to_owned(); node.data.len()];
                (Body(json!({})), "/etc/kafka/server.properties".to_owned(), dirs)
            });
            let id = FakeCluster::cluster_id;
            let request = Formatting::new(nodes, id(), id).delete_data(true);
            run(orchestrator, orchestrator.prepare_format(&request), lock, None).await
        }
        Job::Deploy => deploying::deploy(orchestrator).await,
        Job::Recover | Job::RecoverWithoutFirst | Job::RecoverWithFirstReplaced | Job::Produce => {
            Ended::with(Outcome::Done)
        }
    }
}

fn every<T>(orchestrator: &Orchestrator, of: impl Fn(&Node) -> T) -> BTreeMap<NodeName, T> {
    let nodes = orchestrator.cluster.start_order().iter();
    nodes.map(|node| (node.name.clone(), of(node))).collect()
}

async fn pin(orchestrator: &Orchestrator) -> Ended {
    let Some(manifest) = latest(orchestrator).await else {
        return Ended::with(Outcome::Failed);
    };
    let pin = Pin {
        name: None,
        reason: None,
        since: orchestrator.clock.now(),
        by: None,
    };
    match orchestrator.store.pin(&manifest.id, &pin).await {
        Ok(_) => Ended {
            source: Some(manifest),
            ..Ended::with(Outcome::Done)
        },
        Err(_) => Ended::with(Outcome::Failed),
    }
}

/// Recovers dead runs. Returns the messages that need the attention of a person.
#[expect(clippy::result_large_err, reason = "it is returned once in a command")]
async fn undo_the_dead(orchestrator: &Orchestrator) -> Result<Vec<String>, Ended> {
    match orchestrator.needs_recovery().await {
        Ok(false) => {
            let left = orchestrator.settle().await;
            if !left.iter().any(|(_, undone)| undone.needs_recovery()) {
                return Ok(left.iter().map(|(node, undone)| format!("{node}: {undone}")).collect());
            }
        }
        Ok(true) => {}
        Err(_) => return Err(Ended::with(Outcome::Failed)),
    }
    match orchestrator.recover().await {
        Ok(recovered) if recovered.outcome().is_done() => Ok(attention_of_recovery(&recovered)),
        Ok(recovered) => Err(Ended::of_recovery(&recovered)),
        Err(_) => Err(Ended::with(Outcome::Failed)),
    }
}

/// The messages that need the attention of a person. If the run itself needs a person, they include what it failed to
/// do.
fn attention_of_run(report: &Report) -> Vec<String> {
    let failures = report.failures.iter().map(ToString::to_string);
    let failures = failures.filter(|_| report.outcome == Outcome::NeedsPerson);
    report.attention.iter().cloned().chain(failures).collect()
}

fn attention_of_recovery(recovered: &Recovered) -> Vec<String> {
    let of_runs = recovered.runs.iter().flat_map(attention_of_run);
    recovered.attention().into_iter().chain(of_runs).collect()
}

/// The newest good backup that contains data.
async fn latest(orchestrator: &Orchestrator) -> Option<Manifest> {
    let listed = orchestrator.store.list().await.ok()?;
    let good = listed.into_iter().rev().find(|listed| {
        condition(listed) == Condition::Good && matches!(listed.kind, BackupKind::Cluster | BackupKind::Data)
    });
    good.and_then(|listed| listed.manifest.ok())
}

async fn run(
    orchestrator: &Orchestrator,
    prepared: impl Future<Output = Prepared>,
    (lock, proven): Under<'_>,
    source: Option<Manifest>,
) -> Ended {
    let prepared = async {
        let mut prepared = prepared.await;
        if let Some(cluster) = proven {
            let options = source.as_ref().map(|manifest| cluster.serving_options(manifest));
            orchestrator
                .plan_serving(&mut prepared, options.unwrap_or_default())
                .await;
        }
        prepared
    };
    let prepared = tokio::select! {
        biased;
        prepared = prepared => prepared,
        () = orchestrator.cancel.reached(Urgency::Gentle) => return Ended::with(Outcome::Interrupted),
    };
    let report = orchestrator.execute(prepared, lock).await;
    Ended {
        settled: vec![],
        outcome: report.outcome,
        attention: attention_of_run(&report),
        not_back: not_back(std::slice::from_ref(&report)),
        report: Some(report),
        source,
    }
}
