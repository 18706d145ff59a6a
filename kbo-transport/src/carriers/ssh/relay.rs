//! The engine of another machine at a socket of this one.
//!
//! kbo itself carries each connection, as `docker system dial-stdio` does. sshd's own forwarding is often turned off, and cannot use sudo.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy_bidirectional, join,
};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{AbortHandle, JoinSet};

use super::{SshCarrier, SshSettings};
use crate::carriers::Carrier;

/// The line after which the engine's bytes begin. The output of a login shell may precede it.
const BEGINNING: &str = "kbo relays the engine\n";

/// A socket that leads to an engine, until this is dropped.
pub struct Relay {
    folder: PathBuf,
    task: AbortHandle,
}

impl Relay {
    /// Copies this program to a host, and checks that it gets to `socket` there.
    ///
    /// # Errors
    /// Fails if the host or its engine cannot be reached.
    pub async fn open(mut settings: SshSettings, socket: &str) -> Result<Self, NodeError> {
        settings.agent_args = vec!["relay-agent".to_owned(), socket.to_owned()];
        let carrier = Arc::new(SshCarrier::new(settings));
        drop(connect(&carrier).await?);
        let (folder, listener) = listen().map_err(|error| {
            let text = format!("cannot create a socket in {}: {error}", std::env::temp_dir().display());
            NodeError::new(NodeErrorKind::Io, text)
        })?;
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut client, _)) = listener.accept().await {
                let carrier = Arc::clone(&carrier);
                connections.spawn(async move {
                    match connect(&carrier).await {
                        Ok((mut engine, _guard)) => drop(copy_bidirectional(&mut client, &mut engine).await),
                        Err(error) => tracing::warn!("{error}"),
                    }
                });
            }
        });
        let task = task.abort_handle();
        Ok(Self { folder, task })
    }

    /// The address of the engine on this machine.
    pub fn host(&self) -> String {
        format!("unix://{}/engine", self.folder.display())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// A socket in a new folder that only this user can enter: whoever gets to an engine is root on its machine.
fn listen() -> io::Result<(PathBuf, UnixListener)> {
    let mut random = [0; 8];
    crate::random(&mut random)?;
    let folder = std::env::temp_dir().join(format!("kbo-{}", hex::encode(random)));
    DirBuilder::new().mode(0o700).create(&folder)?;
    let listener = UnixListener::bind(folder.join("engine"))?;
    Ok((folder, listener))
}

async fn connect(carrier: &SshCarrier) -> Result<(impl AsyncRead + AsyncWrite + use<>, impl Send + use<>), NodeError> {
    let pipe = carrier.open().await?;
    let (mut reader, mut line) = (BufReader::new(pipe.reader), vec![]);
    while !line.ends_with(BEGINNING.as_bytes()) {
        line.clear();
        // A longer line is the output of a login shell, and is skipped in pieces.
        if (&mut reader)
            .take(1 << 20)
            .read_until(b'\n', &mut line)
            .await
            .unwrap_or(0)
            == 0
        {
            let text = format!("{}: {}", carrier.describe(), (pipe.stderr_tail)());
            let hint = "is an engine running there, and may this user use it ([ssh] become, [engine] socket)?";
            return Err(NodeError::new(NodeErrorKind::Engine, text).hint(hint));
        }
    }
    Ok((join(reader, pipe.writer), pipe.guard))
}

/// Connects standard input and output with the socket of an engine, on the engine's machine.
///
/// # Errors
/// Fails if the engine cannot be reached, or a side breaks off.
pub async fn serve(socket: &Path) -> io::Result<()> {
    let connected = UnixStream::connect(socket).await;
    let about = |error: io::Error| io::Error::other(format!("cannot connect to {}: {error}", socket.display()));
    let ((mut from, mut to), mut output) = (connected.map_err(about)?.into_split(), tokio::io::stdout());
    output.write_all(BEGINNING.as_bytes()).await?;
    output.flush().await?;
    // Each read of standard input is a trip to another thread, and a backup may pass here.
    let mut input = BufReader::with_capacity(1 << 20, tokio::io::stdin());
    // Dropping that half tells the engine of the end.
    tokio::spawn(async move { tokio::io::copy_buf(&mut input, &mut to).await });
    tokio::io::copy(&mut from, &mut output).await.map(drop)
}
