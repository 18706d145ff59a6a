//! What a backup does not read again: a test for each rule of docs/contributing/kafka-files.md. Each makes a change that only its rule can notice.

mod broker;
mod histories;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use kbo_core::backups::health::{Check, Verdict};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::data::reuse::CompareMode;
use kbo_core::ports::store::BackupStore;
use kbo_core::ports::stream::{Query, Response};
use serde_json::json;

use self::broker::{Batch, Broker, append, keeping_mtime, open, relink, replace};
use crate::support::{PASSWORD, content, files, has_restic, id, noise, restic};

/// Bytes of a batch.
const BATCH: u64 = 30_061;
/// Bytes by which a batch is recognised.
const HEAD: u64 = 21;
const DAY: i64 = 86_400;

fn batches(offsets: Range<i64>, seed: i64) -> Vec<u8> {
    Vec::from_iter(offsets.map(|offset| Batch::Plain(30_000).bytes(offset, 0, seed))).concat()
}

fn segment(broker: &Broker, folder: &str, base: i64) -> PathBuf {
    broker.log_dir(0).join(format!("{folder}/{base:020}.log"))
}

/// A broker whose backup has a segment of twenty batches in two chunks.
fn backed_up() -> (Broker, PathBuf) {
    let mut broker = Broker::new();
    let log = segment(&broker, "orders-0", 0);
    for offsets in [0..10, 10..20] {
        append(&log, &batches(offsets, 0));
        broker.backup();
    }
    (broker, log)
}

/// That segment, with other records in one batch.
fn differing_at(offset: i64) -> Vec<u8> {
    [
        batches(0..offset, 0),
        batches(offset..offset + 1, 1),
        batches(offset + 1..20, 0),
    ]
    .concat()
}

/// Flips a bit and leaves no other trace.
fn rot(path: &Path, at: usize) {
    let byte = fs::read(path).unwrap()[at] ^ 1;
    keeping_mtime(path, || open(path).write_all_at(&[byte], at as u64).unwrap());
}

#[track_caller]
fn reads_all_once(broker: &mut Broker) {
    let report = broker.compared();
    assert!(report.read_size >= report.raw_size, "{report:?}");
    broker.pause = 1;
    assert_eq!(broker.compared().read_size, HEAD);
}

#[test]
fn only_what_is_new_is_read_and_the_backup_needs_no_other() {
    let (mut broker, log) = backed_up();
    assert_eq!(broker.compared().read_size, HEAD);
    append(&log, &batches(20..21, 0));
    append(&log.with_extension("index"), &noise(0, 1_100_000));
    append(&segment(&broker, "orders-0", 21), &batches(21..22, 0));
    assert_eq!(broker.compared().read_size, HEAD + (10 + 2) * BATCH + 1_100_000);
    assert_eq!(broker.compared().read_size, 2 * HEAD);
    for earlier in 1..broker.now {
        broker.runtime.block_on(broker.store.remove(&id(earlier))).unwrap();
    }
    if has_restic() {
        let target = broker.scene.node("restored");
        let restore = ["restore", "latest", "--target", target.to_str().unwrap()];
        for arguments in [&["prune"][..], &["check", "--read-data"], &restore] {
            let mut restic = restic();
            restic
                .env("RESTIC_PASSWORD", PASSWORD)
                .args(["--no-cache", "-r"])
                .arg(broker.scene.path());
            let output = restic.args(arguments).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        assert!(content(&target.join("nodes/b1/data")) == content(&broker.log_dir(0)));
    }
    assert_eq!(broker.compared().read_size, 2 * HEAD);
    assert!(broker.is_restored());
}

#[test]
fn notes_are_found_among_many_files_and_log_dirs() {
    let mut broker = Broker::new();
    broker.log_dirs = 11;
    for (number, seed) in (0..11).zip(0..) {
        for (folder, base) in (0..30).flat_map(|base| [("a-0", base), ("a-0.b-0", base)]) {
            let path = broker.log_dir(number).join(format!("{folder}/{base:020}.log"));
            append(&path, &Batch::Plain(4096).bytes(base, 0, seed));
        }
    }
    broker.backup();
    fs::remove_dir_all(broker.log_dir(9).join("a-0")).unwrap();
    assert_eq!(broker.compared().read_size, 21 * 30 * HEAD);
}

#[test]
fn a_compacted_segment_is_read_although_it_has_its_size_mtime_and_last_batch() {
    let (mut broker, log) = backed_up();
    replace(&log, &differing_at(0));
    reads_all_once(&mut broker);
}

#[test]
fn a_new_file_with_the_old_inode_number_is_read() {
    let (mut broker, log) = backed_up();
    let number = log.metadata().unwrap().ino();
    replace(&log, &differing_at(0));
    broker.filesystem = Box::new(move |entry| {
        if entry["type"] == "file" {
            entry["inode"][0] = number.into();
        }
    });
    reads_all_once(&mut broker);
}

#[test]
fn a_replica_that_was_reassigned_and_came_back_is_read() {
    let (mut broker, log) = backed_up();
    keeping_mtime(&log, || {
        fs::remove_dir_all(log.parent().unwrap()).unwrap();
        append(&log, &differing_at(0));
    });
    reads_all_once(&mut broker);
}

#[test]
fn a_segment_that_a_restore_has_truncated_in_place_is_read_whatever_was_appended() {
    let (mut broker, log) = backed_up();
    relink(log.parent().unwrap());
    fs::write(&log, [differing_at(1), batches(20..21, 0)].concat()).unwrap();
    reads_all_once(&mut broker);
}

#[test]
fn after_a_restore_only_what_is_new_is_read_although_the_previous_backup_ends_alike() {
    for scrutiny in [None, Some(CompareMode::Hash), Some(CompareMode::TrustVerified)] {
        let (mut broker, log) = backed_up();
        let seed = broker.now;
        for offsets in [20..21, 21..31] {
            append(&log, &batches(offsets, 0));
            broker.backup();
        }
        assert_eq!(broker.restore(seed, scrutiny, false) > 0, scrutiny.is_some());
        append(&log, &[batches(20..21, 1), batches(21..32, 0)].concat());
        assert_eq!(broker.compared().read_size, HEAD + (10 + 12) * BATCH);
        broker.restore(seed, scrutiny, false);
        assert_eq!(broker.compared().read_size, HEAD);
        assert!(broker.is_restored());
    }
}

#[test]
fn the_mark_of_a_restore_holds_for_no_copy_no_other_directory_and_no_lost_backup() {
    type Change = fn(&Broker, &Path);
    let changes: [Change; 3] = [
        |_, log| {
            let copy = log.with_extension("copy");
            assert!(
                std::process::Command::new("cp")
                    .arg("-a")
                    .args([log, &copy])
                    .status()
                    .unwrap()
                    .success()
            );
            fs::rename(copy, log).unwrap();
        },
        |_, log| relink(log.parent().unwrap()),
        |broker, _| broker.runtime.block_on(broker.store.remove(&id(broker.now))).unwrap(),
    ];
    for change in changes {
        let (mut broker, log) = backed_up();
        broker.restore(broker.now, Some(CompareMode::Hash), false);
        change(&broker, &log);
        reads_all_once(&mut broker);
    }
}

#[test]
fn rot_in_a_restored_segment_is_reported_until_a_reset_has_repaired_it() {
    let (mut broker, log) = backed_up();
    let seed = broker.now;
    broker.restore(seed, Some(CompareMode::Hash), false);
    rot(&log, 100);
    for pause in [7 * DAY, 1] {
        broker.pause = pause;
        assert!(!broker.backup().damage.is_empty());
    }
    broker.restore(seed, Some(CompareMode::TrustVerified), false);
    assert!(broker.compared().damage.is_empty());
}

#[test]
fn a_truncated_segment_is_read_even_if_the_same_last_batch_was_appended() {
    for bytes in [
        batches(0..15, 0),
        differing_at(0),
        [differing_at(12), batches(20..21, 0)].concat(),
    ] {
        let (mut broker, log) = backed_up();
        fs::write(&log, bytes).unwrap();
        reads_all_once(&mut broker);
    }
}

#[test]
fn a_last_batch_of_another_leader_is_noticed_although_the_clock_stood_still() {
    let (mut broker, log) = backed_up();
    let bytes = [batches(0..19, 0), Batch::Plain(30_000).bytes(19, 1, 0)].concat();
    keeping_mtime(&log, || fs::write(&log, bytes).unwrap());
    reads_all_once(&mut broker);
}

#[test]
fn a_rebuilt_index_is_read_and_so_is_one_in_use() {
    let (mut broker, log) = backed_up();
    let (index, next) = (log.with_extension("timeindex"), segment(&broker, "orders-0", 20));
    append(&next, &[]);
    for (seed, length) in [(0, 24_000), (1, 24_000), (2, 48_000)] {
        fs::write(&index, noise(seed, length)).unwrap();
        assert_eq!(broker.compared().read_size, HEAD + length as u64);
    }
    fs::remove_file(next).unwrap();
    broker.is_instant = false;
    rot(&index, 0);
    assert_eq!(broker.compared().read_size, HEAD + 48_000);
}

#[test]
fn the_unused_part_of_a_preallocated_index_is_not_read() {
    let (mut broker, log) = backed_up();
    broker.is_instant = false;
    let indexes = [("index", 0), ("timeindex", 120)].map(|(extension, used)| {
        let index = log.with_extension(extension);
        append(&index, &noise(0, used));
        open(&index).set_len(3 << 20).unwrap();
        index
    });
    let sparse = broker.backup();
    assert!(sparse.read_size < 100_000, "{sparse:?}");
    for index in indexes {
        keeping_mtime(&index, || fs::write(&index, fs::read(&index).unwrap()).unwrap());
    }
    assert_eq!(broker.backup().sha256, sparse.sha256);
}

/// Three segments of `__consumer_offsets`. A transaction begins in the first, and is aborted in the second.
fn with_transaction(broker: &Broker) {
    let offset = |group, producer| Batch::Offset {
        group,
        is_deleted: false,
        producer,
    };
    let abort = Batch::Marker {
        producer: 7,
        commits: false,
    };
    for (base, batch) in [(0, offset(0, Some(7))), (2, abort), (4, offset(1, None))] {
        let bytes = [batch.bytes(base, 0, 0), batches(base + 1..base + 2, 0)].concat();
        append(&segment(broker, "__consumer_offsets-0", base), &bytes);
    }
}

#[test]
fn a_segment_is_read_if_retention_has_deleted_the_start_of_its_transaction() {
    let mut broker = Broker::new();
    with_transaction(&broker);
    broker.backup();
    assert_eq!(broker.compared().read_size, 3 * HEAD);
    fs::remove_file(segment(&broker, "__consumer_offsets-0", 0)).unwrap();
    let second = segment(&broker, "__consumer_offsets-0", 2).metadata().unwrap().len();
    assert_eq!(broker.compared().read_size, second + HEAD);
}

/// If this fails, raise `FORMAT` in `kbo-node/src/data/writer/notes.rs`.
#[test]
fn notes_have_their_format() {
    let mut broker = Broker::new();
    with_transaction(&broker);
    append(
        &segment(&broker, "__consumer_offsets-0", 0).with_extension("index"),
        &[1; 4096],
    );
    broker.filesystem =
        Box::new(|entry| (entry["inode"], entry["mtime"]) = (json!([1, 2]), json!("2026-01-01T00:00:00Z")));
    broker.backup();
    let lines = Vec::from_iter(broker.notes.iter().map(|(path, note)| format!("{path} {note}\n")));
    assert_eq!(lines.concat(), include_str!("../../testdata/notes-1.txt"));
}

/// Once `FORMAT` has risen, this backup has to read everything instead.
#[test]
fn the_notes_of_0_3_spare_reading_what_its_backup_has() {
    const SEGMENT: &str = "orders-0/00000000000000000000.log";
    let mut broker = Broker::of_release("0.3");
    let stamp = broker.note(SEGMENT)["stamp"].take();
    // No program can give a file the number and the birth time that it had on that node.
    broker.filesystem = Box::new(move |entry| match entry["path"].as_str() {
        Some(SEGMENT) => entry["inode"] = stamp["file"].clone(),
        Some("orders-0") => entry["inode"] = stamp["folder"].clone(),
        _ => {}
    });
    let report = broker.compared();
    // The other segments have the marks of their restore. What is left are small files, and the heads of last batches.
    assert_eq!(report.read_size, 2133);
    assert!(broker.is_restored());
}

#[test]
fn without_birth_times_every_backup_reads_all() {
    let (mut broker, _) = backed_up();
    broker.filesystem = Box::new(|entry| entry["inode"] = json!(null));
    for _ in 0..2 {
        assert_eq!(broker.compared().read_size, 20 * BATCH);
    }
}

#[test]
fn all_is_read_after_a_backup_of_an_earlier_or_a_later_kbo() {
    type Edit = fn(&mut Vec<(String, String)>);
    let versions: [Edit; 3] = [
        Vec::clear,
        |notes| notes[0].1 = notes[0].1.replace(r#""format":1"#, r#""format":2"#),
        |notes| notes[0].1 = notes[0].1.replace("stamp", "other"),
    ];
    let (mut broker, _) = backed_up();
    for version in versions {
        broker.version = version;
        broker.backup();
        broker.version = |_| {};
        reads_all_once(&mut broker);
    }
}

#[test]
fn a_segment_whose_chunk_is_lost_is_read_and_stored_again() {
    let (mut broker, log) = backed_up();
    let packs = files(&broker.scene, "data");
    // These notes and directories are in other packs.
    append(&log, &batches(20..21, 0));
    broker.backup();
    fs::remove_file(packs.iter().max_by_key(|pack| pack.metadata().unwrap().len()).unwrap()).unwrap();
    reads_all_once(&mut broker);
    assert!(broker.is_restored());
}

#[test]
fn all_is_read_after_a_backup_that_has_failed_a_check() {
    let (mut broker, _) = backed_up();
    let verdict = Verdict::failed(Check::Bytes, "verify", "a chunk differs");
    broker
        .runtime
        .block_on(broker.store.note(&id(broker.now), &verdict))
        .unwrap();
    reads_all_once(&mut broker);
}

#[test]
fn a_clock_that_jumps_costs_one_full_read() {
    let (mut broker, _) = backed_up();
    for jump in [400 * DAY, -800 * DAY] {
        broker.pause = jump;
        reads_all_once(&mut broker);
    }
}

#[test]
fn every_byte_is_read_once_a_week_in_even_shares_at_any_pace() {
    let mut broker = Broker::new();
    for base in 0..50 {
        append(&segment(&broker, "orders-0", base), &batches(base..base + 1, 0));
    }
    broker.backup();
    for pause in [DAY / 2, DAY + 5, 3 * DAY, 5 * DAY] {
        broker.pause = pause;
        let shares = Vec::from_iter((0..7 * DAY / pause).map(|_| broker.backup().read_size / BATCH));
        assert_eq!(shares.iter().sum::<u64>(), 50, "{shares:?}");
        assert!(
            shares.iter().all(|share| share * shares.len() as u64 <= 150),
            "{shares:?}"
        );
    }
}

#[test]
fn rot_is_found_within_a_week_and_reported_until_it_is_repaired() {
    let (mut broker, log) = backed_up();
    rot(&log, 100);
    broker.pause = DAY;
    assert!((0..7).any(|_| !broker.backup().damage.is_empty()));
    broker.pause = 1;
    assert!(broker.compared().damage[0].contains("offset 0 has the checksum"));
    rot(&log, 100);
    reads_all_once(&mut broker);
}

#[test]
fn new_batches_are_checked_against_those_that_were_skipped() {
    let (mut broker, log) = backed_up();
    append(&log, &batches(19..20, 0));
    let report = broker.compared();
    assert!(
        report.read_size < report.raw_size && report.damage[0].contains("out of order"),
        "{report:?}"
    );
}

#[test]
fn the_small_chunks_of_frequent_backups_are_merged() {
    let (mut broker, log) = backed_up();
    for offset in 20..86 {
        append(&log, &Batch::Plain(80).bytes(offset, 0, 0));
        assert!(broker.backup().damage.is_empty());
    }
    assert_eq!(broker.compared().read_size, HEAD);
    let cuts = broker.runtime.block_on(async {
        let writer = broker.store.begin(&id(DAY), BackupKind::Data).await.unwrap();
        let mut archive = writer.create("b1.data.tar.zst").await.unwrap();
        archive
            .ask(Query::Hints(vec![format!("orders-0/{:020}.log", 0)]))
            .await
            .unwrap()
    });
    assert!(matches!(&cuts, Response::Hints(cuts) if cuts[0].len() == 5), "{cuts:?}");
}
