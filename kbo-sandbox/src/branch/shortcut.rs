//! A way to a host that shares the network of the central machine: a socket of that network. The engine's `exec` takes longer than all else
//! in handing out a branch that is ready, and copies each byte of a template three times.
//!
//! Anybody in the network can connect to the socket. So the host admits only root and the user who has created it. Other containers in that
//! network have these too, so it also asks for a password, which only the engine tells.

use std::io::{self, Read};
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use kbo_transport::carriers::stderr_tail::StderrTail;
use kbo_transport::carriers::{AgentPipe, unique_tag};
use rustix::process::geteuid;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};

/// The host's variable with the name of the socket, the user and the password.
pub(super) const VARIABLE: &str = "KBO_SHORTCUT";
/// Time for a caller to say the password.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Shortcut {
    /// It begins with a zero byte, so it is no file.
    socket: String,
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
        let (user, password) = rest.split_once(' ')?;
        Some(Self {
            socket: format!("\0kbo-branches-{name}"),
            user: user.parse().ok()?,
            password: password.to_owned(),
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

    pub(super) fn listen(&self) -> io::Result<std::os::unix::net::UnixListener> {
        let listener = UnixListener::bind(&self.socket)?.into_std()?;
        listener.set_nonblocking(false).map(|()| listener)
    }

    pub(super) fn knows(&self, caller: &std::os::unix::net::UnixStream) -> bool {
        // rustix does not allow for a process outside this container, whose id is 0.
        let peer = caller.try_clone().and_then(|socket| {
            socket.set_nonblocking(true)?;
            UnixStream::from_std(socket)?.peer_cred()
        });
        caller.set_nonblocking(false).is_ok() && peer.is_ok_and(|peer| [0, self.user].contains(&peer.uid()))
    }

    pub(super) fn admits(&self, mut caller: &std::os::unix::net::UnixStream) -> bool {
        let mut said = vec![0; self.password.len()];
        let heard = caller
            .set_read_timeout(Some(PATIENCE))
            .and_then(|()| caller.read_exact(&mut said))
            .and_then(|()| caller.set_read_timeout(None));
        heard.is_ok() && openssl::memcmp::eq(&said, self.password.as_bytes())
    }
}

#[tokio::test]
async fn only_a_caller_with_the_password_is_admitted() {
    let [own, mut stranger] = [(); 2].map(|()| Shortcut::parse(&Shortcut::variable().unwrap()).unwrap());
    assert!(own.connect().await.is_none());
    let listener = own.listen().unwrap();
    stranger.socket.clone_from(&own.socket);
    for (caller, is_admitted) in [(&stranger, false), (&own, true)] {
        let _pipe = caller.connect().await.unwrap();
        let (socket, _) = listener.accept().unwrap();
        assert_eq!(own.knows(&socket) && own.admits(&socket), is_admitted);
    }
}
