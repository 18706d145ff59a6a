//! Loads `KboEndWait.jar` into a broker that waits for the permission to stop. It uses HotSpot's attach socket as `jcmd` does, and so
//! needs no JDK.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_disk::system::linux;
use rustix::fs::{AtFlags, Mode, OFlags, openat, unlinkat};
use rustix::process::{Gid, Signal, Uid, geteuid};
use serde::{Deserialize, Serialize};

use crate::local::runner::processes::Member;

const JAR: &[u8] = include_bytes!("KboEndWait.jar");

/// Time for the JVM to open its socket, and then for each answer.
const PATIENCE: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(20);
/// Bytes of an answer. The dump of a thread has about a thousand.
const MOST: u64 = 16 << 20;

/// What has become of a broker's wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wait {
    Ended,
    /// No thread is in that wait, so nothing was loaded.
    Absent,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    #[error("kbo does not see Kafka's process")]
    Unseen,
    #[error("kbo has no access to Kafka's process ({0})")]
    Access(io::Error),
    #[error("Kafka does not run on a HotSpot JVM")]
    NoHotSpot,
    #[error("Kafka's /tmp is not writable ({0})")]
    Unwritable(io::Error),
    #[error("Kafka's JVM opens no attach socket")]
    Closed,
    #[error("Kafka's JVM does not answer on its attach socket ({0})")]
    Silent(io::Error),
    #[error("Kafka's JVM refuses ({0})")]
    Refused(String),
}

impl From<AttachError> for NodeError {
    fn from(error: AttachError) -> Self {
        Self::new(NodeErrorKind::State, error.to_string())
    }
}

/// What `kbo attach-agent` prints, in the container of a pod's Kafka.
pub fn serve_attach(pid: i32) -> String {
    let ended = Member::of(pid).ok_or(AttachError::Unseen).and_then(end_wait);
    serde_json::json!(ended.map_err(NodeError::from)).to_string()
}

/// Blocks.
pub(super) fn end_wait(kafka: Member) -> Result<Wait, AttachError> {
    let jvm = Jvm::of(kafka)?;
    let work = || {
        jvm.become_its_user().map_err(AttachError::Access)?;
        jvm.open_socket()?;
        if !shows_wait(&jvm.ask(["threaddump", "", "", ""])?) {
            return Ok(Wait::Absent);
        }
        jvm.load().map(|()| Wait::Ended)
    };
    // A thread keeps the user that it has become, so it must not be one of a pool.
    std::thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The class looks for the same frames again, at the moment of its interrupt.
fn shows_wait(dump: &str) -> bool {
    Vec::from_iter(dump.lines()).windows(3).any(|frames| {
        frames[0].contains("CompletableFuture.timedGet(") && frames[2].contains("kafka.server.BrokerServer.shutdown(")
    })
}

struct Jvm {
    process: Member,
    /// Its process id as it sees that itself.
    pid: u32,
    user: (Uid, Gid),
    /// HotSpot uses /tmp, whatever `java.io.tmpdir` says.
    tmp: File,
    /// SIGQUIT asks for the socket. It would end a process that does not catch it.
    takes_quit: bool,
}

impl Jvm {
    fn of(process: Member) -> Result<Self, AttachError> {
        let maps = std::fs::read(process.path("maps")).map_err(AttachError::Access)?;
        let maps = String::from_utf8_lossy(&maps);
        if !maps.contains("/libjvm.so") || maps.contains("/libj9vm") {
            return Err(AttachError::NoHotSpot);
        }
        let effective = |key| process.ids(key).get(1).copied().ok_or(AttachError::Unseen);
        let own_pid = ["NSpid:", "Pid:"].iter().find_map(|key| process.ids(key).pop());
        // A kernel before 5.6 cannot resolve a link within another root.
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let tmp = rustix::fs::open(process.path("root/tmp"), flags, Mode::empty()).map(File::from);
        let tmp = tmp.or_else(|_| process.open("/tmp", OFlags::DIRECTORY));
        let is_disabled = (process.words("cmdline").iter()).any(|word| word == "-XX:+DisableAttachMechanism");
        Ok(Self {
            process,
            pid: own_pid.ok_or(AttachError::Unseen)?,
            user: (Uid::from_raw(effective("Uid:")?), Gid::from_raw(effective("Gid:")?)),
            tmp: tmp.map_err(AttachError::Access)?,
            takes_quit: process.catches(Signal::QUIT) && !is_disabled,
        })
    }

    /// For this thread only. The JVM answers its own user, and root should not work in a folder that Kafka can change.
    fn become_its_user(&self) -> io::Result<()> {
        if geteuid().is_root() {
            linux::become_user(self.user.0, self.user.1)?;
        }
        Ok(())
    }

    /// A link in the socket's place is not followed: it could lead to a socket outside the container.
    fn socket(&self) -> io::Result<File> {
        Ok(linux::hold(&self.tmp, format!(".java_pid{}", self.pid), OFlags::NOFOLLOW)?.into())
    }

    fn open_socket(&self) -> Result<(), AttachError> {
        if self.socket().is_ok() {
            return Ok(());
        }
        if !self.takes_quit {
            return Err(AttachError::Closed);
        }
        let _request = TempFile::create(&self.tmp, format!(".attach_pid{}", self.pid), &[])?;
        self.process.signal(Signal::QUIT);
        let until = Instant::now() + PATIENCE;
        while self.socket().is_err() {
            if Instant::now() > until || !self.process.is_alive() {
                return Err(AttachError::Closed);
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Sends a command with its three arguments, and returns its output.
    fn ask(&self, words: [&str; 4]) -> Result<String, AttachError> {
        let exchange = || {
            let (socket, mut answer) = (self.socket()?, vec![]);
            let mut stream = UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd()))?;
            stream.set_read_timeout(Some(PATIENCE))?;
            // The version of the protocol comes first.
            stream.write_all(format!("1\0{}\0", words.join("\0")).as_bytes())?;
            stream.take(MOST).read_to_end(&mut answer)?;
            Ok(String::from_utf8_lossy(&answer).into_owned())
        };
        let answer = exchange().map_err(AttachError::Silent)?;
        let output = answer.strip_prefix("0\n").ok_or_else(|| refusal(&answer))?;
        Ok(output.to_owned())
    }

    fn load(&self) -> Result<(), AttachError> {
        let mut random = [0; 8];
        kbo_transport::random(&mut random).map_err(AttachError::Unwritable)?;
        let jar = TempFile::create(&self.tmp, format!("kbo-{}.jar", hex::encode(random)), JAR)?;
        let output = self.ask(["load", "instrument", "false", &format!("/tmp/{}", jar.name)])?;
        // Java 8 prints only the number.
        match output.trim().trim_start_matches("return code: ") {
            "0" => Ok(()),
            _ => Err(refusal(&output)),
        }
    }
}

fn refusal(answer: &str) -> AttachError {
    let line = answer.trim().lines().last().unwrap_or("it has closed the connection");
    AttachError::Refused(line.chars().filter(|c| !c.is_control()).take(200).collect())
}

/// A file in the JVM's /tmp, until this is dropped.
struct TempFile<'a> {
    dir: &'a File,
    name: String,
}

impl<'a> TempFile<'a> {
    fn create(dir: &'a File, name: String, bytes: &[u8]) -> Result<Self, AttachError> {
        // A killed agent may have left it.
        let _ = unlinkat(dir, &name, AtFlags::empty());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat(dir, &name, flags, Mode::RUSR).map_err(|error| AttachError::Unwritable(error.into()))?;
        let created = Self { dir, name };
        File::from(file).write_all(bytes).map_err(AttachError::Unwritable)?;
        Ok(created)
    }
}

impl Drop for TempFile<'_> {
    fn drop(&mut self) {
        let _ = unlinkat(self.dir, &self.name, AtFlags::empty());
    }
}
