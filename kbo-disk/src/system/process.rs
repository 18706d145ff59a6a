//! This process and others.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs, io, thread};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Signal, getpid, getppid, getrlimit, kill_process, setrlimit, test_kill_process};

use super::{IS_LINUX, has_proc};

/// The path by which this program starts itself again.
pub fn own_path() -> io::Result<PathBuf> {
    env::current_exe().or_else(|error| as_started().ok_or(error))
}

/// Looks for the program as the shell did.
fn as_started() -> Option<PathBuf> {
    let name = PathBuf::from(env::args_os().next()?);
    if name.components().count() > 1 {
        return name.canonicalize().ok();
    }
    let folders = env::var_os("PATH")?;
    let mut files = env::split_paths(&folders).map(|folder| folder.join(&name));
    files.find(|file| file.is_file() && access(file, Access::EXEC_OK).is_ok())
}

/// The file of the running program; with `/proc`, even after an upgrade has replaced it.
pub fn running_program() -> &'static Path {
    static FILE: LazyLock<PathBuf> = LazyLock::new(|| {
        let path = own_path().ok().filter(|_| !has_proc());
        path.unwrap_or_else(|| "/proc/self/exe".into())
    });
    &FILE
}

/// Whether there is such a process, of whichever user.
pub fn is_running(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH))
}

/// What tells this start of the machine from all others, if the system says.
pub fn boot_id() -> Option<String> {
    static ID: LazyLock<Option<String>> = LazyLock::new(|| {
        let told = if IS_LINUX {
            fs::read("/proc/sys/kernel/random/boot_id").ok()?
        } else {
            let sysctl = Command::new("/usr/sbin/sysctl")
                .args(["-n", "kern.bootsessionuuid"])
                .output();
            sysctl.ok().filter(|told| told.status.success())?.stdout
        };
        Some(String::from_utf8_lossy(&told).trim().to_owned())
    });
    ID.clone()
}

/// Where a process id means what it means here: the boot id, and on Linux the namespace.
pub fn pid_space() -> Option<String> {
    if !IS_LINUX {
        return boot_id();
    }
    let namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {}", boot_id()?, namespace.display()))
}

/// Raises the limit of open files as far as the system allows. On macOS it is 256 at first.
pub fn allow_many_files() {
    /// macOS calls its limit infinite, but refuses that.
    const OPEN_MAX: u64 = 10_240;
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum.or(files.current.max(Some(OPEN_MAX)));
    let _ = setrlimit(Resource::Nofile, files);
}

/// Whether SIGHUP is ignored, as under `nohup`.
#[expect(unsafe_code, reason = "only the C library tells this on both systems")]
pub fn ignores_hangup() -> bool {
    // SAFETY: Zeros are a valid `sigaction`, and without a new action the call only writes into it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Lets this process get SIGTERM when its parent ends.
pub fn end_with_parent() {
    #[cfg(target_os = "linux")]
    if has_proc() && rustix::process::set_parent_process_death_signal(Some(Signal::TERM)).is_ok() {
        return;
    }
    let parent = getppid();
    thread::spawn(move || {
        while getppid() == parent {
            thread::sleep(Duration::from_millis(100));
        }
        kill_process(getpid(), Signal::TERM)
    });
}
