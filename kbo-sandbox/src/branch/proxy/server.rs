//! The program of a proxy, and its other ends in the host.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::carriers::unique_tag;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::either::Either;

use super::{Proxy, Upstream};
use crate::branch::alias::{Alias, FixedAddress};
use crate::branch::host::PRIVATE;

/// Time for a proxy that runs to reach its host.
const ARRIVAL: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(10);

/// The program of a proxy.
pub(crate) async fn serve(proxy: &str) -> io::Result<()> {
    let Proxy { routes, lifeline } = serde_json::from_str(proxy)?;
    for (port, upstream) in routes {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        tokio::spawn(async move {
            let accept = || async {
                let (client, _) = listener.accept().await?;
                client.set_nodelay(true).map(|()| client)
            };
            relay(accept, upstream).await;
        });
    }
    let mut lifeline = tokio::time::timeout(ARRIVAL, lifeline.connect()).await??;
    if let Either::Left(lifeline) = &lifeline {
        // A host that is taken off the network cannot close it.
        sockopt::set_socket_keepalive(lifeline, true)?;
        sockopt::set_tcp_keepidle(lifeline, Duration::from_secs(1))?;
        sockopt::set_tcp_keepintvl(lifeline, Duration::from_secs(1))?;
    }
    let _ = lifeline.read_u8().await;
    Ok(())
}

/// Passes connections on. They end when this future is dropped.
async fn relay<C, F>(accept: impl Fn() -> F, upstream: Upstream)
where
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    F: Future<Output = io::Result<C>>,
{
    let mut clients = JoinSet::new();
    loop {
        match (accept().await, upstream.clone()) {
            (Ok(mut client), upstream) => {
                clients.spawn(async move { copy_bidirectional(&mut client, &mut upstream.connect().await?).await });
            }
            (Err(_), _) => tokio::time::sleep(PAUSE).await,
        }
        while clients.try_join_next().is_some() {}
    }
}

impl Upstream {
    async fn connect(&self) -> io::Result<Either<TcpStream, UnixStream>> {
        match self {
            Self::Port(address) => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true).map(|()| Either::Left(stream))
            }
            Self::Socket(path) => UnixStream::connect(path).await.map(Either::Right),
        }
    }
}

/// The host's end of the lifeline of a proxy that publishes ports. The listener must not block.
pub(crate) fn await_lifeline(listener: &std::net::TcpListener) -> Result<std::net::TcpStream, NodeError> {
    let text = "a container with further ports does not reach that of the branches on the engine's default network";
    let lifeline = await_proxy(|| Some(listener.accept().ok()?.0));
    lifeline.ok_or_else(|| NodeError::new(NodeErrorKind::Unreachable, text))
}

fn await_proxy<T>(look: impl Fn() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        match look() {
            None if begun.elapsed() < ARRIVAL => std::thread::sleep(PAUSE),
            found => return found,
        }
    }
}

/// The host's side of a fixed address. The first connection to its socket is the lifeline.
pub(crate) struct Passage {
    pub(crate) address: FixedAddress,
    task: AbortHandle,
    arrival: tokio::sync::watch::Receiver<bool>,
}

impl Passage {
    pub(crate) fn to(gate: SocketAddr, port: u16, alias: Option<Alias>) -> io::Result<Self> {
        let socket = Path::new(PRIVATE).join(unique_tag());
        let (listener, (arrived, arrival)) = (UnixListener::bind(&socket)?, tokio::sync::watch::channel(false));
        let task = tokio::spawn(async move {
            let _lifeline = listener.accept().await;
            arrived.send_replace(true);
            relay(|| async { Ok(listener.accept().await?.0) }, Upstream::Port(gate)).await;
        });
        Ok(Self {
            address: FixedAddress { socket, port, alias },
            task: task.abort_handle(),
            arrival,
        })
    }

    /// Waits for the proxy to listen, and returns whether it does.
    pub(crate) fn await_proxy(&self) -> bool {
        await_proxy(|| self.arrival.borrow().then_some(())).is_some()
    }

    pub(crate) fn close(&self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.address.socket);
    }
}
