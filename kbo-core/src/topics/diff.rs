//! What differs between two pictures.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::contents::{ClusterContents, Topic, is_internal};
use super::holdings::Committed;
use crate::text::counted;

/// Something that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The kind of thing that differs.
    pub subject: Subject,
    /// Name of the thing that differs.
    pub name: String,
    /// What the first picture shows; `None` if it is not there.
    pub first: Option<String>,
    /// What the second one shows.
    pub second: Option<String>,
}

/// What can differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// A topic is there, or has another id because it was created again.
    Topic,
    /// The number of its partitions.
    Partitions,
    /// The number of replicas of each partition.
    Replicas,
    /// A setting of a topic.
    Config,
    /// First and last offset of a partition.
    Offsets,
    /// An offset that a consumer group has committed.
    Group,
    /// An ACL that only one side has.
    Acl,
    /// The credentials of a user.
    User,
}

impl Subject {
    /// Its name in lower case, such as `partitions`.
    pub fn as_str(self) -> &'static str {
        match self {
            Subject::Topic => "topic",
            Subject::Partitions => "partitions",
            Subject::Replicas => "replicas",
            Subject::Config => "config",
            Subject::Offsets => "offsets",
            Subject::Group => "group",
            Subject::Acl => "acl",
            Subject::User => "user",
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Compares two pictures. Kafka's own topics are left out: they change with every start.
pub fn diff(first: &ClusterContents, second: &ClusterContents) -> Vec<Difference> {
    let mut found = Differences::default();
    for (name, one, other) in joined(&first.topics, &second.topics) {
        if is_internal(name) {
            continue;
        }
        match (one, other) {
            (Some(one), Some(other)) => found.topic(name, one, other),
            (one, other) => found.add(Subject::Topic, name, one.map(summary), other.map(summary)),
        }
    }
    for (name, one, other) in joined(&first.groups, &second.groups) {
        found.group(name, one, other);
    }
    for acl in first.acls.symmetric_difference(&second.acls) {
        let shown = |acls: &BTreeSet<_>| acls.contains(acl).then(|| "set".to_owned());
        found.add(Subject::Acl, &acl.to_string(), shown(&first.acls), shown(&second.acls));
    }
    for (name, one, other) in joined(&first.users, &second.users) {
        let none = BTreeMap::new();
        for (mechanism, one, other) in joined(one.unwrap_or(&none), other.unwrap_or(&none)) {
            let changed = if one.is_some() && other.is_some() {
                "changed"
            } else {
                "set"
            };
            if one != other {
                let name = format!("{name} {mechanism}");
                let (one, other) = (one.map(|_| "set".to_owned()), other.map(|_| changed.to_owned()));
                found.add(Subject::User, &name, one, other);
            }
        }
    }
    found.0
}

fn summary(topic: &Topic) -> String {
    counted(topic.partitions.len(), "partition")
}

#[derive(Default)]
struct Differences(Vec<Difference>);

impl Differences {
    fn add(&mut self, subject: Subject, name: &str, first: Option<String>, second: Option<String>) {
        self.0.push(Difference {
            subject,
            name: name.to_owned(),
            first,
            second,
        });
    }

    /// Adds what both have, if it differs.
    fn compare<T: PartialEq + ToString>(&mut self, subject: Subject, name: &str, one: T, other: T) {
        if one != other {
            self.add(subject, name, Some(one.to_string()), Some(other.to_string()));
        }
    }

    fn topic(&mut self, name: &str, one: &Topic, other: &Topic) {
        if let (Some(one), Some(other)) = (&one.id, &other.id) {
            self.compare(Subject::Topic, name, format!("id {one}"), format!("id {other}"));
        }
        self.compare(Subject::Partitions, name, one.partitions.len(), other.partitions.len());
        self.compare(Subject::Replicas, name, one.replication(), other.replication());
        for (key, one, other) in joined(&one.config, &other.config) {
            if one != other {
                self.add(Subject::Config, &format!("{name} {key}"), one.cloned(), other.cloned());
            }
        }
        for (number, one, other) in joined(&one.partitions, &other.partitions) {
            let replica = |held: &super::Held| (held.replica.start, held.replica.end);
            let offsets = |partition: Option<&super::Partition>| partition?.held.as_ref().map(replica);
            let (one, other) = (offsets(one), offsets(other));
            if one != other {
                let shown = |offsets: Option<(i64, i64)>| offsets.map(|(start, end)| format!("{start}..{end}"));
                self.add(Subject::Offsets, &format!("{name}-{number}"), shown(one), shown(other));
            }
        }
    }

    fn group(&mut self, name: &str, one: Option<&Vec<Committed>>, other: Option<&Vec<Committed>>) {
        let offsets = |committed: Option<&Vec<Committed>>| -> BTreeMap<(String, i32), i64> {
            let committed = committed.into_iter().flatten();
            committed
                .map(|committed| ((committed.topic.clone(), committed.partition), committed.offset))
                .collect()
        };
        for ((topic, partition), one, other) in joined(&offsets(one), &offsets(other)) {
            if one != other {
                let shown = |offset: Option<&i64>| offset.map(i64::to_string);
                let name = format!("{name} {topic}-{partition}");
                self.add(Subject::Group, &name, shown(one), shown(other));
            }
        }
    }
}

/// What two maps have under each of their keys.
fn joined<'a, K: Ord, V>(
    one: &'a BTreeMap<K, V>,
    other: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let keys: BTreeSet<&K> = one.keys().chain(other.keys()).collect();
    keys.into_iter().map(|key| (key, one.get(key), other.get(key)))
}
