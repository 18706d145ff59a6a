//! Names what a branch cannot isolate: applications that have topics in the backup, and state or effects outside Kafka.

use std::collections::{BTreeMap, BTreeSet};

use kbo_archive::partitions::Template;
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::{clip, one_line, some_of};

/// How the keys in the config topic of Kafka Connect begin.
const CONNECT_KEYS: &str = "connector- task commit- target-state- session-key restart-connector- logger-cluster-";
/// The bytes that are read to recognise such a topic, and to find its connectors.
const GLANCE: u64 = 64 << 10;
const WHOLE: u64 = 64 << 20;

pub(super) fn warnings(template: &Template) -> Vec<String> {
    let mut topics = BTreeMap::<&str, usize>::new();
    for name in template.partitions() {
        *topics.entry(&name.topic).or_default() += 1;
    }
    let mut warnings = vec![];
    let of_streams = topics
        .keys()
        .filter(|name| name.ends_with("-changelog") || name.ends_with("-repartition"));
    let of_streams = Vec::from_iter(of_streams.map(ToString::to_string));
    if !of_streams.is_empty() {
        warnings.push(format!(
            "the backup has topics named like those of Kafka Streams ({}); an application's local files would carry its state \
             from one Kafka to the next; give it an empty state.dir each time",
            some_of(&of_streams)
        ));
    }
    for (topic, partitions) in topics {
        // Connect insists on one partition, and takes any name.
        let found = (partitions == 1).then(|| connectors(template, topic)).flatten();
        let what = match found {
            Some(names) if names.is_empty() => continue,
            Some(names) => format!("has connectors of Kafka Connect ({})", some_of(&names)),
            None if is_named_for_connect(topic) => "is named like the config topic of Kafka Connect".to_owned(),
            None => continue,
        };
        warnings.push(format!(
            "the topic {topic} {what}; a worker would run its connectors against the original's targets and sources; \
             give the worker another config.storage.topic, and create connectors with targets of their own"
        ));
    }
    warnings
}

/// The connectors that are not deleted, if the topic has the records of Connect. Their settings have secrets, so only names are taken.
fn connectors(template: &Template, topic: &str) -> Option<Vec<String>> {
    let (partition, mut is_connects, mut names) = (PartitionName::new(topic, 0), false, BTreeSet::new());
    template.read_head(&partition, GLANCE, &mut |record| {
        is_connects |= record.key.is_some_and(is_key_of_connect);
    });
    if !is_connects {
        return None;
    }
    template.read_head(&partition, WHOLE, &mut |record| {
        let Some(name) = record.key.and_then(|key| key.strip_prefix(b"connector-")) else {
            return;
        };
        let name = clip(&one_line(&String::from_utf8_lossy(name)), 100).into_owned();
        if record
            .value
            .is_some_and(|value| String::from_utf8_lossy(value).contains("\"properties\""))
        {
            names.insert(name);
        } else {
            names.remove(&name);
        }
    });
    Some(Vec::from_iter(names))
}

pub fn is_key_of_connect(key: &[u8]) -> bool {
    CONNECT_KEYS.split(' ').any(|start| key.starts_with(start.as_bytes()))
}

pub fn is_named_for_connect(topic: &str) -> bool {
    let words = || topic.split(['-', '_', '.']);
    words().any(|word| word == "connect") && words().any(|word| word.starts_with("config"))
}
