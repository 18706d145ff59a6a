//! The cluster as configured: nodes, roles, and the only permitted start and stop orders.

mod companion;
mod dir_spec;
mod runner;

use std::collections::BTreeMap;
use std::fmt;

pub use companion::{Companion, Member, Readiness};
pub use dir_spec::DirSpec;
pub(crate) use runner::FOR_A_USER;
pub use runner::Runner;
use serde::{Deserialize, Serialize};

use crate::ids::NodeName;

/// A node's `process.roles` in KRaft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Votes in the metadata quorum, serves no partitions.
    Controller,
    /// Serves partitions, does not vote.
    Broker,
    /// Controller and broker in one process.
    Combined,
}

impl Role {
    /// Whether the node votes in the metadata quorum.
    pub fn is_controller(self) -> bool {
        matches!(self, Role::Controller | Role::Combined)
    }

    /// Whether the node serves partitions. Such a node leaves `.kafka_cleanshutdown` in every log dir when it stops
    /// cleanly.
    pub fn is_broker(self) -> bool {
        matches!(self, Role::Broker | Role::Combined)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Controller => "controller",
            Role::Broker => "broker",
            Role::Combined => "combined",
        })
    }
}

/// A set of directories of a node or a companion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dataset {
    /// Configuration files, mounted into the container.
    Config,
    /// Kafka's `log.dirs`.
    Data,
    /// The local state of a companion's Kafka Streams applications. No backup has it, and a restore sets it aside.
    #[serde(rename = "streams_state")]
    StreamsState,
}

impl fmt::Display for Dataset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Dataset::Config => "config",
            Dataset::Data => "data",
            Dataset::StreamsState => "the Streams state",
        })
    }
}

/// A node as configured, without how it is reached: that is up to the transport.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Unique within the cluster.
    pub name: NodeName,
    /// Decides its place in the start order.
    pub role: Role,
    /// Name of its container, of its unit if it is a service, or of its pod.
    pub container: String,
    /// Whether it is a container, a service or a pod.
    #[serde(default, skip_serializing_if = "Runner::is_container")]
    pub runner: Runner,
    /// Configuration directory with Kafka's properties; `None` if the container is configured by environment variables
    /// alone.
    pub config: Option<String>,
    /// Further configuration directories by name in kbo.toml, such as `secrets` and `plugins`.
    #[serde(default)]
    pub other_config: BTreeMap<String, String>,
    /// Its `log.dirs`.
    pub data: Vec<String>,
    /// Expected `node.id` of Kafka, if the operator wants it checked.
    pub node_id: Option<i32>,
    /// The systemd unit that stops and starts the container; `None` if kbo asks the container engine.
    pub unit: Option<String>,
}

impl Node {
    /// The directories of a dataset.
    pub fn dirs(&self, dataset: Dataset) -> Vec<String> {
        match dataset {
            Dataset::Config => self.config.iter().chain(self.other_config.values()).cloned().collect(),
            Dataset::StreamsState => vec![],
            Dataset::Data => self.data.clone(),
        }
    }

    /// Names of the directories that [`Self::dirs`] lists, in the same order. `None` for log dirs and for the directory
    /// with Kafka's properties.
    pub fn dir_names(&self, dataset: Dataset) -> Vec<Option<String>> {
        match dataset {
            Dataset::StreamsState => vec![],
            Dataset::Config => (self.config.iter().map(|_| None))
                .chain(self.other_config.keys().cloned().map(Some))
                .collect(),
            Dataset::Data => vec![None; self.data.len()],
        }
    }

    /// All directories of the node.
    pub fn all_dirs(&self) -> Vec<String> {
        [self.dirs(Dataset::Config), self.dirs(Dataset::Data)].concat()
    }
}

/// The nodes of a cluster in start order: all controllers and combined nodes before all brokers. Its companions follow them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    nodes: Vec<Node>,
    companions: Vec<Companion>,
    /// `restore.keep_config`
    pub(crate) keeps_config: bool,
}

/// Why a list of nodes is not a valid cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCluster {
    /// No node at all.
    #[error("no node is configured")]
    Empty,
    /// There is no controller.
    #[error("no node has the role controller or combined: a KRaft cluster has at least one")]
    NoController,
    /// There is no broker.
    #[error("no node has the role broker or combined")]
    NoBroker,
    /// Two nodes have the same name.
    #[error("two nodes are named {0}")]
    Duplicate(NodeName),
    /// The start order names an unknown node.
    #[error("the start order names {0}, which is not a node")]
    Unknown(String),
    /// The start order lacks a node.
    #[error("the start order leaves out {0}")]
    LeftOut(NodeName),
    /// The start order names a node twice.
    #[error("the start order names {0} twice")]
    Twice(NodeName),
    /// The start order puts a broker before a controller.
    #[error("the start order has the broker {broker} before the controller {controller}")]
    BrokerFirst {
        /// The broker that comes too early.
        broker: NodeName,
        /// The controller that comes too late.
        controller: NodeName,
    },
}

impl InvalidCluster {
    /// The key in kbo.toml that is wrong.
    pub fn key(&self) -> &'static str {
        match self {
            Self::Empty | Self::NoController | Self::NoBroker | Self::Duplicate(_) => "[[node]]",
            Self::Unknown(_) | Self::LeftOut(_) | Self::Twice(_) | Self::BrokerFirst { .. } => "order.startup",
        }
    }

    /// What to change in kbo.toml.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Empty => "add a [[node]] table for each node of the cluster",
            Self::NoController => "set role = \"controller\" (or \"combined\") on the nodes that vote",
            Self::NoBroker => "set role = \"broker\" (or \"combined\") on the nodes that serve clients",
            Self::Duplicate(_) => "give each [[node]] a unique name",
            Self::Unknown(_) | Self::LeftOut(_) | Self::Twice(_) => "name every [[node]] exactly once",
            Self::BrokerFirst { .. } => "put controllers and combined nodes before brokers",
        }
    }
}

impl Cluster {
    /// A cluster of `nodes` in start order: as in `startup` if given, else controllers, combined nodes, brokers, each
    /// in the order of `nodes`.
    ///
    /// # Errors
    /// Fails if there is no controller or no broker, or if `startup` does not match the nodes or puts a broker before a
    /// controller.
    pub fn new(nodes: Vec<Node>, startup: Option<&[String]>) -> Result<Self, InvalidCluster> {
        if nodes.is_empty() {
            return Err(InvalidCluster::Empty);
        }
        for (index, node) in nodes.iter().enumerate() {
            if nodes[..index].iter().any(|earlier| earlier.name == node.name) {
                return Err(InvalidCluster::Duplicate(node.name.clone()));
            }
        }
        if !nodes.iter().any(|node| node.role.is_controller()) {
            return Err(InvalidCluster::NoController);
        }
        if !nodes.iter().any(|node| node.role.is_broker()) {
            return Err(InvalidCluster::NoBroker);
        }
        let nodes = match startup {
            None => {
                // The broker part of a combined node needs a quorum while it stops, so it stops before the dedicated
                // controllers.
                let mut nodes = nodes;
                nodes.sort_by_key(|node| match node.role {
                    Role::Controller => 0,
                    Role::Combined => 1,
                    Role::Broker => 2,
                });
                nodes
            }
            Some(order) => ordered(nodes, order)?,
        };
        Ok(Self {
            nodes,
            companions: vec![],
            keeps_config: false,
        })
    }

    pub(crate) fn keeping_config(self, keeps_config: bool) -> Self {
        Self { keeps_config, ..self }
    }

    /// The nodes in start order.
    pub fn start_order(&self) -> &[Node] {
        &self.nodes
    }

    /// The nodes in stop order, the reverse of the start order. The broker that stops last may be the only replica in
    /// sync for a partition, so it starts first.
    pub fn stop_order(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().rev()
    }

    /// A node by name.
    pub fn node(&self, name: &NodeName) -> Option<&Node> {
        self.nodes.iter().find(|node| &node.name == name)
    }

    /// The nodes that are controllers, in start order.
    pub(crate) fn controllers(&self) -> Vec<&Node> {
        self.select(|node| node.role.is_controller())
    }

    /// The nodes that are brokers, in start order.
    pub(crate) fn brokers(&self) -> Vec<&Node> {
        self.select(|node| node.role.is_broker())
    }

    /// The nodes with these names, or all if there are no names, in start order.
    pub(crate) fn chosen(&self, names: &[NodeName]) -> Vec<&Node> {
        self.select(|node| names.is_empty() || names.contains(&node.name))
    }

    /// The nodes that match, in start order.
    pub(crate) fn select(&self, matches: impl Fn(&Node) -> bool) -> Vec<&Node> {
        self.start_order().iter().filter(|node| matches(node)).collect()
    }

    /// The number of controllers that a quorum needs.
    pub(crate) fn majority(&self) -> usize {
        self.controllers().len() / 2 + 1
    }

    /// Whether the controllers that match suffice for a quorum.
    pub(crate) fn has_majority(&self, matches: impl Fn(&Node) -> bool) -> bool {
        self.select(|node| node.role.is_controller() && matches(node)).len() >= self.majority()
    }
}

fn ordered(mut nodes: Vec<Node>, order: &[String]) -> Result<Vec<Node>, InvalidCluster> {
    let mut sorted: Vec<Node> = Vec::with_capacity(nodes.len());
    for name in order {
        if let Some(twice) = sorted.iter().find(|node| node.name.as_str() == name) {
            return Err(InvalidCluster::Twice(twice.name.clone()));
        }
        let at = nodes.iter().position(|node| node.name.as_str() == name);
        let node = nodes.remove(at.ok_or_else(|| InvalidCluster::Unknown(name.clone()))?);
        if node.role.is_controller()
            && let Some(broker) = sorted.iter().find(|earlier| !earlier.role.is_controller())
        {
            return Err(InvalidCluster::BrokerFirst {
                broker: broker.name.clone(),
                controller: node.name,
            });
        }
        sorted.push(node);
    }
    match nodes.first() {
        Some(left) => Err(InvalidCluster::LeftOut(left.name.clone())),
        None => Ok(sorted),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(name: &str, role: Role) -> Node {
        Node {
            name: name.parse().unwrap(),
            role,
            container: name.to_owned(),
            config: None,
            other_config: BTreeMap::new(),
            data: vec!["/data".to_owned()],
            node_id: None,
            unit: None,
            runner: Default::default(),
        }
    }

    fn names<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<&'a str> {
        nodes.map(|node| node.name.as_str()).collect()
    }

    #[test]
    fn controllers_start_before_brokers_and_stop_after_them() {
        let cluster = Cluster::new(
            vec![
                node("b1", Role::Broker),
                node("c1", Role::Controller),
                node("b2", Role::Broker),
                node("x1", Role::Combined),
            ],
            None,
        )
        .unwrap();
        assert_eq!(names(cluster.start_order().iter()), ["c1", "x1", "b1", "b2"]);
        assert_eq!(names(cluster.stop_order()), ["b2", "b1", "x1", "c1"]);
    }

    #[test]
    fn a_single_combined_node_is_a_cluster() {
        assert!(Cluster::new(vec![node("k", Role::Combined)], None).is_ok());
    }

    #[test]
    fn lists_that_are_no_cluster_are_refused() {
        assert_eq!(Cluster::new(vec![], None), Err(InvalidCluster::Empty));
        assert_eq!(
            Cluster::new(vec![node("b", Role::Broker)], None),
            Err(InvalidCluster::NoController)
        );
        assert_eq!(
            Cluster::new(vec![node("c", Role::Controller)], None),
            Err(InvalidCluster::NoBroker)
        );
        let twice = vec![node("k", Role::Combined), node("k", Role::Broker)];
        assert!(matches!(Cluster::new(twice, None), Err(InvalidCluster::Duplicate(_))));
    }

    #[test]
    fn a_given_order_overrides_within_what_is_safe() {
        let nodes = || {
            vec![
                node("c1", Role::Controller),
                node("c2", Role::Controller),
                node("b1", Role::Broker),
            ]
        };
        let order = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let cluster = Cluster::new(nodes(), Some(&order(&["c2", "c1", "b1"]))).unwrap();
        assert_eq!(names(cluster.start_order().iter()), ["c2", "c1", "b1"]);
        let refused = |names: &[&str]| Cluster::new(nodes(), Some(&order(names))).unwrap_err();
        assert!(matches!(
            refused(&["b1", "c1", "c2"]),
            InvalidCluster::BrokerFirst { .. }
        ));
        assert!(matches!(refused(&["c1", "b1"]), InvalidCluster::LeftOut(_)));
        assert!(matches!(refused(&["c1", "c1", "b1"]), InvalidCluster::Twice(_)));
        assert!(matches!(refused(&["c1", "zz"]), InvalidCluster::Unknown(_)));
    }

    fn any_role() -> impl Strategy<Value = Role> {
        prop_oneof![Just(Role::Controller), Just(Role::Broker), Just(Role::Combined)]
    }

    proptest! {
        #[test]
        fn whatever_the_nodes_no_broker_starts_before_a_controller(roles in prop::collection::vec(any_role(), 1..12)) {
            let nodes: Vec<Node> = roles.iter().enumerate().map(|(i, role)| node(&format!("n{i}"), *role)).collect();
            if let Ok(cluster) = Cluster::new(nodes.clone(), None) {
                let order = cluster.start_order();
                prop_assert_eq!(order.len(), nodes.len());
                let first_broker = order.iter().position(|n| !n.role.is_controller()).unwrap_or(order.len());
                prop_assert!(order[first_broker..].iter().all(|n| n.role == Role::Broker));
                let mut reversed = names(cluster.stop_order());
                reversed.reverse();
                prop_assert_eq!(reversed, names(order.iter()));
            }
        }
    }
}
