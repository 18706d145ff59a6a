//! Flips single bits anywhere in a store. Every flip must be detected, and no restore may accept damaged data.
//!
//! `bits.rs` says how they are chosen. `KBO_DAMAGE_TABLE` is a file for the results.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kbo_archive::store::{DirStore, verify_backup, verify_store};
use kbo_core::ids::BackupId;
use kbo_core::ports::store::BackupStore;

use crate::bits::{Flip, flips, setting};
use crate::golden::{copy, rewrite_notes, scratch, stage_one, twin};
use crate::sample::{files, sample_backup};

/// The backup that contains the file.
fn backup_of(flip: &Flip) -> Option<BackupId> {
    flip.file.parent()?.file_name()?.to_str()?.parse().ok()
}

/// The kind of a file.
fn place_of(file: &Path) -> &'static str {
    let path = file.to_str().unwrap();
    let place = PLACES.iter().find(|(part, _)| path.contains(part));
    place.unwrap_or_else(|| panic!("{path} is of unknown kind")).1
}

/// A part of a file's path, and the kind of file it identifies.
const PLACES: [(&str, &str); 11] = [
    ("/manifest.json", "`manifest.json`"),
    ("/SHA256SUMS", "`SHA256SUMS`"),
    (".tar.zst", "archives"),
    ("/pin.json", "`pin.json`"),
    ("kbo-store.json", "`kbo-store.json`"),
    (".kbo/identity/", "the recorded cluster id"),
    ("/done/", "journals of finished runs"),
    (".jsonl", "journals of crashed runs"),
    (".kbo/writing/", "claims of unfinished backups"),
    (".kbo/last/", "results of the last runs"),
    (".kbo/lock-", "lock records of crashed runs"),
];

/// The kinds of file that [`is_restored`] tries.
const RESTORED: [&str; 2] = ["/manifest.json", ".tar.zst"];

/// Whether `kbo verify --all` would find the flip, in its backup or in the store itself.
async fn is_found(store: &DirStore, flip: &Flip) -> bool {
    let of_store = verify_store(store).await.map_or(true, |findings| !findings.is_empty());
    let Some(id) = backup_of(flip) else { return of_store };
    let report = verify_backup(&store.even_if_damaged(), &id, Arc::new(|_, _, _| {})).await;
    of_store || report.map_or(true, |report| !report.is_ok())
}

/// Whether a restore accepts the file with the flip.
async fn is_restored(store: &DirStore, flip: &Flip) -> bool {
    let Some(id) = backup_of(flip) else { return false };
    let Ok(manifest) = store.manifest(&id).await else {
        return false;
    };
    if flip.file.ends_with("manifest.json") {
        return true;
    }
    let mut archives = manifest.archives.iter();
    let Some(archive) = archives.find(|archive| flip.file.ends_with(&archive.name)) else {
        return false;
    };
    stage_one(store, &id, archive, scratch().path()).await.is_ok()
}

/// The same on all processors, each with a store of its own.
fn try_side_by_side(store: &DirStore, flips: &[Flip], table: &mut Table) -> Vec<String> {
    let workers = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let work = |share: &[Flip]| {
        let (_temp, store) = twin(store.root());
        let mut table = Table::new();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let wrong = runtime.block_on(try_all(&store, share, &mut table));
        (table, wrong)
    };
    let shares = flips.chunks(flips.len().div_ceil(workers));
    let came: Vec<(Table, Vec<String>)> = std::thread::scope(|scope| {
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || work(share))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let mut all = vec![];
    for (part, wrong) in came {
        for (place, came) in part {
            let row = table.entry(place).or_default();
            row.flips += came.flips;
            row.found += came.found;
            row.restored += came.restored;
        }
        all.extend(wrong);
    }
    all
}

/// The results for one kind of file.
#[derive(Debug, Default)]
struct Came {
    files: usize,
    bytes: usize,
    flips: usize,
    found: usize,
    restored: usize,
}

/// Results by kind of file.
type Table = BTreeMap<&'static str, Came>;

/// Tries each flip and returns those that were not detected, or were restored.
async fn try_all(store: &DirStore, flips: &[Flip], table: &mut Table) -> Vec<String> {
    let mut wrong = vec![];
    for flip in flips {
        flip.apply(store.root());
        let (ours, theirs) = (store.clone(), flip.clone());
        let tried = tokio::spawn(async move { (is_found(&ours, &theirs).await, is_restored(&ours, &theirs).await) });
        let place = place_of(&flip.file);
        match tokio::time::timeout(Duration::from_secs(60), tried).await {
            Ok(Ok((found, restored))) => {
                let row = table.entry(place).or_default();
                row.flips += 1;
                row.found += usize::from(found);
                row.restored += usize::from(restored);
                if restored || !found {
                    wrong.push(format!("{flip}: found {found}, restored {restored}"));
                }
            }
            Ok(Err(panic)) => wrong.push(format!("{flip}: {panic}")),
            Err(_) => wrong.push(format!("{flip}: no result within a minute")),
        }
        flip.apply(store.root());
    }
    wrong
}

#[tokio::test]
async fn every_flipped_bit_is_found_and_none_is_restored() {
    let (temp, store) = copy("v2");
    rewrite_notes(&store).await;
    // Add files as this version writes them; those of the golden store are older.
    sample_backup(&store, &temp.path().join("nodes")).await;
    let sizes = files(store.root())
        .into_iter()
        .map(|(path, content)| (path, content.len()));
    let files: Vec<_> = sizes.filter(|(_, length)| *length > 0).collect();
    assert_eq!(verify_store(&store).await.unwrap(), [""; 0]);

    let flips = flips(&files);
    let mut table = Table::new();
    for (file, length) in &files {
        let row = table.entry(place_of(file)).or_default();
        (row.files, row.bytes) = (row.files + 1, row.bytes + length);
    }
    let wrong = try_side_by_side(&store, &flips, &mut table);
    assert!(
        wrong.is_empty(),
        "{} of {} flips:\n{}",
        wrong.len(),
        flips.len(),
        wrong.join("\n")
    );

    if let Some(path) = setting::<PathBuf>("KBO_DAMAGE_TABLE") {
        fs::write(path, shown(&table)).unwrap();
    }
}

/// Formats the results as a Markdown table.
fn shown(table: &Table) -> String {
    let mut text = "| A bit in | Files | Bytes | Flips | Found | Restored |\n|---|---|---|---|---|---|\n".to_owned();
    for (part, place) in PLACES {
        if let Some(came) = table.get(place) {
            let Came {
                files,
                bytes,
                flips,
                found,
                restored,
            } = came;
            let restored = match RESTORED.contains(&part) {
                true => restored.to_string(),
                false => "-".to_owned(),
            };
            writeln!(text, "| {place} | {files} | {bytes} | {flips} | {found} | {restored} |").unwrap();
        }
    }
    text
}
