//! Takes the place of the producer without the feature `librdkafka`, so that its callers need no `cfg`.

use kbo_core::ports::node::NodeError;
use kbo_core::topics::Codec;

use super::{Delivery, Remote};
use crate::files::records::Record;

/// Never exists in this build.
pub struct Producer(());

impl Remote {
    /// Fails as [`Producer::check_built_in`] does.
    pub fn producer(&self, _topic: &str, _codec: Codec, _batch: i64) -> Result<Producer, NodeError> {
        Producer::check_built_in().map(Producer)
    }
}

impl Producer {
    /// Fails as [`Self::check_built_in`] does.
    pub fn send(&mut self, _partition: i32, _record: &Record<'_>, _number: usize) -> Result<(), NodeError> {
        Self::check_built_in()
    }

    /// There are none, since nothing is sent.
    pub fn deliveries(&mut self) -> Vec<Delivery> {
        vec![]
    }
}
