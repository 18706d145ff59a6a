//! What a command of kbo uses, as the kernel counts it.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::PathBuf;

use anyhow::Result;

/// Of one command. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) seconds: f64,
    /// The process that was started.
    pub(super) centre: Counters,
    pub(super) stores: Counters,
    pub(super) agents: Counters,
    /// The most private memory that all processes of `ssh` had at one time.
    pub(super) ssh_kib: u64,
    /// From this machine to the lab's VMs.
    pub(super) sent: u64,
    /// The most that the lab's filesystem has grown.
    pub(super) disk: u64,
}

/// Of the processes of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counters {
    /// Peak resident set of the largest.
    pub(super) peak_kib: u64,
    /// What all have read from files and pipes, also from the page cache.
    pub(super) read: u64,
}

impl Usage {
    /// Peak memory in MiB: of kbo with its store's process, and of an agent.
    pub(super) fn memory(&self) -> [f64; 2] {
        [self.centre.peak_kib + self.stores.peak_kib, self.agents.peak_kib].map(|kib| kib as f64 / 1024.0)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Centre,
    Store,
    Agent,
    Ssh,
}

/// Polls the processes that begin after it. Their counters only rise, so it misses nothing but their last moments.
pub(super) struct Meter {
    earlier: HashSet<u32>,
    seen: HashMap<u32, (Role, Counters)>,
    ssh_kib: u64,
    folder: PathBuf,
    free: u64,
    least_free: u64,
    sent: u64,
}

impl Meter {
    pub(super) fn new() -> Result<Self> {
        let folder = crate::lab::files().or_else(|_| crate::target_dir())?;
        let free = free(&folder)?;
        Ok(Self {
            earlier: pids().collect(),
            seen: HashMap::new(),
            ssh_kib: 0,
            folder,
            free,
            least_free: free,
            sent: crate::lab::sent_to_vms(),
        })
    }

    pub(super) fn look(&mut self, centre: u32) {
        let mut ssh_kib = 0;
        for pid in pids().filter(|pid| !self.earlier.contains(pid)) {
            let role = if pid == centre { Some(Role::Centre) } else { role(pid) };
            if role == Some(Role::Ssh) {
                ssh_kib += field(pid, "status", "RssAnon:").unwrap_or(0);
            } else if let Some(role) = role
                && let Some(peak_kib) = field(pid, "status", "VmHWM:")
                && let Some(read) = field(pid, "io", "rchar:")
            {
                self.seen.insert(pid, (role, Counters { peak_kib, read }));
            }
        }
        self.ssh_kib = self.ssh_kib.max(ssh_kib);
        self.least_free = self.least_free.min(free(&self.folder).unwrap_or(u64::MAX));
    }

    pub(super) fn usage(&self, seconds: f64) -> Usage {
        let of = |wanted: Role| {
            let all = self.seen.values().filter(|(role, _)| *role == wanted);
            all.fold(Counters::default(), |sum, (_, one)| Counters {
                peak_kib: sum.peak_kib.max(one.peak_kib),
                read: sum.read + one.read,
            })
        };
        Usage {
            seconds,
            centre: of(Role::Centre),
            stores: of(Role::Store),
            agents: of(Role::Agent),
            ssh_kib: self.ssh_kib,
            sent: crate::lab::sent_to_vms().saturating_sub(self.sent),
            disk: self.free - self.least_free,
        }
    }
}

fn free(folder: &std::path::Path) -> Result<u64> {
    let space = rustix::fs::statvfs(folder)?;
    Ok(space.f_bfree * space.f_frsize)
}

fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn role(pid: u32) -> Option<Role> {
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let mut words = command.split('\0');
    match (words.next()?, words.next()?) {
        (_, "store-agent") => Some(Role::Store),
        (program, _) if program.rsplit('/').next() == Some("ssh") => Some(Role::Ssh),
        // On a node its name ends in a hash, in a helper container it does not.
        (program, first) => (program.contains("kbo-agent") || first == "agent").then_some(Role::Agent),
    }
}

fn field(pid: u32, file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn what_a_process_has_read_is_known_after_its_end() {
        let mut meter = Meter::new().unwrap();
        let mut cat = Command::new("cat")
            .arg("/dev/zero")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        cat.stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut vec![0; 5_000_000])
            .unwrap();
        meter.look(cat.id());
        cat.kill().unwrap();
        cat.wait().unwrap();
        meter.look(cat.id());
        let Counters { peak_kib, read } = meter.usage(0.0).centre;
        assert!(peak_kib > 0 && (5_000_000..8_000_000).contains(&read), "{read}");
    }
}
