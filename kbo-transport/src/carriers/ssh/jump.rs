//! Connects through a jump host: a connection to it, with a channel to the next machine (direct-tcpip).
//!
//! The SSH session with the next machine runs over this channel as over any socket. Its host key is checked from here,
//! and the jump host only sees encrypted traffic. Each node has its own connection to the jump host, so one that breaks
//! does not affect other nodes. `turns` limits concurrent logins, so that MaxStartups is not exceeded. MaxSessions does
//! not apply to channels of this kind.

use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::{io, thread};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::io::{BufReader, copy_buf, split};

use super::connect::{Connection, connect};
use super::link::{Guard, Link};
use super::login::{TIMED_OUT, log_in};
use super::pump::Pump;
use super::socket::Socket;
use super::stream::{Reader, WRITE_CHUNK, Writer};
use super::{Opened, SshSettings};
use crate::carriers::stderr_tail::StderrTail;

/// A jump host after login.
pub(super) struct JumpHost<'a> {
    settings: &'a SshSettings,
    connection: Connection,
}

impl<'a> JumpHost<'a> {
    pub(super) fn log_in(settings: &'a SshSettings, link: &Link) -> Result<Self, NodeError> {
        let mut connection = connect(settings, link)?;
        log_in(&connection, settings)?;
        connection.turn = None;
        Ok(Self { settings, connection })
    }

    /// Asks the jump host to connect to the next machine.
    pub(super) fn open(self, host: &str, port: u16) -> Result<Socket, NodeError> {
        let Self { settings, connection } = self;
        let channel = match connection.session.channel_direct_tcpip(host, port, None) {
            Ok(channel) => channel,
            Err(error) => {
                // Otherwise libssh2 would wait for the answer again when the session is freed.
                connection.socket.shut();
                return Err(refused(settings, (host, port), &error));
            }
        };
        let failed = |error| settings.local_error(&error);
        let (near, far) = UnixStream::pair().map_err(failed)?;
        far.set_nonblocking(true).map_err(failed)?;
        let (link, wake) = Link::new().map_err(failed)?;
        let guard = Guard::new(Arc::clone(&link));
        let opened = Opened { connection, channel };
        let (pump, (reader, writer)) = Pump::new(opened, settings, Arc::clone(&link), wake, StderrTail::default());
        let name = || thread::Builder::new().name(format!("jump-{}", settings.host));
        name().spawn(move || pump.run()).map_err(failed)?;
        name()
            .spawn(move || {
                if let Err(error) = relay(far, reader, writer) {
                    tracing::debug!(%error, "the connection through the jump host ended");
                }
                drop(guard);
            })
            .map_err(failed)?;
        Ok(Socket::Through(near, link))
    }
}

/// Copies bytes in both directions until one direction ends. The other is of no use then.
fn relay(socket: UnixStream, reader: Reader, mut writer: Writer) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async {
        let (incoming, mut outgoing) = split(tokio::net::UnixStream::from_std(socket)?);
        let mut incoming = BufReader::with_capacity(WRITE_CHUNK, incoming);
        let mut reader = BufReader::with_capacity(WRITE_CHUNK, reader);
        let ended = tokio::select! {
            ended = copy_buf(&mut incoming, &mut writer) => ended,
            ended = copy_buf(&mut reader, &mut outgoing) => ended,
        };
        ended.map(|_| ())
    })
}

fn refused(settings: &SshSettings, (host, port): (&str, u16), error: &ssh2::Error) -> NodeError {
    let said = error.message();
    // The message looks like "Channel open failure (connect failed)". The part before the parenthesis depends on the
    // server as much as on the cause.
    let reason = said
        .split_once('(')
        .map_or(said, |(_, reason)| reason.trim_end_matches(')'));
    let reason = match error.code() {
        TIMED_OUT => format!("no answer within {} s", settings.connect_timeout.as_secs()),
        _ => reason.to_owned(),
    };
    let text = format!(
        "the jump host {} cannot connect to {host} port {port}: {reason}",
        settings.address()
    );
    NodeError::new(NodeErrorKind::Unreachable, text).hint(format!(
        "is {host} up, does it listen on port {port}, and can the jump host resolve its name? The jump host's sshd_config must allow {} \
         to connect through it (AllowTcpForwarding yes, PermitOpen), and so must the key's line in authorized_keys (restrict, permitopen)",
        settings.user
    ))
}
