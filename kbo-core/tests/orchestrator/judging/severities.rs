//! How much each fact weighs, by the purpose of the run.

use kbo_core::preflight::Severity::{Note, Refusal, Warning};

use super::*;

/// Name, purpose of the run, change to the facts, and the worst severity that is expected.
type Case = (&'static str, Purpose, Change, Option<Severity>);

async fn assert_severities(cases: Vec<Case>) {
    for (name, purpose, change, expected) in cases {
        let mut bench = Bench::new().await;
        change(&mut bench);
        let findings = bench.judge(&purpose);
        let worst = findings.iter().map(|finding| finding.severity).max();
        assert_eq!(worst, expected, "{name}, {purpose:?}: {findings:#?}");
        assert!(
            findings.is_sorted_by_key(|finding| std::cmp::Reverse(finding.severity)),
            "worst first"
        );
    }
}

#[tokio::test]
async fn a_healthy_cluster_has_no_finding_and_another_kafka_is_a_warning() {
    let cases: Vec<Case> = vec![
        ("all is well", cold(), |_| (), None),
        ("all is well", hot(), |_| (), None),
        ("all is well", restore(&BOTH), |_| (), None),
        ("all is well", Purpose::Power, |_| (), None),
        ("the same Kafka", restore_from("4.1.1"), |_| (), None),
        ("another Kafka", restore_from("4.2.0"), |_| (), Some(Warning)),
        (
            "a Kafka that does not run",
            restore_from("4.2.0"),
            |bench| bench.broker().kafka_version = None,
            None,
        ),
    ];
    assert_severities(cases).await;
}

#[tokio::test]
async fn a_directory_is_judged_by_what_the_run_does_with_it() {
    let cases: Vec<Case> = vec![
        (
            "orphans",
            cold(),
            |bench| bench.data().orphans = vec!["20260101T000000Z".parse().expect("a run")],
            Some(Note),
        ),
        (
            "a broken walk",
            cold(),
            |bench| bench.data().error = Some("EIO".into()),
            Some(Refusal),
        ),
        (
            "a broken walk of what is not read",
            hot(),
            |bench| bench.data().error = Some("EIO".into()),
            None,
        ),
        (
            "no directory",
            cold(),
            |bench| bench.data().presence = Presence::NotADirectory,
            Some(Refusal),
        ),
        (
            "no directory",
            restore(&BOTH),
            |bench| bench.data().presence = Presence::NotADirectory,
            Some(Refusal),
        ),
        (
            "missing",
            restore(&BOTH),
            |bench| bench.data().presence = Presence::Missing,
            None,
        ),
        (
            "missing mount point",
            restore(&BOTH),
            |bench| {
                bench.data().presence = Presence::Missing;
                bench.data().is_mount_point = true;
            },
            None,
        ),
        (
            "mount point",
            restore(&BOTH),
            |bench| bench.data().is_mount_point = true,
            Some(Note),
        ),
        (
            "mount point of what is not restored",
            restore(&[Dataset::Config]),
            |bench| bench.data().is_mount_point = true,
            None,
        ),
    ];
    assert_severities(cases).await;
}

#[tokio::test]
async fn a_node_needs_room_only_for_what_the_run_writes_there() {
    let cases: Vec<Case> = vec![
        (
            "room for the data, little for what is not restored to it",
            restore_of(Dataset::Data, 5000),
            Bench::data_on_a_disk_of_its_own,
            None,
        ),
        (
            "no room for the configuration",
            restore_of(Dataset::Config, 5000),
            Bench::data_on_a_disk_of_its_own,
            Some(Refusal),
        ),
        (
            "untried link",
            cold(),
            |bench| bench.data().link = LinkProbe::Untried,
            None,
        ),
        (
            "failing link",
            hot(),
            |bench| bench.data().link = LinkProbe::Fails("EPERM".into()),
            None,
        ),
        (
            "failing link without room for copies",
            cold(),
            |bench| {
                bench.data().link = LinkProbe::Fails("EPERM".into());
                bench.data().bytes = 1 << 30;
                bench.broker().dirs.iter_mut().for_each(|dir| dir.free = 1 << 20);
            },
            Some(Refusal),
        ),
        (
            "no room for data that are not read",
            hot(),
            |bench| {
                bench.data().copied_bytes = 1 << 30;
                bench.data().bytes = 1 << 45;
            },
            None,
        ),
    ];
    assert_severities(cases).await;
}

#[tokio::test]
async fn a_cold_backup_needs_the_nodes_their_quorum_and_the_known_cluster_id() {
    let cases: Vec<Case> = vec![
        ("no facts", cold(), |bench| bench.facts.clear(), Some(Refusal)),
        (
            "no quorum",
            cold(),
            |bench| bench.quorum = Some(Err("no leader".into())),
            Some(Refusal),
        ),
        (
            "no quorum",
            restore(&BOTH),
            |bench| bench.quorum = Some(Err("no leader".into())),
            None,
        ),
        (
            "no quorum",
            hot(),
            |bench| bench.quorum = Some(Err("no leader".into())),
            None,
        ),
        (
            "no engine",
            cold(),
            |bench| {
                bench.broker().container = Err(NodeError::new(NodeErrorKind::Engine, "no socket"));
            },
            Some(Refusal),
        ),
        (
            "restarting",
            cold(),
            |bench| {
                if let Ok(Some(container)) = &mut bench.broker().container {
                    container.state = ContainerState::Restarting;
                }
            },
            Some(Refusal),
        ),
        (
            "a cluster id that the store does not know",
            cold(),
            |bench| bench.adopted_id = Some("BBBBBBBBBBBBBBBBBBBBBB".parse().expect("an id")),
            Some(Refusal),
        ),
        (
            "the same for configuration alone",
            hot(),
            |bench| bench.adopted_id = Some("BBBBBBBBBBBBBBBBBBBBBB".parse().expect("an id")),
            Some(Refusal),
        ),
    ];
    assert_severities(cases).await;
}

#[tokio::test]
async fn a_small_store_refuses_only_a_backup_that_is_known_not_to_fit() {
    let cases: Vec<Case> = vec![
        (
            "store full without history",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.store = Some(Space {
                    free: 900,
                    size: 1 << 40,
                });
            },
            Some(Warning),
        ),
        (
            "store small without history",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.store = Some(Space { free: 3000, size: 3000 });
            },
            Some(Warning),
        ),
        (
            "store for which one dataset is known not to fit",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.ratios = BTreeMap::from([(Dataset::Data, 0.9)]);
                bench.store = Some(Space { free: 2000, size: 2000 });
            },
            Some(Refusal),
        ),
        (
            "store for which the other dataset is known to fit",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.ratios = BTreeMap::from([(Dataset::Config, 0.1)]);
                bench.store = Some(Space { free: 3000, size: 3000 });
            },
            Some(Warning),
        ),
        (
            "repository that its first backup has filled by more than half",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                (bench.ratios, bench.deduplicates) = (both(0.55), true);
                bench.store = Some(Space { free: 1800, size: 4000 });
            },
            Some(Warning),
        ),
        (
            "full repository",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                (bench.ratios, bench.deduplicates) = (both(0.55), true);
                bench.store = Some(Space { free: 0, size: 4000 });
            },
            Some(Refusal),
        ),
        (
            "store that fits by history",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.ratios = both(0.01);
                bench.store = Some(Space { free: 900, size: 900 });
            },
            None,
        ),
        (
            "store that does not fit by history",
            cold(),
            |bench| {
                bench.data().bytes = 4000;
                bench.ratios = both(0.9);
                bench.store = Some(Space { free: 2000, size: 2000 });
            },
            Some(Refusal),
        ),
    ];
    assert_severities(cases).await;
}

#[tokio::test]
async fn leaderless_partitions_and_closed_brokers_refuse_only_a_cold_backup() {
    let cases: Vec<Case> = vec![
        (
            "a leaderless partition",
            cold(),
            |bench| {
                bench.partitions = Some(vec![PartitionState {
                    topic: "orders".into(),
                    partition: 0,
                    leader: -1,
                    replicas: vec![2],
                    isr: vec![2],
                    offline: vec![],
                }]);
            },
            Some(Refusal),
        ),
        (
            "a leaderless partition, accepted",
            cold(),
            |bench| {
                bench.partitions = Some(vec![partition(-1, &[2], &[2])]);
                bench.allow_degraded = true;
            },
            Some(Warning),
        ),
        (
            "a leaderless partition",
            restore(&BOTH),
            |bench| bench.partitions = Some(vec![partition(-1, &[2], &[2])]),
            Some(Warning),
        ),
        (
            "a partition that only a retired broker held",
            cold(),
            |bench| {
                bench.partitions = Some(vec![partition(-1, &[4], &[4])]);
                bench.retired.insert(4);
            },
            Some(Warning),
        ),
        (
            "a partition of a topic with one replica",
            cold(),
            |bench| bench.partitions = Some(vec![partition(2, &[2], &[2])]),
            None,
        ),
        ("a broker that does not let kbo in", cold(), shut_out, Some(Refusal)),
        (
            "a broker that does not let kbo in",
            Purpose::Power,
            shut_out,
            Some(Warning),
        ),
        (
            "a broker that does not let kbo in",
            Purpose::Look,
            shut_out,
            Some(Warning),
        ),
    ];
    assert_severities(cases).await;
}
