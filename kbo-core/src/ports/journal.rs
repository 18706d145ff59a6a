//! The journal of a run: each step before it begins and after it ends, in an order that survives a power failure.

use async_trait::async_trait;

use crate::ids::RunId;
use crate::ports::store::StoreError;
use crate::run::journal::Entry;

/// The journal of one run.
#[async_trait]
pub trait Journal: Send + Sync {
    /// The run that this journal records.
    fn run(&self) -> &RunId;

    /// Whether the process that created the journal still writes to it. Nobody else may undo such a run.
    fn is_alive(&self) -> bool;

    /// Appends an entry and returns once it is durable.
    async fn append(&self, entry: &Entry) -> Result<(), StoreError>;

    /// All complete entries, in order. A last line that a crash truncated is left out.
    ///
    /// # Errors
    /// [`StoreError::Format`] where it is damaged, [`StoreError::Unsupported`] where a later kbo has written it.
    async fn entries(&self) -> Result<Vec<Entry>, StoreError>;

    /// The entries of a damaged journal up to the first that cannot be read.
    async fn readable_entries(&self) -> Result<Vec<Entry>, StoreError>;

    /// Marks the run as ended. The journal is no longer among the open ones.
    async fn close(&self) -> Result<(), StoreError>;

    /// Sets aside a journal that cannot be used. It is no longer open, and nothing removes it. Returns its new path.
    async fn set_aside(&self) -> Result<String, StoreError>;
}
