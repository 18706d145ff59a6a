//! What the real agent of a companion does after kbo was killed in a restore.

use std::time::Duration;

use kbo_core::agent::Operation;
use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_testing::Shape;
use kbo_testing::sim::{Act, Fault, FaultKind, Job, Mishap, Scenario, SingleTopic, When, Who, play};

/// The starts of Kafka, app1, db2 and app3 are counted from 0.
const START_OF_DB2: When = When::Nth(Operation::Start, 2);

/// The trace of a restore in which kbo dies, and something befalls app1 after so many seconds.
fn killed(at: When, later: Option<(u64, FaultKind)>) -> String {
    killed_in(None, at, later)
}

fn killed_in(topic: Option<SingleTopic>, at: When, later: Option<(u64, FaultKind)>) -> String {
    let act = |job, after, troubles| Act {
        job,
        after,
        troubles,
        store_fails: vec![],
        beside: None,
    };
    let fault = |what| Fault {
        who: Who::Node(0),
        what,
    };
    let mut troubles = vec![(at, fault(FaultKind::CentreDies))];
    troubles.extend(later.map(|(seconds, what)| (When::AfterFault(Duration::from_secs(seconds)), fault(what))));
    let played = play(&Scenario {
        shape: Shape::new(0, 1, 0).with_companions(&[0, 1, 0]),
        policy: "no",
        lacks: topic.map(|_| 0),
        cuts: None,
        has_streams: false,
        wipes: false,
        is_doubted: false,
        topic,
        boots_in: Duration::from_secs(2),
        on_mounts: false,
        expires: false,
        mode: Mode::Cold,
        acts: vec![
            act(Job::Backup(BackupKind::Cluster), 30, vec![]),
            act(Job::Restore { keep: false }, 30, troubles),
            act(Job::Recover, 1000, vec![]),
        ],
        order: 1,
    });
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    trace
}

#[test]
fn companions_start_in_order_after_kafka_has_gone_back() {
    let trace = killed(START_OF_DB2, None);
    let places = ["x1", "app1", "db2", "app3"].map(|name| trace.find(&format!("{name} is started alone")));
    assert!(places[0].is_some() && places.is_sorted(), "{trace}");
}

#[test]
fn a_companion_that_exits_is_started_until_it_stays_up() {
    let trace = killed(
        START_OF_DB2,
        Some((1, FaultKind::RefusesToStart(Duration::from_secs(200)))),
    );
    let (_, after) = trace.rsplit_once("app1 is started alone").expect("a start");
    assert!(trace.matches("app1 is started alone").count() > 1, "{trace}");
    assert!(
        !after.contains("app1 is started"),
        "the recovery had to start it: {trace}"
    );
}

#[test]
fn a_companion_that_somebody_stops_is_not_started_again() {
    let trace = killed(START_OF_DB2, Some((200, FaultKind::OperatorStops)));
    let (_, after) = trace.split_once("app1 is started alone").expect("a start");
    // Every play ends with a `kbo start`.
    let (until_recovered, _) = after.split_once("== Recover: Attention").expect(&trace);
    assert!(!until_recovered.contains("app1 is started"), "{trace}");
}

#[test]
fn a_job_is_not_run_over_and_over() {
    let trace = killed(
        START_OF_DB2,
        Some((1, FaultKind::EndsLikeAJob(Duration::from_secs(600)))),
    );
    assert_eq!(trace.matches("app1 is started alone").count(), 2, "{trace}");
}

/// The simulation's group commits after the plan is made, and its ledger objects to the older offset.
#[test]
fn a_topic_that_is_put_back_has_the_last_commits_of_its_groups() {
    let topic = SingleTopic {
        mishap: Mishap::Recreated,
        rate: 0,
    };
    let trace = killed_in(Some(topic), When::Nth(Operation::Start, 0), None);
    assert_eq!(trace.matches("x1 is swapped\n").count(), 2, "{trace}");
}
