//! Explains a failed key exchange by comparing the server's algorithms with those of kbo.
//!
//! libssh2 does not reveal the server's lists if they have nothing in common with its own. Every server sends them
//! unencrypted in its first packet (RFC 4253, section 7.1), so a second connection reads them.

use std::io::{self, ErrorKind, Read, Write};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use ssh2::{MethodType, Session};

use super::SshSettings;
use super::fields::Fields;
use super::socket::Socket;
use crate::carriers::stderr_tail::printable;

/// Upper limit for the greeting and for the first packet, in bytes.
const LONGEST: usize = 64 * 1024;
const KEXINIT: u8 = 20;

/// The lists in the order of the packet, each with a description and the corresponding setting of sshd. Only the first
/// direction is compared, since servers use the same list for both.
const LISTS: [(MethodType, &str, &str); 5] = [
    (MethodType::Kex, "key exchange", "KexAlgorithms"),
    (MethodType::HostKey, "type of host key", "HostKeyAlgorithms"),
    (MethodType::CryptCs, "cipher", "Ciphers"),
    (MethodType::CryptSc, "cipher", "Ciphers"),
    (MethodType::MacCs, "MAC", "MACs"),
];

/// Names the first list without a common algorithm; `None` if there is no such list.
pub(super) fn explain(session: &Session, settings: &SshSettings, socket: &Socket) -> Option<NodeError> {
    let lists = match offered(settings, socket) {
        Ok(lists) => lists,
        Err(error) => {
            tracing::debug!(%error, "the server's algorithms cannot be read");
            return None;
        }
    };
    for ((method, what, key), theirs) in LISTS.into_iter().zip(lists) {
        let ours = session.supported_algs(method).ok()?;
        let is_ours = |name: &&str| ours.contains(name);
        match theirs.split(',').find(is_ours) {
            // These ciphers include authentication, so the MAC lists need not match.
            Some(name) if what == "cipher" && (name.contains("gcm") || name.contains("poly1305")) => return None,
            Some(_) => {}
            None => {
                // The same list also contains protocol extensions, which are not algorithms.
                let ours: Vec<&str> = ours
                    .into_iter()
                    .filter(|name| !name.contains("-info-") && !name.contains("-strict-"))
                    .collect();
                let text = format!(
                    "ssh {}: the host and kbo have no {what} in common; the host offers {}; kbo offers {}",
                    settings.peer(),
                    printable(theirs.as_bytes()),
                    ours.join(",")
                );
                let hint = format!("add one of kbo's to {key} in the host's sshd_config, and restart its sshd");
                return Some(NodeError::new(NodeErrorKind::Refused, text).hint(hint));
            }
        }
    }
    None
}

/// Reads the server's lists, in the order of [`LISTS`].
fn offered(settings: &SshSettings, mut socket: &Socket) -> io::Result<Vec<String>> {
    let wrong = || io::Error::from(ErrorKind::InvalidData);
    socket.limit(settings.connect_timeout)?;
    socket.write_all(b"SSH-2.0-kbo\r\n")?;
    // A server may send other lines before its greeting.
    let (mut line, mut total) = (vec![], 0);
    while !(line.starts_with(b"SSH-") && line.ends_with(b"\n")) {
        if line.ends_with(b"\n") {
            line.clear();
        }
        let mut byte = [0];
        socket.read_exact(&mut byte)?;
        line.push(byte[0]);
        total += 1;
        if total > LONGEST {
            return Err(wrong());
        }
    }
    let mut head = [0; 5];
    socket.read_exact(&mut head)?;
    let length = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
    if !(2..LONGEST).contains(&length) {
        return Err(wrong());
    }
    let mut packet = vec![0; length - 1];
    socket.read_exact(&mut packet)?;
    let mut fields = Fields(&packet);
    let is_first = fields.take(1) == Some(&[KEXINIT]) && fields.take(16).is_some();
    let lists = LISTS.iter().map(|_| fields.text().map(str::to_owned).ok_or_else(wrong));
    if is_first { lists.collect() } else { Err(wrong()) }
}
