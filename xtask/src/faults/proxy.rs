//! A TCP proxy that delays what it carries. Unlike `tc netem`, it works with every kernel.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes of one read, and the number of reads that may be in transit in each direction.
const READ: usize = 64 * 1024;
const IN_TRANSIT: usize = 256;

/// Listens on loopback until the process ends.
pub(super) struct Proxy {
    /// The port on which it listens.
    pub(super) port: u16,
    line: Arc<Line>,
}

#[derive(Default)]
struct Line {
    delay_ms: AtomicU64,
    delayed_bytes: AtomicU64,
}

impl Proxy {
    /// Forwards every connection to `target`, without a delay at first.
    pub(super) fn to(target: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self {
            port: listener.local_addr()?.port(),
            line: Arc::default(),
        };
        let line = Arc::clone(&proxy.line);
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                // If this fails, the client sees a closed connection.
                let _ = TcpStream::connect(target)
                    .and_then(|far| carry(&near, &far, &line).and_then(|()| carry(&far, &near, &line)));
            }
        });
        Ok(proxy)
    }

    /// Sets the delay of each direction, also for open connections. Returns the bytes delayed since the last call.
    pub(super) fn delay(&self, milliseconds: u64) -> u64 {
        self.line.delay_ms.store(milliseconds, Ordering::Relaxed);
        self.line.delayed_bytes.swap(0, Ordering::Relaxed)
    }
}

/// One direction. Reading goes on while earlier bytes wait, so the delay does not limit the rate.
fn carry(from: &TcpStream, to: &TcpStream, line: &Arc<Line>) -> io::Result<()> {
    let (mut from, mut to, line) = (from.try_clone()?, to.try_clone()?, Arc::clone(line));
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::sync_channel::<(Instant, Vec<u8>)>(IN_TRANSIT);
    thread::spawn(move || {
        let mut buffer = vec![0; READ];
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            let delay = Duration::from_millis(line.delay_ms.load(Ordering::Relaxed));
            if !delay.is_zero() {
                line.delayed_bytes.fetch_add(read as u64, Ordering::Relaxed);
            }
            if sender.send((Instant::now() + delay, buffer[..read].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        let _ = in_transit.iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
