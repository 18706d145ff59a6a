//! Each trap of docs/contributing/kafka-files.md, "Single topics", on files. The end-to-end tests show what Kafka makes of them.

mod rewind;

use std::collections::BTreeMap;

use kbo_archive::format::encoder::Options;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{CleanRequest, StageRequest};
use kbo_core::ports::topics::StagedPartition;
use kbo_disk::strike;
use kbo_kafka::files::segment::testing::{batch, segment};

use super::fit::Adjustment;
use super::*;
use crate::data::{clean, previous_data, snapshot, stage, swap, writer};

const LOG: &str = "00000000000000000000.log";
const STARTS: &str = "log-start-offset-checkpoint";
const AS_IT_IS: Adjustment<'_> = Adjustment {
    start: 0,
    resets_epochs: false,
    is_clean: true,
    commits: Some(&[]),
    cut: None,
};

type Files = BTreeMap<String, Vec<u8>>;

fn run() -> RunId {
    "20261122T030000Z".parse().unwrap()
}

fn write(path: PathBuf, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

fn files(dir: &Path) -> Files {
    let mut all = Files::new();
    for name in open(dir).unwrap().names().unwrap() {
        match fs::read(dir.join(&name)) {
            Ok(bytes) => drop(all.insert(name, bytes)),
            Err(_) => all.extend(
                files(&dir.join(&name))
                    .into_iter()
                    .map(|(file, bytes)| (format!("{name}/{file}"), bytes)),
            ),
        }
    }
    all
}

/// A log dir with `t-0`, which has 10 offsets from `start` on, and `u-0`.
fn log_dir(root: &Path, id: &str, start: i64) -> DirSpec {
    let path = root.join(id);
    for folder in ["t-0", "u-0"] {
        write(
            path.join(folder).join(format!("{start:020}.log")),
            batch(start, 10, 7, id.as_bytes()),
        );
        write(path.join(folder).join(TOPIC_ID), format!("version: 0\ntopic_id: {id}"));
    }
    for file in [
        STARTS,
        RECOVERY_POINTS,
        "replication-offset-checkpoint",
        "cleaner-offset-checkpoint",
    ] {
        write(path.join(file), format!("0\n2\nt 0 {start}\nu 0 {start}\n"));
    }
    write(path.join(kbo_kafka::files::rules::CLEAN_SHUTDOWN), id);
    DirSpec {
        dataset: Dataset::Data,
        label: id.to_owned(),
        path,
        name: None,
        of_companion: false,
    }
}

/// Today's log dir, with `t-0` staged from the archive of another.
fn staged(root: &Path) -> [DirSpec; 1] {
    staged_as(root, false)
}

fn staged_as(root: &Path, is_whole: bool) -> [DirSpec; 1] {
    let (then, today) = ([log_dir(root, "then", 0)], [log_dir(root, "today", 9000)]);
    snapshot::take(&run(), &then).unwrap();
    let (mut archive, options) = (vec![], Options { level: 1, threads: 1 });
    let report = writer::write(&run(), &then, options, &mut archive, &|_| {}, &|| false).unwrap();
    let partition = StagedPartition {
        name: PartitionName::new("t", 0),
        folder: "t-0".to_owned(),
        start: 3,
        end: 10,
        bytes: 100,
        resets_epochs: false,
        is_clean: true,
        commits: vec![],
        cut: None,
        is_sole: false,
    };
    let request = StageRequest {
        run: run(),
        dataset: Dataset::Data,
        sha256: report.sha256,
        hashed: report.hashed,
        dirs: report.dirs,
        raw_size: report.raw_size,
        partitions: if is_whole { vec![] } else { vec![partition] },
        changes: Default::default(),
    };
    stage::unpack(&request, &today, &mut &archive[..], &|_| {}, &|| false).unwrap();
    today
}

fn fitted(adjustment: &Adjustment<'_>, log: &[u8]) -> Result<(i64, Files), Error> {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path().join(LOG), log);
    Ok((adjustment.apply(dir.path())?.end, files(dir.path())))
}

/// 10 records in a transaction of a producer.
fn transactional(offset: i64, producer: i64) -> Vec<u8> {
    let mut bytes = batch(offset, 10, 7, b"records");
    bytes[22] = 0x10;
    bytes[43..51].copy_from_slice(&producer.to_be_bytes());
    bytes[51..57].fill(0);
    bytes
}

#[test]
fn a_swap_keeps_todays_topic_id_and_changes_only_the_partitions_own_lines() {
    let root = tempfile::tempdir().unwrap();
    let dirs = staged(root.path());
    let mut expected = files(&dirs[0].path);
    swap::swap(&run(), &dirs).unwrap();
    assert_eq!(swap::swapped(&run(), &dirs).unwrap(), [Dataset::Data]);
    expected.remove("t-0/00000000000000009000.log");
    expected.insert(format!("t-0/{LOG}"), batch(0, 10, 7, b"then"));
    for (file, text) in [
        // With today's 9000, Kafka would delete the restored log.
        (STARTS, "0\n2\nt 0 3\nu 0 9000\n"),
        (RECOVERY_POINTS, "0\n2\nt 0 10\nu 0 9000\n"),
        ("replication-offset-checkpoint", "0\n2\nt 0 10\nu 0 9000\n"),
        ("cleaner-offset-checkpoint", "0\n1\nu 0 9000\n"),
    ] {
        expected.insert(file.to_owned(), text.into());
    }
    assert_eq!(files(&dirs[0].path), expected);
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "every step in turn")]
fn a_swap_and_a_swap_back_that_die_anywhere_are_reverted() {
    for at in 0.. {
        // Syncing is what takes the time.
        let root = tempfile::tempdir_in("/dev/shm")
            .or_else(|_| tempfile::tempdir())
            .unwrap();
        let dirs = staged(root.path());
        let before = files(&dirs[0].path);
        strike::plan(Some(at), true);
        let has_survived = swap::swap(&run(), &dirs)
            .and_then(|_| swap::swap_back(&run(), &dirs))
            .is_ok();
        strike::plan(None, false);
        let left = files(&dirs[0].path);
        assert!(
            !left.contains_key(&format!("t-0/{LOG}")) || left[STARTS] != before[STARTS],
            "{at}"
        );
        swap::swap_back(&run(), &dirs).unwrap();
        assert_eq!(files(&dirs[0].path), before, "{at}");
        if has_survived {
            break;
        }
    }
}

#[test]
fn a_swap_refuses_an_open_transaction() {
    let root = tempfile::tempdir().unwrap();
    let dirs = staged(root.path());
    write(dirs[0].path.join("t-0/00000000000000009010.snapshot"), [0_u8; 56]);
    let error = swap::swap(&run(), &dirs).unwrap_err();
    assert!(error.to_string().contains("a transaction is open"), "{error}");
}

/// The first and the end offset of what each displaced replica has, and the live partition lacks.
fn lacking(dirs: &[DirSpec]) -> Vec<(i64, i64)> {
    let all = displaced(&run(), true, dirs).unwrap().into_iter();
    all.filter_map(|one| one.lacking)
        .map(|range| (range.start, range.end))
        .collect()
}

/// A client writes to `t-0`, once the broker has started.
fn write_late(dir: &DirSpec) {
    let late = dir.path.join("t-0/00000000000000000010.log");
    write(late.clone(), batch(10, 5, 7, b"late"));
    let later = std::time::SystemTime::now() + std::time::Duration::from_secs(1);
    fs::File::open(late).unwrap().set_modified(later).unwrap();
}

/// The log dir after a displaced replica has come back as `u-0`.
fn salvaged(dirs: &[DirSpec]) -> Files {
    let replica = displaced(&run(), true, dirs).unwrap().remove(0);
    let partition = StagedPartition {
        name: PartitionName::new("u", 0),
        folder: replica.folder,
        start: replica.lacking.unwrap().start,
        end: replica.end,
        bytes: replica.bytes,
        resets_epochs: true,
        is_clean: false,
        commits: vec![],
        cut: None,
        is_sole: true,
    };
    let later = "20261122T040000Z".parse().unwrap();
    stage_displaced(&later, &run(), &[partition], dirs).unwrap();
    swap::swap(&later, dirs).unwrap();
    files(&dirs[0].path)
}

#[test]
fn a_swap_back_keeps_only_partitions_that_clients_wrote_to() {
    for (has_grown, is_whole) in [(false, false), (true, false), (false, true), (true, true)] {
        let root = tempfile::tempdir().unwrap();
        let dirs = staged_as(root.path(), is_whole);
        swap::swap(&run(), &dirs).unwrap();
        if has_grown {
            write_late(&dirs[0]);
        }
        swap::swap_back(&run(), &dirs).unwrap();
        clean::remove(&dirs, &CleanRequest::Run(run())).unwrap();
        assert_eq!(check_undone(&run(), &dirs).is_err(), has_grown, "whole: {is_whole}");
        assert_eq!(lacking(&dirs), Vec::from_iter(has_grown.then_some((0, 15))));
    }
}

#[test]
fn a_log_that_kafka_cuts_after_a_swap_back_is_kept_and_comes_back_under_another_name() {
    const TODAY: &str = "00000000000000009000.log";
    let root = tempfile::tempdir().unwrap();
    let dirs = staged(root.path());
    let log = |epoch, last: &[u8]| [batch(9000, 10, epoch, b"today"), batch(9010, 5, epoch, last)].concat();
    write(dirs[0].path.join("t-0").join(TODAY), log(7, b"acknowledged"));
    swap::swap(&run(), &dirs).unwrap();
    assert_eq!(displaced(&run(), false, &dirs).unwrap()[0].end, 9015);
    swap::swap_back(&run(), &dirs).unwrap();
    clean::remove(&dirs, &CleanRequest::Run(run())).unwrap();
    assert_eq!(lacking(&dirs), []);
    // In place, and with the same offsets and size.
    write(dirs[0].path.join("t-0").join(TODAY), log(8, b"the leader's"));
    assert_eq!(lacking(&dirs), [(9010, 9015)]);

    let back = salvaged(&dirs);
    assert_eq!(back[&format!("u-0/{TODAY}")], log(0, b"acknowledged"));
    assert_eq!(back[STARTS], b"0\n2\nt 0 9000\nu 0 9010\n");
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "mounts a tmpfs")]
fn a_swap_back_without_room_for_its_copy_fails_and_is_completed_later() {
    let root = tempfile::tempdir().unwrap();
    let run_on_root = |program: &str, args: &[&str]| {
        std::process::Command::new(program)
            .args(args)
            .arg(root.path())
            .status()
            .unwrap()
            .success()
    };
    if !run_on_root("mount", &["-t", "tmpfs", "-o", "size=2m", "tmpfs"]) {
        return kbo_testing::needs::left_out("cannot mount a tmpfs");
    }
    let dirs = staged(root.path());
    let (segment, filler) = (
        dirs[0].path.join("t-0/00000000000000009000.log"),
        root.path().join("filler"),
    );
    write(segment.clone(), batch(9000, 10, 7, &vec![1; 600 << 10]));
    swap::swap(&run(), &dirs).unwrap();
    write(filler.clone(), vec![1; 1 << 20]);
    let on_full_disk = swap::swap_back(&run(), &dirs).map_err(|error| error.kind());
    fs::remove_file(filler).unwrap();
    swap::swap_back(&run(), &dirs).unwrap();
    write(segment, batch(9000, 10, 8, b"the leader's"));
    let lacking = lacking(&dirs);
    assert!(run_on_root("umount", &["--lazy"]));
    assert_eq!(lacking, [(9000, 9010)]);
    assert_eq!(on_full_disk, Err(kbo_core::ports::node::NodeErrorKind::NoSpace));
}

#[test]
fn a_displaced_transaction_ends_as_it_has_ended_in_the_live_partition() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [log_dir(root.path(), "today", 0)];
    let log = [transactional(0, 41), transactional(10, 42)].concat();
    let kept = root
        .path()
        .join(format!("today.partitions-{}/undone/0/t-0/{LOG}", run()));
    write(kept.clone(), &log);
    fs::File::open(kept)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    let (_, ended) = fitted(
        &Adjustment {
            is_clean: false,
            commits: Some(&[41]),
            ..AS_IT_IS
        },
        &log,
    )
    .unwrap();
    write(dirs[0].path.join("t-0").join(LOG), &ended[LOG][log.len()..]);
    assert_eq!(
        salvaged(&dirs)["u-0/00000000000000000000.txnindex"],
        ended["00000000000000000000.txnindex"]
    );
}

#[test]
fn an_undone_return_to_replaced_data_keeps_what_clients_wrote_to_them() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [log_dir(root.path(), "today", 9000)];
    let earlier = "20261122T020000Z".parse().unwrap();
    log_dir(root.path(), &format!("today.until-ready-{earlier}"), 0);
    previous_data::stage(&run(), &earlier, &dirs).unwrap();
    swap::swap(&run(), &dirs).unwrap();
    write_late(&dirs[0]);
    swap::swap_back(&run(), &dirs).unwrap();
    clean::remove(&dirs, &CleanRequest::RunKeepingPrevious(run())).unwrap();
    clean::remove(&dirs, &CleanRequest::Kept(earlier)).unwrap();
    assert_eq!(lacking(&dirs), [(0, 15)]);
}

#[test]
fn topics_of_one_name_are_kept_side_by_side_and_beside_what_kbo_0_2_has_kept() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [log_dir(root.path(), "today", 0)];
    let (live, topic) = (dirs[0].path.join("t-0"), |id: &str| {
        [("t".to_owned(), id.to_owned())].into()
    });
    set_aside(&run(), &topic("today"), &dirs).unwrap();
    fs::remove_dir_all(&live).unwrap();
    write(live.join(TOPIC_ID), "created");
    write(live.join(LOG), b"");
    keep_topics(&run(), &topic("created"), &dirs).unwrap();
    write(live.join(LOG), batch(0, 2, 0, b"just before the deletion"));
    fs::remove_dir_all(&live).unwrap();
    let released = root
        .path()
        .join(format!("today.partitions-{}/undone/t-0.0/{LOG}", run()));
    write(released, batch(0, 3, 0, b"of 0.2"));
    assert_eq!(lacking(&dirs), [(0, 3), (0, 2), (0, 10)]);
}

#[test]
fn a_sweep_keeps_replaced_partitions_and_they_never_become_a_log_dir() {
    let root = tempfile::tempdir().unwrap();
    let dirs = staged(root.path());
    swap::swap(&run(), &dirs).unwrap();
    clean::remove(&dirs, &CleanRequest::Orphans { keep: vec![] }).unwrap();
    assert_eq!(previous_data::list(&dirs).unwrap()[0].dir, "partitions of today");
    assert!(previous_data::stage(&run(), &run(), &dirs).is_err());
    clean::remove(&dirs, &CleanRequest::Kept(run())).unwrap();
    assert!(previous_data::list(&dirs).unwrap().is_empty());
}

#[test]
fn what_is_set_aside_outlives_the_topic_with_its_last_segment() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [log_dir(root.path(), "today", 0)];
    let (live, deleted) = (dirs[0].path.join("t-0"), dirs[0].path.join("t-0.abc-delete"));
    let topics = BTreeMap::from([("t".to_owned(), "today".to_owned())]);
    write(live.join("stray.log"), "no segment");
    set_aside(&run(), &topics, &dirs).unwrap();
    write(live.join("00000000000000000010.log"), batch(10, 5, 7, b"late"));
    fs::rename(&live, &deleted).unwrap();
    write(live.join(TOPIC_ID), "new");
    set_aside(&run(), &topics, &dirs).unwrap();
    fs::remove_dir_all(deleted).unwrap();
    clean::remove(&dirs, &CleanRequest::Run(run())).unwrap();

    stage_aside(&run(), &[(PartitionName::new("t", 0), 0)], &dirs).unwrap();
    swap::swap(&run(), &dirs).unwrap();
    let back = files(&live);
    assert_eq!(back[LOG], batch(0, 10, 0, b"today"));
    assert_eq!(back["00000000000000000010.log"], batch(10, 5, 0, b"late"));
    assert_eq!(back[TOPIC_ID], b"new");
}

#[test]
fn epochs_are_reset_in_batches_but_not_in_messages_of_old_formats() {
    let message = |offset: u8, magic: u8| [&[0; 7][..], &[offset, 0, 0, 0, 22, 1, 2, 3, 4, magic], &[0; 17]].concat();
    let log = |epoch| [message(0, 0), message(1, 1), batch(2, 10, epoch, b"records")].concat();
    let (end, files) = fitted(
        &Adjustment {
            start: 1,
            resets_epochs: true,
            ..AS_IT_IS
        },
        &log(53),
    )
    .unwrap();
    assert_eq!((end, &files[LOG]), (12, &log(0)));
    assert_eq!(files["leader-epoch-checkpoint"], b"0\n1\n0 1\n");
}

#[test]
fn open_transactions_are_aborted_in_log_index_and_snapshot() {
    let log = [transactional(0, 41), transactional(10, 42)].concat();
    let (end, files) = fitted(
        &Adjustment {
            is_clean: false,
            ..AS_IT_IS
        },
        &log,
    )
    .unwrap();
    assert!(end == 22 && files[LOG].starts_with(&log));
    let entry = |fields: [i64; 4]| [&[0, 0], fields.map(i64::to_be_bytes).as_flattened()].concat();
    assert_eq!(
        files["00000000000000000000.txnindex"],
        [entry([41, 0, 20, 10]), entry([42, 10, 21, 22])].concat()
    );
    assert!(!producers::is_open_in(&files["00000000000000000022.snapshot"]));

    let (_, files) = fitted(
        &Adjustment {
            is_clean: false,
            commits: None,
            ..AS_IT_IS
        },
        &log,
    )
    .unwrap();
    assert!(producers::is_open_in(&files["00000000000000000020.snapshot"]));
}

#[test]
fn the_last_marker_of_a_producer_gets_the_epoch_0_and_nothing_else_changes() {
    let of_epoch = |offset: i64, epoch: i16, coordinator: u8| {
        let mut records = transactional(offset, 41);
        records[51..53].copy_from_slice(&epoch.to_be_bytes());
        let mut producers = producers::Producers::default();
        producers.add(records.first_chunk().unwrap(), &[]);
        let mut marker = producers.markers(offset + 10, 7, &[41]);
        marker[76] = coordinator;
        let sum = crc32c::crc32c(&marker[21..]);
        marker[17..21].copy_from_slice(&sum.to_be_bytes());
        (records, marker)
    };
    let ((first, its_end), (second, last)) = (of_epoch(0, 4, 3), of_epoch(11, 5, 3));
    let with = |last: &[u8]| [&first, &its_end, &second, last].concat();
    let unclean = |commits| Adjustment {
        is_clean: false,
        commits,
        ..AS_IT_IS
    };
    let (end, files) = fitted(&unclean(Some(&[])), &with(&last)).unwrap();
    assert!(end == 22 && files[LOG] == with(&of_epoch(11, 0, 0).1));
    assert_eq!(files["00000000000000000022.snapshot"][18..20], [0, 0]);

    let mut damaged = last.clone();
    damaged[30] ^= 1;
    assert!(fitted(&unclean(Some(&[])), &with(&damaged)).unwrap().1[LOG] == with(&damaged));
    assert!(fitted(&unclean(None), &with(&last)).unwrap().1[LOG] == with(&last));
}

#[test]
fn a_transaction_whose_commit_was_decided_is_committed_beside_one_that_is_aborted() {
    let log = [transactional(0, 41), transactional(10, 42)].concat();
    let adjustment = Adjustment {
        is_clean: false,
        commits: Some(&[41]),
        ..AS_IT_IS
    };
    let (end, files) = fitted(&adjustment, &log).unwrap();
    let mut types = vec![];
    kbo_kafka::files::records::records_of(&files[LOG][log.len()..], &mut |marker| {
        types.push(marker.key.unwrap()[3])
    })
    .unwrap();
    assert_eq!((end, types), (22, vec![1, 0]));
    assert_eq!(
        files["00000000000000000000.txnindex"],
        [&[0, 0], [42_i64, 10, 21, 22].map(i64::to_be_bytes).as_flattened()].concat()
    );
    assert!(!producers::is_open_in(&files["00000000000000000022.snapshot"]));
}

#[test]
fn a_clean_copy_without_producer_snapshots_is_refused() {
    let error = fitted(&AS_IT_IS, &transactional(0, 41)).unwrap_err();
    assert!(error.to_string().contains("has no producer snapshot"), "{error}");
}

#[test]
fn a_copy_of_a_running_broker_gets_its_indexes_and_loses_half_a_batch() {
    let (log, index) = segment(0, 50, 1000);
    let torn = [&log[..], &batch(500, 10, 3, &[0; 100])[..90]].concat();
    let (end, files) = fitted(
        &Adjustment {
            is_clean: false,
            ..AS_IT_IS
        },
        &torn,
    )
    .unwrap();
    assert_eq!(
        (end, &files[LOG], &files["00000000000000000000.index"]),
        (500, &log, &index)
    );
    assert_eq!(
        files["00000000000000000000.timeindex"],
        [&1_700_000_000_000_i64.to_be_bytes()[..], &[0, 0, 0, 9]].concat()
    );
    assert_eq!(files["leader-epoch-checkpoint"], b"0\n1\n3 0\n");
    assert!(fitted(&AS_IT_IS, &torn).is_err());
}
