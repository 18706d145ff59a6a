//! The node that an agent serves, as a port.

use async_trait::async_trait;

use crate::ids::RunId;
use crate::inventory::{Companion, Dataset, Role, Runner};
use crate::ports::node::{Fence, NodeContainer, NodeData, NodeError, NodeFiles, NodeKafka};

/// A node without a lease, which is what the agent adds, and what else an agent that undoes needs of it.
#[async_trait]
pub trait Host: NodeData + NodeContainer + NodeKafka + NodeFiles + Fence {
    /// Role of the node in its cluster. A companion is not asked.
    fn role(&self) -> Role;

    /// The companion, if the agent serves one instead of a node of Kafka.
    fn companion(&self) -> Option<&Companion> {
        None
    }

    /// Name of the container, for messages.
    fn container_name(&self) -> String;

    /// What runs it, for messages.
    fn runner(&self) -> Runner {
        Runner::Container
    }

    /// A request to stop has just arrived. The last voters get theirs at the same moment, so a node can time its signal from it.
    fn expect_stop(&self) {}

    /// False only if the node can tell that no stop has been requested.
    async fn may_be_stopping(&self) -> bool {
        true
    }

    /// Addresses (`host:port`) of the controllers that the node needs, from its own configuration; empty for a
    /// controller.
    async fn controllers(&self) -> Vec<String>;

    /// The same, also for a controller.
    async fn voters(&self) -> Vec<String> {
        self.controllers().await
    }

    /// Whether the lack of a network could make running controllers look stopped.
    async fn may_be_cut_off_from(&self, _voters: &[String]) -> bool {
        false
    }

    /// The controllers that are known to be stopped, and that the lost client will not start.
    async fn left_stopped(&self, _voters: &[String]) -> Vec<String> {
        vec![]
    }

    /// The addresses that accept a connection now. An address that only resolves inside the container is never among
    /// them.
    async fn reachable(&self, addresses: &[String]) -> Vec<String>;

    /// Before the work folder of a run without a client goes: keeps its snapshots as replaced data, if a start has wiped their log dirs.
    async fn rescue(&self, _run: &RunId) -> Result<(), NodeError> {
        Ok(())
    }

    /// The datasets that the run has swapped, according to the disk.
    async fn swapped(&self, run: &RunId) -> Result<Vec<Dataset>, NodeError>;
}
