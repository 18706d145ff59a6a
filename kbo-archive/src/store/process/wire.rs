//! The protocol between a store process and its client: frames over two pipes, with JSON for calls and answers and raw
//! bytes for bulk data.
//!
//! A frame consists of the length of its body (u32), its kind (u8), its number (u64) and the body, all big-endian. Both
//! ends are the same program, so there is no negotiation.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use kbo_core::config::repository::Repository;
use kbo_core::health::Verdict;
use kbo_core::hold::Restores;
use kbo_core::ids::{BackupId, ClusterId, ClusterName, RunId};
use kbo_core::journal::Entry;
use kbo_core::last_run::{RunKind, RunRecord};
use kbo_core::lineage::Acceptance;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::store::Pin;
use kbo_core::ports::stream::Query;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of a body, enough for the list of several million files. Bulk data are sent in pieces of [`PIECE`].
const LARGEST: usize = 1 << 30;
/// Maximum size of a piece of bulk data, in bytes.
pub(super) const PIECE: usize = 512 * 1024;
/// Maximum number of bytes of one archive in flight to the process.
pub(super) const WINDOW: usize = 4 * 1024 * 1024;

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
    /// From the process: `Result<_, Failed>` as JSON.
    Answer = 2,
    /// To the process: a piece of the archive with this handle. From the process: the piece requested from a source.
    Data = 3,
    /// From the process: this many bytes (u32) of the archive with this handle have been written, and as many more may be
    /// sent.
    Credit = 4,
    /// From the process: the archive with this handle cannot be written ([`super::error::Failed`] as JSON).
    Broken = 5,
}

impl Kind {
    fn from(byte: u8) -> io::Result<Self> {
        match byte {
            1 => Ok(Kind::Call),
            2 => Ok(Kind::Answer),
            3 => Ok(Kind::Data),
            4 => Ok(Kind::Credit),
            5 => Ok(Kind::Broken),
            other => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("unknown frame kind {other}"),
            )),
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
    pub(super) fn json(kind: Kind, number: u64, body: &impl Serialize) -> io::Result<Self> {
        let body = serde_json::to_vec(body)?.into();
        Ok(Self { kind, number, body })
    }

    fn header(&self) -> io::Result<[u8; HEADER]> {
        let length = u32::try_from(self.body.len()).ok();
        let length = length
            .filter(|_| self.body.len() <= LARGEST)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the message is larger than 1 GiB"))?;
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
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the frame is larger than 1 GiB",
            ));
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
        Ok(Self {
            kind,
            number,
            body: body.into(),
        })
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
        Ok(Self {
            kind,
            number,
            body: body.into(),
        })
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

/// A request to the process. A `u64` is a handle that the process has returned earlier.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// The store's path, and the process on whose behalf it is used. This is always the first call.
    Store {
        root: PathBuf,
        pid: u32,
    },
    /// As above, for a repository.
    Repository {
        repository: Repository,
        cluster: ClusterName,
    },
    Lock {
        cluster: ClusterName,
        purpose: String,
        may_be_beside: bool,
    },
    Share {
        lock: u64,
    },
    Release {
        lock: u64,
    },
    Id,
    Space,
    Begin {
        id: BackupId,
        kind: BackupKind,
    },
    Create {
        writer: u64,
        archive: String,
    },
    /// A question about the chunks of an archive. Answered after the data that were sent before.
    Ask {
        archive: u64,
        query: Query,
    },
    Finish {
        archive: u64,
    },
    Publish {
        writer: u64,
        manifest: Box<Manifest>,
    },
    Confirm {
        writer: u64,
    },
    Abandon {
        writer: u64,
    },
    List,
    Manifest {
        id: BackupId,
    },
    Open {
        id: BackupId,
        archive: String,
        /// As a node takes it, which may be in chunks.
        for_node: bool,
    },
    Next {
        source: u64,
    },
    Pin {
        id: BackupId,
        pin: Pin,
    },
    Unpin {
        id: BackupId,
    },
    Remove {
        id: BackupId,
    },
    Note {
        id: BackupId,
        verdict: Verdict,
    },
    Sweep,
    Prune,
    /// The requests that a bucket has got from the process.
    Requests,
    AdoptedId {
        cluster: ClusterName,
    },
    Adopt {
        cluster: ClusterName,
        id: ClusterId,
    },
    Restores {
        cluster: ClusterName,
    },
    NoteRestores {
        cluster: ClusterName,
        restores: Box<Restores>,
    },
    Acceptance {
        cluster: ClusterName,
    },
    Accept {
        cluster: ClusterName,
        id: ClusterId,
        acceptance: Acceptance,
    },
    OpenJournals {
        cluster: ClusterName,
    },
    BeginJournal {
        cluster: ClusterName,
        run: RunId,
    },
    Append {
        journal: u64,
        entry: Box<Entry>,
    },
    Entries {
        journal: u64,
    },
    ReadableEntries {
        journal: u64,
    },
    Close {
        journal: u64,
    },
    SetAside {
        journal: u64,
    },
    IsThere,
    IsOpenToOthers,
    Folder {
        id: BackupId,
    },
    Files {
        id: BackupId,
        archive: String,
    },
    Holder {
        cluster: ClusterName,
    },
    NoteRun {
        run: Box<RunRecord>,
    },
    LastRuns {
        cluster: ClusterName,
        kind: RunKind,
    },
    NoteRestore {
        run: Box<RunRecord>,
    },
    LastRestores {
        cluster: ClusterName,
    },
    Replace {
        path: PathBuf,
        text: String,
    },
    /// Releases a handle.
    Drop {
        handle: u64,
    },
}

impl Call {
    /// What the call does, for messages: "no answer within 30 s to: CALL".
    pub(super) fn action(&self) -> &'static str {
        match self {
            Call::Store { .. } | Call::Repository { .. } => "open the store",
            Call::Lock { .. } => "take the lock",
            Call::Share { .. } => "share the lock",
            Call::Release { .. } => "release the lock",
            Call::Id => "read the store's id",
            Call::Space => "query the free space",
            Call::Begin { .. } => "begin the backup",
            Call::Create { .. } => "create an archive",
            Call::Ask { .. } => "look for chunks",
            Call::Finish { .. } => "sync an archive",
            Call::Publish { .. } => "commit the backup",
            // This one may still take effect when the disk answers, after the run has failed.
            Call::Confirm { .. } => "commit the backup, which may still exist (if `kbo list` shows it, it is complete)",
            Call::Abandon { .. } => "remove the unfinished backup",
            Call::List => "list the backups",
            Call::Manifest { .. } => "read a manifest",
            Call::Open { .. } | Call::Next { .. } => "read an archive",
            Call::Pin { .. } => "pin a backup",
            Call::Unpin { .. } => "unpin a backup",
            Call::Remove { .. } => "remove a backup",
            Call::Note { .. } => "record a backup's health",
            Call::Sweep => "remove unfinished backups",
            Call::Prune => "remove what no backup needs",
            Call::Requests => "count the requests",
            Call::AdoptedId { .. } | Call::Acceptance { .. } => "read the adopted cluster id",
            Call::Adopt { .. } | Call::Accept { .. } => "adopt a cluster id",
            Call::Restores { .. } => "read the holds of restores",
            Call::NoteRestores { .. } => "record the holds of restores",
            Call::OpenJournals { .. } | Call::Entries { .. } | Call::ReadableEntries { .. } => "read the journals",
            Call::BeginJournal { .. } => "begin the journal",
            Call::Append { .. } => "write the journal",
            Call::Close { .. } => "close the journal",
            Call::SetAside { .. } => "set a journal aside",
            Call::IsThere => "check for a store",
            Call::IsOpenToOthers => "check the store's permissions",
            Call::Folder { .. } => "find a backup's folder",
            Call::Files { .. } => "read an archive's file list",
            Call::Holder { .. } => "read the lock's owner",
            Call::NoteRun { .. } | Call::NoteRestore { .. } => "record the result of the run",
            Call::LastRuns { .. } | Call::LastRestores { .. } => "read the results of the last runs",
            Call::Replace { .. } => "write a file",
            Call::Drop { .. } => "close a file",
        }
    }

    /// Deadline for the call, if a quick one has `patience`.
    pub(super) fn deadline(&self, patience: Duration) -> Duration {
        match self {
            Call::Prune => PRUNE.max(slow(patience)),
            _ if self.is_slow() => slow(patience),
            _ => patience,
        }
    }

    /// Whether the call locks a repository, and so may have to wait for others who work on it.
    pub(super) fn locks_a_repository(&self) -> bool {
        matches!(
            self,
            Call::Begin { .. } | Call::Open { .. } | Call::Pin { .. } | Call::Unpin { .. } | Call::Note { .. }
        )
    }

    /// Whether the call may take minutes on a healthy disk: it syncs gigabytes, removes or searches whole trees, or waits
    /// for another process that does.
    fn is_slow(&self) -> bool {
        match self {
            Call::Begin { .. }
            | Call::Ask { .. }
            | Call::Finish { .. }
            | Call::Publish { .. }
            | Call::Confirm { .. }
            | Call::Abandon { .. }
            | Call::List
            | Call::Manifest { .. }
            | Call::Folder { .. }
            | Call::Files { .. }
            | Call::Open { .. }
            | Call::Next { .. }
            | Call::Pin { .. }
            | Call::Unpin { .. }
            | Call::Remove { .. }
            | Call::Sweep
            | Call::Prune
            | Call::Adopt { .. }
            | Call::Note { .. }
            | Call::NoteRestore { .. }
            | Call::Accept { .. }
            | Call::NoteRun { .. } => true,
            Call::Store { .. }
            | Call::Repository { .. }
            | Call::Lock { .. }
            | Call::Share { .. }
            | Call::Release { .. }
            | Call::Id
            | Call::Space
            | Call::Requests
            | Call::AdoptedId { .. }
            | Call::Acceptance { .. }
            | Call::Create { .. }
            | Call::Restores { .. }
            | Call::NoteRestores { .. }
            | Call::OpenJournals { .. }
            | Call::BeginJournal { .. }
            | Call::Append { .. }
            | Call::Entries { .. }
            | Call::ReadableEntries { .. }
            | Call::Close { .. }
            | Call::SetAside { .. }
            | Call::IsThere
            | Call::IsOpenToOthers
            | Call::Holder { .. }
            | Call::LastRuns { .. }
            | Call::LastRestores { .. }
            | Call::Replace { .. }
            | Call::Drop { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_may_take_hours_and_a_short_call_no_longer_than_it_was_given() {
        let patience = Duration::from_secs(30);
        assert_eq!(Call::Id.deadline(patience), patience);
        assert_eq!(Call::List.deadline(patience), Duration::from_secs(600));
        assert!(Call::Prune.deadline(patience) >= Duration::from_secs(3600));
    }
}
