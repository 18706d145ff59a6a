//! Adapters between an operation's streams and frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};
use kbo_transport::agent::proto;
use kbo_transport::agent::proto::{Frame, Progress, ProtoError, Reply, decode, encode};
use kbo_transport::agent::spec::ProgressSink;
use kbo_transport::agent::wire::{Inbox, Outbox, send_data};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Sends a reply. A failure to send is ignored here, since the reading side notices that the client is gone.
pub(super) async fn send_reply(outbox: &Outbox, reply: Result<Reply, NodeError>) {
    let frames = proto::reply_frames(reply).or_else(|error| {
        let text = format!("cannot send the agent's answer: {error}");
        proto::reply_frames(Err(NodeError::new(NodeErrorKind::Agent, text)))
    });
    for frame in frames.unwrap_or_default() {
        if outbox.send(frame).await.is_err() {
            return;
        }
    }
}

/// Sends progress to the client, at most ten times a second. Messages that do not fit into the queue are dropped.
pub(super) fn progress(outbox: &Outbox) -> ProgressSink {
    let outbox = outbox.downgrade();
    let begin = Instant::now();
    let next = AtomicU64::new(0);
    Arc::new(move |_node, what, done, total| {
        let now = u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX);
        let due = next.load(Ordering::Relaxed);
        if (now < due && done < total)
            || next
                .compare_exchange(due, now + 100, Ordering::Relaxed, Ordering::Relaxed)
                .is_err()
        {
            return;
        }
        let message = Progress {
            what: what.to_owned(),
            done,
            total,
        };
        if let (Some(outbox), Ok(json)) = (outbox.upgrade(), encode(&message)) {
            let _ = outbox.try_send(Frame::Progress(json));
        }
    })
}

/// Sends an archive to the client.
pub(super) struct FrameSink {
    pub(super) outbox: Outbox,
    pub(super) stop: CancellationToken,
    /// The key of the client's sink.
    pub(super) cut: Option<CutKey>,
    /// The client's answers to queries.
    pub(super) answers: mpsc::Receiver<Bytes>,
}

#[async_trait]
impl ByteSink for FrameSink {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(StreamError::Interrupted),
            sent = send_data(&self.outbox, chunk) => {
                sent.map_err(|_| StreamError::Other("the client no longer accepts data".to_owned()))
            }
        }
    }

    fn cut(&self) -> Option<CutKey> {
        self.cut
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        let Self {
            outbox, stop, answers, ..
        } = self;
        let asked = async {
            let query = Frame::Query(encode(&query)?);
            outbox.send(query).await.map_err(|_| ProtoError::Ended)?;
            let answer = answers.recv().await.ok_or(ProtoError::Ended)?;
            decode(&answer)
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => Err(StreamError::Interrupted),
            response = asked => {
                response.map_err(|error| StreamError::Other(format!("cannot ask the client about chunks: {error}")))
            }
        }
    }
}

/// Receives an archive from the client.
pub(super) struct FrameSource<'a> {
    pub(super) inbox: &'a mut Inbox,
    pub(super) state: Incoming,
}

pub(super) enum Incoming {
    Open,
    Done,
    Lost(ProtoError),
}

#[async_trait]
impl ByteSource for FrameSource<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        let lost = match &self.state {
            Incoming::Done => return Ok(None),
            Incoming::Lost(error) => return Err(StreamError::Other(error.to_string())),
            Incoming::Open => match self.inbox.recv().await {
                Some(Ok(Frame::Data(bytes))) => return Ok(Some(bytes)),
                Some(Ok(Frame::End)) => {
                    self.state = Incoming::Done;
                    return Ok(None);
                }
                Some(Ok(Frame::Abort)) => {
                    self.state = Incoming::Done;
                    return Err(StreamError::Interrupted);
                }
                Some(Ok(other)) => ProtoError::Unexpected(other.name()),
                Some(Err(error)) => error,
                None => ProtoError::Ended,
            },
        };
        let text = lost.to_string();
        self.state = Incoming::Lost(lost);
        Err(StreamError::Other(text))
    }
}
