//! The functions that an agent needs for an undo, besides the node's operations.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use kbo_archive::swap;
use kbo_core::agent::Host;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Companion, Dataset, Role, Runner};
use kbo_core::ports::node::NodeError;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{LocalNode, blocking};

/// Time limit for connecting to a controller's port.
const ACCEPT: Duration = Duration::from_secs(2);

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

    /// From `controller.quorum.voters`, otherwise `controller.quorum.bootstrap.servers`. Empty if the configuration
    /// cannot be read.
    async fn controllers(&self) -> Vec<String> {
        if self.is_companion() {
            return Vec::new();
        }
        match self.kafka_now().await {
            Ok((config, ..)) => config.quorum(),
            Err(error) => {
                tracing::warn!(%error, "the controllers' addresses are unknown");
                Vec::new()
            }
        }
    }

    async fn reachable(&self, addresses: &[String]) -> Vec<String> {
        let tried = addresses.iter().map(|address| async move {
            let connected = timeout(ACCEPT, TcpStream::connect(address)).await;
            matches!(connected, Ok(Ok(_))).then(|| address.clone())
        });
        join_all(tried).await.into_iter().flatten().collect()
    }

    async fn swapped(&self, run: &RunId) -> Result<Vec<Dataset>, NodeError> {
        let (run, dirs) = (run.clone(), self.spec.dirs.clone());
        blocking(move || swap::swapped(&run, &dirs)).await
    }
}
