//! A cut as the centre decides it, and as a node then makes it.

use kbo_archive::topics::testing::{LogDir as Backup, PREPARE_COMMIT, SEGMENT, WATCH, line, record, state};
use kbo_archive::topics::{find_decided, rewind};
use kbo_core::topics::{Assigned, Replica, Until};
use kbo_kafka::files::records::{Record, records_of};
use kbo_kafka::files::segment::{CONTROL, TRANSACTIONAL};

use super::*;

/// The time of a generated batch. Those in the tests count from it.
const ZERO: i64 = 1_700_000_000_000;

fn time(time: i64) -> Until {
    jiff::Timestamp::from_millisecond(ZERO + time).unwrap().into()
}

fn with(mut bytes: Vec<u8>, at: usize, field: &[u8]) -> Vec<u8> {
    bytes[at..at + field.len()].copy_from_slice(field);
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn timed(bytes: Vec<u8>, first: i64, last: i64) -> Vec<u8> {
    with(
        bytes,
        27,
        [ZERO + first, ZERO + last].map(i64::to_be_bytes).as_flattened(),
    )
}

/// Three records, a millisecond apart.
fn three(offset: i64, time: i64) -> Vec<u8> {
    let records: Vec<u8> = (0..3).flat_map(|number| record(number, b"k", b"v", 1)).collect();
    timed(batch(offset, 3, 0, &records), time, time + 2)
}

fn of(producer: i64, bytes: Vec<u8>) -> Vec<u8> {
    with(
        with(bytes, 21, &TRANSACTIONAL.to_be_bytes()),
        43,
        &producer.to_be_bytes(),
    )
}

/// Its time is later than that of all records.
fn commit(producer: i64, offset: i64) -> Vec<u8> {
    let bytes = timed(batch(offset, 1, 0, &record(0, &[0, 0, 0, 1], &[0; 6], 0)), 999, 999);
    with(of(producer, bytes), 21, &(TRANSACTIONAL | CONTROL).to_be_bytes())
}

struct Outcome {
    /// Of `t-0`, as the centre plans it, and as an index of the node's files has it.
    planned: Replica,
    made: Replica,
    log: Vec<u8>,
    told: String,
    is_refused: bool,
}

/// Cuts `t` and `u`. Fails unless the node makes of `t-0`, which begins at `start`, what the centre expects.
fn cut(backup: &Backup, start: i64, until: &Until) -> Outcome {
    let replica = |picture: &kbo_core::topics::ClusterContents| picture.topics["t"].replicas().next().unwrap().clone();
    let (mut picture, topics) = (backup.picture(), ["t", "u"].map(String::from));
    let partition = picture.topics.get_mut("t").unwrap().partitions.get_mut(&0).unwrap();
    partition.held.as_mut().unwrap().replica.start = start;
    find_decided(backup, &mut picture, &topics, &WATCH).unwrap();
    let rewound = rewind(backup, &mut picture, &topics, until, &WATCH).unwrap();
    let planned = replica(&picture);

    let root = tempfile::tempdir().unwrap();
    for (path, bytes, _) in &backup.files {
        write(root.path().join(path), bytes);
    }
    let dir = root.path().join("t-0");
    write(dir.join("00000000000000009999.snapshot"), []);
    let staged = StagedPartition {
        name: PartitionName::new("t", 0),
        folder: planned.folder.clone(),
        start,
        end: planned.end + i64::try_from(planned.open.len()).unwrap(),
        bytes: planned.bytes,
        resets_epochs: false,
        is_clean: true,
        commits: planned.endings.decided.iter().copied().collect(),
        is_sole: true,
        cut: planned.cut,
    };
    assert_eq!(
        Adjustment::of(&staged).apply(&dir).unwrap(),
        start..staged.end,
        "{until}"
    );
    let (mut after, mut log) = (Backup::empty(), vec![]);
    for (name, bytes) in files(&dir) {
        let base: i64 = name[..20].parse().unwrap_or(0);
        assert!(base <= staged.end || planned.cut.unwrap().is_empty(), "{name} is left");
        if let Some((_, "log")) = segment_file(&name) {
            log.extend(&bytes);
            after = after.segment("t-0", base, &[bytes]);
        }
    }
    let made = replica(&after.picture());
    assert_eq!(made.open, []);
    let told = rewound.findings.iter().map(|finding| finding.weighed()).collect();
    Outcome {
        planned,
        made,
        log,
        told,
        is_refused: !rewound.compacted.is_empty(),
    }
}

fn aborted(outcome: &Outcome) -> Vec<(i64, i64)> {
    outcome
        .made
        .aborted
        .iter()
        .map(|one| (one.producer, one.first))
        .collect()
}

#[test]
fn a_cut_at_any_offset_keeps_exactly_the_records_before_it_in_every_codec_and_format() {
    let before = |log: &[u8], end: i64| {
        let mut lines = vec![];
        records_of(log, &mut |record| {
            // The value of a marker is an epoch, which a restore changes.
            let is_marker = record.key.is_some_and(|key| key.len() == 4 && key.starts_with(&[0; 3]));
            let value = record.value.filter(|_| !is_marker);
            lines.extend((record.offset < end).then(|| {
                line(&Record {
                    value,
                    ..record.clone()
                })
            }))
        })
        .unwrap();
        lines
    };
    let backup = Backup::empty().segment("t-0", 0, &[SEGMENT.to_vec()]);
    let whole = cut(&backup, 0, &Until::Offset(i64::MAX)).planned;
    for offset in 0..=whole.end {
        let Outcome { planned, log, .. } = cut(&backup, 0, &Until::Offset(offset));
        let expected = before(SEGMENT, offset);
        assert_eq!((planned.end, &before(&log, offset)), (offset, &expected));
        assert_eq!(before(&log, i64::MAX).len(), expected.len() + planned.open.len());
        assert_eq!(planned.records + planned.cut.unwrap().records, whole.records);
    }
}

#[test]
fn a_time_cuts_at_the_first_record_that_is_not_before_it() {
    let backup = Backup::empty()
        .segment("t-0", 0, &[three(0, 10)])
        .segment("t-0", 3, &[three(3, 30), three(6, 20)]);
    for (start, until, end, told) in [
        (0, time(11), 1, ""),
        (0, time(13), 3, ""),
        (0, time(22), 3, "left out too: 2 in t-0"),
        (1, time(31), 4, "left out too: 3 in t-0"),
        (0, time(33), 9, "nothing is cut off t"),
        (0, time(10), 0, "EMPTY"),
        (4, time(0), 4, "EMPTY"),
        (4, Until::Offset(2), 4, "EMPTY"),
        // Deleted records do not count.
        (6, time(21), 7, ""),
        (0, "0=5".parse().unwrap(), 5, ""),
        (0, "1=5".parse().unwrap(), 9, "t has no partition 1"),
    ] {
        let outcome = cut(&backup, start, &until);
        assert_eq!(
            (outcome.made.end, outcome.planned.records),
            (end, i64::abs_diff(end, start)),
            "{until}"
        );
        assert!(
            outcome.told.contains(told) && outcome.told.is_empty() == told.is_empty(),
            "{}",
            outcome.told
        );
        let latest = |replica: &Replica| -> Vec<i64> { replica.segments.iter().filter_map(|one| one.latest).collect() };
        assert_eq!(
            latest(&outcome.planned),
            latest(&outcome.made),
            "retention counts from these"
        );
    }
}

#[test]
fn a_marker_makes_no_cut_and_a_transaction_that_loses_its_own_is_aborted() {
    let log = [of(41, three(0, 10)), commit(41, 3), of(41, three(4, 20)), commit(41, 7)];
    let backup = Backup::empty().segment("t-0", 0, &log);
    for (until, end, first) in [
        (time(15), 4, None),
        (time(21), 6, Some(4)),
        (time(23), 8, None),
        (Until::Offset(3), 4, Some(0)),
    ] {
        let outcome = cut(&backup, 0, &until);
        assert_eq!(
            (outcome.made.end, aborted(&outcome).pop()),
            (end, first.map(|first| (41, first))),
            "{until}"
        );
    }
    assert_eq!(cut(&backup, 5, &time(0)).made.end, 5);
}

#[test]
fn a_transaction_that_is_cut_in_one_partition_is_aborted_in_the_others() {
    let log = [of(41, three(0, 10)), of(42, three(3, 10)), commit(41, 6), commit(42, 7)];
    let decided = |log: &[Vec<u8>], decisions: &[&[&str]]| {
        let states = (0..)
            .zip(decisions)
            .map(|(at, topics)| state(at, -1, PREPARE_COMMIT, topics));
        let backup = Backup::empty()
            .segment("t-0", 0, log)
            .segment("u-0", 0, &[three(0, 10), of(41, three(3, 30)), commit(41, 6)])
            .segment("__transaction_state-7", 0, &states.collect::<Vec<_>>());
        cut(&backup, 0, &time(20))
    };
    let one = decided(&log, &[&["t", "u"]]);
    assert_eq!((one.made.end, aborted(&one), one.told.as_str()), (8, vec![(41, 0)], ""));
    assert_eq!(aborted(&decided(&log, &[&["t"], &["u"]])), []);
    // Its marker had not arrived yet.
    assert_eq!(aborted(&decided(&log[..1], &[&["t", "u"]])), [(41, 0)]);
    assert_eq!(aborted(&decided(&log[..1], &[&["t"], &["u"]])), []);

    let followed = decided(&[log.concat(), three(8, 10)], &[&["t", "u", "v"]]);
    assert!(
        followed.told.contains("stay committed in t-0, v-0"),
        "{}",
        followed.told
    );
    assert!(decided(&log, &[]).told.contains("no longer knows"));
}

/// A backup whose metadata log has these records, 10 ms apart from 100 on. After them `t-0` has this epoch and these replicas.
fn with_history(values: &[Vec<u8>], epoch: i32, replicas: &[i32]) -> Backup {
    let batches = (0..)
        .zip(values)
        .map(|(at, value)| timed(batch(at, 1, 0, &record(0, b"", value, 0)), 0, 100 + 10 * at));
    let mut backup = Backup::empty().segment("__cluster_metadata-0", 0, &batches.collect::<Vec<_>>());
    let topic = backup
        .metadata
        .get_or_insert_default()
        .topics
        .entry("t".to_owned())
        .or_default();
    let replicas = replicas.to_vec();
    topic.id = "A".repeat(22);
    topic.partitions.insert(
        0,
        Assigned {
            replicas,
            epoch,
            ..Assigned::default()
        },
    );
    backup
}

/// The `PartitionRecord` of `t-0`, on broker 1 in this log dir; 0 is none yet.
fn created(dir: u8) -> Vec<u8> {
    let (one, leader) = ([2, 0, 0, 0, 1], [0, 0, 0, 1]);
    [
        &[1, 3, 1][..],
        &[0; 20],
        &one,
        &one,
        &[1, 1],
        &leader,
        &[0; 8],
        &[2],
        &[dir; 16],
        &[0],
    ]
    .concat()
}

/// A `PartitionChangeRecord` of `t-0`. What is empty stays as it is.
fn changed(leader: &[u8], brokers: &[u8], dirs: &[u8]) -> Vec<u8> {
    let ids = |ids: &[u8]| -> Vec<u8> { ids.iter().flat_map(|id| [0, 0, 0, *id]).collect() };
    let list = |of: &[u8], bytes: Vec<u8>| [vec![of.len() as u8 + 1], bytes].concat();
    let uuids = dirs.iter().flat_map(|dir| [*dir; 16]).collect();
    let mut fields = vec![
        (1, ids(leader)),
        (2, list(brokers, ids(brokers))),
        (8, list(dirs, uuids)),
    ];
    fields.retain(|(_, bytes)| bytes.len() > 1);
    let mut value = [&[1, 5, 1][..], &[0; 20], &[fields.len() as u8]].concat();
    for (tag, bytes) in fields {
        value.extend([tag, bytes.len() as u8]);
        value.extend(bytes);
    }
    value
}

/// Cuts off the active segment of a compacted log, which was written in this epoch and at this time.
fn is_tail_refused(backup: Backup, epoch: i32, time: i64) -> bool {
    let tail = with(three(9, time), 12, &epoch.to_be_bytes());
    let backup = backup.segment("t-0", 0, &[three(6, 0)]).segment("t-0", 9, &[tail]);
    let cut = cut(&backup, 0, &Until::Offset(9));
    assert_eq!(cut.told.contains("deleted by hand"), !cut.is_refused, "{}", cut.told);
    cut.is_refused
}

#[test]
fn a_cut_of_a_compacted_log_is_refused_after_a_move_but_not_after_a_restart() {
    let (elected, disk) = (|| changed(&[1], &[], &[]), || changed(&[], &[], &[7]));
    let (added, removed) = (|| changed(&[], &[2, 1], &[2, 1]), || changed(&[2], &[2], &[2]));
    for (case, history, now, (epoch, time), is_refused) in [
        ("restarted", vec![created(1), elected(), elected()], 2, (0, 0), false),
        ("given its first log dir", vec![created(0), disk()], 0, (0, 0), false),
        ("one more replica", vec![created(1), added()], 0, (0, 0), false),
        ("moved since", vec![created(1), added(), removed()], 1, (0, 500), true),
        (
            "moved before",
            vec![created(1), added(), removed(), elected()],
            2,
            (1, 0),
            false,
        ),
        ("another disk since", vec![created(1), disk()], 0, (0, 105), true),
        ("another disk before", vec![created(1), disk()], 0, (0, 115), false),
        ("dated after the backup", vec![created(1), disk()], 0, (0, ZERO), true),
        (
            "an old topic, restarted",
            vec![elected(), elected()],
            9,
            (7, 105),
            false,
        ),
        (
            "an old topic, moved since",
            vec![removed(), elected()],
            9,
            (7, 105),
            true,
        ),
        (
            "an old topic, moved before",
            vec![removed(), elected()],
            9,
            (8, 0),
            false,
        ),
        ("older than the metadata log", vec![elected()], 9, (7, 105), true),
    ] {
        assert_eq!(
            is_tail_refused(with_history(&history, now, &[1]), epoch, time),
            is_refused,
            "{case}"
        );
    }
    for dirs in [1, 2] {
        let mut backup = with_history(&[elected()], 9, &[1]);
        backup
            .manifest
            .archives
            .iter_mut()
            .for_each(|archive| archive.dirs.truncate(dirs));
        assert_eq!(
            is_tail_refused(backup, 8, 0),
            dirs > 1,
            "only another disk needs no epoch"
        );
    }
    assert!(
        is_tail_refused(with_history(&[created(1)], 0, &[1, 2, 3]), 0, 0),
        "a replica is not in the backup"
    );
    assert!(is_tail_refused(Backup::empty(), 0, 0), "there is no metadata log");
}

#[test]
fn a_cut_is_refused_where_compaction_may_have_removed_a_value_for_a_later_one() {
    let (all, last) = (vec![three(0, 10), three(3, 20), three(6, 30)], vec![three(9, 40)]);
    let is_refused = |closed: &[Vec<u8>], active: &[Vec<u8>], until| {
        cut(
            &with_history(&[created(1)], 0, &[1])
                .segment("t-0", 0, closed)
                .segment("t-0", 9, active),
            0,
            &until,
        )
        .is_refused
    };
    assert!(!is_refused(&all, &last, time(30)), "nothing was removed");
    assert!(!is_refused(&all[..2], &last, time(21)), "only the tail has gaps");
    assert!(
        !is_refused(&all[1..], &last, time(40)),
        "the cleaner does not read the active segment"
    );
    assert!(!is_refused(&all[1..], &[], time(99)), "nothing is cut");
    assert!(is_refused(&all[1..], &last, time(30)));
    assert!(is_refused(&all[1..], &last, time(15)), "all earlier records are gone");
    assert!(
        is_refused(&all[..2], &last, time(35)),
        "the gap may have had tombstones"
    );
    assert!(is_refused(&all[..2], &[], time(35)), "also without a record behind it");
    assert!(!is_refused(&all[..2], &last, Until::Offset(9)));
    assert!(
        is_refused(&all, &[three(12, 40)], time(41)),
        "a follower has copied a compacted log"
    );
    let ended = [three(9, 40), commit(41, 12)];
    assert!(
        is_refused(&[of(41, three(6, 30))], &ended, time(40)),
        "the values that have won are aborted"
    );
    let thinned = with(three(0, 10), 23, &5_i32.to_be_bytes());
    assert!(
        is_refused(&[thinned, three(6, 30)], &last, time(31)),
        "the gap is inside a batch"
    );
}

#[test]
fn a_damaged_batch_can_be_cut_off_but_not_kept() {
    let mut damaged = three(3, 20);
    damaged[65] ^= 1;
    let backup = Backup::empty().segment("t-0", 0, &[three(0, 10), damaged, three(6, 30)]);
    assert_eq!(cut(&backup, 0, &Until::Offset(3)).log, three(0, 10));
    let kept = rewind(
        &backup,
        &mut backup.picture(),
        &["t".to_owned()],
        &Until::Offset(6),
        &WATCH,
    );
    assert!(matches!(kept, Err(Error::Damaged(_))));
}
