//! Pins, unpins and removes backups. Each operation takes effect with a single rename. So after a crash at any point, the
//! backup is in the old place, in the new one, or about to be removed.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use kbo_core::flaw::Defect;
use kbo_core::ids::BackupId;
use kbo_core::ports::store::{Pin, StoreError};
use kbo_core::text::one_line;

use super::document::{PIN, PIN_TEMP};
use super::durable::{ensure_dir, format, io as failed, remove_file, sync_dir};
use super::layout::{BackupFolder, Layout};
use super::sweep::{discard, drop_empty_dates};
use super::{read_lock, sealed};

/// Upper limit for `pin.json`. A reason takes a line or two.
pub(super) const LONGEST_PIN: u64 = 1 << 16;

/// The folders of a committed backup. There are two if somebody copied it into `pinned/`.
pub(super) fn committed(layout: &Layout, id: &BackupId) -> Result<Vec<BackupFolder>, StoreError> {
    let mut found = Vec::new();
    for folder in layout.scan()?.into_iter().filter(|found| &found.id == id) {
        if folder.is_committed()? {
            found.push(folder);
        }
    }
    if found.is_empty() {
        return Err(StoreError::NoSuchBackup(id.clone()));
    }
    Ok(found)
}

/// Pins a backup, or updates the reason of an existing pin. Returns whether it was not pinned before.
pub(super) fn pin(layout: &Layout, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
    let _alone = layout.hold()?;
    let found = committed(layout, id)?;
    if let Some(pinned) = found.iter().find(|found| found.pinned) {
        // Without a new reason or name, keep the old pin.
        if pin.reason.is_some() || pin.name.is_some() {
            write(&pinned.dir, pin)?;
        }
        return Ok(false);
    }
    let [from] = &found[..] else {
        return Err(twice(&found));
    };
    // Write the reason before the move: in rotated/ it is ignored.
    write(&from.dir, pin)?;
    move_to(&from.dir, layout.backup_in(from.kind, "pinned", id))?;
    Ok(true)
}

/// Unpins a backup. Returns whether it was pinned.
pub(super) fn unpin(layout: &Layout, id: &BackupId) -> Result<bool, StoreError> {
    let _alone = layout.hold()?;
    let found = committed(layout, id)?;
    let pinned: Vec<&BackupFolder> = found.iter().filter(|found| found.pinned).collect();
    match (&pinned[..], found.len()) {
        ([], _) => Ok(false),
        ([from], 1) => {
            let to = layout.new_backup(from.kind, id);
            move_to(&from.dir, to.clone())?;
            remove_file(&to.join(PIN))?;
            sync_dir(&to)?;
            Ok(true)
        }
        _ => Err(twice(&found)),
    }
}

fn twice(found: &[BackupFolder]) -> StoreError {
    let dirs: Vec<String> = found.iter().map(|found| found.dir.display().to_string()).collect();
    let why = format!(
        "the store contains several copies of this backup ({}): remove all but one by hand",
        dirs.join(", ")
    );
    format(&found[0].dir, why)
}

/// Deletes a backup. Refuses pinned ones.
pub(super) fn remove(layout: &Layout, id: &BackupId) -> Result<(), StoreError> {
    let _alone = layout.hold()?;
    let found = committed(layout, id)?;
    if let Some(pinned) = found.iter().find(|found| found.pinned) {
        return Err(format(&pinned.dir, "the backup is pinned: unpin it first"));
    }
    let _shut = found
        .iter()
        .map(|found| read_lock::shut(&found.dir, id))
        .collect::<Result<Vec<_>, _>>()?;
    found.iter().try_for_each(|found| discard(&found.dir, id))
}

/// Reads the reason of a pin; `None` if there is none or it is damaged.
pub(super) fn read_pin(dir: &Path) -> Option<Pin> {
    let mut pin = open_pin(dir).ok()??;
    // The text is printed to a terminal, and anybody may have written it.
    for text in [&mut pin.reason, &mut pin.by].into_iter().flatten() {
        *text = one_line(text).into_owned();
    }
    Some(pin)
}

/// Reads the pin in a folder; `None` if there is none.
///
/// # Errors
/// Fails if it cannot be read or is damaged.
pub(super) fn open_pin(dir: &Path) -> Result<Option<Pin>, Defect> {
    let mut text = Vec::new();
    let file = match kbo_disk::regular::open(&dir.join(PIN)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string().into()),
    };
    file.take(LONGEST_PIN)
        .read_to_end(&mut text)
        .map_err(|error| error.to_string())?;
    sealed::unseal(&text).map(Some)
}

/// Writes and syncs a pin.
pub(super) fn write(dir: &Path, pin: &Pin) -> Result<(), StoreError> {
    let path = dir.join(PIN);
    sealed::write(&path, &dir.join(PIN_TEMP), pin)
}

/// Moves a backup's folder and syncs both parents. Removes date folders that become empty.
fn move_to(from: &Path, to: PathBuf) -> Result<(), StoreError> {
    let day = to
        .parent()
        .ok_or_else(|| format(&to, "the path has no parent folder"))?;
    ensure_dir(day)?;
    match fs::symlink_metadata(&to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        _ => {
            return Err(format(
                &to,
                "the path already exists: check what it is and move it away",
            ));
        }
    }
    fs::rename(from, &to).map_err(failed("move", from))?;
    sync_dir(day)?;
    if let Some(parent) = from.parent() {
        sync_dir(parent)?;
    }
    drop_empty_dates(from);
    Ok(())
}
