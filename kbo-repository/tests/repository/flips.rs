//! Flips single bits anywhere in a repository. `kbo repository check --read-data` has to find each.
//!
//! `bits.rs` says how they are chosen. `KBO_DAMAGE_REPOSITORY` is a file for the results.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use kbo_core::ports::store::{BackupStore, Pin};
use kbo_repository::Part;

use crate::bits::{flips, setting};
use crate::support::{Scene, backup, dev, files, id, is_whole};

/// Folders, and what is in them.
const PLACES: [(&str, &str); 5] = [
    ("config", "the repository's `config`"),
    ("keys", "passwords' keys"),
    ("snapshots", "snapshots, which are the backups"),
    ("index", "the index"),
    ("data", "packs of chunks and directories"),
];

#[derive(Default)]
struct Came {
    files: usize,
    bytes: usize,
    flips: usize,
    found: usize,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_flipped_bit_of_a_repository_is_found() {
    let (scene, one) = (Scene::of(20), dev());
    let store = scene.store();
    for second in [1, 2] {
        backup(&store, &scene, &one, second).await.unwrap();
        scene.grow("later");
    }
    let pin = Pin {
        name: None,
        reason: None,
        since: id(3).time(),
        by: None,
    };
    store.pin(&id(1), &pin).await.unwrap();
    let mut table: BTreeMap<&str, Came> = BTreeMap::new();
    let mut sizes: Vec<(PathBuf, usize)> = vec![];
    for file in files(&scene, "") {
        let name = file.strip_prefix(scene.path()).unwrap().to_owned();
        let length = fs::read(&file).unwrap().len();
        let row = table.entry(place(&name)).or_default();
        (row.files, row.bytes) = (row.files + 1, row.bytes + length);
        sizes.push((name, length));
    }
    let repository = store.opened().unwrap();
    let is_found = || {
        let checked = repository.check(Some(Part::WHOLE), &mut |_, _| true);
        checked.map_or(true, |checked| !checked.lines().is_empty())
    };
    assert!(!is_found());
    let (mut missed, flips) = (vec![], flips(&sizes));
    for flip in &flips {
        flip.apply(&scene.path());
        let row = table.entry(place(&flip.file)).or_default();
        row.flips += 1;
        match is_found() {
            true => row.found += 1,
            false => missed.push(flip.to_string()),
        }
        flip.apply(&scene.path());
    }
    assert!(
        missed.is_empty(),
        "{} of {} flips:\n{}",
        missed.len(),
        flips.len(),
        missed.join("\n")
    );
    assert!(is_whole(&scene.store(), &id(1)).await, "all is as it was");
    if let Some(path) = setting::<PathBuf>("KBO_DAMAGE_REPOSITORY") {
        fs::write(path, shown(&table)).unwrap();
    }
}

fn place(file: &std::path::Path) -> &'static str {
    let place = PLACES.iter().find(|(folder, _)| file.starts_with(folder));
    place
        .unwrap_or_else(|| panic!("{} is of unknown kind", file.display()))
        .1
}

fn shown(table: &BTreeMap<&str, Came>) -> String {
    let mut text = "| A bit in | Files | Bytes | Flips | Found |\n|---|---|---|---|---|\n".to_owned();
    for (_, place) in PLACES {
        let Came {
            files,
            bytes,
            flips,
            found,
        } = &table[place];
        writeln!(text, "| {place} | {files} | {bytes} | {flips} | {found} |").unwrap();
    }
    text
}
