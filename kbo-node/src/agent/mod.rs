//! The agent's end of the protocol in [`kbo_transport::agent`], and the node's leases.

pub mod keeper;
pub mod lease_store;
pub mod serve;
pub mod stdio;
#[cfg(test)]
mod tests;
