//! The error type for operations on a node's files.

use std::io;
use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::stream::StreamError;

/// Why an operation on a node's files failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The attempted action, as a verb: `open`, `link`.
        doing: &'static str,
        /// The path it was attempted on.
        path: PathBuf,
        /// What the operating system reported.
        #[source]
        source: io::Error,
    },
    /// Reading from or writing to the caller's stream failed.
    #[error("cannot {doing} the archive stream")]
    Stream {
        /// [`Error::READ`] or [`Error::WRITE`].
        doing: &'static str,
        /// What the stream reported.
        #[source]
        source: io::Error,
    },
    /// The data read are damaged. The text names the file.
    #[error("{0}")]
    Damaged(String),
    /// What a snapshot holds by a link to the live file was changed before it was archived.
    #[error("{path} was changed after the snapshot ({how}): its original content can no longer be archived")]
    Changed {
        /// The changed file, by its path on the node or in the archive.
        path: String,
        /// What was seen of the change.
        how: &'static str,
    },
    /// The files are not in the state that the operation requires.
    #[error("{what}")]
    State {
        /// What was found, and where.
        what: String,
        /// What to do next.
        hint: Option<&'static str>,
    },
    /// The caller interrupted the operation.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    /// `doing` of an [`Error::Stream`] whose source has failed.
    pub const READ: &'static str = "read";
    /// `doing` of an [`Error::Stream`] whose sink has failed.
    pub const WRITE: &'static str = "write";

    /// The source of an archive has failed.
    pub fn failed_to_read(source: io::Error) -> Self {
        let doing = Self::READ;
        Self::Stream { doing, source }
    }

    /// The sink of an archive has failed.
    pub fn failed_to_write(source: io::Error) -> Self {
        let doing = Self::WRITE;
        Self::Stream { doing, source }
    }

    /// A state error without a hint.
    pub fn state(what: impl Into<String>) -> Self {
        Self::State {
            what: what.into(),
            hint: None,
        }
    }

    /// Why a stream could not be read. One that is put together on the way reports damage as invalid data.
    pub fn unread(source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::InvalidData => Self::Damaged(source.to_string()),
            _ => Self::failed_to_read(source),
        }
    }

    /// The category on which the orchestrator bases its decisions.
    pub fn kind(&self) -> NodeErrorKind {
        match self {
            Self::Io { source, .. } | Self::Stream { source, .. } if is_no_space(source) => NodeErrorKind::NoSpace,
            Self::Stream { source, .. } if is_interruption(source) => NodeErrorKind::Interrupted,
            Self::Io { .. } | Self::Stream { .. } => NodeErrorKind::Io,
            Self::Damaged(_) | Self::Changed { .. } => NodeErrorKind::Damaged,
            Self::State { .. } => NodeErrorKind::State,
            Self::Interrupted => NodeErrorKind::Interrupted,
        }
    }

    /// What to do next, if kbo has a suggestion.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::State { hint, .. } => *hint,
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    Some("free some space on that filesystem and try again")
                }
                io::ErrorKind::PermissionDenied => Some(hint_at_denial(rustix::process::geteuid().is_root())),
                io::ErrorKind::ReadOnlyFilesystem => {
                    Some("the filesystem is read-only: check the kernel log for the reason, then remount it read-write")
                }
                _ => None,
            },
            // Nobody else shortens a segment or puts other records into it.
            Self::Changed { .. } => Some(
                "Kafka truncates a replica after a leader change: wait until the partitions are in sync (kbo status), then back up again",
            ),
            Self::Stream { .. } | Self::Damaged(_) | Self::Interrupted => None,
        }
    }
}

fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_interruption(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<StreamError>());
    matches!(inner, Some(StreamError::Interrupted))
}

fn hint_at_denial(is_root: bool) -> &'static str {
    match is_root {
        true => {
            "even root is denied: look for an immutable flag on it or its parents (`lsattr -d`), for SELinux or AppArmor, for NFS \
             with root_squash, or for an owner that a rootless engine does not map"
        }
        false => "run kbo as root on the node, or set `become = true` for it",
    }
}

impl From<Error> for NodeError {
    fn from(error: Error) -> Self {
        // A `NodeError` is sent as text, so the chain of causes is written out here.
        let mut message = error.to_string();
        let mut cause = std::error::Error::source(&error);
        while let Some(source) = cause {
            message = format!("{message}: {source}");
            cause = source.source();
        }
        let mut node_error = NodeError::new(error.kind(), message);
        node_error.hint = error.hint().map(str::to_owned);
        node_error
    }
}

/// Adds the attempted action and the path to a system call's error.
pub trait At<T> {
    fn at(self, doing: &'static str, path: impl AsRef<Path>) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, doing: &'static str, path: impl AsRef<Path>) -> Result<T, Error> {
        self.map_err(|source| Error::Io {
            doing,
            path: path.as_ref().to_owned(),
            source: source.into(),
        })
    }
}

/// The first hundred findings, and the number of further ones. A failing disk may have damaged a million files.
#[derive(Debug)]
pub struct Findings<T = String> {
    first: Vec<T>,
    more: usize,
}

impl<T> Default for Findings<T> {
    fn default() -> Self {
        Self { first: vec![], more: 0 }
    }
}

impl<T> Findings<T> {
    const MOST: usize = 100;

    pub fn add(&mut self, finding: T) {
        if self.first.len() < Self::MOST {
            self.first.push(finding);
        } else {
            self.more += 1;
        }
    }

    /// The findings. If there were further ones, `rest` makes a last one of their number.
    pub fn finish(mut self, rest: impl FnOnce(usize) -> T) -> Vec<T> {
        self.first.extend((self.more > 0).then(|| rest(self.more)));
        self.first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_no_space_and_names_the_path() {
        let full: Result<(), io::Error> = Err(io::Error::from_raw_os_error(rustix::io::Errno::NOSPC.raw_os_error()));
        let error: NodeError = full.at("write", "/data/x").unwrap_err().into();
        assert_eq!(error.kind, NodeErrorKind::NoSpace);
        assert!(
            error.message.contains("/data/x") && error.message.contains("No space"),
            "{}",
            error.message
        );
        assert!(error.hint.is_some());
    }

    #[test]
    fn root_is_not_told_to_become_root() {
        assert!(hint_at_denial(false).contains("become = true"));
        assert!(!hint_at_denial(true).contains("become = true") && hint_at_denial(true).contains("lsattr"));
    }

    #[test]
    fn an_interrupted_sink_is_an_interruption() {
        let error = Error::Stream {
            doing: "write",
            source: io::Error::other(StreamError::Interrupted),
        };
        assert_eq!(error.kind(), NodeErrorKind::Interrupted);
    }
}
