//! The requests of a replay against librdkafka's mock cluster, which implements the protocol independently of kbo. It cannot create or
//! configure topics: the end-to-end suite covers that on Kafka.

use kbo_core::topics::Codec;
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::*;
use crate::files::records::Record;

fn enter(servers: &str) -> Remote {
    let endpoint = ClientEndpoint {
        address: servers.split(',').next().unwrap().to_owned(),
        tls: None,
        sasl: None,
    };
    Remote::enter(endpoint, Cancel::default()).unwrap()
}

#[test]
fn each_partition_is_read_at_its_leader() {
    let cluster = MockCluster::new(3).unwrap();
    cluster.create_topic("orders", 2, 1).unwrap();
    cluster.partition_leader("orders", 0, Some(2)).unwrap();
    cluster.partition_leader("orders", 1, Some(3)).unwrap();
    let remote = enter(&cluster.bootstrap_servers());
    let topic = remote.topic("orders").unwrap().unwrap();
    assert_ne!(topic.leaders[&0], topic.leaders[&1]);
    assert_eq!(topic.id.len(), 32);

    let mut producer = remote.producer("orders", Codec::None, 1 << 20).unwrap();
    let record = Record {
        offset: 0,
        timestamp: None,
        key: None,
        value: Some(b"the value"),
        headers: vec![],
    };
    producer.send(1, &record, 0).unwrap();
    assert!(producer.deliveries().is_empty());
    // Waits until the record is there.
    let (batches, next) = remote.fetch("orders", 1, 0, 1 << 20).unwrap();
    assert!(batches.windows(9).any(|bytes| bytes == b"the value"));
    assert_eq!(next, 1);
    assert_eq!(remote.offsets("orders", Edge::Start).unwrap(), [0, 0]);
    assert_eq!(remote.offsets("orders", Edge::End).unwrap(), [0, 1]);
}

#[test]
fn a_commit_is_read_back_and_a_refusal_says_what_to_do() {
    let cluster = MockCluster::new(3).unwrap();
    cluster.create_topic("orders", 2, 1).unwrap();
    let remote = enter(&cluster.bootstrap_servers());
    let position = |offset, metadata: &str| Position {
        offset,
        metadata: metadata.to_owned(),
    };
    let positions = BTreeMap::from([(0, position(7, "noted")), (1, position(9, ""))]);
    remote.commit("readers", "orders", &positions).unwrap();

    for (code, hint) in [
        (
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID,
            "stop its consumers",
        ),
        (
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
            REPLAY_ACLS,
        ),
    ] {
        cluster.request_errors(RDKafkaApiKey::OffsetCommit, &[code]);
        let error = remote.commit("readers", "orders", &positions).unwrap_err();
        assert_eq!(
            (error.kind, error.hint.as_deref()),
            (NodeErrorKind::Refused, Some(hint))
        );
    }
}
