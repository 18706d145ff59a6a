//! Test utilities for kbo and for tools that embed it: a fake clock, an in-memory store, a cluster with realistic
//! behaviour, faults at any operation, mocks of the ports, and the suite that every transport must pass.
//!
//! `docs/fake-cluster.md` shows how to use it.

mod clock;
mod cluster;
mod companions;
pub mod conformance;
mod containers;
mod facts;
mod faults;
mod faulty;
mod fencing;
mod files;
mod host;
mod kafka;
mod lease;
mod listeners;
mod mocks;
mod monitor;
#[doc(hidden)]
pub mod needs;
mod node;
mod others;
mod packing;
mod previous;
mod reuse;
mod runs;
mod serving;
mod shape;
pub mod sim;
mod state;
mod store;
mod stream;
mod topics;
mod violations;

pub use clock::{FakeClock, breathe};
pub use cluster::FakeCluster;
pub use facts::doubtful_start;
pub use faults::{Effect, Faults, Moment};
pub use faulty::FaultyNode;
pub use files::{FakeFile, FilesDir};
pub use host::FakeHost;
pub use mocks::{MockBackupStore, MockBackupWriter, MockNodeFiles, MockNodeTransport};
pub use monitor::Recorder;
pub use node::FakeNode;
pub use packing::sha256;
pub use runs::{manifest, run_record};
pub use serving::Serving;
pub use shape::Shape;
pub use state::{Files, Image, NodeState, Work};
pub use store::{MemoryStore, Uncontested, Unreadable};
pub use stream::{BytesSource, ChunkSink, CollectSink, FailingSink};
