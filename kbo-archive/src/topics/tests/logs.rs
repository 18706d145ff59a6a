//! Logs that are made for one question: how a transaction ends, where a partition begins, what a record may cost.

use kbo_core::topics::{ClusterContents, Replica};
use kbo_kafka::files::segment::testing::batch;
use kbo_kafka::files::segment::{CONTROL, TRANSACTIONAL};

use super::*;

fn replica(picture: &ClusterContents) -> &Replica {
    picture.topics["t"].replicas().next().unwrap()
}

/// A batch of records with these values.
fn values(offset: i64, epoch: i32, values: &str) -> Vec<u8> {
    let records = values.as_bytes().chunks(1).enumerate();
    let records: Vec<u8> = records
        .flat_map(|(number, value)| record(number, b"", value, 0))
        .collect();
    batch(offset, values.len() as i32, epoch, &records)
}

/// Puts a batch into the transaction of producer 41.
fn transactional(mut bytes: Vec<u8>, epoch: i16, attributes: i16) -> Vec<u8> {
    bytes[21..23].copy_from_slice(&(TRANSACTIONAL | attributes).to_be_bytes());
    bytes[43..51].copy_from_slice(&41_i64.to_be_bytes());
    bytes[51..53].copy_from_slice(&epoch.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn marker(offset: i64, epoch: i16, is_commit: bool) -> Vec<u8> {
    let record = record(0, &[0, 0, 0, is_commit.into()], &[0; 6], 0);
    transactional(batch(offset, 1, 0, &record), epoch, CONTROL)
}

const ONGOING: u8 = 1;
const PREPARE_ABORT: u8 = 3;

/// Producer 41 has three records in `t-0` in its epoch 5.
fn open() -> LogDir {
    LogDir::empty().segment("t-0", 0, &[transactional(values(0, 0, "abc"), 5, 0)])
}

#[test]
fn a_transaction_is_decided_if_its_coordinator_last_named_the_partition_in_a_commit() {
    let (t, u): (&[&str], &[&str]) = (&["u", "t"], &["u"]);
    for (states, is_decided) in [
        (vec![(5, ONGOING, t), (5, PREPARE_COMMIT, t)], true),
        (vec![(6, PREPARE_COMMIT, t), (6, 4, &[]), (6, ONGOING, u)], true),
        (vec![(5, PREPARE_COMMIT, t), (5, 4, &[]), (5, ONGOING, t)], false),
        (vec![(5, PREPARE_ABORT, t), (5, PREPARE_COMMIT, u)], false),
        (vec![(4, PREPARE_COMMIT, t)], false),
        (vec![], false),
    ] {
        let batches = (0..)
            .zip(&states)
            .map(|(at, (epoch, status, topics))| state(at, *epoch, *status, topics));
        let backup = open().segment("__transaction_state-7", 0, &batches.collect::<Vec<_>>());
        let stable = replica(&backup.decided()).last_stable();
        assert_eq!(stable, if is_decided { 3 } else { 0 }, "{states:?}");
    }
}

#[test]
fn a_marker_elsewhere_decides_only_if_it_cannot_be_that_of_another_transaction() {
    for (epoch, marked, is_commit, stable) in [(5, 6, true, 3), (5, 6, false, 0), (4, 5, true, 0), (5, 5, true, 0)] {
        let other = [transactional(values(0, 0, "x"), epoch, 0), marker(1, marked, is_commit)];
        let picture = open().segment("u-0", 0, &other).decided();
        assert_eq!(replica(&picture).last_stable(), stable, "{epoch} {marked} {is_commit}");
    }
}

/// A transaction has committed offset 2 of `t-0` for group `g`, and lacks its markers.
fn with_offsets() -> LogDir {
    let value = [&[0, 1][..], &2_i64.to_be_bytes(), &[0; 10]].concat();
    let commit = batch(0, 1, 0, &record(0, b"\0\x01\0\x01g\0\x01t\0\0\0\0", &value, 0));
    let decision = state(0, 5, PREPARE_COMMIT, &["t", "__consumer_offsets"]);
    open()
        .segment("__consumer_offsets-0", 0, &[transactional(commit, 5, 0)])
        .segment("__transaction_state-7", 0, &[decision])
}

#[test]
fn the_offsets_in_a_decided_transaction_count_like_its_records() {
    assert!(with_offsets().picture().groups.is_empty());
    assert_eq!(with_offsets().decided().groups["g"][0].offset, 2);
}

#[test]
fn an_index_of_0_3_reads_as_it_was_written() {
    let other = [transactional(values(0, 0, "xy"), 4, 0), marker(2, 5, true)];
    let backup = with_offsets()
        .segment("u-0", 0, &other)
        .file("u-0/leader-epoch-checkpoint", "0\n1\n0 1\n", 70_000)
        .file("log-start-offset-checkpoint", "0\n0\n", 60_000);
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/records/index-0.3.jsonl");
    let golden = zstd::encode_all(std::fs::File::open(golden).unwrap(), 1).unwrap();
    let index = backup.gathered();
    assert_eq!(
        parse_index(&golden).unwrap(),
        parse_index(&index).unwrap(),
        "\n{}",
        String::from_utf8_lossy(&zstd::decode_all(&index[..]).unwrap())
    );
}

#[test]
fn the_first_leader_epoch_tells_of_records_that_were_deleted_after_the_checkpoint() {
    let begins = |first: &str, time| {
        let backup = LogDir::empty()
            .segment("t-0", 0, &[values(0, 0, "abcd"), values(4, 2, "ef")])
            .file("t-0/leader-epoch-checkpoint", format!("0\n1\n{first}\n"), time)
            .file("log-start-offset-checkpoint", "0\n0\n", 60_000);
        let picture = backup.picture();
        (
            replica(&picture).start,
            replica(&picture).deletion.map(|one| one.before),
        )
    };
    assert_eq!(begins("0 0", 70_000), (0, None));
    assert_eq!(begins("0 3", 70_000), (3, None));
    // The checkpoint is newer, and would have it.
    assert_eq!(begins("0 3", 10_000), (0, None));
    // A broker that has lost the file writes the same.
    assert_eq!(begins("2 4", 70_000), (0, Some(4)));
}

#[test]
fn deleted_records_are_not_counted_and_their_time_is_not_the_first() {
    let log = [transactional(values(0, 0, "abcd"), 5, 0), marker(4, 5, true)];
    let next = [transactional(values(5, 0, "e"), 5, 0), marker(6, 5, true)];
    let counted = |start: i64, most_bytes| {
        let backup = LogDir::empty().segment("t-0", 0, &log).segment("t-0", 5, &next);
        let backup = backup.file("log-start-offset-checkpoint", format!("0\n1\nt 0 {start}\n"), 0);
        let mut picture = backup.picture();
        let beyond = recount(&backup, &mut picture, &|_| true, most_bytes, &WATCH).unwrap();
        let replica = replica(&picture);
        (replica.records, replica.earliest.map(|time| time % 1000), beyond.len())
    };
    assert_eq!(counted(3, u64::MAX), (2, Some(3), 0));
    assert_eq!(counted(4, u64::MAX), (1, Some(0), 0));
    assert_eq!(counted(6, u64::MAX), (0, None, 0));
    assert_eq!(counted(7, 0), (0, None, 0));
    assert_eq!(counted(3, 10), (4, Some(0), 1));
}

#[test]
fn partitions_come_by_their_numbers_from_an_archive_that_has_them_by_name() {
    let folders = ["0/t-0", "0/t-1", "0/t-10", "0/t-11", "0/t-2", "2/t-4", "10/t-3"];
    let add = |backup: LogDir, folder| backup.segment(folder, 0, &[values(0, 0, "a")]);
    let backup = folders.into_iter().fold(LogDir::empty(), add);
    let order = |by_number| {
        let (mut order, mut chosen) = (vec![], Chosen::all_of("t"));
        chosen.by_number = by_number;
        let mut take = |partition, _: &kbo_kafka::files::records::Record<'_>| {
            order.push(partition);
            Ok(true)
        };
        cat(&backup, &backup.picture(), &chosen, &WATCH, &mut take).unwrap();
        order
    };
    assert_eq!(order(false), [0, 1, 10, 11, 2, 4, 3]);
    assert_eq!(order(true), [0, 1, 2, 3, 4, 10, 11]);
}

#[test]
fn the_segment_of_an_emptied_partition_is_not_read() {
    let sound = LogDir::empty().segment("t-0", 0, &[values(0, 0, "ab")]);
    let mut backup = sound.file("log-start-offset-checkpoint", "0\n1\nt 0 2\n", 0);
    let picture = backup.picture();
    *backup.files[0].1.last_mut().unwrap() ^= 1;
    let mut take = |_, _: &kbo_kafka::files::records::Record<'_>| panic!("a deleted record was shown");
    cat(&backup, &picture, &Chosen::all_of("t"), &WATCH, &mut take).unwrap();
}

#[test]
fn a_digest_of_committed_records_reads_no_segment_beyond_its_offsets() {
    let sound = LogDir::empty().segment("t-0", 0, &[values(0, 0, "ab")]);
    let mut backup = sound.segment("t-0", 2, &[values(2, 0, "c")]);
    let picture = backup.picture();
    *backup.files[1].1.last_mut().unwrap() ^= 1;
    let held = picture.topics["t"].partitions[&0].held.clone().unwrap();
    let of = |offsets| committed_digests(&backup, &picture, &[(held.clone(), offsets)], &WATCH);
    assert_eq!(of(1..2).unwrap()[0].records(), 1);
    assert!(of(1..3).is_err());
}

#[test]
fn a_digest_depends_on_records_and_markers_but_not_on_epochs_or_other_offsets() {
    let of = |batches: &[Vec<u8>]| {
        let backup = LogDir::empty().segment("t-0", 0, batches);
        let held = backup.picture().topics["t"].partitions[&0].held.clone().unwrap();
        let stored = digests(&backup, &[(held, 1..4)], &WATCH).unwrap().remove(0);
        let mut served = Digest::new(1..4);
        served.add_batches(&batches.concat()).unwrap();
        assert!(served.is_like(&stored));
        stored
    };
    let one = of(&[values(0, 0, "abc"), marker(3, 5, true)]);
    assert_eq!(one.records(), 2);
    let mut later = marker(3, 6, true);
    // The leader epoch, which is outside the checksum.
    later[15] = 7;
    assert!(one.is_like(&of(&[values(0, 7, "Xbc"), later, values(4, 7, "Y")])));
    assert!(!one.is_like(&of(&[values(0, 0, "abX"), marker(3, 5, true)])));
    assert!(!one.is_like(&of(&[values(0, 0, "abc"), marker(3, 5, false)])));
}

#[test]
fn a_record_with_too_many_headers_is_refused_only_by_those_who_need_them() {
    let records = [record(0, b"", b"a", 100_001), record(1, b"", b"b", 100_000)];
    let log = batch(0, 2, 0, &records.concat());
    assert!(Tally::new(0..2).fetched(&log).unwrap());
    Digest::new(0..2).add_batches(&log).unwrap();
    let backup = LogDir::empty().segment("t-0", 0, &[log]);
    let headers = |from| {
        let chosen = Chosen {
            offsets: from..i64::MAX,
            committed_only: true,
            ..Chosen::all_of("t")
        };
        let mut count = 0;
        let read = cat(&backup, &backup.picture(), &chosen, &WATCH, &mut |_, record| {
            count += record.headers.len();
            Ok(true)
        });
        read.map(|()| count)
    };
    assert_eq!(headers(1).unwrap(), 100_000);
    let error = headers(0).unwrap_err();
    assert!(matches!(error, Error::State { .. }), "the backup is not damaged");
    assert!(
        error
            .to_string()
            .contains("t-0: the record at offset 0 has 100001 headers"),
        "{error}"
    );
}

#[test]
fn an_index_that_unpacks_into_an_endless_line_is_refused() {
    let megabyte = zstd::encode_all(&vec![b' '; 1 << 20][..], 1).unwrap();
    let error = parse_index(&megabyte.repeat(4096)).unwrap_err();
    assert!(error.to_string().contains("128 MiB"), "{error}");
}

#[test]
fn the_end_of_a_live_partition_is_that_of_its_log_and_not_of_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("t-0")).unwrap();
    let log = [values(0, 0, "abcd"), values(4, 0, "ef")];
    let torn = [&log.concat()[..], &values(6, 0, "g")[..63]].concat();
    std::fs::write(dir.path().join("t-0/00000000000000000000.log"), torn).unwrap();
    std::fs::write(dir.path().join("replication-offset-checkpoint"), "0\n1\nt 0 4\n").unwrap();
    let spec = kbo_core::inventory::DirSpec {
        dataset: kbo_core::inventory::Dataset::Data,
        label: "data".to_owned(),
        path: dir.path().to_owned(),
        name: None,
        of_companion: false,
    };
    let now = live::parse(&live::gather(&[spec]).unwrap()).unwrap().replicas.remove(0);
    let then = LogDir::empty().segment("t-0", 0, &log).picture();
    assert!(now.last_batch.is_some() && now.segments[0].latest.is_some());
    assert_eq!((now.end, now.last_batch), (6, replica(&then).last_batch));
}
