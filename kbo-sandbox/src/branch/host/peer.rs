//! The user at the other end of a connection on the loopback interface, by the kernel's tables of sockets.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};

/// The second has the sockets of Java's clients, which speak IPv4 through IPv6.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A reader can miss a line while other sockets come and go.
const LOOKS: usize = 3;

/// `None` if no process holds the other end any more.
pub(crate) fn user_of(client: &TcpStream) -> Option<u32> {
    let (theirs, ours) = (listed(client.peer_addr().ok()?)?, listed(client.local_addr().ok()?)?);
    let tables = TABLES.iter().cycle().take(LOOKS * TABLES.len());
    let files = tables.filter_map(|table| File::open(table).ok());
    let mut lines = files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.find_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
        // A closed socket has no inode, and shows root as its user.
        [_, local, remote, _, _, _, _, user, _, inode, ..]
            if local.ends_with(&theirs) && remote.ends_with(&ours) && inode != "0" =>
        {
            user.parse().ok()
        }
        _ => None,
    })
}

/// An address as the tables end it.
fn listed(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let number = u32::from_ne_bytes(address.ip().octets());
    Some(format!("{number:08X}:{:04X}", address.port()))
}
