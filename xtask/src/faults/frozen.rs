//! Catches a node in the milliseconds in which it is frozen, and measures how long it stays so.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::{Pid, Signal, kill_process, setpriority_process};

use crate::e2e::kbo::Running;
use crate::e2e::{find, nodes};
use crate::lab::Lab;

/// `limits.freeze_ms` of these cells: the most that kbo allows, which leaves time to inject the fault.
pub(crate) const LIMIT_MS: &str = "1000";

/// That limit, and time for a busy machine to run the process that thaws.
const LONGEST: Duration = Duration::from_millis(1500);

/// Far shorter than a freeze.
const LOOK: Duration = Duration::from_micros(200);

/// A request to thaw that kbo had sent before it was suspended arrives within this time.
const IN_TRANSIT: Duration = Duration::from_millis(40);

/// The file in which the kernel says whether the affected broker is frozen.
#[derive(Clone)]
pub(crate) struct Cgroup(PathBuf);

/// A freeze that is being timed.
pub(crate) struct Frozen(JoinHandle<Duration>);

impl Cgroup {
    pub(crate) fn of(lab: &Lab, node: &str) -> Result<Self> {
        let id = nodes::docker(lab, node, &["inspect", "--format", "{{.Id}}", node])?;
        let (root, file) = match Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            true => ("/sys/fs/cgroup", "cgroup.events"),
            false => ("/sys/fs/cgroup/freezer", "freezer.state"),
        };
        let dir = find(Path::new(root), id.trim()).with_context(|| format!("{root} has no cgroup of {node}"))?;
        Ok(Self(dir.join(file)))
    }

    fn is_frozen(&self) -> bool {
        let state = fs::read_to_string(&self.0).unwrap_or_default();
        state.lines().any(|line| matches!(line, "FROZEN" | "frozen 1"))
    }

    /// Suspends kbo while the broker is frozen. Returns `None`, with kbo running, if the freeze was over too soon.
    pub(crate) fn catch(&self, run: &mut Running) -> Result<Option<Frozen>> {
        let pid = Pid::from_raw(i32::try_from(run.pid())?).context("kbo has no pid")?;
        let watch = || {
            // On Linux this holds for the calling thread only. Six agents want the processors in these milliseconds.
            let _ = setpriority_process(None, -20);
            while !self.is_frozen() {
                if run.has_ended()? {
                    return Ok(None);
                }
                std::thread::sleep(LOOK);
            }
            kill_process(pid, Signal::STOP)?;
            anyhow::Ok(Some(Instant::now()))
        };
        let seen = std::thread::scope(|scope| scope.spawn(watch).join());
        let Some(since) = seen.map_err(|_| anyhow!("watching the cgroup panicked"))?? else {
            return Ok(None);
        };
        std::thread::sleep(IN_TRANSIT);
        if !self.is_frozen() {
            kill_process(pid, Signal::CONT)?;
            return Ok(None);
        }
        let cgroup = self.clone();
        Ok(Some(Frozen(std::thread::spawn(move || {
            while cgroup.is_frozen() && since.elapsed() <= LONGEST {
                std::thread::sleep(Duration::from_millis(2));
            }
            since.elapsed()
        }))))
    }
}

impl Frozen {
    /// Returns how long the broker was frozen, and fails if that was too long.
    pub(crate) fn end(self) -> Result<Duration> {
        let time = self.0.join().map_err(|_| anyhow!("timing the freeze panicked"))?;
        if time > LONGEST {
            bail!("the broker was still frozen after {} ms", time.as_millis());
        }
        Ok(time)
    }
}
