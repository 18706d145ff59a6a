//! Exchanges staged files with the files in place, one by one, and finishes or reverts what a crash interrupted.

use kbo_disk::error::Error;
use kbo_disk::folder::Folder;
use kbo_disk::renames;

use super::record::{ChangeKind, PendingChange, Record};
use super::{EARLIER, PREVIOUS, STAGED, staged_name};

/// Prefix of a second link to the file in place, for filesystems that cannot exchange two files atomically.
const ASIDE: &str = ".kbo-aside-";

/// Exchanges every file that has not been exchanged yet. After an error, some files may have been exchanged.
pub(super) fn forward(dir: &Folder, folder: &Folder, doing: &PendingChange) -> Result<(), Error> {
    for (name, before) in &doing.before {
        settle(folder, name)?;
        if dir.ino(name)? == *before {
            exchange(dir, folder, name)?;
        }
    }
    folder.sync()?;
    dir.sync()
}

/// Exchanges back every file that has been exchanged.
pub(super) fn take_back(dir: &Folder, folder: &Folder, doing: &PendingChange) -> Result<(), Error> {
    for (name, before) in &doing.before {
        settle(folder, name)?;
        if dir.ino(name)? != *before {
            exchange(dir, folder, name)?;
        }
    }
    folder.sync()?;
    dir.sync()
}

/// Exchanges the entries of one name in the directory and the folder. If one side has none, the entry moves there. The
/// file in place is replaced by a single rename.
fn exchange(dir: &Folder, folder: &Folder, name: &str) -> Result<(), Error> {
    match (dir.look(name)?, folder.look(name)?) {
        (None, None) => Ok(()),
        (None, Some(_)) => folder.move_to(name, dir, name),
        (Some(_), None) => dir.move_to(name, folder, name),
        (Some(_), Some(_)) => {
            if let Ok(Some(atomic)) = renames::probe(folder, None) {
                return folder.exchange(name, dir, atomic);
            }
            let aside = format!("{ASIDE}{name}");
            dir.link_or_copy(name, folder, &aside)?;
            folder.replace(name, dir, name)?;
            folder.replace(&aside, folder, name)
        }
    }
}

/// Completes a three-step exchange that was interrupted.
fn settle(folder: &Folder, name: &str) -> Result<(), Error> {
    let aside = format!("{ASIDE}{name}");
    match (folder.look(&aside)?, folder.look(name)?) {
        (None, _) => Ok(()),
        (Some(_), Some(_)) => folder.remove(&aside),
        (Some(_), None) => folder.replace(&aside, folder, name),
    }
}

/// Finishes or reverts interrupted changes of any run. The caller must hold the lock.
pub(super) fn mend(dir: &Folder) -> Result<(), Error> {
    for name in dir.names()?.iter().filter(|name| name.starts_with(STAGED)) {
        let Ok(Some(folder)) = dir.folder(name) else { continue };
        let Some(mut record) = Record::read_or_none(&folder)? else {
            continue;
        };
        let Some(doing) = record.doing.clone() else { continue };
        tracing::warn!(folder = %folder.label().display(), what = ?doing.what, "completing or reverting an interrupted change");
        if doing.what != ChangeKind::Undo && is_here(dir, &doing)? {
            take_back(dir, &folder, &doing)?;
        }
        restore_earlier(dir, &folder)?;
        record.rolled_back = false;
        record.end(&folder)?;
    }
    let Ok(Some(folder)) = dir.folder(PREVIOUS) else {
        return Ok(());
    };
    let Some(mut record) = Record::read_or_none(&folder)? else {
        return Ok(());
    };
    let Some(doing) = record.doing.clone() else {
        return Ok(());
    };
    tracing::warn!(folder = %folder.label().display(), what = ?doing.what, "completing or reverting an interrupted change");
    match doing.what {
        ChangeKind::Rollback if is_here(dir, &doing)? => take_back(dir, &folder, &doing)?,
        ChangeKind::Undo if is_here(dir, &doing)? => return finish_undo(dir, &folder, record),
        // The commit was complete except for clearing this record.
        _ => {}
    }
    record.end(&folder)
}

/// Whether the change began in this very directory. In a copy of it, the recorded inodes mean nothing.
fn is_here(dir: &Folder, doing: &PendingChange) -> Result<bool, Error> {
    Ok(dir.stat()?.st_ino == doing.dir)
}

/// Completes an undo that has begun.
pub(super) fn finish_undo(dir: &Folder, folder: &Folder, mut record: Record) -> Result<(), Error> {
    if let Some(doing) = &record.doing
        && !record.rolled_back
    {
        forward(dir, folder, doing)?;
    }
    let staged = staged_name(&record.run);
    dir.move_to(PREVIOUS, dir, &staged)?;
    restore_earlier(dir, folder)?;
    record.rolled_back = false;
    record.end(folder)
}

/// Replaces `.kbo-previous` with the next older generation.
pub(super) fn restore_earlier(dir: &Folder, folder: &Folder) -> Result<(), Error> {
    if folder.look(EARLIER)?.is_some() && dir.look(PREVIOUS)?.is_none() {
        folder.move_to(EARLIER, dir, PREVIOUS)?;
    }
    folder.sync()?;
    dir.sync()
}
