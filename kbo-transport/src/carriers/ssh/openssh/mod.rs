//! The system's `ssh` as the client.
//!
//! A connection is one process with one session, because each login takes time, and perhaps the touch of a hardware key. The session is a
//! shell that runs each line of its input. After the commands that install the agent, the last line replaces the shell with the agent.

mod options;
mod output;

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use kbo_core::config::OpenSsh;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use rustix::process::{Pid, Signal, kill_process_group};

use self::options::Invocation;
pub(super) use self::output::streams;
use super::command::{Errors, Input, PATIENCE, Shell};
use super::quote::{quote, sh};
use super::socket::Socket;
use super::turns::Turn;
use super::{Job, SshSettings};

/// A shell reads a pipe byte by byte, so it leaves what follows a line to that line's command.
const SHELL: &str = r#"while IFS= read -r kbo_line; do eval "$kbo_line"; done"#;

/// Time in which ssh may send the last data of a dropped connection, or say why it has failed.
const LINGER: Duration = Duration::from_secs(2);

/// Time after the login in which a shell usually answers.
const SHELL_ANSWERS: Duration = Duration::from_secs(5);

/// How the lines begin that ssh logs about a connection without any fault.
const LOGGED_IN: &str = "Authenticated to ";
const ROUTINE: [&str; 3] = [LOGGED_IN, "Transferred: sent ", "Bytes per second: "];

/// How far a new connection has got.
#[derive(PartialEq, Eq)]
enum Milestone {
    Login,
    EndOfGreeting,
}

impl SshSettings {
    /// The same with the user, host and port that the system's ssh finds, if that is the client and can be used. Blocks.
    #[must_use]
    pub fn resolved(mut self) -> Self {
        if let Some(Ok(ssh)) = self.openssh.as_ref().map(|given| Invocation::new(&self, given)) {
            ssh.correct(&mut self);
        }
        self
    }
}

/// A running ssh. It is killed when this is dropped.
pub(super) struct Client {
    child: Child,
    /// Its standard input and output.
    socket: UnixStream,
    /// Closed when its standard error has ended.
    silent: Receiver<()>,
    /// Begins the line that ends the output of a command.
    tag: String,
    turn: Option<Turn>,
    /// With the user who has logged in.
    pub(super) job: Job,
}

impl Client {
    /// Makes one attempt to connect and to log in.
    pub(super) fn connect(job: &Job, given: &OpenSsh) -> Result<Self, NodeError> {
        let (client, was_cut) = Self::greet(job, given, Some(SHELL_ANSWERS))?;
        if !was_cut {
            return Ok(client);
        }
        // Its shell was only slow.
        drop(client);
        Self::greet(job, given, None).map(|(client, _)| client)
    }

    /// Logs in, and runs a first command. A login script may have started a shell that waits for the end of its input, as fish does. So
    /// the input ends if there is no answer `within` this time after the login. Returns whether it has.
    fn greet(job: &Job, given: &OpenSsh, within: Option<Duration>) -> Result<(Self, bool), NodeError> {
        let (ssh, mut job) = (Invocation::new(&job.settings, given)?, job.clone());
        let settings = Arc::make_mut(&mut job.settings);
        ssh.correct(settings);
        // A jump host gets the logins for all nodes.
        let turn = match ssh.value("proxyjump").or(ssh.value("proxycommand")) {
            Some(way) => Turn::take(way, 0, &job.link),
            None => Turn::take(&settings.host, settings.port, &job.link),
        };
        let turn =
            turn.ok_or_else(|| settings.error(NodeErrorKind::Unreachable, "the connection is no longer needed"))?;
        // Each host has that time for connecting, and again for the login.
        let hosts = 1 + ssh.value("proxyjump").map_or(0, |way| way.split(',').map(|_| 1).sum());
        let patience = settings.connect_timeout.saturating_mul(2 * hosts);
        job.stderr_tail.clear();
        let (reach, reached) = channel();
        let client =
            Self::start(&ssh, turn, job.clone(), reach.clone()).map_err(|error| job.settings.local_error(&error))?;
        let (mut greeting, socket) = (vec![], &client.socket);
        let (greeted, was_cut) = std::thread::scope(|scope| {
            let watch = scope.spawn(move || {
                within.is_some_and(|time| reached.recv() == Ok(Milestone::Login) && reached.recv_timeout(time).is_err())
                    && socket.shutdown(std::net::Shutdown::Write).is_ok()
            });
            let greeted = client.limit(patience).and_then(|()| {
                client.run(":", &mut io::empty(), &mut |line| {
                    greeting.extend(line.iter().take(200 - greeting.len()))
                })
            });
            let _ = reach.send(Milestone::EndOfGreeting);
            (greeted, watch.join().unwrap_or(true))
        });
        if let Err(error) = greeted.and_then(|_| client.limit(patience.max(PATIENCE))) {
            job.stderr_tail.push(&greeting);
            return Err(client.no_login(given, &error));
        }
        // A banner is no complaint.
        job.stderr_tail.clear();
        Ok((client, was_cut))
    }

    fn start(ssh: &Invocation, turn: Turn, job: Job, reach: Sender<Milestone>) -> io::Result<Self> {
        let ((socket, theirs), (errors, their_errors), (speaks, silent)) =
            (UnixStream::pair()?, io::pipe()?, channel());
        job.link
            .blocks_on(Some(Socket::Through(socket.try_clone()?, Arc::clone(&job.link))));
        let stderr_tail = job.stderr_tail.clone();
        std::thread::Builder::new()
            .name("ssh-errors".to_owned())
            .spawn(move || {
                let (_speaks, mut errors, mut line) = (speaks, BufReader::new(errors), vec![]);
                while let Ok(1..) = (&mut errors).take(4096).read_until(b'\n', &mut line) {
                    if line.starts_with(LOGGED_IN.as_bytes()) {
                        let _ = reach.send(Milestone::Login);
                    }
                    if !ROUTINE.iter().any(|start| line.starts_with(start.as_bytes())) {
                        stderr_tail.push(&line);
                    }
                    line.clear();
                }
            })?;
        let [input, output] = [theirs.try_clone()?, theirs].map(|end| Stdio::from(OwnedFd::from(end)));
        let mut command = ssh.command(&[]);
        command.arg(format!("exec {}", sh(SHELL, false)));
        let child = command.stdin(input).stdout(output).stderr(their_errors).spawn()?;
        Ok(Self {
            child,
            socket,
            silent,
            tag: format!("kbo-{}-", crate::carriers::unique_tag()),
            turn: Some(turn),
            job,
        })
    }

    fn limit(&self, time: Duration) -> io::Result<()> {
        self.socket
            .set_read_timeout(Some(time))
            .and(self.socket.set_write_timeout(Some(time)))
    }

    /// Runs a line that reads all of `input`. Returns its exit status.
    fn run(&self, line: &str, input: &mut dyn Read, output: &mut dyn FnMut(&[u8])) -> io::Result<Option<i32>> {
        let mut socket = &self.socket;
        socket.write_all(format!("{line}; printf '\\n{}%s\\n' $?\n", self.tag).as_bytes())?;
        io::copy(input, &mut socket)?;
        // Nothing follows the tag before the next command, so this buffer takes nothing away.
        let (mut reader, mut line, mut line_break) = (BufReader::new(socket), vec![], None);
        while (&mut reader).take(64 << 10).read_until(b'\n', &mut line)? > 0 {
            if let Some(status) = line.strip_prefix(self.tag.as_bytes()) {
                return Ok(String::from_utf8_lossy(status).trim().parse().ok());
            }
            // The one before the tag is not part of the output.
            output(line_break.as_slice());
            line_break = line.pop_if(|last| *last == b'\n');
            output(&line);
            line.clear();
        }
        Err(ErrorKind::UnexpectedEof.into())
    }

    /// What ssh has said about a failure, or else the failure itself.
    fn cause(&self, error: &io::Error) -> String {
        let is_late = error.kind() == ErrorKind::WouldBlock;
        if !is_late {
            let _ = self.silent.recv_timeout(LINGER);
        }
        let said = self.job.stderr_tail.text();
        let lines = said
            .lines()
            .map(|line| line.trim_matches(['@', ' ']))
            .chain(is_late.then_some("no answer in time"));
        match Vec::from_iter(lines.filter(|line| !line.is_empty())).join(" ") {
            said if said.is_empty() => error.to_string(),
            said => said,
        }
    }

    fn no_login(mut self, given: &OpenSsh, error: &io::Error) -> NodeError {
        let (cause, settings) = (self.cause(error), &self.job.settings);
        let options = [
            given.port.map(|port| format!("-p{port}")),
            given.key.as_ref().map(|key| format!("-i{}", key.display())),
            given.jump.as_ref().map(|jump| format!("-J{jump}")),
            given
                .known_hosts
                .as_ref()
                .map(|file| format!("-oUserKnownHostsFile=\"{}\"", file.display())),
            Some(format!("{}@{}", settings.user, given.name)),
        ];
        let by_hand = Vec::from_iter(options.iter().flatten().map(|word| quote(word))).join(" ");
        let refused = |what: &str| settings.error(NodeErrorKind::Refused, what);
        let status = end_by(&mut self.child, Instant::now() + LINGER / 10).and_then(|status| status.code());
        if let Some(status) = status.filter(|status| *status != output::LOST) {
            settings.no_shell(&format!("status {status}"), &cause)
        } else if cause.contains("with partial success") && cause.contains("Permission denied (") {
            settings.second_factor(&cause)
        } else if cause.contains("IDENTIFICATION HAS CHANGED") {
            // Its first lines only warn.
            let facts = &cause[cause.find("The fingerprint").unwrap_or(0)..];
            refused(&format!("THE HOST KEY HAS CHANGED; nothing was sent: {facts}"))
                .caused_by(Cause::DistrustedHostKey)
                .hint("find out whether the machine was reinstalled, or somebody intercepts the connection")
        } else if cause.contains("REVOKED HOST KEY") || cause.contains("revoked by file") {
            refused(&format!("a key is revoked: {cause}"))
                .caused_by(Cause::DistrustedHostKey)
                .hint("create a new host key on the machine")
        } else if cause.contains("Host key verification failed") {
            refused(&format!("the host key is not in known_hosts; nothing was sent: {cause}")).hint(format!(
                "`kbo ssh-setup` shows the key, asks for confirmation, and adds it. Behind a proxy: ssh -oStrictHostKeyChecking=ask {by_hand} true"
            ))
        } else if cause.contains("Permission denied (") || cause.contains("Too many authentication failures") {
            // ssh does not say whether a passphrase was right.
            let has_passphrase = options::passphrases(settings).next().is_some();
            refused(&format!("login refused: {cause}"))
                .caused_by(if has_passphrase { Cause::WrongPassphrase } else { Cause::LoginRefused })
                .hint("install the key with `kbo ssh-setup`. If it has a passphrase, give the right one, as in [ssh] passphrase_file, or use an ssh-agent")
        } else {
            let text = format!("no connection: {cause}");
            settings
                .error(NodeErrorKind::Unreachable, text)
                .hint(format!("does `ssh {by_hand} true` work from here?"))
        }
    }

    /// Replaces the shell with the agent. Returns its streams.
    pub(super) fn start_agent(&mut self, command: &str) -> Result<UnixStream, NodeError> {
        // An argument may have line breaks.
        let escaped = quote(&command.replace('\\', "\\\\").replace('\n', "\\n"));
        let sent = self
            .socket
            .write_all(format!("eval \"$(printf %b {escaped})\"\n").as_bytes());
        self.turn = None;
        self.job.link.blocks_on(None);
        sent.and_then(|()| self.socket.try_clone())
            .map_err(|error| self.broken(&error))
    }

    fn broken(&self, error: &io::Error) -> NodeError {
        let text = format!("a command on the node was interrupted: {}", self.cause(error));
        self.job.settings.error(NodeErrorKind::Unreachable, text)
    }
}

impl Shell for Client {
    fn exchange(
        &self,
        _: &SshSettings,
        command: &str,
        errors: Errors,
        (input, length): Input<'_>,
        output: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<i32>, NodeError> {
        let errors = if errors == Errors::Merged {
            "2>&1"
        } else {
            "2> /dev/null"
        };
        let line = match length {
            0 => format!("{command} < /dev/null {errors}"),
            // What the command leaves of its input must never reach the shell, which would run it.
            _ => format!(
                "{{ head -c {length} || kill -9 $$; }} | {{ {command} {errors}; s=$?; cat > /dev/null; (exit $s); }}"
            ),
        };
        self.run(&line, &mut input.take(length), output)
            .map_err(|error| self.broken(&error))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.job.link.blocks_on(None);
        end_by(&mut self.child, Instant::now());
    }
}

/// Waits for an ssh until `end`. `None` if it had to be killed, with the programs that it has started.
fn end_by(child: &mut Child, end: Instant) -> Option<ExitStatus> {
    loop {
        match child.try_wait().ok()? {
            Some(status) => return Some(status),
            None if Instant::now() < end => std::thread::sleep(Duration::from_millis(2)),
            None => break,
        }
    }
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    let _ = child.wait();
    None
}
