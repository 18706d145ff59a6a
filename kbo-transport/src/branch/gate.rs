//! The port of a branch. Clients reach Kafka through it, so the host knows when a branch is idle, and no client reaches one that is
//! not proven yet or is removed.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::Builder;
use std::time::{Duration, Instant};

use kbo_core::ports::node::NodeError;

use super::ports::Port;
use super::{cannot, lock};

/// A port. It closes when this is dropped.
pub(super) struct Gate {
    port: Port,
    traffic: Arc<Traffic>,
}

struct Traffic {
    is_closed: AtomicBool,
    /// The number of connections, and when the last one ended.
    clients: Mutex<(usize, Instant)>,
}

impl Gate {
    /// Nobody gets through before [`Self::open`].
    pub(super) fn new(port: Port) -> Self {
        let traffic = Traffic {
            is_closed: AtomicBool::new(false),
            clients: Mutex::new((0, Instant::now())),
        };
        Self {
            port,
            traffic: Arc::new(traffic),
        }
    }

    /// What clients are told.
    pub(super) fn address(&self) -> SocketAddr {
        self.port.offer.address
    }

    /// Connects clients with `kafka`. `before_answer` runs whenever bytes from Kafka are about to be passed on.
    /// Returns `false` and stays shut if somebody has knocked: nobody was told the address yet, so that is the client of something else.
    pub(super) fn open(
        &self,
        kafka: SocketAddr,
        before_answer: impl Fn() + Send + Sync + 'static,
    ) -> Result<bool, NodeError> {
        if self.port.turn_away() {
            return Ok(false);
        }
        self.port
            .listener
            .set_nonblocking(false)
            .map_err(cannot("open a port"))?;
        let (listener, traffic, before_answer) = (
            Arc::clone(&self.port.listener),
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
        Builder::new()
            .spawn(accept)
            .map(|_| true)
            .map_err(cannot("start a thread"))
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
        let _ = rustix::net::shutdown(&self.port.listener, rustix::net::Shutdown::Both);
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

#[test]
fn a_gate_stays_shut_if_somebody_has_knocked_while_its_kafka_started() {
    let server = super::server::Server::without_kafka();
    let (gate, kafka) = (&server.gate, std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let mut client = TcpStream::connect(gate.address()).unwrap();
    let mut arrival = [rustix::event::PollFd::new(
        &gate.port.listener,
        rustix::event::PollFlags::IN,
    )];
    rustix::event::poll(&mut arrival, None).unwrap();
    assert!(!gate.open(kafka.local_addr().unwrap(), || ()).unwrap());
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
}
