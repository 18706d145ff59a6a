//! The SSH carrier: installs the agent on a node and communicates with it over one SSH channel.
//!
//! The client is the system's `ssh` (`openssh`), or the built-in libssh2. Both share `turns`, `command` and `install`.
//!
//! libssh2 is a blocking library with one lock per session: while one task reads a channel, another cannot write to it.
//! So each connection has its own thread, which owns the socket, the session and the channels. It connects, checks the
//! host key, logs in and installs the agent. Then it moves bytes between the channel and two bounded queues without
//! blocking. The rest of the program only sees an `AsyncRead` and an `AsyncWrite`.
//!
//! | module | purpose |
//! |---|---|
//! | `connect`, `socket` | TCP, handshake, host key |
//! | `jump` | jump hosts |
//! | `algorithms` | explanation of a failed key exchange |
//! | `known_hosts`, `certificate` | trusted host keys and authorities |
//! | `login`, `key_file`, `agent_keys` | login |
//! | `turns` | limit for concurrent logins to one server |
//! | `command`, `obstacle` | short commands on the node, and why they do not run |
//! | `install` | upload of the agent's program |
//! | `setup`, `new_key` | first login: creation of a key, the host's key, authorized_keys |
//! | `pump`, `stream`, `link` | data transfer |

mod agent_keys;
mod algorithms;
mod certificate;
mod command;
mod connect;
mod fields;
mod install;
mod jump;
mod key_file;
mod known_hosts;
mod link;
mod login;
mod new_key;
mod obstacle;
mod openssh;
mod pump;
mod quote;
pub mod relay;
pub mod setup;
mod socket;
mod stream;
mod turns;

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

pub use agent_keys::agent_has;
use async_trait::async_trait;
use kbo_core::config::OpenSsh;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
pub use key_file::{key_is_encrypted, read_passphrase};
use link::{Guard, Link, Sleeper};
use pump::Pump;
use tokio::sync::oneshot;

use super::stderr_tail::StderrTail;
use crate::carriers::binary::HashedBinary;
use crate::carriers::{AgentPipe, Carrier};

/// A private key for the login.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Path of the key. The certificate beside it (`FILE-cert.pub`) is used, too. If the file is unusable, an ssh-agent
    /// that holds the key is sufficient.
    pub file: PathBuf,
    /// Passphrase of an encrypted key.
    pub passphrase: Option<Secret>,
}

impl Identity {
    /// A key without a passphrase, or one that an ssh-agent holds.
    pub fn new(file: impl Into<PathBuf>) -> Self {
        Self {
            file: file.into(),
            passphrase: None,
        }
    }
}

/// Settings of an SSH connection to a node.
#[derive(Debug, Clone)]
pub struct SshSettings {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Login name.
    pub user: String,
    /// The jump host. It may itself have a jump host.
    pub jump: Option<Box<SshSettings>>,
    /// Private keys in the order of the attempts. If empty, the keys in the ssh-agent are used.
    pub identities: Vec<Identity>,
    /// Certificates that are not beside their keys.
    pub certificates: Vec<PathBuf>,
    /// Whether to skip the other keys in the ssh-agent.
    pub identities_only: bool,
    /// Socket of the ssh-agent. [`Self::new`] takes it from `SSH_AUTH_SOCK`.
    pub auth_sock: Option<PathBuf>,
    /// File with the trusted host keys.
    pub known_hosts: PathBuf,
    /// Name of the host in that file, if it differs from [`Self::host`].
    pub host_key_alias: Option<String>,
    /// Lines of `~/.ssh/config` about reaching this host that kbo does not support. They are mentioned if the
    /// connection fails.
    pub unfollowed: Vec<String>,
    /// Whether a user other than root becomes root with `sudo -n`.
    pub become_root: bool,
    /// Directories on the node for the agent's program, tried before the standard ones.
    pub agent_dirs: Vec<String>,
    /// The program to install on the node.
    pub agent_binary: PathBuf,
    /// Arguments that start it as the agent.
    pub agent_args: Vec<String>,
    /// Arguments that make it exit immediately with status 0, which tests whether it runs on the node.
    pub probe_args: Vec<String>,
    /// Timeout for connecting, and again for handshake and login.
    pub connect_timeout: Duration,
    /// Time without data after which the node is sent a keepalive; at least 2.5 s.
    pub keepalive: Duration,
    /// Time without data after which the connection counts as lost.
    pub idle_timeout: Duration,
    /// Number of retries for a connection that fails before the login.
    pub retries: u32,
    /// Size of the receive window in bytes, which limits unread data from the node; at least one packet.
    pub window: u32,
    /// If set, the system's `ssh` is the client, and finds the host, the way and the keys by this.
    pub openssh: Option<OpenSsh>,
}

impl SshSettings {
    /// Default settings: port 22, and the running program as the agent.
    pub fn new(host: impl Into<String>, user: impl Into<String>, known_hosts: impl Into<PathBuf>) -> Self {
        Self {
            host: host.into(),
            port: 22,
            user: user.into(),
            jump: None,
            identities: vec![],
            certificates: vec![],
            identities_only: true,
            auth_sock: std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from),
            known_hosts: known_hosts.into(),
            host_key_alias: None,
            unfollowed: vec![],
            become_root: false,
            agent_dirs: Vec::new(),
            // Not the path by which it was started, since that file may have been replaced.
            agent_binary: kbo_disk::system::running_program().into(),
            agent_args: vec!["agent".into()],
            probe_args: vec!["--version".into()],
            connect_timeout: Duration::from_secs(10),
            keepalive: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(45),
            retries: 2,
            window: 4 * 1024 * 1024,
            openssh: None,
        }
    }

    /// Whether commands on the node are run with sudo.
    fn sudo(&self) -> bool {
        self.become_root && self.user != "root"
    }

    /// `user@host:port`
    pub(crate) fn address(&self) -> String {
        format!("{}@{}:{}", self.user, self.host, self.port)
    }

    /// The address together with the jump host, for messages.
    pub(crate) fn peer(&self) -> String {
        match &self.jump {
            Some(jump) => format!("{} (through {})", self.address(), jump.address()),
            None => self.address(),
        }
    }

    /// An error of this connection, which names its peer.
    fn error(&self, kind: NodeErrorKind, text: impl std::fmt::Display) -> NodeError {
        NodeError::new(kind, format!("ssh {}: {text}", self.peer()))
    }

    /// This machine has no thread or socket for the connection.
    fn local_error(&self, error: &std::io::Error) -> NodeError {
        self.error(NodeErrorKind::Unreachable, format!("{error} on this machine"))
    }

    /// Name and port of the host in known_hosts.
    fn known_as(&self) -> (&str, u16) {
        match &self.host_key_alias {
            // An alias is listed without a port.
            Some(alias) => (alias, 22),
            None => (&self.host, self.port),
        }
    }
}

/// Connects to a node by ssh.
pub struct SshCarrier {
    settings: Arc<SshSettings>,
}

impl SshCarrier {
    /// Creates a carrier. It does nothing before [`Carrier::open`].
    pub fn new(settings: SshSettings) -> Self {
        Self {
            settings: Arc::new(settings),
        }
    }
}

#[async_trait]
impl Carrier for SshCarrier {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        let failed = |error| self.settings.local_error(&error);
        let (link, wake) = Link::new().map_err(failed)?;
        // From here on, dropping the future ends the thread.
        let guard = Guard::new(Arc::clone(&link));
        let stderr_tail = StderrTail::default();
        let (ready, is_ready) = oneshot::channel();
        let job = Job {
            settings: Arc::clone(&self.settings),
            link: Arc::clone(&link),
            stderr_tail: stderr_tail.clone(),
        };
        thread::Builder::new()
            .name(format!("ssh-{}", self.settings.host))
            .spawn(move || job.run(ready, wake))
            .map_err(failed)?;
        let died = || self.settings.error(NodeErrorKind::Unreachable, "the connection failed");
        Ok(match is_ready.await.map_err(|_| died())?? {
            Streams::Builtin(reader, writer) => AgentPipe::new(reader, writer, &stderr_tail, guard),
            Streams::OpenSsh(socket, end) => {
                let (reader, writer) = openssh::streams(socket, end).map_err(failed)?;
                AgentPipe::new(reader, writer, &stderr_tail, guard)
            }
        })
    }

    fn describe(&self) -> String {
        format!("ssh {}", self.settings.peer())
    }
}

/// The streams of an agent that a connection's thread has started.
enum Streams {
    Builtin(stream::Reader, stream::Writer),
    /// With the way in which ssh ends.
    OpenSsh(std::os::unix::net::UnixStream, oneshot::Receiver<std::io::Result<()>>),
}

/// A connection of the built-in client with a running agent.
struct Opened {
    connection: connect::Connection,
    channel: ssh2::Channel,
}

/// Everything that a connection's thread needs.
#[derive(Clone)]
struct Job {
    settings: Arc<SshSettings>,
    link: Arc<Link>,
    stderr_tail: StderrTail,
}

impl Job {
    /// Connects, starts the agent, and looks after the connection until it ends.
    fn run(self, ready: oneshot::Sender<Result<Streams, NodeError>>, wake: Sleeper) {
        match self.settings.openssh.as_ref().map(|given| self.prepare_openssh(given)) {
            Some(Ok((client, socket))) => {
                let (tell, end) = oneshot::channel();
                drop(ready.send(Ok(Streams::OpenSsh(socket, end))));
                drop(tell.send(client.supervise(&wake)));
            }
            Some(Err(error)) => drop(ready.send(Err(error))),
            None => match self.prepare() {
                Ok(opened) => {
                    let (pump, (reader, writer)) = Pump::new(opened, &self.settings, self.link, wake, self.stderr_tail);
                    if ready.send(Ok(Streams::Builtin(reader, writer))).is_ok() {
                        pump.run();
                    }
                }
                Err(error) => drop(ready.send(Err(error))),
            },
        }
    }

    fn prepare(&self) -> Result<Opened, NodeError> {
        let settings = &*self.settings;
        let (binary, mut connection) = self.connect(|| connect::connect(settings, &self.link))?;
        login::log_in(&connection, settings)?;
        let session = &connection.session;
        session.set_timeout(millis(settings.connect_timeout.max(command::PATIENCE)));
        let channel = command::start_agent(session, settings, &self.install(session, &binary)?)?;
        connection.turn = None;
        Ok(Opened { connection, channel })
    }

    fn prepare_openssh(&self, given: &OpenSsh) -> Result<(openssh::Client, std::os::unix::net::UnixStream), NodeError> {
        let (binary, mut client) = self.connect(|| openssh::Client::connect(self, given))?;
        let command = client.job.install(&client, &binary)?;
        client.start_agent(&command).map(|socket| (client, socket))
    }

    /// Installs the agent. Returns the command that starts it.
    fn install(&self, shell: &dyn command::Shell, binary: &HashedBinary) -> Result<String, NodeError> {
        let words = install::install(shell, &self.settings, binary)?;
        Ok(command::agent(&self.settings, &words))
    }

    /// Connects, and hashes the agent's program meanwhile.
    fn connect<T>(&self, connect: impl Fn() -> Result<T, NodeError>) -> Result<(HashedBinary, T), NodeError> {
        thread::scope(|scope| {
            let hashing = scope.spawn(|| HashedBinary::hashed(&self.settings.agent_binary));
            let connected = self.retrying(connect);
            Ok((
                hashing
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
                connected?,
            ))
        })
    }

    /// Connects, with retries after a refused or lost connection. A wrong host key or a rejected login is not retried.
    fn retrying<T>(&self, connect: impl Fn() -> Result<T, NodeError>) -> Result<T, NodeError> {
        let mut attempt = 0;
        loop {
            let error = match connect() {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };
            if error.kind != NodeErrorKind::Unreachable || attempt >= self.settings.retries || self.link.stopped() {
                return Err(error);
            }
            attempt += 1;
            let pause = Duration::from_millis(500) * 2u32.pow(attempt.min(4) - 1);
            tracing::info!(node = %self.settings.peer(), %error, attempt, "retrying the connection in {pause:?}");
            self.link.pause(pause);
        }
    }
}

/// A timeout for libssh2, where 0 means no timeout.
fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX).max(1)
}
