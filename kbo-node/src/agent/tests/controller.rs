//! A controller as an agent sees it: a port that accepts connections, refuses them, or is silent.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use rustix::net::{Shutdown, listen, shutdown};
use tokio::net::TcpSocket;

/// It keeps one socket while it stops and starts. A closed one could not be bound again reliably: another test may take its port,
/// or have forked a process that still holds it.
pub(super) struct Controller(TcpListener);

impl Controller {
    pub(super) fn running() -> Self {
        let bound = |address| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(address).unwrap();
            socket
        };
        // Linux takes a port that it has chosen itself back at a shutdown, so a second socket asks for it by number.
        let chosen = bound((Ipv4Addr::LOCALHOST, 0).into());
        let listener = bound(chosen.local_addr().unwrap()).listen(0).unwrap();
        let controller = Self(listener.into_std().unwrap());
        controller.start();
        controller
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// The queue has room for all connections of a test, so nobody needs to accept them.
    pub(super) fn start(&self) {
        listen(&self.0, 4096).unwrap();
    }

    pub(super) fn stop(&self) {
        shutdown(&self.0, Shutdown::Read).unwrap();
    }

    /// Linux drops further connections to a listener with a full queue, so the address looks like one without a network.
    #[cfg(target_os = "linux")]
    pub(super) fn fall_silent(&self) {
        self.stop();
        listen(&self.0, 0).unwrap();
        std::net::TcpStream::connect(self.address()).unwrap();
    }

    pub(super) async fn accept(&self) {
        let listener = tokio::net::TcpListener::from_std(self.0.try_clone().unwrap()).unwrap();
        listener.accept().await.unwrap();
    }
}
