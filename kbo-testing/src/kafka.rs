//! Kafka's behaviour in the fake cluster: a quorum of the listening controllers, brokers that need it, and ISRs that
//! take time.

use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::ports::kafka::RECENT;
use kbo_core::ports::node::{
    BrokerState, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind, PartitionState, QuorumState,
};
use kbo_core::ports::topics::PartitionName;

use super::cluster::World;
use super::state::NodeState;

impl World {
    fn controllers(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes.values().filter(|node| node.role.is_controller())
    }

    /// Whether a majority of the controllers is listening.
    pub(super) fn is_operational(&self, now: Duration) -> bool {
        let listening = self.controllers().filter(|node| node.votes(now)).count();
        listening * 2 > self.controllers().count()
    }

    pub(super) fn serves(&self, node: &NodeState, now: Duration) -> bool {
        node.is_broker() && node.listens(now) && self.is_operational(now)
    }

    pub(super) fn answer(
        &self,
        name: &NodeName,
        question: KafkaQuestion,
        now: Duration,
    ) -> Result<KafkaAnswer, NodeError> {
        let node = &self.nodes[name];
        if question == KafkaQuestion::Topics {
            return Ok(KafkaAnswer::Topics(String::new()));
        }
        if !node.listens(now) {
            let why = "connection refused".to_owned();
            return Ok(match node.tells_progress && node.container.is_up() {
                true => KafkaAnswer::Loading {
                    loaded: now.saturating_sub(node.since).as_secs() / 10,
                    of: node.boots_in.as_secs() / 10,
                    why: why.into(),
                },
                false => KafkaAnswer::NotYet(why.into()),
            });
        }
        match question {
            KafkaQuestion::Quorum if node.role.is_controller() => Ok(self.quorum(node, now)),
            KafkaQuestion::Quorum => Err(NodeError::new(
                NodeErrorKind::State,
                format!("{name} is not a controller"),
            )),
            _ if !node.is_broker() => Err(NodeError::new(NodeErrorKind::State, format!("{name} is not a broker"))),
            _ if !self.serves(node, now) => Ok(KafkaAnswer::NotYet("fenced".into())),
            KafkaQuestion::Alive | KafkaQuestion::Topics => Ok(KafkaAnswer::Alive),
            KafkaQuestion::ClientEndpoints => Ok(KafkaAnswer::ClientEndpoints(Default::default())),
            KafkaQuestion::AnonymousWrites => Ok(KafkaAnswer::AnonymousWrites(self.anonymous_writes(now))),
            KafkaQuestion::Brokers => Ok(KafkaAnswer::Brokers(self.brokers(now))),
            KafkaQuestion::Partitions => Ok(KafkaAnswer::Partitions(self.partitions_at(now))),
        }
    }

    /// The offset of a producer's last batch is the second in which it was written.
    fn anonymous_writes(&self, now: Duration) -> Vec<(PartitionName, i64)> {
        let last = |(topic, companion): &(String, Option<NodeName>)| {
            let companion = companion.as_ref().map(|name| &self.nodes[name]);
            let at = companion.filter(|it| !it.container.is_up()).map_or(now, |it| it.since);
            (now < at + RECENT).then(|| (PartitionName::new(topic, 0), at.as_secs().cast_signed()))
        };
        self.anonymous_producers.iter().filter_map(last).collect()
    }

    fn quorum(&self, node: &NodeState, now: Duration) -> KafkaAnswer {
        let leader = self
            .controllers()
            .find(|node| node.listens(now) && now >= self.elects_until)
            .map(|node| node.node_id);
        if leader != Some(node.node_id) {
            return KafkaAnswer::NotLeader(leader);
        }
        // A leader reports the last offset that a voter has fetched from it, and that stays near the end for minutes.
        let has_fetched = |voter: &NodeState| {
            let was_led = node.since.saturating_add(node.boots_in) < voter.listened_until;
            voter.listens(now) || was_led && now.saturating_sub(voter.listened_until) < Duration::from_secs(240)
        };
        let is_new = now < self.gathers_until;
        let end = |voter: &NodeState| if has_fetched(voter) && !is_new { 1000 } else { -1 };
        let operational = self.is_operational(now);
        KafkaAnswer::Quorum(QuorumState {
            leader_id: if operational { node.node_id } else { -1 },
            epoch: 1,
            high_watermark: if operational { 1000 } else { -1 },
            voters: (self.controllers().map(|node| (node.node_id, end(node))))
                .chain(self.strange_voters.iter().copied())
                .collect(),
        })
    }

    fn brokers(&self, now: Duration) -> Vec<BrokerState> {
        let nodes = self.nodes.values().filter(|node| node.is_broker());
        let own = nodes.map(|node| BrokerState {
            id: node.node_id,
            address: format!("10.0.0.{}:9092", node.node_id),
            fenced: !self.serves(node, now),
        });
        own.chain(self.strangers.iter().cloned()).collect()
    }

    pub(super) fn partitions_at(&self, now: Duration) -> Vec<PartitionState> {
        let in_sync = |id: &i32| {
            self.nodes.values().any(|node| {
                let joined = node
                    .in_sync_after
                    .is_some_and(|after| now >= node.since + node.boots_in + after);
                // A replica that never left is in sync. Only a start puts a broker out of sync.
                node.node_id == *id && self.serves(node, now) && (joined || node.since.is_zero())
            })
        };
        let state = |(topic, partition, replicas): &(String, i32, Vec<i32>)| {
            let isr: Vec<i32> = replicas.iter().copied().filter(in_sync).collect();
            let serving = |id: &i32| {
                self.nodes
                    .values()
                    .any(|node| node.node_id == *id && self.serves(node, now))
            };
            PartitionState {
                topic: topic.clone(),
                partition: *partition,
                leader: isr
                    .first()
                    .copied()
                    .or_else(|| replicas.iter().copied().find(serving))
                    .unwrap_or(-1),
                replicas: replicas.clone(),
                isr,
                offline: vec![],
            }
        };
        self.partitions.iter().map(state).collect()
    }
}
