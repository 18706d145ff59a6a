//! The settings of a replay's topic: those that its records need, and those that were asked for.

use kbo_kafka::remote::Settings;

use super::map::{FinalSettings, Map};
use super::topic::refused;
use super::{Replayer, of_kafka};
use crate::Error;

pub(super) const RETENTION: &str = "retention.ms";
const POLICY: &str = "cleanup.policy";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const UNLIMITED: &str = "9223372036854775807";

impl Replayer<'_> {
    pub(super) fn keeps_timestamps(&self, settings: &Settings) -> Result<(), Error> {
        match settings.get(TIMESTAMP_TYPE).map(String::as_str) {
            Some("LogAppendTime") => {
                Err(
                    refused(format!("topic {} would replace the timestamps of the records", self.to)).hint(format!(
                        "set its {TIMESTAMP_TYPE} to CreateTime during the replay, or name a new topic with --to"
                    )),
                )
            }
            _ => Ok(()),
        }
    }

    /// Refuses a `--set` that a topic which exists does not have. `earlier` is the map of a replay that continues.
    pub(super) fn has_settings(&mut self, settings: &Settings, earlier: Option<&Map>) -> Result<(), Error> {
        let (to, asked) = (self.to, &self.replay.settings);
        // What the first run was asked for is settled, even if somebody has had to change it since.
        let is_new = |(name, value): &(&String, &String)| earlier.is_none_or(|map| map.set.get(*name) != Some(*value));
        let coming = earlier
            .filter(|map| !map.is_done)
            .and_then(|map| map.afterwards.as_ref());
        for (name, value) in asked.iter().filter(is_new) {
            let is_met = match coming.and_then(|coming| coming.get(name)) {
                Some(coming) => coming.as_deref().unwrap_or_default() == value,
                None if value.is_empty() => {
                    let own = self.target.remote.own_settings(to).map_err(of_kafka)?;
                    !own.contains_key(name)
                }
                None => settings.get(name) == Some(value),
            };
            let text = format!("topic {to} exists with another {name}, and --set only applies to a new topic");
            match earlier {
                _ if is_met => {}
                Some(_) => {
                    let hint = format!("continue the replay without --set {name}, and change it with kafka-configs.sh");
                    return Err(refused(text).hint(hint));
                }
                // Leaving out a setting of the backup asks nothing of this topic.
                None if value.is_empty() => self.warn(text),
                None => {
                    return Err(refused(text).hint("change it with kafka-configs.sh, or name a new topic with --to"));
                }
            }
        }
        for (name, value) in earlier.iter().flat_map(|map| &map.set) {
            if !asked.contains_key(name) {
                self.warn(format!(
                    "the replay began with --set {name}={value}, and that is not taken back"
                ));
            }
        }
        Ok(())
    }

    /// For a principal that may not read the cluster's defaults: makes a new topic's timestamps independent of them. Returns the settings
    /// that it is taken to have.
    pub(super) fn without_defaults(&mut self, own: &mut Settings, has_future: bool) -> Result<Settings, Error> {
        let to = self.to;
        // ALTER_CONFIGS would imply DESCRIBE_CONFIGS.
        let lifted = admit_timestamps(&mut own.clone(), own, has_future);
        if !lifted.is_empty() {
            let names: Vec<&str> = lifted.keys().map(String::as_str).collect();
            let text = format!(
                "topic {to} would replace or refuse the timestamps of the records, and the principal may not change its {} afterwards",
                names.join(" and ")
            );
            return Err(refused(text).hint(format!(
                "give it DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic, or add --set {}=",
                names.join("= --set ")
            )));
        }
        if own.insert(TIMESTAMP_TYPE.to_owned(), "CreateTime".to_owned()).is_none() {
            self.warn(format!(
                "the principal lacks DESCRIBE_CONFIGS or the brokers are older than 2.4, so the cluster's defaults are unknown: topic {to} gets {TIMESTAMP_TYPE}=CreateTime, and keeps it"
            ));
        }
        let mut assumed = own.clone();
        assumed.entry(POLICY.to_owned()).or_insert_with(|| "delete".to_owned());
        Ok(assumed)
    }
}

/// Overrides the settings with which Kafka would replace or refuse the timestamps of the backup. Returns how to take that back.
pub(super) fn admit_timestamps(own: &mut Settings, effective: &Settings, has_future: bool) -> FinalSettings {
    let needed = [
        (TIMESTAMP_TYPE, "CreateTime"),
        ("message.timestamp.difference.max.ms", UNLIMITED),
        ("message.timestamp.before.max.ms", UNLIMITED),
    ];
    let needed = needed
        .into_iter()
        .chain(has_future.then_some(("message.timestamp.after.max.ms", UNLIMITED)));
    needed
        .filter(|(name, value)| effective.get(*name).is_some_and(|effective| effective != value))
        .map(|(name, value)| (name.to_owned(), own.insert(name.to_owned(), value.to_owned())))
        .collect()
}

pub(super) fn number(settings: &Settings, name: &str) -> Option<i64> {
    settings.get(name)?.parse().ok()
}

pub(super) fn has_policy(settings: &Settings, policy: &str) -> bool {
    settings.get(POLICY).is_some_and(|all| all.contains(policy))
}
