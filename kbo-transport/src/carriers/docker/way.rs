//! The agent's way from its helper container to the engine. A socket may be forwarded, and its path then be missing on the engine's machine,
//! or dead, or another engine's. So the agent tests the one that it gets, and the carrier has others to try.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};

use crate::node::{Engine, EngineSocket, SOCKET_IN_HELPER};

/// The helper's variable that holds its own name.
const VARIABLE: &str = "KBO_AGENT_HELPER";

/// An entry for the environment of the helper of this name.
pub(super) fn variable(helper: &str) -> String {
    format!("{VARIABLE}={helper}")
}

/// In a helper: fails unless the socket leads to an engine that has this helper.
pub(crate) async fn test() -> Result<(), NodeError> {
    let Ok(helper) = std::env::var(VARIABLE) else {
        return Ok(());
    };
    let why = match EngineSocket::new(SOCKET_IN_HELPER).raw(&helper).await {
        Ok(Some(_)) => return Ok(()),
        Ok(None) => "another engine listens there".to_owned(),
        Err(error) => error.message,
    };
    Err(NodeError::new(NodeErrorKind::Engine, why).caused_by(Cause::NoWayToEngine))
}

/// Paths that the socket may have on the engine's machine, in the order in which they are tried.
#[derive(Clone, Default)]
pub(super) struct Ways(Arc<Mutex<Vec<String>>>);

impl Ways {
    pub(super) fn sockets(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the first one last. It stays in the list, since an engine that restarts is dead for a moment too.
    pub(super) fn rotate(&self, failures: usize, place: &str, mut error: NodeError) -> Result<(), NodeError> {
        let mut sockets = self.sockets();
        let first = sockets.len().min(1);
        sockets.rotate_left(first);
        if failures < sockets.len() {
            return Ok(());
        }
        error.message = format!(
            "{place}: a helper container cannot reach the engine through {} of the engine's machine ({})",
            sockets.join(" or "),
            error.message
        );
        Err(error
            .hint("set [engine] socket, or KBO_ENGINE_SOCKET, to the path of the engine's socket on its own machine"))
    }
}
