//! Where a node listens, and whom it calls, by its container's definition and its configuration files.

use std::collections::BTreeMap;

use kbo_kafka::settings::properties::parse_properties;
use serde_json::Value;

use super::container::strings;
use super::text::{Endpoint, mentions};

/// Text files of a node's configuration, by their paths in its archive. Each byte is a character, as for Java.
pub(super) type Texts = BTreeMap<String, String>;

/// The files that images read if their command names none.
const USUAL_FILES: [&str; 2] = ["server.properties", "kafka.properties"];

/// The addresses in a node's settings. If a key is set in several places, all count: which one wins depends on the
/// image, and none may lead to the original.
#[derive(Debug, Clone, Default)]
pub(super) struct Listening {
    /// `listeners`
    pub(super) bound: Vec<Endpoint>,
    /// `advertised.listeners`
    pub(super) advertised: Vec<Endpoint>,
    /// `controller.quorum.voters` with their ids, and `controller.quorum.bootstrap.servers`.
    pub(super) controllers: Vec<(Option<i32>, Endpoint)>,
    /// The listeners from which brokers fetch, in upper case; empty if that is left to Kafka's default.
    pub(super) among_brokers: Vec<String>,
    pub(super) has_keystore: bool,
    pub(super) has_remote_storage: bool,
    /// `log.retention.*` and `log.cleanup.policy`
    pub(super) retention: BTreeMap<String, String>,
}

impl Listening {
    /// `body` is the request that creates the container.
    pub(super) fn of(body: &Value, texts: &Texts) -> Self {
        let command = strings(&body["Entrypoint"]).chain(strings(&body["Cmd"]));
        let words: Vec<&str> = command
            .flat_map(|part| part.split([' ', '\n', '\t', '"', '\'']))
            .collect();
        let mut found = Self::default();
        for (path, text) in texts {
            let name = file_name(path);
            let is_named = name.ends_with(".properties") && words.iter().any(|word| file_name(word) == name);
            if is_named || USUAL_FILES.contains(&name) {
                parse_properties(text)
                    .iter()
                    .for_each(|(key, value)| found.note(key, value));
            }
        }
        for (name, value) in strings(&body["Env"]).filter_map(|entry| entry.split_once('=')) {
            if let Some(key) = name.strip_prefix("KAFKA_CFG_").or(name.strip_prefix("KAFKA_")) {
                found.note(&key.to_ascii_lowercase().replace('_', "."), value);
            }
        }
        // `--override KEY=VALUE`
        for (key, value) in words.iter().filter_map(|word| word.split_once('=')) {
            found.note(key, value);
        }
        found
    }

    fn note(&mut self, key: &str, value: &str) {
        match key {
            "listeners" => self.bound.extend(endpoints(value)),
            "advertised.listeners" => self.advertised.extend(endpoints(value)),
            "controller.quorum.voters" | "controller.quorum.bootstrap.servers" => {
                for voter in value.split(',') {
                    let id = voter.split_once('@').and_then(|(id, _)| id.trim().parse().ok());
                    self.controllers.extend(endpoints(voter).map(|endpoint| (id, endpoint)));
                }
            }
            "inter.broker.listener.name" | "security.inter.broker.protocol" => {
                self.among_brokers.push(value.trim().to_ascii_uppercase());
            }
            "remote.log.storage.system.enable" => self.has_remote_storage |= value.trim().eq_ignore_ascii_case("true"),
            "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" | "log.cleanup.policy" => {
                self.retention.insert(key.to_owned(), value.to_owned());
            }
            _ => self.has_keystore |= key.contains("ssl.keystore."),
        }
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn endpoints(value: &str) -> impl Iterator<Item = Endpoint> + use<> {
    mentions(value)
        .into_iter()
        .filter_map(|(host, port)| Some((host, port?)))
}
