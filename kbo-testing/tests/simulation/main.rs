//! Plays the seeds of the simulation that belong to every test run. `KBO_SIM_FIRST` and `KBO_SIM_SEEDS` select others.

mod dead_restores;
mod lost_controllers;

use std::time::Duration;

use kbo_core::agent::Operation;
use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_testing::Shape;
use kbo_testing::sim::{
    Act, Beside, Fault, FaultKind, Job, Mishap, Scenario, SingleTopic, StoreFault, When, Who, breaks, play, shrink,
};

/// The seeds to play.
fn seeds() -> std::ops::Range<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let first = number("KBO_SIM_FIRST").unwrap_or(0);
    first..first + number("KBO_SIM_SEEDS").unwrap_or(30)
}

#[test]
fn nothing_that_must_never_be_is_found_in_any_play() {
    play_all(Scenario::played);
}

#[test]
fn nor_is_it_found_where_restores_are_held_and_proven() {
    play_all(Scenario::proven);
}

#[test]
fn nor_does_the_restore_of_a_topic_lose_an_acknowledged_record() {
    play_all(Scenario::of_a_topic);
}

#[test]
fn nor_is_it_found_where_restores_reuse_segments_that_kafka_may_cut() {
    play_all(Scenario::reusing);
}

#[test]
fn nor_is_it_found_with_companions() {
    play_all(Scenario::of_a_stack);
}

#[test]
fn nor_is_it_found_with_streams_applications() {
    play_all(Scenario::of_streams);
}

#[test]
fn a_start_that_wipes_loses_no_snapshot() {
    play_all(Scenario::wiping);
}

#[test]
fn a_start_that_removes_all_within_its_reach_loses_no_record() {
    play_all(Scenario::doubting);
}

#[test]
fn nor_is_it_found_with_pods() {
    play_all(Scenario::of_pods);
}

#[test]
fn nor_is_it_found_with_services() {
    play_all(Scenario::of_services);
}

#[test]
fn a_recovery_that_dies_leaves_what_the_restore_has_replaced() {
    play_some(Scenario::of_a_topic, [90_255].into_iter());
}

#[test]
fn an_undo_stops_a_broker_that_has_come_back_alone_before_its_controllers() {
    play_some(Scenario::of_pods, [90_243, 97_963, 98_867].into_iter());
}

#[test]
fn an_undo_stops_a_streams_application_that_its_engine_has_started_before_kafka_starts() {
    play_some(Scenario::of_streams, [92_477, 97_495].into_iter());
}

#[test]
fn an_undo_leaves_kafka_as_it_is_if_a_streams_application_does_not_stop() {
    play_some(Scenario::of_streams, [20_902, 24_330].into_iter());
}

#[test]
fn an_undo_does_not_start_what_was_down_when_it_came_to_stop_it() {
    play_some(Scenario::of_a_stack, [3943].into_iter());
    play_some(Scenario::of_a_topic, [978, 10_609].into_iter());
}

#[test]
fn a_rolling_restart_stops_no_controller_after_another_one_has_died() {
    play_some(Scenario::played, [15_440, 36_523].into_iter());
}

#[test]
fn an_undo_starts_nothing_beside_a_node_that_its_engine_has_brought_back_on_restored_data() {
    play_some(Scenario::played, [29_525].into_iter());
    play_some(Scenario::reusing, [8577, 98_297].into_iter());
    play_some(Scenario::of_a_topic, [23_324].into_iter());
    play_some(Scenario::of_a_stack, [22_513].into_iter());
}

#[test]
fn a_recovery_leaves_down_what_an_operator_has_stopped_after_an_unrecorded_start() {
    play_some(Scenario::proven, [8346].into_iter());
    play_some(Scenario::of_services, [2936, 9315, 25_843, 64_796].into_iter());
}

#[test]
fn a_broker_that_was_stopped_twice_waits_for_all_controllers_that_it_has_seen() {
    play_some(Scenario::of_pods, [20_376].into_iter());
}

#[test]
fn a_start_waits_until_its_node_can_tell_who_has_stopped_it() {
    play_some(Scenario::of_streams, [78_094].into_iter());
}

#[test]
fn a_recovery_swaps_back_what_an_undo_has_swapped_without_a_journal() {
    play_some(Scenario::of_a_topic, [13_346, 15_074, 18_396, 19_035].into_iter());
}

#[test]
fn an_undo_starts_no_companion_before_every_node_has_its_own_data() {
    play_some(Scenario::of_a_stack, [10_469, 14_755, 16_403, 18_616].into_iter());
}

#[test]
fn a_recovery_that_cannot_swap_back_does_not_sweep_the_replaced_data() {
    play_some(Scenario::reusing, [35_771, 75_238].into_iter());
}

#[test]
fn no_broker_starts_after_its_controller_has_died_during_the_holds() {
    play_some(Scenario::reusing, [31_138, 80_585].into_iter());
    play_some(Scenario::of_a_stack, [85_211].into_iter());
}

#[test]
fn a_journal_stays_usable_if_the_undo_of_a_topic_could_not_write_one_line() {
    play_some(Scenario::of_a_stack, [90_491].into_iter());
}

#[test]
fn an_undo_that_was_suspended_during_its_claims_asks_the_nodes_again() {
    play_some(Scenario::of_a_topic, [90_243].into_iter());
}

#[test]
fn an_undo_that_was_suspended_while_it_looked_at_the_nodes_looks_again() {
    play_some(Scenario::played, [85_102].into_iter());
}

#[test]
fn a_second_centre_starts_no_broker_whose_controllers_cannot_be_swapped_back() {
    play_some(Scenario::reusing, [62_138].into_iter());
}

#[test]
fn a_broker_does_not_wait_for_a_controller_that_only_the_restore_has_started() {
    play_some(Scenario::proven, [85_059].into_iter());
}

#[test]
fn a_second_centre_does_not_undo_one_node_of_a_live_run() {
    play_some(Scenario::of_a_stack, [27_144].into_iter());
}

#[test]
fn an_undo_that_leaves_a_topic_shorter_warns_of_its_groups() {
    play_some(Scenario::of_a_topic, [12_159].into_iter());
}

#[test]
fn kbo_is_not_blamed_for_what_it_cannot_know_or_do() {
    play_some(Scenario::of_a_topic, [23_682, 50_231, 64_460, 88_937].into_iter());
    play_some(Scenario::played, [50_699].into_iter());
    play_some(Scenario::proven, [47_562].into_iter());
    play_some(Scenario::reusing, [11_375, 19_595].into_iter());
    play_some(Scenario::of_a_stack, [22_194, 26_514].into_iter());
    play_some(Scenario::of_services, [15_361, 76_496].into_iter());
    play_some(Scenario::of_streams, [76_682].into_iter());
}

#[test]
fn a_node_that_cannot_undo_its_reuse_alone_is_repaired_by_the_recovery() {
    let (who, what) = (Who::OfTheOperation, FaultKind::CentreDies);
    let restore = act(RESTORE, vec![(When::Nth(Operation::Start, 4), Fault { who, what })]);
    let mut scenario = restored(Shape::THREE_AND_THREE, restore);
    (scenario.lacks, scenario.cuts) = (Some(0), Some(1));
    scenario.acts.insert(1, act(Job::Produce, vec![]));
    let played = play(&scenario);
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    assert!(
        trace.contains("b2 is swapped back alone") && trace.contains("b1 is swapped back\n"),
        "{trace}"
    );
}

fn play_all(scenario_of: fn(u64) -> Scenario) {
    play_some(scenario_of, seeds());
}

fn play_some(scenario_of: fn(u64) -> Scenario, seeds: impl Iterator<Item = u64>) {
    for seed in seeds {
        let scenario = scenario_of(seed);
        let Some(broken) = breaks(&scenario) else { continue };
        let small = shrink(&scenario);
        let played = play(&small);
        panic!(
            "seed {seed}: {broken}\nthe minimised scenario: {small:#?}\n{}\n{:?}",
            played.trace.join("\n"),
            played.broken
        );
    }
}

#[test]
fn seeds_that_once_found_a_fault_find_none() {
    let found = [
        (
            28_130,
            "a recovery whose store failed did not name the nodes that it left down",
        ),
        (
            36_561,
            "a node that an operator may have stopped was started without a word",
        ),
        (44_622, "the same for a controller that waited for another one"),
        (75_926, "the same for a node that an unrecorded undo had started"),
        (46_514, "a return to replaced data left nodes down and said done"),
        (
            48_738,
            "an undo waited for a quorum that had never existed, and its journal stayed open",
        ),
        (
            71_669,
            "a recovery took back the containers of a run that had said done",
        ),
        (
            79_234,
            "controllers stopped under a broker that another centre had started",
        ),
        (86_007, "a swap on a hanging disk took effect after its undo"),
    ];
    let again = |(seed, what)| Some(format!("{seed}, {what}: {}", breaks(&Scenario::basic(seed))?));
    assert_eq!(found.into_iter().filter_map(again).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn seeds_that_once_found_a_fault_with_faults_at_random_times_find_none() {
    let found = [
        (
            31_606,
            "a broker whose stop took minutes stayed down, and was not named",
        ),
        (91_122, "the same in a recovery"),
        (
            14_039,
            "an operator had stopped a new container, and the old one was started without a word",
        ),
        (97_574, "the same if the journal lacks the new container"),
        (67_680, "the same after an undo without a journal"),
        (94_269, "the same if that was after the undo had stopped it"),
        (
            15_361,
            "a node that somebody had started and stopped again counted as a failed start",
        ),
        (10_312, "a lost lease kept a broker down, and the reason was withdrawn"),
        (35_107, "an undo waited for controllers that it had stopped itself"),
        (36_413, "a stop that nobody had recorded counted as kbo's"),
        (
            37_061,
            "an undo that put partitions back stopped a controller under a broker that its agent had started",
        ),
        (45_017, "a broker that its own agent had stopped was not named"),
        (
            77_539,
            "a node that had its own data back counted as running on restored data",
        ),
    ];
    let again = |(seed, what)| Some(format!("{seed}, {what}: {}", breaks(&Scenario::played(seed))?));
    assert_eq!(found.into_iter().filter_map(again).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_seed_plays_the_same_way_every_time() {
    for seed in seeds().step_by(5) {
        let scenario = Scenario::played(seed);
        let (one, two) = (play(&scenario), play(&scenario));
        assert_eq!(one.trace, two.trace, "seed {seed}");
        assert_eq!(one.broken, breaks(&scenario), "seed {seed}");
    }
}

fn act(job: Job, troubles: Vec<(When, Fault)>) -> Act {
    Act {
        job,
        after: 30,
        troubles,
        store_fails: vec![],
        beside: None,
    }
}

/// A backup, and a restore of it.
fn restored(shape: Shape, restore: Act) -> Scenario {
    Scenario {
        shape,
        policy: "no",
        lacks: None,
        cuts: None,
        has_streams: false,
        wipes: false,
        is_doubted: false,
        topic: None,
        boots_in: Duration::from_secs(2),
        on_mounts: false,
        expires: false,
        mode: Mode::Cold,
        acts: vec![act(Job::Backup(BackupKind::Cluster), vec![]), restore],
        order: 1,
    }
}

const RESTORE: Job = Job::Restore { keep: false };

#[test]
fn a_node_without_a_network_does_not_take_the_controllers_for_stopped() {
    let (who, what) = (Who::Node(0), FaultKind::Away(Duration::from_secs(400)));
    let restore = act(RESTORE, vec![(When::Nth(Operation::Start, 3), Fault { who, what })]);
    let played = play(&restored(Shape::new(3, 0, 1), restore));
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    assert!(trace.contains("b1 is swapped back alone"), "{trace}");
}

/// The store hangs, so the restore of a topic fails, and its undo swaps the deleted partitions in without a journal. Then kbo dies.
#[test]
fn a_node_that_is_away_when_a_recovery_begins_is_asked_for_unrecorded_swaps_later() {
    let mut reached = 0;
    for line in 54..60 {
        let (who, what) = (Who::OfTheOperation, FaultKind::CentreDies);
        let mut restore = act(RESTORE, vec![(When::Nth(Operation::Swap, 2), Fault { who, what })]);
        restore.store_fails.push((line, StoreFault::Hangs));
        let mut scenario = restored(Shape::new(0, 3, 0), restore);
        let (mishap, rate) = (Mishap::Recreated, 0);
        (scenario.lacks, scenario.topic) = (Some(0), Some(SingleTopic { mishap, rate }));
        let (who, what) = (Who::Node(0), FaultKind::Away(Duration::from_secs(20)));
        scenario
            .acts
            .push(act(Job::Recover, vec![(When::Number(0), Fault { who, what })]));
        let played = play(&scenario);
        let trace = played.trace.join("\n");
        assert_eq!(played.broken, None, "line {line}: {trace}");
        let (before, since) = trace.split_once("x1: Away").unwrap_or_default();
        reached += usize::from(!before.contains("swapped back") && since.contains("x1 is swapped back\n"));
    }
    assert!(reached > 0, "no recovery has swapped back the node that was away");
}

/// Requests of the restore of a topic that has to be deleted: the topic is about to be, and it has been created again.
const BEFORE_DELETION: When = When::Nth(Operation::Topics, 41);
const AFTER_DELETION: When = When::Nth(Operation::Topics, 53);

/// kbo dies in the restore of a topic, and this befalls x1 for longer than the recoveries take. Returns the trace of each from its verdict on.
fn verdicts<const N: usize>(at: When, what: fn(Duration) -> FaultKind, recoveries: [Job; N]) -> [String; N] {
    verdicts_after(Mishap::Recreated, at, what, recoveries)
}

fn verdicts_after<const N: usize>(
    mishap: Mishap,
    at: When,
    what: fn(Duration) -> FaultKind,
    recoveries: [Job; N],
) -> [String; N] {
    let who = Who::Node(0);
    let befalls = [what(Duration::from_secs(3000)), FaultKind::CentreDies].map(|what| (at, Fault { who, what }));
    let mut scenario = restored(Shape::new(0, 3, 0), act(RESTORE, befalls.into()));
    (scenario.lacks, scenario.topic) = (Some(0), Some(SingleTopic { mishap, rate: 0 }));
    scenario.acts.extend(recoveries.map(|job| act(job, vec![])));
    let played = play(&scenario);
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    let recoveries = trace.split("== ").filter(|part| part.starts_with("Recover"));
    let mut verdicts =
        recoveries.filter_map(|part| Some(part.split_once(": ").filter(|(job, _)| !job.contains('\n'))?.1));
    [(); N].map(|()| verdicts.next().unwrap_or_default().to_owned())
}

#[test]
fn a_recovery_waits_for_a_holder_of_the_topic_until_it_is_removed_from_the_configuration() {
    let recoveries = [Job::Recover, Job::RecoverWithoutFirst, Job::RecoverWithoutFirst];
    for (at, verdict) in [(BEFORE_DELETION, "Attention"), (AFTER_DELETION, "NeedsPerson")] {
        let [waits, ends, after] = verdicts(at, FaultKind::Away, recoveries);
        assert!(
            waits.starts_with("NeedsPerson") && waits.contains("remove it from kbo.toml"),
            "{waits}"
        );
        assert!(ends.starts_with(verdict), "{ends}");
        assert_eq!(
            ends.contains("x1 had a replica, and is no longer in kbo.toml"),
            at == AFTER_DELETION,
            "{ends}"
        );
        assert!(after.starts_with("Done"), "{after}");
    }
}

/// All brokers have been started on the restored partitions.
const ON_TRIAL: When = When::Nth(Operation::Topics, 59);

#[test]
fn a_recovery_goes_on_without_a_removed_holder_of_restored_partitions_only_if_that_is_down() {
    let [refuses] = verdicts(ON_TRIAL, FaultKind::Away, [Job::RecoverWithoutFirst]);
    assert!(
        refuses.contains("x1 is no longer in kbo.toml, but still runs"),
        "{refuses}"
    );
    let [ends, after] = verdicts(ON_TRIAL, FaultKind::Reboot, [Job::RecoverWithoutFirst; 2]);
    assert!(ends.contains("it may hold restored data"), "{ends}");
    assert!(after.starts_with("Done"), "{after}");
}

#[test]
fn a_topic_that_was_created_with_a_removed_holder_stays_and_gets_its_settings() {
    let (at, recoveries) = (When::Nth(Operation::Swap, 1), [Job::RecoverWithoutFirst; 2]);
    let [ends, after] = verdicts_after(Mishap::Deleted, at, FaultKind::Reboot, recoveries);
    assert!(ends.contains("orders was created for the restore, and stays"), "{ends}");
    assert!(after.starts_with("Done"), "{after}");
}

#[test]
fn a_recovery_ends_without_refilling_a_topic_whose_holder_cannot_tell_of_its_swaps() {
    let [ends, after] = verdicts(AFTER_DELETION, FaultKind::WorkUnreadable, [Job::Recover; 2]);
    assert!(
        ends.starts_with("NeedsPerson") && ends.contains("x1 had a replica, and cannot tell"),
        "{ends}"
    );
    assert!(after.starts_with("Done"), "{after}");
}

#[test]
fn a_second_centre_removes_no_work_folder_of_a_live_run_whose_agent_was_killed() {
    let (who, what) = (Who::OfTheOperation, FaultKind::AgentsKilled);
    let troubles = vec![(When::Nth(Operation::Claim, 6), Fault { who, what })];
    let mut backup = act(Job::Backup(BackupKind::Cluster), troubles);
    backup.beside = Some(Beside {
        after: 60,
        job: Job::Recover,
    });
    let scenario = Scenario {
        boots_in: Duration::from_secs(150),
        ..restored(Shape::new(1, 1, 1), backup)
    };
    let played = play(&scenario);
    let trace = played.trace.join("\n");
    assert_eq!(played.broken, None, "{trace}");
    assert!(
        trace.contains("AgentsKilled") && !trace.contains("Backup(Cluster): Failed"),
        "{trace}"
    );
}

#[test]
fn a_node_whose_disk_is_full_returns_to_its_previous_state_and_starts() {
    let strikes = |who, what| (When::Nth(Operation::Start, 0), Fault { who, what });
    let troubles = vec![
        strikes(Who::Node(0), FaultKind::DiskFull(Duration::from_secs(400))),
        strikes(Who::OfTheOperation, FaultKind::CentreDies),
    ];
    let mut scenario = restored(Shape::THREE_AND_THREE, act(RESTORE, troubles));
    // The disk is full until the last act is over.
    scenario.acts.push(Act {
        after: 300,
        ..act(Job::Produce, vec![])
    });
    let played = play(&scenario);
    assert_eq!(played.broken, None, "{}", played.trace.join("\n"));
    let is_told = |what: &str| played.trace.iter().any(|line| line.ends_with(what));
    assert!(
        is_told("b1 is swapped back alone") && is_told("b1 is started alone"),
        "{}",
        played.trace.join("\n")
    );
}

/// The contents of a mount point are exchanged entry by entry. If a node dies in the middle, it contains a mixture of
/// both.
#[test]
fn a_death_while_the_contents_of_a_mount_point_are_exchanged_starts_no_node_on_a_mixture() {
    let mut cut_short = 0;
    for (node, millis) in (0..6).flat_map(|node| [(node, 100), (node, 900)]) {
        let befallen = Fault {
            who: Who::Node(node),
            what: FaultKind::AgentsKilledAfter(Duration::from_millis(millis)),
        };
        let restore = Job::Restore { keep: node % 2 == 0 };
        let restore = act(restore, vec![(When::Nth(Operation::Swap, 0), befallen)]);
        let scenario = Scenario {
            on_mounts: true,
            order: millis + node as u64,
            ..restored(Shape::THREE_AND_THREE, restore)
        };
        let played = play(&scenario);
        assert_eq!(played.broken, None, "{scenario:#?}\n{}", played.trace.join("\n"));
        let told = |what: &str| played.trace.iter().filter(|line| line.ends_with(what)).count();
        cut_short += usize::from(told("is half swapped") > told("is swapped"));
    }
    assert!(cut_short > 5, "only {cut_short} plays had a mixture to repair");
}
