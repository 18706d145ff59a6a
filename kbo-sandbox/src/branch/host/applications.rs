//! Applications that have topics in the backup, and state or effects outside Kafka. A branch cannot isolate those.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ports::node::NodeError;
use kbo_core::ports::topics::PartitionName;
use kbo_core::restore::served::Expectation;
use kbo_core::text::{clip, one_line, some_of};
use kbo_node::data::partitions::Template;

use crate::branch::{Purpose, is_record_of_connect};

/// The bytes that are read to recognise such a topic, and to find its connectors.
const GLANCE: u64 = 64 << 10;
const WHOLE: u64 = 64 << 20;

/// Empties the config topics of Kafka Connect unless they are asked for, and returns warnings.
pub(crate) fn isolate(
    template: &mut Template,
    expectation: &mut Expectation,
    purpose: Purpose,
) -> Result<Vec<String>, NodeError> {
    let mut topics = BTreeMap::<String, usize>::new();
    for name in template.partitions() {
        *topics.entry(name.topic.clone()).or_default() += 1;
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
        let Some(names) = (partitions == 1).then(|| connectors(template, &topic)).flatten() else {
            continue;
        };
        let fate = if purpose.has_connect_configs {
            "a worker would run them against the original's targets and sources"
        } else {
            template.empty(&PartitionName::new(&topic, 0))?;
            expectation.empty(&topic);
            "it is empty here, because it has their passwords and a worker would run them; --connect-configs keeps its records"
        };
        if !names.is_empty() {
            let names = some_of(&names);
            warnings.push(format!(
                "the topic {topic} has connectors of Kafka Connect ({names}); {fate}"
            ));
        }
    }
    Ok(warnings)
}

/// The connectors that are not deleted, if the topic has the records of Connect. Their settings have secrets, so only names are taken.
fn connectors(template: &Template, topic: &str) -> Option<Vec<String>> {
    let (partition, mut is_connects, mut names) = (PartitionName::new(topic, 0), false, BTreeSet::new());
    // A glance shows no record if the first batch is longer.
    for bytes in [GLANCE, WHOLE / 4] {
        let mut has_record = false;
        template.read_head(&partition, bytes, &mut |record| {
            (has_record, is_connects) = (true, is_connects || is_record_of_connect(record));
        });
        if has_record {
            break;
        }
    }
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
