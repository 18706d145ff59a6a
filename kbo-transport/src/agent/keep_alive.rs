//! Replaces broken idle connections before the node's grace period ends. Otherwise one network reset would cost a long
//! run a node that is waiting for its turn.

use std::sync::Arc;

use kbo_core::ports::node::NodeErrorKind;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::connection::Connection;
use super::limits::ClientLimits;
use super::slot::Slot;
use super::spec::NodeSpec;
use crate::carriers::Carrier;

/// Checks the connection periodically, until this is dropped.
pub(super) struct KeepAlive(JoinHandle<()>);

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl KeepAlive {
    pub(super) fn new<C: Carrier + 'static>(
        slot: Arc<Mutex<Slot>>,
        carrier: Arc<C>,
        spec: NodeSpec,
        limits: ClientLimits,
    ) -> Self {
        Self(tokio::spawn(async move {
            loop {
                tokio::time::sleep(limits.tend).await;
                // If the slot is locked, a call is using the connection and will notice a failure itself.
                if let Ok(mut slot) = slot.try_lock() {
                    mend(&mut slot, &carrier, &spec, &limits).await;
                }
            }
        }))
    }
}

async fn mend<C: Carrier>(slot: &mut Slot, carrier: &C, spec: &NodeSpec, limits: &ClientLimits) {
    if slot.standing.bound.is_none() || slot.is_refused || slot.connection.as_mut().is_some_and(Connection::is_good) {
        return;
    }
    slot.connection = None;
    match Connection::open(carrier, spec, limits, slot.standing.clone()).await {
        Ok(connection) => {
            tracing::warn!(node = %spec.node, "an idle connection was lost, and has been replaced");
            slot.connection = Some(connection);
        }
        // The next request will fail in the same way and report the error.
        Err(error) => {
            slot.is_refused = matches!(error.kind, NodeErrorKind::LeaseLost | NodeErrorKind::Taken);
            tracing::debug!(node = %spec.node, %error, "the connection is lost");
        }
    }
}
