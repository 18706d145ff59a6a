//! Encodes messages as JSON. Some contain keys, so no part of a message may appear in an error or stay in memory.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::{Zeroize, Zeroizing};

use super::proto::{MAX_MESSAGE, ProtoError};

/// Encodes a message as JSON.
///
/// # Errors
/// Fails if the message is longer than a frame may be.
pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, ProtoError> {
    encode_within(message, MAX_MESSAGE)
}

pub(super) fn encode_within<T: Serialize>(message: &T, limit: usize) -> Result<Bytes, ProtoError> {
    // Allocate the full size at once, because a growing buffer leaves copies behind. The buffer is wiped after sending,
    // since a message may contain keys.
    let mut length = Length(0);
    serde_json::to_writer(&mut length, message).map_err(unencodable)?;
    let mut json = Zeroizing::new(Vec::with_capacity(length.0));
    serde_json::to_writer(&mut *json, message).map_err(unencodable)?;
    ProtoError::unless_within(0, json.len(), limit)?;
    Ok(Bytes::from_owner(json))
}

/// Counts the bytes that are written.
struct Length(usize);

impl std::io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Decodes a message and wipes the JSON.
///
/// # Errors
/// Fails if the JSON is invalid or has an unexpected structure.
pub fn decode_and_wipe<T: DeserializeOwned>(json: Bytes) -> Result<T, ProtoError> {
    let message = decode(&json);
    if let Ok(mut json) = json.try_into_mut() {
        json.as_mut().zeroize();
    }
    message
}

/// Decodes a message.
///
/// # Errors
/// Fails if the JSON is invalid or has an unexpected structure.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, ProtoError> {
    // The error contains neither position nor text, because serde quotes the input, which may contain secrets.
    serde_json::from_slice(json).map_err(|error| ProtoError::Message(format!("{:?} error", error.classify())))
}

fn unencodable(error: serde_json::Error) -> ProtoError {
    ProtoError::Message(error.to_string())
}
