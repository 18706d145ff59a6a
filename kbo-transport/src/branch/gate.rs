//! The port of a branch. Clients reach Kafka through it, so the host knows when a branch is idle, and no client reaches one that is
//! not proven yet or is removed.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::Builder;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::{Entrance, cannot, lock};

/// A port. It closes when this is dropped.
pub(super) struct Gate {
    /// What clients are told.
    pub(super) address: SocketAddr,
    listener: Arc<TcpListener>,
    traffic: Arc<Traffic>,
}

struct Traffic {
    is_closed: AtomicBool,
    /// The number of connections, and when the last one ended.
    clients: Mutex<(usize, Instant)>,
}

impl Gate {
    /// Takes a port. Nobody gets through before [`Self::open`].
    pub(super) fn reserve(entrance: &Entrance) -> Result<Self, NodeError> {
        /// Forwarded ports take turns, because the client of a removed branch goes on trying its port.
        static TURN: AtomicUsize = AtomicUsize::new(0);
        let ports = &entrance.forwarded;
        let (listener, port) = if ports.is_empty() {
            let listener = TcpListener::bind((entrance.address, 0)).map_err(cannot("open a port"))?;
            let port = listener.local_addr().map_err(cannot("open a port"))?.port();
            (listener, port)
        } else {
            let first = TURN.load(Ordering::Relaxed);
            let free = (first..first + ports.len()).find_map(|turn| {
                let (inner, outer) = ports[turn % ports.len()];
                let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, inner)).ok()?;
                TURN.fetch_max(turn + 1, Ordering::Relaxed);
                Some((listener, outer))
            });
            free.ok_or_else(|| {
                let text = format!(
                    "all {} ports that the engine forwards to the branches are in use",
                    ports.len()
                );
                NodeError::new(NodeErrorKind::Refused, text)
                    .hint("remove a branch with `kbo branches remove NAME`, or use --network")
            })?
        };
        let traffic = Traffic {
            is_closed: AtomicBool::new(false),
            clients: Mutex::new((0, Instant::now())),
        };
        Ok(Self {
            address: (entrance.address, port).into(),
            listener: Arc::new(listener),
            traffic: Arc::new(traffic),
        })
    }

    /// Connects clients with `kafka`. `before_answer` runs whenever bytes from Kafka are about to be passed on.
    pub(super) fn open(
        &self,
        kafka: SocketAddr,
        before_answer: impl Fn() + Send + Sync + 'static,
    ) -> Result<(), NodeError> {
        let (listener, traffic, before_answer) = (
            Arc::clone(&self.listener),
            Arc::clone(&self.traffic),
            Arc::new(before_answer),
        );
        let accept = move || {
            while !traffic.is_closed.load(Ordering::SeqCst) {
                let Ok((client, _)) = listener.accept() else {
                    std::thread::sleep(Duration::from_millis(10));
                    continue;
                };
                let (traffic, before_answer) = (Arc::clone(&traffic), Arc::clone(&before_answer));
                let _ = Builder::new().spawn(move || traffic.carry(&client, kafka, &*before_answer));
            }
        };
        Builder::new().spawn(accept).map(drop).map_err(cannot("start a thread"))
    }

    /// For how long no client has been connected.
    pub(super) fn idle(&self) -> Duration {
        match *lock(&self.traffic.clients) {
            (0, since) => since.elapsed(),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn close(&self) {
        self.traffic.is_closed.store(true, Ordering::SeqCst);
        // This also wakes the thread that waits for clients.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.close();
    }
}

impl Traffic {
    fn carry(&self, client: &TcpStream, kafka: SocketAddr, before_answer: &(dyn Fn() + Sync)) -> io::Result<()> {
        let kafka = TcpStream::connect(kafka)?;
        client.set_nodelay(true).and(kafka.set_nodelay(true))?;
        lock(&self.clients).0 += 1;
        std::thread::scope(|scope| {
            let requests = Builder::new().spawn_scoped(scope, || {
                self.pass(client, &kafka, &|| ());
                // Kafka still reads what a producer with `acks=0` has sent before it left.
                kafka.shutdown(Shutdown::Write)
            });
            if requests.is_ok() {
                self.pass(&kafka, client, before_answer);
            }
            let _ = (client.shutdown(Shutdown::Both), kafka.shutdown(Shutdown::Both));
        });
        let mut clients = lock(&self.clients);
        *clients = (clients.0 - 1, Instant::now());
        Ok(())
    }

    fn pass(&self, mut from: &TcpStream, mut to: &TcpStream, before: &dyn Fn()) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            before();
            if self.is_closed.load(Ordering::SeqCst) || to.write_all(&buffer[..count]).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_port_comes_again_only_after_all_other_free_ones() {
        let held = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let taken = held.local_addr().unwrap().port();
        let entrance = Entrance {
            address: Ipv4Addr::LOCALHOST,
            network: None,
            forwarded: vec![(taken, 1), (taken, 2), (0, 3), (0, 4), (0, 5)],
        };
        assert_eq!(
            [(); 4].map(|()| Gate::reserve(&entrance).unwrap().address.port()),
            [3, 4, 5, 3]
        );
    }
}
