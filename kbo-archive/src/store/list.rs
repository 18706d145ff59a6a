//! Listing the backups of a store.

use std::{fs, io};

use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::{Listed, Pin, Place, StoreError};
use kbo_core::text::counted;

use super::layout::{BackupFolder, Layout};
use super::{document, health, pins};

/// All committed backups, oldest first. A backup with a damaged manifest is listed with the reason.
pub(super) fn list(layout: &Layout) -> Result<Vec<Listed>, StoreError> {
    let mut listed: Vec<Listed> = Vec::new();
    for found in layout.scan()? {
        let manifest = match found.is_committed() {
            Ok(false) => match found.lost_manifest() {
                Some(error) => Err(error),
                None => continue,
            },
            Ok(true) => document::read(&found.dir, &found.id),
            Err(error) => Err(error),
        };
        let health = health::read(&found.dir);
        let missing = manifest.as_ref().ok().and_then(|manifest| missing(&found, manifest));
        match listed.last_mut() {
            // Copied into pinned/ rather than moved: still one backup.
            Some(twin) if twin.id == found.id && manifest.is_ok() => {
                twin.pinned |= found.pinned;
                twin.pin = twin.pin.take().or_else(|| pin_of(&found));
            }
            _ => listed.push(Listed {
                pin: pin_of(&found),
                place: Place::Store,
                missing: missing.or_else(|| health.of_bytes().map(ToString::to_string)),
                health,
                worse_copy: None,
                manifest: manifest.map_err(|error| reason(&error).into()),
                id: found.id,
                kind: found.kind,
                pinned: found.pinned,
            }),
        }
    }
    Ok(listed)
}

/// Returns what is missing from a backup. It only checks the names and sizes in the folder, so that a listing is fast.
fn missing(found: &BackupFolder, manifest: &Manifest) -> Option<String> {
    let wrong = |archive: &ArchiveRecord| match fs::symlink_metadata(found.dir.join(&archive.name)) {
        Ok(meta) if !meta.is_file() => Some(format!("{} is not a regular file", archive.name)),
        Ok(meta) if meta.len() != archive.size => {
            Some(format!("{} has {} of {} bytes", archive.name, meta.len(), archive.size))
        }
        Ok(_) => None,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(format!("{} is missing", archive.name)),
        Err(error) => Some(format!("{}: {error}", archive.name)),
    };
    let misplaced = (manifest.kind != found.kind).then(|| {
        format!(
            "the manifest says that this is a {} backup, but it is in the folder for {}",
            manifest.kind, found.kind
        )
    });
    let wrong: Vec<String> = misplaced
        .into_iter()
        .chain(manifest.archives.iter().filter_map(wrong))
        .collect();
    let (first, rest) = wrong.split_first()?;
    Some(match rest.len() {
        0 => first.clone(),
        more => format!("{first}, and {} incomplete", counted(more, "more is|more are")),
    })
}

/// In `rotated/` a reason is ignored: it stayed behind when somebody moved the folder by hand.
fn pin_of(found: &BackupFolder) -> Option<Pin> {
    found.pinned.then(|| pins::read_pin(&found.dir)).flatten()
}

/// The error with its cause, since a listing has one line for it.
fn reason(error: &StoreError) -> String {
    match error {
        StoreError::Io { source, .. } => format!("{error}: {source}"),
        _ => error.to_string(),
    }
}
