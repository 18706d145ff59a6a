//! Follows helper containers and Jobs until they are removed. A container that outlasts kbo keeps `docker compose down -v` from removing
//! the node's volumes.

use std::sync::LazyLock;
use std::time::Duration;

use bollard::Docker;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::carriers::AgentPipe;
use crate::engine_api::containers;

/// A helper that takes longer to go has something to undo, and is left to it.
pub(super) const GOES: Duration = Duration::from_secs(10);

static ALL: LazyLock<Helpers> = LazyLock::new(Helpers::default);

/// Waits for up to ten seconds until all helper containers and Jobs of this process are gone. A run waits for its own, so this is for a program
/// that is about to exit, and has dropped its transports.
pub async fn helpers_gone() {
    ALL.gone().await;
}

/// A set of helpers. Each holds a receiver.
#[derive(Clone, Default)]
pub(super) struct Helpers(watch::Sender<()>);

/// Whoever waits for a helper does so until this is dropped.
pub(super) type Presence = [watch::Receiver<()>; 2];

impl Helpers {
    pub(super) fn presence(&self) -> Presence {
        [self.0.subscribe(), ALL.0.subscribe()]
    }

    /// Starts a helper in a task of its own, since one that is left half made would stay.
    pub(super) async fn attend(
        &self,
        docker: Docker,
        starting: impl Future<Output = Result<(String, AgentPipe), NodeError>> + Send + 'static,
    ) -> Result<AgentPipe, NodeError> {
        let presence = self.presence();
        let started = tokio::spawn(async move {
            let (id, mut pipe) = starting.await?;
            let (in_use, dropped) = oneshot::channel::<()>();
            pipe.guard = Box::new((pipe.guard, in_use));
            tokio::spawn(async move {
                let _ = dropped.await;
                let _ = timeout(GOES, removal(&docker, &id)).await;
                drop(presence);
            });
            Ok(pipe)
        });
        started
            .await
            .map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))?
    }

    pub(super) async fn gone(&self) {
        let _ = timeout(GOES, self.0.closed()).await;
    }
}

async fn removal(docker: &Docker, id: &str) {
    while containers::inspect(docker, id).await.is_ok() {
        sleep(Duration::from_millis(10)).await;
    }
}
