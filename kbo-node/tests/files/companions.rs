//! The directories of a companion, to which no rule for Kafka's files applies.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::CleanRequest;
use kbo_disk::Error;
use kbo_node::data::snapshot::Mirror;
use kbo_node::data::{clean, facts, swap};

use crate::support::*;

const SEGMENT: &str = "t-0/00000000000000000000.log";

/// Files whose names mean something in a log dir.
pub(crate) fn fill(machine: &mut Machine) {
    machine.dirs[0].of_companion = true;
    let names =
        ".lock meta.properties .kafka_cleanshutdown .kbo-tails t-0/x.deleted base/.kbo/1 __cluster_metadata-0/x";
    for name in names.split(' ') {
        put(&machine.data(), name, name.as_bytes());
    }
    put(&machine.data(), SEGMENT, &vec![7; (5 << 20) + 13]);
    symlink("/run/mysqld/mysqld.sock", machine.data().join("mysql.sock")).unwrap();
}

fn companion() -> Machine {
    let mut machine = Machine::empty();
    fill(&mut machine);
    machine
}

/// Changes some bytes, and neither the length nor the modification time.
pub(crate) fn scribble(path: &Path, at: u64, bytes: &[u8]) {
    let file = File::options().write(true).open(path).unwrap();
    let before = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(bytes, at).unwrap();
    file.set_modified(before).unwrap();
}

/// Makes the snapshot live.
pub(crate) fn restore(machine: &Machine) -> BTreeMap<String, Print> {
    let (bytes, report) = archive(&machine.dirs).unwrap();
    assert_eq!(report.damage, [""; 0]);
    clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
    unpack(&request(&report, Dataset::Data), &machine.dirs, &bytes).unwrap();
    swap::swap(&other_run(), &machine.dirs).unwrap();
    prints(&machine.data())
}

#[test]
fn files_come_back_whatever_their_names_and_none_is_linked() {
    let machine = companion();
    let (data, socket) = (machine.data(), machine.data().join("socket"));
    drop(UnixListener::bind(&socket).unwrap());
    let (facts, links) = facts::dir_facts(&machine.dirs[0]);
    assert_eq!(
        (facts.files, facts.meta, facts.unknown_dirs, facts.unsupported),
        (8, None, vec![], vec![])
    );
    assert_eq!(links, [("mysql.sock".into(), "/run/mysqld/mysqld.sock".into())]);
    take(&machine.dirs);
    assert_eq!(data.join(SEGMENT).metadata().unwrap().nlink(), 1);
    let modified = data.metadata().unwrap().modified().unwrap();
    fs::remove_file(socket).unwrap();
    File::open(&data).unwrap().set_modified(modified).unwrap();
    let before = prints(&data);
    scribble(&data.join(SEGMENT), 0, b"later");
    assert_eq!(restore(&machine), before);
    clean::remove(&machine.dirs, &CleanRequest::Run(other_run())).unwrap();
    assert_eq!((prints(&data), machine.beside()), (before, vec!["data".to_owned()]));
}

#[test]
fn every_change_between_the_copy_and_the_freeze_is_captured() {
    const MAPPER: &str = "import mmap, os, sys\nm = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)\nwhile b := os.read(0, 1): m[:1] = b; os.write(1, b)";
    let machine = companion();
    let (data, at) = (machine.data(), |name| machine.data().join(name));
    for name in ["wal/1", "grows", "shrinks", "goes", "replaced", "mapped", "zeroed"] {
        put(&data, name, &name.as_bytes().repeat(40_000));
    }
    let mut python = Command::new("python3");
    python
        .args(["-c", MAPPER])
        .arg(at("mapped"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut mapper = python.spawn().unwrap();
    let mut write_mapped = |byte| {
        mapper.stdin.as_mut().unwrap().write_all(&[byte]).unwrap();
        mapper.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    };
    // Younger files are compared in any case.
    write_mapped(1);
    std::thread::sleep(Duration::from_millis(1100));
    let mut mirror = Mirror::new(&run(), &machine.dirs).unwrap();
    mirror
        .catch_up(&|| Some(HashSet::from([at("mapped").metadata().unwrap().ino()])))
        .unwrap();

    write_mapped(2);
    mapper.wait().unwrap();
    scribble(&at(SEGMENT), (4 << 20) - 3, b"across two pieces");
    scribble(&at("grows"), 300_000, b"more");
    scribble(&at("zeroed"), 0, &[0; 9000]);
    File::options()
        .write(true)
        .open(at("shrinks"))
        .unwrap()
        .set_len(5)
        .unwrap();
    fs::rename(at("wal/1"), at("wal/2")).unwrap();
    fs::rename(at("base"), at("moved")).unwrap();
    fs::remove_file(at("replaced")).unwrap();
    put(&data, "replaced", &b"REPLACED".repeat(40_000));
    fs::remove_file(at("goes")).unwrap();
    put(&data, "goes/on", b"");
    mirror.take(None).unwrap();
    let frozen = prints(&data);
    scribble(&at("wal/2"), 0, b"after the thaw");
    mirror.keep().unwrap();
    assert_eq!(restore(&machine), frozen);
}

#[test]
fn a_capture_that_is_late_leaves_no_snapshot() {
    let machine = companion();
    let mut mirror = Mirror::new(&run(), &machine.dirs).unwrap();
    mirror.take(None).unwrap();
    let late = mirror.take(Some(Instant::now())).unwrap_err();
    assert!(
        matches!(&late, Error::Io { source, .. } if source.kind() == std::io::ErrorKind::TimedOut),
        "{late:?}"
    );
    mirror.keep().unwrap_err();
    archive(&machine.dirs).unwrap_err();
}

#[test]
fn a_sparse_file_stays_sparse() {
    let machine = companion();
    let path = machine.data().join("sparse");
    File::create(&path).unwrap().set_len(24 << 20).unwrap();
    scribble(&path, 9 << 20, b"island");
    let before = prints(&machine.data());
    take(&machine.dirs);
    let copies = machine
        .root
        .path()
        .join(format!(".kbo/{}/d-data/snapshot/links", run()));
    let blocks: u64 = copies
        .read_dir()
        .unwrap()
        .map(|copy| copy.unwrap().metadata().unwrap().blocks())
        .sum();
    assert!(blocks * 512 < 6 << 20, "{blocks} blocks");
    assert_eq!(restore(&machine), before);
    assert!(path.metadata().unwrap().blocks() * 512 < 1 << 20);
}

#[test]
fn an_opened_work_folder_with_a_link_among_its_files_is_not_taken_back() {
    let machine = companion();
    take(&machine.dirs);
    let root = machine.root.path().join(".kbo");
    let link = root.join(format!("{}/d-data/stage.unused", run()));
    fs::set_permissions(&root, fs::Permissions::from_mode(0o777)).unwrap();
    symlink(machine.data().join(".lock"), &link).unwrap();
    for _ in 0..2 {
        archive(&machine.dirs).unwrap_err();
    }
    fs::remove_file(link).unwrap();
    archive(&machine.dirs).unwrap();
    assert_eq!(root.metadata().unwrap().mode() & 0o777, 0o700);
}
