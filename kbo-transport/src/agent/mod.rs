//! The agent: a `LocalNode` on the node, which is served over a pair of byte streams.
//!
//! ```text
//! RemoteNode  --Open, Request, Data*, Response, End, Abort, Ping, Goodbye--------->  serve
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
mod keep_alive;
mod limits;
mod operations;
pub mod paths;
pub mod proto;
mod slot;
pub mod spec;
pub mod wire;

pub use client::RemoteNode;
pub use connection::read_hello;
pub use limits::ClientLimits;
pub use wire::write_hello;
