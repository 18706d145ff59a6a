//! What preflight says of companions, and what becomes of their data.

use std::time::Duration;

use kbo_core::inventory::{Companion, Dataset};
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::orchestrator::{Orchestrator, RestoreRequest};
use kbo_core::ports::node::ContainerState::{Missing, Paused, Restarting, Stopped};
use kbo_core::run::machine::Operation;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{NodeState, Shape};
use serde_json::json;

use crate::scene::{Alone, BACKUP, Job, RESTORE, Scene, restoring};

/// `db1` with two directories, `db2` with one, and `app3`.
const STACK: Shape = Shape::SINGLE.with_companions(&[2, 1, 0]);
const INSTANT: Job = Job::Instant(BackupKind::Cluster);

fn manifest(scene: &Scene) -> Manifest {
    scene.store.manifest_of(&scene.store.visible()[0]).expect("a backup")
}

/// An orchestrator whose configuration has another `db1`.
fn configured(scene: &Scene, change: impl Fn(&mut Companion)) -> Orchestrator {
    let mut orchestrator = scene.orchestrator(None);
    let mut companions = orchestrator.cluster.companions().to_vec();
    change(&mut companions[0]);
    orchestrator.cluster = orchestrator.cluster.with_companions(companions).expect("unique names");
    orchestrator
}

#[track_caller]
fn assert_ends(report: &Report, outcome: Outcome, text: &str) {
    let said = format!("{:?} {:?} {:?}", report.findings, report.warnings, report.failures);
    assert!(
        report.outcome == outcome && said.contains(text),
        "{text}: {:?} {said}",
        report.outcome
    );
}

fn share(node: &mut NodeState, with: &str) {
    node.sharers = vec![(node.paths[&Dataset::Data][0].clone(), with.to_owned())];
}

fn auto_remove(node: &mut NodeState) {
    node.defined = Some(json!({"HostConfig": {"AutoRemove": true}}));
}

/// The companion, what is wrong with it, the runs that are refused, and why.
type Case = (&'static str, fn(&mut NodeState), &'static [Job], &'static str);

const ALL: &[Job] = &[BACKUP, INSTANT, RESTORE];
const CASES: &[Case] = &[
    ("app3", |node| node.container = Missing, &[], ""),
    ("app3", |node| node.container = Paused, &[RESTORE], "is paused"),
    ("app3", |node| node.unreachable = true, &[RESTORE], "app3"),
    ("app3", |node| node.no_freezer = true, &[], ""),
    ("app3", auto_remove, &[RESTORE], "--rm"),
    ("db1", auto_remove, &[BACKUP, RESTORE], "--rm"),
    ("db1", |node| node.container = Missing, ALL, "no container"),
    ("db1", |node| node.container = Paused, ALL, "is paused"),
    ("db1", |node| node.container = Stopped, &[], ""),
    (
        "db1",
        |node| node.container = Restarting,
        &[BACKUP, INSTANT],
        "keeps restarting",
    ),
    ("db1", |node| node.unreachable = true, ALL, "db1"),
    ("db1", |node| node.no_freezer = true, &[INSTANT], "--cold"),
    ("db1", |node| node.free = 1, ALL, "make room"),
    (
        "db1",
        |node| node.unsupported = vec!["pg_wal".to_owned()],
        &[BACKUP, INSTANT],
        "pg_wal",
    ),
    ("db1", |node| share(node, "stranger"), ALL, "docker stop stranger"),
    (
        "db1",
        |node| share(node, "app3"),
        &[BACKUP, INSTANT],
        "docker stop app3",
    ),
    ("db1", |node| share(node, "db2"), ALL, "replace them twice"),
    (
        "db1",
        |node| node.guests = vec!["app3".to_owned()],
        &[BACKUP],
        "share its network",
    ),
];

#[tokio::test]
async fn a_companion_refuses_only_the_runs_that_need_it() {
    for (at, (name, turn, refused, why)) in CASES.iter().enumerate() {
        for job in [ALL, &[Job::Backup(BackupKind::Config)]].concat() {
            println!("case {at}: {job:?}");
            let scene = Scene::with(STACK, job, |cluster| cluster.with(name, turn)).await;
            let report = scene.run(&scene.orchestrator(None)).await;
            match refused.contains(&job) {
                true => assert_ends(&report, Outcome::Refused, why),
                false => assert_ends(&report, Outcome::Done, ""),
            }
            let is_restored = job == RESTORE && report.outcome == Outcome::Done;
            assert_eq!(
                scene.cluster.content(),
                if is_restored { scene.restored } else { scene.original }
            );
        }
    }
}

#[tokio::test]
async fn the_manifest_says_which_companion_was_killed() {
    let scene = Scene::new(STACK, BACKUP).await;
    scene.cluster.with("db1", |node| node.exit_code = Some(137));
    scene.cluster.with("db2", |node| node.exit_code = Some(143));
    scene.cluster.with("app3", |node| node.container = Stopped);
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_ends(&report, Outcome::Done, "db1 was killed");
    let manifest = manifest(&scene);
    assert_eq!(report.raw_bytes, manifest.raw_bytes());
    assert_eq!(
        Vec::from_iter(manifest.companions.iter().map(|one| one.killed)),
        [true, false]
    );
    assert_eq!(
        (manifest.format, manifest.nodes.len(), manifest.caveats.len()),
        (3, 1, 1)
    );
}

#[tokio::test]
async fn a_companion_that_does_not_fit_into_the_freeze_leaves_no_backup() {
    let scene = Scene::new(STACK, INSTANT).await;
    scene
        .cluster
        .with("db2", |node| node.freezes_late = Duration::from_secs(2));
    let report = scene.run(&scene.orchestrator(None)).await;
    assert_ends(&report, Outcome::Failed, "--cold");
    scene.check(&report, "too slow");
}

#[tokio::test]
async fn a_restore_refuses_directories_that_differ_from_the_backup() {
    let scene = Scene::new(STACK, RESTORE).await;
    let refused = async |change: fn(&mut Companion), why| {
        assert_ends(&scene.run(&configured(&scene, change)).await, Outcome::Refused, why);
    };
    refused(|db| db.data.clear(), "does not ask for them").await;
    refused(|db| db.data.reverse(), "--kafka-only").await;
    refused(|db| db.data.truncate(1), "--kafka-only").await;
    refused(|db| db.data[0].push('x'), "--other-cluster").await;
}

#[tokio::test]
async fn kafka_goes_back_alone_only_on_request() {
    for holds_them in [true, false] {
        let scene = Scene::new(STACK, RESTORE).await;
        let orchestrator = scene.orchestrator(None);
        let restore = async |kafka_only| {
            let whole = manifest(&scene);
            let backup = if holds_them { whole } else { whole.without_companions() };
            let request = RestoreRequest {
                kafka_only,
                ..restoring(backup, vec![Dataset::Config, Dataset::Data])
            };
            orchestrator
                .execute_alone(orchestrator.prepare_restore(request).await)
                .await
        };
        if !holds_them {
            assert_ends(&restore(false).await, Outcome::Refused, "--kafka-only");
        }
        assert_ends(&restore(true).await, Outcome::Done, "its data stay as they are");
        for (key, now) in scene
            .cluster
            .content()
            .iter()
            .filter(|(key, now)| key.1 == Dataset::Data && !now.is_empty())
        {
            let is_kafka = orchestrator.cluster.node(&key.0).is_some();
            assert_eq!(
                (*now == scene.restored[key], *now == scene.original[key]),
                (is_kafka, !is_kafka)
            );
        }
    }
}

#[tokio::test]
async fn replaced_data_come_back_with_all_companions_or_not_at_all() {
    let scene = Scene::new(STACK, Job::Restore { keep_previous: true }).await;
    assert_ends(&scene.run(&scene.orchestrator(None)).await, Outcome::Done, "");
    let go_back = async |orchestrator: Orchestrator| {
        orchestrator
            .execute_alone(orchestrator.prepare_go_back(None).await)
            .await
    };
    let mut alone = scene.orchestrator(None);
    alone.cluster = alone.cluster.with_companions(vec![]).unwrap();
    assert_ends(&go_back(alone).await, Outcome::Refused, "--with-data db1");
    assert_ends(&go_back(scene.orchestrator(None)).await, Outcome::Done, "");
    assert_eq!(scene.cluster.content(), scene.original);
}

#[tokio::test]
async fn a_companion_that_was_down_keeps_its_replaced_data_until_it_is_ready() {
    let scene = Scene::with(STACK, RESTORE, |cluster| {
        cluster.with("db1", |node| node.container = Stopped)
    })
    .await;
    let orchestrator = scene.orchestrator(None);
    assert_ends(&scene.run(&orchestrator).await, Outcome::Done, "stays down");
    let mut alone = scene.orchestrator(None);
    alone.cluster = alone.cluster.with_companions(vec![]).unwrap();
    let restart = alone.prepare_power(Operation::Restart, &[], false).await;
    assert_ends(
        &alone.execute_alone(restart).await,
        Outcome::Done,
        "the data of db1 were restored too",
    );
    for (operation, kept) in [(Operation::Restart, 1), (Operation::Start, 0)] {
        let report = orchestrator
            .execute_alone(orchestrator.prepare_power(operation, &[], false).await)
            .await;
        assert_ends(&report, Outcome::Done, "");
        assert_eq!(orchestrator.kept().await.0.len(), kept, "{operation:?}");
    }
}

#[tokio::test]
async fn a_second_writer_has_to_be_stopped_and_not_only_frozen() {
    for (job, outcome, why) in [
        (BACKUP, Outcome::Done, ""),
        (INSTANT, Outcome::Refused, "docker stop db2"),
    ] {
        let scene = Scene::new(STACK, job).await;
        scene.cluster.with("db1", |node| {
            node.sharers = vec![(node.paths[&Dataset::Data][1].clone(), "db2".to_owned())]
        });
        assert_ends(&scene.run(&scene.orchestrator(None)).await, outcome, why);
    }
}

#[tokio::test]
async fn nested_data_of_stopped_companions_are_refused_if_they_are_on_one_machine() {
    for (inner, is_beside, outcome, why) in [
        (
            "/var/lib/kafka/tables0/wal",
            true,
            Outcome::Refused,
            "replace them twice",
        ),
        ("/var/lib/kafka/tables0/wal", false, Outcome::Done, ""),
        ("/var/lib/kafka/tables0-wal", true, Outcome::Done, ""),
    ] {
        let scene = Scene::new(STACK, BACKUP).await;
        scene.cluster.with("db1", |node| node.container = Stopped);
        scene.cluster.with("db2", |node| {
            node.container = Stopped;
            node.paths.insert(Dataset::Data, vec![inner.to_owned()]);
        });
        let mut orchestrator = scene.orchestrator(None);
        let pair = ("db1".parse().unwrap(), "db2".parse().unwrap());
        orchestrator.settings.same_machine.extend(is_beside.then_some(pair));
        assert_ends(&scene.run(&orchestrator).await, outcome, why);
    }
}

#[tokio::test]
async fn a_companion_that_exits_with_0_is_a_job_unless_something_shows_a_service() {
    let ends = async |name, turn: fn(&mut NodeState)| {
        let scene = Scene::new(STACK, RESTORE).await;
        scene.cluster.with(name, |node| {
            (node.exits, node.exit_code, node.restart_policy) = (true, Some(0), "no");
            turn(node);
        });
        scene.run(&scene.orchestrator(None)).await
    };
    assert_ends(
        &ends("app3", |_| ()).await,
        Outcome::Done,
        "app3 has ended without an error",
    );
    assert!(!ends("db2", |_| ()).await.outcome.is_done());
    let signs: [fn(&mut NodeState); 4] = [
        |node| node.exit_code = Some(137),
        |node| node.restart_policy = "unless-stopped",
        |node| node.defined = Some(json!({"Config": {"Healthcheck": {"Test": ["CMD", "true"]}}})),
        |node| node.defined = Some(json!({"HostConfig": {"PortBindings": {"80/tcp": []}}})),
    ];
    for sign in signs {
        assert_ends(&ends("app3", sign).await, Outcome::Attention, "");
    }
}

#[tokio::test]
async fn a_restore_without_brokers_warns_of_a_companion_that_has_to_become_ready() {
    for (broker, is_told) in [(Stopped, true), (kbo_core::ports::node::ContainerState::Running, false)] {
        let scene = Scene::new(STACK, RESTORE).await;
        scene.cluster.with("x1", |node| node.container = broker);
        let report = scene.run(&scene.orchestrator(None)).await;
        let told = report
            .findings
            .iter()
            .filter(|one| one.message.contains("if it needs Kafka"));
        let names = Vec::from_iter(told.filter_map(|one| Some(one.node.as_ref()?.as_str())));
        assert_eq!(names, if is_told { &["db1", "db2"][..] } else { &[] }, "{report:#?}");
    }
}
