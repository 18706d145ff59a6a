//! The stack around Kafka: containers that stop, start and come back with the cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Cluster, Dataset, InvalidCluster, Node, Role};
use crate::ids::NodeName;

/// A container beside Kafka, such as Connect, an application or its database. kbo knows nothing of its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Companion {
    /// Unique among nodes and companions.
    pub name: NodeName,
    /// Name of its container.
    pub container: String,
    /// The directories that are backed up and restored with Kafka's data; often none.
    pub data: Vec<String>,
    /// The systemd unit that stops and starts the container; `None` if kbo asks the container engine.
    pub unit: Option<String>,
    /// What a start waits for.
    pub ready: Readiness,
    /// How long a start waits; `None` for as long as for a broker.
    pub ready_timeout: Option<Duration>,
    /// Time to stop before it is killed; `None` for 10 s, or 30 s with data.
    pub stop_timeout: Option<Duration>,
}

impl Companion {
    /// Time to stop before it is killed. Many applications ignore the signal, and a database may wait for clients that keep running.
    pub(crate) fn time_to_stop(&self) -> Duration {
        let default = if self.has_data() { 30 } else { 10 };
        self.stop_timeout.unwrap_or(Duration::from_secs(default))
    }

    /// A companion without data, with all defaults.
    pub fn new(name: NodeName, container: impl Into<String>) -> Self {
        Self {
            name,
            container: container.into(),
            data: vec![],
            unit: None,
            ready: Readiness::default(),
            ready_timeout: None,
            stop_timeout: None,
        }
    }

    /// Whether backups hold directories of it.
    pub fn has_data(&self) -> bool {
        !self.data.is_empty()
    }
}

/// How a companion shows that it is ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// Its health check passes. Without one, it runs and stays running.
    #[default]
    Health,
    /// It listens on this TCP port of its container.
    Port(u16),
    /// This command succeeds in its container.
    Command(Vec<String>),
}

/// A node or a companion, for code that treats both alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Member<'a> {
    /// A node of Kafka.
    Node(&'a Node),
    /// A container beside Kafka.
    Companion(&'a Companion),
}

impl<'a> From<&'a Node> for Member<'a> {
    fn from(node: &'a Node) -> Self {
        Self::Node(node)
    }
}

impl<'a> From<&'a Companion> for Member<'a> {
    fn from(companion: &'a Companion) -> Self {
        Self::Companion(companion)
    }
}

impl<'a> Member<'a> {
    /// Its name in kbo.toml.
    pub fn name(self) -> &'a NodeName {
        let (Self::Node(Node { name, .. }) | Self::Companion(Companion { name, .. })) = self;
        name
    }

    /// Name of its container.
    pub fn container(self) -> &'a str {
        let (Self::Node(Node { container, .. }) | Self::Companion(Companion { container, .. })) = self;
        container
    }

    /// The systemd unit that stops and starts the container.
    pub fn unit(self) -> Option<&'a str> {
        let (Self::Node(Node { unit, .. }) | Self::Companion(Companion { unit, .. })) = self;
        unit.as_deref()
    }

    /// `None` for a companion.
    pub fn role(self) -> Option<Role> {
        match self {
            Self::Node(node) => Some(node.role),
            Self::Companion(_) => None,
        }
    }

    /// The directories of a dataset. A companion has no configuration.
    pub fn dirs(self, dataset: Dataset) -> Vec<String> {
        match (self, dataset) {
            (Self::Node(node), _) => node.dirs(dataset),
            (Self::Companion(companion), Dataset::Data) => companion.data.clone(),
            (Self::Companion(_), Dataset::Config | Dataset::StreamsState) => vec![],
        }
    }

    /// See [`Node::dir_names`].
    pub fn dir_names(self, dataset: Dataset) -> Vec<Option<String>> {
        match self {
            Self::Node(node) => node.dir_names(dataset),
            Self::Companion(_) => vec![None; self.dirs(dataset).len()],
        }
    }

    /// All of its directories.
    pub fn all_dirs(self) -> Vec<String> {
        [self.dirs(Dataset::Config), self.dirs(Dataset::Data)].concat()
    }
}

impl Cluster {
    /// The cluster with these companions, in start order, instead of its own.
    ///
    /// # Errors
    /// [`InvalidCluster::Duplicate`] if a companion has the name of a node or of another companion.
    pub fn with_companions(mut self, companions: Vec<Companion>) -> Result<Self, InvalidCluster> {
        self.companions.clear();
        for companion in companions {
            if self.member(&companion.name).is_some() {
                return Err(InvalidCluster::Duplicate(companion.name));
            }
            self.companions.push(companion);
        }
        Ok(self)
    }

    /// The companions in start order. They start after all nodes, and stop before them, last to first.
    pub fn companions(&self) -> &[Companion] {
        &self.companions
    }

    /// A companion by name.
    pub fn companion(&self, name: &NodeName) -> Option<&Companion> {
        self.companions.iter().find(|companion| &companion.name == name)
    }

    /// Nodes and companions in start order.
    pub fn members(&self) -> std::vec::IntoIter<Member<'_>> {
        // An iterator with a closure over references cannot be held across an await of a future that is `Send`.
        let companions = self.companions.iter().map(Member::Companion);
        let members: Vec<_> = self.nodes.iter().map(Member::Node).chain(companions).collect();
        members.into_iter()
    }

    /// A node or a companion by name.
    pub fn member(&self, name: &NodeName) -> Option<Member<'_>> {
        (self.node(name).map(Member::Node)).or_else(|| self.companion(name).map(Member::Companion))
    }
}
