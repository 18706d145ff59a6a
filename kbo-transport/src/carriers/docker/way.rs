//! The agent's way from its helper container to the engine. A socket may be forwarded, and its path then be missing on the engine's machine,
//! or dead, or another engine's. So the agent tests the one that it gets, and the carrier has others to try.

use std::sync::Arc;

use kbo_core::ports::node::NodeError;
use parking_lot::{Mutex, MutexGuard};

use super::inside::NAME_VARIABLE;

/// An entry for the environment of the helper of this name.
pub(super) fn variable(helper: &str) -> String {
    format!("{NAME_VARIABLE}={helper}")
}

/// Paths that the socket may have on the engine's machine, in the order in which they are tried.
#[derive(Clone, Default)]
pub(super) struct Ways(Arc<Mutex<Vec<String>>>);

impl Ways {
    pub(super) fn sockets(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock()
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
