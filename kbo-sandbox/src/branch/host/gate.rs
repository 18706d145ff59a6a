//! The port of a branch. Clients reach Kafka through it, so the host knows when a branch is idle, and no client reaches one that is
//! not proven yet or is removed.
//!
//! The first byte of a connection shows whether it is meant for the Schema Registry. So that needs no port of its own, and shares all
//! that holds for this one: who gets in, the networks, the reset and the end.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;
use std::time::{Duration, Instant};

use kbo_core::ports::node::NodeError;
use kbo_schemas::SchemaRegistry;
use parking_lot::Mutex;

use super::{cannot, peer};
use crate::branch::alias::{Alias, taken};
use crate::branch::ports::Offer;
use crate::branch::ports::pool::Port;
use crate::branch::proxy::server::Passage;

/// A port. It closes when this is dropped.
pub(crate) struct Gate {
    port: Port,
    /// What clients are told.
    address: String,
    /// Whether clients know the address beforehand.
    is_fixed: bool,
    pub(crate) passage: Option<Passage>,
    traffic: Arc<Traffic>,
}

struct Traffic {
    /// `None` before the gate opens.
    target: Mutex<Option<Arc<Target>>>,
    is_closed: AtomicBool,
    /// The number of connections, and when the last one ended.
    clients: Mutex<(usize, Instant)>,
    /// The users whose clients it has not let in.
    turned_away: Mutex<BTreeSet<u32>>,
}

/// Where a gate leads.
struct Target {
    kafka: SocketAddr,
    schema_registry: Arc<SchemaRegistry>,
    /// The only users whose clients get there.
    users: Option<Vec<u32>>,
    before_answer: Box<dyn Fn() + Send + Sync>,
    is_replaced: AtomicBool,
}

impl Gate {
    /// Nobody gets through before [`Self::open`].
    pub(crate) fn new(port: Port, hostname: Option<&str>) -> Self {
        let traffic = Traffic {
            target: Mutex::default(),
            is_closed: AtomicBool::new(false),
            clients: Mutex::new((0, Instant::now())),
            turned_away: Mutex::default(),
        };
        let own = port.offer.address;
        let address = hostname.map_or_else(|| own.to_string(), |name| format!("{name}:{}", own.port()));
        Self {
            port,
            address,
            is_fixed: false,
            passage: None,
            traffic: Arc::new(traffic),
        }
    }

    /// One at an address that the user has chosen.
    pub(crate) fn fixed(address: SocketAddr, hostname: Option<&str>) -> Result<Self, NodeError> {
        let port = Port::bind(
            Offer {
                address,
                inner: None,
                is_used: false,
            },
            Instant::now(),
        );
        let mut gate = Self::new(port.ok_or_else(|| taken(address.port()))?, hostname);
        gate.is_fixed = true;
        Ok(gate)
    }

    /// The same if a proxy is to have that address.
    pub(crate) fn behind_proxy(hostname: &str, port: u16, alias: Option<Alias>) -> Result<Self, NodeError> {
        // On 127.0.0.1 it might get a port that the client of a removed branch still tries.
        let mut gate = Self::fixed((Ipv4Addr::new(127, 0, 0, 2), 0).into(), None)?;
        let passage = gate
            .port
            .listener
            .local_addr()
            .and_then(|own| Passage::to(own, port, alias));
        (gate.address, gate.passage) = (
            format!("{hostname}:{port}"),
            Some(passage.map_err(cannot("open a socket"))?),
        );
        Ok(gate)
    }

    pub(crate) fn alias(&self) -> Option<&Alias> {
        self.passage.as_ref()?.address.alias.as_ref()
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Connects clients with `kafka`, and cuts them off from the Kafka before it. `before_answer` runs whenever bytes from Kafka are about
    /// to be passed on. Returns `false` and stays shut if somebody has knocked who cannot know the address: that is the client of
    /// something else.
    pub(crate) fn open(
        &self,
        kafka: SocketAddr,
        schema_registry: &Arc<SchemaRegistry>,
        users: Option<Vec<u32>>,
        before_answer: impl Fn() + Send + Sync + 'static,
    ) -> Result<bool, NodeError> {
        let target = Arc::new(Target {
            kafka,
            schema_registry: Arc::clone(schema_registry),
            users,
            before_answer: Box::new(before_answer),
            is_replaced: AtomicBool::new(false),
        });
        if let Some(earlier) = self.traffic.target.lock().replace(target) {
            earlier.is_replaced.store(true, Ordering::SeqCst);
            return Ok(true);
        }
        if !self.is_fixed && self.port.turn_away() {
            return Ok(false);
        }
        self.port
            .listener
            .set_nonblocking(false)
            .map_err(cannot("open a port"))?;
        let (listener, traffic) = (Arc::clone(&self.port.listener), Arc::clone(&self.traffic));
        let accept = move || {
            while !traffic.is_closed.load(Ordering::SeqCst) {
                let Ok((client, _)) = listener.accept() else {
                    std::thread::sleep(Duration::from_millis(10));
                    continue;
                };
                let (target, traffic) = (traffic.target.lock().clone(), Arc::clone(&traffic));
                let _ = Builder::new().spawn(move || target.map(|target| traffic.carry(&client, &target)));
            }
        };
        Builder::new()
            .spawn(accept)
            .map(|_| true)
            .map_err(cannot("start a thread"))
    }

    pub(crate) fn turned_away(&self) -> Vec<u32> {
        self.traffic.turned_away.lock().iter().copied().collect()
    }

    /// For how long no client has been connected.
    pub(crate) fn idle(&self) -> Duration {
        match *self.traffic.clients.lock() {
            (0, since) => since.elapsed(),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn close(&self) {
        self.traffic.is_closed.store(true, Ordering::SeqCst);
        self.passage.iter().for_each(Passage::close);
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
    fn carry(&self, client: &TcpStream, target: &Target) -> io::Result<()> {
        if let Some(users) = &target.users {
            let user = peer::user_of(client);
            if user.is_none_or(|user| !users.contains(&user)) {
                self.turned_away.lock().extend(user);
                return Ok(());
            }
        }
        self.clients.lock().0 += 1;
        let carried = self.first_byte(client, target).and_then(|first| match first {
            Some(first) if SchemaRegistry::is_meant_by(first) => target
                .schema_registry
                .serve(client.try_clone()?, &|| self.has_left(target)),
            Some(_) => self.carry_to_kafka(client, target),
            None => Ok(()),
        });
        let mut clients = self.clients.lock();
        *clients = (clients.0 - 1, Instant::now());
        carried
    }

    /// Whether the gate no longer leads there.
    fn has_left(&self, target: &Target) -> bool {
        self.is_closed.load(Ordering::SeqCst) || target.is_replaced.load(Ordering::SeqCst)
    }

    /// `None` if the client or the gate has left before it. The byte stays to be read.
    fn first_byte(&self, client: &TcpStream, target: &Target) -> io::Result<Option<u8>> {
        client
            .set_nodelay(true)
            .and(client.set_read_timeout(Some(Duration::from_millis(200))))?;
        let mut first = [0];
        while !self.has_left(target) {
            match client.peek(&mut first) {
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                count => {
                    return client
                        .set_read_timeout(None)
                        .and(count)
                        .map(|count| (count > 0).then_some(first[0]));
                }
            }
        }
        Ok(None)
    }

    fn carry_to_kafka(&self, client: &TcpStream, target: &Target) -> io::Result<()> {
        let kafka = TcpStream::connect(target.kafka)?;
        kafka.set_nodelay(true)?;
        std::thread::scope(|scope| {
            let requests = Builder::new().spawn_scoped(scope, || {
                self.pass(target, client, &kafka, &|| ());
                // Kafka still reads what a producer with `acks=0` has sent before it left.
                kafka.shutdown(Shutdown::Write)
            });
            if requests.is_ok() {
                self.pass(target, &kafka, client, &*target.before_answer);
            }
            let _ = (client.shutdown(Shutdown::Both), kafka.shutdown(Shutdown::Both));
        });
        Ok(())
    }

    fn pass(&self, target: &Target, mut from: &TcpStream, mut to: &TcpStream, before: &dyn Fn()) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            before();
            if self.has_left(target) || to.write_all(&buffer[..count]).is_err() {
                return;
            }
        }
    }
}

#[test]
fn a_gate_stays_shut_if_somebody_has_knocked_while_its_kafka_started() {
    let server = super::server::Server::without_kafka();
    let (gate, kafka) = (&server.gates[0], std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let mut client = TcpStream::connect(gate.address()).unwrap();
    let mut arrival = [rustix::event::PollFd::new(
        &gate.port.listener,
        rustix::event::PollFlags::IN,
    )];
    rustix::event::poll(&mut arrival, None).unwrap();
    assert!(
        !gate
            .open(kafka.local_addr().unwrap(), &server.schema_registry, None, || ())
            .unwrap()
    );
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_gate_lets_in_only_the_named_users_and_says_whom_it_has_turned_away() {
    let (server, own) = (
        super::server::Server::without_kafka(),
        rustix::process::geteuid().as_raw(),
    );
    let (gate, kafka) = (&server.gates[0], std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let address = kafka.local_addr().unwrap();
    assert!(
        gate.open(address, &server.schema_registry, Some(vec![own]), || ())
            .unwrap()
    );
    let mut client = TcpStream::connect(gate.address()).unwrap();
    client.write_all(&[0]).unwrap();
    let (mut broker, _) = kafka.accept().unwrap();
    broker.write_all(b"k").unwrap();
    assert_eq!((client.read(&mut [0]).unwrap(), gate.turned_away()), (1, vec![]));

    assert!(
        gate.open(address, &server.schema_registry, Some(vec![own + 1]), || ())
            .unwrap()
    );
    let mut client = TcpStream::connect(gate.address()).unwrap();
    assert_eq!((client.read(&mut [0]).unwrap(), gate.turned_away()), (0, vec![own]));
}

#[test]
fn a_gate_leads_http_to_the_registry_until_it_is_reset_or_closed() {
    let [old, new] = [(); 2].map(|()| super::server::Server::without_kafka());
    let (gate, nowhere) = (&old.gates[0], (Ipv4Addr::LOCALHOST, 1).into());
    let subjects = |mut client: &TcpStream| {
        let (_, mut answer) = (client.write_all(b"GET /subjects HTTP/1.1\r\nHost: a\r\n\r\n"), [0; 999]);
        let count = client.read(&mut answer).unwrap_or(0);
        String::from_utf8_lossy(&answer[..count])
            .lines()
            .last()
            .map(str::to_owned)
    };
    old.schema_registry
        .answer("POST", "/subjects/a/versions", br#"{"schema":"\"int\""}"#);
    assert!(gate.open(nowhere, &old.schema_registry, None, || ()).unwrap());
    let first = TcpStream::connect(gate.address()).unwrap();
    assert_eq!(subjects(&first).unwrap(), r#"["a"]"#);
    assert!(gate.open(nowhere, &new.schema_registry, None, || ()).unwrap());
    let second = TcpStream::connect(gate.address()).unwrap();
    assert_eq!([subjects(&first), subjects(&second)], [None, Some("[]".to_owned())]);
    gate.close();
    assert_eq!(subjects(&second), None);
}
