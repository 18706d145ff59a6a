//! Reads the records of a selection into the file. A fetch returns the bytes of the log, so the records keep their offsets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kbo_archive::store::capture::{LogDir, PartitionLog, Spool, Spooled, whole_batches};
use kbo_core::ports::topics::PartitionName;
use kbo_kafka::files::records::records_of;
use kbo_kafka::remote::{Answer, Part, ReadSoFar};
use kbo_schemas::Usage;

use super::selection::Selection;
use crate::sandboxes::drill::DrillEvent;
use crate::{Error, Outcome};

/// Bytes of one fetch.
const FETCH: i32 = 4 << 20;
/// How often the ends may move on because of compaction.
const MOMENTS: usize = 20;

/// Why the reading has ended early.
pub(super) enum Halt {
    /// The file has records that the cluster has deleted since, so a new one has to be written.
    Outdated(String),
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Halt {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

pub(super) struct Reading<'a, 's> {
    selection: &'a mut Selection<'s>,
    watch: &'a dyn Fn(DrillEvent<'_>),
    spool: Spool,
    spooled: BTreeMap<PartitionName, Spooled>,
    bytes: u64,
    /// When the rate allows the next fetch.
    due: Instant,
    /// The later starts of partitions.
    overtaken: BTreeMap<PartitionName, i64>,
    usage: Usage,
    /// Otherwise only the first batch of each fetch is searched for the names of schemas.
    needs_all_names: bool,
}

impl<'a, 's> Reading<'a, 's> {
    pub(super) fn new(
        selection: &'a mut Selection<'s>,
        spool: Spool,
        needs_all_names: bool,
        watch: &'a dyn Fn(DrillEvent<'_>),
    ) -> Self {
        Self {
            selection,
            watch,
            spool,
            spooled: BTreeMap::new(),
            bytes: 0,
            due: Instant::now(),
            overtaken: BTreeMap::new(),
            usage: Usage::default(),
            needs_all_names,
        }
    }

    /// Returns which schemas the records name.
    pub(super) fn fill(mut self, dir: &mut LogDir<'_, '_>) -> Result<Usage, Halt> {
        self.spool_compacted()?;
        for name in Vec::from_iter(self.selection.topics.keys().cloned()) {
            self.topic(&name, dir)?;
        }
        for one in self.selection.groups.values_mut().flatten() {
            let start = self.overtaken.get(&PartitionName::new(&one.topic, one.partition));
            one.offset = one.offset.max(start.copied().unwrap_or(0));
        }
        let overtaken = self
            .overtaken
            .keys()
            .filter(|name| self.selection.topics.contains_key(&name.topic));
        let overtaken = Vec::from_iter(overtaken.map(ToString::to_string));
        self.selection.warn(
            "the cluster has deleted records before they were read, so these partitions begin later",
            overtaken,
        );
        dir.groups(&self.selection.groups)?;
        Ok(self.usage)
    }

    /// Reads the compacted topics up to the ends, and moves all ends on as long as the cleaner may have gone beyond them.
    fn spool_compacted(&mut self) -> Result<(), Error> {
        for round in 0..MOMENTS {
            let compacted = self.selection.topics.iter().filter(|(_, topic)| topic.may_be_compacted);
            let partitions = compacted.flat_map(|(name, topic)| {
                let partitions = topic.partitions.iter();
                partitions.map(|(number, offsets)| (PartitionName::new(name, *number), offsets.clone()))
            });
            let mut is_whole = true;
            for (name, offsets) in Vec::from_iter(partitions) {
                let spooled = self.spooled.remove(&name);
                let mut spooled = spooled.unwrap_or_else(|| Spooled::starting_at(offsets.start));
                while spooled.next < offsets.end && self.selection.topics.contains_key(&name.topic) {
                    self.spool_more(&name, &mut spooled, offsets.end)?;
                    if spooled.is_outdated {
                        spooled = Spooled::starting_at(offsets.start);
                    }
                    // Later rounds have to be faster than the cleaner. The rate is made up for after them.
                    if round == 0 {
                        self.keep_rate();
                    }
                }
                is_whole &= spooled.least_end <= offsets.end;
                self.spooled.insert(name, spooled);
            }
            if is_whole {
                return Ok(());
            }
            self.selection.fix_moment()?;
        }
        let error = Error::new(
            Outcome::Failed,
            "Kafka compacts the topics faster than they can be read",
        );
        Err(error.hint("pause their producers, or choose other topics with --topic"))
    }

    fn spool_more(&mut self, name: &PartitionName, spooled: &mut Spooled, end: i64) -> Result<(), Error> {
        let offset = spooled.next;
        match self.fetch(name, offset, end, Some(spooled))? {
            None => {}
            Some(Answer::Deleted(start)) => {
                spooled.next = start;
                self.overtaken.insert(name.clone(), start.min(end));
            }
            Some(Answer::Batches {
                bytes, high_watermark, ..
            }) if bytes.is_empty() => {
                spooled.saw_gap(high_watermark);
                spooled.next = end;
            }
            Some(Answer::Batches {
                bytes,
                aborted,
                high_watermark,
            }) => {
                self.spool.append((name, spooled), &bytes, aborted, high_watermark)?;
                if spooled.next == offset {
                    return Err(no_whole_batch(name, offset));
                }
            }
        }
        Ok(())
    }

    fn topic(&mut self, name: &str, dir: &mut LogDir<'_, '_>) -> Result<(), Halt> {
        // A topic that is gone by now costs no second attempt.
        let confirmed = self.selection.cluster.confirm(name);
        if self.selection.unless_vanished(confirmed)?.is_none() {
            return Ok(());
        }
        let topic = &self.selection.topics[name];
        dir.topic(name, topic.id, topic.replication, topic.settings.clone());
        let (is_spooled, deleted) = (topic.may_be_compacted, || {
            Halt::Outdated(format!("topic {name} was deleted"))
        });
        for (number, mut offsets) in topic.partitions.clone() {
            let name = PartitionName::new(name, number);
            offsets.start = offsets.start.max(self.overtaken.get(&name).copied().unwrap_or(0));
            let mut log = dir.partition(number, offsets.clone())?;
            if let Some(spooled) = self.spooled.remove(&name) {
                self.spool.drain(spooled, &mut log)?;
            } else {
                self.partition(&name, offsets.end, &mut log)?.ok_or_else(deleted)?;
            }
            log.finish()?;
        }
        if !is_spooled {
            let confirmed = self.selection.cluster.confirm(name);
            self.selection.unless_vanished(confirmed)?.ok_or_else(deleted)?;
        }
        Ok(())
    }

    /// `None` if its topic has vanished.
    fn partition(
        &mut self,
        name: &PartitionName,
        end: i64,
        log: &mut PartitionLog<'_, '_, '_>,
    ) -> Result<Option<()>, Halt> {
        while let Some(offset) = log.wanted() {
            match self.fetch(name, offset, end, None)? {
                None => return Ok(None),
                Some(Answer::Deleted(start)) => {
                    if !log.begin_at(start) {
                        return Err(Halt::Outdated(format!("records of {name} were deleted")));
                    }
                    self.overtaken.insert(name.clone(), start.min(end));
                }
                Some(Answer::Batches { bytes, .. }) => {
                    log.append(&bytes)?;
                    if log.wanted() == Some(offset) {
                        return Err(no_whole_batch(name, offset).into());
                    }
                }
            }
            self.keep_rate();
        }
        Ok(Some(()))
    }

    /// `None` if the topic has vanished.
    fn fetch(
        &mut self,
        name: &PartitionName,
        offset: i64,
        end: i64,
        compacted: Option<&Spooled>,
    ) -> Result<Option<Answer>, Error> {
        let compacted = compacted.map(|&Spooled { last_batch, latest, .. }| ReadSoFar { last_batch, latest });
        let rate = self.selection.capture.rate;
        let most = rate.and_then(|rate| i32::try_from(rate.get()).ok());
        let bytes = most.map_or(FETCH, |most| most.min(FETCH));
        let answer = self.selection.cluster.fetch(Part {
            name,
            offset,
            end,
            bytes,
            compacted,
        });
        if let Ok(Answer::Batches { bytes, .. }) = &answer {
            let (count, mut take) = (bytes.len() as u64, self.usage.of(&name.topic));
            for batch in whole_batches(bytes).take(if self.needs_all_names { usize::MAX } else { 1 }) {
                // The capture itself reports damage.
                let _ = records_of(batch, &mut take);
            }
            self.bytes += count;
            (self.watch)(DrillEvent::Read(self.bytes));
            if let Some(rate) = rate {
                // A pause of the cluster is not made up for.
                self.due = Instant::now().max(self.due + Duration::from_micros(count * 1_000_000 / rate));
            }
        }
        self.selection.unless_vanished(answer)
    }

    fn keep_rate(&self) {
        while let Some(left) = self.due.checked_duration_since(Instant::now())
            && !self.selection.capture.cancel.is_asked()
        {
            std::thread::sleep(left.min(Duration::from_millis(50)));
        }
    }
}

fn no_whole_batch(name: &PartitionName, offset: i64) -> Error {
    let text = format!("the broker serves no whole batch of {name} at offset {offset}");
    Error::new(Outcome::Failed, text)
}
