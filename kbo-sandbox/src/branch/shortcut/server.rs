//! The host's end of the shortcut.

use std::io;
use std::io::Read;
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};

use super::Shortcut;

/// Time for a caller to say the password.
const PATIENCE: Duration = Duration::from_secs(10);

impl Shortcut {
    pub(crate) fn listen(&self) -> io::Result<std::os::unix::net::UnixListener> {
        let listener = UnixListener::bind(&self.socket)?.into_std()?;
        listener.set_nonblocking(false).map(|()| listener)
    }

    pub(crate) fn knows(&self, caller: &std::os::unix::net::UnixStream) -> bool {
        // rustix does not allow for a process outside this container, whose id is 0.
        let peer = caller.try_clone().and_then(|socket| {
            socket.set_nonblocking(true)?;
            UnixStream::from_std(socket)?.peer_cred()
        });
        caller.set_nonblocking(false).is_ok() && peer.is_ok_and(|peer| [0, self.user].contains(&peer.uid()))
    }

    pub(crate) fn admits(&self, mut caller: &std::os::unix::net::UnixStream) -> bool {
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
