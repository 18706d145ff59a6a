//! A rotation reads a backup completely before it relies on it, and records what it finds.
//! Names, sizes and stored checksums do not reveal a byte that has changed since.

use std::cmp::Reverse;

use sha2::Digest;

use crate::backups::health::{Check, Verdict};
use crate::backups::retention::{Candidate, Condition, Policies, counted_together};
use crate::backups::rotation::Rotation;
use crate::ids::BackupId;
use crate::manifest::Sha256;
use crate::orchestrator::Orchestrator;
use crate::ports::store::{BackupStore, Place, StoreError};
use crate::ports::stream::StreamError;
use crate::run::report::chain;

/// `EIO`: the disk cannot give the bytes back.
const DISK_FAULT: i32 = 5;

/// Result of reading a backup.
enum Read {
    Whole,
    /// The backup cannot be relied on. The text follows its id in messages.
    Unreliable(String, Option<Verdict>),
    /// The operator has cancelled the run.
    Interrupted,
}

impl Orchestrator {
    /// If rotation would keep a single backup of the best condition, that one is read first, unless this run has just
    /// written it. If it is damaged, the best of the others that is sound is kept, too. Returns what was found wrong, with the store
    /// that has that copy.
    pub(super) async fn prove_what_stays(
        &self,
        policies: &Policies,
        candidates: &[Candidate],
        rotation: &mut Rotation,
        of_this_run: Option<&BackupId>,
    ) -> Vec<(&dyn BackupStore, BackupId, Verdict)> {
        let (mut found, mut whole) = (vec![], vec![]);
        for (_, is_counted) in counted_together(policies) {
            let of_kind = || (0..candidates.len()).filter(|at| is_counted(&candidates[*at]));
            let best = of_kind().map(|at| candidates[at].condition).max();
            let is_best = |at: &usize| Some(candidates[*at].condition) == best;
            let stay: Vec<usize> = of_kind()
                .filter(|at| rotation.decisions[*at].keep)
                .filter(is_best)
                .collect();
            let mut go: Vec<usize> = of_kind()
                .filter(|at| !rotation.decisions[*at].keep && candidates[*at].condition > Condition::Incomplete)
                .collect();
            let [only] = stay[..] else { continue };
            let id = &candidates[only].id;
            if go.is_empty() || of_this_run == Some(id) {
                continue;
            }
            tracing::info!(backup = %id, "read in full, because it would be the only remaining backup in this condition");
            // The copy in the other store proves nothing for this one.
            let mut in_store = candidates[only].clone();
            in_store.place = Place::Store;
            let place = if is_counted(&in_store) {
                Place::Store
            } else {
                Place::Repository { added: None }
            };
            let store = self.store.part(place).unwrap_or(&*self.store);
            // A backup can be the last one of several groups.
            if whole.contains(&(id, place)) {
                continue;
            }
            let why = match self.read_in_full(store, id).await {
                Read::Whole => {
                    whole.push((id, place));
                    continue;
                }
                Read::Unreliable(why, verdict) => {
                    found.extend(verdict.map(|verdict| (store, id.clone(), verdict)));
                    why
                }
                Read::Interrupted => {
                    for at in go {
                        rotation.decisions[at].keep = true;
                        rotation.decisions[at].reasons = vec![format!("{id} has not been read completely")];
                    }
                    continue;
                }
            };
            rotation.unreliable.push((id.clone(), why.clone()));
            go.sort_by_key(|at| Reverse((candidates[*at].condition, candidates[*at].created)));
            for at in go {
                rotation.decisions[at].keep = true;
                rotation.decisions[at].reasons = vec![format!("{id} would be the only remaining backup, but {why}")];
                let other = &candidates[at].id;
                match self.read_in_full(store, other).await {
                    Read::Whole => break,
                    Read::Unreliable(why, verdict) => {
                        found.extend(verdict.map(|verdict| (store, other.clone(), verdict)));
                        rotation.unreliable.push((other.clone(), why));
                    }
                    // The backup remains unproven, so the others stay as well.
                    Read::Interrupted => {}
                }
            }
        }
        found
    }

    /// Reads all archives of a backup and compares them with the manifest.
    async fn read_in_full(&self, store: &dyn BackupStore, id: &BackupId) -> Read {
        let unread = |error: StoreError| {
            Read::Unreliable(format!("cannot be read: {}", chain(&error)), of_error("rotate", &error))
        };
        let manifest = match store.manifest(id).await {
            Ok(manifest) => manifest,
            Err(error @ StoreError::Format { .. }) => {
                return Read::Unreliable(format!("is damaged: {}", chain(&error)), of_error("rotate", &error));
            }
            Err(error) => return unread(error),
        };
        for archive in &manifest.archives {
            let mut source = match store.open(id, &archive.name).await {
                Ok(source) => source,
                Err(error) => return unread(error),
            };
            let mut hasher = sha2::Sha256::new();
            loop {
                if self.cancel.is_asked() {
                    return Read::Interrupted;
                }
                match source.next().await {
                    Ok(Some(piece)) => hasher.update(&piece),
                    Ok(None) => break,
                    Err(error) => return unread(error.into()),
                }
            }
            let found = Sha256(hasher.finalize().into());
            if archive.sha256_of_bytes().is_some_and(|wanted| wanted != found) {
                let finding = format!("the checksum of {} differs from the manifest", archive.name);
                let verdict = Verdict::failed(Check::Bytes, "rotate", &finding);
                return Read::Unreliable(format!("is damaged: {finding}"), Some(verdict));
            }
        }
        Read::Whole
    }
}

/// What it says of a backup that its store has failed to read it. Nothing was written, so a fault of a disk is one of its own.
pub(crate) fn of_error(by: &str, error: &StoreError) -> Option<Verdict> {
    match error {
        StoreError::Stream(StreamError::Io { source, .. }) if source.raw_os_error() == Some(DISK_FAULT) => {
            Some(Verdict::failed(Check::Bytes, by, &chain(error)))
        }
        error => Verdict::of_reading(by, Some(error)),
    }
}

/// Records a verdict. What the caller has found matters more than a record that cannot be written, so that is only a warning.
pub async fn note(store: &dyn BackupStore, id: &BackupId, verdict: &Verdict) {
    match store.note(id, verdict).await {
        // A rotation has deleted it meanwhile.
        Ok(()) | Err(StoreError::NoSuchBackup(_)) => {}
        Err(error) => tracing::warn!(
            "`kbo list` will not show what kbo {} has found in backup {id}: {}",
            verdict.by,
            chain(&error)
        ),
    }
}
