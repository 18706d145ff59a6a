//! The record of a backup's health, as `health.json` in its folder. A backup without faults has none.
//!
//! It lies with the backup, so that it moves with a pin and ends with the folder: a new copy of the same backup starts without faults.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::{fs, io};

use kbo_core::backups::health::{Check, Health, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::ports::clock::now;
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;

use super::durable::{remove_file, sync_dir};
use super::layout::Layout;
use super::{document, pins, sealed};

pub(super) const HEALTH: &str = "health.json";
pub(super) const HEALTH_TEMP: &str = ".health.json.tmp";

/// Upper limit for the file, in bytes. A fault takes a kilobyte at most.
const LONGEST: u64 = 1 << 16;

/// Reads the record in a folder. If it cannot be read, something was found wrong, and a verification has to say what.
pub(super) fn read(dir: &Path) -> Health {
    let read = match regular::read_to_string(&dir.join(HEALTH), LONGEST) {
        Ok(text) => sealed::unseal(text.as_bytes()).map_err(String::from),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Health::default(),
        Err(error) => Err(error.to_string()),
    };
    read.unwrap_or_else(|why| {
        let finding = format!("{HEALTH} cannot be read, and `kbo verify` replaces it: {why}");
        let mut health = Health::default();
        health.take(&Verdict::unread("list", &finding), now());
        health
    })
}

/// Records a verdict in every folder of a backup.
pub(super) fn note(layout: &Layout, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
    // Most verdicts change nothing, and need no store that can be written.
    let folders = pins::committed(layout, id)?;
    if folders.iter().all(|found| changed(&found.dir, id, verdict).is_none()) {
        return Ok(());
    }
    let _alone = layout.hold()?;
    for found in pins::committed(layout, id)? {
        let path = found.dir.join(HEALTH);
        match changed(&found.dir, id, verdict) {
            None => {}
            Some(health) if health.faults().is_empty() => remove_file(&path).and_then(|()| sync_dir(&found.dir))?,
            Some(health) => {
                sealed::write(&path, &found.dir.join(HEALTH_TEMP), &health)?;
                // After `sudo kbo verify`, the owner of the backup must be able to read it. Nobody but root can give it away.
                let _ = fs::metadata(&found.dir).and_then(|dir| lchown(&path, Some(dir.uid()), Some(dir.gid())));
            }
        }
    }
    Ok(())
}

/// The record of a folder after a verdict; `None` if it stays as it is.
fn changed(dir: &Path, id: &BackupId, verdict: &Verdict) -> Option<Health> {
    let mut verdict = verdict.clone();
    if verdict.check == Check::Bytes && verdict.finding.is_some() {
        let is_withheld = is_withheld(dir, id);
        if verdict.uncertain && !is_withheld {
            return None;
        }
        verdict.uncertain = is_withheld;
    }
    let mut health = read(dir);
    health.take(&verdict, now()).then_some(health)
}

/// Whether this user may not read an archive of the backup. Listings see by themselves what is missing.
fn is_withheld(dir: &Path, id: &BackupId) -> bool {
    let is_denied =
        |name: &str| regular::open(&dir.join(name)).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    document::read(dir, id).is_ok_and(|manifest| manifest.archives.iter().any(|archive| is_denied(&archive.name)))
}
