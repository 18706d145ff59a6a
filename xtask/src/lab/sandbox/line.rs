//! Runs a command on the other side of the sandbox's wall. Its standard streams go along as descriptors, and its exit code comes back.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use rustix::stdio;
use serde::{Deserialize, Serialize};

/// As in a shell.
const NOT_FOUND: u8 = 127;

#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) command: Vec<String>,
    /// They are added to those of the other side.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) folder: PathBuf,
    pub(super) niceness: i32,
}

impl Order {
    pub(super) fn send(&self, mut stream: &UnixStream) -> Result<()> {
        let streams = [stdio::stdin(), stdio::stdout(), stdio::stderr()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&streams));
        rustix::net::sendmsg(stream, &[IoSlice::new(b" ")], &mut control, SendFlags::empty())?;
        Ok(writeln!(stream, "{}", serde_json::to_string(self)?)?)
    }

    fn receive(stream: &UnixStream) -> Result<(Self, [OwnedFd; 3])> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        rustix::net::recvmsg(
            stream,
            &mut [IoSliceMut::new(&mut [0])],
            &mut control,
            #[cfg(target_os = "linux")]
            RecvFlags::CMSG_CLOEXEC,
            // A Mac has no lab.
            #[cfg(not(target_os = "linux"))]
            RecvFlags::empty(),
        )?;
        let Some(RecvAncillaryMessage::ScmRights(streams)) = control.drain().next() else {
            bail!("an order has come without its streams");
        };
        let streams = Vec::from_iter(streams)
            .try_into()
            .ok()
            .context("an order lacks a stream")?;
        let mut text = String::new();
        BufReader::new(stream).read_line(&mut text)?;
        Ok((serde_json::from_str(&text)?, streams))
    }
}

/// Waits for the end of the order that was sent.
pub(super) fn exit_code(mut stream: &UnixStream) -> io::Result<u8> {
    let mut code = [0];
    stream.read_exact(&mut code).map(|()| code[0])
}

/// Takes one order, and runs it on this thread.
pub(super) fn obey(mut stream: &UnixStream, adapt: impl FnOnce(&mut Order)) -> Result<()> {
    let (mut order, [stdin, stdout, stderr]) = Order::receive(stream)?;
    adapt(&mut order);
    let (program, arguments) = order.command.split_first().context("an order has no command")?;
    // The priority belongs to the thread. One that is lower already stays.
    let _ = rustix::process::setpriority_process(None, order.niceness);
    let child = crate::test::command_without_cargo(program)
        .args(arguments)
        .envs(&order.variables)
        .current_dir(&order.folder)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr.try_clone()?)
        .spawn();
    let code = match child {
        Ok(child) => wait(child, stream)?,
        Err(error) => writeln!(File::from(stderr), "cannot run {program}: {error}").map(|()| NOT_FOUND)?,
    };
    Ok(stream.write_all(&[code])?)
}

/// The child ends with the one who has ordered it.
fn wait(mut child: Child, mut stream: &UnixStream) -> io::Result<u8> {
    stream.set_read_timeout(Some(Duration::from_millis(20)))?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1));
        }
        if stream.read(&mut [0]).is_ok_and(|count| count == 0) {
            child.kill()?;
            return Ok(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(script: &str) -> (UnixStream, UnixStream) {
        let (near, far) = UnixStream::pair().unwrap();
        let order = Order {
            command: ["sh", "-c", script].map(str::to_owned).into(),
            variables: [("CODE".to_owned(), "7".to_owned())].into(),
            folder: "/usr".into(),
            niceness: 0,
        };
        order.send(&near).unwrap();
        (near, far)
    }

    #[test]
    fn a_command_gets_its_folder_and_variables_and_returns_its_code() {
        let (near, far) = ordered("[ $(pwd) = /usr ] && exit $CODE");
        obey(&far, |_| {}).unwrap();
        assert_eq!(exit_code(&near).unwrap(), 7);
    }

    #[test]
    fn a_command_ends_with_the_one_who_has_ordered_it() {
        let (near, far) = ordered("exec sleep 60");
        near.shutdown(std::net::Shutdown::Write).unwrap();
        obey(&far, |_| {}).unwrap();
        assert_eq!(exit_code(&near).unwrap(), 1);
    }
}
