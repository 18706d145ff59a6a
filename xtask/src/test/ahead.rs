//! Prepares what later suites need while the earlier ones leave a processor idle: those on clusters wait for Kafka for a third of their
//! time. Nothing is judged here. Each suite does the same again, finds it done, and reports what fails.

use std::thread::JoinHandle;

use super::{CLIPPY, NICE, cargo_with};
use crate::{lab, say};

/// Work in the background.
pub(super) struct Ahead {
    what: &'static str,
    thread: JoinHandle<()>,
}

impl Ahead {
    /// Builds the lab's image and client. Much of that waits for downloads.
    pub(super) fn lab() -> Self {
        let thread = std::thread::spawn(|| drop(lab::prepare()));
        Self {
            what: "the lab's image",
            thread,
        }
    }

    /// Runs the lints. They lock cargo's target directory, so all tests have to be built by now.
    pub(super) fn lints() -> Self {
        let thread = std::thread::spawn(|| {
            // On Linux the priority belongs to the thread, and the programs that it starts inherit it.
            if rustix::process::nice(NICE).is_ok() {
                // A low priority does not count against containers, which have control groups of their own. So leave them half of the processors.
                let jobs = std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(2));
                let _ = cargo_with(&CLIPPY).map(|mut cargo| cargo.env("CARGO_BUILD_JOBS", jobs.to_string()).output());
            }
        });
        Self {
            what: "the lints",
            thread,
        }
    }

    /// Waits until it is done.
    pub(super) fn end(self) {
        if !self.thread.is_finished() {
            say(&format!("waiting for {}", self.what));
        }
        let _ = self.thread.join();
    }
}
