use jiff::Timestamp;

use super::*;
use crate::inventory::{Node, Role};
use crate::journal::Entry;
use crate::ports::node::ContainerState;
use crate::topics::{Assigned, Held, Partition, Picture, Replica, Segment, Topic};
use crate::undo::undo_steps;

/// A picture of the topic `t`, whose partitions have the offsets 0..100 and are in leader epoch 5.
fn picture(id: &str, replicas: &[&[i32]]) -> Picture {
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
    Picture {
        topics: BTreeMap::from([("t".to_owned(), topic)]),
        ..Picture::default()
    }
}

fn changed(change: impl FnOnce(&mut Topic)) -> Picture {
    let mut picture = picture("a", &[&[1]]);
    change(picture.topics.get_mut("t").unwrap());
    picture
}

fn held(topic: &mut Topic) -> &mut Held {
    topic.partitions.get_mut(&0).unwrap().held.as_mut().unwrap()
}

fn name(id: i32) -> NodeName {
    format!("n{id}").parse().unwrap()
}

/// Plans `t` on the brokers 1 to 3. Returns the findings as text.
fn chosen(then: &Picture, today: &Picture) -> (PlannedTopics, String) {
    let choice = Choice {
        then,
        today,
        archives: BTreeMap::from([("archive".to_owned(), (name(9), true))]),
        brokers: (1..=3).map(|id| (name(id), id)).collect(),
        with_groups: false,
        now: Timestamp::from_second(1_000_000).unwrap(),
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
    };
    let cluster = Cluster::new((1..).zip(roles).map(node).collect(), None).unwrap();
    let prior = cluster
        .start_order()
        .iter()
        .map(|node| (node.name.clone(), ContainerState::Running))
        .collect();
    let (topics, _) = chosen(&picture("a", &[replicas]), &Picture::default());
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
    let then = picture("a", &[&[1, 2]]);
    for (today, is_created, replicas) in [
        (Picture::default(), true, vec![1, 2]),
        (picture("a", &[&[3]]), false, vec![3]),
        (picture("a", &[&[2, 3], &[2, 3]]), true, vec![1, 2]),
        (picture("b", &[&[3, 2, 1]]), false, vec![3, 2, 1]),
        (picture("b", &[&[3]]), true, vec![1, 2]),
    ] {
        let topic = &chosen(&then, &today).0.topics["t"];
        assert_eq!((topic.is_created, &topic.shape.replicas), (is_created, &vec![replicas]));
    }
}

#[test]
fn brokers_that_are_gone_are_replaced_as_far_as_there_are_others() {
    let (plan, told) = chosen(&picture("a", &[&[9, 1], &[3, 9]]), &Picture::default());
    assert_eq!(plan.topics["t"].shape.replicas, [[1, 2], [3, 2]]);
    assert_eq!(told, "");
    let (_, told) = chosen(&picture("a", &[&[9, 1, 2, 3]]), &Picture::default());
    assert!(told.contains("t had 4 replicas and gets 3"), "{told}");
}

#[test]
fn epochs_stay_only_if_the_same_topic_has_reached_them() {
    let then = picture("a", &[&[1]]);
    let resets = |today: &Picture| chosen(&then, today).0.topics["t"].partitions[0].1.resets_epochs;
    assert!(!resets(&then));
    assert!(resets(&picture("b", &[&[1]])));
    assert!(resets(&changed(|topic| topic
        .partitions
        .get_mut(&0)
        .unwrap()
        .assigned
        .epoch = 4)));
}

#[test]
fn what_cannot_be_restored_exactly_is_refused() {
    let (usual, none) = (picture("a", &[&[1]]), Picture::default());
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
        (&usual, &picture("a", &[&[1, 9]]), "broker 9, which is not running"),
    ] {
        let (plan, told) = chosen(then, today);
        assert!(
            plan.topics.is_empty() && told.starts_with("refused") && told.contains(why),
            "{told}"
        );
    }
}

#[test]
fn expired_records_and_offsets_beyond_the_end_are_warned_of() {
    let then = changed(|topic| {
        held(topic).replica.segments.push(Segment {
            latest: Some(0),
            ..Segment::default()
        })
    });
    let mut today = picture("a", &[&[1]]);
    let committed = Committed {
        topic: "t".to_owned(),
        partition: 0,
        offset: 101,
        epoch: 5,
        metadata: String::new(),
        time: 0,
    };
    today.groups.insert("g".to_owned(), vec![committed]);
    let (_, told) = chosen(&then, &today);
    assert!(
        told.contains("older than 7 days") && told.contains("that g committed in t stay"),
        "{told}"
    );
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
