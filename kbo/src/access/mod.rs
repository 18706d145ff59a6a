//! Opens a cluster: the ways to its nodes, and the program that runs there.

pub(crate) mod brokers;
pub(crate) mod open;
pub(crate) mod passphrases;
pub(crate) mod program;
pub(crate) mod transports;
pub(crate) mod user;

pub(crate) use user::user;
