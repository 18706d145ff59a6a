//! Retention after a restore. Kafka counts the age of a backup against its records, so topics that would lose some are *held*: their
//! `retention.ms` is extended by that age. Each record so gets the time that it had left when the backup was taken.
//!
//! A topic is held if its `cleanup.policy` contains `delete`, and the backup's age is more than a tenth of the time that its oldest segment
//! had left. With 5 days left, that is after 12 hours. A segment that had already expired gets five more minutes.
//!
//! A restore writes the holds into the metadata log before anything starts. Where it cannot, the controllers get them before the first broker
//! starts, except on combined nodes, where both start at once. A backup records the holds that are in force under `holds` in its manifest, so
//! that its restore knows the original values.

use std::collections::BTreeMap;
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::served::{Expectation, ExpectedTopic};
use crate::ids::{BackupId, RunId};
use crate::text::{human, some_of};
use crate::topics::Committed;

/// Kafka's default of both `retention.ms` and `offsets.retention.minutes`, in milliseconds.
const WEEK: i64 = 7 * 24 * 3_600_000;
/// Kafka's default of `log.retention.check.interval.ms`: all the time that a record has once it has expired.
const CHECK: i64 = 300_000;
/// How many holds of one topic are remembered. Earlier ones can come back with `kbo previous restore`.
const REMEMBERED: usize = 8;

/// An extension of a topic's retention. It is in force as long as the topic's `retention.ms` is [`Self::held_ms`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Name of the topic.
    pub topic: String,
    /// Its own `retention.ms` before any hold; `None` if it had the brokers' default.
    pub original_ms: Option<i64>,
    /// The retention that this meant.
    pub normal_ms: i64,
    /// Its `retention.ms` under the hold.
    pub held_ms: i64,
    /// By then the restored records have expired, and the hold only keeps newer ones for too long.
    pub until: Timestamp,
    /// Size of the restored records in bytes, without further replicas.
    pub bytes: u64,
}

impl Hold {
    /// The hold for a topic that a replay creates with its `own` settings, which make the `effective` ones; `None` if it needs none. The
    /// records are from a backup that was `taken` then, and begin at `oldest`, in milliseconds since 1970.
    pub fn of_replay(
        topic: &str,
        own: &BTreeMap<String, String>,
        effective: &BTreeMap<String, String>,
        taken: Timestamp,
        now: Timestamp,
        oldest: i64,
        bytes: u64,
    ) -> Option<Hold> {
        let aging = Aging {
            taken,
            now,
            defaults: Defaults::of([effective]),
            earlier: &[],
        };
        aging.hold_for_a_period(topic, &ExpectedTopic::new(own, Some((oldest, oldest)), bytes))
    }

    /// A warning if some of the holds are past their end date.
    pub fn overdue(holds: &[Hold], now: Timestamp) -> Option<String> {
        let overdue = || holds.iter().filter(|hold| hold.until <= now);
        let since = overdue().map(|hold| hold.until).min()?;
        let names: Vec<String> = overdue().map(|hold| hold.topic.clone()).collect();
        Some(format!(
            "the retention of {} is still extended for a restore, and no longer needs to be since {since:.0}; `kbo release` sets the original values again",
            some_of(&names)
        ))
    }

    /// What a result says of its holds.
    pub(crate) fn summary(holds: &[Hold]) -> Option<String> {
        let until = holds.iter().map(|hold| hold.until).max()?;
        let names: Vec<String> = holds.iter().map(|hold| hold.topic.clone()).collect();
        Some(format!(
            "the retention of {} is held until {until:.0}, after which `kbo release` sets the original values again",
            some_of(&names)
        ))
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            normal_ms,
            held_ms,
            until,
            bytes,
            ..
        } = self;
        let tenths = i128::from(*held_ms) * 10 / i128::from(*normal_ms).max(1);
        write!(
            f,
            "{topic}: retention.ms {held_ms} instead of {normal_ms} until {until:.0}; it has {}, and may grow to {}.{} times its usual size",
            human(*bytes),
            tenths / 10,
            tenths % 10
        )
    }
}

/// What a store remembers of the restores of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restores {
    /// The holds that were made, oldest first. The cluster's settings tell which are in force.
    pub holds: Vec<Hold>,
    /// The last hold of each topic that was released. It can come back with replaced data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) released: Vec<Hold>,
    /// Where restores have moved the producer ids. A cluster that is wiped forgets that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) next_producer_id: Option<i64>,
    /// The last restore whose proof has failed in a start. The data that it has replaced are not removed unasked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disproven: Option<RunId>,
    /// By run: the backup that has what its replaced data may share with the live ones. No rotation deletes it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) bases: BTreeMap<RunId, BackupId>,
    /// By run: the companions whose data it has replaced with Kafka's. Those data come back together or not at all.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) companions: BTreeMap<RunId, Vec<crate::ids::NodeName>>,
    /// The last restore, if Kafka has not been seen to serve it.
    pub unproven: Option<Unproven>,
    /// The backup of which the cluster is a copy that must not start yet: it may lack its certificates, or follow the original's brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished_copy: Option<crate::ids::BackupId>,
}

/// A restore that the next start proves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unproven {
    /// The run that has restored.
    pub run: RunId,
    pub(crate) expectation: Expectation,
    /// Whether retention and groups are left as they are: the operator wants that, or a run has seen to them.
    pub(crate) lets_expire: bool,
    /// No producer id below this may be issued.
    pub(crate) producer_floor: i64,
    /// Whether all brokers have served clients since, so that a difference is no fault of the restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_in_service: bool,
    /// The backup, whose record a proof clears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupId>,
}

impl Restores {
    pub(crate) fn remember(&mut self, holds: &[Hold]) {
        self.holds.retain(|known| !holds.contains(known));
        self.holds.extend_from_slice(holds);
        let mut left: BTreeMap<String, usize> = BTreeMap::new();
        for hold in &self.holds {
            *left.entry(hold.topic.clone()).or_default() += 1;
        }
        self.holds.retain(|hold| {
            let left = left.entry(hold.topic.clone()).or_default();
            *left -= 1;
            *left < REMEMBERED
        });
    }
}

/// The holds that are in force, given the `retention.ms` of topics. Of two with the same value, the later one counts.
pub(crate) fn in_force(holds: &[Hold], retention: impl Fn(&str) -> Option<i64>) -> Vec<Hold> {
    let matching = holds.iter().filter(|hold| retention(&hold.topic) == Some(hold.held_ms));
    let by_topic: BTreeMap<&String, &Hold> = matching.map(|hold| (&hold.topic, hold)).collect();
    by_topic.into_values().cloned().collect()
}

/// What the brokers do with topics that do not say, and with groups. If they differ, the one that deletes first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Defaults {
    /// Negative for ever.
    retention_ms: i64,
    deletes: bool,
    pub(crate) offsets_ms: i64,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            retention_ms: WEEK,
            deletes: true,
            offsets_ms: WEEK,
        }
    }
}

impl Defaults {
    /// From the settings of each broker, under the names that topics use.
    pub(crate) fn of<'a>(brokers: impl IntoIterator<Item = &'a BTreeMap<String, String>>) -> Self {
        let of_one = |settings: &BTreeMap<String, String>| {
            let number = |key: &str| settings.get(key)?.trim().parse::<i64>().ok();
            Self {
                retention_ms: number("retention.ms").unwrap_or(WEEK),
                deletes: settings.get("cleanup.policy").is_none_or(|policy| deletes(policy)),
                offsets_ms: number("offsets.retention.minutes").map_or(WEEK, |minutes| minutes.saturating_mul(60_000)),
            }
        };
        let first = |one: Self, other: Self| Self {
            retention_ms: std::cmp::min_by_key(one.retention_ms, other.retention_ms, |ms| ms.cast_unsigned()),
            deletes: one.deletes || other.deletes,
            offsets_ms: one.offsets_ms.min(other.offsets_ms),
        };
        brokers.into_iter().map(of_one).reduce(first).unwrap_or_default()
    }
}

/// A broker's retention under the names that topics use. The finest unit that is set counts (`KafkaConfig.logRetentionTimeMillis`).
pub fn topic_defaults(broker: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let in_ms = |(unit, ms): (&str, i64)| {
        let count: i64 = broker.get(&format!("log.retention.{unit}"))?.trim().parse().ok()?;
        Some(count.saturating_mul(ms).max(-1).to_string())
    };
    let units = [("ms", 1), ("minutes", 60_000), ("hours", 3_600_000)];
    let settings = [
        ("retention.ms", units.into_iter().find_map(in_ms)),
        ("cleanup.policy", broker.get("log.cleanup.policy").cloned()),
        (
            "offsets.retention.minutes",
            broker.get("offsets.retention.minutes").cloned(),
        ),
    ];
    let known = settings.into_iter();
    known
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect()
}

fn deletes(policy: &str) -> bool {
    policy.contains("delete")
}

/// The time that has passed since a backup, and the rules by which Kafka will judge it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Aging<'a> {
    pub(crate) taken: Timestamp,
    pub(crate) now: Timestamp,
    pub(crate) defaults: Defaults,
    /// The holds that were in force at the time of the backup.
    pub(crate) earlier: &'a [Hold],
}

impl Aging<'_> {
    fn age(&self) -> i64 {
        (self.now.as_millisecond() - self.taken.as_millisecond()).max(0)
    }

    /// How long something from `time` had yet to last when the backup was taken.
    fn left(&self, time: i64, retention: i64) -> i64 {
        time.saturating_add(retention)
            .saturating_sub(self.taken.as_millisecond())
    }

    /// Whether the age takes more than a tenth of this time. Without such a margin, every restore would change every topic.
    fn shortens(&self, left: i64) -> bool {
        self.age().saturating_mul(10) > left
    }

    /// The retention by time that applies to a topic with records; `None` if there is none.
    fn retention(&self, topic: &ExpectedTopic) -> Option<i64> {
        let deletes = topic.policy.as_deref().map_or(self.defaults.deletes, deletes);
        let retention = topic.retention_ms.unwrap_or(self.defaults.retention_ms);
        (deletes && retention >= 0 && topic.bytes > 0).then_some(retention)
    }

    /// The hold that a topic needs; `None` if it loses nothing.
    pub(crate) fn hold(&self, name: &str, topic: &ExpectedTopic) -> Option<Hold> {
        let retention = self.retention(topic)?;
        // If the times are unknown, records may be about to expire.
        let left = |retention| topic.times.map_or(1, |(oldest, _)| self.left(oldest, retention));
        if !self.shortens(left(retention)) {
            return None;
        }
        let earlier = self.earlier.iter().find(|hold| hold.topic == name);
        let (original_ms, normal_ms) = earlier.map_or((topic.retention_ms, retention), |hold| {
            (hold.original_ms, hold.normal_ms)
        });
        // An extension that had ended is not carried on, or they would add up.
        let has_ended = earlier.is_some_and(|hold| hold.until <= self.taken);
        let base = if has_ended { normal_ms } else { retention };
        let grace = match left(base) {
            left @ ..=0 => CHECK.saturating_sub(left),
            _ => 0,
        };
        let lasts = SignedDuration::from_millis(normal_ms.saturating_add(grace.min(CHECK)));
        Some(Hold {
            topic: name.to_owned(),
            original_ms,
            normal_ms,
            held_ms: base.saturating_add(self.age()).saturating_add(grace).max(retention),
            until: self.now.saturating_add(lasts).unwrap_or(Timestamp::MAX),
            bytes: topic.bytes,
        })
    }

    /// The same, but all records get a whole period, as if they had just been written. This is for records that are not in the segments in
    /// which they were: those of a replay, and those before a cut. Newer records in their segment may have kept them.
    pub(crate) fn hold_for_a_period(&self, name: &str, topic: &ExpectedTopic) -> Option<Hold> {
        let hold = self.hold(name, topic)?;
        let oldest = topic
            .times
            .and_then(|(oldest, _)| Timestamp::from_millisecond(oldest).ok());
        let taken = oldest.map_or(self.taken, |oldest| oldest.min(self.taken));
        Self { taken, ..*self }.hold(name, topic).or(Some(hold))
    }

    /// When a topic loses its records without a hold.
    pub(crate) fn loss(&self, name: &str, topic: &ExpectedTopic) -> String {
        let retention = self.retention(topic).unwrap_or(0);
        let when = |time: i64| match Timestamp::from_millisecond(time.saturating_add(retention)) {
            Ok(at) if at > self.now => format!("at {at:.0}"),
            _ => "within a minute of the start".to_owned(),
        };
        let Some((oldest, newest)) = topic.times else {
            return format!("{name} loses its records that are older than {retention} ms within a minute of the start");
        };
        let (first, last, size) = (when(oldest), when(newest), human(topic.bytes));
        if first == last {
            format!("{name} loses all its records ({size}) {first}")
        } else {
            format!("{name} loses its oldest records {first}, and the last ({size} in all) {last}")
        }
    }

    /// Whether a group would lose offsets. Kafka counts from the commit, or from when the last member left, which is later and is not
    /// in the index.
    pub(crate) fn expires(&self, offsets: &[Committed]) -> bool {
        let left = offsets.iter().map(|one| self.left(one.time, self.defaults.offsets_ms));
        left.filter(|left| *left > 0)
            .min()
            .is_none_or(|left| self.shortens(left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    /// The time of the backup.
    const TAKEN: i64 = 1_000_000 * HOUR;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millisecond(ms).unwrap()
    }

    fn aged(hours: i64, earlier: &[Hold]) -> Aging<'_> {
        Aging {
            taken: at(TAKEN),
            now: at(TAKEN + hours * HOUR),
            defaults: Defaults::default(),
            earlier,
        }
    }

    /// A topic whose oldest segment had this age at the backup.
    fn topic(settings: &[(&str, &str)], hours: i64) -> ExpectedTopic {
        let config = settings.iter().map(|(key, value)| ((*key).into(), (*value).into()));
        ExpectedTopic::new(&config.collect(), Some((TAKEN - hours * HOUR, TAKEN)), 1000)
    }

    #[test]
    fn records_get_the_time_that_they_had_left_however_old_the_backup_is() {
        for hours in [30, 720, 87_600] {
            let hold = aged(hours, &[]).hold("t", &topic(&[], 24)).unwrap();
            assert_eq!((hold.original_ms, hold.held_ms), (None, WEEK + hours * HOUR));
            assert_eq!(hold.until, at(TAKEN + hours * HOUR + WEEK));
        }
    }

    #[test]
    fn only_topics_that_lose_records_by_their_age_are_held() {
        let is_held = |settings: &[(&str, &str)]| aged(720, &[]).hold("t", &topic(settings, 1)).is_some();
        assert!(is_held(&[("cleanup.policy", "compact,delete")]));
        assert!(!is_held(&[("cleanup.policy", "compact")]));
        assert!(!is_held(&[("retention.ms", "-1")]));
        assert!(!is_held(&[("retention.ms", &i64::MAX.to_string())]));
        assert_eq!(aged(1, &[]).hold("t", &topic(&[], 1)), None);
        assert!(aged(1, &[]).hold("t", &topic(&[], 167)).is_some());
        let empty = ExpectedTopic::new(&BTreeMap::new(), None, 0);
        assert_eq!(aged(720, &[]).hold("t", &empty), None);
    }

    #[test]
    fn records_that_had_expired_get_the_time_of_one_check() {
        let hold = aged(2, &[]).hold("t", &topic(&[("retention.ms", "0")], 5)).unwrap();
        assert_eq!(hold.held_ms, 7 * HOUR + CHECK);
        assert_eq!(hold.until, at(TAKEN + 2 * HOUR + CHECK));
    }

    #[test]
    fn a_backup_under_a_hold_remembers_the_original_and_an_ended_hold_is_not_added() {
        let held = (WEEK + 100 * HOUR).to_string();
        let earlier = |until| Hold {
            topic: "t".to_owned(),
            original_ms: None,
            normal_ms: WEEK,
            held_ms: WEEK + 100 * HOUR,
            until: at(until),
            bytes: 0,
        };
        let again = |until| {
            let hold = aged(500, &[earlier(until)]).hold("t", &topic(&[("retention.ms", &held)], 1));
            hold.map(|hold| (hold.original_ms, hold.normal_ms, hold.held_ms))
        };
        assert_eq!(again(TAKEN - 1), Some((None, WEEK, WEEK + 500 * HOUR)));
        assert_eq!(again(TAKEN + 1), Some((None, WEEK, WEEK + 600 * HOUR)));
    }

    #[test]
    fn the_finest_unit_of_a_brokers_retention_counts() {
        let retention = |ms: &str, minutes: &str, hours: &str| {
            let set = [("ms", ms), ("minutes", minutes), ("hours", hours)];
            let broker = set.map(|(unit, value)| (format!("log.retention.{unit}"), value.to_owned()));
            topic_defaults(&broker.into()).remove("retention.ms")
        };
        assert_eq!(retention("", "", "168").unwrap(), "604800000");
        assert_eq!(retention("", "2", "168").unwrap(), "120000");
        assert_eq!(retention("5", "2", "168").unwrap(), "5");
        assert_eq!(retention("", "", "-1").unwrap(), "-1");
        assert_eq!(retention("", "", ""), None);
    }

    #[test]
    fn the_broker_that_deletes_first_counts() {
        let broker = |ms: &str| BTreeMap::from([("retention.ms".to_owned(), ms.to_owned())]);
        assert_eq!(Defaults::of(&[broker("-1"), broker("5"), broker("9")]).retention_ms, 5);
        assert_eq!(Defaults::of(&[broker("-1")]).retention_ms, -1);
        assert_eq!(Defaults::of(&[]), Defaults::default());
    }

    #[test]
    fn a_store_remembers_the_last_holds_of_each_topic() {
        let mut restores = Restores::default();
        let hold = |name, hours| aged(hours, &[]).hold(name, &topic(&[], 1)).unwrap();
        restores.remember(&[hold("other", 100)]);
        (100..120).for_each(|hours| restores.remember(&[hold("t", hours)]));
        assert_eq!(restores.holds.len(), REMEMBERED + 1);
        let live = |name: &str| (name == "t").then_some(WEEK + 119 * HOUR);
        assert_eq!(in_force(&restores.holds, live), [hold("t", 119)]);
    }
}
