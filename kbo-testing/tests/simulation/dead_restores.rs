//! A restore whose centre and agents have died, and the recovery of another centre, which has no journal of it.

use std::time::Duration;

use kbo_core::agent::Operation;
use kbo_testing::Shape;
use kbo_testing::sim::{Beside, Fault, FaultKind, Job, Scenario, When, Who, play};

use super::{RESTORE, act, restored};

const CONTROLLER: Who = Who::Node(3);

/// A restore in which faults strike nodes at one moment, and a recovery by another centre.
fn recovered_beside(shape: Shape, when: When, faults: impl IntoIterator<Item = (usize, FaultKind)>) -> Scenario {
    let troubles = faults.into_iter().map(|(node, what)| {
        let who = Who::Node(node);
        (when, Fault { who, what })
    });
    let mut restore = act(RESTORE, troubles.collect());
    restore.beside = Some(Beside {
        after: 600,
        job: Job::Recover,
    });
    restored(shape, restore)
}

/// The centre of a restore dies, and so do the agents of the only controller and of b1, which run on restored data. Then another
/// centre recovers.
fn with_a_controller_on_trial(more: Option<(When, Fault)>) -> Scenario {
    let strikes = |who, what| (When::Nth(Operation::Start, 2), Fault { who, what });
    let mut troubles = vec![
        strikes(Who::Node(0), FaultKind::AgentsKilled),
        strikes(CONTROLLER, FaultKind::AgentsKilled),
        strikes(Who::OfTheOperation, FaultKind::CentreDies),
    ];
    troubles.extend(more);
    let mut restore = act(RESTORE, troubles);
    restore.beside = Some(Beside {
        after: 600,
        job: Job::Recover,
    });
    restored(Shape::new(0, 1, 3), restore)
}

#[test]
fn a_node_that_falls_silent_while_the_brokers_stop_is_not_said_to_have_undone_a_dead_run() {
    let (who, what) = (CONTROLLER, FaultKind::Away(Duration::from_secs(3000)));
    // The restore has stopped four nodes.
    let stop_of_the_recovery = When::Nth(Operation::Stop, 4);
    let played = play(&with_a_controller_on_trial(Some((
        stop_of_the_recovery,
        Fault { who, what },
    ))));
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    let (first, _) = trace.split_once("== the end").unwrap();
    assert!(first.contains("x1: a dead run cannot be undone yet"), "{first}");
    assert!(!first.contains("x1: a dead run was undone"), "{first}");
}

#[test]
fn no_node_of_a_dead_restore_starts_beside_one_that_cannot_leave_its_data() {
    // A full disk keeps the agent from taking over the lease, although it and its engine answer.
    let full = FaultKind::DiskFull(Duration::from_secs(3000));
    let killed = (0..3).map(|node| (node, FaultKind::AgentsKilled));
    let faults = killed.chain([(0, full), (0, FaultKind::CentreDies)]);
    let played = play(&recovered_beside(
        Shape::new(0, 3, 0),
        When::Nth(Operation::Start, 2),
        faults,
    ));
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    let (first, _) = trace.split_once("== the end").unwrap();
    let (_, since) = first.split_once("x2 is swapped back").expect(first);
    assert!(!since.contains("is started"), "{first}");
    assert!(since.contains("x1 may still run on the data of that run"), "{first}");
}

#[test]
fn brokers_keep_the_restored_data_while_a_controller_cannot_leave_them() {
    for controllers in [1, 3] {
        let last_start = When::Nth(Operation::Start, u64::try_from(controllers).unwrap() + 1);
        let full = FaultKind::DiskFull(Duration::from_secs(5000));
        let killed = (0..controllers + 2).map(|node| (node, FaultKind::AgentsKilled));
        let faults = killed.chain([(2, full), (0, FaultKind::CentreDies)]);
        let played = play(&recovered_beside(Shape::new(0, controllers, 2), last_start, faults));
        let trace = played.trace.join("\n");
        assert_eq!(played.broken, None, "{trace}");
        let (first, last) = trace.split_once("== the end").unwrap();
        assert!(
            first.contains("no space left for the lease; Kafka may still run"),
            "{first}"
        );
        assert!(!last.contains("it stays down"), "{last}");
        let (_, recovery) = first.split_once("beside: Recover").unwrap();
        assert!(
            recovery.contains("b1 is being stopped") && !recovery.contains("b1 is swapped back"),
            "{first}"
        );
    }
}

#[test]
fn brokers_stop_before_a_controller_that_has_to_stop_for_a_dead_run_of_another_centre() {
    let scenario = with_a_controller_on_trial(None);
    let played = play(&scenario);
    assert_eq!(played.broken, None, "{}", played.trace.join("\n"));
    let at = |what: &str| {
        let at = played.trace.iter().position(|line| line.ends_with(what));
        at.unwrap_or_else(|| panic!("{what}: {}", played.trace.join("\n")))
    };
    assert!(at("beside: Recover") < at("b1 is swapped back"));
    assert!(at("beside: Recover") < at("x1 is swapped back"));
    #[cfg(feature = "planted")]
    {
        use kbo_core::planted::{Planted, plant};
        plant(Some(Planted::ControllersStopForTheDead));
        let broken = kbo_testing::sim::breaks(&scenario);
        plant(None);
        assert!(broken.is_some_and(|broken| broken.contains("the controller x1 was stopped while the broker")));
    }
}
