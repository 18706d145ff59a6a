//! A way to a host that shares the network of the central machine: a socket of that network. The engine's `exec` takes longer than all else
//! in handing out a branch that is ready, and copies each byte of a template three times.
//!
//! Anybody in the network can connect to the socket. So the host admits only root and the user who has created it. Other containers in that
//! network have these too, so it also asks for a password, which only the engine tells.

#[cfg(target_os = "linux")]
pub(crate) mod server;

use bollard::models::ContainerInspectResponse;
use kbo_transport::carriers::stderr_tail::StderrTail;
use kbo_transport::carriers::{AgentPipe, unique_tag};
use rustix::process::geteuid;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;

/// The host's variable with the name of the socket, the user and the password.
pub(super) const VARIABLE: &str = "KBO_SHORTCUT";

pub(super) struct Shortcut {
    /// It begins with a zero byte, so it is no file.
    socket: String,
    /// The id of the user who has created the host.
    #[cfg(target_os = "linux")]
    user: u32,
    password: String,
}

impl Shortcut {
    /// An entry for the environment of a new host.
    pub(super) fn variable() -> Option<String> {
        let mut password = [0; 16];
        kbo_transport::random(&mut password).ok()?;
        Some(format!(
            "{VARIABLE}={} {} {}",
            unique_tag(),
            geteuid().as_raw(),
            hex::encode(password)
        ))
    }

    pub(super) fn parse(value: &str) -> Option<Self> {
        let (name, rest) = value.split_once(' ')?;
        let user_and_password = rest.split_once(' ')?;
        Some(Self {
            socket: format!("\0kbo-branches-{name}"),
            #[cfg(target_os = "linux")]
            user: user_and_password.0.parse().ok()?,
            password: user_and_password.1.to_owned(),
        })
    }

    pub(super) fn of(host: &ContainerInspectResponse) -> Option<Self> {
        // The engine says at once that a container is paused, where the socket would only be silent.
        host.state.as_ref().filter(|state| state.paused != Some(true))?;
        let mut variables = host.config.as_ref()?.env.as_ref()?.iter();
        variables.find_map(|entry| Self::parse(entry.strip_prefix(VARIABLE)?.strip_prefix('=')?))
    }

    /// `None` if the host is in another network, or does not listen yet.
    pub(super) async fn connect(&self) -> Option<AgentPipe> {
        let mut stream = UnixStream::connect(&self.socket).await.ok()?;
        // In these cases another user could have taken the name, and must get neither the password nor a backup.
        let listener = stream.peer_cred().ok()?.uid();
        if listener != 0 && listener != geteuid().as_raw() {
            return None;
        }
        stream.write_all(self.password.as_bytes()).await.ok()?;
        let (reader, writer) = stream.into_split();
        Some(AgentPipe::new(reader, writer, &StderrTail::default(), ()))
    }
}
