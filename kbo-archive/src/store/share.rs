//! The archives that a process streams at the same time share its buffers. The queues on their way count pieces, so smaller pieces
//! shrink them all.

use std::sync::atomic::{AtomicUsize, Ordering};

/// So many streams get full buffers.
const FEW: usize = 3;
/// With more, the pieces would be too small to be fast.
const MANY: usize = 32;

static STREAMS: AtomicUsize = AtomicUsize::new(0);

/// Counts as a stream until it is dropped.
pub(super) struct Share(&'static AtomicUsize);

impl Share {
    pub(super) fn new() -> Self {
        STREAMS.fetch_add(1, Ordering::Relaxed);
        Self(&STREAMS)
    }

    /// What it gets at the moment of a buffer of so many bytes.
    pub(super) fn of(&self, full: usize) -> usize {
        full * FEW / self.0.load(Ordering::Relaxed).clamp(FEW, MANY)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
