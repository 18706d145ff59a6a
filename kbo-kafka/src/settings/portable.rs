//! The settings that Apache's Kafka 4 starts with. Other brokers, and old ones, have names and values that it refuses.

use std::collections::BTreeMap;

const INT: i128 = i32::MAX as i128;
const LONG: i128 = i64::MAX as i128;
/// Stands for never, in milliseconds. Kafka adds such times to the present.
const CENTURY: i128 = 3_155_760_000_000;

/// What Kafka takes for a setting.
#[derive(Clone, Copy)]
enum Valid {
    /// A number from and to. A larger one is lowered.
    Number(i128, i128),
    /// Milliseconds from this number on. Redpanda writes a negative one for never.
    Time(i128),
    /// Any number, where a negative one means no limit.
    Limit,
    Ratio,
    Word(&'static [&'static str]),
    Policy,
}

const FLAG: Valid = Valid::Word(&["true", "false"]);
const CODEC: Valid = Valid::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
const TIMESTAMPS: Valid = Valid::Word(&["CreateTime", "LogAppendTime"]);

/// From Kafka's `LogConfig`, without tiered storage and throttles.
const OF_TOPICS: [(&str, Valid); 26] = [
    ("cleanup.policy", Valid::Policy),
    ("compression.gzip.level", Valid::Number(1, 9)),
    ("compression.lz4.level", Valid::Number(1, 17)),
    ("compression.type", CODEC),
    ("compression.zstd.level", Valid::Number(-131_072, 22)),
    ("delete.retention.ms", Valid::Time(0)),
    ("file.delete.delay.ms", Valid::Number(0, LONG)),
    ("flush.messages", Valid::Number(1, LONG)),
    ("flush.ms", Valid::Number(0, LONG)),
    ("index.interval.bytes", Valid::Number(0, INT)),
    ("max.compaction.lag.ms", Valid::Number(1, LONG)),
    ("max.message.bytes", Valid::Number(0, INT)),
    ("message.timestamp.after.max.ms", Valid::Number(0, LONG)),
    ("message.timestamp.before.max.ms", Valid::Number(0, LONG)),
    ("message.timestamp.type", TIMESTAMPS),
    ("min.cleanable.dirty.ratio", Valid::Ratio),
    ("min.compaction.lag.ms", Valid::Number(0, LONG)),
    ("min.insync.replicas", Valid::Number(1, INT)),
    ("preallocate", FLAG),
    ("retention.bytes", Valid::Limit),
    ("retention.ms", Valid::Limit),
    ("segment.bytes", Valid::Number(1 << 20, INT)),
    ("segment.index.bytes", Valid::Number(24, INT)),
    ("segment.jitter.ms", Valid::Number(0, LONG)),
    ("segment.ms", Valid::Time(1)),
    ("unclean.leader.election.enable", FLAG),
];

/// The settings of brokers that clients notice.
const OF_BROKERS: [(&str, Valid); 16] = [
    ("auto.create.topics.enable", FLAG),
    ("compression.type", CODEC),
    ("delete.topic.enable", FLAG),
    ("fetch.max.bytes", Valid::Number(1024, INT)),
    ("group.max.session.timeout.ms", Valid::Number(1, INT)),
    ("group.max.size", Valid::Number(1, INT)),
    ("group.min.session.timeout.ms", Valid::Number(0, INT)),
    ("log.cleanup.policy", Valid::Policy),
    ("log.message.timestamp.after.max.ms", Valid::Number(0, LONG)),
    ("log.message.timestamp.before.max.ms", Valid::Number(0, LONG)),
    ("log.message.timestamp.type", TIMESTAMPS),
    ("message.max.bytes", Valid::Number(0, INT)),
    ("num.partitions", Valid::Number(1, INT)),
    ("offset.metadata.max.bytes", Valid::Number(0, INT)),
    ("socket.request.max.bytes", Valid::Number(1, INT)),
    ("transaction.max.timeout.ms", Valid::Number(1, INT)),
];

type Settings = BTreeMap<String, String>;

impl Valid {
    /// The value as Kafka takes it; `None` if it has nothing like it.
    fn translate(self, value: &str) -> Option<String> {
        let number = value.parse::<i128>().ok();
        match self {
            Self::Number(least, most) => number
                .filter(|number| *number >= least)
                .map(|number| number.min(most).to_string()),
            Self::Time(_) if number? < 0 => Some(CENTURY.to_string()),
            Self::Time(least) => Self::Number(least, LONG).translate(value),
            Self::Limit => Some(number?.clamp(-1, LONG).to_string()),
            Self::Ratio => value
                .parse()
                .is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio))
                .then(|| value.to_owned()),
            Self::Word(words) => {
                let value = if value == "none" { "uncompressed" } else { value };
                words
                    .iter()
                    .find(|word| word.eq_ignore_ascii_case(value))
                    .map(|word| (*word).to_owned())
            }
            Self::Policy => {
                let named = Vec::from_iter(value.split(',').map(|policy| policy.trim().to_ascii_lowercase()));
                let is_valid = |policy: &String| policy == "compact" || policy == "delete";
                match &named[..] {
                    [one, other] if one != other && named.iter().all(is_valid) => Some(named.join(",")),
                    [first, ..] => named
                        .iter()
                        .all(|policy| policy == first && is_valid(policy))
                        .then(|| first.clone()),
                    [] => None,
                }
            }
        }
    }
}

/// Translates the settings of a topic, and returns the keys of those that it has removed.
pub fn of_topic(settings: &mut Settings) -> Vec<String> {
    // Nothing is deleted and nothing compacted. Before 4.2, Kafka has no policy for that.
    if settings
        .get("cleanup.policy")
        .is_some_and(|policy| policy.is_empty() || policy.eq_ignore_ascii_case("none"))
    {
        let keeping = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        settings.extend(keeping.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    let mut removed = translate(settings, &OF_TOPICS);
    let lag = |end: &str| settings.get(&format!("{end}.compaction.lag.ms"))?.parse::<i64>().ok();
    if lag("min").zip(lag("max")).is_some_and(|(min, max)| min > max) {
        removed.extend(settings.remove_entry("max.compaction.lag.ms").map(|(key, _)| key));
    }
    removed
}

/// Keeps and translates the settings of a broker that clients notice.
pub fn of_broker(settings: &mut Settings) {
    translate(settings, &OF_BROKERS);
}

/// The keys that [`of_broker`] keeps.
pub fn keys_of_brokers() -> impl Iterator<Item = &'static str> {
    OF_BROKERS.into_iter().map(|(key, _)| key)
}

fn translate(settings: &mut Settings, known: &[(&str, Valid)]) -> Vec<String> {
    let removed = settings.extract_if(.., |key, value| {
        let valid = known.iter().find(|(known, _)| known == key);
        valid
            .and_then(|(_, valid)| valid.translate(value.trim()))
            .map(|translated| *value = translated)
            .is_none()
    });
    removed.map(|(key, _)| key).collect()
}

#[test]
fn the_values_of_other_brokers_are_translated_or_left_out() {
    for (given, expected) in [
        ("compression.type=none", "compression.type=uncompressed"),
        (
            "cleanup.policy=none retention.ms=5",
            "cleanup.policy=delete retention.bytes=-1 retention.ms=-1",
        ),
        ("cleanup.policy=Compact,delete", "cleanup.policy=compact,delete"),
        (
            "delete.retention.ms=-1 segment.ms=-1",
            "delete.retention.ms=3155760000000 segment.ms=3155760000000",
        ),
        (
            "segment.bytes=4294967296 retention.ms=-5",
            "retention.ms=-1 segment.bytes=2147483647",
        ),
        (
            "min.compaction.lag.ms=9 max.compaction.lag.ms=1",
            "min.compaction.lag.ms=9",
        ),
        (
            "segment.ms=0 flush.ms= min.cleanable.dirty.ratio=-1 redpanda.remote.read=true cleanup.policy=other",
            "",
        ),
    ] {
        let pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
        let mut settings = Settings::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        of_topic(&mut settings);
        assert_eq!(
            Vec::from_iter(settings.iter().map(|(key, value)| format!("{key}={value}"))).join(" "),
            expected
        );
    }
}
