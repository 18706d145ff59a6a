//! Writes `log.file` in a separate process, because a process that waits for a hanging disk cannot be ended.
//!
//! This process writes to a pipe and never blocks on it. What the pipe does not accept is buffered up to 1 MiB.
//! Further lines are dropped and counted.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitCode, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use kbo::cli::text::{agreeing, counted};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

/// Time limit for opening the file, and for writing the last lines.
const PATIENCE: Duration = Duration::from_secs(5);
/// Size limit of the buffer, in bytes.
const HELD: usize = 1 << 20;
/// The message of the other process once the file is open.
const OPEN: &[u8] = b"open\n";

/// The log of this process, if `log.file` is set.
static LOG: OnceLock<LogFile> = OnceLock::new();

/// The sending end of `log.file`.
#[derive(Clone)]
pub(super) struct LogFile(Arc<Mutex<Inner>>);

struct Inner {
    writer: Child,
    /// `None` once closed or broken.
    pipe: Option<ChildStdin>,
    held: VecDeque<u8>,
    lost: u64,
}

/// Starts the process that writes `path`. If the disk does not answer, it warns on stderr and returns `None`.
///
/// # Errors
/// Fails if the path cannot be opened or is not a regular file.
pub(super) fn start(path: &Path) -> anyhow::Result<Option<LogFile>> {
    let mut writer = Command::new(kbo::cli::system::own_path().context("cannot find the running program")?)
        .arg("log-agent")
        .arg(path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        // If the process hangs, it must not keep our stderr open for whoever waits for its end.
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .context("cannot start the process that writes log.file")?;
    let (Some(pipe), Some(mut answer)) = (writer.stdin.take(), writer.stdout.take()) else {
        bail!("the process that writes log.file has no pipes");
    };
    let mut told = vec![];
    let until = Instant::now() + PATIENCE;
    while !told.ends_with(b"\n") {
        if !is_ready(&answer, PollFlags::IN, until) {
            crate::output::error_line(&format!(
                "log.file {}: its disk did not answer within {} s; this run is not logged there",
                path.display(),
                PATIENCE.as_secs()
            ));
            let _ = writer.kill();
            return Ok(None);
        }
        let mut some = [0; 1 << 10];
        match answer.read(&mut some)? {
            0 => bail!("the process that writes log.file ended"),
            read => told.extend_from_slice(&some[..read]),
        }
    }
    if told != OPEN {
        let why = String::from_utf8_lossy(&told);
        bail!("cannot open log.file {}: {}", path.display(), why.trim_end());
    }
    fcntl_setfl(&pipe, fcntl_getfl(&pipe)? | OFlags::NONBLOCK)?;
    let log = LogFile(Arc::new(Mutex::new(Inner {
        writer,
        pipe: Some(pipe),
        held: VecDeque::new(),
        lost: 0,
    })));
    let _ = LOG.set(log.clone());
    Ok(Some(log))
}

/// Waits up to 5 s until all lines are in the file.
pub(crate) fn finish() {
    let Some(log) = LOG.get() else { return };
    let mut inner = log.inner();
    let until = Instant::now() + PATIENCE;
    while let Some(pipe) = &inner.pipe {
        if inner.held.is_empty() || !is_ready(pipe, PollFlags::OUT, until) {
            break;
        }
        inner.send();
    }
    let is_all_sent = inner.pipe.take().is_some() && inner.held.is_empty() && inner.lost == 0;
    while Instant::now() < until {
        match inner.writer.try_wait() {
            Ok(None) => std::thread::sleep(Duration::from_millis(2)),
            Ok(Some(status)) if status.success() && is_all_sent => return,
            _ => {
                crate::output::error_line("log.file: some lines of this run could not be written");
                return;
            }
        }
    }
    crate::output::error_line("log.file: its disk does not answer; the last lines may be missing");
}

/// Whether the pipe becomes ready before the deadline.
fn is_ready(pipe: &impl std::os::fd::AsFd, what: PollFlags, until: Instant) -> bool {
    loop {
        let left = until.saturating_duration_since(Instant::now());
        let left = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: i64::from(left.subsec_nanos()),
        };
        match poll(&mut [PollFd::new(pipe, what)], Some(&left)) {
            Err(rustix::io::Errno::INTR) => {}
            ready => return ready.is_ok_and(|ready| ready > 0),
        }
    }
}

impl LogFile {
    fn inner(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

impl Write for LogFile {
    /// Each event arrives in a single call and is accepted completely or dropped.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut inner = self.inner();
        inner.send();
        if inner.pipe.is_none() || inner.held.len() + bytes.len() > HELD {
            inner.lost += 1;
            return Ok(bytes.len());
        }
        let lost = std::mem::take(&mut inner.lost);
        if lost > 0 {
            let (lines, them) = (counted(lost, "line is|lines are"), agreeing(lost, "it|them"));
            let text = format!("{lines} missing here: the disk of log.file did not take {them}\n");
            inner.held.extend(text.bytes());
        }
        inner.held.extend(bytes);
        inner.send();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Inner {
    /// Sends as much of the buffer as the pipe accepts without blocking.
    fn send(&mut self) {
        while let (Some(pipe), false) = (&mut self.pipe, self.held.is_empty()) {
            match pipe.write(self.held.as_slices().0) {
                Ok(sent) => drop(self.held.drain(..sent)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => self.pipe = None,
            }
        }
    }
}

/// The main function of `kbo log-agent`: appends stdin to the file until it ends.
pub(crate) fn serve(path: &Path) -> ExitCode {
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let opened = kbo::cli::files::open_log(path);
    let told = match &opened {
        Ok(_) => output.write_all(OPEN),
        Err(error) => writeln!(output, "{error}"),
    };
    let (Ok(mut file), Ok(())) = (opened, told.and_then(|()| output.flush())) else {
        return ExitCode::FAILURE;
    };
    append(&mut input, &mut file)
}

/// Appends until the end of the input. Data that the disk rejects, for example when it is full, are dropped, and the
/// file notes how many bytes are missing.
fn append(input: &mut impl Read, file: &mut impl Write) -> ExitCode {
    let (mut some, mut missing) = (vec![0; 1 << 16], 0);
    loop {
        let read = match input.read(&mut some) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return ExitCode::FAILURE,
        };
        if missing > 0 {
            let (bytes, them) = (counted(missing, "byte is|bytes are"), agreeing(missing, "it|them"));
            let text = format!("\n{bytes} missing here: the disk of log.file did not take {them}\n");
            if file.write_all(text.as_bytes()).is_ok() {
                missing = 0;
            }
        }
        if missing > 0 || file.write_all(&some[..read]).is_err() {
            missing += read;
        }
    }
    match missing {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk that is full at the second write.
    #[derive(Default)]
    struct Disk {
        pieces: usize,
        written: Vec<u8>,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.pieces += 1;
            match self.pieces {
                2 => Err(ErrorKind::StorageFull.into()),
                _ => self.written.write(bytes),
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Input that arrives one line at a time.
    struct Lines(VecDeque<&'static str>);

    impl Read for Lines {
        fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
            self.0.pop_front().unwrap_or_default().as_bytes().read(into)
        }
    }

    #[test]
    fn what_a_full_disk_did_not_take_is_counted_where_it_is_missing() {
        let mut disk = Disk::default();
        let lines = ["first\n", "second\n", "third\n"];
        assert_eq!(append(&mut Lines(lines.into()), &mut disk), ExitCode::SUCCESS);
        let text = String::from_utf8(disk.written).unwrap();
        assert_eq!(
            text,
            "first\n\n7 bytes are missing here: the disk of log.file did not take them\nthird\n"
        );
        let mut disk = Disk::default();
        assert_eq!(append(&mut Lines(["1\n", "2\n"].into()), &mut disk), ExitCode::FAILURE);
    }
}
