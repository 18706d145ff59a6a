//! Runs the commands that read or write whole backups in a separate process: `verify`, `export`, `import`,
//! `repository`, `topics`, `cat`, `diff`, `report`, and `copy` to the second repository.
//!
//! A process that waits for a hanging disk cannot be ended, not even by SIGKILL. So the process that the terminal, cron
//! or a script waits for starts kbo again with the same arguments, passes signals on, and reads no file but kbo.toml.
//! If the other process does not end, it is left behind: it is killed as soon as the disk answers, and an import
//! commits nothing before.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Command as Program, ExitStatus, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kbo::types::Settings;
use kbo::{Error, Outcome};
use rustix::fs::{FileType, fstat};
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::answer::Answer;
use crate::args::{Command, CopyTarget, Global};
use crate::progress::Progress;
use crate::{output, terminal};

/// Environment variable that marks the process doing the work.
const APART: &str = "KBO_APART";

/// How long the process may take to clean up after the first interrupt, and after the second.
const CLEARING: [Duration; 2] = [Duration::from_secs(8), Duration::from_secs(1)];

/// Writing gigabytes to a healthy disk may take this many times the store's timeout.
const SLOW: u32 = 20;

/// Interval between checks of the other process.
const LOOK: Duration = Duration::from_secs(1);

/// Whether a command has to run in a separate process and does not yet.
pub(crate) fn concerns(command: &Command, global: &Global) -> bool {
    let is_long = match command {
        Command::Verify(_) | Command::Export(_) | Command::Import(_) | Command::Repository(_) => true,
        Command::Topics(_) | Command::Cat(_) | Command::Report(_) => true,
        Command::Copy(args) => args.to == CopyTarget::Second || global.second,
        // Passphrases of SSH keys are asked for at the terminal, which only this process has.
        Command::Diff(args) => !args.is_live(),
        _ => false,
    };
    is_long && !is_apart()
}

fn is_apart() -> bool {
    std::env::var_os(APART).is_some()
}

/// Ends the working process when the waiting one is killed.
pub(crate) fn end_with_parent() {
    if is_apart() {
        kbo::cli::system::end_with_parent();
    }
}

/// Runs this command in a separate process. Returns the exit code.
pub(crate) async fn run(global: &Global) -> u8 {
    match conduct(global).await {
        Ok(code) => code,
        Err(error) => Answer::from(error).print(global.json),
    }
}

async fn conduct(global: &Global) -> Result<u8, Error> {
    // The command itself reports errors in kbo.toml.
    let config = kbo::config::load(global.config.as_deref())
        .ok()
        .filter(|_| global.containers().is_none())
        .map(|(config, _)| config);
    let patience = config.as_ref().map_or(Settings::default().store_timeout, |config| {
        config.settings.store_timeout
    });
    let store = config.map_or_else(String::new, |config| format!(" {}", config.storage.cold.display()));
    let failed = |error: io::Error| Error::new(Outcome::Failed, format!("cannot start another kbo process: {error}"));
    // The other process draws the progress, and cannot remove it when it hangs.
    let progress = Progress::new(global.progress, global.quiet);
    let mut heard = signals().map_err(failed)?;
    let (pid, ended) = start().map_err(failed)?;
    let ended = terminal::blocking(ended);
    tokio::pin!(ended);
    let (mut sleepers, mut is_told, mut interruptions) = (Sleepers::default(), false, 0);
    let mut left_at: Option<Instant> = None;
    let mut look = tokio::time::interval(LOOK);
    loop {
        tokio::select! {
            status = &mut ended => return code(status?.map_err(failed)?),
            Some(()) = heard.recv() => {
                let limit = CLEARING[interruptions.min(1)];
                interruptions += 1;
                let at = Instant::now() + limit;
                left_at = Some(left_at.map_or(at, |before| before.min(at)));
                let _ = kill_process(pid, Signal::TERM);
            }
            _ = look.tick() => {
                let slept = sleepers.longest(pid);
                if left_at.is_some_and(|at| Instant::now() >= at) {
                    let _ = kill_process(pid, Signal::KILL);
                    progress.wipes();
                    let text = format!("interrupted; process {} has not ended, and will be killed when its disk answers", pid.as_raw_nonzero());
                    return Err(Error::new(Outcome::Interrupted, text));
                }
                if slept >= patience * SLOW {
                    let _ = kill_process(pid, Signal::KILL);
                    progress.wipes();
                    let text = format!("the disk of the store{store} or of the file hangs: no answer within {} s", slept.as_secs());
                    return Err(Error::new(Outcome::Failed, text).hint("check `dmesg`, and run `df` on both"));
                }
                if slept >= patience && !is_told {
                    is_told = true;
                    progress.wipes();
                    output::error_line(&format!(
                        "waiting: the disk of the store{store} or of the file has not answered for {} s; press Ctrl-C to stop",
                        slept.as_secs()
                    ));
                }
            }
        }
    }
}

/// Receives Ctrl-C, SIGTERM, and SIGHUP unless kbo was started with SIGHUP ignored.
fn signals() -> io::Result<UnboundedReceiver<()>> {
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
    if !kbo::cli::system::ignores_hangup() {
        kinds.push(SignalKind::hangup());
    }
    let (told, heard) = unbounded_channel();
    for kind in kinds {
        let (mut signals, told) = (signal(kind)?, told.clone());
        tokio::spawn(async move { while signals.recv().await.is_some() && told.send(()).is_ok() {} });
    }
    Ok(heard)
}

/// Starts the other process. Returns its id and a function that waits for its end.
fn start() -> io::Result<(Pid, impl FnOnce() -> io::Result<ExitStatus> + Send + 'static)> {
    let (stdin, stdout, stderr) = (io::stdin(), io::stdout(), io::stderr());
    let mut child = Program::new(kbo::cli::system::own_path()?)
        .args(std::env::args_os().skip(1))
        .env(APART, "1")
        // Backups are never typed. A process outside the terminal's foreground group would be stopped when it reads
        // there.
        .stdin(if stdin.is_terminal() {
            Stdio::null()
        } else {
            Stdio::inherit()
        })
        .stdout(handed(&stdout))
        .stderr(handed(&stderr))
        // Ctrl-C at the terminal reaches this process only, which forwards it.
        .process_group(0)
        .spawn()?;
    let relays = [
        child.stdout.take().map(|from| relay(from, &stdout)).transpose()?,
        child.stderr.take().map(|from| relay(from, &stderr)).transpose()?,
    ];
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::other("it has no process id"))?;
    Ok((pid, move || {
        // The process id stays valid for signals until the child has been waited for.
        relays.into_iter().flatten().for_each(|relay| drop(relay.join()));
        child.wait()
    }))
}

/// How to pass on a stream. A pipe gets a relay, because its reader would otherwise wait for a process that was left
/// behind. A file is inherited, because it may lie on the disk that hangs.
fn handed(stream: &impl AsFd) -> Stdio {
    let is_read = fstat(stream)
        .is_ok_and(|stat| matches!(FileType::from_raw_mode(stat.st_mode), FileType::Fifo | FileType::Socket));
    if is_read { Stdio::piped() } else { Stdio::inherit() }
}

/// Copies a pipe. With `File`s on both sides the kernel moves the bytes, which matters for exports.
fn relay(from: impl Into<OwnedFd>, to: &impl AsFd) -> io::Result<JoinHandle<()>> {
    let (mut from, mut to) = (File::from(from.into()), File::from(to.as_fd().try_clone_to_owned()?));
    // If the reader goes away, this also closes the pipe to the other process.
    Ok(std::thread::spawn(move || drop(io::copy(&mut from, &mut to))))
}

fn code(status: ExitStatus) -> Result<u8, Error> {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.ok_or_else(|| Error::new(Outcome::Failed, format!("kbo ended abnormally: {status}")))
}

/// Threads of a process that wait for a disk, and since when. As in the kernel's hung task detection, these are
/// threads in one uninterruptible sleep from which they have not woken.
#[derive(Debug, Default)]
struct Sleepers(BTreeMap<String, (String, Instant)>);

impl Sleepers {
    /// The longest of these sleeps so far, as observed by repeated calls.
    fn longest(&mut self, pid: Pid) -> Duration {
        let now = Instant::now();
        let threads = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()));
        let mut sleeping = BTreeMap::new();
        for thread in threads.into_iter().flatten().flatten() {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            let (Some(state), Some(switches)) = (field("State:"), field("voluntary_ctxt_switches:")) else {
                continue;
            };
            if !state.starts_with('D') {
                continue;
            }
            let name = thread.file_name().to_string_lossy().into_owned();
            let since = match self.0.get(&name) {
                Some((before, since)) if before == switches => *since,
                _ => now,
            };
            sleeping.insert(name, (switches.to_owned(), since));
        }
        self.0 = sleeping;
        let longest = self.0.values().map(|(_, since)| now.duration_since(*since)).max();
        longest.unwrap_or_default()
    }
}
