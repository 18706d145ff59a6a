//! The program of the proxy, and its other end in the host.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Instant;

use kbo_transport::carriers::unique_tag;
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::{AbortHandle, JoinSet};

use super::{Alias, AliasProxy};
use crate::branch::forwarder::server::ARRIVAL;
use crate::branch::host::PRIVATE;
use crate::branch::hosts::PAUSE;

/// The host's side of a door.
pub(crate) struct Passage {
    pub(crate) door: AliasProxy,
    task: AbortHandle,
    arrival: tokio::sync::watch::Receiver<bool>,
}

impl Passage {
    pub(crate) fn to(gate: SocketAddr, port: u16, alias: Option<Alias>) -> io::Result<Self> {
        let socket = Path::new(PRIVATE).join(unique_tag());
        let (listener, (arrived, arrival)) = (UnixListener::bind(&socket)?, tokio::sync::watch::channel(false));
        let task = tokio::spawn(async move {
            let (_lifeline, mut clients) = (listener.accept().await, JoinSet::new());
            arrived.send_replace(true);
            loop {
                match listener.accept().await {
                    Ok((client, _)) => {
                        drop(clients.spawn(async move { carry(TcpStream::connect(gate).await?, client).await }))
                    }
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
                while clients.try_join_next().is_some() {}
            }
        });
        Ok(Self {
            door: AliasProxy { socket, port, alias },
            task: task.abort_handle(),
            arrival,
        })
    }

    /// Waits for the door to listen, and returns whether it does.
    pub(crate) fn await_door(&self) -> bool {
        let begun = Instant::now();
        while !*self.arrival.borrow() && begun.elapsed() < ARRIVAL {
            std::thread::sleep(PAUSE / 10);
        }
        *self.arrival.borrow()
    }

    pub(crate) fn close(&self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.door.socket);
    }
}

/// The program of a door.
pub(crate) async fn serve(door: &str) -> io::Result<()> {
    let AliasProxy { socket, port, .. } = serde_json::from_str(door)?;
    let (listener, mut lifeline) = (
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?,
        UnixStream::connect(&socket).await?,
    );
    loop {
        let socket = socket.clone();
        tokio::select! {
            _ = lifeline.read_u8() => return Ok(()),
            client = listener.accept() => match client {
                Ok((client, _)) => drop(tokio::spawn(async move { carry(client, UnixStream::connect(socket).await?).await })),
                Err(_) => tokio::time::sleep(PAUSE).await,
            },
        }
    }
}

async fn carry(mut outer: TcpStream, mut inner: UnixStream) -> io::Result<()> {
    outer.set_nodelay(true)?;
    copy_bidirectional(&mut outer, &mut inner).await.map(drop)
}
