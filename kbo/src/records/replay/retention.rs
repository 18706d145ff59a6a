//! Keeps Kafka from deleting what a replay writes. The records keep their timestamps, and retention goes by those.
//!
//! A topic that the replay creates gets a retention hold. Any other retention is somebody's decision, so kbo refuses and changes nothing.

use jiff::Timestamp;
use kbo_archive::topics::{Chosen, Watch, cat};
use kbo_core::restore::hold::Hold;
use kbo_core::text::human;
use kbo_core::topics::Replica;
use kbo_kafka::remote::Settings;

use super::Replayer;
use super::settings::{RETENTION, has_policy, number};
use super::topic::refused;
use crate::Error;

const SIZE: &str = "retention.bytes";

impl Replayer<'_> {
    /// Makes sure that a topic which is about to be created keeps the records. `own` are its settings, and `effective` has the defaults too.
    pub(super) fn hold(&mut self, own: &mut Settings, effective: &mut Settings) -> Result<(), Error> {
        let is_chosen = self.replay.settings.get(RETENTION).is_some_and(|ms| !ms.is_empty());
        let may_hold = !self.replay.lets_expire && !is_chosen && effective.contains_key(RETENTION);
        let hold = self.oldest().filter(|_| may_hold).and_then(|oldest| {
            let (manifest, bytes) = (self.backup.manifest(), self.replicas().map(|one| one.bytes).sum());
            // A folder has no time of its own.
            let taken = Timestamp::from_millisecond(oldest)
                .ok()
                .filter(|_| manifest.is_of_folder())
                .unwrap_or(manifest.created);
            Hold::of_replay(self.to, own, effective, taken, Timestamp::now(), oldest, bytes)
        });
        if let Some(hold) = &hold {
            own.insert(RETENTION.to_owned(), hold.held_ms.to_string());
            effective.insert(RETENTION.to_owned(), hold.held_ms.to_string());
        }
        self.keeps_records(effective, 0, |name| format!("add --set {name}=-1"))?;
        let Some(hold) = hold else { return Ok(()) };
        let (to, held, normal, until) = (self.to, hold.held_ms, hold.normal_ms, hold.until);
        let release = if self.target.remember(&hold) {
            format!("`kbo release {to}` sets it back on that cluster")
        } else {
            "set it back with kafka-configs.sh".to_owned()
        };
        self.warn(format!(
            "topic {to} gets {RETENTION}={held} instead of {normal}, so that the old records last until {until:.0}; after that, {release}"
        ));
        self.report.hold = Some(hold);
        Ok(())
    }

    /// The backup's settings of the topic, without a hold that was in force then.
    pub(super) fn original_settings(&self) -> Settings {
        let mut settings = self.topic.config.clone();
        if self.backup.manifest().is_capture() {
            kbo_kafka::settings::portable::of_topic(&mut settings);
        }
        let mut holds = self.backup.manifest().holds.iter();
        if let Some(hold) = holds.find(|hold| hold.topic == self.replay.topic) {
            settings.remove(RETENTION);
            settings.extend(hold.original_ms.map(|ms| (RETENTION.to_owned(), ms.to_string())));
        }
        settings
    }

    /// Refuses a topic that exists, if its retention would delete some of the records. Its fullest partition has `held` records already.
    pub(super) fn is_kept_by(&self, settings: &Settings, held: u64) -> Result<(), Error> {
        self.keeps_records(settings, held, |name| {
            format!("raise its {name} with kafka-configs.sh, or name a new topic with --to")
        })
    }

    /// `remedy` says how to lift a setting.
    fn keeps_records(&self, settings: &Settings, held: u64, remedy: fn(&str) -> String) -> Result<(), Error> {
        if self.replay.lets_expire || !has_policy(settings, "delete") {
            return Ok(());
        }
        let to = self.to;
        let refuse = |text: String, name: &str| {
            Err(refused(text).hint(format!("{}; --let-expire writes the records anyway", remedy(name))))
        };
        match number(settings, RETENTION) {
            None if self.oldest().is_some() => {
                let text = format!(
                    "the principal lacks DESCRIBE_CONFIGS or the brokers are older than 2.4, so the {RETENTION} of topic {to} is unknown, and Kafka might delete the records at once"
                );
                return refuse(text, RETENTION);
            }
            Some(ms @ 0..) if self.has_record_before(self.now.saturating_sub(ms))? => {
                let text = format!(
                    "some records are older than {RETENTION}={ms} of topic {to}, so Kafka would delete them within minutes"
                );
                return refuse(text, RETENTION);
            }
            _ => {}
        }
        let limit = number(settings, SIZE);
        // A partition exceeds its limit by up to a segment, and so did the backup's.
        let is_as_before = held == 0 && self.replay.partitions.is_none() && limit == number(&self.topic.config, SIZE);
        let limit = limit.and_then(|limit| u64::try_from(limit).ok());
        match limit.zip(self.largest(held)) {
            Some((limit, bytes)) if bytes > limit && !is_as_before => {
                let text = format!(
                    "a partition grows to about {}, which is more than {SIZE}={limit} of topic {to}, so Kafka may delete the oldest records",
                    human(bytes)
                );
                refuse(text, SIZE)
            }
            _ => Ok(()),
        }
    }

    /// The replicas that are replayed and have records.
    fn replicas(&self) -> impl Iterator<Item = &Replica> {
        let replicas = self.topic.replicas();
        replicas.filter(|replica| self.replay.reads(replica.partition) && replica.records > 0)
    }

    /// A time at which the replayed records begin at the earliest, by the backup's index.
    fn oldest(&self) -> Option<i64> {
        let earliest = self.replicas().filter_map(|replica| replica.earliest);
        let earliest = earliest.filter(|time| *time >= 0).min()?;
        let times = self.replay.chosen().times.unwrap_or(i64::MIN..i64::MAX);
        Some(earliest.max(times.start)).filter(|oldest| *oldest < times.end)
    }

    /// The index also counts records that are not replayed, so the records themselves decide.
    fn has_record_before(&self, time: i64) -> Result<bool, Error> {
        let Some(oldest) = self.oldest().filter(|oldest| *oldest < time) else {
            return Ok(false);
        };
        let chosen = self.replay.chosen();
        let until = chosen.times.as_ref().map_or(time, |times| times.end.min(time));
        let chosen = Chosen {
            times: Some(oldest..until),
            ..chosen
        };
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| self.target.cancel.is_asked(),
        };
        let partitions = Vec::from_iter(self.replicas().map(|replica| replica.partition));
        let mut is_found = false;
        cat(self.backup, &self.only(&partitions), &chosen, &watch, &mut |_, _| {
            is_found = true;
            Ok(false)
        })?;
        Ok(is_found)
    }

    /// About how large the fullest partition gets, if its `held` records are like the backup's; `None` if records are chosen by their time.
    fn largest(&self, held: u64) -> Option<u64> {
        let records: u64 = self.replicas().map(|replica| replica.records).sum();
        let bytes: u64 = self.replicas().map(|replica| replica.bytes).sum();
        let before = bytes.checked_div(records)?.saturating_mul(held);
        let added = match self.replay.partitions {
            Some(count) => bytes.checked_div(count.unsigned_abs().into())?,
            None => self.replicas().map(|replica| replica.bytes).max()?,
        };
        self.replay
            .chosen()
            .times
            .is_none()
            .then(|| before.saturating_add(added))
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn records_get_a_whole_period_if_their_topic_needs_a_hold() {
        let days = |count: i64| SignedDuration::from_hours(24 * count);
        let (unset, now) = (Settings::new(), Timestamp::UNIX_EPOCH + days(1000));
        let hold = |age| Hold::of_replay("t", &unset, &unset, now, now, (now - days(age)).as_millisecond(), 1);
        assert_eq!(hold(1), None);
        let hold = hold(30).unwrap();
        assert_eq!((hold.original_ms, hold.until), (None, now + days(7)));
        assert_eq!(SignedDuration::from_millis(hold.held_ms), days(37));
    }
}
