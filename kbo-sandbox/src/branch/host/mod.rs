//! The program in the container that hosts branches.

pub(crate) mod applications;
pub(crate) mod daemon;
pub(crate) mod deleted;
pub(crate) mod gate;
pub(crate) mod jvm;
pub(crate) mod log;
mod peer;
pub(crate) mod registry;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod spares;
pub(crate) mod unsynced;

use kbo_core::ports::node::{NodeError, NodeErrorKind};

/// The folder that Kafka's user cannot enter.
pub(super) const PRIVATE: &str = "/branches/private";

fn cannot(doing: &str) -> impl Fn(std::io::Error) -> NodeError {
    move |error| {
        NodeError::new(
            NodeErrorKind::Io,
            format!("the container of the branches cannot {doing}: {error}"),
        )
    }
}
