//! Owners and modes on a claim of Kubernetes, where the agent is Kafka's own user.
//!
//! It cannot give files away, and need not: what it owns, Kafka can use. The claim's top directory is usually root's. And its work
//! folders cannot stay private, since the kubelet (`fsGroup`) or an init container opens all files to others at each start of a pod.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_ENTERED: AtomicBool = AtomicBool::new(false);

/// Declares that this process works on claims.
pub fn enter() {
    IS_ENTERED.store(true, Ordering::Relaxed);
}

pub fn is_entered() -> bool {
    IS_ENTERED.load(Ordering::Relaxed)
}

/// The result of a change of owner or mode, without the refusal that is normal on a claim.
pub fn if_permitted(changed: Result<(), impl Into<io::Error>>) -> io::Result<()> {
    match changed.map_err(Into::into) {
        Err(error) if is_entered() && rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::PERM) => {
            Ok(())
        }
        changed => changed,
    }
}
