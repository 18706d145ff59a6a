//! The settings of a capture's brokers and topics. Its source may have some that Apache's Kafka does not know, or does not start with.

use kbo_kafka::remote::Settings;
use kbo_kafka::settings::portable;

/// Kafka's defaults for what clients notice. Where the source's brokers have others, those become the topic's own.
const NOTICED: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
];

/// Kafka 4 has lowered this default. A capture that has the brokers' settings need not give it to each topic.
const AHEAD: (&str, &str) = ("message.timestamp.after.max.ms", "3600000");

/// Picks the settings that clients notice from all of a broker.
pub(super) fn of_brokers(mut all: Settings) -> Settings {
    // Before Kafka 3.6 there was one limit for both directions, and until 4.0 it counts unless these are set.
    if let Some(both) = all.remove("log.message.timestamp.difference.max.ms") {
        for side in ["after", "before"] {
            let limit = all.entry(format!("log.message.timestamp.{side}.max.ms")).or_default();
            if limit.is_empty() || *limit == i64::MAX.to_string() {
                limit.clone_from(&both);
            }
        }
    }
    portable::of_broker(&mut all);
    all
}

/// The settings for the file, and the keys of those that are left out.
pub(super) fn portable(mut own: Settings, effective: &Settings, lacks_brokers: bool) -> (Settings, Vec<String>) {
    for (key, usual) in NOTICED.into_iter().chain(lacks_brokers.then_some(AHEAD)) {
        own.extend(
            effective
                .get(key)
                .filter(|value| *value != usual)
                .map(|value| (key.to_owned(), value.clone())),
        );
    }
    let left_out = portable::of_topic(&mut own);
    (own, left_out)
}

#[test]
fn a_topic_keeps_its_brokers_compaction_and_loses_what_one_node_cannot_have() {
    let of = |pairs: &str| {
        Settings::from_iter(
            pairs
                .split(' ')
                .filter_map(|pair| pair.split_once('='))
                .map(|(key, value)| (key.to_owned(), value.to_owned())),
        )
    };
    let own = of("segment.ms=5 segment.bytes=100 remote.storage.enable=true");
    let (kept, left_out) = portable(own, &of("cleanup.policy=compact retention.bytes=-1 flush.ms=1"), false);
    assert_eq!(kept, of("cleanup.policy=compact segment.ms=5"));
    assert_eq!(left_out, ["remote.storage.enable", "segment.bytes"]);
    assert_eq!(
        of_brokers(of(
            "num.partitions=6 log.dirs=/a compression.type= log.message.timestamp.difference.max.ms=5"
        )),
        of("num.partitions=6 log.message.timestamp.after.max.ms=5 log.message.timestamp.before.max.ms=5")
    );
}
