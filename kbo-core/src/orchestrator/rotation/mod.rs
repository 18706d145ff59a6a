//! Rotation: deciding over the store's backups, and removing those that have expired.
//!
//! The rotation after a backup deletes only what the backup's plan has listed, and the new backup stays good if it fails. A store
//! renames a folder before it deletes it, so no listing shows half a backup. A rotation also removes the unfinished backups of killed
//! runs.

pub(super) mod verification;

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;

use super::{Orchestrator, note};
use crate::backups::belonging::{Belonging, Identity, identity};
use crate::backups::retention::{Candidate, Policies, decide, discount_pause, doubt};
use crate::backups::rotation::{Rotation, RotationRequest};
use crate::ids::BackupId;
use crate::planted::{self, Planted};
use crate::ports::journal::Journal;
use crate::ports::store::{Listed, Place, StoreError};
use crate::run::journal::Entry;
use crate::run::report::chain;

impl Orchestrator {
    /// Decides about every backup of this cluster without changing any. Backups in the same store with another cluster
    /// name or id are ignored.
    ///
    /// # Errors
    /// Fails if the store or its journals cannot be read.
    pub async fn plan_rotation(&self, policies: &Policies, request: &RotationRequest) -> Result<Rotation, StoreError> {
        let (mut rotation, candidates) = self.look_over(policies, request).await?;
        if request.reads {
            // A preview records nothing.
            self.prove_what_stays(policies, &candidates, &mut rotation, None).await;
        }
        Ok(rotation)
    }

    /// Decides about all backups. Returns the candidate of each decision, too.
    async fn look_over(
        &self,
        policies: &Policies,
        request: &RotationRequest,
    ) -> Result<(Rotation, Vec<Candidate>), StoreError> {
        let used = self
            .backups_in_use(&self.control.open_journals(&self.name).await?)
            .await?;
        let listed = self.store.overview().await?;
        let identity = self.identity(&listed).await?;
        let request = &RotationRequest {
            spared: self.history(&listed, &identity).await.spared(),
            ..request.clone()
        };
        let candidates = self.candidates(&listed, identity.clone(), &used, request);
        Ok((self.judged(policies, &candidates, &identity, request), candidates))
    }

    /// Decides which candidates are kept and which have expired.
    pub(super) fn judged(
        &self,
        policies: &Policies,
        candidates: &[Candidate],
        identity: &Identity,
        request: &RotationRequest,
    ) -> Rotation {
        let now = self.clock.now();
        let mut decisions = request.spare(decide(now, policies, candidates));
        if !request.confirmed && is_own(identity, request) {
            discount_pause(now, policies, candidates, &mut decisions);
        }
        let goes = decisions.iter().any(|decision| !decision.keep);
        let doubt = || match is_own(identity, request) {
            true => doubt(now, policies, candidates, &decisions, request.of_this_run.as_ref()),
            // An id that is no longer in use gets no new backups, so it is expected that most of them expire.
            false => None,
        };
        let withheld = match goes && !request.confirmed {
            true => request.doubt.clone().or_else(doubt),
            false => None,
        };
        Rotation {
            decisions,
            removed: vec![],
            failed: vec![],
            withheld,
            unreliable: vec![],
        }
    }

    /// Removes what has expired. The caller holds the lock. One that cannot be removed does not keep the others.
    ///
    /// # Errors
    /// Fails if the store or its journals cannot be read.
    pub fn rotate<'a>(
        &'a self,
        policies: &'a Policies,
        request: &'a RotationRequest,
    ) -> BoxFuture<'a, Result<Rotation, StoreError>> {
        Box::pin(async move {
            let (mut rotation, candidates) = self.look_over(policies, request).await?;
            if rotation.withheld.is_some() {
                return Ok(rotation);
            }
            if let Some(named) = &request.at_most {
                let unnamed = rotation.decisions.iter_mut().filter(|one| !named.contains(&one.id));
                for decision in unnamed.filter(|one| !one.keep) {
                    decision.keep = true;
                    decision.reasons = vec![
                        "it has expired, but the run's plan did not name it; the next rotation decides".to_owned(),
                    ];
                }
            }
            let proving = self.prove_what_stays(policies, &candidates, &mut rotation, request.of_this_run.as_ref());
            for (store, id, verdict) in proving.await {
                note(store, &id, &verdict).await;
            }
            let removes_all = planted::is(Planted::RotatedToNothing);
            if planted::is(Planted::KindsMixed) {
                let older = rotation.decisions.iter_mut().rev().skip(1);
                older.for_each(|decision| decision.keep = false);
            }
            for decision in rotation
                .decisions
                .iter_mut()
                .filter(|decision| !decision.keep || removes_all)
            {
                match self.store.remove(&decision.id).await {
                    // If the backup is gone, another run has just rotated it.
                    Ok(()) | Err(StoreError::NoSuchBackup(_)) => rotation.removed.push(decision.id.clone()),
                    Err(StoreError::InUse(_)) => {
                        decision.keep = true;
                        decision.reasons = vec!["in use; the next rotation tries again".to_owned()];
                    }
                    Err(error) => rotation.failed.push((decision.id.clone(), chain(&error))),
                }
            }
            Ok(rotation)
        })
    }

    /// Backups that the runs with these journals or replaced data need.
    pub(super) async fn backups_in_use(&self, open: &[Box<dyn Journal>]) -> Result<BTreeSet<BackupId>, StoreError> {
        let mut used = backups_of(open).await?;
        used.extend(self.control.restores(&self.name).await?.bases.into_values());
        Ok(used)
    }

    /// The identity that selects this cluster's backups among `listed`.
    ///
    /// # Errors
    /// Fails if the store's note of the cluster id cannot be read.
    pub async fn identity(&self, listed: &[Listed]) -> Result<Identity, StoreError> {
        identity(self.control.as_ref(), &self.name, self.cluster_id.as_ref(), listed).await
    }
}

/// Backups that runs make or restore which have not ended.
async fn backups_of(open: &[Box<dyn Journal>]) -> Result<BTreeSet<BackupId>, StoreError> {
    let mut used = BTreeSet::new();
    for journal in open {
        let entries = journal.entries().await.map_err(|error| match error {
            StoreError::Format { path, why } => StoreError::Format {
                path,
                why: format!("{why}; run `kbo recover`"),
            },
            error => error,
        })?;
        used.extend(entries.into_iter().filter_map(|entry| match entry {
            Entry::Begin { plan, .. } => plan.backup.map(|(id, _)| id),
            _ => None,
        }));
    }
    Ok(used)
}

/// Whether the request is about the backups of the cluster as it is now.
fn is_own(identity: &Identity, request: &RotationRequest) -> bool {
    request.cluster_id.is_none() || request.cluster_id == identity.id
}

impl Orchestrator {
    /// The backups over which a rotation decides.
    pub(super) fn candidates(
        &self,
        listed: &[Listed],
        mut identity: Identity,
        used: &BTreeSet<BackupId>,
        request: &RotationRequest,
    ) -> Vec<Candidate> {
        let is_own = is_own(&identity, request);
        if let Some(other) = &request.cluster_id {
            identity.id = Some(other.clone());
        }
        let candidate = |listed: &Listed| {
            match &listed.manifest {
                Ok(manifest) if identity.of(manifest) != Belonging::Own => return None,
                // One without an id belongs to the name, not to any id that somebody asks for.
                Ok(manifest) if !is_own && manifest.cluster_id.is_none() => return None,
                _ => {}
            }
            Some(Candidate {
                in_use: used.contains(&listed.id),
                undeletable: self.settings.append_only && matches!(listed.place, Place::Repository { .. }),
                ..Candidate::of(listed)
            })
        };
        listed.iter().filter_map(candidate).collect()
    }
}
