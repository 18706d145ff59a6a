//! A replay from its first check to its report.

use std::path::Path;

use jiff::Timestamp;
use kbo_archive::topics::{Chosen, Opened, Watch, cat};
use kbo_core::run::report::Outcome;
use kbo_core::text::{agreeing, counted};
use kbo_core::topics::{ClusterContents, Codec, Topic};
use kbo_kafka::files::records::Record;
use kbo_kafka::remote::{Producer, Settings};

use super::audit::Audit;
use super::map::{Line, Map, Maps, Selection, Times};
use super::sending::{Sending, Shared, partition_of};
use super::settings::{RETENTION, has_policy, number};
use super::tail::Tail;
use super::topic::Ready;
use super::{Existing, Reached, Replay, ReplayEvent, Replayed, Target, groups, of_kafka};
use crate::Error;

/// Bytes of a batch, unless the topic allows less.
const BATCH: i64 = 1 << 20;
/// Partitions that are replayed at once. Each has one batch under way, and waits for all its replicas.
const READERS: usize = 6;

pub(super) struct Replayer<'a> {
    pub(super) replay: &'a Replay,
    pub(super) backup: &'a dyn Opened,
    pub(super) contents: &'a ClusterContents,
    /// The topic in the backup, and the name of the one in the cluster.
    pub(super) topic: &'a Topic,
    pub(super) to: &'a str,
    pub(super) target: &'a Target,
    pub(super) watch: &'a (dyn Fn(ReplayEvent<'_>) + Sync),
    /// The beginning, in milliseconds since 1970.
    pub(super) now: i64,
    /// Then a topic that an earlier run has completed is no reason to leave out the others.
    pub(super) is_one_of_several: bool,
    pub(super) report: Replayed,
}

impl Replayer<'_> {
    pub(super) fn run(mut self, maps: &Path) -> Result<Replayed, Error> {
        let maps = Maps::lock(maps, self.target.remote.cluster_id(), self.to)?;
        let Ready {
            mut map,
            tails,
            settings,
            is_resumed,
        } = self.prepare(&maps)?;
        self.warn_of_gaps();
        // With --append, other producers are expected.
        let may_repeat = is_resumed && !map.is_done && self.replay.existing != Existing::Append;
        // The map of an earlier run has just been checked.
        let is_audited = map.is_full;
        // From here on the topic changes, so a failure is part of the report.
        let ended = self
            .fill(&mut map, tails, &settings)
            .and_then(|()| self.conclude(&mut map, &settings, may_repeat, is_audited));
        let reached = map.partitions.iter().map(|(partition, filled)| Reached {
            partition: *partition,
            records: filled.records,
            start: filled.begin,
            end: filled.next,
            last: filled.last,
        });
        Ok(Replayed {
            topic: self.to.to_owned(),
            cluster_id: self.target.remote.cluster_id().to_owned(),
            created: map.afterwards.is_some(),
            resumed: is_resumed,
            records: map.records(),
            partitions: reached.collect(),
            map: map.path,
            failure: ended.err(),
            ..self.report
        })
    }

    /// Writes the records that the topic does not have yet.
    fn fill(&mut self, map: &mut Map, tails: Vec<Tail>, settings: &Settings) -> Result<(), Error> {
        if map.is_full {
            self.judge(map.times, settings);
            return Ok(());
        }
        let sending = Shared::new(Sending::new(self.target, self.to, self.producer(settings)?, map, tails));
        let times = std::thread::scope(|scope| {
            let (this, sending) = (&*self, &sending);
            let shares = this.shares().into_iter();
            let readers: Vec<_> = shares
                .map(|share| scope.spawn(move || this.send(&share, sending)))
                .collect();
            let times = readers.into_iter().map(|reader| reader.join());
            let times = times.map(|times| times.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            times.fold(Times::default(), Times::and)
        });
        let ended = sending.lock().finish();
        (self.report.written, self.report.unconfirmed) = sending.lock().counts();
        drop(sending);
        self.judge(times, settings);
        ended?;
        map.note(Line::Times(times))?;
        map.note(Line::Written(map.records()))
    }

    /// Reports timestamps that are past the topic's present retention.
    fn judge(&mut self, Times { oldest }: Times, settings: &Settings) {
        let deletes = has_policy(settings, "delete");
        let retention = number(settings, RETENTION).filter(|time| deletes && *time >= 0);
        let kept_since = retention.map_or(i64::MIN, |time| self.now - time);
        if oldest.is_some_and(|time| time < kept_since) {
            let text = format!(
                "some records are older than retention.ms of topic {}, so Kafka may delete them within minutes: raise it now to keep them",
                self.to
            );
            if self.replay.lets_expire {
                self.warn(text);
            } else {
                self.report.attention.push(text);
            }
        }
    }

    fn producer(&self, settings: &Settings) -> Result<Producer, Error> {
        let limits = ["max.message.bytes", "segment.bytes"].map(|name| number(settings, name));
        // Compression makes random bytes a little longer.
        let batch = limits.into_iter().flatten().fold(BATCH, i64::min) / 10 * 9;
        let codec = self.topic.codecs().last().copied().unwrap_or(Codec::None);
        self.target
            .remote
            .producer(self.to, codec, batch.max(1) as usize)
            .map_err(of_kafka)
    }

    /// The partitions of the backup that are replayed, divided among the readers.
    fn shares(&self) -> Vec<Vec<i32>> {
        let partitions = self.topic.partitions.keys().copied();
        let mut partitions = Vec::from_iter(partitions.filter(|number| self.replay.reads(*number)));
        // If several of them go into one, their order must be the same in each run.
        if self.replay.partitions.is_some() {
            return vec![partitions];
        }
        // A reader decompresses much of what lies between its partitions, so each gets neighbours.
        let held = |number: &i32| self.topic.partitions[number].held.as_ref();
        partitions.sort_by_key(|number| held(number).map(|held| (&held.source, &held.replica.folder)));
        let shares = partitions.chunks(partitions.len().div_ceil(READERS).max(1));
        shares.map(<[i32]>::to_vec).collect()
    }

    /// Sends the chosen records of these partitions. A failure is noted in `sending`.
    fn send(&self, share: &[i32], sending: &Shared<'_>) -> Times {
        let (mut times, mut count) = (Times::default(), 0_u64);
        let mut take = |from, record: &Record<'_>| {
            count += 1;
            if count.is_multiple_of(256) {
                self.progress(from, record.offset);
            }
            times = times.and(Times {
                oldest: record.timestamp,
            });
            let to = match (self.replay.partitions, record.key) {
                (None, _) => from,
                (Some(count), Some(key)) => partition_of(key, count),
                (Some(count), None) => from % count,
            };
            Ok(sending.take(from, to, record))
        };
        let has_ended = || self.target.cancel.is_asked() || !sending.lock().attempt(|_| Ok(()));
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &has_ended,
        };
        let chosen = Chosen {
            // Partitions that go into one must do so in the same order from every store.
            by_number: self.replay.partitions.is_some(),
            ..self.replay.chosen()
        };
        let read = cat(self.backup, &self.only(share), &chosen, &watch, &mut take);
        sending.lock().attempt(|_| Ok(read?));
        times
    }

    /// The backup as if it had only these partitions of the topic, and their open transactions had ended: aborted, unless their commit
    /// was decided. What others have committed behind those is replayed too.
    pub(super) fn only(&self, numbers: &[i32]) -> ClusterContents {
        let partition = |number: &i32| {
            let mut partition = self.topic.partitions.get(number)?.clone();
            if let Some(held) = &mut partition.held {
                held.replica.end_transactions();
            }
            Some((*number, partition))
        };
        let topic = Topic {
            partitions: numbers.iter().filter_map(partition).collect(),
            ..Topic::default()
        };
        ClusterContents {
            topics: [(self.replay.topic.clone(), topic)].into(),
            ..ClusterContents::default()
        }
    }

    fn progress(&self, partition: i32, offset: i64) {
        if let Some(held) = self.topic.partitions.get(&partition).and_then(|one| one.held.as_ref()) {
            let replica = &held.replica;
            let share = offset.abs_diff(replica.start) as f64 / replica.end.abs_diff(replica.start) as f64;
            let bytes = (share * replica.bytes as f64) as u64;
            (self.watch)(ReplayEvent::Read { partition, bytes });
        }
    }

    /// Checks the topic, gives it its final settings, and sets the groups.
    fn conclude(
        &mut self,
        map: &mut Map,
        settings: &Settings,
        may_repeat: bool,
        is_audited: bool,
    ) -> Result<(), Error> {
        self.verify(map, settings, may_repeat)?;
        if !is_audited && !groups::committed(self.contents, self.replay).is_empty() {
            match self.audit(map)? {
                Audit::All => {}
                Audit::Some(place) => return Err(self.lost(Outcome::Failed, map, place)),
                Audit::Gone => {
                    let text = format!("topic {} has lost the records during the replay", self.to);
                    return Err(Error::new(Outcome::Failed, text));
                }
            }
        }
        if let Some(afterwards) = map
            .afterwards
            .as_ref()
            .filter(|settings| !settings.is_empty() && !map.is_done)
        {
            self.target.remote.change(self.to, afterwards).map_err(of_kafka)?;
        }
        if self.replay.groups {
            self.set_groups(map)?;
        }
        map.note(Line::Done(Timestamp::now()))
    }

    /// With `may_repeat`, records that are not in the map may be a late request of an interrupted run.
    fn verify(&mut self, map: &Map, settings: &Settings, may_repeat: bool) -> Result<(), Error> {
        let to = self.to;
        if self.target.remote.topic(to).map_err(of_kafka)?.map(|live| live.id) != map.topic_id {
            return Err(Error::new(
                Outcome::Failed,
                format!("topic {to} was deleted during the replay"),
            ));
        }
        let (mut others, mut deleted) = (0, 0);
        for ((partition, filled), log) in map.partitions.iter().zip(self.logs()?) {
            if log.end < filled.next {
                let text = format!(
                    "{to}-{partition} has lost records: it ends at offset {} instead of {}",
                    log.end, filled.next
                );
                return Err(Error::new(Outcome::Failed, text).hint(super::START_OVER));
            }
            others += log.end.abs_diff(filled.begin).saturating_sub(filled.records);
            deleted += (log.start.min(filled.next) - filled.begin).max(0);
        }
        let unmapped = counted(others, "record that is|records that are");
        if others > 0 && may_repeat {
            let suspicion = agreeing(others, "it, it is a duplicate|them, they are duplicates");
            self.report.attention.push(format!(
                "topic {to} has {unmapped} not in the offset map: unless another producer wrote {suspicion} from the interrupted run"
            ));
        } else if others > 0 && has_policy(settings, "compact") {
            self.report.attention.push(format!(
                "since the replay began, the compacted topic {to} has got {unmapped} not in the offset map: a replayed value may have replaced a newer one, so write those again"
            ));
        } else if others > 0 {
            self.warn(format!(
                "since the replay began, topic {to} has got {unmapped} not in the offset map"
            ));
        }
        if deleted > 0 && !self.replay.lets_expire {
            self.report.attention.push(format!("Kafka has already deleted {deleted} of the records: check retention.ms and retention.bytes of topic {to}"));
        }
        Ok(())
    }

    /// Sets every group that can be set, each of them once: its consumers may have moved on since.
    fn set_groups(&mut self, map: &mut Map) -> Result<(), Error> {
        let mut committed = groups::committed(self.contents, self.replay);
        let is_spread = self.replay.partitions.is_some();
        if committed.is_empty() {
            self.warn(format!(
                "the backup has no group with offsets in topic {}",
                self.replay.topic
            ));
        } else if is_spread {
            self.warn("with --partitions, groups miss no record, but may read some again".to_owned());
        }
        committed.retain(|group, _| !map.groups.contains(*group));
        let mut failures = vec![];
        for (group, positions) in groups::translated(&committed, map, is_spread)? {
            match self.target.remote.commit(group, self.to, &positions).map_err(of_kafka) {
                Ok(()) => {
                    map.note(Line::Group(group.to_owned()))?;
                    let offsets = positions
                        .iter()
                        .map(|(partition, position)| (*partition, position.offset));
                    self.report.groups.insert(group.to_owned(), offsets.collect());
                }
                Err(error) if error.outcome == Outcome::Interrupted => return Err(error),
                Err(error) => failures.push(error),
            }
        }
        let all = failures.into_iter().reduce(|mut all, one| {
            all.message += &format!("; {}", one.message);
            all
        });
        all.map_or(Ok(()), Err)
    }

    /// Tells which records of the topic cannot be replayed.
    fn warn_of_gaps(&mut self) {
        let (name, replay) = (&self.replay.topic, self.replay);
        let partitions = self
            .topic
            .partitions
            .iter()
            .filter(|(number, _)| replay.reads(**number));
        for held in partitions.filter_map(|(_, partition)| partition.held.as_ref()) {
            let (partition, stable) = (held.replica.partition, held.replica.last_stable());
            if !held.is_in_sync {
                self.report.attention.push(format!(
                    "no replica of {name}-{partition} in the backup was in sync, so its latest records may be missing"
                ));
            }
            if let Some(deletion) = held.replica.deletion {
                self.warn(format!(
                    "records of {name}-{partition} before offset {} may have been deleted in the minute before the backup: they are not left out",
                    deletion.before
                ));
            }
            if stable < held.replica.end {
                self.warn(format!(
                    "a transaction was open in {name}-{partition} from offset {stable} on: its records are left out"
                ));
            }
        }
        if self
            .topic
            .config
            .get("remote.storage.enable")
            .is_some_and(|value| value == "true")
        {
            self.report.attention.push(format!(
                "topic {name} used tiered storage: the backup only has the records that were on the brokers"
            ));
        }
    }

    pub(super) fn warn(&mut self, text: String) {
        (self.watch)(ReplayEvent::Warning(&text));
        self.report.warnings.push(text);
    }

    pub(super) fn selection(&self) -> Selection {
        let manifest = self.backup.manifest();
        Selection {
            cluster: manifest.cluster.to_string(),
            backup: match &manifest.archives[..] {
                // All folders have the same id.
                [archive] if manifest.is_of_folder() => format!("folder {:.16}", archive.sha256.to_string()),
                _ => manifest.id.to_string(),
            },
            topic: self.replay.topic.clone(),
            partition: self.replay.partition,
            since: self.replay.since,
            until: self.replay.until,
            partitions: self.replay.partitions,
        }
    }
}
