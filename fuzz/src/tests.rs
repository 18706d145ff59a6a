//! Runs every fuzz target on damaged seeds. This takes seconds on stable, instead of hours with nightly and a fuzzer.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::TestRunner;

use super::{TARGETS, seeds};

/// Damaged inputs for each target. The long tier sets `KBO_FUZZ_CASES`.
fn cases() -> u32 {
    std::env::var("KBO_FUZZ_CASES").map_or(50, |cases| cases.parse().unwrap())
}

#[derive(Debug, Clone)]
enum Damage {
    Set(Index, u8),
    Remove(Index),
    Insert(Index, Vec<u8>),
    Cut(Index),
    /// Copies a part of the bytes to another place.
    Repeat(Index, Index, Index),
}

fn damage() -> impl Strategy<Value = Damage> {
    prop_oneof![
        6 => (any::<Index>(), any::<u8>()).prop_map(|(at, byte)| Damage::Set(at, byte)),
        2 => any::<Index>().prop_map(Damage::Remove),
        2 => (any::<Index>(), vec(any::<u8>(), 1..9)).prop_map(|(at, bytes)| Damage::Insert(at, bytes)),
        1 => any::<Index>().prop_map(Damage::Cut),
        2 => any::<(Index, Index, Index)>().prop_map(|(from, to, at)| Damage::Repeat(from, to, at)),
    ]
}

fn apply(bytes: &mut Vec<u8>, damage: &Damage) {
    let place = |index: &Index| index.index(bytes.len() + 1);
    match damage {
        Damage::Set(at, byte) => {
            let at = place(at);
            if let Some(old) = bytes.get_mut(at) {
                *old = *byte;
            }
        }
        Damage::Remove(at) => {
            let at = place(at);
            if at < bytes.len() {
                bytes.remove(at);
            }
        }
        Damage::Insert(at, more) => {
            let at = place(at);
            bytes.splice(at..at, more.iter().copied());
        }
        Damage::Cut(at) => bytes.truncate(place(at)),
        Damage::Repeat(from, to, at) => {
            let (from, to, at) = (place(from), place(to), place(at));
            let part = bytes[from.min(to)..from.max(to)].to_vec();
            bytes.splice(at..at, part);
        }
    }
}

#[test]
fn no_damage_to_what_a_parser_reads_breaks_its_promises() {
    for (name, target, seeds) in TARGETS {
        let seeds = seeds();
        for seed in &seeds {
            target(seed);
        }
        let damaged = (select(seeds), vec(damage(), 0..6)).prop_map(|(mut bytes, damages)| {
            for damage in &damages {
                apply(&mut bytes, damage);
            }
            bytes
        });
        let mut runner = TestRunner::new(ProptestConfig {
            cases: cases(),
            failure_persistence: None,
            ..ProptestConfig::default()
        });
        let ran = runner.run(&damaged, |bytes| {
            target(&bytes);
            Ok(())
        });
        assert!(ran.is_ok(), "the target {name}: {}", ran.unwrap_err());
    }
}

#[test]
fn every_target_has_its_program() {
    for (name, _, _) in TARGETS {
        let program = format!("{}/fuzz_targets/{name}.rs", env!("CARGO_MANIFEST_DIR"));
        assert!(std::path::Path::new(&program).is_file(), "{program}");
    }
}

/// If a seed were rejected at once, the fuzzer would start from random data.
#[test]
fn the_seeds_are_understood() {
    use kbo_core::manifest::Manifest;
    use kbo_core::run::journal::Entry;
    use kbo_transport::agent::proto::{Request, decode};

    for line in seeds::journal() {
        serde_json::from_slice::<Entry>(&line).unwrap();
    }
    for manifest in seeds::manifest() {
        serde_json::from_slice::<Manifest>(&manifest).unwrap();
    }
    for (number, seed) in seeds::export().into_iter().enumerate() {
        let file = crate::exported::forged(&seed).unwrap_or(seed);
        assert!(crate::exported::read(&file), "export {number}");
    }
    for (number, seed) in crate::folder::seeds().iter().enumerate() {
        assert!(crate::folder::read(seed), "folder {number}");
    }
    for (number, seed) in crate::registry::seeds().iter().enumerate() {
        assert_eq!(crate::registry::served(seed).1, 0, "registry {number}");
    }
    for seed in crate::client_file::seeds() {
        crate::client_file::read(&seed).unwrap();
    }
    let [index, tree, snapshot, pack] = seeds::repository().try_into().unwrap();
    serde_json::from_slice::<kbo_repository::IndexFile>(&index).unwrap();
    serde_json::from_slice::<kbo_repository::Tree>(&tree).unwrap();
    serde_json::from_slice::<kbo_repository::Snapshot>(&snapshot).unwrap();
    assert_eq!(kbo_repository::parse_pack(&pack).unwrap().len(), 2);
    for frame in seeds::frame().iter().filter(|frame| frame[0] == 3) {
        decode::<Request>(&frame[1..]).unwrap();
    }
    let text = String::from_utf8(seeds::configuration().remove(0)).unwrap();
    let raw: kbo_core::config::raw::Raw =
        figment::Figment::from(<figment::providers::Toml as figment::providers::Format>::string(&text))
            .extract()
            .unwrap();
    kbo_core::config::Config::new(&raw, None).unwrap();
    let sound = seeds::sound_archive();
    let mut entries = sound.files.iter().cloned().map(Ok);
    let findings =
        kbo_archive::format::reader::verify_archive(&sound.record, &mut entries, &mut &*sound.bytes, &|_| {}, &|| {
            false
        });
    let findings = findings.unwrap();
    assert!(findings.is_empty(), "{findings:?}");
    let files = seeds::pem_set().remove(0);
    let options = kbo_certs::Options {
        passphrase: None,
        roots: vec![],
        now: seeds::set_time(),
    };
    let files = files.split(|byte| *byte == 0).map(|file| ("file", file));
    let set = kbo_certs::WildcardSet::from_files(files, &options).unwrap();
    assert!(set.key().is_some() && set.served().len() == 2 && set.root().is_some());
}

#[test]
fn an_export_of_format_1_with_a_broken_file_list_is_refused_by_both_readers() {
    let mut parts = seeds::export().swap_remove(1);
    let at = parts.windows(5).position(|word| word == b"mtime").unwrap();
    parts[at] = b'x';
    assert!(!crate::exported::read(&crate::exported::forged(&parts).unwrap()));
}
