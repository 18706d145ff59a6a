//! Reads what a cluster holds, while it serves.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use crate::inventory::Node;
use crate::orchestrator::{Orchestrator, Prepared};
use crate::ports::node::{KafkaAnswer, KafkaQuestion, PartitionState};
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::restore::served::{AT_ONCE as TOPICS_AT_ONCE, Baseline, DrawnPort, Ends, Formats};

/// A look that takes longer is given up. No run fails for want of one.
pub(super) const LOOK: Duration = Duration::from_secs(30);

impl Orchestrator {
    /// What the cluster holds before this run; `None` unless it stops or starts nodes of Kafka.
    pub(crate) async fn baseline(&self, prepared: &Prepared) -> Option<Box<Baseline>> {
        let (plan, facts) = (&prepared.plan, &prepared.facts);
        let stops = self.cluster.start_order().iter().any(|node| plan.stops(&node.name));
        if !stops && plan.started_nodes().next().is_none() {
            return None;
        }
        let mut baseline = Baseline {
            ports: facts.reached().flat_map(DrawnPort::all).collect(),
            ..Baseline::default()
        };
        for (name, node) in facts.reached() {
            let meta = node.log_dirs.iter().find_map(|dir| dir.meta.as_ref());
            if let Some((meta, formats)) = meta.zip(Formats::of(node)) {
                baseline.cluster_id.clone_from(&meta.cluster_id);
                baseline.nodes.insert(name.clone(), formats);
            }
        }
        let up = self.cluster.select(|node| stops && facts.was_up(&node.name));
        if let Some(partitions) = facts.partitions.as_ref().filter(|_| stops) {
            // The run itself replaces these.
            let own = plan.topics.as_ref().map(|topics| topics.names()).unwrap_or_default();
            let others = partitions.iter().filter(|one| !own.contains(&one.topic));
            (baseline.topics, baseline.doubt) = self.ends(&up, others).await;
            baseline.metadata_end = self.metadata_end(&up).await;
        } else if up.iter().any(|node| node.role.is_broker()) {
            baseline.doubt = Some("no broker answered before the stop".to_owned());
        }
        Some(Box::new(baseline))
    }

    /// The ends of the topics with these partitions, and why some may be missing.
    pub(super) async fn ends(
        &self,
        up: &[&Node],
        partitions: impl Iterator<Item = &PartitionState>,
    ) -> (Ends, Option<String>) {
        let names = Vec::from_iter(BTreeSet::from_iter(partitions.map(|one| one.topic.clone())));
        let brokers: Vec<&&Node> = up.iter().filter(|node| node.role.is_broker()).collect();
        let (mut ends, mut doubt) = (Ends::default(), None);
        for some in names.chunks(TOPICS_AT_ONCE) {
            let request = ServingRequest::Topics(some.to_vec());
            let asked = brokers
                .iter()
                .map(|node| self.within(LOOK, self.ask_node(&node.name, &request)));
            for answer in join_all(asked.collect::<Vec<_>>()).await {
                let why = match answer {
                    Some(Ok(ServingAnswer::Topics(told))) => ends.add(told),
                    Some(Err(error)) => Some(error.to_string()),
                    _ => Some("a broker did not answer before the stop".to_owned()),
                };
                doubt = doubt.or(why);
            }
        }
        (ends, doubt)
    }

    /// The high watermark of the metadata log, from the quorum's leader.
    pub(super) async fn metadata_end(&self, up: &[&Node]) -> Option<i64> {
        let controllers = up.iter().filter(|node| node.role.is_controller());
        let asked = controllers.map(|node| self.within(LOOK, self.kafka(node, KafkaQuestion::Quorum)));
        let answers = join_all(asked.collect::<Vec<_>>()).await.into_iter();
        let ends = answers.filter_map(|answer| match answer?.ok()? {
            KafkaAnswer::Quorum(quorum) => Some(quorum.high_watermark),
            _ => None,
        });
        ends.max().filter(|end| *end >= 0)
    }
}
