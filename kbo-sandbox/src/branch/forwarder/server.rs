//! The program of a forwarder, and its other end in the host.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::io::AsyncReadExt;

use super::Route;

/// Time for a forwarder that runs to reach its host.
pub(crate) const ARRIVAL: Duration = Duration::from_secs(20);

const PAUSE: Duration = Duration::from_millis(10);

/// The host's end of the lifeline. The listener must not block.
pub(crate) fn await_lifeline(listener: &TcpListener) -> Result<TcpStream, NodeError> {
    let begun = Instant::now();
    while begun.elapsed() < ARRIVAL {
        if let Ok((lifeline, _)) = listener.accept() {
            return Ok(lifeline);
        }
        std::thread::sleep(PAUSE);
    }
    let text = "a container with further ports does not reach that of the branches on the engine's default network";
    Err(NodeError::new(NodeErrorKind::Unreachable, text))
}

/// The program of a forwarder.
pub(crate) async fn serve(route: &str) -> io::Result<()> {
    let (host, route): (Ipv4Addr, Route) = serde_json::from_str(route)?;
    for port in route.ports {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((client, _)) => drop(tokio::spawn(carry(client, host, port))),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
        });
    }
    let mut lifeline = tokio::time::timeout(ARRIVAL, tokio::net::TcpStream::connect((host, route.lifeline))).await??;
    // A host that is taken off the network cannot close it.
    rustix::net::sockopt::set_socket_keepalive(&lifeline, true)?;
    rustix::net::sockopt::set_tcp_keepidle(&lifeline, Duration::from_secs(1))?;
    rustix::net::sockopt::set_tcp_keepintvl(&lifeline, Duration::from_secs(1))?;
    let _ = lifeline.read_u8().await;
    Ok(())
}

async fn carry(mut client: tokio::net::TcpStream, host: Ipv4Addr, port: u16) -> io::Result<()> {
    let mut gate = tokio::net::TcpStream::connect((host, port)).await?;
    client.set_nodelay(true).and(gate.set_nodelay(true))?;
    tokio::io::copy_bidirectional(&mut client, &mut gate).await.map(drop)
}
