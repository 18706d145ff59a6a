//! Recognises brokers that speak Kafka's protocol, and do not keep their data as Kafka with KRaft does.

use kbo_kafka::settings::config::{TO_KRAFT, WITH_ZOOKEEPER};

use super::Ignored;
use super::judge::InspectedContainer;

const NOT_KAFKA: &str = "and kbo needs Apache Kafka with KRaft";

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
pub(super) fn other_broker(seen: &InspectedContainer) -> Option<String> {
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
    Some(format!("it runs {broker}, {NOT_KAFKA}"))
}

impl Ignored {
    /// What to do, if it is a broker with which kbo does not work.
    pub fn remedy(&self) -> Option<&'static str> {
        let other = "`kbo capture` saves its records for tests; use its own tools for backups, or replace it by the image apache/kafka";
        let remedies = [(WITH_ZOOKEEPER, TO_KRAFT), (NOT_KAFKA, other)];
        remedies
            .into_iter()
            .find_map(|(why, remedy)| self.why.ends_with(why).then_some(remedy))
    }
}
