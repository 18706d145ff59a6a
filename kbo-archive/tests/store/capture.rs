//! Writes captures, and reads them back as `kbo verify --deep`, `kbo cat` and a branch do.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jiff::Timestamp;
use kbo_archive::store::capture::{CaptureFile, PartitionLog};
use kbo_archive::store::{OpenBackup, verify_held};
use kbo_archive::topics::{Blueprint, Opened, holdings, look};
use kbo_core::ids::RunId;
use kbo_core::manifest::CapturedSource;
use kbo_core::ports::node::StageRequest;
use kbo_core::ports::store::StoreError;
use kbo_core::ports::whole::{Depth, VerifyProgress};
use kbo_core::topics::Committed;
use kbo_disk::Error;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::records::records_of;
use kbo_node::data::partitions::Template;

use crate::golden::scratch;
use crate::topics::{WATCH, all_of, read};

const TIME: i64 = 1_800_000_000_000;

type Failure = Box<dyn std::error::Error>;
/// Gives a partition the answers to its fetches.
type Fill<'f> = &'f dyn Fn(&mut PartitionLog<'_, '_, '_>) -> Result<(), Error>;

/// A batch of three records for each of these first offsets.
fn batches(firsts: &[i64]) -> Vec<u8> {
    let records = [0_u8, 1, 2].map(|delta| [16, 0, 0, 2 * delta, 2, b'k', 2, b'v', 0]);
    let (attributes, no_producer, time) = ([0_u8; 2], [0xff_u8; 14], TIME.to_be_bytes());
    let [last, count, epoch] = [2, 3, 7].map(i32::to_be_bytes);
    let summed = [
        &attributes[..],
        &last,
        &time,
        &time,
        &no_producer,
        &count,
        records.as_flattened(),
    ]
    .concat();
    let [length, sum] = [summed.len() as u32 + 9, crc32c::crc32c(&summed)].map(u32::to_be_bytes);
    let batch = |first: &i64| [&first.to_be_bytes()[..], &length, &epoch, &[2], &sum, &summed].concat();
    firsts.iter().flat_map(batch).collect()
}

fn groups(offset: i64) -> BTreeMap<String, Vec<Committed>> {
    let committed = Committed {
        topic: "orders".to_owned(),
        partition: 0,
        offset,
        epoch: -1,
        metadata: "a note".to_owned(),
        time: TIME,
    };
    [("billing".to_owned(), vec![committed])].into()
}

/// Captures `orders-0` and a group at its end, also over an existing file.
fn write(path: &Path, offsets: Range<i64>, fill: Fill<'_>) -> Result<u64, Failure> {
    let (_, size) = CaptureFile::create(path, true)?.write::<Failure>(
        Timestamp::from_millisecond(TIME)?,
        CapturedSource::default(),
        |dir| {
            dir.topic(
                "orders",
                [7; 16],
                3,
                [("retention.ms".to_owned(), "-1".to_owned())].into(),
            );
            let mut log = dir.partition(0, offsets.clone())?;
            fill(&mut log)?;
            log.finish()?;
            Ok(dir.groups(&groups(offsets.end))?)
        },
    )?;
    Ok(size)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Makes the log dir of a branch in `folder`.
fn branch(backup: &OpenBackup, folder: &Path) -> PathBuf {
    let (archive, held) = holdings(backup, &WATCH).unwrap().remove(0);
    let blueprint = Blueprint::of(backup, vec![(archive.name.clone(), held)], &WATCH).unwrap();
    assert_eq!(blueprint.warnings, [""; 0]);
    assert_eq!(blueprint.metadata.configs["orders"]["retention.ms"], "-1");
    let request = StageRequest {
        run: RunId::at(Timestamp::UNIX_EPOCH),
        dataset: archive.dataset,
        sha256: archive.sha256,
        hashed: archive.hashed,
        dirs: archive.dirs.clone(),
        raw_size: archive.raw_size,
        partitions: blueprint.replicas[&archive.name].clone(),
        changes: Default::default(),
    };
    let (mut template, log_dir) = (Template::new(folder.join("template")), folder.join("data"));
    let mut source = backup.archives().archive(archive).unwrap();
    template.unpack(&request, &mut source, &|_| {}, &|| false).unwrap();
    template.link(&log_dir, &blueprint.metadata, None).unwrap();
    log_dir
}

/// What has become of a partition.
struct Found {
    /// By the checkpoints of a branch.
    offsets: Range<i64>,
    /// The offsets that `kbo cat` prints.
    records: Vec<i64>,
    /// The segments of a branch that are not empty, with their base offsets.
    segments: Vec<(i64, Vec<u8>)>,
}

fn round_trip(offsets: Range<i64>, fill: Fill<'_>) -> Found {
    let temp = scratch();
    let path = temp.path().join("seed.tar");
    let size = write(&path, offsets.clone(), fill).unwrap();
    assert_eq!(size, path.metadata().unwrap().len());
    let (backup, silent): (_, VerifyProgress) = (OpenBackup::of_file(&path).unwrap(), Arc::new(|_, _, _| {}));
    let never = AtomicBool::new(false);
    let report = verify_held(backup.archives(), backup.manifest(), Depth::Records, &silent, &never);
    assert!(report.is_ok(), "{report:?}");
    let contents = look(&backup, &WATCH).unwrap();
    assert_eq!(contents.groups, groups(offsets.end));
    assert_eq!(contents.topics["orders"].replication(), 3);
    let records = read(&backup, &contents, &all_of("orders"));

    let log_dir = branch(&backup, temp.path());
    let [start, end] = ["log-start", "replication"].map(|name| {
        let text = fs::read_to_string(log_dir.join(format!("{name}-offset-checkpoint"))).unwrap();
        Offsets::parse(&text).unwrap().get("orders", 0).unwrap()
    });
    let segment = |file: PathBuf| {
        let base: i64 = file.file_name()?.to_str()?.strip_suffix(".log")?.parse().unwrap();
        let bytes = fs::read(&file).unwrap();
        (!bytes.is_empty()).then_some((base, bytes))
    };
    let mut segments = Vec::from_iter(files(&log_dir.join("orders-0")).into_iter().filter_map(segment));
    segments.sort();
    Found {
        offsets: start..end,
        records: records.into_iter().map(|(_, offset, _)| offset).collect(),
        segments,
    }
}

#[test]
fn a_partition_begins_inside_a_batch_and_takes_none_beyond_its_end() {
    let found = round_trip(11..16, &|log| log.append(&batches(&[10, 13, 16])));
    assert_eq!((&found.offsets, &found.records), (&(11..16), &vec![11, 12, 13, 14, 15]));
    let mut stored = vec![];
    records_of(&found.segments[0].1, &mut |record| stored.push(record.offset)).unwrap();
    assert_eq!((found.segments[0].0, stored), (11, found.records));
}

#[test]
fn an_empty_partition_keeps_its_first_offset() {
    let found = round_trip(40..40, &|log| {
        assert_eq!(log.wanted(), None);
        Ok(())
    });
    assert_eq!((found.offsets, found.segments), (40..40, vec![]));
}

#[test]
fn gaps_of_compaction_move_neither_the_start_nor_the_end() {
    let found = round_trip(2..20, &|log| log.append(&batches(&[5])));
    assert_eq!((found.offsets, found.records), (2..20, vec![5, 6, 7]));
    assert_eq!(round_trip(2..20, &|_| Ok(())).offsets, 2..20);
}

#[test]
fn a_gap_of_more_than_31_bits_begins_a_segment() {
    const FAR: i64 = 1 << 32;
    let found = round_trip(0..FAR + 3, &|log| log.append(&batches(&[0, FAR])));
    assert_eq!(found.records, [0, 1, 2, FAR, FAR + 1, FAR + 2]);
    assert_eq!(found.segments, [(0, batches(&[0])), (FAR, batches(&[FAR]))]);
    let found = round_trip(0..FAR + 3, &|log| log.append(&batches(&[FAR])));
    assert_eq!(found.offsets, 0..FAR + 3);
    assert_eq!(found.segments, [(FAR, batches(&[FAR]))]);
}

#[test]
fn a_batch_that_is_cut_off_is_wanted_again_and_none_is_taken_twice() {
    let whole = batches(&[0, 3]);
    let found = round_trip(0..6, &|log| {
        for length in whole.len() / 2..whole.len() {
            log.append(&whole[..length])?;
            assert_eq!(log.wanted(), Some(3), "{length} bytes");
        }
        log.append(&whole)
    });
    assert_eq!(found.segments, [(0, whole)]);
}

#[test]
fn a_partition_that_retention_overtakes_begins_later_and_has_no_hole() {
    for before in [vec![], batches(&[0])] {
        let found = round_trip(0..12, &|log| {
            log.append(&before)?;
            assert!(log.begin_at(10));
            assert_eq!(log.wanted(), Some(10));
            log.append(&batches(&[9]))
        });
        assert_eq!((found.offsets, found.records), (10..12, vec![10, 11]));
        let found = round_trip(0..12, &|log| log.append(&before).map(|()| assert!(log.begin_at(50))));
        assert_eq!((found.offsets, found.records), (12..12, vec![]));
    }
}

#[test]
fn a_damaged_batch_fails_the_capture() {
    let (temp, sound) = (scratch(), batches(&[0]));
    // The number of its format, and its last value.
    for (at, why) in [
        (16, "no record batch at offset 0"),
        (sound.len() - 2, "damaged records"),
    ] {
        let mut bytes = sound.clone();
        bytes[at] ^= 0x10;
        let written = write(&temp.path().join("seed.tar"), 0..3, &|log| log.append(&bytes));
        let error = written.unwrap_err().to_string();
        assert!(error.contains(why) && error.contains("orders-0"), "{error}");
        assert!(files(temp.path()).is_empty());
    }
}

#[test]
fn an_old_file_stays_until_the_new_one_is_whole_and_no_other_is_left() {
    let temp = scratch();
    let path = temp.path().join("seed.tar");
    fs::write(&path, "old").unwrap();
    assert!(matches!(CaptureFile::create(&path, false), Err(StoreError::Taken(_))));
    let written = write(&path, 0..6, &|log| {
        log.append(&batches(&[0]))?;
        Err(Error::Damaged("the cause".to_owned()))
    });
    let error = written.unwrap_err().to_string();
    assert!(error.contains("the cause"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), b"old");
    assert_eq!(files(temp.path()).len(), 1);

    write(&path, 0..0, &|_| Ok(())).unwrap();
    OpenBackup::of_file(&path).unwrap();
    assert_eq!(files(temp.path()), [path]);
}

#[test]
fn a_capture_that_is_truncated_at_any_block_does_not_open() {
    let temp = scratch();
    let path = temp.path().join("seed.tar");
    let size = write(&path, 0..6, &|log| log.append(&batches(&[0, 3]))).unwrap();
    OpenBackup::of_file(&path).unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    for blocks in (0..size / 512).rev() {
        file.set_len(blocks * 512).unwrap();
        let error = OpenBackup::of_file(&path).err();
        assert!(matches!(error, Some(StoreError::Format { .. })), "{blocks}: {error:?}");
    }
}
