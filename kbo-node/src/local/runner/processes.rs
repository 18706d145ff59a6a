//! The processes of a container or a service, as `/proc` shows them. Where it does not show them, kbo has only the engine's word.
//!
//! `/proc` gives Kafka's arguments, its files, and the network namespace for probes. If Kafka is not PID 1, the agent signals it during the
//! engine's stop, so that no restart policy acts; a shell that is PID 1 is suspended meanwhile.

use std::collections::HashSet;
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_disk::system::linux;
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::MAX_FILE;
use rustix::fs::OFlags;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, sleep_until};

/// Programs that only wait for their children, so that Kafka misses nothing while they are suspended.
const WAITERS: &str = "sh bash dash ash busybox sleep tail tini tini-static docker-init dumb-init catatonit";

/// Time for the engine to note that a stop was asked for. Its restart policy acts on a container that ends earlier.
const NOTED: Duration = Duration::from_millis(300);

/// Time for a start script to end by itself after Kafka, and then for what else it has started.
const SCRIPT_ENDS: Duration = Duration::from_secs(1);
const OTHERS_END: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(100);

/// A process of a container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member(Pid);

/// The processes that a container had at one moment.
pub(crate) struct Processes(Vec<Member>);

impl Processes {
    /// Those of the container with this id, after which every engine names its cgroup, or those of the cgroup with this path.
    pub(crate) fn of(id: &str) -> Self {
        if id.len() > 1 && id.starts_with('/') {
            return Self::all(|member| Path::new(&member.cgroup()).starts_with(id));
        }
        Self::all(|member| {
            // Podman's monitor is outside the container.
            id.len() == 64 && Some(member.text("cgroup")).is_some_and(|own| own.contains(id) && !own.contains("conmon"))
        })
    }

    /// Those of the machine itself.
    pub(crate) fn outside_containers() -> Self {
        let is_id = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let container = |member: Member| {
            member
                .cgroup()
                .split(['/', '-', '.'])
                .rfind(|name| is_id(name))
                .map(str::to_owned)
        };
        let is_nested = |line: &str| line.starts_with("NSpid:") && line.split_whitespace().count() > 2;
        // The machine may be a container itself.
        let own = container(Member(rustix::process::getpid()));
        // With `PrivatePIDs=` a service has a namespace too. Another systemd in a container would be in a cgroup of its own below.
        let is_service = |member: Member| {
            let cgroup = member.cgroup();
            let mut units = cgroup
                .split('/')
                .filter(|name| !(name.is_empty() || name.starts_with("user@")));
            let unit = units.find(|name| name.rsplit('.').next() != Some("slice"));
            unit.is_some_and(|unit| unit.rsplit('.').next() == Some("service")) && units.next().is_none()
        };
        Self::all(|member| {
            container(member) == own && (is_service(member) || !member.text("status").lines().any(is_nested))
        })
    }

    fn all(is_wanted: impl Fn(Member) -> bool) -> Self {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?).map(Member));
        Self(all.filter(|member| is_wanted(*member) && member.is_alive()).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn with_pid(&self, pid: &str) -> Option<Member> {
        self.0.iter().copied().find(|member| member.to_string() == pid)
    }

    /// The process that is PID 1 in the container.
    fn first(&self) -> Option<Member> {
        let is_first = |line: &str| line.starts_with("NSpid:") && line.ends_with("\t1");
        let mut members = self.0.iter().copied();
        members.find(|member| member.text("status").lines().any(is_first))
    }

    /// Kafka's servers with their arguments.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (Member, Process)> {
        self.0.iter().filter_map(|member| {
            let dir = fs::read_link(member.path("cwd")).unwrap_or_default();
            let process = Process::of_server(&member.words("cmdline"), &dir.to_string_lossy())?;
            Some((*member, process))
        })
    }

    /// The server, if there is exactly one.
    pub(crate) fn kafka(&self) -> Option<(Member, Process)> {
        let mut servers = self.servers();
        servers.next().filter(|_| servers.next().is_none())
    }

    /// The inodes that they have mapped shared and writable; `None` if that cannot be seen.
    pub(crate) fn mapped(&self) -> Option<HashSet<u64>> {
        let mut inodes = HashSet::new();
        for member in &self.0 {
            match fs::read(member.path("maps")) {
                Ok(maps) => inodes.extend(String::from_utf8_lossy(&maps).lines().filter_map(written_inode)),
                Err(_) if !member.is_alive() => {}
                Err(_) => return None,
            }
        }
        (!self.0.is_empty()).then_some(inodes)
    }

    /// A process that lasts as long as the container, through which its files and its network are reached.
    pub(crate) fn entrance(&self) -> Option<Member> {
        self.first().or_else(|| Some(self.kafka()?.0))
    }
}

/// Of a line in `maps`: `7f2c1000-7f2c9000 rw-s 00000000 fe:00 1311 /data/db-shm`.
fn written_inode(line: &str) -> Option<u64> {
    let mut fields = line.split_whitespace();
    fields
        .nth(1)
        .filter(|access| access.contains('w') && access.ends_with('s'))?;
    fields.nth(2)?.parse().ok()
}

/// Its process id.
impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_raw_nonzero().fmt(f)
    }
}

impl Member {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        Pid::from_raw(pid.max(0)).map(Self)
    }

    /// The numbers in the line of its status that begins with `key`.
    pub(crate) fn ids(self, key: &str) -> Vec<u32> {
        let status = self.text("status");
        let line = status.lines().find_map(|line| line.strip_prefix(key));
        line.unwrap_or_default()
            .split_whitespace()
            .flat_map(str::parse)
            .collect()
    }

    /// A process without arguments has ended.
    pub(crate) fn is_alive(self) -> bool {
        !self.text("cmdline").is_empty()
    }

    /// Whether it is `ancestor`, or was started by it through nothing but shells and programs that change the user.
    pub(crate) fn is_script_of(self, ancestor: Self) -> bool {
        let parent = |member: &Self| {
            let status = member.text("status");
            let pid = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
            Pid::from_raw(pid.trim().parse().ok()?).map(Member)
        };
        let passes_on =
            |member: &Self| member.only_waits() || ["su", "sudo", "runuser"].contains(&member.text("comm").trim());
        let mut line = std::iter::successors(Some(self), |member| parent(member).filter(passes_on));
        line.any(|member| member == ancestor)
    }

    /// The path of its cgroup in the hierarchy that systemd uses.
    pub(crate) fn cgroup(self) -> String {
        let cgroups = self.text("cgroup");
        let lines = cgroups
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let paths = lines.filter(|(controllers, _)| matches!(*controllers, "" | "name=systemd"));
        let path = paths
            .map(|(_, path)| path)
            .max_by_key(|path| (path.contains(".slice/"), path.len()));
        path.unwrap_or_default().to_owned()
    }

    /// Whether anything listens on this TCP port in its network; `None` if that cannot be seen.
    pub(crate) fn listens_on(self, port: u16) -> Option<bool> {
        const LISTEN: &str = "0A";
        let (sockets, port) = (self.text("net/tcp") + &self.text("net/tcp6"), format!(":{port:04X}"));
        let listens = |line: &str| {
            let mut fields = line.split_whitespace();
            fields.nth(1).is_some_and(|local| local.ends_with(&port)) && fields.nth(1) == Some(LISTEN)
        };
        (!sockets.is_empty()).then(|| sockets.lines().any(listens))
    }

    pub(crate) fn path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0.as_raw_nonzero()).into()
    }

    /// Where this machine finds a path of the container. An absolute link on the way would lead out of it, so there must be none.
    pub(crate) fn reach(self, path: &str) -> Option<PathBuf> {
        let root = self.path("root");
        let here = root.join(path.trim_start_matches('/'));
        let mut way = here.ancestors().take_while(|step| *step != root);
        (root.is_dir() && !way.any(Path::is_symlink)).then_some(here)
    }

    /// Opens a path as the process itself would.
    pub(crate) fn open(self, path: &str, flags: OFlags) -> std::io::Result<File> {
        let root = File::open(self.path("root"))?;
        let flags = flags | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(linux::open_in_root(root, path, flags)?.into())
    }

    /// Reads a small file of the container. The engine takes far longer, and does not see into a tmpfs.
    pub(crate) fn file(self, path: &str) -> std::io::Result<Option<Vec<u8>>> {
        let file = match self.open(path, OFlags::RDONLY) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.path("root").is_dir() => return Ok(None),
            file => file?,
        };
        let meta = file.metadata()?;
        if !meta.is_file() || meta.len() > MAX_FILE {
            return Ok(None);
        }
        // A growing buffer would leave copies of secrets behind.
        let mut bytes = Vec::with_capacity(usize::try_from(meta.len()).unwrap_or_default() + 1);
        file.take(MAX_FILE).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// Whether a path of the container is a directory with a file in it. `None` if its own entries do not tell.
    pub(crate) fn is_filled(self, path: &str) -> Option<bool> {
        let dir = match self.open(path, OFlags::DIRECTORY) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.path("root").is_dir() => return Some(false),
            dir => dir.ok()?,
        };
        let mut verdict = Some(false);
        for entry in fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd())).ok()? {
            if entry.ok()?.file_type().ok()?.is_file() {
                return Some(true);
            }
            verdict = None;
        }
        verdict
    }

    /// See [`Process::variables`]. Empty if they cannot be read.
    pub(crate) fn environment(self) -> Vec<String> {
        Process::variables(self.words("environ"), &self.words("cmdline"))
    }

    fn text(self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    pub(crate) fn words(self, name: &str) -> Vec<String> {
        self.text(name).split_terminator('\0').map(str::to_owned).collect()
    }

    pub(crate) fn only_waits(self) -> bool {
        let program = fs::read_link(self.path("exe")).unwrap_or_default();
        WAITERS.split(' ').any(|name| program.ends_with(name))
    }

    pub(crate) fn catches(self, signal: Signal) -> bool {
        let status = self.text("status");
        let caught = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
        caught.is_some_and(|signals| signals & (1 << (signal.as_raw() - 1)) != 0)
    }

    pub(crate) fn signal(self, signal: Signal) -> bool {
        kill_process(self.0, signal).is_ok()
    }
}

/// A process that is suspended until this is dropped.
struct Suspended(Member);

impl Drop for Suspended {
    fn drop(&mut self) {
        self.0.signal(Signal::CONT);
    }
}

/// Ends a Kafka that is not its container's PID 1, which alone gets the engine's signal. This begins before the engine's stop, and
/// runs beside it.
///
/// A shell ignores the signal, or ends at once and takes Kafka with it. So it is suspended until Kafka has shut down.
pub(crate) async fn relay_stop(id: &str, processes: &Processes, is_new: bool) -> Infallible {
    let noted = Instant::now() + NOTED;
    let behind = |processes: &Processes| {
        let (first, (kafka, _)) = (processes.first()?, processes.kafka()?);
        let may_signal = rustix::process::test_kill_process(kafka.0).is_ok();
        (first != kafka && may_signal).then_some((first, kafka))
    };
    // An agent that was killed here has left it suspended.
    drop(processes.first().filter(|first| first.only_waits()).map(Suspended));
    let mut found = behind(processes);
    let suspended = found.filter(|(first, _)| first.only_waits() && first.signal(Signal::STOP));
    let suspended = suspended.map(|(first, _)| Suspended(first));
    let (first, kafka) = loop {
        if let Some(found) = found {
            break found;
        }
        // The script of a new container may not have come as far as Kafka yet.
        sleep(NOTED).await;
        found = behind(&Processes::of(id));
    };
    if is_new && suspended.is_none() {
        // A Kafka that is still starting ends at once, and would take its container with it.
        sleep_until(noted).await;
    }
    kafka.signal(Signal::TERM);
    while kafka.is_alive() {
        sleep(LOOK).await;
    }
    sleep_until(noted).await;
    drop(suspended);
    sleep(SCRIPT_ENDS).await;
    let has_trap = |member: &Member| member.only_waits() && member.catches(Signal::TERM);
    if first.only_waits() && !Processes::of(id).0.iter().any(has_trap) {
        end_the_rest(id, first).await;
    }
    std::future::pending().await
}

/// Spares the cluster the wait for the engine's timeout, if a script goes on without Kafka.
async fn end_the_rest(id: &str, first: Member) {
    let (deadline, mut asked) = (Instant::now() + OTHERS_END, vec![first]);
    loop {
        let Processes(members) = Processes::of(id);
        if !members.contains(&first) {
            return;
        }
        if members.len() == 1 || Instant::now() > deadline {
            first.signal(Signal::KILL);
            return;
        }
        for member in members {
            if !asked.contains(&member) && member.signal(Signal::TERM) {
                asked.push(member);
            }
        }
        sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_counts_only_if_something_listens_on_it() {
        let (own, listener) = (
            Member(rustix::process::getpid()),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(own.listens_on(client.peer_addr().unwrap().port()), Some(true));
        assert_eq!(own.listens_on(client.local_addr().unwrap().port()), Some(false));
    }

    #[test]
    fn only_shared_writable_mappings_hide_changes_and_unseen_processes_may_have_any() {
        let inodes = ["rw-s", "r--s", "rw-p"]
            .map(|access| written_inode(&format!("7f1000-7f9000 {access} 00000000 fe:00 1311   /a b")));
        assert_eq!(inodes, [Some(1311), None, None]);
        assert_eq!(Processes(vec![]).mapped(), None);
        assert!(Processes(vec![Member(rustix::process::getpid())]).mapped().is_some());
    }
}
