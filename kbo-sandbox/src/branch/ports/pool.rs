//! The ports as the host keeps them.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Instant;

use super::{Offer, QUIET};
use crate::branch::HostAddress;
use crate::branch::network::FORWARDED;

/// Ports that are ready for the next branches.
const READY: usize = 16;

/// Ports that may be waiting for the end of [`QUIET`], enough for six branches a second.
const WAITING: usize = 256;

/// A host takes none of so many latest ports again: each user and container has a rota of its own.
const REMEMBERED: usize = 24_000;

/// Knocks that are taken off a port at once. A client that never pauses must not hold up the host.
const KNOCKS: usize = 256;

/// What a host lacks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// So many ports of its own address.
    Ports(usize),
    /// A forwarder to these of its ports.
    Forwarded(Range<u16>),
}

/// A port that listens, and leads nowhere yet.
pub(crate) struct Port {
    pub(crate) offer: Offer,
    pub(crate) listener: Arc<TcpListener>,
    /// `None` if no client is thought to know it.
    quiet_since: Option<Instant>,
    has_knocks: bool,
}

impl Port {
    /// `None` if something else has the port.
    pub(crate) fn bind(offer: Offer, now: Instant) -> Option<Self> {
        let inner = offer.inner.map(|port| (Ipv4Addr::UNSPECIFIED, port).into());
        let listener = TcpListener::bind(inner.unwrap_or(offer.address)).ok()?;
        listener.set_nonblocking(true).ok()?;
        Some(Self {
            offer,
            listener: Arc::new(listener),
            quiet_since: offer.is_used.then_some(now),
            has_knocks: false,
        })
    }

    /// Closes the connections that have come since the last call, and returns whether there were any.
    pub(crate) fn turn_away(&self) -> bool {
        self.listener.incoming().take(KNOCKS).map_while(Result::ok).count() > 0
    }

    fn is_ready(&self, now: Instant) -> bool {
        self.quiet_since.is_none_or(|since| now.duration_since(since) >= QUIET)
    }
}

#[derive(Default)]
pub(crate) struct Ports {
    stock: Vec<Port>,
    /// Forwarded ports that branches have. They come back once their listener is gone.
    lent: Vec<(Offer, Weak<TcpListener>)>,
    /// The other ports that branches have got, oldest first.
    spent: VecDeque<u16>,
    /// The highest port to which something is forwarded.
    last_inner: Option<u16>,
    /// The lifeline of each forwarder, and its ports.
    forwarders: Vec<(TcpStream, Vec<Offer>)>,
}

impl Ports {
    pub(crate) fn supply(&mut self, offers: impl IntoIterator<Item = Offer>, now: Instant) {
        for offer in offers {
            self.last_inner = self.last_inner.max(offer.inner);
            if !self.spent.contains(&offer.address.port()) {
                self.stock.extend(Port::bind(offer, now));
            }
        }
    }

    /// These ports go with their forwarder, because the engine may then give their addresses to anybody.
    pub(crate) fn tie(&mut self, lifeline: TcpStream, offers: &[Offer]) -> io::Result<()> {
        lifeline.set_nonblocking(true)?;
        self.forwarders.push((lifeline, offers.to_vec()));
        Ok(())
    }

    /// Notes the knocks, and takes back the forwarded ports of branches that are gone.
    pub(crate) fn watch(&mut self, now: Instant) {
        let is_cut = |line: &TcpStream| {
            !line
                .peek(&mut [0])
                .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        for (_, lost) in self.forwarders.extract_if(.., |(lifeline, _)| is_cut(lifeline)) {
            let stays = |offer: &Offer| lost.iter().all(|one| one.inner != offer.inner);
            self.stock.retain(|port| stays(&port.offer));
            self.lent.retain(|(offer, _)| stays(offer));
        }
        for port in self.stock.iter_mut().filter(|port| port.turn_away()) {
            (port.quiet_since, port.has_knocks) = (Some(now), true);
        }
        self.lent.retain(|(offer, listener)| {
            let back = (listener.strong_count() == 0).then(|| Port::bind(*offer, now));
            back.flatten().map(|port| self.stock.push(port)).is_none()
        });
    }

    pub(crate) fn shortage(&mut self, host_address: &HostAddress, now: Instant) -> Option<Shortage> {
        if self.last_inner.is_none() {
            self.supply(host_address.forwarded.iter().copied().map(Offer::forwarded), now);
        }
        self.watch(now);
        let ready = || self.stock.iter().filter(|port| port.is_ready(now));
        if let Some(last) = self.last_inner {
            let end = last.checked_add(1 + FORWARDED.end - FORWARDED.start)?;
            return (ready().count() == 0).then_some(Shortage::Forwarded(last + 1..end));
        }
        let undisturbed = self.stock.iter().filter(|port| !port.has_knocks).count();
        let lacking = READY.saturating_sub(ready().filter(|port| !port.has_knocks).count());
        (lacking > 0 && undisturbed < WAITING).then_some(Shortage::Ports(lacking))
    }

    /// Lets go of a port that a user asks for.
    pub(crate) fn vacate(&mut self, address: SocketAddr) {
        self.stock.retain(|port| port.offer.address != address);
    }

    /// A port that no client knows, or else the one that has been quiet longest.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Port> {
        self.watch(now);
        let ready = self.stock.iter().enumerate().filter(|(_, port)| port.is_ready(now));
        let (at, _) = ready.min_by_key(|(_, port)| port.quiet_since)?;
        let mut port = self.stock.remove(at);
        port.offer.is_used = true;
        if port.offer.inner.is_some() {
            self.lent.push((port.offer, Arc::downgrade(&port.listener)));
        } else {
            self.spent.push_back(port.offer.address.port());
            self.spent.drain(..self.spent.len().saturating_sub(REMEMBERED));
        }
        Some(port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The inner port 0 lets the kernel choose.
    fn host_address(forwarded: &[u16]) -> HostAddress {
        HostAddress {
            address: Ipv4Addr::LOCALHOST,
            network: None,
            forwarded: forwarded.iter().map(|outer| (0, *outer)).collect(),
        }
    }

    fn next(ports: &mut Ports, now: Instant) -> Option<u16> {
        ports.take(now).map(|port| port.offer.address.port())
    }

    fn knock(port: &Port) {
        let _client = TcpStream::connect((Ipv4Addr::LOCALHOST, port.listener.local_addr().unwrap().port())).unwrap();
        let mut arrival = [rustix::event::PollFd::new(&port.listener, rustix::event::PollFlags::IN)];
        rustix::event::poll(&mut arrival, None).unwrap();
    }

    #[test]
    fn a_forwarded_port_comes_again_only_after_all_others() {
        let (mut ports, now) = (Ports::default(), Instant::now());
        assert_eq!(ports.shortage(&host_address(&[1, 2, 3]), now), None);
        let _held = ports.take(now);
        assert_eq!([1, 2].map(|n| next(&mut ports, now + QUIET * n)), [2, 3].map(Some));
        ports.supply([Offer::forwarded((0, 4))], now);
        let later = [3, 4, 5, 6].map(|n| next(&mut ports, now + QUIET * n));
        assert_eq!(later, [4, 2, 3, 4].map(Some));
    }

    #[test]
    fn a_port_is_withheld_while_somebody_knocks_and_more_are_asked_for() {
        let (mut ports, now, host_address) = (Ports::default(), Instant::now(), host_address(&[1]));
        assert_eq!(ports.shortage(&host_address, now), None);
        assert_eq!([(); 2].map(|()| next(&mut ports, now)), [Some(1), None]);
        for now in [now + QUIET, now + QUIET * 2] {
            knock(&ports.stock[0]);
            assert_eq!(next(&mut ports, now), None);
            assert_eq!(ports.shortage(&host_address, now), Some(Shortage::Forwarded(1..33)));
        }
        assert_eq!(next(&mut ports, now + QUIET * 3), Some(1));
    }

    #[test]
    fn the_ports_of_a_forwarder_go_with_it() {
        let (mut ports, now) = (Ports::default(), Instant::now());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let _forwarder = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (lifeline, offers) = (listener.accept().unwrap().0, [(0, 1), (0, 2)].map(Offer::forwarded));
        ports.tie(lifeline.try_clone().unwrap(), &offers).unwrap();
        ports.supply(offers, now);
        assert_eq!(next(&mut ports, now), Some(1));
        lifeline.shutdown(std::net::Shutdown::Read).unwrap();
        assert_eq!([1, 2].map(|n| next(&mut ports, now + QUIET * n)), [None; 2]);
    }

    #[test]
    fn an_offer_is_not_trusted_if_somebody_knocks_or_the_host_has_had_its_port() {
        let (mut ports, now) = (Ports::default(), Instant::now());
        let offer = Offer {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            inner: None,
            is_used: false,
        };
        ports.supply([offer, offer], now);
        knock(&ports.stock[0]);
        assert_eq!(
            ports.shortage(&host_address(&[]), now),
            Some(Shortage::Ports(READY - 1))
        );
        assert!(ports.take(now).is_some());
        ports.supply([offer], now);
        assert!(ports.take(now).is_none());
    }
}
