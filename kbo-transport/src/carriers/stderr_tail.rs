//! Keeps the agent's output on standard error, for the error message if the agent dies.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Number of bytes that are kept. The end matters most, and nobody reads more than a screenful.
const KEPT: usize = 4096;

/// The last few KiB of an agent's standard error; clones share it.
#[derive(Clone, Default)]
pub struct StderrTail {
    ring: Arc<Mutex<VecDeque<u8>>>,
}

impl StderrTail {
    fn ring(&self) -> MutexGuard<'_, VecDeque<u8>> {
        self.ring.lock()
    }

    /// Appends output and drops the oldest bytes beyond the limit.
    pub(crate) fn push(&self, bytes: &[u8]) {
        let tail = &bytes[bytes.len().saturating_sub(KEPT)..];
        let mut ring = self.ring();
        let excess = (ring.len() + tail.len()).saturating_sub(KEPT);
        ring.drain(..excess);
        ring.extend(tail);
    }

    pub(crate) fn clear(&self) {
        self.ring().clear();
    }

    /// Appends a remark by kbo on its own line.
    pub(crate) fn remark(&self, text: &str) {
        let fresh = self.ring().back().is_none_or(|last| *last == b'\n');
        let start = if fresh { "" } else { "\n" };
        self.push(format!("{start}{text}\n").as_bytes());
    }

    /// The output as text, without control characters that could manipulate a terminal.
    pub(crate) fn text(&self) -> String {
        let bytes: Vec<u8> = self.ring().iter().copied().collect();
        printable(&bytes)
    }

    /// Returns [`Self::text`] as a function, for [`crate::carriers::AgentPipe`].
    pub(crate) fn reader(&self) -> Arc<dyn Fn() -> String + Send + Sync> {
        let stderr_tail = self.clone();
        Arc::new(move || stderr_tail.text())
    }
}

/// Converts untrusted bytes to text that is safe to print on a terminal.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.trim()
        .chars()
        .filter(|c| *c == '\n' || *c == '\t' || !c.is_control())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_is_kept() {
        let stderr_tail = StderrTail::default();
        for n in 0..10_000 {
            stderr_tail.push(format!("line {n}\n").as_bytes());
        }
        stderr_tail.push(&vec![b'x'; 3 * KEPT]);
        stderr_tail.push(b"\nthe end");
        assert!(stderr_tail.text().ends_with("the end"));
        assert!(stderr_tail.text().len() <= KEPT);
    }

    #[test]
    fn escape_sequences_do_not_reach_a_terminal() {
        let stderr_tail = StderrTail::default();
        stderr_tail.push(b"bad\x1b[2J\x07");
        stderr_tail.remark("status 1");
        assert_eq!(stderr_tail.text(), "bad[2J\nstatus 1");
    }
}
