//! The functions that an agent needs for an undo, besides the node's operations.

use std::io::ErrorKind;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use kbo_core::agent::Host;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Companion, Dataset, Role, Runner};
use kbo_core::ports::node::{LogDirLock, NodeError, NodeErrorKind};
use kbo_kafka::settings::config::NodeKafkaConfig;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{LocalNode, blocking};
use crate::data::snapshot::rescue;
use crate::data::swap;

/// Time limit for connecting to a controller's port.
const ACCEPT: Duration = Duration::from_secs(2);
/// How long start scripts are waited for. A recovery waits a minute for this agent.
const SCRIPTS: Duration = Duration::from_secs(45);
const LOOK: Duration = Duration::from_millis(200);

impl LocalNode {
    /// Whether the controller accepts or refuses a connection, or Kubernetes says that it has stopped.
    async fn knows_state_of(&self, voter: &str) -> bool {
        match (timeout(ACCEPT, TcpStream::connect(voter)).await, &self.pod) {
            (Ok(Ok(_)), _) => true,
            // In a pod, the refusal may be that of this machine's kube-proxy.
            (Ok(Err(error)), None) if error.kind() == ErrorKind::ConnectionRefused => true,
            (_, Some(pod)) => pod.is_stopped_at(voter).await,
            (_, None) => false,
        }
    }

    async fn addresses(&self, select: fn(&NodeKafkaConfig) -> Vec<String>) -> Vec<String> {
        if self.is_companion() {
            return Vec::new();
        }
        match self.kafka_now().await {
            Ok((config, ..)) => select(&config),
            Err(error) => {
                tracing::warn!(%error, "the controllers' addresses are unknown");
                Vec::new()
            }
        }
    }
}

#[async_trait]
impl Host for LocalNode {
    fn role(&self) -> Role {
        self.spec().role
    }

    fn companion(&self) -> Option<&Companion> {
        self.spec.companion.as_ref()
    }

    fn container_name(&self) -> String {
        self.spec().container.clone()
    }

    fn runner(&self) -> Runner {
        self.spec.runner
    }

    fn expect_stop(&self) {
        if self.spec.role == Role::Combined {
            self.cue.set();
        }
    }

    async fn may_be_stopping(&self) -> bool {
        match &self.pod {
            Some(pod) => !pod.stays().await,
            None => true,
        }
    }

    /// From `controller.quorum.voters`, otherwise `controller.quorum.bootstrap.servers`. Empty if the configuration
    /// cannot be read.
    async fn controllers(&self) -> Vec<String> {
        self.addresses(NodeKafkaConfig::quorum).await
    }

    async fn voters(&self) -> Vec<String> {
        self.addresses(NodeKafkaConfig::controllers).await
    }

    async fn may_be_cut_off_from(&self, voters: &[String]) -> bool {
        let is_only_voter = self.spec.role.is_controller() && voters.len() == 1;
        if self.saw_hangup || is_only_voter {
            return false;
        }
        // One answer is not enough, because it may come from this machine.
        let known = join_all(voters.iter().map(|voter| self.knows_state_of(voter))).await;
        known.contains(&false)
    }

    async fn left_stopped(&self, voters: &[String]) -> Vec<String> {
        // Right after a hang-up, the client's last start may still be under way.
        let Some(pod) = self.pod.as_ref().filter(|_| !self.saw_hangup) else {
            return vec![];
        };
        let asked = voters
            .iter()
            .map(|voter| async move { pod.is_stopped_at(voter).await.then(|| voter.clone()) });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn reachable(&self, addresses: &[String]) -> Vec<String> {
        let tried = addresses.iter().map(|address| async move {
            let connected = timeout(ACCEPT, TcpStream::connect(address)).await;
            matches!(connected, Ok(Ok(_))).then(|| address.clone())
        });
        join_all(tried).await.into_iter().flatten().collect()
    }

    async fn rescue(&self, run: &RunId) -> Result<(), NodeError> {
        let (run, mut dirs) = (run.clone(), self.spec.log_dirs());
        dirs.retain(|dir| rescue::exists(&run, dir));
        let until = Instant::now() + SCRIPTS;
        // The start scripts have done their work once Kafka has locked a log dir.
        while !dirs.is_empty() {
            let container = self.inspect().await?.filter(|container| container.facts.state.is_up());
            let now = self.log_dirs(container.as_ref()).await?;
            let is_locked = |lock| matches!(lock, LogDirLock::Held | LogDirLock::Remounted);
            if container.is_none() || now.iter().any(|dir| is_locked(dir.lock)) {
                break;
            }
            if Instant::now() > until {
                let text = "Kafka has not started yet, so the snapshots stay until the next run";
                return Err(NodeError::new(NodeErrorKind::TimedOut, text));
            }
            sleep(LOOK).await;
        }
        blocking(move || rescue::keep_if_wiped(&run, &dirs)).await
    }

    async fn swapped(&self, run: &RunId) -> Result<Vec<Dataset>, NodeError> {
        let state = self.is_state_aside(run).await?.then_some(Dataset::StreamsState);
        let (run, dirs) = (run.clone(), self.spec.dirs.clone());
        let swapped = blocking(move || swap::swapped(&run, &dirs)).await?;
        Ok(state.into_iter().chain(swapped).collect())
    }
}
