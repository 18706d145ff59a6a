//! Decides whether a replay begins, continues or is refused, and creates its topic.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use kbo_core::run::report::Outcome;
use kbo_core::text::{agreeing, counted};
use kbo_kafka::remote::{Edge, LiveTopic, NewTopic, Settings};

use super::audit::Audit;
use super::map::{Line, Map, Maps};
use super::settings::{admit_timestamps, has_policy, number};
use super::tail::Tail;
use super::{Existing, Replayer, groups, of_kafka};
use crate::Error;

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Time for the brokers to append what a killed replay had already sent.
const SETTLING: Duration = Duration::from_secs(2);

/// A topic that records can be written to.
pub(super) struct Ready {
    pub(super) map: Map,
    /// One for each partition.
    pub(super) tails: Vec<Tail>,
    pub(super) settings: Settings,
    pub(super) is_resumed: bool,
}

impl Replayer<'_> {
    pub(super) fn prepare(&mut self, maps: &Maps) -> Result<Ready, Error> {
        let Some(live) = self.target.remote.topic(self.to).map_err(of_kafka)? else {
            return self.create(maps);
        };
        let settings = self.target.remote.settings(self.to).map_err(of_kafka)?;
        match self.earlier(maps, &live)? {
            // It ended between the creation of the topic and the first record.
            Some(map) if map.topic_id.is_none() && map.afterwards.is_some() => {
                let ends = self.admit(&live, &settings, None)?;
                self.has_settings(&settings, Some(&map))?;
                begin(map, live, ends, settings)
            }
            Some(map) if map.topic_id.is_some() && self.continues(&map)? => self.resume(map, settings),
            _ if self.replay.existing == Existing::Refuse => Err(refused(format!("topic {} exists already", self.to))
                .hint("name a new topic with --to, or leave out --create")),
            earlier => {
                self.overtakes_none(maps, &live)?;
                let ends = self.admit(&live, &settings, earlier.as_ref().filter(|map| map.is_done))?;
                self.has_settings(&settings, None)?;
                begin(self.new_map(maps)?, live, ends, settings)
            }
        }
    }

    /// The newest map of the same replay that still counts.
    fn earlier(&mut self, maps: &Maps, live: &LiveTopic) -> Result<Option<Map>, Error> {
        let (own, mut void) = (self.selection(), None);
        let same = maps.all()?.into_iter().filter(|(selection, _)| *selection == own);
        for (age, (_, path)) in same.enumerate() {
            let map = Map::open(path)?;
            match &map.topic_id {
                None if age == 0 => return Ok(Some(map)),
                Some(id) if *id == live.id => {}
                _ => continue,
            }
            match self.audit(&map)? {
                Audit::All => return Ok(Some(map)),
                Audit::Some(place) => return Err(self.lost(Outcome::Refused, &map, place)),
                // The map stays: another restore may bring its records back.
                Audit::Gone => void = void.or(Some(map.path)),
            }
        }
        if let Some(path) = void {
            self.warn(format!(
                "topic {} no longer has the records of the earlier replay, as after a restore: {} does not count",
                self.to,
                path.display()
            ));
        }
        Ok(None)
    }

    fn new_map(&self, maps: &Maps) -> Result<Map, Error> {
        maps.begin(self.selection(), self.replay.settings.clone())
    }

    /// Whether an earlier replay has left something to do. Groups can be asked for afterwards.
    fn continues(&self, map: &Map) -> Result<bool, Error> {
        let groups = groups::committed(self.contents, self.replay);
        let is_left = !map.is_done || groups.keys().any(|group| !map.groups.contains(*group));
        Ok(is_left || self.is_one_of_several && (map.records() == 0 || !self.logs()?.iter().all(Range::is_empty)))
    }

    /// Refuses to repeat the records of an interrupted replay because an option differs, or `latest` is another backup by now.
    fn overtakes_none(&self, maps: &Maps, live: &LiveTopic) -> Result<(), Error> {
        match maps.unfinished(&self.selection(), &live.id)? {
            Some(map) => Err(refused(format!(
                "a replay of backup {} into topic {} is not complete",
                map.backup, self.to
            ))
            .hint(format!(
                "continue it with the backup and the options in the first line of {}, or delete that file to give it up",
                map.path.display()
            ))),
            None => Ok(()),
        }
    }

    fn create(&mut self, maps: &Maps) -> Result<Ready, Error> {
        let remote = &self.target.remote;
        let least = if self.backup.manifest().means_single_replicas() {
            1
        } else {
            2
        };
        let replication = i16::try_from(self.topic.replication())
            .ok()
            .filter(|count| *count >= least)
            .unwrap_or(-1);
        let mut new = NewTopic {
            name: self.to.to_owned(),
            partitions: self.partitions(),
            replication,
            settings: self.original_settings(),
        };
        for (name, value) in &self.replay.settings {
            match value.is_empty() {
                true => new.settings.remove(name),
                false => new.settings.insert(name.clone(), value.clone()),
            };
        }
        let mut settings = remote.rehearse(&mut new).map_err(|error| {
            let hint = error.hint.clone();
            of_kafka(error)
                .hint("--set NAME=VALUE changes a setting, and --set NAME= leaves it out")
                .maybe_hint(hint)
        })?;
        let latest = self.topic.replicas().filter_map(|replica| replica.latest).max();
        let has_future = latest > Some(self.now);
        if settings.is_empty() {
            settings = self.without_defaults(&mut new.settings, has_future)?;
        }
        self.hold(&mut new.settings, &mut settings)?;
        let replicas = new.replication;
        if replicas < replication {
            let mut text = format!(
                "the cluster has too few brokers: topic {} gets a replication factor of {replicas} instead of {replication}",
                self.to
            );
            if number(&settings, MIN_IN_SYNC) > Some(replicas.into()) {
                new.settings.insert(MIN_IN_SYNC.to_owned(), replicas.to_string());
                text += &format!(", and {MIN_IN_SYNC}={replicas}");
            }
            self.warn(text);
        }
        let afterwards = admit_timestamps(&mut new.settings, &settings, has_future);
        let mut map = self.new_map(maps)?;
        map.note(Line::Create(afterwards))?;
        let live = remote.create(&new).map_err(of_kafka)?;
        // This waits until the leaders have their logs.
        let ends = remote.offsets(self.to, Edge::End).map_err(of_kafka)?;
        begin(map, live, ends, settings)
    }

    /// Checks a topic that exists. Returns its end offsets. `done` is an earlier replay of the same records into it.
    fn admit(&mut self, live: &LiveTopic, settings: &Settings, done: Option<&Map>) -> Result<Vec<i64>, Error> {
        let (to, replay) = (self.to, self.replay);
        let logs = self.logs()?;
        let written = (0..)
            .zip(&logs)
            .filter(|(partition, _)| replay.partitions.is_some() || replay.reads(*partition));
        let held = written.map(|(_, log)| log.end.abs_diff(log.start)).max().unwrap_or(0);
        if held > 0 {
            appendable(to, settings, done)?;
        }
        if logs.iter().any(|log| !log.is_empty()) && replay.existing != Existing::Append {
            return Err(refused(format!("topic {to} is not empty"))
                .hint("name a new topic with --to, or add the records after the existing ones with --append"));
        }
        let (has, needs) = (live.leaders.len(), self.partitions());
        if has != needs as usize {
            let (partitions, them) = (counted(has, "partition"), agreeing(has, "it|them"));
            return Err(refused(format!("topic {to} has {partitions} instead of {needs}"))
                .hint(format!("--partitions {has} spreads the records over {them} by key")));
        }
        self.keeps_timestamps(settings)?;
        self.is_kept_by(settings, held)?;
        if held > 0 {
            self.skips_nothing(&logs, &BTreeSet::new())?;
            if let Some(bytes @ 0..) = number(settings, "retention.bytes") {
                self.warn(format!("topic {to} has retention.bytes={bytes}: Kafka deletes its oldest records if a partition grows beyond that"));
            }
        }
        Ok(logs.iter().map(|log| log.end).collect())
    }

    /// Refuses to move a group to the replayed records if it has not read those that the partitions had `before`. Some groups are `set`.
    fn skips_nothing(&self, before: &[Range<i64>], set: &BTreeSet<String>) -> Result<(), Error> {
        let (to, is_spread) = (self.to, self.replay.partitions.is_some());
        for (group, moved) in groups::committed(self.contents, self.replay) {
            if set.contains(group) || before.iter().all(Range::is_empty) {
                continue;
            }
            let now = self.target.remote.committed(group, to).map_err(of_kafka)?;
            for (partition, log) in (0..).zip(before) {
                let next = now.get(&partition).map_or(log.start, |offset| log.start.max(*offset));
                if next < log.end && (is_spread || moved.contains_key(&partition)) {
                    let text = format!(
                        "the group {group} would skip the records that {to}-{partition} has from offset {next} to {}",
                        log.end
                    );
                    let hint = "let the group read them, or move it past them with kafka-consumer-groups.sh, or leave out --groups";
                    return Err(refused(text).hint(hint));
                }
            }
        }
        Ok(())
    }

    fn resume(&mut self, map: Map, settings: Settings) -> Result<Ready, Error> {
        self.has_settings(&settings, Some(&map))?;
        if !map.is_full {
            self.keeps_timestamps(&settings)?;
            self.is_kept_by(&settings, 0)?;
            // Once every leader answers, it also works on the requests that it had before.
            self.logs()?;
            std::thread::sleep(SETTLING);
        }
        let logs = self.logs()?;
        let before = logs.iter().zip(map.partitions.values());
        let before = Vec::from_iter(before.map(|(log, filled)| log.start..filled.begin));
        self.skips_nothing(&before, &map.groups)?;
        let mut tails = vec![];
        for (partition, filled) in &map.partitions {
            let log = logs.get(*partition as usize).unwrap_or(&(0..0));
            if log.end < filled.next {
                return Err(self.lost(Outcome::Refused, &map, (*partition, log.end)));
            }
            tails.push(Tail::new(filled.next..log.end, log.start));
        }
        Ok(Ready {
            map,
            tails,
            settings,
            is_resumed: true,
        })
    }

    /// The offsets that each partition has now.
    pub(super) fn logs(&self) -> Result<Vec<Range<i64>>, Error> {
        let offsets = |edge| self.target.remote.offsets(self.to, edge).map_err(of_kafka);
        Ok(offsets(Edge::Start)?
            .into_iter()
            .zip(offsets(Edge::End)?)
            .map(|(start, end)| start..end)
            .collect())
    }

    fn partitions(&self) -> i32 {
        let of_backup = self
            .topic
            .partitions
            .keys()
            .last()
            .map_or(1, |last| last.saturating_add(1));
        self.replay.partitions.unwrap_or(of_backup)
    }
}

/// Checks that records can go behind those that topic `to` has. `done` is an earlier replay of the same records into it.
pub(super) fn appendable(to: &str, settings: &Settings, done: Option<&Map>) -> Result<(), Error> {
    if let Some(map) = done {
        let text = format!("topic {to} is not empty: these records were replayed into it before");
        return Err(refused(text).hint(format!(
            "to write them a second time, name a new topic with --to, or delete {} and use --append",
            map.path.display()
        )));
    }
    if has_policy(settings, "compact") {
        let text = format!("topic {to} is compacted and not empty: old values would replace its current ones");
        return Err(refused(text).hint("name a new topic with --to"));
    }
    Ok(())
}

fn begin(mut map: Map, live: LiveTopic, ends: Vec<i64>, settings: Settings) -> Result<Ready, Error> {
    let tails = ends.iter().map(|end| Tail::new(*end..*end, *end)).collect();
    map.note(Line::Topic { id: live.id, ends })?;
    Ok(Ready {
        map,
        tails,
        settings,
        is_resumed: false,
    })
}

pub(super) fn refused(text: String) -> Error {
    Error::new(Outcome::Refused, text)
}
