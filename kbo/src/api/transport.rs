//! The way to one node, as a trait. [`Kbo::transport`](crate::Kbo::transport) takes a program's own.
//!
//! To change some operations of another transport, implement [`Decorator`]. To write a whole one, implement the six ports that
//! [`NodeTransport`] is the sum of, with the crate `async-trait`. The crate `kbo-testing` has a fake and a mock.

pub use kbo_core::ports::data::reuse::{ReuseReport, ReuseRequest};
pub use kbo_core::ports::decorator::{Ask, Asked, Decorator};
pub use kbo_core::ports::node::*;
pub use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
pub use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
