//! Establishes the connection: TCP or jump hosts, handshake, and verification of the host key. No credentials or data
//! are sent before the key is accepted.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;

use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use ssh2::{ErrorCode, MethodType, Session};

use super::certificate::is_certificate;
use super::jump::JumpHost;
use super::known_hosts::{self, KnownHosts, ShownKey, Verdict};
use super::link::Link;
use super::quote::quote;
use super::socket::Socket;
use super::turns::Turn;
use super::{SshSettings, algorithms, millis};

/// libssh2: no common algorithms, or the connection ended before they were compared.
const KEX_FAILURE: ErrorCode = ErrorCode::Session(-5);

/// A session after the handshake and before login.
pub(super) struct Connection {
    pub(super) session: Session,
    /// The same socket as in the session, for polling and for shutting it down.
    pub(super) socket: Socket,
    /// Kept until the agent runs.
    pub(super) turn: Option<Turn>,
}

/// Makes one attempt to connect.
pub(super) fn connect(settings: &SshSettings, link: &Link) -> Result<Connection, NodeError> {
    let known = read_known_hosts(&settings.known_hosts)?;
    let connection = handshake(settings, link, &[&known])?;
    check_host_key(&connection.session, settings, &known)?;
    Ok(connection)
}

/// Connects up to the host key, which is not verified yet. Requests a key type that is in one of the `known` files, if
/// the host has one.
pub(super) fn handshake(settings: &SshSettings, link: &Link, known: &[&KnownHosts]) -> Result<Connection, NodeError> {
    let lost = |what: &str, error: &dyn std::fmt::Display| {
        let text = format!("{what}: {error}");
        settings.error(NodeErrorKind::Unreachable, text)
    };
    let (socket, turn) = reach(settings, link)?;
    let twin = || {
        socket
            .twin()
            .map_err(|error| lost("cannot duplicate the socket", &error))
    };
    link.blocks_on(Some(twin()?));
    let mut session = Session::new().map_err(|error| lost("cannot start libssh2", &error))?;
    session.set_timeout(millis(settings.connect_timeout));
    session.set_tcp_stream(twin()?);
    prefer_known_keys(&session, settings, known);
    if let Err(error) = session.handshake() {
        if let Some(failure) = socket.failure() {
            return Err(lost("the SSH handshake failed", &failure));
        }
        if error.code() == KEX_FAILURE && !link.stopped() {
            drop(turn);
            let (again, _turn) = reach(settings, link)?;
            if let Some(explained) = algorithms::explain(&session, settings, &again) {
                return Err(explained);
            }
        }
        return Err(lost("the SSH handshake failed", &error).hint(format!(
            "does an SSH server listen on port {} of {}, and does it accept more connections (MaxStartups)?",
            settings.port, settings.host
        )));
    }
    Ok(Connection {
        session,
        socket,
        turn: Some(turn),
    })
}

/// Opens a socket to the host's SSH server, directly or through the configured jump host.
fn reach(settings: &SshSettings, link: &Link) -> Result<(Socket, Turn), NodeError> {
    // The jump host comes first, so that nobody holds one turn while waiting for another.
    let jump = settings
        .jump
        .as_deref()
        .map(|jump| JumpHost::log_in(jump, link))
        .transpose();
    let jump = jump.map_err(|mut error| {
        error.message = format!("on the way to {}: {}", settings.host, error.message);
        error
    })?;
    let turn = Turn::take(&settings.host, settings.port, link).ok_or_else(|| {
        let text = "not connected: the connection is no longer needed";
        settings.error(NodeErrorKind::Unreachable, text)
    })?;
    let socket = match jump {
        Some(jump) => jump.open(&settings.host, settings.port)?,
        None => Socket::Tcp(dial(settings)?),
    };
    Ok((socket, turn))
}

fn dial(settings: &SshSettings) -> Result<TcpStream, NodeError> {
    let (host, port) = (settings.host.as_str(), settings.port);
    let unreachable = |text: String, hint: String| {
        let hint = match settings.unfollowed.as_slice() {
            [] => hint,
            lines => format!(
                "{hint}; kbo does not support {}: set a jump host with jump = \"[USER@]HOST[:PORT]\" in kbo.toml",
                lines.join(", ")
            ),
        };
        NodeError::new(NodeErrorKind::Unreachable, text).hint(hint)
    };
    let no_address = |why: &str| {
        unreachable(
            format!("ssh {}: cannot resolve {host}: {why}", settings.peer()),
            format!(
                "check the name with `getent hosts {}`; it has to be in DNS or /etc/hosts. \
                 A `Host` in ~/.ssh/config applies only to the user who owns the file",
                quote(host)
            ),
        )
    };
    let addresses = (host, port)
        .to_socket_addrs()
        .map_err(|error| no_address(&error.to_string()))?;
    let mut failure = None;
    for address in addresses {
        match TcpStream::connect_timeout(&address, settings.connect_timeout) {
            Ok(socket) => {
                // Disables Nagle's algorithm. Otherwise every small request would wait for a delayed acknowledgement.
                if let Err(error) = socket.set_nodelay(true) {
                    tracing::debug!(%error, "TCP_NODELAY");
                }
                return Ok(socket);
            }
            Err(error) => failure = Some((address, error)),
        }
    }
    let Some((address, error)) = failure else {
        return Err(no_address("no address found"));
    };
    let hint = match error.kind() {
        ErrorKind::ConnectionRefused => format!("no SSH server listens there: is it running, and on port {port}?"),
        ErrorKind::TimedOut => "is the machine up, and does a firewall block this machine?".to_owned(),
        _ => format!(
            "does `ssh -p {port} {}@{}` work from here?",
            quote(&settings.user),
            quote(host)
        ),
    };
    let text = format!("ssh {}: no connection to {address}: {error}", settings.peer());
    Err(unreachable(text, hint))
}

pub(super) fn read_known_hosts(path: &Path) -> Result<KnownHosts, NodeError> {
    match kbo_disk::regular::read(path, 64 << 20) {
        Ok(bytes) => Ok(KnownHosts::parse(&kbo_disk::regular::plain(
            String::from_utf8_lossy(&bytes).into(),
        ))),
        // A missing file is the same as an empty one: no host is known.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(KnownHosts::default()),
        Err(error) => Err(NodeError::new(
            NodeErrorKind::Refused,
            format!("the known_hosts file {} cannot be read: {error}", path.display()),
        )),
    }
}

/// Requests a key that can be verified: a certificate if an authority is trusted, then the known key types. A host has
/// several keys, and might otherwise present one that is unknown.
fn prefer_known_keys(session: &Session, settings: &SshSettings, files: &[&KnownHosts]) {
    let (host, port) = settings.known_as();
    let supported = session.supported_algs(MethodType::HostKey).unwrap_or_default();
    let (certificates, plain): (Vec<&str>, Vec<&str>) = supported.into_iter().partition(|name| is_certificate(name));
    let types: Vec<String> = files.iter().flat_map(|file| file.types(host, port)).collect();
    let mut wanted: Vec<&str> = types.iter().flat_map(|known| known_hosts::algorithms(known)).collect();
    wanted.retain(|name| plain.contains(name));
    // Keep the other types at the end of the list. If the host now has a key of another type, the user must learn that,
    // instead of seeing a failed negotiation.
    let others: Vec<&str> = plain.into_iter().filter(|name| !wanted.contains(name)).collect();
    wanted.extend(others);
    // Without a trusted authority, a certificate proves no more than the key in it, so plain keys come first.
    let at = match files.iter().any(|file| file.has_authority(host, port)) {
        true => 0,
        false => wanted.len(),
    };
    wanted.splice(at..at, certificates);
    if let Err(error) = session.method_pref(MethodType::HostKey, &wanted.join(",")) {
        tracing::debug!(%error, "host key preference");
    }
}

/// The key that the host has presented.
pub(super) fn shown_key(session: &Session, settings: &SshSettings) -> Result<ShownKey, NodeError> {
    let key = session.host_key().map(|(key, _)| ShownKey::read(key));
    let what = match key {
        Some(Some(key)) => return Ok(key),
        Some(None) => "the host shows an invalid certificate",
        None => "the host showed no key",
    };
    Err(settings.error(NodeErrorKind::Refused, what))
}

pub(super) fn check_host_key(session: &Session, settings: &SshSettings, known: &KnownHosts) -> Result<(), NodeError> {
    let ((host, port), file, peer) = (settings.known_as(), settings.known_hosts.display(), settings.peer());
    let refused = |text: String| NodeError::new(NodeErrorKind::Refused, text);
    let key = shown_key(session, settings)?;
    let kind = known_hosts::key_type(&key.key);
    let shown = format!("{kind} {}", known_hosts::fingerprint(&key.key));
    let file_word = quote(&settings.known_hosts.to_string_lossy());
    let forget = format!("ssh-keygen -f {file_word} -R {}", quote(&known_hosts::name(host, port)));
    match known.judge(host, port, &key) {
        Verdict::Known => Ok(()),
        Verdict::Unknown(others) => {
            let others = match others.as_slice() {
                [] => String::new(),
                some => format!("; the file only has keys of other types ({})", some.join(", ")),
            };
            let misplaced = match known.certificates_for_keys(host, port).first() {
                Some(line) => format!("; line {line} of the file has a certificate instead of a key: remove it with {forget}"),
                None => String::new(),
            };
            // ssh-keyscan cannot find a host by its alias or behind a jump host.
            let add = match settings.jump.is_none() && settings.host_key_alias.is_none() {
                true => format!("ssh-keyscan -p {port} -t {} {} >> {file_word}", keyscan_type(&kind), quote(host)),
                false => "kbo ssh-setup shows the key, asks for confirmation, and adds it".to_owned(),
            };
            Err(refused(format!(
                "ssh {peer}: the host key is not in {file}: the host shows {shown}{others}{misplaced}; nothing was sent"
            ))
            .hint(format!(
                "compare this fingerprint with the output of `ssh-keygen -lf` for /etc/ssh/ssh_host_*_key.pub on the node itself; \
                 if they match: {add}"
            )))
        }
        Verdict::Changed(lines) => {
            let lines: Vec<String> = lines.iter().map(ToString::to_string).collect();
            Err(refused(format!(
                "ssh {peer}: THE HOST KEY HAS CHANGED: the host shows {shown}, {file} has a different key (line {}); \
                 either the machine was reinstalled, or somebody intercepts the connection; nothing was sent",
                lines.join(", ")
            ))
            .caused_by(Cause::DistrustedHostKey)
            .hint(format!(
                "find out which before you continue. If the machine was reinstalled and the fingerprint matches the one on \
                 its own console: {forget}, then add the new key"
            )))
        }
        Verdict::Revoked(line) => Err(refused(format!(
            "ssh {peer}: the host shows {shown}, which {file} marks as revoked (line {line}); nothing was sent"
        ))
        .caused_by(Cause::DistrustedHostKey)
        .hint("create a new host key on the machine, and regard everything sent to it since the revocation as exposed")),
        Verdict::BadCertificate(line, why) => Err(refused(format!(
            "ssh {peer}: the host shows {shown} in a certificate of the authority on line {line} of {file}, but {why}; nothing was sent"
        ))
        .hint("sign the host's key again: ssh-keygen -h -s CA -I HOST -n HOST KEY.pub")),
    }
}

/// The name of a key type for `ssh-keyscan -t`.
fn keyscan_type(key_type: &str) -> &str {
    match key_type {
        "ssh-rsa" => "rsa",
        "ssh-ed25519" => "ed25519",
        "ssh-dss" => "dsa",
        ecdsa if ecdsa.starts_with("ecdsa-") => "ecdsa",
        // The user will copy this command line, so it must not contain text that the host has chosen.
        _ => "ed25519,ecdsa,rsa",
    }
}
