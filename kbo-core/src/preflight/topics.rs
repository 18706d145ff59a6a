//! The effective settings of topics: their own, else the dynamic defaults of all brokers, else those in the brokers'
//! files.

use std::collections::BTreeMap;

use crate::ids::NodeName;
use crate::ports::node::{NodeError, NodeFacts, PartitionState, TopicSettings, TopicSetup};

/// The known settings of all topics.
pub(crate) struct Topics<'a> {
    own: BTreeMap<&'a str, TopicSetup>,
    /// Settings of topics without their own.
    others: TopicSetup,
}

impl<'a> Topics<'a> {
    /// Uses the node whose copy of the metadata log is the most recent.
    pub(crate) fn of(facts: &'a BTreeMap<NodeName, Result<NodeFacts, NodeError>>) -> Self {
        let told = facts
            .values()
            .flatten()
            .filter_map(|facts| facts.topics.as_ref()?.as_ref().ok());
        Self::according_to(told.max_by_key(|settings| settings.end), facts)
    }

    /// Uses this copy of the metadata log.
    pub(crate) fn according_to(
        settings: Option<&'a TopicSettings>,
        facts: &BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
    ) -> Self {
        let topics = settings.into_iter().flat_map(|settings| &settings.topics);
        let mut own: BTreeMap<&str, TopicSetup> = topics.map(|(name, setup)| (name.as_str(), *setup)).collect();
        let live = own.remove("").unwrap_or_default();
        let files = || {
            facts
                .values()
                .flatten()
                .filter_map(|facts| facts.kafka.as_ref()?.as_ref().ok())
        };
        let others = TopicSetup {
            unclean_elections: live
                .unclean_elections
                .or_else(|| Some(files().any(|setup| setup.unclean_elections))),
            min_isr: live.min_isr.or_else(|| files().filter_map(|setup| setup.min_isr).max()),
            ..live
        };
        Self { own, others }
    }

    /// Whether a replica outside the partition's ISR may become its leader.
    pub(crate) fn elects_uncleanly(&self, partition: &PartitionState) -> bool {
        self.get(&partition.topic, |setup| setup.unclean_elections) == Some(true)
    }

    /// Whether the partition has fewer replicas in sync than `min.insync.replicas`.
    pub(crate) fn is_under_min_isr(&self, partition: &PartitionState) -> bool {
        let wanted = self.get(&partition.topic, |setup| setup.min_isr);
        wanted.is_some_and(|wanted| partition.isr.len() < wanted.min(partition.replicas.len()))
    }

    /// The effective setting of a topic.
    fn get<T>(&self, topic: &str, setting: impl Fn(&TopicSetup) -> Option<T>) -> Option<T> {
        let own = self.own.get(topic).and_then(&setting);
        own.or_else(|| setting(&self.others))
    }

    /// What a backup lacks if topics use tiered storage.
    pub(crate) fn remote_segments(&self) -> Option<String> {
        let remote = self.with(|setup| setup.remote_storage);
        let text = "the segments in remote storage (remote.storage.enable) are not in the backup";
        (!remote.is_empty()).then(|| format!("{text}: {}", crate::text::some_of(&remote)))
    }

    /// Names of the topics for which a setting is enabled, dynamic defaults included.
    pub(crate) fn with(&self, setting: impl Fn(&TopicSetup) -> Option<bool>) -> Vec<String> {
        let is_on = |setup: &TopicSetup| setting(setup) == Some(true);
        let own = self.own.iter().filter(|(_, setup)| is_on(setup));
        let own = own.map(|(name, _)| (*name).to_owned());
        let others = is_on(&self.others).then(|| "all topics without their own setting".to_owned());
        others.into_iter().chain(own).collect()
    }
}

/// The error if no node could report topic settings.
pub(super) fn unknown(facts: &BTreeMap<NodeName, Result<NodeFacts, NodeError>>) -> Option<&NodeError> {
    let mut told = facts.values().flatten().filter_map(|facts| facts.topics.as_ref());
    let first = told.next()?.as_ref().err()?;
    told.all(Result::is_err).then_some(first)
}
