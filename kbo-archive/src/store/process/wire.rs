//! The protocol between a store process and its client: frames over two pipes, with JSON for calls and answers and raw
//! bytes for bulk data.
//!
//! A frame consists of the length of its body (u32), its kind (u8), its number (u64) and the body, all big-endian. Both
//! ends are the same program, so there is no negotiation.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use kbo_core::backups::health::Verdict;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::backups::lineage::Acceptance;
use kbo_core::config::repository::Repository;
use kbo_core::ids::{BackupId, ClusterId, ClusterName, RunId};
use kbo_core::manifest::{BackupKind, Manifest, Sha256};
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::store::{LockOwner, Pin};
use kbo_core::ports::stream::{CutKey, Query};
use kbo_core::restore::hold::Restores;
use kbo_core::run::journal::Entry;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of a body, enough for the list of several million files. Bulk data are sent in pieces of [`PIECE`].
const LARGEST: usize = 1 << 30;
/// Maximum size of a piece of bulk data, in bytes.
pub(super) const PIECE: usize = 512 * 1024;
/// Maximum number of bytes of one archive in flight to the process.
pub(super) const WINDOW: usize = 2 * PIECE;

/// Deadline factor for calls that may take minutes on a healthy disk.
const SLOW: u32 = 20;
/// Deadline for a prune. It reads the directories of all backups, and nothing waits for it.
const PRUNE: Duration = Duration::from_secs(6 * 3600);

const HEADER: usize = 4 + 1 + 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// To the process: a [`Call`]. The answer has the same number.
    Call = 1,
    /// From the process: `Result<_, WireError>` as JSON.
    Answer = 2,
    /// To the process: a piece of the archive with this handle. From the process: the piece requested from a source.
    Data = 3,
    /// From the process: this many bytes (u32) of the archive with this handle have been written, and as many more may be
    /// sent.
    Credit = 4,
    /// From the process: the archive with this handle cannot be written ([`super::error::WireError`] as JSON).
    Broken = 5,
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

impl Kind {
    fn from(byte: u8) -> io::Result<Self> {
        match byte {
            1 => Ok(Kind::Call),
            2 => Ok(Kind::Answer),
            3 => Ok(Kind::Data),
            4 => Ok(Kind::Credit),
            5 => Ok(Kind::Broken),
            other => Err(invalid(format!("unknown frame kind {other}"))),
        }
    }
}

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: Kind,
    pub(super) number: u64,
    pub(super) body: Bytes,
}

impl Frame {
    pub(super) fn new(kind: Kind, number: u64, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        Self { kind, number, body }
    }

    pub(super) fn json(kind: Kind, number: u64, body: &impl Serialize) -> io::Result<Self> {
        Ok(Self::new(kind, number, serde_json::to_vec(body)?))
    }

    fn header(&self) -> io::Result<[u8; HEADER]> {
        let length = u32::try_from(self.body.len()).ok();
        let length = length
            .filter(|_| self.body.len() <= LARGEST)
            .ok_or_else(|| invalid("the message is larger than 1 GiB"))?;
        let mut header = [0; HEADER];
        header[..4].copy_from_slice(&length.to_be_bytes());
        header[4] = self.kind as u8;
        header[5..].copy_from_slice(&self.number.to_be_bytes());
        Ok(header)
    }

    fn parse(header: [u8; HEADER]) -> io::Result<(usize, Kind, u64)> {
        let [a, b, c, d, kind, number @ ..] = header;
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > LARGEST {
            return Err(invalid("the frame is larger than 1 GiB"));
        }
        Ok((length, Kind::from(kind)?, u64::from_be_bytes(number)))
    }

    /// Reads the next frame. At the end of the stream, the error kind is `UnexpectedEof`.
    pub(super) fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut header = [0; HEADER];
        from.read_exact(&mut header)?;
        let (length, kind, number) = Self::parse(header)?;
        let mut body = vec![0; length];
        from.read_exact(&mut body)?;
        Ok(Self::new(kind, number, body))
    }

    pub(super) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.header()?)?;
        to.write_all(&self.body)
    }

    pub(super) async fn receive(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut header = [0; HEADER];
        from.read_exact(&mut header).await?;
        let (length, kind, number) = Self::parse(header)?;
        let mut body = Vec::with_capacity(length);
        let mut rest = from.take(length as u64);
        while body.len() < length {
            if rest.read_buf(&mut body).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(Self::new(kind, number, body))
    }

    pub(super) async fn send(&self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        to.write_all(&self.header()?).await?;
        to.write_all(&self.body).await
    }
}

/// Deadline for what may take minutes on a healthy disk, if a quick call has `patience`.
pub(super) fn slow(patience: Duration) -> Duration {
    patience * SLOW
}

/// How long a call may take.
#[derive(Debug, Clone, Copy)]
pub(super) enum Deadline {
    Quick,
    /// Minutes on a healthy disk: it syncs gigabytes, removes or searches whole trees, or waits for another process that does.
    Slow,
    /// Slow, and it locks a repository, so it may have to wait for others who work on that.
    AfterLock,
    Prune,
}

impl Deadline {
    /// The time, if a quick call has `patience` and others are given `lock_wait` to unlock a repository.
    pub(super) fn duration(self, patience: Duration, lock_wait: Duration) -> Duration {
        match self {
            Self::Quick => patience,
            Self::Slow => slow(patience),
            Self::AfterLock => slow(patience) + lock_wait,
            Self::Prune => PRUNE.max(slow(patience)),
        }
    }
}

/// Declares each call once: its fields, its [`Deadline`], and what it does.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident $({ $($field:ident: $type:ty),* })? => $deadline:ident, $action:literal;)*) => {
        /// A request to the process. A `u64` is a handle that the process has returned earlier.
        #[derive(Debug, Serialize, Deserialize)]
        pub(super) enum Call {
            $($(#[$doc])* $name $({ $($field: $type),* })?,)*
        }

        impl Call {
            /// Its deadline, and its action for the message "no answer within 30 s to: ACTION".
            pub(super) fn terms(&self) -> (Deadline, &'static str) {
                match self {
                    $(Self::$name { .. } => (Deadline::$deadline, $action),)*
                }
            }
        }
    };
}

calls! {
    /// The store's path, and the process on whose behalf it is used. This is always the first call.
    Store { root: PathBuf, pid: u32 } => Quick, "open the store";
    /// As above, for a repository.
    Repository { repository: Repository, cluster: ClusterName } => Quick, "open the store";
    Lock { cluster: ClusterName, purpose: String, may_be_beside: bool } => Quick, "take the lock";
    Share { lock: u64 } => Quick, "share the lock";
    Release { lock: u64 } => Quick, "release the lock";
    Id => Quick, "read the store's id";
    Space => Quick, "query the free space";
    Begin { id: BackupId, kind: BackupKind } => AfterLock, "begin the backup";
    Create { writer: u64, archive: String } => Quick, "create an archive";
    /// A question about the chunks of an archive. Answered after the data that were sent before.
    Ask { archive: u64, query: Query } => Slow, "look for chunks";
    Finish { archive: u64 } => Slow, "sync an archive";
    Publish { writer: u64, manifest: Box<Manifest> } => Slow, "commit the backup";
    /// This one may still take effect when the disk answers, after the run has failed.
    Confirm { writer: u64 } => Slow, "commit the backup, which may still exist (if `kbo list` shows it, it is complete)";
    Abandon { writer: u64 } => Slow, "remove the unfinished backup";
    List => Slow, "list the backups";
    Overview => Slow, "list the backups";
    Manifest { id: BackupId } => Slow, "read a manifest";
    /// With `for_node` as a node takes it, which may be in chunks.
    Open { id: BackupId, archive: String, for_node: bool } => AfterLock, "read an archive";
    OpenSelection { id: BackupId, archive: String, selection: Selection } => AfterLock, "read an archive";
    Next { source: u64 } => Slow, "read an archive";
    Pin { id: BackupId, pin: Pin } => AfterLock, "pin a backup";
    Unpin { id: BackupId } => AfterLock, "unpin a backup";
    Remove { id: BackupId } => Slow, "remove a backup";
    Note { id: BackupId, verdict: Verdict } => AfterLock, "record a backup's health";
    Sweep => Slow, "remove unfinished backups";
    Prune => Prune, "remove what no backup needs";
    Tidy { removed: usize } => Prune, "remove what no backup needs";
    /// The requests that a bucket has got from the process.
    Requests => Quick, "count the requests";
    AdoptedId { cluster: ClusterName } => Quick, "read the adopted cluster id";
    Adopt { cluster: ClusterName, id: ClusterId } => Slow, "adopt a cluster id";
    Restores { cluster: ClusterName } => Quick, "read the holds of restores";
    NoteRestores { cluster: ClusterName, restores: Box<Restores> } => Quick, "record the holds of restores";
    Acceptance { cluster: ClusterName } => Quick, "read the adopted cluster id";
    Accept { cluster: ClusterName, id: ClusterId, acceptance: Acceptance } => Slow, "adopt a cluster id";
    OpenJournals { cluster: ClusterName } => Quick, "read the journals";
    BeginJournal { cluster: ClusterName, run: RunId } => Quick, "begin the journal";
    Append { journal: u64, entry: Box<Entry> } => Quick, "write the journal";
    Entries { journal: u64 } => Quick, "read the journals";
    ReadableEntries { journal: u64 } => Quick, "read the journals";
    Close { journal: u64 } => Quick, "close the journal";
    SetAside { journal: u64 } => Quick, "set a journal aside";
    IsThere => Quick, "check for a store";
    IsOpenToOthers => Quick, "check the store's permissions";
    Folder { id: BackupId } => Slow, "find a backup's folder";
    Files { id: BackupId, archive: String } => Slow, "read an archive's file list";
    Holder { cluster: ClusterName } => Quick, "read the lock's owner";
    NoteRun { run: Box<RunRecord> } => Slow, "record the result of the run";
    LastRuns { cluster: ClusterName, kind: RunKind } => Quick, "read the results of the last runs";
    NoteRestore { run: Box<RunRecord> } => Slow, "record the result of the run";
    LastRestores { cluster: ClusterName } => Quick, "read the results of the last runs";
    Replace { path: PathBuf, text: String } => Quick, "write a file";
    /// Releases a handle.
    Drop { handle: u64 } => Quick, "close a file";
}

/// A lock that was taken, as reported to the client.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LockReply {
    pub(super) lock: u64,
    pub(super) took_over: Option<LockOwner>,
}

/// An archive that is about to be written.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CreateReply {
    pub(super) archive: u64,
    pub(super) cut: Option<CutKey>,
}

/// A completed archive, as received.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FinishReply {
    pub(super) size: u64,
    pub(super) sha256: Sha256,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JournalReply {
    pub(super) journal: u64,
    pub(super) run: RunId,
    pub(super) is_alive: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_may_take_hours_and_a_short_call_no_longer_than_it_was_given() {
        let patience = Duration::from_secs(30);
        let deadline = |call: Call| call.terms().0.duration(patience, Duration::ZERO);
        assert_eq!(deadline(Call::Id), patience);
        assert_eq!(deadline(Call::List), Duration::from_secs(600));
        assert!(deadline(Call::Prune) >= Duration::from_secs(3600));
    }
}
