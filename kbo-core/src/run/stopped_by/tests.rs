use jiff::Timestamp;

use super::*;
use crate::inventory::{Node, Role};
use crate::ports::node::StartOutcome;

fn node(role: Role) -> Node {
    Node {
        name: "b1".parse().unwrap(),
        role,
        container: "b1".to_owned(),
        config: None,
        other_config: std::collections::BTreeMap::new(),
        data: vec!["/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    }
}

fn now(state: ContainerState, container: &str, starts: u32) -> ContainerNow {
    ContainerNow {
        state,
        incarnation: Some(Incarnation {
            container: container.to_owned(),
            started: format!("start {starts}"),
            finished: "2026-11-29T12:00:00Z".to_owned(),
        }),
    }
}

fn down(starts: u32) -> ContainerNow {
    now(ContainerState::Stopped, "a", starts)
}

fn stop() -> Step {
    Step::Stop {
        node: "b1".parse().unwrap(),
    }
}

fn start() -> Step {
    Step::Start {
        node: "b1".parse().unwrap(),
    }
}

fn ready() -> Step {
    Step::AwaitBroker {
        node: "b1".parse().unwrap(),
    }
}

fn intent(step: Step, container: Option<ContainerNow>) -> Entry {
    Entry::Intent {
        at: Timestamp::UNIX_EPOCH,
        step,
        container,
    }
}

fn done(step: Step, container: Option<ContainerNow>) -> Entry {
    let outcome = match &step {
        Step::Stop { .. } => StepOutcome::Stop(StopOutcome::Stopped),
        Step::Start { .. } => StepOutcome::Start(StartOutcome::Started),
        _ => StepOutcome::Done,
    };
    Entry::Done {
        at: Timestamp::UNIX_EPOCH,
        step,
        outcome,
        container,
    }
}

fn taken_over() -> Entry {
    Entry::TakenOver {
        at: Timestamp::UNIX_EPOCH,
        nothing_left: false,
    }
}

fn stopped() -> Vec<Entry> {
    vec![
        intent(stop(), Some(now(ContainerState::Running, "a", 1))),
        done(stop(), Some(down(1))),
    ]
}

fn is_ours(entries: &[Entry], now: &ContainerNow) -> bool {
    stopped_by(entries, (&node(Role::Broker)).into(), now) == StoppedBy::Ours
}

#[test]
fn what_is_down_as_the_run_left_it_is_its_own_and_what_was_started_since_is_not() {
    assert!(is_ours(&stopped(), &down(1)));
    assert!(!is_ours(&stopped(), &down(2)));
    // The result of the stop is missing in the journal.
    assert!(is_ours(&stopped()[..1], &down(1)));
    assert!(!is_ours(&stopped()[..1], &down(2)));
}

#[test]
fn what_was_removed_or_recreated_is_told_as_that() {
    let gone = ContainerNow {
        state: ContainerState::Missing,
        incarnation: None,
    };
    let told = stopped_by(&stopped(), (&node(Role::Broker)).into(), &gone);
    assert_eq!(told, StoppedBy::Theirs("was removed".to_owned()));
    let other = now(ContainerState::Stopped, "b", 1);
    let told = stopped_by(&stopped(), (&node(Role::Broker)).into(), &other);
    assert!(matches!(told, StoppedBy::Theirs(what) if what.contains("recreated")));
    // A unit that removes its container on stop.
    let by_unit = [intent(stop(), Some(down(1))), done(stop(), Some(gone.clone()))];
    let mut with_unit = node(Role::Broker);
    with_unit.unit = Some("kafka.service".parse().unwrap());
    assert_eq!(stopped_by(&by_unit, (&with_unit).into(), &gone), StoppedBy::Ours);
    assert!(
        !is_ours(&by_unit, &gone),
        "without a unit, somebody else has removed it"
    );
    // A unit that does so after the stop has ended: the node reports that the container is stopped, not missing.
    let down = ContainerNow {
        state: ContainerState::Stopped,
        incarnation: None,
    };
    assert!(is_ours(&stopped(), &down));
    assert_eq!(disturbance(&now(ContainerState::Stopped, "a", 1), &down), None);
}

#[test]
fn a_start_that_failed_is_tried_again_and_what_was_ready_was_stopped_by_somebody() {
    let mut entries = stopped();
    entries.extend([
        intent(start(), None),
        done(start(), Some(now(ContainerState::Running, "a", 2))),
    ]);
    assert!(is_ours(&entries, &down(2)), "it has exited before it was ready");
    let again = stopped_by(&entries, (&node(Role::Broker)).into(), &down(5));
    assert!(matches!(again, StoppedBy::OursPerhaps(what) if what.contains("by a restart policy or by somebody else")));
    let mut recovered = entries.clone();
    recovered.push(taken_over());
    assert!(!is_ours(&recovered, &down(2)), "it ran when the run died");
    let failed = Entry::Failed {
        at: Timestamp::UNIX_EPOCH,
        step: ready(),
        error: "exited".to_owned(),
    };
    entries.push(failed);
    entries.push(taken_over());
    assert!(is_ours(&entries, &down(2)), "the run had seen that it does not come up");
    entries.truncate(4);
    entries.push(done(ready(), None));
    assert!(!is_ours(&entries, &down(2)));
}

#[test]
fn what_ended_within_a_minute_of_a_start_that_nobody_saw_through_is_started_and_told() {
    let of = |finished: &str| ContainerNow {
        state: ContainerState::Stopped,
        incarnation: Some(Incarnation {
            container: "a".to_owned(),
            started: "2026-11-29T12:00:00.5Z".to_owned(),
            finished: finished.to_owned(),
        }),
    };
    let mut entries = stopped();
    entries.extend([
        intent(start(), None),
        done(start(), Some(of("2026-11-29T11:00:00Z"))),
        taken_over(),
    ]);
    let whose = |finished| stopped_by(&entries, (&node(Role::Broker)).into(), &of(finished));
    assert!(matches!(whose("2026-11-29T12:00:30Z"), StoppedBy::OursPerhaps(what) if what.contains("within a minute")));
    // It goes before "since run R stopped it".
    let told = "was started by kbo and ended at 2026-11-29T12:05:00Z";
    assert_eq!(whose("2026-11-29T12:05:00Z"), StoppedBy::Theirs(told.to_owned()));
}

#[test]
fn a_node_on_restored_data_that_is_down_is_started_on_its_own_again() {
    let swap = Step::Swap {
        node: "b1".parse().unwrap(),
        datasets: vec![],
        previous_of: None,
    };
    let mut entries = stopped();
    entries.extend([
        intent(swap, None),
        intent(start(), None),
        done(start(), Some(now(ContainerState::Running, "a", 2))),
        done(ready(), None),
    ]);
    assert!(is_ours(&entries, &down(2)));
    entries.push(taken_over());
    assert!(is_ours(&entries, &down(2)));
    assert!(!is_ours(&entries, &down(3)));
}

#[test]
fn what_the_nodes_agent_has_started_is_the_runs_own_until_it_was_ready_or_somebody_started_it_again() {
    let alone = |ready, on_trial| Entry::StartedAlone {
        at: Timestamp::UNIX_EPOCH,
        node: "b1".parse().unwrap(),
        container: now(ContainerState::Running, "a", 2),
        ready,
        on_trial,
    };
    let with = |entries: &[Entry]| [stopped(), entries.to_vec()].concat();
    assert!(
        !is_ours(&with(&[taken_over()]), &down(2)),
        "nobody says who has started it"
    );
    let entries = with(&[alone(false, false), taken_over()]);
    assert!(
        is_ours(&entries, &down(2)),
        "it has not come up, or its engine has died with it"
    );
    assert!(!is_ours(&entries, &down(3)));
    let entries = with(&[alone(true, false), taken_over()]);
    assert!(!is_ours(&entries, &down(2)), "it ran, and somebody has stopped it");
    // In the first case the agent has swapped back. In the second the node has agreed to keep the data, but will get
    // its own back.
    let swap = Step::Swap {
        node: "b1".parse().unwrap(),
        datasets: vec![],
        previous_of: None,
    };
    assert!(!is_ours(
        &with(&[intent(swap.clone(), None), alone(true, false), taken_over()]),
        &down(2)
    ));
    assert!(is_ours(
        &with(&[intent(swap, None), alone(true, true), taken_over()]),
        &down(2)
    ));
    // A node that the recovery itself has started and seen ready is judged as usual.
    let more = [
        intent(start(), None),
        done(start(), Some(now(ContainerState::Running, "a", 3))),
        done(ready(), None),
    ];
    let entries = [with(&[alone(false, false), taken_over()]), more.to_vec()].concat();
    assert!(!is_ours(&entries, &down(3)));
}

#[test]
fn a_journal_of_0_1_0_starts_what_it_stopped_and_says_what_the_clock_shows() {
    let entries = [intent(stop(), None), done(stop(), None)];
    let told = stopped_by(&entries, (&node(Role::Broker)).into(), &down(1));
    assert!(matches!(told, StoppedBy::OursPerhaps(what) if what.contains("older kbo")));
    let mut same = down(1);
    same.incarnation = Some(Incarnation {
        finished: "1970-01-01T00:00:30Z".to_owned(),
        ..Incarnation::default()
    });
    assert!(is_ours(&entries, &same));
}

#[test]
fn a_container_at_rest_is_disturbed_by_a_start_whether_it_still_runs_or_not() {
    assert_eq!(disturbance(&down(1), &down(1)), None);
    assert!(disturbance(&down(1), &down(2)).is_some());
    assert!(disturbance(&down(1), &now(ContainerState::Running, "a", 2)).is_some());
    assert!(disturbance(&down(1), &now(ContainerState::Stopped, "b", 1)).is_some());
}

#[test]
fn a_node_that_was_ready_on_its_own_data_again_is_stopped_by_somebody_else() {
    let name = || "b1".parse().unwrap();
    let swap = Step::Swap {
        node: name(),
        datasets: vec![],
        previous_of: None,
    };
    let swap_back = Step::SwapBack {
        node: name(),
        datasets: vec![],
    };
    let mut entries = stopped();
    entries.extend([intent(swap, None), done(swap_back, None)]);
    assert!(is_ours(&entries, &down(1)));
    entries.extend([
        done(start(), Some(now(ContainerState::Running, "a", 2))),
        done(ready(), None),
    ]);
    assert!(matches!(
        stopped_by(&entries, (&node(Role::Broker)).into(), &down(2)),
        StoppedBy::Theirs(_)
    ));
}

#[test]
fn what_others_did_to_a_new_container_is_told_when_the_old_one_is_started() {
    let name = || "b1".parse().unwrap();
    let new = |starts| Some(now(ContainerState::Stopped, "new", starts));
    let create = || Step::Create {
        node: name(),
        replace: true,
    };
    let recovered = |found| {
        let mut entries = stopped();
        entries.extend([
            intent(create(), None),
            done(create(), new(0)),
            taken_over(),
            intent(stop(), None),
            Entry::Done {
                at: Timestamp::UNIX_EPOCH,
                step: stop(),
                outcome: StepOutcome::Stop(StopOutcome::AlreadyStopped),
                container: found,
            },
            intent(Step::TakeBack { node: name() }, None),
            done(Step::TakeBack { node: name() }, Some(down(1))),
        ]);
        stopped_by(&entries, (&node(Role::Broker)).into(), &down(1))
    };
    assert_eq!(recovered(new(0)), StoppedBy::Ours);
    assert!(matches!(recovered(new(1)), StoppedBy::OursPerhaps(what) if what.contains("no record of by whom")));

    // No stop has looked at a new container that the run was only about to start.
    let undone = |found| {
        let mut entries = stopped();
        entries.extend([
            intent(create(), None),
            done(create(), new(0)),
            intent(start(), None),
            intent(Step::TakeBack { node: name() }, found),
            done(Step::TakeBack { node: name() }, Some(down(1))),
        ]);
        stopped_by(&entries, (&node(Role::Broker)).into(), &down(1))
    };
    assert_eq!(undone(new(0)), StoppedBy::Ours);
    assert!(matches!(undone(new(1)), StoppedBy::OursPerhaps(what) if what.contains("no record of by whom")));
}

#[test]
fn a_stop_is_in_doubt_until_its_result_is_recorded_or_the_container_starts_again() {
    let in_doubt = |entries: &[Entry], starts| {
        is_stop_in_doubt(
            entries,
            Member::Node(&node(Role::Broker)),
            &now(ContainerState::Running, "a", starts),
        )
    };
    assert!(in_doubt(&stopped()[..1], 1));
    assert!(!in_doubt(&stopped()[..1], 2));
    assert!(!in_doubt(&stopped(), 1));
    assert!(!in_doubt(&[], 1));
}

#[test]
fn a_start_on_restored_data_is_the_runs_own_although_the_journal_lacks_its_container() {
    let name = || "b1".parse().unwrap();
    let swap = Step::Swap {
        node: name(),
        datasets: vec![],
        previous_of: None,
    };
    let swap_back = Step::SwapBack {
        node: name(),
        datasets: vec![],
    };
    let found_down = Entry::Done {
        at: Timestamp::UNIX_EPOCH,
        step: stop(),
        outcome: StepOutcome::Stop(StopOutcome::AlreadyStopped),
        container: Some(down(2)),
    };
    for result in [None, Some(done(start(), None))] {
        let mut entries = stopped();
        entries.extend([intent(swap.clone(), None), intent(start(), None)]);
        entries.extend(result);
        entries.push(taken_over());
        let judged = |entries: &[Entry], starts| stopped_by(entries, (&node(Role::Broker)).into(), &down(starts));
        assert!(matches!(judged(&entries, 2), StoppedBy::OursPerhaps(_)), "{entries:?}");
        entries.extend([intent(stop(), None), found_down.clone(), done(swap_back.clone(), None)]);
        assert!(matches!(judged(&entries, 2), StoppedBy::OursPerhaps(_)), "{entries:?}");
        entries.push(done(start(), Some(now(ContainerState::Running, "a", 3))));
        assert!(matches!(judged(&entries, 4), StoppedBy::Theirs(_)), "{entries:?}");
    }
}
