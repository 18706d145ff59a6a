//! Removes what crashed runs left behind.

use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

use kbo_core::ids::BackupId;
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;
use kbo_disk::tree::optional;

use super::durable::{self, remove_file, sync_dir};
use super::layout::{BackupFolder, Layout, trash_beside};

/// Removes unfinished backups whose writers are dead, and completes interrupted removals.
///
/// A run first claims what it begins, in `rotated/` or as an import in `pinned/`. A folder with neither a manifest nor a
/// claim is probably being copied in by somebody, and is kept.
pub(super) fn sweep(layout: &Layout) -> Result<Vec<BackupId>, StoreError> {
    if !layout.check()? {
        return Ok(Vec::new());
    }
    let _alone = layout.hold()?;
    let mut swept = Vec::new();
    for found in layout.scan()? {
        if is_committed(&found) {
            continue;
        }
        // Locks are per cluster, but a store may serve several: keep what a run of another cluster is writing.
        if !found.trash {
            let claim = layout.claim(&found.id);
            // In pinned/, only a claim for pinned/ counts. Somebody may be copying a backup there while a run writes one
            // with the same id to rotated/.
            let is_of_it = found.pinned == is_of_pinned(&claim);
            match claim_of(&claim)? {
                Claim::Held | Claim::Dead if !is_of_it => continue,
                Claim::Held => continue,
                Claim::Dead => {}
                // Somebody is pinning a backup by hand.
                Claim::None if found.pinned => continue,
                Claim::None => {
                    let folder = found.dir.display();
                    tracing::warn!(
                        "{folder} has no manifest.json and was not created by kbo: it is not a backup, and is left unchanged"
                    );
                    continue;
                }
            }
        }
        // The writer may have committed the backup since the first check. Now that its claim is gone, it no longer can.
        if is_committed(&found) {
            continue;
        }
        if found.trash {
            remove_tree(&found.dir)?;
            drop_empty_dates(&found.dir);
        } else {
            discard(&found.dir, &found.id)?;
        }
        tracing::info!(backup = %found.id, "removed an unfinished backup");
        swept.push(found.id);
    }
    forget_dead_claims(layout)?;
    swept.dedup();
    Ok(swept)
}

/// Whether a backup is committed. In doubt it counts as committed, and is kept.
fn is_committed(found: &BackupFolder) -> bool {
    found.is_committed().unwrap_or_else(|error| {
        tracing::warn!(backup = %found.id, %error, "cannot determine whether the backup is finished: keeping it");
        true
    })
}

/// Removes a backup's folder in two steps: rename, then delete. A crash in between leaves nothing that looks like a
/// backup.
pub(super) fn discard(dir: &Path, id: &BackupId) -> Result<(), StoreError> {
    let trash = trash_beside(dir, id);
    // Left over from an interrupted removal. The rename would fail if it is not empty.
    remove_tree(&trash)?;
    match fs::rename(dir, &trash) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result.map_err(durable::io("remove", dir))?,
    }
    if let Some(parent) = dir.parent() {
        sync_dir(parent)?;
    }
    remove_tree(&trash)?;
    drop_empty_dates(dir);
    Ok(())
}

/// Removes the day, month and year folders if they are empty. The caller must prevent new backups from being created in
/// them.
pub(super) fn drop_empty_dates(dir: &Path) {
    for folder in dir.ancestors().skip(1).take(3) {
        let is_date = folder
            .file_name()
            .is_some_and(|name| name.as_encoded_bytes().iter().all(u8::is_ascii_digit));
        if !is_date || fs::remove_dir(folder).is_err() {
            break;
        }
    }
}

/// Content of the claim of a backup that is written to pinned/.
pub(super) const CLAIM_OF_PINNED: &[u8] = b"pinned";

/// Content of all other claims. A manifest beside such a claim has not been confirmed. (The claims of kbo 0.1.0 are
/// empty, and a manifest counted as soon as it was renamed.) Stores have this exact text, so its path stays as it is.
pub(super) const CLAIMED: &[u8] = b"no backup until this file is gone: see docs/ARCHITECTURE.md\n";

/// Returns what is wrong with a claim.
pub(super) fn claim_finding(claim: &Path) -> Option<String> {
    match regular::read_to_string(claim, 1 << 10) {
        Ok(text) if [CLAIMED, CLAIM_OF_PINNED, b""].contains(&text.as_bytes()) => None,
        Ok(_) => {
            Some("the claim of an unfinished backup is damaged: remove it while no kbo command is running".to_owned())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(error.to_string()),
    }
}

fn is_of_pinned(claim: &Path) -> bool {
    regular::read_to_string(claim, 1 << 10).is_ok_and(|text| text.as_bytes() == CLAIM_OF_PINNED)
}

/// The state of a claim.
#[derive(PartialEq, Eq)]
enum Claim {
    /// A live process holds it.
    Held,
    /// Its process is dead.
    Dead,
    /// There is no claim.
    None,
}

fn claim_of(claim: &Path) -> Result<Claim, StoreError> {
    // Opened for writing, since some network filesystems require that for an exclusive lock.
    let Some(file) = optional(regular::open_as(claim, OpenOptions::new().read(true).write(true)))
        .map_err(durable::io("open", claim))?
    else {
        return Ok(Claim::None);
    };
    match file.try_lock() {
        Ok(()) => Ok(Claim::Dead),
        Err(TryLockError::WouldBlock) => Ok(Claim::Held),
        Err(TryLockError::Error(error)) => Err(durable::io("lock", claim)(error)),
    }
}

fn forget_dead_claims(layout: &Layout) -> Result<(), StoreError> {
    let any: BackupId = BackupId::at(jiff::Timestamp::UNIX_EPOCH);
    let claim = layout.claim(&any);
    let Some(Ok(entries)) = claim.parent().map(fs::read_dir) else {
        return Ok(());
    };
    for entry in entries.flatten() {
        if claim_of(&entry.path())? == Claim::Dead {
            remove_file(&entry.path())?;
        }
    }
    Ok(())
}

/// Removes a folder and its content. Symbolic links are removed, never followed.
fn remove_tree(dir: &Path) -> Result<(), StoreError> {
    let removed = optional(fs::remove_dir_all(dir));
    removed.map(drop).map_err(durable::io("remove", dir))
}
