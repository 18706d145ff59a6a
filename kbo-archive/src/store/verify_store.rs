//! Verifies the parts of a store outside the backups: its own record, the control files, and folders that used to be
//! backups.

use std::fs;
use std::path::{Path, PathBuf};

use kbo_core::ports::store::StoreError;

use super::durable::blocking;
use super::verify::bounded;
use super::{DirStore, identity, journal, last, lock, sweep};

/// Verifies the parts of a store outside the backups: its own record, the control files, and folders that used to be
/// backups. Foreign files, such as `lost+found`, are ignored.
///
/// # Errors
/// Fails if a folder of the store cannot be read.
pub async fn verify_store(store: &DirStore) -> Result<Vec<String>, StoreError> {
    let layout = store.layout.tolerant();
    blocking(move || {
        let mut findings: Vec<String> = layout.record_finding().into_iter().collect();
        let control = layout.notes("");
        for path in files_below(&control) {
            if let Some(why) = path
                .strip_prefix(&control)
                .ok()
                .and_then(|name| note_finding(name, &path))
            {
                findings.push(format!("{}: {why}", path.display()));
            }
        }
        let folders = layout.scan()?.into_iter();
        findings.extend(folders.filter_map(|found| Some(found.lost_manifest()?.to_string())));
        Ok(bounded(findings))
    })
    .await
}

/// Returns what is wrong with a control file, given its relative path. Every byte is checked, except in files that are
/// being written.
fn note_finding(name: &Path, path: &Path) -> Option<String> {
    let folder = name.iter().next()?.to_str()?;
    let is_of = |wanted: &str| name.extension().is_some_and(|extension| extension == wanted);
    match folder {
        "identity" if is_of("json") => identity::read_note(path).err().map(|error| error.to_string()),
        "restores" if is_of("json") => super::restores::read(path).err().map(|error| error.to_string()),
        "last" if is_of("json") => last::finding(path),
        "journal" if is_of(journal::EXTENSION) => journal::finding(path),
        "writing" => sweep::claim_finding(path),
        lock if lock.starts_with("lock-") || lock.starts_with("changes-") => lock::finding(path),
        _ => None,
    }
}

/// All files below a folder, in order; empty if the folder does not exist.
fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = vec![];
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => files.extend(files_below(&entry.path())),
            Ok(kind) if kind.is_file() => files.push(entry.path()),
            _ => {}
        }
    }
    files.sort();
    files
}
