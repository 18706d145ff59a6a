//! Why an operation on a repository failed.

use std::io;

use jiff::Timestamp;
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::StreamError;
use rustix::io::Errno;

/// Why an operation on a repository failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {doing} {path}")]
    Io {
        /// The operation, as a verb.
        doing: &'static str,
        /// The file or folder that the operation was for.
        path: String,
        /// What the disk or the bucket reported.
        #[source]
        source: io::Error,
    },
    /// Stored data was changed, or is not in the repository's format.
    #[error("{what} is damaged: {why}")]
    Damaged {
        /// The damaged item.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// The repository cannot be used: it does not exist, has another format, or the password is wrong.
    #[error("{path}: {why}")]
    Unusable {
        /// Directory of the repository.
        path: String,
        /// What is wrong, as a text for the operator.
        why: String,
    },
    /// Another process holds a conflicting lock.
    #[error("the repository {path} is locked{} by {by} since {since}", if *exclusive { " exclusively" } else { "" })]
    Locked {
        /// Directory of the repository.
        path: String,
        /// Whether that lock excludes all others.
        exclusive: bool,
        /// Their program, process and machine.
        by: String,
        /// When the lock was last refreshed.
        since: Timestamp,
    },
    /// The operator interrupted the operation.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    pub(crate) fn io(doing: &'static str, path: impl ToString) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_string();
        move |source| Self::Io { doing, path, source }
    }

    pub(crate) fn damaged(what: impl ToString, why: impl ToString) -> Self {
        Self::Damaged {
            what: what.to_string(),
            why: why.to_string(),
        }
    }

    /// Adds the file that the damage affects.
    pub(crate) fn within(self, file: &str) -> Self {
        match self {
            Self::Damaged { what, why } => Self::damaged(format!("{file}: {what}"), why),
            error => error,
        }
    }

    /// Whether something is not what was written.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Whether the cause is a missing file.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the cause is an object in an archive class of a bucket.
    pub(crate) fn is_archived(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::ResourceBusy)
    }

    /// Whether the same may succeed later. Then nothing is lost yet.
    pub(crate) fn may_pass(&self) -> bool {
        matches!(self, Self::Io { source, .. } if may_pass(source))
    }
}

/// Whether a file that could not be read may be whole: permissions, a mount or a server may be to blame. A missing file, one that is too
/// short, and a fault of the disk are not taken for that.
pub(crate) fn may_pass(error: &io::Error) -> bool {
    let is_gone = matches!(
        error.kind(),
        io::ErrorKind::NotFound
            | io::ErrorKind::UnexpectedEof
            | io::ErrorKind::InvalidData
            // Something else is in its place.
            | io::ErrorKind::InvalidInput
    );
    let is_fault = Errno::from_io_error(error).is_some_and(|code| kbo_disk::system::DAMAGE.contains(&code));
    !is_gone && !is_fault
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match error {
            Error::Io { path, source, .. }
                if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
            {
                StoreError::NoSpace { path }
            }
            Error::Io { doing, path, source } => StoreError::Io {
                action: doing,
                path,
                source,
            },
            Error::Damaged { what, why } => StoreError::Format { path: what, why },
            Error::Unusable { path, why } => StoreError::Unsupported { path, why },
            Error::Interrupted => StreamError::Interrupted.into(),
            Error::Locked {
                path,
                exclusive,
                by,
                since,
            } => StoreError::RepositoryLocked {
                path,
                exclusive,
                by,
                since,
            },
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            // Keep the kind of the disk's error, because callers depend on it.
            Error::Io { doing, path, source } => {
                io::Error::new(source.kind(), format!("cannot {doing} {path}: {source}"))
            }
            error => io::Error::other(error),
        }
    }
}

/// Runs `work` on a thread that may block. If that panics, the error says "cannot ACTION the repository".
pub(crate) async fn blocking<T: Send + 'static>(
    action: &'static str,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let done = kbo_archive::store::on_thread(work).await;
    done.map_err(|join| Error::io(action, "the repository")(io::Error::other(join)))?
}
