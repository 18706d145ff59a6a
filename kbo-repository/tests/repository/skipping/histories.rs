//! Random histories of a partition. `KBO_HISTORIES=1000` plays more of them.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;

use kbo_core::ports::data::reuse::CompareMode;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::TestRunner;

use super::broker::{Batch, Broker, append, open, relink, replace};

#[derive(Debug, Clone)]
enum Event {
    Append(Vec<Batch>),
    /// A batch with a wrong checksum.
    Damage,
    Roll,
    Expire,
    /// Removes a batch from a segment.
    Compact(Index, Index),
    /// Truncates a segment in place. A new leader appends batches of the same lengths, or nothing.
    Truncate(Index, Index, bool),
    /// The same in a new directory and the same epoch, and only the first of the batches differs.
    Restore(Index, Index),
    /// kbo restores one of the backups, and perhaps undoes that. Otherwise the same batches are written again, with the same offsets and
    /// epochs, and only the first differs.
    Reset(Index, Option<CompareMode>, bool),
    /// The replica goes and comes back, in one segment.
    Reassign,
}

fn batch() -> impl Strategy<Value = Batch> {
    let offset = (0..3_u8, any::<bool>(), prop::option::of(0..3_i64));
    prop_oneof![
        8 => (2000..9000_usize).prop_map(Batch::Plain),
        1 => Just(Batch::Plain(270_000)),
        8 => offset.prop_map(|(group, is_deleted, producer)| Batch::Offset { group, is_deleted, producer }),
        5 => (0..3_i64, any::<bool>()).prop_map(|(producer, commits)| Batch::Marker { producer, commits }),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        20 => vec(batch(), 1..10).prop_map(Event::Append),
        1 => Just(Event::Damage),
        8 => Just(Event::Roll),
        3 => Just(Event::Expire),
        3 => any::<(Index, Index)>().prop_map(|(segment, at)| Event::Compact(segment, at)),
        3 => any::<(Index, Index, bool)>().prop_map(|(segment, at, refills)| Event::Truncate(segment, at, refills)),
        2 => any::<(Index, Index)>().prop_map(|(segment, at)| Event::Restore(segment, at)),
        8 => (any::<Index>(), prop::sample::select(&[None, Some(CompareMode::Hash), Some(CompareMode::TrustVerified)][..]), 0..4)
            .prop_map(|(backup, scrutiny, fate)| Event::Reset(backup, scrutiny, fate == 0)),
        1 => Just(Event::Reassign),
    ]
}

#[derive(Clone)]
struct Written {
    batch: Batch,
    offset: i64,
    epoch: i32,
    bytes: Vec<u8>,
}

#[derive(Clone, Default)]
struct Log {
    folder: PathBuf,
    /// Each with its base offset.
    segments: Vec<(i64, Vec<Written>)>,
    end: i64,
    epoch: i32,
    seed: i64,
}

impl Log {
    fn path(&self, segment: usize) -> PathBuf {
        self.folder.join(format!("{:020}.log", self.segments[segment].0))
    }

    fn bytes(&self, segment: usize) -> Vec<u8> {
        Vec::from_iter(self.segments[segment].1.iter().map(|written| &written.bytes[..])).concat()
    }

    fn next(&self, batch: Batch) -> Written {
        let (offset, epoch) = (self.end, self.epoch);
        let bytes = batch.bytes(offset, epoch, self.seed);
        Written {
            batch,
            offset,
            epoch,
            bytes,
        }
    }

    fn write(&mut self, written: Written) {
        let last = self.segments.len() - 1;
        append(&self.path(last), &written.bytes);
        self.end = written.offset + 1;
        self.segments[last].1.push(written);
    }

    fn roll(&mut self) {
        if self.segments.last().is_none_or(|(base, _)| *base < self.end) {
            self.segments.push((self.end, vec![]));
            append(&self.path(self.segments.len() - 1), &[]);
        }
    }

    fn delete(&mut self, segment: usize) {
        fs::remove_file(self.path(segment)).unwrap();
        self.segments.remove(segment);
    }

    /// Returns what the segment has lost.
    fn truncate(&mut self, segment: Index, at: Index) -> Vec<Written> {
        let segment = segment.index(self.segments.len());
        (segment + 1..self.segments.len())
            .rev()
            .for_each(|later| self.delete(later));
        let (base, batches) = &mut self.segments[segment];
        let lost = batches.split_off(at.index(batches.len() + 1));
        self.end = batches.last().map_or(*base, |last| last.offset + 1);
        open(&self.path(segment))
            .set_len(self.bytes(segment).len() as u64)
            .unwrap();
        lost
    }

    /// Writes batches again, of which the first has other records.
    fn repeat(&mut self, mut lost: Vec<Written>) {
        if let Some(first) = lost.first_mut() {
            first.bytes = first.batch.bytes(first.offset, first.epoch, self.seed);
        }
        lost.into_iter().for_each(|written| self.write(written));
    }

    /// `backups` are the times of the broker's backups, each with the log that it has.
    fn play(&mut self, event: Event, broker: &Broker, backups: &[(i64, Self)]) {
        self.seed += 1;
        match event {
            Event::Append(batches) => batches.into_iter().for_each(|batch| self.write(self.next(batch))),
            Event::Damage => {
                let mut written = self.next(Batch::Plain(80));
                written.bytes[99] ^= 1;
                self.write(written);
            }
            Event::Expire if self.segments.len() > 1 => self.delete(0),
            Event::Roll | Event::Expire => self.roll(),
            Event::Compact(segment, at) => {
                let segment = segment.index(self.segments.len());
                if let count @ 1.. = self.segments[segment].1.len() {
                    self.segments[segment].1.remove(at.index(count));
                }
                replace(&self.path(segment), &self.bytes(segment));
            }
            Event::Truncate(segment, at, refills) => {
                self.epoch += 1;
                for lost in self.truncate(segment, at).into_iter().filter(|_| refills) {
                    self.write(self.next(lost.batch));
                }
            }
            Event::Restore(segment, at) => {
                relink(&self.folder);
                let lost = self.truncate(segment, at);
                self.repeat(lost);
            }
            Event::Reset(..) if backups.is_empty() => {}
            Event::Reset(backup, scrutiny, is_undone) => {
                let (time, log) = backup.get(backups);
                broker.restore(*time, scrutiny, is_undone);
                if !is_undone {
                    let replaced = std::mem::replace(
                        self,
                        Self {
                            seed: self.seed,
                            ..log.clone()
                        },
                    );
                    let batches = replaced.segments.into_iter().flat_map(|(_, batches)| batches);
                    let lost = Vec::from_iter(batches.filter(|one| one.offset >= log.end && one.epoch >= log.epoch));
                    self.epoch = lost.last().map_or(log.epoch, |last| last.epoch);
                    self.repeat(lost);
                }
            }
            Event::Reassign => {
                fs::remove_dir_all(&self.folder).unwrap();
                let later = self.segments.split_off(1);
                self.segments[0]
                    .1
                    .extend(later.into_iter().flat_map(|(_, batches)| batches));
                append(&self.path(0), &self.bytes(0));
            }
        }
    }
}

#[test]
fn random_histories_give_the_same_bytes_by_the_short_way_as_by_the_full_one() {
    let cases = std::env::var("KBO_HISTORIES").map_or(25, |cases| cases.parse().unwrap());
    let pause = prop::sample::select(&[1, 60, 86_400][..]);
    let backups = vec((vec(event(), 0..7), pause, any::<bool>(), 0..4_i64), 3..7);
    let topic = prop::sample::select(&["orders", "__consumer_offsets"][..]);
    let (shortened, after_resets) = (Cell::new(0), Cell::new(0));
    let played = TestRunner::new(ProptestConfig::with_cases(cases)).run(&(topic, backups), |(topic, backups)| {
        let mut broker = Broker::new();
        let dir = broker.log_dir(0);
        let mut log = Log {
            folder: dir.join(format!("{topic}-0")),
            ..Log::default()
        };
        log.roll();
        fs::write(dir.join(".kafka_cleanshutdown"), "").unwrap();
        let mut taken = vec![];
        for (events, pause, is_instant, lag) in backups {
            let is_reset = events.iter().any(|event| matches!(event, Event::Reset(.., false)));
            events.into_iter().for_each(|event| log.play(event, &broker, &taken));
            let high_watermark = format!("0\n1\n{topic} 0 {}\n", (log.end - lag).max(0));
            fs::write(dir.join("replication-offset-checkpoint"), high_watermark).unwrap();
            (broker.pause, broker.is_instant) = (pause, is_instant);
            let report = broker.compared();
            shortened.set(shortened.get() + u32::from(report.read_size < report.raw_size));
            after_resets.set(after_resets.get() + u32::from(is_reset && report.read_size < report.raw_size));
            taken.push((broker.now, log.clone()));
        }
        prop_assert!(broker.is_restored());
        Ok(())
    });
    played.unwrap();
    assert!(
        shortened.get() > cases / 4 && after_resets.get() > cases / 30,
        "only {shortened:?} backups took the short way, {after_resets:?} of them after a reset"
    );
}
