//! Records as Kafka's own library has written them, in every codec and format; and the index of an archive.

mod logs;

use std::ops::Range;

use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::topics::{Codec, Transaction};
use kbo_disk::error::Error;
use kbo_kafka::files::indexer::Indexer;
use kbo_kafka::files::records::{Record, records_of};
use kbo_kafka::files::segment::Verifier;

use super::testing::*;
use super::*;
use crate::format::index_frame::frame;

/// What the library itself reads from the segment.
const RECORDS: &str = include_str!("../../testdata/records/records.tsv");

/// The index of a replica with this segment.
fn gathered(segment: &[u8], portion: usize) -> Vec<u8> {
    let mut indexer = Indexer::default();
    indexer.begin("1/orders-3/00000000000000000000.log", segment.len() as u64);
    let mut verifier = Verifier::default().keeping(indexer.keep());
    for bytes in segment.chunks(portion) {
        verifier.feed_each(bytes, &mut |batch| indexer.batch(&batch));
    }
    assert_eq!(verifier.finish(), None);
    indexer.end();
    for (path, text) in [
        (
            "1/orders-3/partition.metadata",
            "version: 0\ntopic_id: ndURfOQtR2O2O7Vr7iDKFw",
        ),
        ("1/meta.properties", "version=1\nnode.id=4\n"),
        ("1/replication-offset-checkpoint", "0\n1\norders 3 61\n"),
        ("1/log-start-offset-checkpoint", "0\n1\norders 3 2\n"),
        ("0/log-start-offset-checkpoint", "0\n1\norders 3 9\n"),
        ("1/cleaner-offset-checkpoint", "0\n0\n"),
    ] {
        indexer.begin(path, text.len() as u64);
        indexer.text(text.as_bytes());
        indexer.end();
    }
    indexer.finish(None)
}

#[test]
fn records_of_every_codec_and_format_are_read_as_kafka_reads_them() {
    let mut lines = vec![];
    let read = records_of(SEGMENT, &mut |record| {
        // Offsets 48, 52 and 56 are the ends of transactions.
        if ![48, 52, 56].contains(&record.offset) {
            lines.push(line(record));
        }
    });
    read.unwrap();
    assert_eq!(lines, RECORDS.lines().collect::<Vec<_>>());
}

#[test]
fn a_flipped_byte_is_an_error_or_changes_offsets_alone() {
    // Checksums cover neither offsets nor leader epochs.
    let read = |segment: &[u8]| {
        let mut lines = vec![];
        let read = records_of(segment, &mut |record| {
            let line = line(record);
            lines.push(line.split_once('\t').unwrap().1.to_owned());
        });
        read.map(|()| lines)
    };
    let whole = read(SEGMENT).unwrap();
    for at in 0..SEGMENT.len() {
        let mut damaged = SEGMENT.to_vec();
        damaged[at] ^= 0x10;
        if let Ok(lines) = read(&damaged) {
            assert_eq!(lines, whole, "byte {at}");
        }
    }
}

#[test]
fn an_index_tells_what_has_passed_in_any_portions() {
    let index = gathered(SEGMENT, usize::MAX);
    let holdings = parse_index(&index).unwrap();
    for portion in [1, 61, 100] {
        assert_eq!(parse_index(&gathered(SEGMENT, portion)).unwrap(), holdings);
    }
    assert_eq!(holdings.node, Some(4));
    let [replica] = &holdings.replicas[..] else {
        panic!("{holdings:?}")
    };
    assert_eq!((replica.topic.as_str(), replica.partition), ("orders", 3));
    assert_eq!(replica.topic_id.as_deref(), Some("ndURfOQtR2O2O7Vr7iDKFw"));
    assert_eq!((replica.start, replica.end, replica.high_watermark), (2, 63, Some(61)));
    assert_eq!(replica.records, RECORDS.lines().count() as u64);
    assert_eq!(replica.bytes, SEGMENT.len() as u64);
    assert_eq!(replica.epoch, 5);
    assert_eq!(
        replica.codecs.iter().copied().collect::<Vec<_>>(),
        [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd]
    );
    let times = RECORDS
        .lines()
        .filter_map(|line| line.split('\t').nth(1)?.parse::<i64>().ok());
    assert_eq!(replica.latest, times.max());
    let transaction = |producer, first, last| Transaction { producer, first, last };
    assert_eq!(replica.aborted, [transaction(2, 49, 52)]);
    assert_eq!(replica.open, [transaction(3, 57, 62)]);
    assert_eq!(replica.last_stable(), 57);
}

#[test]
fn decompressors_skip_an_index_and_a_flipped_byte_never_changes_what_it_says() {
    let index = gathered(SEGMENT, 1000);
    let lines = zstd::encode_all(&b"a list\n"[..], 1).unwrap();
    let list = [&lines[..], &frame(&index)].concat();
    assert_eq!(zstd::decode_all(&list[..]).unwrap(), b"a list\n");
    let holdings = parse_index(&index).unwrap();
    for at in 0..index.len() {
        let mut damaged = index.clone();
        damaged[at] ^= 4;
        if let Ok(read) = parse_index(&damaged) {
            assert_eq!(read, holdings, "byte {at}");
        }
    }
    assert!(frame(&[]).is_empty());
}

/// A backup whose archives have one replica with this segment.
struct Backup {
    manifest: Manifest,
    segment: &'static [u8],
}

impl Opened for Backup {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn index(&self, _: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error> {
        Ok(Some(gathered(self.segment, usize::MAX)))
    }

    fn read(
        &self,
        _: &ArchiveRecord,
        folders: Option<&[String]>,
        files: &mut dyn Files,
        _: &Watch<'_>,
    ) -> Result<(), Error> {
        assert_eq!(folders, Some(&["1/orders-3".to_owned()][..]));
        let size = self.segment.len() as u64;
        if files.begin("1/orders-3/00000000000000000000.log", size)? {
            self.segment
                .chunks(1000)
                .try_for_each(|portion| files.content(portion))?;
            files.end()?;
        }
        Ok(())
    }
}

/// The offsets of the records that are read from a segment.
fn read(segment: &'static [u8], times: Option<Range<i64>>, committed_only: bool) -> Vec<i64> {
    let manifest = include_str!("../../testdata/v2/store/cluster/rotated/2026/11/24/20261124T030000Z/manifest.json");
    let manifest = serde_json::from_str(manifest).unwrap();
    let backup = Backup { manifest, segment };
    let watch = Watch {
        progress: &|_, _| {},
        cancel: &|| false,
    };
    let chosen = Chosen {
        times,
        committed_only,
        ..Chosen::all_of("orders")
    };
    let mut offsets = vec![];
    let mut take = |_: i32, record: &Record<'_>| {
        offsets.push(record.offset);
        Ok(true)
    };
    cat(&backup, &look(&backup, &watch).unwrap(), &chosen, &watch, &mut take).unwrap();
    offsets
}

#[test]
fn aborted_and_open_transactions_are_read_on_request_only() {
    let offset = |line: &str| line.split('\t').next().unwrap().parse::<i64>().unwrap();
    // The log begins at offset 2.
    let mut offsets: Vec<i64> = RECORDS.lines().map(offset).filter(|offset| *offset >= 2).collect();
    assert_eq!(read(SEGMENT, None, false), offsets);
    offsets.retain(|offset| *offset < 57 && !(49..52).contains(offset));
    assert_eq!(read(SEGMENT, None, true), offsets);
}

#[test]
fn a_record_is_found_by_its_time_although_its_batch_begins_later() {
    // The batch begins at ...024, and its last record has ...023.
    let batch = &SEGMENT[945..1357];
    let time = 1_797_553_781_023;
    assert_eq!(read(batch, Some(time..time + 1), true), [26]);
}

/// Tallies of `ranges` from a directory with these segments.
fn tallied(segments: &[(i64, &[u8])], ranges: &[Range<i64>]) -> (Counted, Vec<Tally>) {
    let dir = tempfile::tempdir().unwrap();
    for (base, bytes) in segments {
        std::fs::write(dir.path().join(format!("{base:020}.log")), bytes).unwrap();
    }
    let mut tallies: Vec<Tally> = ranges.iter().cloned().map(Tally::new).collect();
    (tally(dir.path(), &mut tallies, true, &|_| {}).unwrap(), tallies)
}

/// Where each batch of [`SEGMENT`] begins, with its last offset.
fn batches() -> Vec<(usize, i64)> {
    let mut batches = vec![];
    Verifier::default().feed_each(SEGMENT, &mut |batch| batches.push((batch.at as usize, batch.last)));
    batches
}

#[test]
fn files_are_counted_as_for_the_index_and_are_like_what_a_broker_serves_of_them() {
    let (counted, tallies) = tallied(&[(0, SEGMENT)], &[0..63, 7..50]);
    assert_eq!(
        (counted.records, counted.end, counted.damage),
        (RECORDS.lines().count() as u64, 63, None)
    );
    for files in tallies {
        let mut served = Tally::new(files.range());
        while let Some(offset) = served.next_offset() {
            // A broker begins with the batch that has the offset, and cuts off wherever the limit falls.
            let batches = batches();
            let first = batches.iter().position(|(_, last)| *last >= offset).unwrap();
            let end = batches.get(first + 1).map_or(SEGMENT.len(), |(at, _)| at + 20);
            assert!(served.fetched(&SEGMENT[batches[first].0..end]).unwrap());
        }
        let offset = |line: &str| line.split('\t').next().unwrap().parse::<i64>().unwrap();
        let wanted = RECORDS.lines().filter(|line| files.range().contains(&offset(line)));
        assert_eq!(served.records(), wanted.count() as u64);
        assert!(served.is_like(&files));
    }
}

#[test]
fn a_batch_that_is_passed_over_or_damaged_is_noticed() {
    let (batches, (_, files)) = (batches(), tallied(&[(0, SEGMENT)], std::slice::from_ref(&(0..63))));
    let mut served = Tally::new(0..63);
    served
        .fetched(&[&SEGMENT[..batches[1].0], &SEGMENT[batches[2].0..]].concat())
        .unwrap();
    assert!(!served.is_like(&files[0]) && served.gaps() > files[0].gaps());
    let mut flipped = SEGMENT.to_vec();
    flipped[batches[1].0 - 1] ^= 1;
    assert!(matches!(Tally::new(0..63).fetched(&flipped), Err(Error::Damaged(_))));
    // Only the last segment may be torn.
    let torn = &SEGMENT[..SEGMENT.len() - 1];
    assert_eq!(tallied(&[(0, torn)], &[]).0.damage, None);
    assert!(tallied(&[(0, torn), (63, &[])], &[]).0.damage.is_some());
}
