//! What a branch has changed to suit its one node. A seed that is saved from it gets what was asked for instead.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The id of a topic. A topic that is created again has nothing of the old one.
type TopicId = [u8; 16];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Adaptations {
    /// The replication factors of the seed's topics.
    pub(super) replication: Vec<(TopicId, usize)>,
    /// Oldest first.
    pub(super) settings: Vec<Overruled>,
    /// The settings of topics for which the broker has a default of kbo's.
    pub(super) defaults: Vec<String>,
}

/// A setting that kbo has given to a topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Overruled {
    pub(super) topic: TopicId,
    pub(super) key: String,
    pub(super) made: String,
    /// `None` if the topic had no value of its own.
    pub(super) asked: Option<String>,
}

impl Adaptations {
    /// The replication factor of a topic of the seed.
    pub fn replication(&self, topic: TopicId) -> Option<usize> {
        let found = self.replication.iter().find(|(id, _)| *id == topic);
        found.map(|(_, count)| *count)
    }

    /// Takes them out of a topic's `own` settings, and out of the `effective` ones, which have the defaults too.
    pub fn undo(&self, topic: TopicId, own: &mut BTreeMap<String, String>, effective: &mut BTreeMap<String, String>) {
        let overruled = self.settings.iter().filter(|one| one.topic == topic);
        for (key, last) in BTreeMap::from_iter(overruled.map(|one| (&one.key, one))) {
            if own.get(key) == Some(&last.made) {
                own.remove(key);
                own.extend(last.asked.clone().map(|asked| (key.clone(), asked)));
                effective.remove(key);
            }
        }
        effective.retain(|key, _| !self.defaults.contains(key));
    }
}
