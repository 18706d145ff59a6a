//! Runs the agent on the standard streams of its process.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileTypeExt;

use bytes::{Bytes, BytesMut};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

use super::serve::{AgentLimits, serve};

/// Size of a read from standard input, in bytes, unless it is a pipe.
const PORTION: usize = 64 << 10;

/// Serves standard input and output, which is what `kbo agent` does. A helper container prefers the pipes that kbo offers.
///
/// First detaches from the login session, so that the agent survives the end of the session. Afterwards the caller
/// should exit with `std::process::exit`, without waiting for threads: one may be blocked in a read from standard
/// input.
///
/// # Errors
/// The same as for [`serve`].
pub async fn serve_stdio(limits: AgentLimits) -> Result<(), NodeError> {
    let failed = |what: &str, error: &dyn std::fmt::Display| {
        NodeError::new(NodeErrorKind::Agent, format!("the agent cannot {what}: {error}"))
    };
    // Fails for the leader of a process group, such as the agent that kbo starts on its own machine. That agent has no
    // login session to survive.
    let _ = rustix::process::setsid();
    // Installs a handler that does nothing. By default, the signal would end the process.
    let mut hangup = signal(SignalKind::hangup()).map_err(|error| failed("handle signals", &error))?;
    tokio::spawn(async move { while hangup.recv().await.is_some() {} });
    // A `pkill kbo` on the engine's machine must spare the agent that undoes the run.
    let _terminate = kbo_transport::carriers::docker::is_in_helper().then(|| signal(SignalKind::terminate()));

    let _enrolled = super::keeper::enrol(kbo_transport::kubernetes::Sign::Agents);

    let unusable = |error| failed("use its input and output", &error);
    let (input, output) = match kbo_transport::carriers::docker::direct::accept() {
        Some(pipes) => pipes,
        None => kbo_disk::standard_streams::open().map_err(unusable)?,
    };
    let is_pipe = |stream: &File| stream.metadata().is_ok_and(|it| it.file_type().is_fifo());
    // sshd, container engines and kbo itself pass pipes. Those need neither a thread nor a copy.
    if is_pipe(&input) && is_pipe(&output) {
        let reader = pipe::Receiver::from_file(input).map_err(unusable)?;
        return serve(reader, pipe::Sender::from_file(output).map_err(unusable)?, limits).await;
    }
    let mut chunks = Box::pin(chunks_of(input).map_err(unusable)?);
    let stream = futures_util::stream::poll_fn(move |context| chunks.poll_recv(context));
    serve(StreamReader::new(stream), tokio::fs::File::from_std(output), limits).await
}

/// Reads standard input in a separate thread, because the runtime would wait for its own threads at the end.
fn chunks_of(mut stdin: File) -> std::io::Result<mpsc::Receiver<std::io::Result<Bytes>>> {
    let (sender, receiver) = mpsc::channel(2);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
        loop {
            let mut chunk = BytesMut::zeroed(PORTION);
            let read = match stdin.read(&mut chunk) {
                Ok(0) => return,
                Ok(length) => {
                    chunk.truncate(length);
                    Ok(chunk.freeze())
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
            let last = read.is_err();
            if sender.blocking_send(read).is_err() || last {
                return;
            }
        }
    })?;
    Ok(receiver)
}

/// Redirects standard error to `/dev/null`. Once the carrier is gone, writing to it fails, and a failed log message
/// must not end the agent during an undo.
pub(crate) fn silence_stderr() {
    if let Ok(null) = File::options().write(true).open("/dev/null")
        && !cfg!(test)
    {
        let _ = rustix::stdio::dup2_stderr(&null);
    }
}
