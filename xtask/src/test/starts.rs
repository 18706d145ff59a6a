//! Counts the starts of Kafka, which are most of what the tests on clusters cost. The lab, kbo, Compose and systemd all start it, so
//! the count comes from the processes of this machine, which has those of all containers and VMs too.

use std::collections::HashSet;
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Kafka takes longer than this to start.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);

/// A count that goes on in the background.
pub(super) struct Starts {
    begun: Instant,
    end: Sender<()>,
    counter: JoinHandle<usize>,
}

impl Starts {
    pub(super) fn begin() -> Self {
        let (end, ended) = mpsc::channel();
        let mut running = kafkas();
        let counter = std::thread::spawn(move || {
            let mut count = 0;
            while ended.recv_timeout(BETWEEN_LOOKS) == Err(RecvTimeoutError::Timeout) {
                let now = kafkas();
                count += now.difference(&running).count();
                running = now;
            }
            count
        });
        Self {
            begun: Instant::now(),
            end,
            counter,
        }
    }

    /// The time since the beginning, and the starts in it.
    pub(super) fn end(self) -> (Duration, usize) {
        drop(self.end);
        (self.begun.elapsed(), self.counter.join().unwrap_or_default())
    }
}

/// The pids of the processes that are a Kafka.
fn kafkas() -> HashSet<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let read = |pid: &u32, file: &str| fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    pids.filter(|pid| read(pid, "comm") == b"java\n")
        .filter(|pid| {
            read(pid, "cmdline")
                .split(|byte| *byte == 0)
                .any(|word| word == b"kafka.Kafka")
        })
        .collect()
}
