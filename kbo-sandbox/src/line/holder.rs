//! The end of the line that is in the container.

use std::cell::{Cell, RefCell};
use std::io;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, StageRequest};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Message, PIECE, Reply, failed};

/// Time between two reports of progress.
const REPORTS: Duration = Duration::from_millis(250);

/// The container's end.
pub(crate) trait Holder {
    type Order: DeserializeOwned;

    fn unpack(&mut self, node: &NodeName, request: &StageRequest, archive: &mut dyn Read) -> Result<(), NodeError>;

    /// `progress` is told of bytes that were read, and that the work goes on.
    fn obey(&mut self, order: Self::Order, progress: &dyn Fn(u64)) -> Result<Value, NodeError>;

    /// Takes orders until the frames end.
    fn attend(&mut self, mut frames: impl Iterator<Item = Bytes>, output: impl Write) {
        let output = RefCell::new(output);
        let say = |reply: Reply<Value>| {
            let mut line = serde_json::to_vec(&reply).unwrap_or_default();
            line.push(b'\n');
            // If nobody listens any more, the frames end too.
            let _ = output.borrow_mut().write_all(&line);
        };
        while let Some(frame) = frames.next() {
            let (read, told) = (Cell::new(0), Cell::new(Instant::now()));
            let progress = |bytes: u64| {
                read.set(read.get() + bytes);
                if told.get().elapsed() > REPORTS {
                    told.set(Instant::now());
                    say(Reply::Read(read.get()));
                }
            };
            let result = match serde_json::from_slice(&frame) {
                Err(error) => Err(failed(&format!("an order cannot be read: {error}"))),
                Ok(Message::Order(order)) => self.obey(order, &progress),
                Ok(Message::Unpack(node, request)) => {
                    let mut archive = Arriving {
                        frames: &mut frames,
                        rest: Bytes::new(),
                        has_ended: false,
                    };
                    let unpacked = self.unpack(&node, &request, &mut archive);
                    // The next order follows the whole archive.
                    let _ = io::copy(&mut archive, &mut io::sink());
                    unpacked.map(|()| Value::Null)
                }
            };
            say(result.map_or_else(Reply::Failed, Reply::Done));
        }
    }
}

/// The frames of a stream, until it ends or fails.
pub(crate) fn frames(mut input: impl Read) -> impl Iterator<Item = Bytes> {
    let next = move || {
        let mut length = [0; 4];
        input.read_exact(&mut length).ok()?;
        let length = u32::from_be_bytes(length);
        let (mut frame, length) = (Vec::with_capacity(PIECE.min(length as usize)), u64::from(length));
        ((&mut input).take(length).read_to_end(&mut frame).ok()? as u64 == length).then(|| frame.into())
    };
    std::iter::from_fn(next).fuse()
}

/// An archive, up to the empty frame.
struct Arriving<'a> {
    frames: &'a mut dyn Iterator<Item = Bytes>,
    rest: Bytes,
    has_ended: bool,
}

impl Read for Arriving<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && !self.has_ended {
            self.rest = self.frames.next().ok_or(io::ErrorKind::UnexpectedEof)?;
            self.has_ended = self.rest.is_empty();
        }
        let length = self.rest.len().min(buffer.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
