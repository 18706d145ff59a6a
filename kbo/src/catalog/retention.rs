//! What decides how long backups stay: pins, rotation, and the adoption of a reformatted cluster.

use std::collections::BTreeSet;

use kbo_core::backups::belonging::{Belonging, Identity};
use kbo_core::ids::{BackupId, ClusterId, ClusterName};
use kbo_core::orchestrator::{Rotation, RotationRequest};
use kbo_core::ports::store::Pin;
use serde::Serialize;

use super::Backups;
use crate::Error;
use crate::runs::session::StoreSession;

/// The result of [`Backups::rotate`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct RotationReport {
    /// The decision about each backup, and what came of it.
    #[serde(flatten)]
    pub rotation: Rotation,
    /// Unfinished backups of dead runs and interrupted deletions, which are removed first.
    pub swept: Vec<BackupId>,
    /// Why the space of the deleted backups was not freed in the repository.
    #[serde(skip)]
    pub unpruned: Option<String>,
}

/// The result of [`Backups::adopt`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Adoption {
    /// The cluster's name in kbo.toml.
    pub cluster: ClusterName,
    /// The id that the store uses from now on.
    pub cluster_id: ClusterId,
    /// The id that it used before.
    pub previous: Option<ClusterId>,
    /// Whether the two differ.
    pub changed: bool,
    /// Number of backups with this cluster name and another id.
    pub others: usize,
    /// Backups from before a reformat that were kept until now, and may expire.
    pub released: BTreeSet<BackupId>,
}

/// Each of these methods takes the cluster's lock, and fails if another run holds it or if a store cannot be read or written.
impl Backups {
    /// Pins all copies of a backup with a [`new_pin`](crate::runs::backup::new_pin), or changes the reason. Returns whether it is newly pinned.
    pub async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, Error> {
        let store = self.cluster.lock_store("pin").await?;
        let is_new = store.pin(id, pin).await;
        store.release().await;
        is_new
    }

    /// Lets a backup expire again. Returns whether it was pinned.
    pub async fn unpin(&self, id: &BackupId) -> Result<bool, Error> {
        let store = self.cluster.lock_store("unpin").await?;
        let was_pinned = store.unpin(id).await;
        store.release().await;
        was_pinned
    }

    /// Deletes expired backups and frees their space. A `dry_run` takes no lock and only decides, after reading the backups that
    /// the rotation would read.
    ///
    /// # Errors
    /// Fails if the request names a cluster id that no backup has. Backups that cannot be deleted are in the report.
    #[doc(hidden)]
    pub async fn rotate(&self, request: RotationRequest, dry_run: bool) -> Result<RotationReport, Error> {
        let request = if dry_run { request.reading() } else { request };
        if dry_run || request.cluster_id.is_some() {
            let rotation = self.cluster.plan_rotation(&request).await?;
            if let Some(id) = request.cluster_id.as_ref().filter(|_| rotation.decisions.is_empty()) {
                let text = format!("no backup of {} has the cluster id {id}", self.cluster.name());
                return Err(Error::usage(text).hint("`kbo list` shows the other cluster ids"));
            }
            if dry_run {
                return Ok(RotationReport {
                    rotation,
                    swept: vec![],
                    unpruned: None,
                });
            }
        }
        let store = self.cluster.lock_store("rotate").await?;
        store.stores().prune_at_once();
        rotate(store, &request).await
    }

    /// Accepts that the cluster was reformatted, with this cluster `id` or with the one that it had.
    ///
    /// # Errors
    /// Fails if no id is known, or if kbo.toml names another.
    #[doc(hidden)]
    pub async fn adopt(&self, mut id: Option<ClusterId>) -> Result<Adoption, Error> {
        let cluster = &self.cluster;
        if id.is_none() {
            id = cluster.identity(&cluster.overview().await?).await?.id;
        }
        let unknown = || Error::usage("the store knows no cluster id yet").hint("name it: kbo adopt CLUSTER_ID");
        let id = id.ok_or_else(unknown)?;
        if let Some(configured) = cluster.config().cluster_id.as_ref().filter(|its| **its != id) {
            let text = format!("kbo.toml names the cluster id {configured}, not {id}");
            return Err(Error::usage(text).hint("cluster.id in kbo.toml takes precedence; correct it there instead"));
        }
        let store = cluster.lock_store("adopt").await?;
        let adoption = adopt(&store, id).await;
        store.release().await;
        adoption
    }
}

/// Rotates, releases the lock, and prunes.
pub(super) async fn rotate(store: StoreSession, request: &RotationRequest) -> Result<RotationReport, Error> {
    let result = store.rotate(request).await;
    let unpruned = store.finish().await;
    result.map(|(rotation, swept)| RotationReport {
        rotation,
        swept,
        unpruned,
    })
}

async fn adopt(store: &StoreSession, cluster_id: ClusterId) -> Result<Adoption, Error> {
    let listed = store.overview().await?;
    // A damaged note is replaced.
    let previous = store.identity(&listed).await.ok().and_then(|identity| identity.id);
    let (name, id) = (store.name().clone(), Some(cluster_id.clone()));
    let identity = Identity { name, id };
    let released = store.history(&listed, &identity).await.spared();
    store.adopt(&cluster_id).await?;
    let manifests = listed.iter().flat_map(|backup| &backup.manifest);
    let others = manifests.filter(|manifest| matches!(identity.of(manifest), Belonging::OtherId(_)));
    Ok(Adoption {
        others: others.count(),
        changed: previous != identity.id,
        cluster: identity.name,
        cluster_id,
        previous,
        released,
    })
}
