//! Pictures of small clusters, and what differs between them.

use std::collections::BTreeMap;

use super::*;

const ID: &str = "ndURfOQtR2O2O7Vr7iDKFw";

fn replica(end: i64) -> Replica {
    Replica {
        topic: "orders".to_owned(),
        folder: "orders-0".to_owned(),
        topic_id: Some(ID.to_owned()),
        end,
        ..Replica::default()
    }
}

fn metadata(assigned: Assigned) -> Metadata {
    let topic = TopicMetadata {
        id: ID.to_owned(),
        partitions: BTreeMap::from([(0, assigned)]),
        ..TopicMetadata::default()
    };
    Metadata {
        topics: BTreeMap::from([("orders".to_owned(), topic)]),
        ..Metadata::default()
    }
}

fn node(id: i32, metadata: Option<Metadata>, replicas: Vec<Replica>) -> (String, Holdings) {
    let node = Some(id);
    let holdings = Holdings {
        node,
        metadata,
        replicas,
    };
    (format!("b{id}"), holdings)
}

/// The replica that is read of three with these end offsets, on brokers 1 to 3.
fn read(assigned: Assigned, ends: [i64; 3]) -> (String, bool) {
    let nodes = (1..)
        .zip(ends)
        .map(|(id, end)| node(id, Some(metadata(assigned.clone())), vec![replica(end)]));
    let contents = ClusterContents::of(nodes.collect());
    let held = contents.topics["orders"].partitions[&0].held.clone().unwrap();
    (held.source, held.is_in_sync)
}

#[test]
fn the_leaders_replica_is_read_or_another_one_in_sync() {
    let assigned = Assigned {
        replicas: vec![1, 2, 3],
        isr: vec![2, 3],
        leader: 2,
        ..Assigned::default()
    };
    assert_eq!(read(assigned.clone(), [9, 5, 5]), ("b2".to_owned(), true));
    let gone = Assigned { leader: 7, ..assigned };
    assert_eq!(read(gone, [9, 5, 6]), ("b3".to_owned(), true));
}

#[test]
fn after_a_stop_of_all_brokers_the_last_one_in_sync_is_read() {
    let stopped = Assigned {
        replicas: vec![1, 2, 3],
        eligible: vec![1],
        ..Assigned::default()
    };
    assert_eq!(read(stopped, [5, 9, 9]), ("b1".to_owned(), true));
    let unknown = Assigned {
        replicas: vec![1, 2, 3],
        ..Assigned::default()
    };
    assert_eq!(read(unknown, [5, 9, 7]), ("b2".to_owned(), false));
}

#[test]
fn what_is_left_of_a_deleted_topic_is_not_in_the_picture() {
    let of_before = Replica {
        topic_id: Some("AAAAAAAAAAAAAAAAAAAAAA".to_owned()),
        ..replica(5)
    };
    let unknown = Replica {
        topic: "gone".to_owned(),
        ..replica(5)
    };
    let nodes = vec![node(
        1,
        Some(metadata(Assigned::default())),
        vec![of_before.clone(), unknown],
    )];
    let contents = ClusterContents::of(nodes);
    assert_eq!(contents.topics.len(), 1);
    assert_eq!(contents.topics["orders"].partitions[&0].held, None);
    // Without metadata, the replicas alone tell what there is.
    let contents = ClusterContents::of(vec![node(1, None, vec![of_before])]);
    assert!(contents.topics["orders"].partitions[&0].held.is_some());
}

#[test]
fn the_newest_metadata_count() {
    let newer = Metadata {
        end: 8,
        ..Metadata::default()
    };
    let nodes = vec![
        node(1, Some(newer), vec![]),
        node(2, Some(metadata(Assigned::default())), vec![]),
    ];
    assert!(ClusterContents::of(nodes).topics.is_empty());
}

fn committed(offset: i64) -> Committed {
    Committed {
        topic: "orders".to_owned(),
        partition: 0,
        offset,
        epoch: -1,
        metadata: String::new(),
        time: 0,
    }
}

#[test]
fn each_kind_of_difference_is_named() {
    let first = ClusterContents::of(vec![node(1, Some(metadata(Assigned::default())), vec![replica(5)])]);
    assert_eq!(diff(&first, &first), []);
    let mut second = first.clone();
    let orders = second.topics.get_mut("orders").unwrap();
    orders.id = Some("other".to_owned());
    orders.config.insert("retention.ms".to_owned(), "1000".to_owned());
    orders
        .partitions
        .get_mut(&0)
        .unwrap()
        .held
        .as_mut()
        .unwrap()
        .replica
        .end = 9;
    orders.partitions.insert(1, Partition::default());
    second.topics.insert("new".to_owned(), Topic::default());
    second.topics.insert("__consumer_offsets".to_owned(), Topic::default());
    second.groups.insert("billing".to_owned(), vec![committed(3)]);
    second.users.insert(
        "alice".to_owned(),
        BTreeMap::from([("SCRAM-SHA-512".to_owned(), "a".to_owned())]),
    );
    second.acls.insert(Acl {
        principal: "User:alice".to_owned(),
        permission: "allow".to_owned(),
        operation: "read".to_owned(),
        resource: "topic".to_owned(),
        name: "orders".to_owned(),
        pattern: "prefixed".to_owned(),
        host: "*".to_owned(),
    });
    let shown = |differences: Vec<Difference>| -> Vec<String> {
        let side = |side: Option<String>| side.unwrap_or_else(|| "-".to_owned());
        let line = |one: Difference| {
            format!(
                "{} {}: {}, {}",
                one.subject,
                one.name,
                side(one.first),
                side(one.second)
            )
        };
        differences.into_iter().map(line).collect()
    };
    assert_eq!(
        shown(diff(&first, &second)),
        [
            "topic new: -, 0 partitions",
            "topic orders: id ndURfOQtR2O2O7Vr7iDKFw, id other",
            "partitions orders: 1, 2",
            "config orders retention.ms: -, 1000",
            "offsets orders-0: 0..5, 0..9",
            "group billing orders-0: -, 3",
            "acl User:alice allow read topic orders*: -, set",
            "user alice SCRAM-SHA-512: -, set",
        ]
    );
    let mut third = second.clone();
    third
        .users
        .get_mut("alice")
        .unwrap()
        .insert("SCRAM-SHA-512".to_owned(), "b".to_owned());
    assert_eq!(shown(diff(&second, &third)), ["user alice SCRAM-SHA-512: set, changed"]);
    assert_eq!(second.lag(&committed(3)), Some(6));
}
