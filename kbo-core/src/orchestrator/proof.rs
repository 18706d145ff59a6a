//! Reads a backup completely before a rotation relies on it. Names, sizes and stored checksums do not reveal a byte
//! that has changed since.

use std::cmp::Reverse;

use sha2::Digest;

use super::{Orchestrator, Rotation};
use crate::ids::BackupId;
use crate::manifest::Sha256;
use crate::ports::store::StoreError;
use crate::report::chain;
use crate::retention::{Candidate, Condition, counted_together};

/// Result of reading a backup.
enum Read {
    Whole,
    /// The backup cannot be relied on. The text follows its id in messages.
    Unreliable(String),
    /// The operator has cancelled the run.
    Interrupted,
}

impl Orchestrator {
    /// If rotation would keep a single backup of the best condition, that one is read first, unless this run has just
    /// written it. If it is damaged, the best of the others that is sound is kept, too.
    pub(super) async fn prove_what_stays(
        &self,
        candidates: &[Candidate],
        rotation: &mut Rotation,
        of_this_run: Option<&BackupId>,
    ) {
        for (_, is_counted) in counted_together() {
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
            let why = match self.read_in_full(id).await {
                Read::Whole => continue,
                Read::Unreliable(why) => why,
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
                match self.read_in_full(&candidates[at].id).await {
                    Read::Whole => break,
                    Read::Unreliable(why) => rotation.unreliable.push((candidates[at].id.clone(), why)),
                    // The backup remains unproven, so the others stay as well.
                    Read::Interrupted => {}
                }
            }
        }
    }

    /// Reads all archives of a backup and compares them with the manifest.
    async fn read_in_full(&self, id: &BackupId) -> Read {
        let unread = |error: &dyn std::error::Error| Read::Unreliable(format!("cannot be read: {}", chain(error)));
        let manifest = match self.store.manifest(id).await {
            Ok(manifest) => manifest,
            Err(error @ StoreError::Format { .. }) => {
                return Read::Unreliable(format!("is damaged: {}", chain(&error)));
            }
            Err(error) => return unread(&error),
        };
        for archive in &manifest.archives {
            let mut source = match self.store.open(id, &archive.name).await {
                Ok(source) => source,
                Err(error) => return unread(&error),
            };
            let mut hasher = sha2::Sha256::new();
            loop {
                if self.cancel.is_asked() {
                    return Read::Interrupted;
                }
                match source.next().await {
                    Ok(Some(piece)) => hasher.update(&piece),
                    Ok(None) => break,
                    Err(error) => return unread(&error),
                }
            }
            let found = Sha256(hasher.finalize().into());
            if archive.sha256_of_bytes().is_some_and(|wanted| wanted != found) {
                return Read::Unreliable(format!(
                    "is damaged: the checksum of {} differs from the manifest",
                    archive.name
                ));
            }
        }
        Read::Whole
    }
}
