//! Compiles what the later suites need while the suites on clusters wait for Kafka, which they do for a third of their time.

use std::thread::JoinHandle;

use super::{CLIPPY, DOC, cargo_with};
use crate::{dist, s3, say};

/// The lowest priority, because the cases on clusters measure times.
const NICE: i32 = 19;

/// The work in the background.
pub(super) struct Ahead(JoinHandle<()>);

impl Ahead {
    /// Nothing is judged here. Each suite does the same again, finds it done, and reports what fails.
    pub(super) fn begin() -> Self {
        Self(std::thread::spawn(|| {
            // On Linux the priority belongs to the thread, and the programs that it starts inherit it.
            if rustix::process::nice(NICE).is_err() {
                return;
            }
            let _ = s3::built(s3::Server::default());
            for args in [&CLIPPY[..], &DOC] {
                let _ = cargo_with(args).map(|mut cargo| cargo.output());
            }
            let _ = dist::cargo_deb();
        }))
    }

    /// Waits until all is compiled.
    pub(super) fn end(self) {
        if !self.0.is_finished() {
            say("waiting for the compilers that ran beside the clusters");
        }
        let _ = self.0.join();
    }
}
