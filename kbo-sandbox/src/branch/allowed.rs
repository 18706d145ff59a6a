//! Which of a broker's settings a branch takes: from its backup, from a seed file, or from `--set`.

use crate::drill::is_left_out;

/// What one node needs, whatever the cluster had.
pub(super) const ONE_NODE: &str = "node.id=1 process.roles=broker,controller controller.listener.names=CONTROLLER default.replication.factor=1 \
    min.insync.replicas=1 offsets.topic.replication.factor=1 transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1 \
    share.coordinator.state.topic.replication.factor=1 share.coordinator.state.topic.min.isr=1";

/// The topics of Kafka's coordinators, each with the setting for its number of partitions. One node starts sooner with a single one.
pub(super) const OF_COORDINATORS: [(&str, &str); 3] = [
    (kbo_core::topics::COMMITS, "offsets.topic.num.partitions"),
    ("__transaction_state", "transaction.state.log.num.partitions"),
    ("__share_group_state", "share.coordinator.state.topic.num.partitions"),
];

/// Why a branch cannot have a setting that somebody asks for; `None` if it can.
pub fn objection(key: &str, value: &str) -> Option<&'static str> {
    let mut own = ONE_NODE
        .split_whitespace()
        .filter_map(|pair| Some(pair.split_once('=')?.0));
    if own.any(|own| own == key) || OF_COORDINATORS.iter().any(|(_, own)| *own == key) {
        Some("a branch is one node, and needs its own value")
    } else if is_left_out(key) {
        Some("it is about addresses, files, logins or plugins, and a branch has its own to stay isolated")
    } else if !is_of_kafka(key) {
        Some("it is none of the broker's settings that a branch takes")
    } else if !is_plain(value) {
        Some("the value must be a number, a word or a list of words, and cannot name a plugin")
    } else {
        None
    }
}

/// Whether a broker's property is a setting of Kafka. The properties of a container also come from variables such as `KAFKA_OPTS`, which
/// an image must not inherit: they name files that it lacks, and may have secrets.
pub(super) fn is_of_kafka(key: &str) -> bool {
    const FAMILIES: &str = "auto. compression. connections. delete. fetch. group. log. max. message. num. offset. offsets. producer. \
        queued. replica. request. share. socket. transaction. transactional. unstable.";
    FAMILIES.split_whitespace().any(|family| key.starts_with(family))
        && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '.')
}

/// Whether a value is plain: start scripts copy it into a file as it is, and the name of a class would load a plugin.
pub(super) fn is_plain(value: &str) -> bool {
    let is_plugin = |word: &str| {
        word.contains('.')
            && word.parse::<f64>().is_err()
            && word.starts_with(char::is_alphabetic)
            && !word.starts_with("org.apache.kafka.")
    };
    !value.is_empty()
        && value
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || " ,._-+:".contains(c))
        && !value.split([',', ' ']).any(is_plugin)
}

#[test]
fn no_setting_breaks_the_isolation_or_loads_a_plugin() {
    let is_taken = |pair: &str| {
        pair.split_once('=')
            .is_some_and(|(key, value)| objection(key, value).is_none())
    };
    for pair in [
        "auto.create.topics.enable=false",
        "log.cleanup.policy=compact, delete",
        "group.initial.rebalance.delay.ms=3000",
    ] {
        assert!(is_taken(pair), "{pair}");
    }
    for pair in [
        "advertised.listeners=PLAINTEXT://real:9092",
        "log.dirs=/",
        "controller.quorum.voters=1@real:9093",
        "offsets.topic.replication.factor=3",
        "offsets.topic.num.partitions=3",
        "replica.selector.class=Mine",
        "group.consumer.assignors=com.example.Mine",
        "num.partitions=1\nlog.dirs=/",
        "num.partitions=",
    ] {
        assert!(!is_taken(pair), "{pair}");
    }
}
