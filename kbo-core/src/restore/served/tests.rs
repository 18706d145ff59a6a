use super::*;
use crate::topics::{Assigned, Metadata, Replica, TopicMetadata};

/// The topic `t` of one partition from offset 10, whose replicas on the nodes 1, 2, ... end at `ends`. Node 1 leads.
fn backup(ends: &[i64], high_watermark: i64, is_degraded: bool) -> Expectation {
    let ids: Vec<i32> = (1..).take(ends.len()).collect();
    let assigned = Assigned {
        replicas: ids.clone(),
        isr: ids.clone(),
        leader: 1,
        ..Assigned::default()
    };
    let topic = TopicMetadata {
        id: "then".to_owned(),
        partitions: [(0, assigned)].into(),
        ..TopicMetadata::default()
    };
    let node = |(id, end): (&i32, &i64)| {
        let replica = Replica {
            topic: "t".to_owned(),
            start: 10,
            end: *end,
            high_watermark: Some(high_watermark),
            records: (end - 10).cast_unsigned(),
            bytes: 1,
            ..Replica::default()
        };
        let metadata = Metadata {
            topics: [("t".to_owned(), topic.clone())].into(),
            ..Metadata::default()
        };
        let holdings = Holdings {
            node: Some(*id),
            metadata: Some(metadata),
            replicas: vec![replica],
        };
        (id.to_string(), holdings)
    };
    let nodes = ids.iter().zip(ends).map(node).collect();
    Expectation {
        is_counted: true,
        ..Expectation::read(Timestamp::UNIX_EPOCH, nodes, |_| is_degraded)
    }
}

fn known(id: &str, offsets: [i64; 3]) -> Option<LiveTopic> {
    let (id, led) = (id.to_owned(), [(0, offsets)].into());
    Some(LiveTopic::Known { id, led })
}

fn compared(expectation: &Expectation, answers: Vec<Option<LiveTopic>>) -> Comparison<'_> {
    let mut comparison = Comparison::new(expectation);
    for answer in answers {
        let told = answer.map(|topic| ("t".to_owned(), topic)).into_iter().collect();
        comparison.answer(&comparison.open(), &told);
    }
    comparison
}

#[test]
fn an_uncommitted_tail_and_new_records_are_no_fault() {
    let backup = backup(&[1110, 1100, 1105], 900, false);
    for (end, summary) in [(1100, "1,090 records"), (5000, "1,100 records")] {
        let comparison = compared(&backup, vec![known("then", [10, end, end])]);
        assert_eq!(comparison.faults(), [""; 0]);
        let served = comparison.served(None);
        assert_eq!(served.to_string(), format!("1 topic, {summary}, 0 groups"));
        assert_eq!(served.unproven, [""; 0]);
    }
}

#[test]
fn an_end_below_what_every_replica_had_is_a_fault_that_later_records_do_not_hide() {
    let answers = vec![known("then", [10, 1099, 1099]), known("then", [10, 2000, 2000])];
    let backup = backup(&[1110, 1100], 900, false);
    assert_eq!(
        compared(&backup, answers).faults(),
        ["t-0 ends at offset 1099 instead of 1100"]
    );
}

#[test]
fn a_partition_that_was_degraded_is_unproven_and_no_fault() {
    let backup = backup(&[100], 100, true);
    let comparison = compared(&backup, vec![known("then", [10, 50, 50])]);
    assert_eq!(comparison.faults(), [""; 0]);
    assert!(comparison.served(None).unproven[0].contains("t-0 ends at offset 50"));
}

#[test]
fn a_topic_is_missing_only_if_brokers_answer_and_none_knows_it() {
    let backup = backup(&[100], 100, false);
    let faults = |answers| compared(&backup, answers).faults();
    assert_eq!(faults(vec![]), [""; 0]);
    assert_eq!(faults(vec![None, None]), ["the topic t is missing"]);
    assert_eq!(faults(vec![None, known("then", [10, 100, 100]), None]), [""; 0]);
    assert_eq!(
        faults(vec![known("other", [10, 100, 100]), None]),
        ["t has the id other instead of then"]
    );
}

#[test]
fn what_is_denied_or_not_readable_yet_is_unproven() {
    let backup = backup(&[100], 100, false);
    for answer in [
        Some(LiveTopic::Denied("no ACL".to_owned())),
        known("then", [10, 99, 100]),
    ] {
        let comparison = compared(&backup, vec![answer]);
        let served = comparison.served(None);
        assert_eq!((served.topics, served.records, served.unproven.len()), (0, Some(0), 1));
        assert_eq!(comparison.faults(), [""; 0]);
    }
}

#[test]
fn records_that_kafka_has_deleted_already_are_named_and_not_counted() {
    let backup = backup(&[100], 100, false);
    let comparison = compared(&backup, vec![known("then", [40, 100, 100])]);
    assert_eq!(comparison.deleted["t"], ["t-0 begins at offset 40 instead of 10"]);
    assert_eq!(comparison.served(None).records, Some(60));
}

#[test]
fn a_commit_that_had_not_reached_every_replica_in_sync_is_not_demanded() {
    let assigned = Assigned {
        replicas: vec![1, 2, 3],
        isr: vec![1, 2],
        leader: 1,
        ..Assigned::default()
    };
    let topic = TopicMetadata {
        partitions: [(0, assigned)].into(),
        ..TopicMetadata::default()
    };
    let node = |(id, offset): (i32, i64)| {
        let [data, mut commits] = ["t", COMMITS].map(|name| Replica {
            topic: name.to_owned(),
            ..Replica::default()
        });
        let committed = Committed {
            topic: "t".to_owned(),
            partition: 0,
            offset,
            epoch: -1,
            metadata: String::new(),
            time: 0,
        };
        commits.committed.insert("g".to_owned(), vec![committed]);
        let topics = ["t", COMMITS].map(|name| (name.to_owned(), topic.clone())).into();
        let metadata = Some(Metadata {
            topics,
            ..Metadata::default()
        });
        (
            id.to_string(),
            Holdings {
                node: Some(id),
                metadata,
                replicas: vec![data, commits],
            },
        )
    };
    let backup = Expectation::read(
        Timestamp::UNIX_EPOCH,
        [(1, 50), (2, 40), (3, 7)].map(node).into(),
        |_| false,
    );
    assert_eq!(
        (backup.groups["g"][0].offset, backup.least_offsets("g")[0].offset),
        (50, 40)
    );
}
