//! What is different if the process works on a bucket instead of a disk.

use std::time::Duration;

use kbo_core::config::repository::Repository;
use kbo_core::ids::ClusterName;
use kbo_core::run::report::Requests;

use super::client::ProcessStore;
use super::wire::Call;

/// Least time for a quick call. The process itself waits for a server that does not answer, and gives up before a slow call is late.
const OVER_A_NETWORK: Duration = Duration::from_secs(60);

/// Time for a quick call, if one to a disk has `patience`.
pub(super) fn patience(repository: Option<&(Repository, ClusterName)>, patience: Duration) -> Duration {
    match repository {
        Some((settings, _)) if settings.bucket.is_some() => patience.max(OVER_A_NETWORK),
        _ => patience,
    }
}

impl ProcessStore {
    /// The requests that were sent to a bucket so far. `None` for a store on a disk, and for one that was not used.
    pub async fn requests(&self) -> Option<Requests> {
        let connection = self.shared.connection.get()?;
        connection.call(Call::Requests).await.ok()?
    }
}
