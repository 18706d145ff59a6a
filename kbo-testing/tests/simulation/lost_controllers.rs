//! A restore whose undo loses x1, one of three combined nodes, while that has the restored data.

use std::time::Duration;

use kbo_core::agent::Operation;
use kbo_core::run::machine::Operation::Stop;
use kbo_testing::Shape;
use kbo_testing::sim::FaultKind::{AgentsKilled, Away, CentreDies, CentreFrozen, EngineRestarts, Interrupt, Reboot};
use kbo_testing::sim::{Fault, FaultKind, Job, When, Who, play};

use super::{RESTORE, act, restored};

/// Longer than the restore and the recovery take.
const LONG: Duration = Duration::from_secs(3000);

const LAST_START: When = When::Nth(Operation::Start, 2);

fn after(seconds: u64) -> When {
    When::AfterFault(Duration::from_secs(seconds))
}

/// Checks that the others wait for a recovery without x1, which starts them and needs no second one. Returns the trace until then.
fn others_wait(troubles: Vec<(When, FaultKind)>, seconds: u64) -> String {
    let who = Who::Node(0);
    let troubles = troubles.into_iter().map(|(when, what)| (when, Fault { who, what }));
    let mut scenario = restored(Shape::new(0, 3, 0), act(RESTORE, troubles.collect()));
    scenario.acts.push(act(Job::RecoverWithoutFirst, vec![]));
    scenario.acts[2].after = seconds;
    let played = play(&scenario);
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    let (before, since) = trace.split_once("RecoverWithoutFirst").expect("the recovery begins");
    assert!(!before.contains("is started alone"), "{trace}");
    let (recovery, _) = since.split_once("== the end").expect("the play ends");
    for expected in ["x2 is started", "x3 is started", "RecoverWithoutFirst: Attention"] {
        assert!(recovery.contains(expected), "{expected}: {trace}");
    }
    before.to_owned()
}

#[test]
fn no_node_starts_alone_after_its_agent_has_swapped_it_back() {
    let cases = [
        (Reboot(LONG), vec![]),
        (EngineRestarts(LONG), vec![]),
        (Reboot(LONG), vec![(after(500), CentreDies)]),
        (Reboot(LONG), vec![(after(5), Interrupt), (after(6), Interrupt)]),
    ];
    for (loss, later) in cases {
        let trace = others_wait([vec![(LAST_START, loss)], later].concat(), 900);
        assert!(trace.contains("x2 is swapped back alone"), "{trace}");
    }
}

#[test]
fn no_node_starts_alone_after_kbo_has_swapped_it_back() {
    let first_swap_back = When::Nth(Operation::SwapBack, 0);
    let loss = vec![(LAST_START, Interrupt), (first_swap_back, Reboot(LONG))];
    for later in [vec![], vec![(after(500), CentreDies)]] {
        let trace = others_wait([loss.clone(), later].concat(), 900);
        assert!(trace.contains("x2 is swapped back\n"), "{trace}");
    }
}

#[test]
fn the_hint_can_be_followed_while_the_others_still_have_the_restored_data() {
    let trace = others_wait(vec![(LAST_START, Reboot(LONG))], 1);
    assert!(trace.contains("if x1 is gone for good, first switch it off"), "{trace}");
    assert!(!trace.contains("is swapped back"), "{trace}");
}

#[test]
fn a_recovery_with_a_new_controller_starts_no_node_beside_one_that_runs_on_the_restored_data() {
    let faults = [(0, Reboot(LONG)), (1, AgentsKilled), (1, Away(LONG)), (0, CentreDies)];
    let troubles = faults.map(|(node, what)| {
        (
            LAST_START,
            Fault {
                who: Who::Node(node),
                what,
            },
        )
    });
    let mut scenario = restored(Shape::new(0, 3, 0), act(RESTORE, troubles.into()));
    scenario.acts.push(act(Job::RecoverWithFirstReplaced, vec![]));
    let played = play(&scenario);
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    assert!(
        trace.contains("x3 is swapped back alone") && !trace.contains("is started alone"),
        "{trace}"
    );
}

#[test]
fn a_removed_node_with_restored_data_is_named_although_it_was_down_before() {
    let faults = [Reboot(LONG), CentreDies].map(|what| Fault {
        who: Who::Node(0),
        what,
    });
    let troubles = faults.map(|fault| (When::Nth(Operation::Swap, 2), fault));
    let mut scenario = restored(Shape::new(0, 3, 0), act(RESTORE, troubles.into()));
    scenario.acts.insert(1, act(Job::Power(Stop), vec![]));
    scenario.acts.push(act(Job::RecoverWithoutFirst, vec![]));
    let trace = play(&scenario).trace.join("\n");
    assert!(
        trace.contains("is no longer in kbo.toml: it may hold restored data"),
        "{trace}"
    );
}

#[test]
fn an_undo_that_was_suspended_first_stops_the_nodes_that_have_started_alone_meanwhile() {
    let first_swap_back = When::Nth(Operation::SwapBack, 0);
    let faults = [
        (LAST_START, Interrupt),
        (first_swap_back, Reboot(LONG)),
        (first_swap_back, CentreFrozen(Duration::from_secs(400))),
    ];
    let troubles = faults.map(|(when, what)| {
        (
            when,
            Fault {
                who: Who::Node(0),
                what,
            },
        )
    });
    let trace = play(&restored(Shape::new(0, 3, 0), act(RESTORE, troubles.into())))
        .trace
        .join("\n");
    let (_, since) = trace.split_once("x3 is started alone").expect(&trace);
    let (until_stop, _) = since.split_once("x3 is being stopped").expect(&trace);
    assert!(!until_stop.contains("swap back"), "{trace}");
}
