//! Containers that are created, replaced and removed, rolling restarts, and formatting of log dirs.

use std::collections::BTreeMap;

use kbo_core::container::Body;
use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::orchestrator::{CreateRequest, Formatting, Orchestrator, Prepared, Quorum};
use kbo_core::ports::node::{ContainerState, NodeErrorKind};
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{Effect, FakeCluster, Faults, MemoryStore, Moment, Recorder, Shape};
use serde_json::{Value, json};

use crate::scene::{Alone, SHAPES};

/// These jobs have no streams, so `During` would be the same as `Before`.
const MOMENTS: [Moment; 2] = [Moment::Before, Moment::After];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Job {
    /// On a cluster without containers.
    CreateAll,
    /// On a cluster whose containers differ from their definitions.
    Recreate,
    Remove,
    Rolling,
    Format,
}

fn bodies(cluster: &FakeCluster, image: &str) -> BTreeMap<NodeName, Body> {
    let names = cluster.states().into_keys();
    names.map(|name| (name, Body(json!({ "Image": image })))).collect()
}

fn fresh() -> ClusterId {
    ClusterId::of([7; 16])
}

/// The cluster before the job, with old definitions.
fn found(shape: Shape, job: Job) -> FakeCluster {
    let cluster = FakeCluster::new(shape);
    cluster.with_all(|node| node.defined = Some(json!({ "Image": "old" })));
    match job {
        Job::CreateAll => cluster.with_all(|node| {
            node.container = ContainerState::Missing;
            node.defined = None;
        }),
        Job::Format => cluster.with_all(|node| {
            node.container = ContainerState::Stopped;
            for image in node.live.get_mut(&Dataset::Data).into_iter().flatten().flatten() {
                image.files.clear();
            }
        }),
        Job::Recreate | Job::Remove => {}
        Job::Rolling => cluster.piecemeal(),
    }
    cluster
}

async fn prepare(orchestrator: &Orchestrator, cluster: &FakeCluster, job: Job) -> Prepared {
    let request = CreateRequest::new(bodies(cluster, "new")).recreate(job == Job::Recreate);
    match job {
        Job::CreateAll | Job::Recreate => orchestrator.prepare_create(&request).await,
        Job::Remove => orchestrator.prepare_remove(&[], false).await,
        Job::Rolling => orchestrator.prepare_rolling(&[], false).await,
        Job::Format => orchestrator.prepare_format(&formatting(cluster)).await,
    }
}

fn formatting(cluster: &FakeCluster) -> Formatting {
    let part = |(name, body): (NodeName, Body)| {
        let dirs = cluster.cluster().node(&name).map_or(0, |node| node.data.len());
        (
            name,
            (
                body,
                "/etc/kafka/server.properties".to_owned(),
                vec!["/data".to_owned(); dirs],
            ),
        )
    };
    Formatting::new(bodies(cluster, "new").into_iter().map(part).collect(), fresh(), fresh)
}

async fn execute(orchestrator: &Orchestrator, cluster: &FakeCluster, job: Job) -> Report {
    cluster.clock().advance(std::time::Duration::from_secs(2));
    let prepared = prepare(orchestrator, cluster, job).await;
    orchestrator.execute_alone(prepared).await
}

fn up(cluster: &FakeCluster) -> usize {
    cluster.states().values().filter(|state| state.is_up()).count()
}

fn defined(cluster: &FakeCluster) -> Vec<Option<Value>> {
    let mut found = vec![];
    cluster.with_all(|node| found.push(node.defined.clone()));
    found
}

fn nothing_aside(cluster: &FakeCluster) -> bool {
    let mut aside = 0;
    cluster.with_all(|node| aside += usize::from(node.aside.is_some()));
    aside == 0
}

fn images(cluster: &FakeCluster, image: &str) -> usize {
    let images = defined(cluster).into_iter().flatten();
    images.filter(|body| body["Image"] == image).count()
}

#[tokio::test]
async fn a_run_creates_what_is_missing_and_starts_it_in_order() {
    for shape in SHAPES {
        let cluster = found(shape, Job::CreateAll);
        let recorder = Recorder::default();
        let orchestrator = Orchestrator {
            monitor: std::sync::Arc::new(recorder.clone()),
            ..cluster.orchestrator(&MemoryStore::default(), None)
        };
        let report = execute(&orchestrator, &cluster, Job::CreateAll).await;
        let nodes = cluster.states().len();
        assert_eq!(
            (report.outcome, up(&cluster), images(&cluster, "new")),
            (Outcome::Done, nodes, nodes),
            "{report:#?}"
        );
        assert_eq!(cluster.violations(), Vec::<String>::new());
        let creates = recorder
            .steps()
            .iter()
            .filter(|step| step.starts_with("create "))
            .count();
        assert_eq!(creates, nodes);
        // A second run finds nothing to change.
        let report = execute(&orchestrator, &cluster, Job::CreateAll).await;
        assert_eq!(report.outcome, Outcome::Done);
        assert_eq!(
            recorder
                .steps()
                .iter()
                .filter(|step| step.starts_with("create "))
                .count(),
            nodes
        );
    }
}

#[tokio::test]
async fn a_container_that_is_otherwise_is_shown_and_left_alone_unless_told() {
    let cluster = found(Shape::THREE_AND_THREE, Job::Recreate);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let request = CreateRequest::new(bodies(&cluster, "new"));
    let prepared = orchestrator.prepare_create(&request).await;
    assert_eq!(prepared.facts.comparisons.len(), 6);
    assert!(
        prepared
            .findings
            .iter()
            .any(|finding| finding.message.contains("differs from kbo.toml"))
    );
    let report = orchestrator.execute_alone(prepared).await;
    assert_eq!(
        (report.outcome, images(&cluster, "old")),
        (Outcome::Done, 6),
        "{report:#?}"
    );

    let report = execute(&orchestrator, &cluster, Job::Recreate).await;
    assert_eq!(
        (report.outcome, images(&cluster, "new"), up(&cluster)),
        (Outcome::Done, 6, 6),
        "{report:#?}"
    );
    assert!(nothing_aside(&cluster));
    assert_eq!(cluster.violations(), Vec::<String>::new());
}

#[tokio::test]
async fn a_node_without_container_and_definition_refuses_the_run() {
    let cluster = found(Shape::THREE_AND_THREE, Job::CreateAll);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let mut bodies = bodies(&cluster, "new");
    bodies.pop_last();
    let report = orchestrator
        .execute_alone(orchestrator.prepare_create(&CreateRequest::new(bodies)).await)
        .await;
    assert_eq!(report.outcome, Outcome::Refused);
    assert!(cluster.states().values().all(|state| *state == ContainerState::Missing));
}

#[tokio::test]
async fn created_and_not_started_waits_for_its_data() {
    let cluster = found(Shape::THREE_AND_THREE, Job::CreateAll);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let request = CreateRequest::new(bodies(&cluster, "new")).start(false);
    let report = orchestrator
        .execute_alone(orchestrator.prepare_create(&request).await)
        .await;
    assert_eq!(
        (report.outcome, up(&cluster), images(&cluster, "new")),
        (Outcome::Done, 0, 6),
        "{report:#?}"
    );
}

#[tokio::test]
async fn a_removal_stops_in_order_and_leaves_the_data() {
    for shape in SHAPES {
        let cluster = found(shape, Job::Remove);
        let before = cluster.content();
        let report = execute(
            &cluster.orchestrator(&MemoryStore::default(), None),
            &cluster,
            Job::Remove,
        )
        .await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        assert!(cluster.states().values().all(|state| *state == ContainerState::Missing));
        assert_eq!(cluster.violations(), Vec::<String>::new());
        assert_eq!(cluster.content(), before);
    }
}

#[tokio::test]
async fn a_rolling_restart_waits_for_every_isr_before_the_next_node() {
    let cluster = found(Shape::THREE_AND_THREE, Job::Rolling);
    let recorder = Recorder::default();
    let orchestrator = Orchestrator {
        monitor: std::sync::Arc::new(recorder.clone()),
        ..cluster.orchestrator(&MemoryStore::default(), None)
    };
    let report = execute(&orchestrator, &cluster, Job::Rolling).await;
    assert_eq!((report.outcome, up(&cluster)), (Outcome::Done, 6), "{report:#?}");
    assert_eq!(cluster.violations(), Vec::<String>::new());
    let steps = recorder.steps();
    let stops: Vec<usize> = (0..steps.len()).filter(|at| steps[*at].starts_with("stop ")).collect();
    assert_eq!(stops.len(), 6);
    for pair in stops.windows(2) {
        assert!(
            steps[pair[0]..pair[1]].iter().any(|step| step.contains("ISR")),
            "{steps:?}"
        );
    }
}

#[tokio::test]
async fn a_broker_that_does_not_get_in_sync_ends_a_rolling_restart() {
    let cluster = found(Shape::THREE_AND_THREE, Job::Rolling);
    cluster.with("b1", |node| node.in_sync_after = None);
    let report = execute(
        &cluster.orchestrator(&MemoryStore::default(), None),
        &cluster,
        Job::Rolling,
    )
    .await;
    assert_eq!(report.outcome, Outcome::Failed, "{report:#?}");
    assert!(report.failures[0].step.contains("ISR"), "{:?}", report.failures);
    assert_eq!(up(&cluster), 6);
    // The broker is out of sync now. Another attempt is refused before anything is changed, even if it names a single
    // node.
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let prepared = orchestrator.prepare_rolling(&["b2".parse().unwrap()], false).await;
    assert!(
        kbo_core::preflight::refuses(&prepared.findings),
        "{:?}",
        prepared.findings
    );
}

#[tokio::test]
async fn one_of_two_controllers_is_not_restarted_under_brokers_unless_forced() {
    let cluster = found(Shape::new(1, 0, 2), Job::Rolling);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let report = execute(&orchestrator, &cluster, Job::Rolling).await;
    assert_eq!(report.outcome, Outcome::Refused);
    let forced = orchestrator.prepare_rolling(&[], true).await;
    assert!(!kbo_core::preflight::refuses(&forced.findings), "{:?}", forced.findings);
}

#[tokio::test]
async fn empty_log_dirs_are_formatted_and_filled_ones_only_when_told() {
    for shape in SHAPES {
        let cluster = found(shape, Job::Format);
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
        let report = execute(&orchestrator, &cluster, Job::Format).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        assert!(formatted(&cluster), "{report:#?}");
        assert_eq!(cluster.leftovers(), Vec::<String>::new());
        // The log dirs contain data now.
        let report = execute(&orchestrator, &cluster, Job::Format).await;
        assert_eq!(report.outcome, Outcome::Refused);
        let told = formatting(&cluster).delete_data(true);
        cluster.clock().advance(std::time::Duration::from_secs(2));
        let report = orchestrator
            .execute_alone(orchestrator.prepare_format(&told).await)
            .await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        assert_eq!(cluster.violations(), Vec::<String>::new());
    }
}

fn formatted(cluster: &FakeCluster) -> bool {
    let content = cluster.content();
    let mut data = content.iter().filter(|((_, dataset), _)| *dataset == Dataset::Data);
    data.all(|(_, dirs)| {
        dirs.iter()
            .all(|files| files.len() == 1 && files.contains_key("meta.properties"))
    })
}

#[tokio::test]
async fn a_running_cluster_is_not_formatted() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    let told = formatting(&cluster).delete_data(true);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let report = orchestrator
        .execute_alone(orchestrator.prepare_format(&told).await)
        .await;
    assert_eq!(report.outcome, Outcome::Refused);
    assert!(
        report.findings.iter().any(|finding| finding.message.contains("is up")),
        "{:?}",
        report.findings
    );
}

#[tokio::test]
async fn a_dynamic_quorum_is_told_its_voters_and_a_static_one_is_not() {
    let cluster = found(Shape::THREE_AND_THREE, Job::Format);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let refused = |prepared: &Prepared| kbo_core::preflight::refuses(&prepared.findings);
    let with = |quorum: Quorum| formatting(&cluster).quorum(quorum);
    assert!(
        refused(&orchestrator.prepare_format(&with(Quorum::Standalone)).await),
        "its quorum is static"
    );
    cluster.with_all(|node| node.static_quorum = false);
    assert!(
        refused(&orchestrator.prepare_format(&with(Quorum::AsConfigured)).await),
        "its quorum is dynamic"
    );
    let prepared = orchestrator
        .prepare_format(&with(Quorum::InitialControllers(None)))
        .await;
    assert!(!refused(&prepared), "{:?}", prepared.findings);
    let of = |node: &str| {
        prepared.plan.formats[&node.parse::<NodeName>().unwrap()]
            .arguments
            .clone()
    };
    let id = fresh();
    let voters = format!("1@c1:9093:{id},2@c2:9093:{id},3@c3:9093:{id}");
    assert_eq!(of("c2"), ["--initial-controllers", &voters]);
    assert_eq!(of("b1"), ["--no-initial-controllers"]);
    let prepared = orchestrator.prepare_format(&with(Quorum::Standalone)).await;
    let of = |node: &str| {
        prepared.plan.formats[&node.parse::<NodeName>().unwrap()]
            .arguments
            .clone()
    };
    assert_eq!(of("c1"), ["--standalone"]);
    assert_eq!(of("c2"), ["--no-initial-controllers"]);
}

#[tokio::test]
async fn a_controller_does_not_become_a_second_quorum_beside_the_others() {
    let cluster = FakeCluster::new(Shape::THREE_AND_THREE);
    cluster.with_all(|node| node.static_quorum = false);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let listed = |voters: &str| Quorum::InitialControllers(Some(voters.to_owned()));
    for (quorum, chosen, way_out) in [
        (Quorum::Standalone, &["c1"][..], Some("put c2 first")),
        (Quorum::Standalone, &["c2"], None),
        (Quorum::Standalone, &["c1", "c2", "c3"], None),
        (Quorum::InitialControllers(None), &["c1", "c2"], Some("kbo restore")),
        (Quorum::InitialControllers(None), &["c1", "c2", "c3"], None),
        (listed("1@c1:9093:a"), &["c1"], Some("put c2 first")),
        (listed("1@c1:9093:a,2@c2:9093:b,3@c3:9093:c"), &["c1"], None),
    ] {
        let mut request = formatting(&cluster).quorum(quorum);
        request.chosen = chosen.iter().map(|name| name.parse().unwrap()).collect();
        let findings = orchestrator.prepare_format(&request).await.findings;
        let refusal = findings.iter().find(|one| one.message.contains("second quorum"));
        match (refusal.map(|one| one.hint.as_ref().unwrap()), way_out) {
            (Some(hint), Some(way_out)) => assert!(hint.contains(way_out), "{hint}"),
            neither => assert_eq!(neither, (None, None), "{chosen:?}"),
        }
    }
    let hint = async || {
        let request = formatting(&cluster)
            .quorum(Quorum::Standalone)
            .only(&["c1".parse().unwrap()]);
        let mut findings = orchestrator.prepare_format(&request).await.findings.into_iter();
        findings
            .find(|one| one.message.contains("second quorum"))
            .unwrap()
            .hint
            .unwrap()
    };
    cluster.with("c3", |node| node.unreachable = true);
    assert!(hint().await.starts_with("make c3 reachable"));
    // The others are observers.
    let voter = cluster.with("c1", |node| node.node_id);
    cluster.with_all(|node| (node.unreachable, node.logged_voters) = (false, vec![voter]));
    assert!(hint().await.contains("no majority"));
}

/// Conditions that hold after a job that failed or was recovered from.
fn check(cluster: &FakeCluster, before: &FakeCluster, job: Job, outcome: Outcome, label: &str) {
    let nodes = cluster.states().len();
    assert!(nothing_aside(cluster) || outcome == Outcome::NeedsPerson, "{label}");
    match (job, outcome) {
        (Job::CreateAll, Outcome::Done) => assert_eq!(up(cluster), nodes, "{label}"),
        (Job::CreateAll, _) => {}
        (Job::Recreate, Outcome::Done) => assert_eq!((images(cluster, "new"), up(cluster)), (nodes, nodes), "{label}"),
        (Job::Recreate, _) => assert_eq!((images(cluster, "old"), up(cluster)), (nodes, nodes), "{label}"),
        // Removed containers stay removed. The others are running only if nothing was removed.
        (Job::Remove, Outcome::Done) => assert_eq!(up(cluster), 0, "{label}"),
        (Job::Remove, _) => assert!(up(cluster) == nodes || up(cluster) == 0, "{label}"),
        (Job::Rolling, _) => assert_eq!(up(cluster), nodes, "{label}"),
        (Job::Format, Outcome::Done) => assert!(formatted(cluster), "{label}"),
        (Job::Format, _) => assert_eq!(cluster.content(), before.content(), "{label}"),
    }
    assert_eq!(cluster.violations(), Vec::<String>::new(), "{label}");
}

const JOBS: [Job; 5] = [Job::CreateAll, Job::Recreate, Job::Remove, Job::Rolling, Job::Format];

async fn operations(shape: Shape, job: Job) -> usize {
    let cluster = found(shape, job);
    let faults = Faults::none(cluster.clock());
    execute(
        &cluster.orchestrator(&MemoryStore::default(), Some(&faults)),
        &cluster,
        job,
    )
    .await;
    faults.count()
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "every operation in turn")]
async fn a_fault_at_any_operation_leaves_no_container_half_replaced() {
    let mut cases = 0;
    for job in JOBS {
        for at in 0..operations(Shape::THREE_AND_THREE, job).await {
            for moment in MOMENTS {
                let (cluster, before) = (found(Shape::THREE_AND_THREE, job), found(Shape::THREE_AND_THREE, job));
                let faults = Faults::none(cluster.clock()).and(at, moment, Effect::Fail(NodeErrorKind::Engine));
                let report = execute(
                    &cluster.orchestrator(&MemoryStore::default(), Some(&faults)),
                    &cluster,
                    job,
                )
                .await;
                let label = format!("{job:?}: {moment:?} operation {at}\n{report:#?}");
                assert_ne!(report.outcome, Outcome::NeedsPerson, "{label}");
                check(&cluster, &before, job, report.outcome, &label);
                cases += 1;
            }
        }
    }
    assert!(cases > 500, "{cases}");
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "every operation in turn")]
async fn a_centre_killed_at_any_operation_is_recovered_from() {
    for job in JOBS {
        for at in 0..operations(Shape::THREE_AND_THREE, job).await {
            for moment in [Moment::Before, Moment::After] {
                let (cluster, before) = (found(Shape::THREE_AND_THREE, job), found(Shape::THREE_AND_THREE, job));
                let store = MemoryStore::default();
                let faults = Faults::none(cluster.clock()).and(at, moment, Effect::Hang);
                let orchestrator = cluster.orchestrator(&store, Some(&faults));
                tokio::select! {
                    report = execute(&orchestrator, &cluster, job) => panic!("{job:?} {at} is not reached: {report:#?}"),
                    () = faults.struck() => {}
                }
                let recovered = cluster.orchestrator(&store, None).recover().await.expect("a recovery");
                let label = format!("{job:?}: killed {moment:?} operation {at}\n{recovered:#?}");
                assert!(
                    recovered.runs.iter().all(|run| run.outcome != Outcome::NeedsPerson),
                    "{label}"
                );
                // A completed job is final, and recovery does not revert it.
                let is_done = match job {
                    Job::Recreate => images(&cluster, "new") == 6,
                    Job::Format => formatted(&cluster),
                    Job::Remove => cluster.states().values().all(|state| *state == ContainerState::Missing),
                    Job::CreateAll | Job::Rolling => false,
                };
                let outcome = if is_done { Outcome::Done } else { Outcome::Failed };
                check(&cluster, &before, job, outcome, &label);
            }
        }
    }
}

#[tokio::test]
async fn a_container_that_its_engine_removes_is_not_rolled_and_its_loss_is_told() {
    let brief = json!({ "Image": "old", "HostConfig": { "AutoRemove": true } });
    let said = |prepared: &Prepared| {
        let texts = prepared
            .findings
            .iter()
            .map(|finding| format!("{:?}: {finding}", finding.severity));
        texts
            .filter(|text| text.contains("--rm"))
            .collect::<Vec<_>>()
            .join("\n")
    };
    for (job, severity) in [
        (Job::Rolling, "Refusal"),
        (Job::Remove, "Warning"),
        (Job::Recreate, "Warning"),
    ] {
        let cluster = found(Shape::THREE_AND_THREE, job);
        cluster.with("b2", |node| node.defined = Some(brief.clone()));
        let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
        let prepared = prepare(&orchestrator, &cluster, job).await;
        assert!(said(&prepared).contains(severity), "{job:?}: {:#?}", prepared.findings);
    }
}

/// The findings of `kbo run --recreate --no-start`, each with its severity.
async fn recreating(cluster: &FakeCluster) -> String {
    let request = CreateRequest::new(bodies(cluster, "new")).recreate(true).start(false);
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let findings = orchestrator.prepare_create(&request).await.findings;
    findings.iter().map(|finding| finding.weighed() + "\n").collect()
}

#[tokio::test]
async fn a_replacement_is_refused_if_its_quorum_cannot_form() {
    let cluster = found(Shape::new(1, 0, 1), Job::Recreate);
    cluster.operator_stops("c1");
    let said = recreating(&cluster).await;
    assert!(said.contains("refused: no quorum can form without c1"), "{said}");
}

#[tokio::test]
async fn a_replacement_warns_of_all_that_the_new_container_lacks() {
    let cluster = found(Shape::new(1, 0, 1), Job::Recreate);
    let old = json!({
        "HostConfig": { "CapAdd": ["NET_ADMIN"], "Dns": [], "ShmSize": 67_108_864, "ConsoleSize": [0, 0], "NetworkMode": "bridge",
            "LogConfig": { "Type": "json-file", "Config": {} } },
        "NetworkSettings": { "Networks": { "bridge": { "Aliases": ["0123456789ab"] }, "clients": { "Aliases": ["kafka"] } } },
    });
    cluster.with("b1", |node| node.defined = Some(old));
    cluster.operator_stops("b1");
    let said = recreating(&cluster).await;
    for part in [
        "warning: b1: its container is replaced: ",
        "warning: b1: its new container gets the defaults of engine and image for: CapAdd, network clients, alias kafka (",
        "warning: b1: its old container is removed, although",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(!said.contains("refused") && !said.contains("c1: its old"), "{said}");
}

#[tokio::test]
async fn a_container_that_holds_a_log_dir_itself_is_neither_replaced_nor_removed() {
    let cluster = found(Shape::new(1, 0, 1), Job::Recreate);
    cluster.with("b1", |node| node.unmounted = true);
    cluster.operator_stops("b1");
    let said = recreating(&cluster).await;
    assert!(
        said.contains("refused: b1: the log dir /srv/kafka/data0 is in no mount"),
        "{said}"
    );
    let orchestrator = cluster.orchestrator(&MemoryStore::default(), None);
    let findings = orchestrator.prepare_remove(&[], true).await.findings;
    assert!(kbo_core::preflight::refuses(&findings), "{findings:?}");
}
