//! The settings of a captured topic. Its source may have some that Apache's Kafka does not know, or does not start with.

use kbo_transport::kafka::remote::Settings;

/// Those of Kafka 4, without tiered storage and throttles.
const PORTABLE: &str = "cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level \
    delete.retention.ms file.delete.delay.ms flush.messages flush.ms index.interval.bytes max.compaction.lag.ms max.message.bytes \
    message.timestamp.after.max.ms message.timestamp.before.max.ms message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms \
    min.insync.replicas preallocate retention.bytes retention.ms segment.bytes segment.index.bytes segment.jitter.ms segment.ms \
    unclean.leader.election.enable";

/// Kafka's defaults for what clients notice. Where the source's brokers have others, those become the topic's own.
const NOTICED: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("max.message.bytes", "1048588"),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "604800000"),
];

/// Kafka 4 takes no smaller segments.
const SMALLEST_SEGMENT: i32 = 1 << 20;

/// The settings for the file, and the keys of those that are left out.
pub(super) fn portable(mut own: Settings, effective: &Settings) -> (Settings, Vec<String>) {
    for (key, usual) in NOTICED {
        own.extend(
            effective
                .get(key)
                .filter(|value| *value != usual)
                .map(|value| (key.to_owned(), value.clone())),
        );
    }
    let left_out = own.extract_if(.., |key, value| {
        !PORTABLE.split_whitespace().any(|known| known == key)
            || key == "segment.bytes" && !value.parse().is_ok_and(|bytes: i32| bytes >= SMALLEST_SEGMENT)
    });
    let left_out = left_out.map(|(key, _)| key).collect();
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
    let (kept, left_out) = portable(own, &of("cleanup.policy=compact retention.bytes=-1 flush.ms=1"));
    assert_eq!(kept, of("cleanup.policy=compact segment.ms=5"));
    assert_eq!(left_out, ["remote.storage.enable", "segment.bytes"]);
}
