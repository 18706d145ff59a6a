//! The local state of the Kafka Streams applications in a companion. It is mostly a cache of topics, so it must not outlive their restore.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The directory of one application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamsState {
    /// Its path in the container, which ends with the `application.id`.
    pub dir: String,
    /// The id that Streams has given this instance. Companions that share a volume see the same.
    pub process: String,
    /// The names of its stores, except global ones, which always have a topic.
    pub stores: BTreeSet<String>,
    /// The topics in its checkpoints. A table's source topic may serve as its changelog.
    pub checkpointed: BTreeSet<String>,
    /// Whether it is within the companion's configured data.
    pub is_in_data: bool,
    /// Whether kbo cannot set it aside. If only the engine sees it, `dir` is a whole `state.dir`.
    pub is_unreached: bool,
    /// Whether `dir` is a mount or the layer that kbo could not search to its end. It may have no state at all.
    #[serde(default)]
    pub is_unsearched: bool,
}

impl StreamsState {
    /// One that kbo can set aside, outside the companion's data.
    pub fn new(dir: String, stores: BTreeSet<String>) -> Self {
        Self {
            dir,
            stores,
            ..Self::default()
        }
    }

    /// One that it cannot.
    pub fn unreached(dir: String) -> Self {
        Self {
            dir,
            is_unreached: true,
            ..Self::default()
        }
    }

    /// A directory that may hold some.
    pub fn unsearched(dir: String) -> Self {
        Self {
            is_unsearched: true,
            ..Self::unreached(dir)
        }
    }

    fn application(&self) -> &str {
        self.dir.rsplit('/').next().unwrap_or_default()
    }

    /// Whether this may be a topic of the application.
    pub(crate) fn owns(&self, topic: &str) -> bool {
        let rest = topic.strip_prefix(self.application());
        !self.is_unreached && rest.is_some_and(|rest| rest.starts_with('-'))
    }

    /// The stores that have no changelog among these topics.
    pub(crate) fn unlogged(&self, topics: &BTreeSet<&str>) -> Vec<String> {
        let application = self.application();
        let is_logged = |store: &&String| topics.contains(&*format!("{application}-{store}-changelog"));
        let unlogged = Vec::from_iter(self.stores.iter().filter(|store| !is_logged(store)).cloned());
        let is_source = |topic: &&String| !topic.ends_with("-changelog") && topics.contains(topic.as_str());
        let sources = self.checkpointed.iter().filter(is_source).count();
        if sources >= unlogged.len() { vec![] } else { unlogged }
    }
}

#[test]
fn a_store_counts_as_logged_only_by_a_topic_of_this_cluster() {
    let mut state = StreamsState::new("/state/app".to_owned(), ["counts", "table"].map(str::to_owned).into());
    state.checkpointed = ["app-counts-changelog", "source"].map(str::to_owned).into();
    assert_eq!(state.unlogged(&["app-counts-changelog", "source"].into()), [""; 0]);
    assert_eq!(state.unlogged(&["app-counts-changelog"].into()), ["table"]);
    assert_eq!(state.unlogged(&["other-counts-changelog"].into()), ["counts", "table"]);
}
