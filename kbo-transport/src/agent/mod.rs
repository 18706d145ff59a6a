//! The agent: a [`LocalNode`](crate::node::LocalNode) on the node, which is served over a pair of byte streams.
//!
//! ```text
//! RemoteNode  --Open, Part*, Request, Data*, Response, End, Abort, Ping, Goodbye-->  serve
//!             <--magic, Hello, Part*, Query, Data*, Progress, Heartbeat, Reply------
//! ```
//!
//! There is one operation at a time. Both sides send something every few seconds, so each notices the other's death
//! even if the network does not report it. A carrier's idle timeout therefore never expires, and a node undoes its part
//! of a run if the client disappears ([`kbo_core::agent`]).

pub mod client;
mod connection;
pub mod files;
mod json;
#[cfg(target_os = "linux")]
mod keeper;
mod limits;
mod operations;
pub mod proto;
#[cfg(target_os = "linux")]
pub mod serve;
#[cfg(target_os = "linux")]
pub mod shelf;
mod slot;
#[cfg(target_os = "linux")]
pub mod stdio;
mod tender;
#[cfg(test)]
mod tests;
mod wire;

pub use client::RemoteNode;
pub use connection::read_hello;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub use keeper::keep_job;
pub use limits::ClientLimits;
#[cfg(target_os = "linux")]
pub use serve::{AgentLimits, serve};
#[cfg(target_os = "linux")]
pub use stdio::serve_stdio;
#[doc(hidden)]
pub use wire::write_hello;
