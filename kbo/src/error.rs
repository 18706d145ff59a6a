//! The error type of this crate.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::StreamError;
use kbo_core::run::cancel::{Cancel, Urgency};
use kbo_core::run::report::{Outcome, chain};

/// Why an operation failed.
///
/// The outcome tells what the failure means for the cluster, in the terms of `kbo`'s exit codes: [`Outcome::Locked`]
/// if another run holds the lock, [`Outcome::NeedsPerson`] if a node is down and kbo cannot start it, and so on.
///
/// The message already names the causes. [`source`](std::error::Error::source) offers them as values, such as an [`std::io::Error`], or
/// the [`Finding`](kbo_core::preflight::Finding) or [`Failure`](kbo_core::run::report::Failure) that ended a run. Two errors are equal if their fields are.
///
/// ```
/// use kbo::{Error, Outcome};
///
/// let error = Error::new(Outcome::Usage, "there is no backup 2026").hint("`kbo list` shows all backups");
/// assert_eq!(error.to_string(), "there is no backup 2026");
/// assert_eq!(error.outcome.exit_code(), 2);
/// ```
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Error {
    /// What the failure means for the cluster.
    pub outcome: Outcome,
    /// What failed and why, with its causes, on one line.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
    cause: Cause,
}

/// The source of an error, with the traits that [`Error`] has always had.
#[derive(Clone)]
struct Cause(Option<Arc<dyn std::error::Error + Send + Sync>>);

impl PartialEq for Cause {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Cause {}
// Nothing changes a cause, so no panic can leave it half changed.
impl UnwindSafe for Cause {}
impl RefUnwindSafe for Cause {}

impl Error {
    /// Creates an error without a hint.
    pub fn new(outcome: Outcome, message: impl Into<String>) -> Self {
        Self {
            outcome,
            message: message.into(),
            hint: None,
            cause: Cause(None),
        }
    }

    /// An error that says what `cause` and its own causes say.
    pub(crate) fn from_cause(outcome: Outcome, cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(outcome, chain(&cause)).caused_by(cause)
    }

    /// Sets the source. The message must already name it.
    pub(crate) fn caused_by(mut self, cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        self.cause = Cause(Some(Arc::new(cause)));
        self
    }

    pub(crate) fn is_caused_by<E: std::error::Error + 'static>(&self) -> bool {
        self.cause.0.as_ref().is_some_and(|cause| cause.is::<E>())
    }

    /// Adds a hint: what to do next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Replaces the hint if there is a new one.
    #[must_use]
    pub(crate) fn maybe_hint(mut self, hint: Option<impl Into<String>>) -> Self {
        self.hint = hint.map(Into::into).or(self.hint);
        self
    }

    /// kbo.toml has no `[second]`.
    #[doc(hidden)]
    pub fn no_second() -> Self {
        Self::usage("kbo.toml names no second repository")
            .hint("write repository and password_file under [second] (docs/repository.md), and under [storage] if it has none, then kbo --second repository init")
    }

    /// An error in usage or configuration.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Outcome::Usage, message)
    }

    /// Prefixes the message with the file or node it concerns.
    pub(crate) fn of(mut self, what: impl fmt::Display) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Shows the message with the hint below it, because a `main` that returns the error prints its `Debug` form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.0.as_deref().map(|cause| cause as _)
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let outcome = match &error {
            StoreError::Locked { .. } | StoreError::Waits { .. } | StoreError::RepositoryLocked { .. } => {
                Outcome::Locked
            }
            StoreError::NoSuchBackup(_) | StoreError::Unsupported { .. } => Outcome::Usage,
            StoreError::Format { .. } => Outcome::Damaged,
            StoreError::DoesNotFit { .. } => Outcome::Refused,
            StoreError::Stream(StreamError::Interrupted) => Outcome::Interrupted,
            _ => Outcome::Failed,
        };
        Self::from_cause(outcome, error)
    }
}

impl From<kbo_repository::Error> for Error {
    fn from(error: kbo_repository::Error) -> Self {
        let outcome = match &error {
            kbo_repository::Error::Locked { .. } => Outcome::Locked,
            kbo_repository::Error::Unusable { .. } => Outcome::Usage,
            kbo_repository::Error::Damaged { .. } => Outcome::Damaged,
            kbo_repository::Error::Interrupted => Outcome::Interrupted,
            kbo_repository::Error::Io { .. } => Outcome::Failed,
        };
        Self::from_cause(outcome, error)
    }
}

/// Turns errors of files and parsers into [`Outcome::Usage`].
pub(crate) trait OrUsage<T> {
    /// `what` tells what was being done. It precedes the error's own text and its causes.
    fn or_usage(self, what: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T, E: std::error::Error + Send + Sync + 'static> OrUsage<T> for Result<T, E> {
    fn or_usage(self, what: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|error| Error::usage(format!("{}: {}", what(), chain(&error))).caused_by(error))
    }
}

/// Waits for work that changes nothing, or for an interruption.
pub(crate) async fn unless_interrupted<T>(cancel: &Cancel, work: impl Future<Output = T>) -> Result<T, Error> {
    tokio::select! {
        done = work => Ok(done),
        () = cancel.reached(Urgency::Gentle) => Err(Error::new(Outcome::Interrupted, "interrupted before anything was touched")),
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;
    use std::io;

    use super::*;

    #[test]
    fn an_error_offers_its_cause_and_keeps_its_message_and_traits() {
        fn has_traits(_: &(impl Clone + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe)) {}
        let error = crate::Kbo::from_file("/nowhere/kbo.toml")
            .err()
            .unwrap()
            .hint("write it")
            .clone();
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        assert_eq!(cause.map(io::Error::kind), Some(io::ErrorKind::NotFound), "{error}");
        assert_eq!(chain(&error), error.message);
        assert_eq!(error, Error::usage(&error.message).hint("write it"));
        has_traits(&error);
    }

    #[test]
    fn a_main_that_returns_the_error_shows_its_hint() {
        let error = Error::usage("x is missing").of("kbo.toml").hint("write x");
        assert_eq!(format!("{error}"), "kbo.toml: x is missing");
        assert_eq!(format!("{error:?}"), "kbo.toml: x is missing\nhint: write x");
    }
}
