//! Reasons to refuse an instant backup that do not affect a cold one.

use kbo_core::plan::Mode;
use kbo_core::ports::node::{BrokerState, ContainerState, KafkaSetup, LinkProbe, NodeError, NodeErrorKind, TopicSetup};
use kbo_core::preflight::{Finding, Purpose, Severity};

use super::{BOTH, Bench, partition};

/// A change to the facts of a healthy cluster.
type Turn<'t> = &'t dyn Fn(&mut Bench);

fn backup(mode: Mode) -> Purpose {
    Purpose::Backup {
        datasets: BOTH.to_vec(),
        mode: Some(mode),
    }
}

/// Refusals of an instant backup that a cold one does not get.
async fn refused(turn: impl Fn(&mut Bench)) -> Vec<Finding> {
    let mut bench = Bench::new().await;
    turn(&mut bench);
    let cold = bench.judge(&backup(Mode::Cold));
    let instant = bench.judge(&backup(Mode::Instant)).into_iter();
    let refusals = instant.filter(|finding| finding.severity == Severity::Refusal);
    refusals.filter(|finding| !cold.contains(finding)).collect()
}

fn setup(bench: &mut Bench, turn: impl Fn(&mut KafkaSetup)) {
    for facts in bench.facts.values_mut().flatten() {
        turn(
            facts
                .kafka
                .as_mut()
                .expect("a configuration")
                .as_mut()
                .expect("that was read"),
        );
    }
}

/// Sets a topic's settings in the metadata log. The empty name stands for all other topics.
fn set(bench: &mut Bench, topic: &str, setup: TopicSetup) {
    for facts in bench.facts.values_mut().flatten() {
        let settings = facts.topics.as_mut().expect("topics").as_mut().expect("that were read");
        settings.topics.push((topic.to_owned(), setup));
    }
}

const UNCLEAN: TopicSetup = TopicSetup {
    unclean_elections: Some(true),
    min_isr: None,
    preallocates: None,
    remote_storage: None,
};

#[tokio::test]
async fn a_cluster_in_order_can_be_frozen() {
    assert_eq!(refused(|_| ()).await, []);
}

#[tokio::test]
async fn what_no_instant_can_hold_is_refused_and_a_stop_offered() {
    let no_freezer = |bench: &mut Bench| {
        for facts in bench.facts.values_mut().flatten() {
            facts.freezer = Some(Err(NodeError::new(NodeErrorKind::State, "cannot be frozen")));
        }
    };
    let no_links = |bench: &mut Bench| {
        for dir in bench.facts.values_mut().flatten().flat_map(|facts| &mut facts.dirs) {
            dir.link = LinkProbe::Fails("another filesystem".to_owned());
        }
    };
    let preallocates = |bench: &mut Bench| {
        let preallocates = Some(true);
        set(
            bench,
            "orders",
            TopicSetup {
                preallocates,
                ..TopicSetup::default()
            },
        );
    };
    let remote = |bench: &mut Bench| {
        let remote_storage = Some(true);
        set(
            bench,
            "orders",
            TopicSetup {
                remote_storage,
                ..TopicSetup::default()
            },
        );
    };
    let turns: [(&str, Turn<'_>); 6] = [
        (
            "(preallocate), and their length does not show where the records end: orders",
            &preallocates,
        ),
        (
            "(remote.storage.enable), which cannot be captured at an instant: orders",
            &remote,
        ),
        ("cannot be frozen", &no_freezer),
        ("cannot be hardlinked", &no_links),
        ("log.preallocate", &|bench| {
            setup(bench, |setup| setup.preallocates = true)
        }),
        ("remote storage", &|bench| {
            setup(bench, |setup| setup.remote_storage = true)
        }),
    ];
    for (what, turn) in turns {
        let findings = refused(turn).await;
        assert!(!findings.is_empty(), "{what}");
        for finding in findings {
            assert!(finding.message.contains(what), "{finding}");
            assert!(
                finding.hint.as_ref().is_some_and(|hint| hint.contains("--cold")),
                "{finding}"
            );
        }
    }
}

#[tokio::test]
async fn a_cold_backup_names_the_topics_whose_remote_segments_it_lacks() {
    let mut bench = Bench::new().await;
    set(
        &mut bench,
        "orders",
        TopicSetup {
            remote_storage: Some(true),
            ..TopicSetup::default()
        },
    );
    let findings = bench.judge(&backup(Mode::Cold));
    let warns = |one: &Finding| one.severity == Severity::Warning && one.message.ends_with("not in the backup: orders");
    assert!(findings.iter().any(warns), "{findings:?}");
}

#[tokio::test]
async fn unclean_elections_are_refused_only_where_a_replica_is_out_of_sync() {
    let turns: [(&str, Turn<'_>); 3] = [
        ("by the brokers' files", &|bench| {
            setup(bench, |setup| setup.unclean_elections = true)
        }),
        ("for all running brokers", &|bench| set(bench, "", UNCLEAN)),
        ("for the topic", &|bench| set(bench, "orders", UNCLEAN)),
    ];
    for (allowed, unclean) in turns {
        let of = |isr: &'static [i32]| {
            move |bench: &mut Bench| {
                unclean(bench);
                bench.partitions = Some(vec![partition(2, &[2, 3], isr)]);
            }
        };
        assert_eq!(refused(of(&[2, 3])).await, [], "{allowed}");
        let findings = refused(of(&[2])).await;
        assert!(
            findings.iter().any(|finding| finding.message.contains("out of sync")),
            "{allowed}: {findings:?}"
        );
    }
}

#[tokio::test]
async fn a_topics_own_setting_counts_before_that_of_its_brokers() {
    let clean = TopicSetup {
        unclean_elections: Some(false),
        min_isr: Some(1),
        ..TopicSetup::default()
    };
    let turn = |bench: &mut Bench| {
        setup(bench, |setup| {
            setup.unclean_elections = true;
            setup.min_isr = Some(2);
        });
        set(bench, "orders", clean);
        bench.partitions = Some(vec![partition(2, &[2, 3], &[2])]);
    };
    assert_eq!(refused(turn).await, []);
}

#[tokio::test]
async fn the_copy_of_the_metadata_that_goes_furthest_counts_and_none_at_all_is_told() {
    let mut bench = Bench::new().await;
    bench.partitions = Some(vec![partition(2, &[2, 3], &[2])]);
    set(&mut bench, "orders", UNCLEAN);
    // A broker that was down does not know the setting.
    let first = bench.facts.values_mut().flatten().next().expect("a node");
    first.topics = Some(Ok(kbo_core::ports::node::TopicSettings::default()));
    let findings = bench.judge(&backup(Mode::Instant));
    assert!(
        findings.iter().any(|finding| finding.message.contains("out of sync")),
        "{findings:?}"
    );
    for facts in bench.facts.values_mut().flatten() {
        facts.topics = Some(Err(NodeError::new(NodeErrorKind::Io, "permission denied")));
    }
    let findings = bench.judge(&backup(Mode::Instant));
    let told = findings
        .iter()
        .find(|finding| finding.message.contains("permission denied"));
    assert_eq!(
        told.map(|finding| finding.severity),
        Some(Severity::Warning),
        "{findings:?}"
    );
}

#[tokio::test]
async fn partitions_under_their_min_isr_are_refused_unless_that_is_accepted() {
    let under = |bench: &mut Bench| {
        setup(bench, |setup| setup.min_isr = Some(2));
        bench.partitions = Some(vec![partition(2, &[2, 3], &[2])]);
    };
    let findings = refused(under).await;
    assert!(
        findings
            .iter()
            .any(|finding| finding.message.contains("min.insync.replicas")),
        "{findings:?}"
    );
    let accepted = |bench: &mut Bench| {
        under(bench);
        bench.allow_degraded = true;
    };
    assert_eq!(refused(accepted).await, []);
}

#[tokio::test]
async fn a_broker_that_has_crashed_refuses_only_a_cold_backup() {
    let mut bench = Bench::new().await;
    let container = bench.broker().container.as_mut().expect("an engine");
    container.as_mut().expect("a container").state = ContainerState::Stopped;
    bench.data().locked = false;
    for (mode, severity) in [(Mode::Cold, Severity::Refusal), (Mode::Instant, Severity::Warning)] {
        let findings = bench.judge(&backup(mode));
        let crash = findings.iter().find(|one| one.message.contains("did not stop cleanly"));
        assert_eq!(crash.map(|finding| finding.severity), Some(severity), "{findings:?}");
    }
}

#[tokio::test]
async fn a_container_that_keeps_restarting_is_refused_though_it_runs_when_it_is_looked_at() {
    let broker = |state: ContainerState, restarts: u32, fenced: bool| {
        move |bench: &mut Bench| {
            bench.allow_degraded = true;
            bench.brokers = Some(vec![BrokerState {
                id: 2,
                address: "10.0.0.2:9092".to_owned(),
                fenced,
            }]);
            let container = bench.broker().container.as_mut().expect("an engine");
            let container = container.as_mut().expect("a container");
            (container.state, container.restarts) = (state, restarts);
        }
    };
    for turn in [
        broker(ContainerState::Restarting, 1, false),
        broker(ContainerState::Running, 2, true),
    ] {
        let findings = refused(turn).await;
        let told = |finding: &Finding| {
            let hint = finding.hint.as_deref().unwrap_or_default();
            finding.message.contains("keeps restarting") && hint.contains("docker stop b1")
        };
        assert!(findings.iter().any(told), "{findings:?}");
    }
    // One that hangs can be frozen, and one that its engine has started again last week is well.
    assert_eq!(refused(broker(ContainerState::Running, 0, true)).await, []);
    assert_eq!(refused(broker(ContainerState::Running, 2, false)).await, []);
}
