//! The upkeep of the deduplicating repository itself.

use std::sync::Arc;

use kbo_repository::{Repository, Store};

use super::{Backups, blocking};
use crate::Error;

impl Backups {
    /// Finds out whether the repository can be written, by taking a lock and releasing it. A bucket has no permissions to look at.
    ///
    /// # Errors
    /// Fails if it cannot.
    pub async fn try_writing(&self) -> Result<(), Error> {
        self.with_repository(|repository| repository.try_writing()).await
    }

    /// The repository, accessed by this process.
    pub(super) fn repository(&self) -> Result<Store, Error> {
        let store = self.cluster.local_repository();
        store.ok_or_else(|| Error::usage("kbo.toml names no repository"))
    }

    /// Does something with the repository where it may block.
    pub(super) async fn with_repository<T: Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Repository>) -> Result<T, kbo_repository::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let store = self.repository()?;
        Ok(blocking(move || work(store.opened()?)).await??)
    }
}
