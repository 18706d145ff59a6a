//! Malicious archives: nothing may be written outside the stage.

use std::fs;

use kbo_core::inventory::Dataset;
use kbo_core::manifest::{DirRecord, Sha256};
use kbo_core::ports::node::StageRequest;
use kbo_disk::Error;
use sha2::Digest;

use crate::support::*;

fn uid() -> u32 {
    rustix::process::getuid().as_raw()
}

fn gid() -> u32 {
    rustix::process::getgid().as_raw()
}

fn entry(kind: tar::EntryType, name: &[u8], target: &[u8], content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_ustar();
    header.as_mut_bytes()[..name.len()].copy_from_slice(name);
    header.as_mut_bytes()[157..157 + target.len()].copy_from_slice(target);
    header.set_entry_type(kind);
    header.set_mode(0o644);
    header.set_uid(u64::from(uid()));
    header.set_gid(u64::from(gid()));
    header.set_mtime(0);
    header.set_size(content.len() as u64);
    header.set_cksum();
    let mut bytes = header.as_bytes().to_vec();
    bytes.extend(content);
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

fn root() -> Vec<u8> {
    entry(tar::EntryType::Directory, b"./", b"", b"")
}

fn request(archive: &[u8]) -> StageRequest {
    StageRequest {
        run: other_run(),
        dataset: Dataset::Data,
        sha256: Sha256(sha2::Sha256::digest(archive).into()),
        hashed: kbo_core::manifest::Hashed::Bytes,
        dirs: vec![DirRecord {
            name: None,
            path: "/d".to_owned(),
            prefix: String::new(),
        }],
        raw_size: 0,
        partitions: vec![],
        changes: Default::default(),
    }
}

/// Unpacks a handmade tar and returns the result. Nothing may be left over, and nothing outside may change.
fn attempt(entries: &[Vec<u8>]) -> Result<(), Error> {
    let mut raw = entries.concat();
    raw.extend([0; 1024]);
    let bytes = zstd::encode_all(&raw[..], 1).unwrap();
    let to = Machine::empty();
    let result = unpack(&request(&bytes), &to.dirs, &bytes).map(|_| ());
    if result.is_err() {
        assert_eq!(to.beside(), Vec::<String>::new());
    }
    assert!(!fs::exists("/tmp/kbo-escaped").unwrap());
    result
}

#[test]
fn a_harmless_archive_made_by_hand_is_unpacked() {
    attempt(&[root(), entry(tar::EntryType::Regular, b"a", b"", b"x")]).unwrap();
}

#[test]
fn entries_that_lead_elsewhere_are_refused() {
    use tar::EntryType as T;
    let one = |kind, name: &[u8], target: &[u8]| vec![entry(kind, name, target, b"")];
    let file = |name: &[u8]| entry(T::Regular, name, b"", b"x");
    let cases: Vec<(&str, Vec<Vec<u8>>)> = vec![
        ("absolute", vec![file(b"/tmp/kbo-escaped")]),
        ("dotdot", vec![file(b"../kbo-escaped")]),
        ("inner dotdot", vec![file(b"a/../../e")]),
        ("without its directory", vec![file(b"a/b")]),
        (
            "through a link",
            vec![entry(T::Symlink, b"l", b"/tmp", b""), file(b"l/kbo-escaped")],
        ),
        (
            "through an inner link",
            vec![entry(T::Symlink, b"l", b".", b""), file(b"l/x")],
        ),
        (
            "a link over a file",
            vec![file(b"l"), entry(T::Symlink, b"l", b"x", b"")],
        ),
        ("link out", one(T::Symlink, b"l", b"../../etc")),
        ("hard link", one(T::Link, b"h", b"/etc/passwd")),
        ("character device", one(T::Char, b"c", b"")),
        ("block device", one(T::Block, b"b", b"")),
        ("fifo", one(T::Fifo, b"f", b"")),
        ("sparse", one(T::GNUSparse, b"s", b"")),
        ("global extension", one(T::XGlobalHeader, b"g", b"")),
        ("not UTF-8", vec![file(b"\xff")]),
        ("twice", vec![file(b"a"), file(b"a")]),
        (
            "a directory twice",
            [one(T::Directory, b"a/", b""), one(T::Directory, b"a/", b"")].concat(),
        ),
        ("a file as a directory", vec![file(b"a"), file(b"a/b")]),
        (
            "a huge extension",
            vec![entry(T::XHeader, b"p", b"", &vec![b'x'; 1 << 20]), file(b"a")],
        ),
        (
            "an extension that moves the file",
            vec![entry(T::XHeader, b"p", b"", b"25 path=/tmp/kbo-escaped\n"), file(b"a")],
        ),
    ];
    for (what, entries) in cases {
        let entries: Vec<_> = [root()].into_iter().chain(entries).collect();
        let result = attempt(&entries);
        assert!(matches!(result, Err(Error::Damaged(_))), "{what}: {result:?}");
    }
    assert!(
        matches!(attempt(&[]), Err(Error::Damaged(_))),
        "without an entry for the directory itself"
    );
}

#[test]
fn an_archive_that_wants_a_huge_window_is_refused() {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(27).unwrap();
    std::io::Write::write_all(&mut encoder, &root()).unwrap();
    let bytes = encoder.finish().unwrap();
    let to = Machine::empty();
    assert!(matches!(
        unpack(&request(&bytes), &to.dirs, &bytes),
        Err(Error::Damaged(_))
    ));
}
