//! Stopping, starting and restarting nodes.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::ids::NodeName;
use kbo_core::inventory::{Cluster, Dataset};
use kbo_core::ports::decorator::{Ask, Asked, Decorator};
use kbo_core::ports::node::{
    ArchiveReport, ArchiveRequest, Cause, ContainerState, NodeError, NodeErrorKind, NodeTransport, StageReport,
    StageRequest,
};
use kbo_core::ports::stream::{ByteSink, ByteSource};
use kbo_core::preflight::refuses;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, MemoryStore, Moment, NodeState, Recorder, Shape};

use crate::scene::{Alone, RESTORE, SHAPES, Scene, restoring};

fn names(nodes: &[&str]) -> Vec<NodeName> {
    nodes.iter().map(|node| node.parse().expect("a name")).collect()
}

async fn power(
    cluster: &FakeCluster,
    operation: Operation,
    nodes: &[&str],
    faults: Option<&Faults>,
) -> (Report, Vec<String>) {
    cluster.clock().advance(std::time::Duration::from_secs(2));
    let recorder = Recorder::default();
    let orchestrator = kbo_core::orchestrator::Orchestrator {
        monitor: std::sync::Arc::new(recorder.clone()),
        ..cluster.orchestrator(&MemoryStore::default(), faults)
    };
    let prepared = orchestrator.prepare_power(operation, &names(nodes), false).await;
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(cluster.violations(), Vec::<String>::new(), "{report:#?}");
    assert_eq!(cluster.leftovers(), Vec::<String>::new(), "{report:#?}");
    (report, recorder.steps())
}

fn up(cluster: &FakeCluster) -> usize {
    cluster.states().values().filter(|state| state.is_up()).count()
}

#[tokio::test]
async fn a_stop_lasts_and_a_start_brings_everything_back() {
    for shape in SHAPES {
        let cluster = FakeCluster::new(shape);
        let nodes = cluster.states().len();
        let (report, _) = power(&cluster, Operation::Stop, &[], None).await;
        assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 0), "{report:#?}");
        cluster.crash_of_centre();
        assert_eq!(up(&cluster), 0, "a stop takes no lease");
        let (report, _) = power(&cluster, Operation::Start, &[], None).await;
        assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, nodes), "{report:#?}");
        let (report, steps) = power(&cluster, Operation::Restart, &[], None).await;
        assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, nodes), "{report:#?}");
        assert!(report.window_seconds.is_some());
        assert_eq!(steps.iter().filter(|step| step.starts_with("stop ")).count(), nodes);
    }
}

#[tokio::test]
async fn one_node_is_restarted_alone() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    cluster.piecemeal();
    for node in ["b2", "c1"] {
        let (report, steps) = power(&cluster, Operation::Restart, &[node], None).await;
        assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 6), "{report:#?}");
        assert_eq!(steps[0], format!("stop {node}"));
        assert_eq!(
            steps
                .iter()
                .filter(|step| step.starts_with("stop ") || step.starts_with("start "))
                .count(),
            2
        );
    }
}

#[tokio::test]
async fn a_restart_of_everything_leaves_down_what_was_down_and_a_chosen_node_comes_up() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    cluster.with("b3", |node| node.container = ContainerState::Stopped);
    let (report, _) = power(&cluster, Operation::Restart, &[], None).await;
    assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 5), "{report:#?}");
    cluster.may_start();
    let (report, _) = power(&cluster, Operation::Restart, &["b3"], None).await;
    assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 6), "{report:#?}");
}

#[tokio::test]
async fn what_would_leave_brokers_without_a_quorum_is_refused() {
    for (operation, nodes, down) in [
        (Operation::Stop, vec!["c1", "c2"], vec![]),
        (Operation::Stop, vec!["c1", "c2", "c3"], vec![]),
        (Operation::Restart, vec!["c1", "c2"], vec![]),
        (Operation::Restart, vec!["b1"], vec!["c1", "c2"]),
        (Operation::Restart, vec!["c1"], vec!["c2", "c3", "b1", "b2", "b3"]),
        (Operation::Start, vec!["b1"], vec!["c1", "c2", "c3", "b1"]),
        (Operation::Start, vec!["b1", "c1"], vec!["c1", "c2", "c3", "b1"]),
        (Operation::Stop, vec!["b9"], vec![]),
    ] {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        for node in &down {
            cluster.with(node, |node| node.container = ContainerState::Stopped);
        }
        let before = cluster.states();
        let (report, steps) = power(&cluster, operation, &nodes, None).await;
        assert_eq!(report.outcome, Outcome::Refused, "{operation:?} {nodes:?}: {report:#?}");
        assert!(steps.is_empty());
        assert_eq!(cluster.states(), before);
    }
}

#[tokio::test]
async fn a_stop_or_a_restart_that_fails_is_undone() {
    for operation in [Operation::Stop, Operation::Restart] {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        let faults = Faults::none(cluster.clock());
        power(&cluster, operation, &[], Some(&faults)).await;
        for at in 0..faults.count() {
            for moment in [Moment::Before, Moment::After] {
                let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
                let effect = Effect::Fail(NodeErrorKind::Engine);
                let faults = Faults::none(cluster.clock()).and(at, moment, effect);
                let (report, _) = power(&cluster, operation, &[], Some(&faults)).await;
                let expected = if report.outcome == Outcome::Done && operation == Operation::Stop {
                    0
                } else {
                    6
                };
                assert_eq!(up(&cluster), expected, "{operation:?} {moment:?} {at}: {report:#?}");
            }
        }
    }
}

#[tokio::test]
async fn a_stop_that_is_done_stays_done_though_its_end_was_abandoned() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    let (store, faults) = (MemoryStore::default(), Faults::none(cluster.clock()));
    let orchestrator = cluster.orchestrator(&store, Some(&faults));
    let prepared = orchestrator.prepare_power(Operation::Stop, &[], false).await;
    let cancel = orchestrator.cancel.clone();
    let nodes: Vec<String> = cluster.states().keys().map(ToString::to_string).collect();
    // All nodes are stopped. One inspection later they all hang, and the operator interrupts twice.
    let had_enough = {
        let faults = faults.clone();
        move || {
            nodes.iter().for_each(|node| faults.freeze(node));
            cancel.ask();
            cancel.ask();
        }
    };
    let undisturbed = {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        let faults = Faults::none(cluster.clock());
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), Some(&faults));
        let prepared = orchestrator.prepare_power(Operation::Stop, &[], false).await;
        orchestrator.execute_alone(prepared).await;
        faults.operations()
    };
    let release = undisturbed.iter().position(|what| what.ends_with(": release"));
    let faults = faults.and(
        release.expect("a release"),
        Moment::Before,
        Effect::Call(std::sync::Arc::new(had_enough)),
    );
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 0), "{report:#?}");
    faults.mend();
    let later = cluster.orchestrator(&store, None);
    assert!(!later.needs_recovery().await.expect("the journals"), "{report:#?}");
}

#[tokio::test]
async fn a_start_fails_on_a_node_that_is_up_and_never_ready() {
    let restarts: fn(&mut NodeState) = |node| node.container = ContainerState::Restarting;
    let is_silent: fn(&mut NodeState) = |node| node.boots_in = Duration::from_secs(86_400);
    for (name, turn) in [("b1", restarts), ("b1", is_silent), ("c3", restarts), ("c3", is_silent)] {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        cluster.piecemeal();
        cluster.with(name, turn);
        let (report, _) = power(&cluster, Operation::Start, &[], None).await;
        assert_eq!(report.outcome, Outcome::Failed, "{name}: {report:#?}");
        let (report, steps) = power(&cluster, Operation::Start, &["b2"], None).await;
        assert_eq!((report.outcome, steps), (Outcome::Done, vec![]), "{name}: {report:#?}");
    }
}

#[tokio::test]
async fn a_broker_that_keeps_restarting_keeps_no_other_down() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    cluster.piecemeal();
    power(&cluster, Operation::Stop, &["b2", "b3"], None).await;
    cluster.with("b1", |node| node.container = ContainerState::Restarting);
    let (report, _) = power(&cluster, Operation::Start, &[], None).await;
    assert_eq!((report.outcome, up(&cluster)), (Outcome::Failed, 6), "{report:#?}");
    assert!(
        format!("{:?}", report.failures).contains("`kbo restart b1`"),
        "{report:#?}"
    );
}

/// The leader of the quorum still reports the offset that the controller had before its stop.
#[tokio::test]
async fn a_controller_that_exits_at_its_start_is_not_taken_for_ready() {
    for operation in [Operation::Start, Operation::Restart] {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        cluster.piecemeal();
        power(&cluster, Operation::Stop, &["c3"], None).await;
        cluster.with("c3", |node| node.exits = true);
        let (report, _) = power(&cluster, operation, &["c3"], None).await;
        assert_ne!(report.outcome, Outcome::Done, "{report:#?}");
        assert!(format!("{:?}", report.failures).contains("has exited"), "{report:#?}");
    }
}

#[tokio::test]
async fn a_rolling_restart_does_not_count_on_a_controller_that_has_just_crashed() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    cluster.piecemeal();
    cluster.clock().advance(Duration::from_secs(60));
    power(&cluster, Operation::Stop, &["c3"], None).await;
    cluster.with("c3", |node| node.container = ContainerState::Restarting);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let prepared = orchestrator.prepare_rolling(&[], false).await;
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
}

#[tokio::test]
async fn a_second_interruption_ends_the_wait_for_a_controller_and_needs_nobody() {
    for first in 0..40 {
        let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
        cluster.piecemeal();
        cluster.with("c3", |node| node.boots_in = Duration::from_secs(100));
        cluster.clock().advance(Duration::from_secs(200));
        let faults = Faults::none(cluster.clock());
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), Some(&faults));
        let prepared = orchestrator
            .prepare_power(Operation::Restart, &names(&["c3"]), false)
            .await;
        for at in [first, first + 100].map(|later| faults.count() + later) {
            let cancel = orchestrator.cancel.clone();
            let interruption = Effect::Call(std::sync::Arc::new(move || cancel.ask()));
            let _ = faults.clone().and(at, Moment::After, interruption);
        }
        let report = orchestrator.execute_alone(prepared).await;
        assert_eq!(
            (report.outcome, up(&cluster)),
            (Outcome::Interrupted, 6),
            "{first}: {report:#?}"
        );
    }
}

/// A node to whose Kafka kbo cannot log in.
struct NoLogin(Arc<dyn NodeTransport>, Cause);

#[async_trait]
impl Decorator for NoLogin {
    fn inner(&self) -> &dyn NodeTransport {
        &*self.0
    }

    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError> {
        match asked {
            Asked::Kafka | Asked::Serving(_) => {
                Err(NodeError::new(NodeErrorKind::Refused, "no login").caused_by(self.1))
            }
            _ => ask().await,
        }
    }

    async fn pass_archive(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        self.0.archive(request, sink).await
    }

    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        self.0.stage(request, source).await
    }
}

#[tokio::test]
async fn a_kafka_for_which_kbo_has_no_login_is_stopped_but_not_restarted() {
    for (name, cause) in [
        ("c1", Cause::UnsupportedMechanism),
        ("b1", Cause::UnsupportedMechanism),
        ("b1", Cause::NoCredentials),
    ] {
        let scene = Scene::new(Shape::new(1, 0, 1), RESTORE).await;
        let mut orchestrator = scene.orchestrator(None);
        let node = orchestrator.nodes.get_mut(&names(&[name])[0]).unwrap();
        *node = Arc::new(NoLogin(Arc::clone(node), cause));
        let manifest = scene.store.manifest_of(&scene.visible[0]).unwrap();
        let restore = async |datasets| {
            orchestrator
                .prepare_restore(restoring(manifest.clone(), datasets))
                .await
        };
        for (prepared, is_refused) in [
            (restore(vec![Dataset::Data]).await, true),
            // The configuration may have the credentials.
            (
                restore(vec![Dataset::Config, Dataset::Data]).await,
                cause != Cause::NoCredentials,
            ),
            (orchestrator.prepare_power(Operation::Restart, &[], false).await, true),
            (orchestrator.prepare_power(Operation::Stop, &[], false).await, false),
        ] {
            let findings = prepared.findings;
            assert_eq!(refuses(&findings), is_refused, "{name}, {cause:?}: {findings:#?}");
        }
    }
}

#[tokio::test]
async fn a_container_with_records_in_an_anonymous_volume_is_removed_only_by_force() {
    let cluster = FakeCluster::new(Shape::SINGLE);
    let mut orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let mut nodes = orchestrator.cluster.start_order().to_vec();
    nodes[0].data = vec![format!("/var/lib/docker/volumes/{}/_data", "0".repeat(64))];
    orchestrator.cluster = Cluster::new(nodes, None).unwrap();
    for force in [false, true] {
        let findings = orchestrator.prepare_remove(&[], force).await.findings;
        assert!(
            findings.iter().any(|one| one.message.contains("anonymous volume")),
            "{findings:#?}"
        );
        assert_eq!(refuses(&findings), !force, "{findings:#?}");
    }
}
