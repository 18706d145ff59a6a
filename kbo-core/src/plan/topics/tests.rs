use jiff::Timestamp;

use super::*;
use crate::inventory::{Node, Role};
use crate::ports::node::ContainerState;
use crate::run::journal::Entry;
use crate::run::undo::undo_steps;
use crate::topics::{Assigned, ClusterContents, Deletion, Held, Partition, Replica, Segment, Topic, Transaction};

/// A picture of the topic `t`, whose partitions have the offsets 0..100 and are in leader epoch 5.
fn contents(id: &str, replicas: &[&[i32]]) -> ClusterContents {
    let partition = |replicas: &&[i32]| Partition {
        assigned: Assigned {
            replicas: replicas.to_vec(),
            epoch: 5,
            ..Assigned::default()
        },
        held: Some(Held {
            source: "archive".to_owned(),
            is_in_sync: true,
            replica: Replica {
                end: 100,
                ..Replica::default()
            },
        }),
    };
    let topic = Topic {
        id: Some(id.to_owned()),
        config: BTreeMap::new(),
        partitions: (0..).zip(replicas.iter().map(partition)).collect(),
    };
    ClusterContents {
        topics: BTreeMap::from([("t".to_owned(), topic)]),
        ..ClusterContents::default()
    }
}

fn changed(change: impl FnOnce(&mut Topic)) -> ClusterContents {
    let mut contents = contents("a", &[&[1]]);
    change(contents.topics.get_mut("t").unwrap());
    contents
}

fn held(topic: &mut Topic) -> &mut Held {
    topic.partitions.get_mut(&0).unwrap().held.as_mut().unwrap()
}

fn name(id: i32) -> NodeName {
    format!("n{id}").parse().unwrap()
}

/// Plans `t` on the brokers 1 to 3. Returns the findings as text.
fn chosen(then: &ClusterContents, today: &ClusterContents) -> (PlannedTopics, String) {
    chosen_with(false, then, today)
}

fn chosen_with(with_groups: bool, then: &ClusterContents, today: &ClusterContents) -> (PlannedTopics, String) {
    let choice = Choice {
        then,
        today,
        archives: BTreeMap::from([("archive".to_owned(), (name(9), true))]),
        brokers: (1..=3).map(|id| (name(id), id)).collect(),
        with_groups,
    };
    let (plan, findings) = choice.of(&["t".to_owned()]);
    (plan, findings.iter().map(|finding| finding.weighed()).collect())
}

/// Plans the deleted topic `t` on nodes 1, 2, ... with these roles.
fn planned(roles: &[Role], replicas: &[i32]) -> (Plan, Cluster, Prior) {
    let node = |(id, role): (i32, &Role)| Node {
        name: name(id),
        role: *role,
        container: name(id).to_string(),
        config: None,
        other_config: BTreeMap::new(),
        data: vec!["/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    };
    let cluster = Cluster::new((1..).zip(roles).map(node).collect(), None).unwrap();
    let prior = cluster
        .start_order()
        .iter()
        .map(|node| (node.name.clone(), ContainerState::Running))
        .collect();
    let (topics, _) = chosen(&contents("a", &[replicas]), &ClusterContents::default());
    (
        Plan::restore_topics(RunId::at(Timestamp::UNIX_EPOCH), topics, &cluster, &prior),
        cluster,
        prior,
    )
}

fn stops<'s>(steps: impl Iterator<Item = &'s Step>) -> Vec<&'s str> {
    steps
        .filter(|step| matches!(step, Step::Stop { .. }))
        .filter_map(Step::node)
        .map(NodeName::as_str)
        .collect()
}

const SEPARATE: [Role; 4] = [Role::Broker, Role::Broker, Role::Broker, Role::Controller];

#[test]
fn a_topic_is_created_again_only_if_its_partitions_or_replicas_do_not_do() {
    let then = contents("a", &[&[1, 2]]);
    for (today, is_created, replicas) in [
        (ClusterContents::default(), true, vec![1, 2]),
        (contents("a", &[&[3]]), false, vec![3]),
        (contents("a", &[&[2, 3], &[2, 3]]), true, vec![1, 2]),
        (contents("b", &[&[3, 2, 1]]), false, vec![3, 2, 1]),
        (contents("b", &[&[3]]), true, vec![1, 2]),
    ] {
        let topic = &chosen(&then, &today).0.topics["t"];
        assert_eq!((topic.is_created, &topic.shape.replicas), (is_created, &vec![replicas]));
    }
}

#[test]
fn brokers_that_are_gone_are_replaced_as_far_as_there_are_others() {
    let (plan, told) = chosen(&contents("a", &[&[9, 1], &[3, 9]]), &ClusterContents::default());
    assert_eq!(plan.topics["t"].shape.replicas, [[1, 2], [3, 2]]);
    assert_eq!(told, "");
    let (_, told) = chosen(&contents("a", &[&[9, 1, 2, 3]]), &ClusterContents::default());
    assert!(told.contains("t had 4 replicas and gets 3"), "{told}");
}

#[test]
fn epochs_stay_only_if_the_same_topic_has_reached_them() {
    let then = contents("a", &[&[1]]);
    let resets = |today: &ClusterContents| chosen(&then, today).0.topics["t"].partitions[0].1.resets_epochs;
    assert!(!resets(&then));
    assert!(resets(&contents("b", &[&[1]])));
    assert!(resets(&changed(|topic| topic
        .partitions
        .get_mut(&0)
        .unwrap()
        .assigned
        .epoch = 4)));
}

#[test]
fn what_cannot_be_restored_exactly_is_refused() {
    let (usual, none) = (contents("a", &[&[1]]), ClusterContents::default());
    let tiered = changed(|topic| {
        drop(
            topic
                .config
                .insert("remote.storage.enable".to_owned(), "true".to_owned()),
        )
    });
    for (then, today, why) in [
        (&none, &usual, "is not in the backup"),
        (&tiered, &none, "tiered storage"),
        (&usual, &tiered, "tiered storage"),
        (
            &changed(|topic| held(topic).is_in_sync = false),
            &none,
            "no replica of t-0 that was in sync",
        ),
        (&usual, &contents("a", &[&[1, 9]]), "broker 9, which is not running"),
    ] {
        let (plan, told) = chosen(then, today);
        assert!(
            plan.topics.is_empty() && told.starts_with("refused") && told.contains(why),
            "{told}"
        );
    }
}

#[test]
fn only_holders_stop_unless_they_take_the_quorum_with_them() {
    assert_eq!(stops(planned(&SEPARATE, &[1, 3]).0.steps()), ["n3", "n1"]);
    assert_eq!(stops(planned(&[Role::Combined; 3], &[2]).0.steps()), ["n2"]);
    assert_eq!(
        stops(planned(&[Role::Combined; 3], &[1, 2]).0.steps()),
        ["n3", "n2", "n1"]
    );
}

#[test]
fn the_recovery_from_a_journal_stops_only_what_the_run_had_stopped() {
    let (plan, cluster, prior) = planned(&SEPARATE, &[1, 3]);
    let at = Timestamp::UNIX_EPOCH;
    let begun = plan.steps().take_while(|step| **step != Step::AwaitQuorum).cloned();
    let mut entries = vec![Entry::begin(at, "", plan.clone(), prior)];
    entries.extend(begun.map(|step| Entry::Intent {
        at,
        step,
        container: None,
    }));
    entries.push(Entry::TakenOver {
        at,
        nothing_left: false,
    });
    let entries: Vec<Entry> = serde_json::from_str(&serde_json::to_string(&entries).unwrap()).unwrap();
    assert_eq!(stops(undo_steps(&entries, &cluster).iter()), ["n3", "n1"]);
}

#[test]
fn half_of_the_voters_are_no_quorum_and_three_of_five_are() {
    assert_eq!(stops(planned(&[Role::Combined; 2], &[1]).0.steps()), ["n2", "n1"]);
    assert_eq!(stops(planned(&[Role::Combined; 5], &[1, 2]).0.steps()), ["n2", "n1"]);
}

/// The picture with a group that has committed this offset.
fn read_to(offset: i64, mut contents: ClusterContents) -> ClusterContents {
    contents
        .groups
        .insert("g".to_owned(), vec![Committed::at("t", 0, offset)]);
    contents
}

/// The offsets that the run gives the group `g`, by partition.
fn due(plan: &PlannedTopics, kind: GroupKind) -> Vec<(i32, i64)> {
    let offsets = plan.due(kind).remove("g").unwrap_or_default();
    offsets.iter().map(|one| (one.partition, one.offset)).collect()
}

#[test]
fn valid_offsets_stay_and_all_others_are_set_so_that_no_record_is_skipped() {
    let (one, two): (&[&[i32]], &[&[i32]]) = (&[&[1]], &[&[1], &[1]]);
    // Today's topic and offset; then what is set if the backup has the group at 50, and if it lacks the group.
    for (today, known, unknown) in [
        (read_to(100, contents("a", one)), None, None),
        (read_to(101, contents("a", one)), Some(100), Some(100)),
        (read_to(7, contents("a", two)), Some(7), Some(7)),
        (read_to(101, contents("a", two)), Some(100), Some(100)),
        (read_to(7, contents("b", one)), Some(50), Some(0)),
        (read_to(7, contents("b", two)), Some(50), Some(0)),
        (contents("a", one), None, None),
        (contents("b", one), Some(50), None),
        (ClusterContents::default(), Some(50), None),
    ] {
        let set = |with_groups, then: &ClusterContents| {
            let plan = chosen_with(with_groups, then, &today).0;
            due(&plan, GroupKind::Consumer).first().map(|(_, offset)| *offset)
        };
        let (with, without) = (read_to(50, contents("a", one)), contents("a", one));
        assert_eq!((set(false, &with), set(false, &without)), (known, unknown), "{today:?}");
        assert_eq!(
            (set(true, &with), set(true, &without)),
            (Some(50), unknown),
            "{today:?}"
        );
    }
}

#[test]
fn an_offset_of_the_backup_beyond_its_end_goes_back_too() {
    let plan = chosen(&read_to(150, contents("a", &[&[1]])), &ClusterContents::default()).0;
    assert_eq!(due(&plan, GroupKind::Consumer), [(0, 100)]);
}

#[test]
fn an_offset_that_goes_back_has_no_leader_epoch() {
    let mut today = read_to(150, contents("a", &[&[1]]));
    today.groups.get_mut("g").unwrap()[0].epoch = 7;
    let plan = chosen(&contents("a", &[&[1]]), &today).0;
    // A consumer would take an epoch that the restored log lacks for a truncation.
    assert_eq!(plan.due(GroupKind::Consumer)["g"][0].epoch, -1);
}

#[test]
fn a_former_topic_has_only_the_offsets_of_its_own_partitions() {
    let mut today = read_to(7, contents("a", &[&[1]]));
    today.topics.insert("u".to_owned(), today.topics["t"].clone());
    let others = [Committed::at("t", 1, 8), Committed::at("u", 0, 9)];
    today.groups.get_mut("g").unwrap().extend(others);
    let plan = chosen(&contents("a", &[&[1]]), &today).0;
    let former = plan.topics["t"].former.as_ref().unwrap();
    assert_eq!(former.groups["g"], [Committed::at("t", 0, 7)]);
}

#[test]
fn the_plan_has_the_offsets_of_share_groups_and_only_names_the_other_groups() {
    let mut then = read_to(50, contents("a", &[&[1]]));
    then.shares = then.groups.clone();
    assert_eq!(
        chosen(&then, &ClusterContents::default()).0.group_lines(),
        [
            "group g goes back to its offsets in these topics",
            "share group g goes back to offset 50 of t-0"
        ]
    );
}

#[test]
fn share_groups_of_a_deleted_topic_come_back_unasked() {
    let mut then = read_to(150, contents("a", &[&[1]]));
    then.shares = std::mem::take(&mut then.groups);
    assert_eq!(due(&chosen(&then, &then).0, GroupKind::Share), []);

    let (topics, told) = chosen(&then, &ClusterContents::default());
    assert_eq!((due(&topics, GroupKind::Share), told.as_str()), (vec![(0, 100)], ""));
    let (without, cluster, prior) = planned(&SEPARATE, &[1]);
    let with = Plan::restore_topics(without.run.clone(), topics, &cluster, &prior);
    let commit = TopicTask::Commit.into();
    assert!(with.has(&commit) && !without.has(&commit));
}

#[test]
fn a_share_group_forgets_what_it_has_acknowledged_only_if_records_go() {
    for (id, end, start, set) in [
        ("a", 100, 40, vec![]),
        ("a", 150, 40, vec![(0, 40)]),
        ("a", 150, 120, vec![(0, 100)]),
        ("a", 150, -1, vec![]),
        ("b", 20, 20, vec![(0, 0)]),
    ] {
        let today = changed(|topic| (topic.id, held(topic).replica.end) = (Some(id.to_owned()), end));
        let mut plan = chosen(&contents("a", &[&[1]]), &today).0;
        let former = plan.topics.get_mut("t").unwrap().former.as_mut().unwrap();
        set_offset(former.offsets_mut(GroupKind::Share), "g", Committed::at("t", 0, start));
        assert_eq!(due(&plan, GroupKind::Share), set, "{id} {end} {start}");
        assert_eq!(plan.readers(GroupKind::Share).is_empty(), end == 100);
        assert_eq!(plan.topics["t"].loses_any_records(), end != 100);
    }
}

#[test]
fn a_restored_group_keeps_no_offset_beyond_the_end_of_another_partition() {
    let then = read_to(50, contents("a", &[&[1], &[1]]));
    let mut today = read_to(101, contents("a", &[&[1], &[1]]));
    today.groups.get_mut("g").unwrap()[0].partition = 1;
    let (plan, _) = chosen_with(true, &then, &today);
    assert_eq!(due(&plan, GroupKind::Consumer), [(0, 50), (1, 100)]);
}

#[test]
fn the_plan_has_the_time_from_which_retention_counts() {
    let then = changed(|topic| {
        held(topic).replica.segments.push(Segment {
            latest: Some(1),
            ..Segment::default()
        });
    });
    assert_eq!(chosen(&then, &then).0.topics["t"].oldest, Some(1));
}

#[test]
fn a_topic_is_set_aside_before_it_is_deleted_and_dropped_after_its_replacement_is_verified() {
    let (_, cluster, prior) = planned(&SEPARATE, &[1]);
    let (topics, _) = chosen_with(
        true,
        &read_to(50, contents("a", &[&[1]])),
        &contents("b", &[&[2], &[2]]),
    );
    assert_eq!(topics.names(), ["t"]);
    assert_eq!(topics.topics["t"].shape.suspended().config["retention.ms"], "-1");
    let run = RunId::at(Timestamp::UNIX_EPOCH);
    assert!(
        !Plan::format(run.clone(), &[], &cluster)
            .to_string()
            .contains("partitions")
    );
    let text = Plan::restore_topics(run, topics, &cluster, &prior).to_string();
    let mut rest = text.as_str();
    for line in [
        "t is DELETED as it is now (partitions: 2, replicas: 1)",
        "group g goes back",
        "stage partitions on n1 from the archive of n9",
        "check the topics",
        "set aside the topics to delete on n2",
        "prepare the topics",
        "stop n1",
        "swap the topics' partitions on n1",
        "start n1",
        "verify ids and offsets",
        "the backup's configuration",
        "commit the groups' offsets",
        "remove the partitions that were set aside",
        "remove the work folder on n1",
    ] {
        rest = rest.split_once(line).unwrap_or_else(|| panic!("{line}\n{text}")).1;
    }
}

#[test]
fn the_plan_says_which_transactions_it_commits_and_which_deleted_records_may_come_back() {
    let then = changed(|topic| {
        let replica = &mut held(topic).replica;
        let open = |producer, first| Transaction {
            producer,
            first,
            last: 99,
        };
        replica.open = vec![open(41, 70), open(42, 80)];
        replica.endings.decided.insert(41);
        replica.deletion = Some(Deletion {
            before: 30,
            ..Deletion::default()
        });
    });
    let (topics, findings) = chosen(&then, &ClusterContents::default());
    let (_, staged) = &topics.topics["t"].partitions[0];
    assert_eq!((staged.end, &staged.commits[..]), (102, &[41][..]));
    for text in ["t-0 from offset 80", "are committed", "t-0 before offset 30"] {
        assert!(findings.contains(text), "{text}: {findings}");
    }
}

#[test]
fn no_group_stays_beyond_a_cut_and_the_plan_names_every_offset() {
    let groups = |offsets: &[(&str, i64)]| {
        let at = |offset| Committed::at("t", 0, offset);
        offsets
            .iter()
            .map(|(name, offset)| ((*name).to_owned(), vec![at(*offset)]))
            .collect()
    };
    let mut then = changed(|topic| {
        let replica = &mut held(topic).replica;
        replica.cut = Some(crate::topics::Cut {
            offset: 60,
            backup_end: 100,
            records: 39,
        });
        replica.end = 60;
        replica.open = vec![Transaction {
            producer: 1,
            first: 50,
            last: 59,
        }];
    });
    then.groups = groups(&[("fast", 20), ("gone", 90)]);
    let mut today = contents("a", &[&[1]]);
    today.groups = groups(&[("fast", 100), ("new", 62), ("slow", 61)]);

    let (plan, told) = chosen(&then, &today);
    assert_eq!(
        plan.lines()[1..],
        [
            "t-0 is CUT at offset 60 of 100, which leaves out 39 records; with the markers of open transactions it ends at 61",
            "group fast goes back to offset 61 of t-0",
            "group new goes back to offset 61 of t-0",
        ]
    );
    assert!(told.contains("open at the cut"), "{told}");
    assert!(plan.warning_of_groups().unwrap().message.ends_with("fast, new"));
    assert_eq!(
        plan.topics["t"].former.as_ref().unwrap().groups,
        today.groups,
        "an undo needs them"
    );
    let restored = |today| chosen_with(true, &then, today).0.due(GroupKind::Consumer);
    assert_eq!(restored(&today), groups(&[("fast", 20), ("gone", 61), ("new", 61)]));
    let deleted = ClusterContents::default();
    assert_eq!(restored(&deleted), groups(&[("fast", 20), ("gone", 61)]));
}

#[test]
fn a_cut_names_the_records_that_are_lost_because_the_backup_ends_before_them() {
    let then = changed(|topic| {
        let replica = &mut held(topic).replica;
        replica.cut = Some(crate::topics::Cut {
            offset: 60,
            backup_end: 100,
            records: 40,
        });
        replica.end = 60;
    });
    for (end, is_told) in [(100, false), (9000, true)] {
        let (_, told) = chosen(&then, &changed(|topic| held(topic).replica.end = end));
        assert_eq!(told.contains("t-0 from offset 100 to 9000"), is_told, "{told}");
        assert_eq!(told.contains("written since the backup"), is_told, "{told}");
    }
}

#[test]
fn a_cut_at_the_first_offset_keeps_nothing() {
    let then = changed(|topic| {
        let replica = &mut held(topic).replica;
        replica.cut = Some(crate::topics::Cut {
            offset: 0,
            backup_end: 100,
            records: 100,
        });
        replica.end = 0;
    });
    let (plan, _) = chosen(&then, &ClusterContents::default());
    assert!(plan.rewinds());
    assert_eq!(
        plan.lines()[1],
        "t-0 is CUT at offset 0 of 100, which leaves out 100 records and keeps none"
    );
}

#[test]
fn holders_are_those_of_the_deleted_topic_and_of_the_restored_one() {
    let then = changed(|topic| held(topic).replica.bytes = 500);
    let (plan, _) = chosen(&then, &contents("b", &[&[2], &[2]]));
    assert_eq!(plan.holders(), [name(1), name(2)].into());
    assert_eq!([1, 2].map(|id| plan.bytes_on(&name(id))), [500, 0]);
    assert!(!plan.rewinds());
}

#[test]
fn a_partition_is_sole_if_it_has_one_replica() {
    let is_sole = |replicas| {
        chosen(&contents("a", &[replicas]), &ClusterContents::default())
            .0
            .topics["t"]
            .partitions[0]
            .1
            .is_sole
    };
    assert!(is_sole(&[1]) && !is_sole(&[1, 2]));
}

#[test]
fn companions_stop_first_for_the_restore_of_a_topic() {
    let (plan, cluster, mut prior) = planned(&SEPARATE, &[1]);
    let app = crate::inventory::Companion::new("app".parse().unwrap(), "app");
    prior.insert(app.name.clone(), ContainerState::Running);
    let cluster = cluster.with_companions(vec![app]).unwrap();
    let plan = Plan::restore_topics(plan.run, plan.topics.unwrap(), &cluster, &prior);
    assert_eq!(stops(plan.steps()), ["app", "n1"]);
}
