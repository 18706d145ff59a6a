//! Runs commands on the node: short ones until they end, and the agent, which keeps running.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use ssh2::{Channel, ExtendedData, Session};

use super::SshSettings;
use super::quote::quote;
use crate::carriers::stderr_tail::printable;

/// How long a command may produce no output.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Maximum output of a command that is kept, in bytes.
const KEPT: u64 = 256 * 1024;
/// Default packet size of libssh2. Servers do not send longer packets anyway.
const PACKET: u32 = 32_768;

/// A command that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    /// Standard output and standard error, interleaved.
    pub(super) output: Vec<u8>,
    /// Exit status; `None` if a signal ended the command.
    pub(super) status: Option<i32>,
}

impl Ended {
    /// The output as text that is safe to print on a terminal.
    pub(super) fn text(&self) -> String {
        printable(&self.output)
    }
}

/// The standard input of a command, and its length.
pub(super) type Input<'a> = (&'a mut dyn Read, u64);

/// What becomes of the standard error of a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Errors {
    Merged,
    Dropped,
}

/// A login of either client, which runs one command after the other.
pub(crate) trait Shell {
    /// Returns the exit status of a command, if it has one.
    fn exchange(
        &self,
        settings: &SshSettings,
        command: &str,
        errors: Errors,
        input: Input<'_>,
        output: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<i32>, NodeError>;
}

/// Runs a command with `input` on its standard input.
pub(super) fn run(
    shell: &dyn Shell,
    settings: &SshSettings,
    command: &str,
    input: Input<'_>,
) -> Result<Ended, NodeError> {
    let mut kept = Vec::new();
    // Both outputs share one stream. With two, an unread one could block the command.
    let status = shell.exchange(settings, command, Errors::Merged, input, &mut |bytes| {
        let room = (KEPT as usize).saturating_sub(kept.len());
        kept.extend_from_slice(&bytes[..bytes.len().min(room)]);
    })?;
    Ok(Ended { output: kept, status })
}

impl Shell for Session {
    fn exchange(
        &self,
        settings: &SshSettings,
        command: &str,
        errors: Errors,
        (input, _): Input<'_>,
        output: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<i32>, NodeError> {
        let broken = |error: &dyn std::fmt::Display| {
            let text = format!("a command on the node was interrupted: {error}");
            settings.error(NodeErrorKind::Unreachable, text)
        };
        let errors = if errors == Errors::Merged {
            ExtendedData::Merge
        } else {
            ExtendedData::Ignore
        };
        let mut channel = self.channel_session().map_err(|error| no_channel(settings, &error))?;
        channel.handle_extended_data(errors).map_err(|error| broken(&error))?;
        channel.exec(command).map_err(|error| no_channel(settings, &error))?;
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let read = input.read(&mut buffer).map_err(|error| {
                NodeError::new(
                    NodeErrorKind::Io,
                    format!("cannot read the data to send to {}: {error}", settings.peer()),
                )
            })?;
            // The command may end before it has read all input. Its output then tells why.
            if read == 0 || !write(&mut channel, &buffer[..read]) {
                break;
            }
        }
        let _ = channel.send_eof();
        loop {
            match channel.read(&mut buffer) {
                // libssh2 also returns 0 after it has processed a packet of its own, for example during a new key exchange.
                Ok(0) if !channel.eof() => {}
                Ok(0) => break,
                Ok(n) => output(&buffer[..n]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(broken(&error)),
            }
        }
        channel.wait_close().map_err(|error| broken(&error))?;
        // If a signal ended the command, libssh2 reports status 0.
        let signalled = channel
            .exit_signal()
            .ok()
            .is_some_and(|signal| signal.exit_signal.is_some());
        Ok(if signalled { None } else { channel.exit_status().ok() })
    }
}

/// Writes all bytes. Returns false if the command no longer reads its input.
fn write(channel: &mut Channel, mut bytes: &[u8]) -> bool {
    let end = Instant::now() + PATIENCE;
    while !bytes.is_empty() {
        match channel.write(bytes) {
            // The window is full.
            Ok(0) if Instant::now() < end => std::thread::sleep(Duration::from_millis(1)),
            Ok(n @ 1..) => bytes = &bytes[n..],
            Ok(0) | Err(_) => return false,
        }
    }
    true
}

/// The command that replaces a shell with the agent.
pub(super) fn agent(settings: &SshSettings, launch: &str) -> String {
    let mut command = String::from(if settings.sudo() { "exec sudo -n " } else { "exec " });
    command.push_str(launch);
    for argument in &settings.agent_args {
        command.push(' ');
        command.push_str(&quote(argument));
    }
    command
}

/// Starts the agent on its own channel, with a window that is large enough for bulk data.
pub(super) fn start_agent(session: &Session, settings: &SshSettings, command: &str) -> Result<Channel, NodeError> {
    let mut channel = session
        .channel_open("session", settings.window.max(PACKET), PACKET, None)
        .map_err(|error| no_channel(settings, &error))?;
    channel.exec(command).map_err(|error| no_channel(settings, &error))?;
    Ok(channel)
}

fn no_channel(settings: &SshSettings, error: &ssh2::Error) -> NodeError {
    let text = format!("the host does not run commands: {}", error.message());
    settings
        .error(NodeErrorKind::Agent, text)
        .hint("check MaxSessions and ForceCommand in its sshd_config, and command= and restrict in authorized_keys")
}
