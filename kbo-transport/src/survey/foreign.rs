//! Recognises brokers that speak Kafka's protocol, and do not keep their data as Kafka with KRaft does.

use kbo_kafka::settings::config::TO_KRAFT;

use super::judge::InspectedContainer;
use super::{Ignored, NoNode, OtherBroker};

/// What their images or programs are called, and their names.
const BROKERS: [(&str, &str); 6] = [
    ("redpanda", "Redpanda"),
    ("warpstream", "WarpStream"),
    ("bufstream", "Bufstream"),
    ("tansu", "Tansu"),
    ("pulsar", "Pulsar"),
    ("eventhubs-emulator", "the emulator of Event Hubs"),
];

/// Tools that come under the same names.
const TOOLS: [&str; 5] = ["console", "connect", "operator", "manager", "exporter"];

/// Why a container is no node, if it runs another broker.
pub(super) fn other_broker(seen: &InspectedContainer) -> Option<NoNode> {
    fn base(path: &str) -> &str {
        path.rsplit('/').next().unwrap_or(path)
    }
    let words: Vec<&str> = seen
        .process
        .command
        .iter()
        .flat_map(|word| word.split_whitespace())
        .collect();
    let started = words.windows(2).filter(|pair| pair[1] == "start").map(|pair| pair[0]);
    let programs = seen.processes.iter().filter_map(|line| line.split_whitespace().next());
    let names = programs
        .chain(started)
        .chain(words.first().copied())
        .chain([seen.image.as_str()])
        .map(base);
    let names: Vec<&str> = names
        .filter(|name| !TOOLS.iter().any(|tool| name.contains(tool)))
        .collect();
    let (_, broker) = BROKERS
        .iter()
        .find(|(sign, _)| names.iter().any(|name| name.starts_with(sign)))?;
    Some(NoNode {
        why: format!("it runs {broker}, and kbo needs Apache Kafka with KRaft"),
        broker: Some(OtherBroker::NotKafka),
    })
}

impl Ignored {
    /// What to do, if it is a broker with which kbo does not work.
    pub fn remedy(&self) -> Option<&'static str> {
        self.broker.map(|broker| match broker {
            OtherBroker::WithZooKeeper => TO_KRAFT,
            OtherBroker::NotKafka => "`kbo capture` saves its records for tests; use its own tools for backups, or replace it by the image apache/kafka",
        })
    }
}
