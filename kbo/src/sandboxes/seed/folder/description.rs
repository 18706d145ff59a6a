//! What `seed.toml` says, and on which line.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;

use kbo_core::topics::Committed;
use kbo_kafka::remote::Settings;
use kbo_kafka::settings::portable;
use kbo_schemas::{LineReader, RegistryEntry, SchemaEntry};
use serde::Deserialize;
use serde_json::{Map, Value};
use toml_edit::{Document, Item};

use crate::Error;

/// A later kbo that gives a folder another meaning writes a higher number.
pub(super) const FORMAT: u32 = 1;
const QUOTES: &str = "a name with dots needs quotes, as in [topics.\"shop.orders\"]";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Description {
    format: Option<u32>,
    /// Whether its records come from a real cluster.
    pub(super) captured: bool,
    broker: Map<String, Value>,
    pub(super) topics: BTreeMap<String, TopicEntry>,
    /// By group and topic: one offset, a list, a word, or a table by partition.
    groups: BTreeMap<String, Map<String, Value>>,
    pub(super) schemas: BTreeMap<String, SchemaEntry>,
    pub(super) registry: RegistryEntry,
    #[serde(skip)]
    path: PathBuf,
    /// The line of each key, whose parts are joined by dots.
    #[serde(skip)]
    lines: BTreeMap<String, u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TopicEntry {
    pub(super) partitions: Option<u32>,
    pub(super) replicas: Option<u8>,
    pub(super) file: Option<String>,
    pub(super) start_offsets: Vec<u64>,
    pub(super) end_offsets: Vec<u64>,
    settings: Map<String, Value>,
}

/// An offset of a group in its long form, in which it may lie beyond the partition's end.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Commit {
    offset: u64,
    #[serde(default)]
    metadata: String,
}

/// Adds where each key below an item begins.
fn find_keys(item: &Item, above: &str, starts: &mut BTreeMap<usize, String>) {
    let Some(table) = item.as_table_like() else { return };
    for (name, inner) in table.iter() {
        let path = format!("{above}{name}");
        find_keys(inner, &format!("{path}."), starts);
        starts.extend(table.key(name).and_then(|key| Some((key.span()?.start, path))));
    }
}

/// Settings whose keys have no quotes are tables within tables.
fn flatten(above: &str, table: &Map<String, Value>, settings: &mut Settings) {
    let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (name, value) in table {
        let key = format!("{above}{name}");
        match value {
            Value::Object(inner) => flatten(&format!("{key}."), inner, settings),
            Value::Array(items) => drop(settings.insert(key, Vec::from_iter(items.iter().map(word)).join(","))),
            value => drop(settings.insert(key, word(value))),
        }
    }
}

impl Description {
    pub(super) fn parse(path: PathBuf, text: String) -> Result<Self, Error> {
        let breaks = Vec::from_iter(text.match_indices('\n').map(|(at, _)| at));
        let line_at = |at: usize| breaks.partition_point(|end| *end < at) as u64 + 1;
        let document = Document::parse(text).map_err(|error| {
            super::mistake(
                &path,
                error.span().map(|span| line_at(span.start)),
                format!("it is no TOML: {}", error.message()),
            )
        })?;
        if document.get("format").and_then(Item::as_integer) > Some(FORMAT.into()) {
            return Err(super::mistake(&path, None, "a later kbo has written it").hint("use a newer kbo"));
        }
        let mut starts = BTreeMap::new();
        find_keys(document.as_item(), "", &mut starts);
        let described = toml_edit::de::from_document(document).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let key = starts.range(..=at).next_back().map_or("", |(_, key)| key);
            let is_dotted = key.starts_with("topics.") && error.message().starts_with("unknown field");
            let hint = format!("Kafka's own settings go into `settings`, and {QUOTES}");
            super::mistake(&path, Some(line_at(at)), format!("field {key}: {}", error.message()))
                .maybe_hint(is_dotted.then_some(hint))
        })?;
        let lines = starts.into_iter().map(|(at, key)| (key, line_at(at))).collect();
        Ok(Self {
            path,
            lines,
            ..described
        })
    }

    pub(super) fn mistake(&self, key: &str, why: impl Display) -> Error {
        super::mistake(&self.path, self.lines.get(key).copied(), format!("field {key}: {why}"))
    }

    pub(super) fn broker_settings(&self) -> Result<Settings, Error> {
        let keys = Vec::from_iter(portable::keys_of_brokers()).join(", ");
        let settings = self.settings("broker", &self.broker, portable::of_broker);
        settings.map_err(|error| error.hint(format!("a seed can have {keys}; `kbo branch --set` takes others")))
    }

    pub(super) fn topic_settings(&self, topic: &str) -> Result<Settings, Error> {
        let Some(entry) = self.topics.get(topic) else {
            return Ok(Settings::new());
        };
        self.settings(&format!("topics.{topic}.settings"), &entry.settings, |settings| {
            drop(portable::of_topic(settings))
        })
    }

    fn settings(
        &self,
        place: &str,
        table: &Map<String, Value>,
        keep_known: fn(&mut Settings),
    ) -> Result<Settings, Error> {
        let mut given = Settings::new();
        flatten("", table, &mut given);
        let mut known = given.clone();
        keep_known(&mut known);
        match given.iter().find(|(key, _)| !known.contains_key(*key)) {
            Some((key, value)) => Err(self.mistake(
                &format!("{place}.{key}"),
                format!("a seed has no such setting, or Kafka does not take {value:?} for it"),
            )),
            None => Ok(known),
        }
    }

    /// `topics` has the offsets of each partition.
    pub(super) fn groups(
        &self,
        topics: &BTreeMap<&str, Vec<Range<i64>>>,
    ) -> Result<BTreeMap<String, Vec<Committed>>, Error> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (group, of_topics) in &self.groups {
            for (topic, offsets) in of_topics {
                let wrong = |why| self.mistake(&format!("groups.{group}.{topic}"), why);
                let partitions = topics
                    .get(topic.as_str())
                    .ok_or_else(|| wrong("the seed has no such topic".to_owned()).hint(QUOTES))?;
                let commits = commits(offsets, partitions).map_err(wrong)?;
                if commits
                    .values()
                    .any(|commit| commit.metadata.len().max(group.len()) > 32_767)
                {
                    return Err(wrong(
                        "Kafka takes no more than 32,767 bytes for a name or for metadata".to_owned(),
                    ));
                }
                let commits = commits.into_iter();
                groups
                    .entry(group.clone())
                    .or_default()
                    .extend(commits.map(|(partition, commit)| Committed {
                        topic: topic.clone(),
                        partition: i32::try_from(partition).unwrap_or(i32::MAX),
                        offset: i64::try_from(commit.offset).unwrap_or(i64::MAX),
                        epoch: -1,
                        metadata: commit.metadata,
                        time: LineReader::USUAL_TIME,
                    }));
            }
        }
        Ok(groups)
    }
}

fn commits(given: &Value, partitions: &[Range<i64>]) -> Result<BTreeMap<usize, Commit>, String> {
    const FORMS: &str = "it must be an offset, a list with one for each partition, \"start\", \"end\", or a table such as { 0 = { offset = 4 } }";
    let count = partitions.len();
    let offsets = match given {
        Value::Object(_) => {
            let commits = BTreeMap::<usize, Commit>::deserialize(given).map_err(|error| format!("{error}; {FORMS}"))?;
            return match commits.keys().next_back() {
                Some(last) if *last >= count => Err(format!("the topic has no partition {last}")),
                _ => Ok(commits),
            };
        }
        Value::String(word) if word == "start" => partitions.iter().map(|range| range.start.unsigned_abs()).collect(),
        Value::String(word) if word == "end" => partitions.iter().map(|range| range.end.unsigned_abs()).collect(),
        Value::Number(number) => vec![number.as_u64().ok_or(FORMS)?],
        list => Vec::<u64>::deserialize(list).map_err(|_| FORMS)?,
    };
    if offsets.len() != count {
        return Err(format!(
            "it must have an offset for each partition, and the topic has {count}"
        ));
    }
    let commit = |(number, offset): (usize, u64)| match partitions[number].end.unsigned_abs() {
        end if offset > end => Err(format!(
            "the offset {offset} is beyond the end of partition {number}, which is {end}"
        )),
        _ => Ok((
            number,
            Commit {
                offset,
                metadata: String::new(),
            },
        )),
    };
    offsets.into_iter().enumerate().map(commit).collect()
}
