//! Serialises a store's error, so that it arrives in the other process unchanged.

use std::collections::BTreeSet;
use std::io;

use jiff::Timestamp;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::ports::store::{LockOwner, StoreError};
use kbo_core::ports::stream::StreamError;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A [`StoreError`] in serialised form.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WireError(#[serde(with = "StoreErrorForm")] pub(super) StoreError);

/// Behind this name, serde does not try to borrow the text from its input.
type Action = &'static str;

/// The compiler checks that it has the variants of its original.
#[derive(Serialize, Deserialize)]
#[serde(remote = "StoreError")]
enum StoreErrorForm {
    Locked {
        cluster: ClusterName,
        owner: Box<LockOwner>,
    },
    Waits {
        cluster: ClusterName,
        owner: Box<LockOwner>,
        pid: u32,
    },
    RepositoryLocked {
        path: String,
        exclusive: bool,
        by: String,
        since: Timestamp,
    },
    NoSuchBackup(BackupId),
    InUse(BackupId),
    Taken(String),
    Unsupported {
        path: String,
        why: String,
    },
    Format {
        path: String,
        why: String,
    },
    NoSpace {
        path: String,
    },
    DoesNotFit {
        path: String,
        need: u64,
        free: u64,
    },
    Io {
        #[serde(deserialize_with = "one_of_few")]
        action: Action,
        path: String,
        #[serde(serialize_with = "to_cause", deserialize_with = "from_cause")]
        source: io::Error,
    },
    Unresponsive {
        store: String,
        action: String,
        seconds: u64,
    },
    #[serde(untagged)]
    Stream(#[serde(with = "StreamErrorForm")] StreamError),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "StreamError")]
enum StreamErrorForm {
    Interrupted,
    #[serde(rename = "StreamIo")]
    Io {
        context: String,
        #[serde(serialize_with = "to_cause", deserialize_with = "from_cause")]
        source: io::Error,
    },
    Other(String),
}

/// An operating system error.
#[derive(Debug, Serialize, Deserialize)]
struct Cause {
    code: Option<i32>,
    kind: Option<CauseKind>,
    text: String,
}

/// The error kinds without a system error code that callers distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum CauseKind {
    AlreadyExists,
    Interrupted,
    InvalidData,
    NotFound,
    PermissionDenied,
    StorageFull,
    UnexpectedEof,
}

const KINDS: [(CauseKind, io::ErrorKind); 7] = [
    (CauseKind::AlreadyExists, io::ErrorKind::AlreadyExists),
    (CauseKind::Interrupted, io::ErrorKind::Interrupted),
    (CauseKind::InvalidData, io::ErrorKind::InvalidData),
    (CauseKind::NotFound, io::ErrorKind::NotFound),
    (CauseKind::PermissionDenied, io::ErrorKind::PermissionDenied),
    (CauseKind::StorageFull, io::ErrorKind::StorageFull),
    (CauseKind::UnexpectedEof, io::ErrorKind::UnexpectedEof),
];

fn to_cause<S: Serializer>(error: &io::Error, to: S) -> Result<S::Ok, S::Error> {
    let named = KINDS.iter().find(|(_, kind)| *kind == error.kind());
    let (code, kind, text) = (error.raw_os_error(), named.map(|(named, _)| *named), error.to_string());
    Cause { code, kind, text }.serialize(to)
}

fn from_cause<'de, D: Deserializer<'de>>(from: D) -> Result<io::Error, D::Error> {
    let Cause { code, kind, text } = Cause::deserialize(from)?;
    let known = KINDS.iter().find(|(named, _)| Some(*named) == kind);
    let kind = known.map_or(io::ErrorKind::Other, |(_, kind)| *kind);
    Ok(code.map_or_else(|| io::Error::new(kind, text), io::Error::from_raw_os_error))
}

/// An error's action is a literal of this program, so there are only a few. Each is leaked once.
fn one_of_few<'de, D: Deserializer<'de>>(from: D) -> Result<Action, D::Error> {
    static KNOWN: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let action = String::deserialize(from)?;
    let mut known = KNOWN.lock();
    if let Some(known) = known.get(action.as_str()) {
        return Ok(known);
    }
    let kept: &'static str = Box::leak(action.into_boxed_str());
    known.insert(kept);
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn travelled(error: StoreError) -> StoreError {
        let text = serde_json::to_string(&WireError(error)).unwrap();
        serde_json::from_str::<WireError>(&text).unwrap().0
    }

    #[test]
    fn errors_of_store_and_stream_share_one_level_on_the_wire() {
        for text in [
            r#""Interrupted""#,
            r#"{"Other":"why"}"#,
            r#"{"StreamIo":{"context":"x","source":{"code":null,"kind":"NotFound","text":"why"}}}"#,
            r#"{"InUse":"20261122T030000Z"}"#,
            r#"{"DoesNotFit":{"path":"x","need":2,"free":1}}"#,
            r#"{"RepositoryLocked":{"path":"x","exclusive":true,"by":"y","since":"2026-11-22T03:00:00Z"}}"#,
        ] {
            let error: WireError = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&error).unwrap(), text);
        }
    }

    #[test]
    fn an_error_of_the_system_arrives_with_its_code_and_its_words() {
        let full = StoreError::Io {
            action: "write",
            path: "/store/x".to_owned(),
            source: io::Error::from_raw_os_error(28),
        };
        let StoreError::Io { action, path, source } = travelled(full) else {
            panic!("another error arrived");
        };
        assert_eq!((action, path.as_str()), ("write", "/store/x"));
        assert_eq!(
            (source.raw_os_error(), source.kind()),
            (Some(28), io::ErrorKind::StorageFull)
        );
    }

    #[test]
    fn an_error_without_a_code_arrives_with_its_kind() {
        for (_, kind) in KINDS {
            let error = StoreError::Io {
                action: "write",
                path: "x".to_owned(),
                source: io::Error::new(kind, "why"),
            };
            let StoreError::Io { source, .. } = travelled(error) else {
                panic!("another error arrived");
            };
            assert_eq!((source.kind(), source.to_string().as_str()), (kind, "why"));
        }
    }
}
