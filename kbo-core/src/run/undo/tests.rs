use jiff::Timestamp;

use super::*;
use crate::ids::RunId;
use crate::inventory::Role;
use crate::manifest::BackupKind;
use crate::plan::Creation;
use crate::ports::node::ContainerState;

fn cluster() -> Cluster {
    let node = |name: &str, role| Node {
        name: name.parse().unwrap(),
        role,
        container: name.to_owned(),
        config: Some("/etc/kafka".to_owned()),
        other_config: BTreeMap::new(),
        data: vec!["/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    };
    Cluster::new(
        vec![
            node("c1", Role::Controller),
            node("b1", Role::Broker),
            node("b2", Role::Broker),
        ],
        None,
    )
    .unwrap()
}

#[test]
fn a_stopped_node_that_is_no_longer_in_the_inventory_is_named() {
    let stopped = |name: &str| Entry::Intent {
        at: Timestamp::UNIX_EPOCH,
        step: Step::Stop {
            node: name.parse().unwrap(),
        },
        container: None,
    };
    let entries = [begin(ContainerState::Stopped), stopped("b1"), stopped("b2")];
    assert_eq!(forgotten(&entries, &cluster()), []);
    let without = |name: &str| {
        let nodes = cluster()
            .start_order()
            .iter()
            .filter(|node| node.name.as_str() != name)
            .cloned()
            .collect();
        Cluster::new(nodes, None).unwrap()
    };
    assert_eq!(forgotten(&entries, &without("b1")), ["b1".parse().unwrap()]);
    assert_eq!(forgotten(&entries, &without("b2")), [], "it was down before");
}

fn begin(b2: ContainerState) -> Entry {
    let mut prior = Prior::new();
    prior.insert("c1".parse().unwrap(), ContainerState::Running);
    prior.insert("b1".parse().unwrap(), ContainerState::Running);
    prior.insert("b2".parse().unwrap(), b2);
    let at = Timestamp::UNIX_EPOCH;
    let run = RunId::at(at);
    let id = crate::ids::BackupId::at(at);
    let plan = Plan::backup(run, id, BackupKind::Cluster, &cluster(), &prior);
    Entry::begin(at, "0.0.0", plan, prior)
}

fn intent(step: Step) -> Entry {
    Entry::Intent {
        at: Timestamp::UNIX_EPOCH,
        step,
        container: None,
    }
}

fn stop(node: &str) -> Step {
    Step::Stop {
        node: node.parse().unwrap(),
    }
}

fn shown(steps: &[Step]) -> Vec<String> {
    steps.iter().map(Step::to_string).collect()
}

#[test]
fn a_run_that_did_nothing_needs_no_undo() {
    assert!(undo_steps(&[], &cluster()).is_empty());
    assert!(undo_steps(&[begin(ContainerState::Running)], &cluster()).is_empty());
}

#[test]
fn nodes_come_back_controllers_first_whatever_was_stopped() {
    let entries = [
        begin(ContainerState::Running),
        intent(stop("b2")),
        intent(stop("b1")),
        intent(stop("c1")),
    ];
    let steps = undo_steps(&entries, &cluster());
    assert_eq!(
        shown(&steps),
        [
            "start c1",
            "wait until the controllers are operational",
            "start b1",
            "wait until b1 is ready",
            "start b2",
            "wait until b2 is ready"
        ]
    );
}

#[test]
fn a_stop_whose_last_line_is_missing_is_not_undone_and_one_that_was_being_undone_is() {
    let Entry::Begin { at, prior, .. } = begin(ContainerState::Running) else {
        unreachable!()
    };
    let cluster = cluster();
    let plan = Plan::power(RunId::at(at), Operation::Stop, &[], &cluster, &prior);
    let mut entries = vec![Entry::begin(at, "0.0.0", plan.clone(), prior)];
    let dead = |entries: &[Entry]| {
        let taken_over = Entry::TakenOver {
            at,
            nothing_left: false,
        };
        undo_steps(&[entries, &[taken_over]].concat(), &cluster)
    };
    for (number, step) in plan.steps().enumerate() {
        assert_eq!(dead(&entries).is_empty(), number == 0, "{step}");
        entries.push(intent(step.clone()));
        entries.push(Entry::Done {
            at,
            step: step.clone(),
            outcome: StepOutcome::Stop(StopOutcome::Stopped),
            container: None,
        });
    }
    assert!(dead(&entries).is_empty());
    // The run itself was interrupted, or failed: it takes back what it has done.
    assert!(!undo_steps(&entries, &cluster).is_empty());
    // The last step was taken, and could not be recorded: the run itself takes it back.
    let mut failed = entries.clone();
    failed.push(Entry::Failed {
        at,
        step: stop("c1"),
        error: "the store's disk hangs".to_owned(),
    });
    assert!(!dead(&failed).is_empty());
    entries.push(Entry::UndoStarted { at });
    assert!(!dead(&entries).is_empty());
}

#[test]
fn no_controller_whose_container_was_replaced_stops_before_the_brokers_that_a_dead_run_had_stopped() {
    let Entry::Begin { at, prior, .. } = begin(ContainerState::Running) else {
        unreachable!()
    };
    let cluster = cluster();
    let plan = Plan::create(
        RunId::at(at),
        |_| Some(Creation::Replacement),
        |_| false,
        &cluster,
        &prior,
    );
    let create = Step::Create {
        node: "c1".parse().unwrap(),
        replace: true,
    };
    let entries = [
        Entry::begin(at, "0.0.0", plan, prior),
        intent(stop("b2")),
        intent(stop("b1")),
        intent(stop("c1")),
        intent(create),
        Entry::TakenOver {
            at,
            nothing_left: false,
        },
    ];
    let steps = undo_steps(&entries, &cluster);
    assert_eq!(
        shown(&steps)[..3],
        [stop("b2"), stop("b1"), stop("c1")].map(|step| step.to_string())
    );
}

#[test]
fn what_was_down_before_is_not_started() {
    let entries = [begin(ContainerState::Stopped), intent(stop("b2"))];
    assert!(undo_steps(&entries, &cluster()).is_empty());
}

#[test]
fn an_unfinished_backup_is_removed_and_a_committed_one_is_not() {
    let archive = Step::Archive {
        node: "b1".parse().unwrap(),
        dataset: Dataset::Data,
    };
    let mut entries = vec![begin(ContainerState::Running), intent(archive)];
    assert_eq!(undo_steps(&entries, &cluster()), [Step::Abandon]);
    entries.push(Entry::Done {
        at: Timestamp::UNIX_EPOCH,
        step: Step::Commit,
        outcome: StepOutcome::Done,
        container: None,
    });
    assert!(undo_steps(&entries, &cluster()).is_empty());
}

/// A step in two words. What a `clean` does with replaced data is `clean`, `keep` or `hold` (until the node is ready).
fn step_of(words: &str) -> Step {
    let (verb, node) = words.split_once(' ').unwrap();
    let (node, datasets) = (node.parse().unwrap(), vec![Dataset::Data]);
    match verb {
        "stop" => Step::Stop { node },
        "start" => Step::Start { node },
        "swap" => Step::Swap {
            node,
            datasets,
            previous_of: None,
        },
        "unswap" => Step::SwapBack { node, datasets },
        "replace" => Step::Create { node, replace: true },
        "unreplace" => Step::TakeBack { node },
        "prepare" => TopicTask::Prepare.into(),
        "verify" => TopicTask::Verify.into(),
        "revert" => TopicTask::Revert.into(),
        "drop" => Step::DropReplaced { node },
        "clean" | "keep" | "hold" => Step::Clean {
            node,
            keep_previous: verb == "keep",
            until_ready: verb == "hold",
        },
        _ => panic!("{words}"),
    }
}

/// A line of a journal: an intent, or with `=` its outcome.
fn entry_of(words: &str) -> Entry {
    let at = Timestamp::UNIX_EPOCH;
    let done = |step, outcome| Entry::Done {
        at,
        step: step_of(step),
        outcome,
        container: None,
    };
    match (words, words.split_once('=')) {
        ("undo", _) => Entry::UndoStarted { at },
        ("kept", _) => Entry::Kept { at },
        ("dead", _) => Entry::TakenOver {
            at,
            nothing_left: false,
        },
        (_, None) => intent(step_of(words)),
        (_, Some((step, "failed"))) => Entry::Failed {
            at,
            step: step_of(step),
            error: String::new(),
        },
        (_, Some((step, "stopped"))) => done(step, StepOutcome::Stop(StopOutcome::Stopped)),
        (_, Some((step, "down"))) => done(step, StepOutcome::Stop(StopOutcome::AlreadyStopped)),
        (_, Some((step, _))) => done(step, StepOutcome::Done),
    }
}

fn plan_of(operation: Operation, phases: &[(Phase, &str)]) -> Plan {
    let planned = |&(phase, step): &(Phase, &str)| crate::plan::PlannedPhase {
        phase,
        steps: vec![step_of(step)],
    };
    Plan::new(
        RunId::at(Timestamp::UNIX_EPOCH),
        operation,
        phases.iter().map(planned).collect(),
    )
}

/// Checks the undo of a journal of a running cluster, without its waits.
#[track_caller]
fn is_undone(plan: &Plan, journal: &str, by: &str) {
    let Entry::Begin { at, prior, .. } = begin(ContainerState::Running) else {
        unreachable!()
    };
    let mut entries = vec![Entry::begin(at, "0.0.0", plan.clone(), prior)];
    entries.extend(journal.split(", ").map(entry_of));
    let mut steps = undo_steps(&entries, &cluster());
    steps.retain(|step| !matches!(step, Step::AwaitQuorum | Step::AwaitBroker { .. }));
    assert_eq!(
        steps,
        by.split_terminator(", ").map(step_of).collect::<Vec<_>>(),
        "{journal}"
    );
}

#[test]
fn a_node_that_was_found_down_is_started_only_if_the_run_may_have_stopped_it_earlier() {
    let plan = plan_of(Operation::Restart, &[]);
    is_undone(&plan, "stop b1, stop b1=down", "");
    is_undone(&plan, "stop b1, stop b1=stopped, stop b1, stop b1=down", "start b1");
    is_undone(&plan, "stop b1, undo, stop b1, stop b1=down", "start b1");
}

#[test]
fn data_are_swapped_back_until_the_run_is_kept_and_each_node_only_once() {
    let plan = plan_of(Operation::Restore, &[]);
    is_undone(&plan, "swap b1, start b1", "stop b1, unswap b1, clean b1");
    is_undone(&plan, "start b2, swap b1", "unswap b1, clean b1");
    is_undone(&plan, "swap b1, undo, clean b2", "unswap b1, clean b1");
    is_undone(
        &plan,
        "swap b1, swap b2, undo, unswap b1=done",
        "unswap b2, clean b1, clean b2",
    );
    is_undone(&plan, "swap b1, kept, undo, unswap b1", "unswap b1, clean b1");
}

#[test]
fn the_replaced_data_of_a_kept_restore_stay_unless_the_run_or_the_operator_has_given_them_up() {
    let mut plan = plan_of(Operation::Restore, &[]);
    is_undone(&plan, "swap b1, kept", "hold b1");
    is_undone(&plan, "swap b1, swap b2, clean b1", "clean b1, hold b2");
    is_undone(&plan, "swap b1, kept, undo, clean b1", "hold b1");
    plan.discard_previous = true;
    is_undone(&plan, "swap b1, kept", "clean b1");
    is_undone(&plan_of(Operation::Format, &[]), "swap b1, kept", "clean b1");
    let keeping = plan_of(Operation::Restore, &[(Phase::Cleaning, "keep b1")]);
    is_undone(&keeping, "swap b1, kept", "keep b1");
    is_undone(&keeping, "swap b1", "unswap b1, clean b1");
}

#[test]
fn containers_are_taken_back_without_stopping_more_nodes_than_the_order_needs() {
    let plan = plan_of(Operation::Create, &[]);
    is_undone(
        &plan,
        "stop b2, replace b1, start b1, start b2",
        "stop b1, unreplace b1, start b2",
    );
    is_undone(
        &plan,
        "stop b2, replace c1, start c1, start b2",
        "stop b2, stop c1, unreplace c1, start b2",
    );
    is_undone(&plan, "replace b1, replace b2, undo, unreplace b1=done", "unreplace b2");
    is_undone(&plan, "replace b1, start b1, drop b1", "drop b1");
}

#[test]
fn a_run_that_had_done_its_work_is_not_reverted_however_often_it_is_recovered() {
    let plan = plan_of(
        Operation::Create,
        &[(Phase::Starting, "start b1"), (Phase::Cleaning, "drop b1")],
    );
    is_undone(&plan, "replace b1, start b1=done, dead", "drop b1");
    is_undone(&plan, "replace b1, start b1=done, drop b1, dead", "drop b1");
    is_undone(&plan, "replace b1, start b1=done, dead, undo, dead", "drop b1");
    for unfinished in ["start b1", "start b1=done, undo", "start b1=done, start b1=failed"] {
        is_undone(
            &plan,
            &format!("replace b1, {unfinished}, dead"),
            "stop b1, unreplace b1",
        );
    }
    let stop = plan_of(Operation::Stop, &[(Phase::Stopping, "stop b1")]);
    is_undone(&stop, "stop b1, stop b1=stopped, dead, undo, dead", "");
    let restart = plan_of(Operation::Restart, &[(Phase::Stopping, "stop b1")]);
    is_undone(&restart, "stop b1, stop b1=stopped, dead", "start b1");
}

fn name(name: &str) -> NodeName {
    name.parse().unwrap()
}

/// The cluster with the companion `db`, which has these directories.
fn with_db(data: &[&str]) -> Cluster {
    let mut db = Companion::new(name("db"), "db");
    db.data = data.iter().map(|dir| (*dir).to_owned()).collect();
    cluster().with_companions(vec![db]).unwrap()
}

/// A journal of a run that has found the nodes and `db` running.
fn journal(operation: Operation, of_topics: bool, journal: &str) -> Vec<Entry> {
    let mut plan = plan_of(operation, &[]);
    plan.companions = vec![name("db")];
    plan.topics = of_topics.then(|| crate::plan::PlannedTopics {
        topics: BTreeMap::new(),
        brokers: BTreeMap::new(),
        groups: BTreeMap::new(),
        shares: BTreeMap::new(),
        displaced_by: None,
    });
    let prior = ["c1", "b1", "b2", "db"].map(|member| (name(member), ContainerState::Running));
    let begin = Entry::begin(Timestamp::UNIX_EPOCH, "0.0.0", plan, prior.into());
    [begin].into_iter().chain(journal.split(", ").map(entry_of)).collect()
}

#[test]
fn a_companion_stops_for_the_undo_only_if_it_may_have_read_restored_data() {
    for (of_topics, lines, expected) in [
        (false, "stop b1", ""),
        (false, "stop db, dead", "start db"),
        (false, "stop db, swap b1", "start db"),
        (false, "stop db, swap b1, start db", "stop db, start db"),
        (false, "stop db, swap b1, start db, undo, stop db=down", "start db"),
        // Its agent may have started it.
        (false, "stop db, swap b1, dead", "stop db, start db"),
        (true, "stop db, prepare topics, dead", "stop db, start db"),
        (
            true,
            "stop db, prepare topics, undo, revert topics=done, dead",
            "start db",
        ),
        (false, "stop db, prepare topics, dead", "start db"),
        // The plan names no dataset of db, so its swap counts as one of Streams state, which concerns db alone.
        (
            false,
            "stop db, swap db, dead",
            "stop db, swap back data of db, start db, remove the work folder on db",
        ),
    ] {
        let mut steps = undo_steps(&journal(Operation::Restore, of_topics, lines), &with_db(&[]));
        steps.retain(|step| step.node() == Some(&name("db")));
        assert_eq!(shown(&steps).join(", "), expected, "{lines}");
    }
}

#[test]
fn swaps_that_the_configuration_cannot_undo_are_named() {
    let restore = |lines| journal(Operation::Restore, false, lines);
    let db = [name("db")];
    assert_eq!(unconfigured(&restore("swap db"), &with_db(&[])), db);
    assert_eq!(unconfigured(&restore("swap db"), &with_db(&["/db"])), []);
    assert_eq!(left_swapped(&restore("swap b1, swap db"), &cluster()), db);
    for nothing_to_undo in ["swap b1", "swap db, kept", "swap db, unswap db=done"] {
        assert_eq!(unconfigured(&restore(nothing_to_undo), &cluster()), []);
        assert_eq!(left_swapped(&restore(nothing_to_undo), &cluster()), []);
    }
}

#[test]
fn only_a_restore_of_whole_log_dirs_has_served_once_its_proof_begins() {
    assert!(has_served(&journal(Operation::Restore, false, "verify topics")));
    assert!(!has_served(&journal(Operation::Restore, false, "start b1")));
    assert!(!has_served(&journal(Operation::Restore, true, "verify topics")));
    assert!(!has_served(&journal(Operation::Start, false, "verify topics")));
}
