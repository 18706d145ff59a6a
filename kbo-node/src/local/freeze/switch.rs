//! The dead man's switch of a freeze. This separate process freezes a container. It thaws it on request, after a time
//! limit, or when the process that started it is gone.
//!
//! It is started before the container is frozen, in its own session and outside the agent's cgroups. So it survives the
//! end of a login session and of a helper container. Both ends of its socket can thaw the container: if the switch is
//! killed, the agent does it.
//!
//! ```text
//! agent  --order (a line of JSON)-->  switch      --armed-->
//!        --go-->                                  --frozen, or the reason why not-->
//!        --thaw-->                                --whether it was frozen until then, and for how long-->
//! ```
//!
//! With a rootless engine, this process may not be allowed to leave the agent's cgroup. If that whole cgroup is killed during the
//! milliseconds of a freeze, the node stays frozen until `kbo recover` or the next run thaws it.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind, Thawed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::freezer::Freezer;

/// Additional time for the switch to answer after the limit, before the agent thaws the container itself.
const LATE: Duration = Duration::from_secs(2);

/// The instructions for the switch.
#[derive(Debug, Serialize, Deserialize)]
struct Order {
    freezer: Freezer,
    limit: Duration,
}

/// Messages from the switch.
#[derive(Debug, Serialize, Deserialize)]
enum Word {
    Armed,
    Frozen,
    /// The container was not frozen, for the given reason, and is running.
    Refused {
        is_late: bool,
        why: String,
    },
    Thawed(Thawed),
}

/// The program that acts as the switch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchProgram {
    /// The executable of kbo, or of a test that stands in for it.
    pub program: PathBuf,
    /// Arguments that start it as the switch.
    pub arguments: Vec<OsString>,
}

impl Default for SwitchProgram {
    /// The running program with the argument `freeze-agent`, even if its file has been deleted.
    fn default() -> Self {
        Self {
            program: PathBuf::from("/proc/self/exe"),
            arguments: kbo_transport::linked::own_arguments("freeze-agent"),
        }
    }
}

/// Serves one freeze over standard input, which must be a socket. This is what `kbo freeze-agent` does.
///
/// # Errors
/// Fails if the socket fails before the container has been frozen.
pub fn serve_switch() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut orders = BufReader::new(socket.try_clone()?);
    let Some(Order { freezer, limit }) = next(&mut orders)? else {
        return Ok(());
    };
    // Fails for the leader of a process group, which has no login session to survive.
    let _ = rustix::process::setsid();
    freezer.leave_others();
    say(&socket, &Word::Armed)?;
    if !receive_order(&mut orders) {
        return Ok(());
    }

    let begun = Instant::now();
    if let Err(error) = freezer.freeze(begun + limit) {
        let is_late = error.kind() == io::ErrorKind::TimedOut;
        return say(
            &socket,
            &Word::Refused {
                is_late,
                why: error.to_string(),
            },
        );
    }
    // The agent may be gone. The next read will notice.
    let _ = say(&socket, &Word::Frozen);
    let left = (begun + limit).saturating_duration_since(Instant::now());
    let _ = socket.set_read_timeout(Some(left.max(Duration::from_millis(1))));
    let in_time = receive_order(&mut orders);
    // Somebody else may have thawed the container.
    let held = in_time && freezer.is_frozen().unwrap_or(false);
    freezer.thaw();
    let frozen = Some(begun.elapsed());
    let _ = socket.set_read_timeout(None);
    if in_time || receive_order(&mut orders) {
        say(&socket, &Word::Thawed(Thawed { held, frozen }))?;
    }
    Ok(())
}

/// Whether the agent sends its next command within the socket's timeout. Also returns false if the agent is gone.
fn receive_order(orders: &mut impl Read) -> bool {
    matches!(orders.read(&mut [0]), Ok(1))
}

fn say(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}

fn next<T: DeserializeOwned>(lines: &mut impl BufRead) -> io::Result<Option<T>> {
    let mut line = String::new();
    match lines.read_line(&mut line)? {
        0 => Ok(None),
        _ => Ok(Some(serde_json::from_str(&line)?)),
    }
}

/// What freezes a running node once, and thaws it at the latest when it is dropped. Its methods block.
pub(crate) trait Latch: Send + Sync {
    /// Returns when all threads are frozen.
    fn freeze(&mut self) -> Result<(), NodeError>;

    fn thaw(&mut self) -> Thawed;

    /// Whether there is nothing left to freeze: the container has ended.
    fn has_ended(&self) -> bool;
}

/// The agent's handle for a running switch.
pub(crate) struct Switch {
    socket: UnixStream,
    words: BufReader<UnixStream>,
    child: Child,
    freezer: Freezer,
    is_frozen: bool,
}

impl Switch {
    /// Starts the switch for a running container.
    pub(crate) fn arm(program: &SwitchProgram, freezer: Freezer, limit: Duration) -> Result<Self, NodeError> {
        let begin = || -> io::Result<Self> {
            let (socket, theirs) = UnixStream::pair()?;
            let child = Command::new(&program.program)
                .args(&program.arguments)
                .stdin(Stdio::from(OwnedFd::from(theirs)))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            socket.set_read_timeout(Some(limit + LATE))?;
            let words = BufReader::new(socket.try_clone()?);
            let order = Order {
                freezer: freezer.clone(),
                limit,
            };
            say(&socket, &order)?;
            let mut switch = Self {
                socket,
                words,
                child,
                freezer,
                is_frozen: false,
            };
            match next(&mut switch.words)? {
                Some(Word::Armed) => Ok(switch),
                _ => Err(io::Error::other("it exited immediately")),
            }
        };
        begin().map_err(|error| {
            let text = format!("cannot start the process that thaws the node: {error}");
            NodeError::new(NodeErrorKind::Agent, text)
        })
    }

    fn thaw_myself(&mut self) {
        self.freezer.thaw();
        self.is_frozen = false;
    }
}

impl Latch for Switch {
    fn freeze(&mut self) -> Result<(), NodeError> {
        self.is_frozen = true;
        let said = (&self.socket).write_all(b"f").and_then(|()| next(&mut self.words));
        let (kind, why) = match said {
            Ok(Some(Word::Frozen)) => return Ok(()),
            Ok(Some(Word::Refused { is_late: true, why })) => (NodeErrorKind::TimedOut, why),
            Ok(Some(Word::Refused { why, .. })) => (NodeErrorKind::State, why),
            Ok(_) => (NodeErrorKind::Agent, "the process that thaws it has exited".to_owned()),
            Err(error) => (
                NodeErrorKind::Agent,
                format!("the process that thaws it does not answer: {error}"),
            ),
        };
        // After a refusal the container is not frozen, or was frozen by somebody else who has to thaw it.
        match kind {
            NodeErrorKind::Agent => self.thaw_myself(),
            _ => self.is_frozen = false,
        }
        Err(NodeError::new(kind, format!("it cannot be frozen: {why}")))
    }

    fn thaw(&mut self) -> Thawed {
        if !self.is_frozen {
            return Thawed {
                held: false,
                frozen: None,
            };
        }
        let said = (&self.socket).write_all(b"t").and_then(|()| next(&mut self.words));
        match said {
            Ok(Some(Word::Thawed(thawed))) => {
                self.is_frozen = false;
                thawed
            }
            said => {
                tracing::error!(?said, "the switch does not answer: thawing without it");
                self.thaw_myself();
                Thawed {
                    held: false,
                    frozen: None,
                }
            }
        }
    }

    fn has_ended(&self) -> bool {
        self.freezer.has_ended()
    }
}

impl Drop for Switch {
    /// Thaws the container, unless the switch has done so already: somebody else may have paused it since. Closing the socket ends the
    /// switch.
    fn drop(&mut self) {
        // This may run on a thread of the runtime, so a switch that is stuck gets little time.
        let _ = self.socket.set_read_timeout(Some(Duration::from_millis(250)));
        self.thaw();
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        let _ = self.child.try_wait();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::freezer::testing::Frozen;
    use super::*;

    /// Uses this test program as the switch.
    pub(crate) fn program() -> SwitchProgram {
        let test = "local::freeze::switch::tests::the_switch_of_other_tests";
        SwitchProgram {
            program: PathBuf::from("/proc/self/exe"),
            arguments: [test, "--exact", "--ignored"].map(OsString::from).to_vec(),
        }
    }

    #[test]
    #[ignore = "other tests start it"]
    fn the_switch_of_other_tests() {
        let _ = serve_switch();
    }

    fn armed(container: &Frozen, limit: u64) -> Switch {
        let freezer = Freezer::find(&container.roots(), container.id()).unwrap();
        Switch::arm(&program(), freezer, Duration::from_millis(limit)).unwrap()
    }

    #[test]
    fn a_container_is_frozen_until_it_is_thawed_and_that_is_said() {
        for container in Frozen::each("held") {
            let mut switch = armed(&container, 60_000);
            assert!(container.runs());
            switch.freeze().unwrap();
            assert!(container.stands());
            let thawed = switch.thaw();
            assert!(
                thawed.held && thawed.frozen > Some(Duration::from_millis(50)),
                "{thawed:?}"
            );
            assert!(container.runs());
            assert!(!switch.thaw().held, "it is no longer frozen");
        }
    }

    #[test]
    fn a_switch_fires_when_its_limit_is_over_and_says_so() {
        for container in Frozen::each("fired") {
            let mut switch = armed(&container, 100);
            switch.freeze().unwrap();
            assert!(container.runs());
            let thawed = switch.thaw();
            assert!(!thawed.held && thawed.frozen.is_some(), "{thawed:?}");
        }
    }

    #[test]
    fn what_somebody_else_pauses_after_the_switch_has_fired_stays_paused() {
        for container in Frozen::each("paused-later") {
            let mut switch = armed(&container, 100);
            switch.freeze().unwrap();
            assert!(container.runs());
            let theirs = Freezer::find(&container.roots(), container.id()).unwrap();
            theirs.freeze(Instant::now() + Duration::from_secs(5)).unwrap();
            drop(switch);
            let stands = container.stands();
            theirs.thaw();
            assert!(stands);
        }
    }

    #[test]
    fn whichever_end_is_killed_the_other_one_thaws() {
        for container in Frozen::each("killed") {
            let mut switch = armed(&container, 60_000);
            switch.freeze().unwrap();
            switch.child.kill().unwrap();
            assert!(container.stands(), "the agent has not heard of it yet");
            assert!(!switch.thaw().held);
            assert!(container.runs());

            let mut switch = armed(&container, 60_000);
            switch.freeze().unwrap();
            // The kernel does the same to the socket of a killed agent.
            switch.socket.shutdown(std::net::Shutdown::Both).unwrap();
            assert!(container.runs());
            std::mem::forget(switch);
        }
    }

    #[test]
    fn what_somebody_else_has_paused_is_neither_frozen_nor_thawed() {
        for container in Frozen::each("paused") {
            let theirs = Freezer::find(&container.roots(), container.id()).unwrap();
            let mut switch = armed(&container, 100);
            theirs.freeze(Instant::now() + Duration::from_secs(5)).unwrap();
            let refused = switch.freeze().unwrap_err();
            assert!(refused.message.contains("somebody else"), "{refused:?}");
            drop(switch);
            std::thread::sleep(Duration::from_millis(150));
            assert!(container.stands());
            theirs.thaw();
        }
    }
}
