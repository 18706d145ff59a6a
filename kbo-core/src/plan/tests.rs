//! Plans of one combined node with companions: their order, and their text.

mod due_checks;
mod safeguards;

use std::time::Duration;

use super::*;
use crate::inventory::{Node, Role};
use crate::ports::node::Turn;

fn name(name: &str) -> NodeName {
    name.parse().unwrap()
}

fn run() -> RunId {
    RunId::at(Timestamp::UNIX_EPOCH)
}

fn kafka() -> Cluster {
    let node = Node {
        name: name("x1"),
        role: Role::Combined,
        container: "x1".to_owned(),
        config: None,
        other_config: BTreeMap::new(),
        data: vec!["/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    };
    Cluster::new(vec![node], None).unwrap()
}

/// The combined node, and the broker `b2`.
fn pair() -> Cluster {
    let combined = kafka().start_order()[0].clone();
    let broker = Node {
        name: name("b2"),
        role: Role::Broker,
        container: "b2".to_owned(),
        ..combined.clone()
    };
    Cluster::new(vec![combined, broker], None).unwrap()
}

/// Kafka, then `db` with data, then `app` without.
fn stack() -> Cluster {
    let mut db = Companion::new(name("db"), "db");
    db.data = vec!["/db".to_owned()];
    kafka()
        .with_companions(vec![db, Companion::new(name("app"), "app")])
        .unwrap()
}

fn all(state: ContainerState) -> Prior {
    ["x1", "b2", "db", "app"].map(|member| (name(member), state)).into()
}

fn restore(cluster: &Cluster, prior: &Prior) -> Plan {
    Plan::go_back(run(), &run(), &[Dataset::Data], true, cluster, prior)
}

fn steps(plan: &Plan, phase: Phase) -> Vec<Step> {
    plan.phase(phase).unwrap().steps.clone()
}

fn start(member: &str) -> Step {
    Step::start(&name(member))
}

#[test]
fn a_swap_names_an_earlier_run_only_if_data_of_that_run_return() {
    let swap = |dataset| Step::Swap {
        node: name("x1"),
        datasets: vec![dataset],
        previous_of: Some(run()),
    };
    assert!(swap(Dataset::Data).to_string().contains(&run().to_string()));
    assert_eq!(swap(Dataset::StreamsState).to_string(), "swap the Streams state of x1");
}

#[test]
fn companions_wait_for_whole_isrs_except_after_a_backup() {
    let up = all(ContainerState::Running);
    let id = BackupId::at(Timestamp::UNIX_EPOCH);
    let backup = Plan::backup(run(), id, BackupKind::Cluster, &stack(), &up);
    assert_eq!(steps(&backup, Phase::Starting).last(), Some(&start("db")));
    assert_eq!(steps(&backup, Phase::Settling), [Step::AwaitIsr]);
    assert!(
        backup.to_string().contains("  copy data of db beforehand\n"),
        "{backup}"
    );

    let restart = Plan::power(run(), Operation::Restart, &[], &stack(), &up);
    assert_eq!(
        steps(&restart, Phase::Settling),
        [Step::AwaitIsr, start("db"), start("app")]
    );
    assert_eq!(restart.turn(&name("db")).delay, Duration::from_secs(10));
}

#[test]
fn a_companion_with_restored_data_starts_on_trial_and_those_after_it_start_late() {
    let plan = restore(&stack(), &all(ContainerState::Running));
    let members = ["x1", "db", "app"].map(name);
    assert_eq!(
        members.each_ref().map(|name| plan.starts_late(name)),
        [false, false, true]
    );
    let turn = |seconds, on_trial| Turn {
        delay: Duration::from_secs(seconds),
        on_trial,
        ..Turn::default()
    };
    assert_eq!(
        members.each_ref().map(|name| plan.turn(name)),
        [Turn::default(), turn(40, true), turn(43, false)]
    );
    for line in [
        "  start db and wait until it is ready, or undo the restore\n",
        "  start app and wait until it is ready\n",
    ] {
        assert!(plan.to_string().contains(line), "{plan}");
    }
}

#[test]
fn all_replaced_data_of_a_stack_stay_if_one_member_is_not_started_on_the_new() {
    let cleaned = |prior: &Prior| -> Vec<_> {
        let steps = steps(&restore(&stack(), prior), Phase::Cleaning).into_iter();
        let cleans = steps.filter_map(|step| match step {
            Step::Clean { node, until_ready, .. } => Some((node, until_ready)),
            _ => None,
        });
        cleans.collect()
    };
    let mut prior = all(ContainerState::Running);
    assert_eq!(cleaned(&prior), [(name("x1"), false), (name("db"), false)]);
    prior.insert(name("db"), ContainerState::Stopped);
    assert_eq!(cleaned(&prior), [(name("x1"), true), (name("db"), true)]);
}

#[test]
fn the_proof_surrounds_the_start_of_the_brokers_and_groups_are_committed_last() {
    let proven = |has_groups| {
        let mut plan = restore(&kafka(), &all(ContainerState::Running));
        plan.prove(true, true, has_groups);
        plan
    };
    let mut plan = proven(true);
    let (prepare, verify) = (TopicTask::Prepare.into(), TopicTask::Verify.into());
    let ready = Step::AwaitBroker { node: name("x1") };
    assert_eq!(
        steps(&plan, Phase::Starting),
        [start("x1"), Step::AwaitQuorum, prepare, ready, verify]
    );
    assert_eq!(
        steps(&plan, Phase::Settling),
        [Step::AwaitIsr, TopicTask::Commit.into()]
    );
    assert_eq!(steps(&proven(false), Phase::Settling), [Step::AwaitIsr]);

    plan.serving = Some(PlannedServing::default());
    assert!(!plan.to_string().contains("a new period"), "{plan}");
    plan.serving.as_mut().unwrap().renewed = vec!["billing".to_owned()];
    for line in [
        "a new period for the offsets of billing",
        "commit the offsets of groups that would expire",
    ] {
        assert!(plan.to_string().contains(line), "{plan}");
    }
}

#[test]
fn only_the_start_of_a_node_that_keeps_restarting_is_called_a_wait() {
    use ContainerState::{Restarting, Running, Stopped};
    let power = |operation, state| Plan::power(run(), operation, &[], &kafka(), &all(state)).notes;
    let create = |creation, state| Plan::create(run(), |_| creation, |_| true, &kafka(), &all(state)).notes;
    for notes in [power(Operation::Start, Restarting), create(None, Restarting)] {
        assert_eq!(notes, ["x1 is up but not ready: its start is only a wait"]);
    }
    for notes in [
        power(Operation::Start, Stopped),
        power(Operation::Restart, Running),
        create(None, Stopped),
        create(Some(Creation::Replacement), Restarting),
    ] {
        assert_eq!(notes, [""; 0]);
    }
}

#[test]
fn partitions_name_their_archive_only_if_it_is_of_another_node() {
    let staged = |from| {
        let (node, from) = (name("b1"), name(from));
        Step::StagePartitions { node, from }.to_string()
    };
    assert_eq!(staged("b1"), "stage partitions on b1");
    assert_eq!(staged("b2"), "stage partitions on b1 from the archive of b2");
}

#[test]
fn a_swap_of_no_dataset_in_a_journal_is_one_of_the_streams_state() {
    for (line, shown) in [
        (
            r#"{"do":"swap","node":"app","datasets":[]}"#,
            "swap the Streams state of app",
        ),
        (
            r#"{"do":"swap_back","node":"app","datasets":[]}"#,
            "swap back the Streams state of app",
        ),
    ] {
        let step: Step = serde_json::from_str(line).unwrap();
        assert_eq!(step.to_string(), shown);
        assert_eq!(serde_json::to_string(&step).unwrap(), line);
    }
}
