//! The program in the container that hosts branches.

pub(crate) mod daemon;
pub(crate) mod deleted;
pub(crate) mod gate;
pub(crate) mod jvm;
pub(crate) mod peer;
pub(crate) mod registry;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod spares;
pub(crate) mod unsynced;
