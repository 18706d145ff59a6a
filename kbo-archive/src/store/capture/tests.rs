//! Captures of random logs, read back from the bytes of their segments.

use std::collections::BTreeMap;

use std::ops::Range;

use kbo_core::manifest::CapturedSource;
use kbo_core::ports::topics::PartitionName;
use kbo_kafka::files::encoding::record;
use kbo_kafka::files::records::records_of;
use kbo_kafka::files::segment::{CODEC, CONTROL, HEADER, TRANSACTIONAL, array};
use kbo_kafka::files::trim::compressed;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::fetched::batches;
use super::*;
use crate::store::OpenBackup;
use crate::topics::{Files, Opened, Watch};

type Failure = Box<dyn std::error::Error>;

const PRODUCER: i64 = 7;
const ABORT: u8 = 0;
const COMMIT: u8 = 1;

/// A batch from this offset on, of which compaction has left the records that are `kept`. The times are out of order.
fn batch(base: i64, attributes: i16, kept: &[bool], key: &[u8]) -> Vec<u8> {
    let offsets = Vec::from_iter(
        (0_i64..)
            .zip(kept)
            .filter_map(|(delta, is_kept)| is_kept.then_some(delta)),
    );
    let time = |delta: i64| 1000 + (base + delta) * 37 % 11;
    let content = compressed(attributes, &mut |output| {
        offsets.iter().try_for_each(|delta| {
            let value = format!("value {}", base + delta);
            output.write_all(&record(
                time(*delta) - time(0),
                *delta,
                [Some(key), Some(value.as_bytes())],
                (0, &[]),
            ))
        })
    });
    let (content, number) = (content.unwrap(), |count: usize| {
        i32::try_from(count).unwrap().to_be_bytes()
    });
    let latest = offsets.iter().map(|delta| time(*delta)).max().unwrap_or(-1);
    // The sequences wrap around within the log.
    let sequence = (i32::MAX - 20).wrapping_add(i32::try_from(base).unwrap()) & i32::MAX;
    let summed = [
        &attributes.to_be_bytes()[..],
        &number(kept.len() - 1),
        &time(0).to_be_bytes(),
        &latest.to_be_bytes(),
        &PRODUCER.to_be_bytes(),
        &[0, 3],
        &sequence.to_be_bytes(),
        &number(offsets.len()),
        &content,
    ]
    .concat();
    let (length, sum) = (
        number(HEADER - 12 + content.len()),
        crc32c::crc32c(&summed).to_be_bytes(),
    );
    [&base.to_be_bytes()[..], &length, &[0, 0, 0, 1, 2], &sum, &summed].concat()
}

fn marker(offset: i64, kind: u8) -> Vec<u8> {
    batch(offset, TRANSACTIONAL | CONTROL, &[true], &[0, 0, 0, kind])
}

/// Each record with its offset, time and value, and with the attributes, the producer, the last offset and the last sequence of its batch.
type Seen = (i64, Option<i64>, Vec<u8>, (i16, i64, i64, i32));

fn seen(log: &[u8]) -> Vec<Seen> {
    let mut all = vec![];
    for batch in batches(log).map(Option::unwrap) {
        let (header, bytes) = (batch.header.unwrap(), batch.bytes[..HEADER].try_into().unwrap());
        let sequence = i32::from_be_bytes(array(bytes, 53)).wrapping_add(header.last_offset_delta) & i32::MAX;
        let of_batch = (header.attributes, header.producer, batch.last, sequence);
        let mut each = |record: &kbo_kafka::files::records::Record<'_>| {
            all.push((
                record.offset,
                record.timestamp,
                record.value.unwrap().to_vec(),
                of_batch,
            ));
        };
        records_of(batch.bytes, &mut each).unwrap();
    }
    all
}

/// The bytes of the segments of the topic, whether a reader would show them or not.
struct Segments(Vec<u8>);

impl Files for Segments {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        Ok(path.starts_with("t-0/") && path.ends_with(".log"))
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.extend(bytes);
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

fn captured(
    offsets: Range<i64>,
    fill: impl FnOnce(Spool, &mut PartitionLog<'_, '_, '_>) -> Result<(), Error>,
) -> Vec<Seen> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("seed.tar");
    let file = CaptureFile::create(&path, false).unwrap();
    let spool = file.spool().unwrap();
    let written = file.write::<Failure>(Timestamp::UNIX_EPOCH, CapturedSource::default(), |dir| {
        dir.topic("t", [1; 16], 1, BTreeMap::new());
        let mut log = dir.partition(0, offsets)?;
        fill(spool, &mut log)?;
        Ok(log.finish()?)
    });
    let (manifest, mut segments) = (written.unwrap().0, Segments(vec![]));
    let watch = Watch {
        progress: &|_, _| {},
        cancel: &|| false,
    };
    let backup = OpenBackup::of_file(&path).unwrap();
    backup.read(&manifest.archives[0], None, &mut segments, &watch).unwrap();
    seen(&segments.0)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_bytes_of_a_capture_hold_exactly_the_records_of_its_range(
        shapes in prop::collection::vec((0..3_i64, 0..=4_i16, 0..4_u8, prop::collection::vec(prop::bool::weighted(0.8), 1..9)), 1..12),
        (start, end) in any::<(prop::sample::Index, prop::sample::Index)>(),
        (appetite, is_spooled) in (1..600_usize, any::<bool>()),
    ) {
        let (mut log, mut next) = (vec![], 0);
        for (gap, codec, kind, kept) in shapes {
            let base = next + gap;
            next = base + i64::try_from(kept.len()).unwrap();
            let attributes = codec & CODEC | if kind < 2 { TRANSACTIONAL } else { 0 };
            log.push((next, batch(base, attributes, &kept, b"k")));
            if kind < 2 {
                next += 1;
                log.push((next, marker(next - 1, kind)));
            }
        }
        // A high watermark lies between two batches, and a start anywhere.
        let end = end.get(&log).0;
        let offsets = i64::try_from(start.index(usize::try_from(end).unwrap() + 1)).unwrap()..end;
        let fetch = |offset: i64| {
            let mut left = log.iter().filter(|(after, _)| *after > offset).map(|(_, bytes)| bytes);
            let mut answer = left.next().unwrap().clone();
            answer.extend(left.flatten().take(appetite));
            answer
        };
        let found = captured(offsets.clone(), |mut spool, partition| {
            if !is_spooled {
                while let Some(offset) = partition.wanted() {
                    partition.append(&fetch(offset))?;
                }
                return Ok(());
            }
            let (name, mut spooled) = (PartitionName::new("t", 0), Spooled::starting_at(offsets.start));
            while spooled.next < end {
                let answer = fetch(spooled.next);
                spool.append((&name, &mut spooled), &answer, Some(vec![]), next)?;
            }
            spool.drain(spooled, partition)
        });
        let mut expected = seen(&Vec::from_iter(log.iter().flat_map(|(_, bytes)| bytes.clone())));
        expected.retain(|(offset, ..)| offsets.contains(offset));
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn aborted_records_stay_with_their_marker_and_go_with_it() {
    let data = |offset| batch(offset, TRANSACTIONAL, &[true], b"k");
    let committed = [data(2), marker(3, COMMIT)].concat();
    for (second, expected) in [
        ([marker(1, ABORT), committed.clone()].concat(), &[0, 1, 2, 3][..]),
        (committed, &[2, 3]),
        (batch(3, 0, &[true], b"k"), &[3]),
    ] {
        let found = captured(0..4, |mut spool, partition| {
            let (name, mut spooled) = (PartitionName::new("t", 0), Spooled::starting_at(0));
            spool.append((&name, &mut spooled), &data(0), Some(vec![(PRODUCER, 0)]), 9)?;
            spool.append((&name, &mut spooled), &second, Some(vec![]), 9)?;
            assert_eq!(spooled.least_end, if expected[0] == 0 { 0 } else { 9 });
            spool.drain(spooled, partition)
        });
        assert_eq!(Vec::from_iter(found.iter().map(|(offset, ..)| *offset)), expected);
    }
}

#[test]
fn a_gap_behind_an_open_transaction_outdates_what_was_read() {
    let (mut spool, name) = (Spool::new(std::env::temp_dir()).unwrap(), PartitionName::new("t", 0));
    for (next, expected) in [(1, false), (2, true)] {
        let mut spooled = Spooled::starting_at(0);
        let open = batch(0, TRANSACTIONAL, &[true], b"k");
        spool.append((&name, &mut spooled), &open, None, 1).unwrap();
        spool
            .append((&name, &mut spooled), &marker(next, COMMIT), Some(vec![]), 9)
            .unwrap();
        assert_eq!(spooled.is_outdated, expected);
    }
}
