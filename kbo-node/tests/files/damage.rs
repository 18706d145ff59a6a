//! Any damage to an archive is detected, and the affected file is named.

use kbo_core::inventory::Dataset;
use kbo_core::manifest::{FileKind, FileRecord, Sha256};
use kbo_core::ports::node::ArchiveReport;
use kbo_disk::Error;
use kbo_node::data::stage;
use sha2::Digest;

use crate::support::*;

/// An archive, its report and its file list.
fn made() -> (Vec<u8>, ArchiveReport, Vec<FileRecord>) {
    let machine = Machine::broker();
    take(&machine.dirs);
    let (bytes, report) = archive(&machine.dirs).unwrap();
    let files = listed(&bytes, &report);
    (bytes, report, files)
}

/// Both ways of reading must detect the damage, and unpacking must leave nothing behind.
fn found(bytes: &[u8], (report, files): (&ArchiveReport, &[FileRecord]), what: &str) -> Vec<String> {
    let findings = verify(report, files, bytes);
    assert!(!findings.is_empty(), "{what}: not found by verify");
    let to = Machine::empty();
    let unpacked = unpack(&request(report, Dataset::Data), &to.dirs, bytes);
    assert!(matches!(unpacked, Err(Error::Damaged(_))), "{what}: {unpacked:?}");
    assert_eq!(to.beside(), Vec::<String>::new(), "{what}");
    findings
}

#[test]
fn a_flipped_byte_anywhere_is_found() {
    let (bytes, report, files) = made();
    let step = bytes.len() / 60;
    for at in (0..bytes.len()).step_by(step).chain(bytes.len() - 8..bytes.len()) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        found(&damaged, (&report, &files), &format!("flip at {at}"));
    }
}

#[test]
fn a_cut_anywhere_is_found() {
    let (bytes, report, files) = made();
    let step = bytes.len() / 30;
    for length in (0..bytes.len()).step_by(step).chain([bytes.len() - 1]) {
        found(&bytes[..length], (&report, &files), &format!("cut to {length}"));
    }
}

#[test]
fn bytes_removed_inserted_repeated_or_appended_are_found() {
    let (bytes, report, files) = made();
    for at in [0, bytes.len() / 3, bytes.len() - 2] {
        let mut damaged = bytes.clone();
        damaged.remove(at);
        found(&damaged, (&report, &files), &format!("removed at {at}"));
        let mut damaged = bytes.clone();
        damaged.insert(at, 0x55);
        found(&damaged, (&report, &files), &format!("inserted at {at}"));
    }
    let twice = [bytes.clone(), bytes.clone()].concat();
    found(&twice, (&report, &files), "twice");
    let padded = [bytes.clone(), vec![0; 4096]].concat();
    found(&padded, (&report, &files), "padded");
}

#[test]
fn the_file_in_the_damaged_region_is_named() {
    let (bytes, report, files) = made();
    let raw = zstd::decode_all(&bytes[..]).unwrap();
    for file in &files {
        let FileKind::File { size, .. } = file.kind else {
            continue;
        };
        if size < 20_000 {
            continue;
        }
        // The content is random, so the compressed stream contains it unchanged: find it and flip a byte in the middle.
        let start = raw
            .windows(file.path.len())
            .position(|window| window == file.path.as_bytes())
            .unwrap();
        let middle = start + usize::try_from(size / 2).unwrap();
        let piece = &raw[middle..middle + 24];
        let at = bytes.windows(24).position(|window| window == piece).unwrap();
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        let findings = found(&damaged, (&report, &files), &file.path);
        assert!(
            findings.iter().any(|finding| finding.starts_with(&file.path)),
            "{}: {findings:?}",
            file.path
        );
        // Segments that begin at offset 0 have identical content here. The compressor stores it once, so all of them are
        // damaged.
        let alone = !file.path.contains("00000000000000000000.log") && !file.path.ends_with(".checkpoint");
        assert!(findings.len() < 4 || !alone, "{findings:?}");
    }
}

/// The archive with a modified tar and matching hashes, as if forged on purpose.
fn repacked(bytes: &[u8], report: &ArchiveReport, change: impl FnOnce(&mut Vec<u8>)) -> (Vec<u8>, ArchiveReport) {
    let mut raw = zstd::decode_all(bytes).unwrap();
    change(&mut raw);
    let bytes = zstd::encode_all(&raw[..], 1).unwrap();
    let mut report = report.clone();
    report.size = bytes.len() as u64;
    report.sha256 = Sha256(sha2::Sha256::digest(&bytes).into());
    (bytes, report)
}

#[test]
fn every_flipped_byte_of_headers_and_contents_is_found_even_if_the_archives_hash_fits() {
    let (bytes, report, files) = made();
    let raw = zstd::decode_all(&bytes[..]).unwrap();
    // The first entries are close together: headers, extensions and contents.
    let mut at = 0;
    while at < 8000 {
        let block = &raw[at / 512 * 512..][..512];
        let padding = block[at % 512..].iter().all(|byte| *byte == 0);
        let unused_field = block[257..262] == *b"ustar" && (257..512).contains(&(at % 512));
        if !padding && !unused_field {
            let (bytes, report) = repacked(&bytes, &report, |raw| raw[at] ^= 2);
            let findings = verify(&report, &files, &bytes);
            let magic = (148..157).contains(&(at % 512));
            assert!(!findings.is_empty() || magic, "flip at {at}");
            assert!(findings.len() < 3, "flip at {at}: {findings:?}");
        }
        at += 37;
    }
}

#[test]
fn a_missing_a_repeated_and_a_foreign_entry_are_named() {
    let (bytes, report, files) = made();
    let raw = zstd::decode_all(&bytes[..]).unwrap();
    let entry = |name: &str| {
        let name = name.as_bytes();
        let header = (0..raw.len())
            .step_by(512)
            .find(|at| raw[*at..].starts_with(name) && raw[at + name.len()] == 0)
            .unwrap();
        // It is preceded by an extension with the sub-second time.
        let begin = if raw[header - 1024..].starts_with(b"./PaxHeader") {
            header - 1024
        } else {
            header
        };
        let size = usize::from_str_radix(std::str::from_utf8(&raw[header + 124..header + 135]).unwrap(), 8).unwrap();
        begin..header + 512 + size.next_multiple_of(512)
    };
    let epochs = entry("orders-0/leader-epoch-checkpoint");

    let (missing, missing_report) = repacked(&bytes, &report, |raw| {
        raw.drain(epochs.clone());
    });
    let findings = verify(&missing_report, &files, &missing);
    assert_eq!(
        findings,
        ["orders-0/leader-epoch-checkpoint: is missing from the archive"]
    );

    let (twice, twice_report) = repacked(&bytes, &report, |raw| {
        let copy = raw[epochs.clone()].to_vec();
        raw.splice(epochs.end..epochs.end, copy);
    });
    let findings = found(&twice, (&twice_report, &files), "twice");
    assert_eq!(
        findings,
        ["orders-0/leader-epoch-checkpoint: is in the archive twice or out of order"]
    );

    let mut unrecorded = files.clone();
    unrecorded.retain(|file| file.path != "orders-0/leader-epoch-checkpoint");
    let findings = verify(&report, &unrecorded, &bytes);
    assert_eq!(
        findings,
        ["orders-0/leader-epoch-checkpoint: is in the archive, but not recorded"]
    );

    let (longer, longer_report) = repacked(&bytes, &report, |raw| raw.extend([1; 512]));
    assert_eq!(
        found(&longer, (&longer_report, &files), "longer"),
        ["unexpected data follow the archive's end"]
    );
}

#[test]
fn an_archive_that_differs_from_its_list_in_anything_is_named_with_the_file() {
    let (bytes, report, files) = made();
    let at = files.iter().position(|file| file.path == "meta.properties").unwrap();
    type Change = fn(&mut FileRecord);
    let changes: [(&str, Change); 6] = [
        ("mode", |file| file.mode ^= 0o100),
        ("uid", |file| file.uid += 1),
        ("gid", |file| file.gid += 1),
        ("mtime", |file| file.mtime = jiff::Timestamp::UNIX_EPOCH),
        ("type", |file| file.kind = FileKind::Dir),
        ("hash", |file| {
            if let FileKind::File {
                sha256: Some(sha256), ..
            } = &mut file.kind
            {
                sha256.0[0] ^= 1;
            }
        }),
    ];
    for (what, change) in changes {
        let mut changed = files.clone();
        change(&mut changed[at]);
        let findings = verify(&report, &changed, &bytes);
        let are_named = findings.iter().all(|finding| finding.starts_with("meta.properties: "));
        assert!(!findings.is_empty() && are_named, "{what}: {findings:?}");
    }
}

#[test]
fn a_source_that_fails_or_is_cancelled_leaves_nothing_staged() {
    let (bytes, report, _) = made();
    let to = Machine::empty();
    let request = request(&report, Dataset::Data);
    struct Failing<'a>(&'a [u8]);
    impl std::io::Read for Failing<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            if self.0.is_empty() {
                Err(std::io::Error::other("line cut"))
            } else {
                self.0.read(out)
            }
        }
    }
    let mut source = Failing(&bytes[..bytes.len() / 2]);
    let failed = stage::unpack(&request, &to.dirs, &mut source, &|_| {}, &|| false);
    assert!(matches!(failed, Err(Error::Stream { .. })), "{failed:?}");
    let cancelled = stage::unpack(&request, &to.dirs, &mut &bytes[..], &|_| {}, &|| true);
    assert!(matches!(cancelled, Err(Error::Interrupted)), "{cancelled:?}");
    assert_eq!(to.beside(), Vec::<String>::new());
}
