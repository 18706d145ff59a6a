//! The tasks that read and write frames at each end of the connection.
//!
//! Bounded channels connect them to the rest of the program. So a slow peer, disk or store slows the other end down
//! instead of filling memory. And a future that is dropped while sending leaves no incomplete frame behind.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::proto::{Frame, Hello, MAGIC, ProtoError, encode};

/// Number of frames in a channel: enough to keep both sides busy, without using much of the agent's memory.
const QUEUE: usize = 4;
/// The same for frames that have arrived. The centre has them for every node, and its carrier holds more.
const INBOX: usize = 2;

/// Reads one frame. Allocates memory only after the header has arrived, and no more than the frame's type allows.
///
/// # Errors
/// [`ProtoError::Ended`] if the stream ends between frames. Otherwise the violation of the protocol, or the failure.
pub async fn read_frame<R: AsyncRead + Unpin>(reader: &mut R) -> Result<Frame, ProtoError> {
    let mut header = [0; 5];
    if reader.read(&mut header[..1]).await? == 0 {
        return Err(ProtoError::Ended);
    }
    reader.read_exact(&mut header[1..]).await?;
    let [a, b, c, d, kind] = header;
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    ProtoError::unless_within(kind, length, Frame::limit(kind)?)?;
    let mut payload = BytesMut::with_capacity(length);
    let mut rest = reader.take(length as u64);
    while payload.len() < length {
        if rest.read_buf(&mut payload).await? == 0 {
            return Err(ProtoError::Broken(std::io::ErrorKind::UnexpectedEof.into()));
        }
    }
    Frame::join(kind, payload.freeze())
}

pub async fn write_frame<W: AsyncWrite + Unpin>(writer: &mut W, frame: &Frame) -> std::io::Result<()> {
    let (_, payload) = frame.split();
    let header = frame.header();
    if payload.len() < 16 << 10 {
        // Send small frames with one write, and so in one packet.
        let mut small = Zeroizing::new(Vec::with_capacity(header.len() + payload.len()));
        small.extend_from_slice(&header);
        small.extend_from_slice(payload);
        writer.write_all(&small).await?;
    } else {
        writer.write_all(&header).await?;
        writer.write_all(payload).await?;
    }
    writer.flush().await
}

/// Output of the reading task: frames, followed by one error.
pub type Inbox = mpsc::Receiver<Result<Frame, ProtoError>>;

/// Input of the writing task. When all senders are dropped, the task shuts the stream down and ends.
pub type Outbox = mpsc::Sender<Frame>;

/// Starts the reading task. It consumes signs of life, and fails after `silence` without a frame. Time spent waiting
/// for space in the channel does not count. The task returns how long it has waited in its last read.
pub fn spawn_reader<R>(mut reader: R, silence: Duration) -> (Inbox, JoinHandle<Duration>)
where
    R: AsyncRead + Send + Unpin + 'static,
{
    let (sender, inbox) = mpsc::channel(INBOX);
    let task = tokio::spawn(async move {
        loop {
            let since = Instant::now();
            let read = match timeout(silence, read_frame(&mut reader)).await {
                Ok(Ok(Frame::Heartbeat | Frame::Ping)) => continue,
                Ok(read) => read,
                Err(_) => Err(ProtoError::Silent(silence.as_secs())),
            };
            let (last, waited) = (read.is_err(), since.elapsed());
            if sender.send(read).await.is_err() || last {
                return waited;
            }
        }
    });
    (inbox, task)
}

/// Starts the writing task. It sends `alive` after `idle` without another frame.
pub fn spawn_writer<W>(mut writer: W, idle: Duration, alive: Frame) -> (Outbox, JoinHandle<()>)
where
    W: AsyncWrite + Send + Unpin + 'static,
{
    let (outbox, mut receiver) = mpsc::channel::<Frame>(QUEUE);
    let task = tokio::spawn(async move {
        loop {
            let frame = match timeout(idle, receiver.recv()).await {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(_) => alive.clone(),
            };
            if let Err(error) = write_frame(&mut writer, &frame).await {
                tracing::debug!(%error, "the other end no longer accepts data");
                return;
            }
        }
        let _ = writer.shutdown().await;
    });
    (outbox, task)
}

/// What an agent says first.
///
/// # Errors
/// Fails if the stream does.
pub async fn write_hello(mut writer: impl AsyncWrite + Unpin) -> Result<(), ProtoError> {
    writer.write_all(MAGIC).await?;
    Ok(write_frame(&mut writer, &Frame::Hello(encode(&Hello::ours())?)).await?)
}

/// Sends bytes of any length as data frames.
///
/// # Errors
/// Fails if the writing task has ended.
pub async fn send_data(outbox: &Outbox, mut bytes: Bytes) -> Result<(), ProtoError> {
    while !bytes.is_empty() {
        let frame = Frame::Data(bytes.split_to(bytes.len().min(super::proto::MAX_DATA)));
        outbox.send(frame).await.map_err(|_| ProtoError::Ended)?;
    }
    Ok(())
}
