//! What a registry has. As JSON, [`Schemas`] is the file `schemas.json` of a capture, so later versions must read what it writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use kbo_core::text::{clip, one_line};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::avro::{self, Avro};
use crate::frame::{SchemaName, Side};
use crate::json_schema::Validator;
use crate::protobuf::Protobuf;

/// Bytes of one schema.
pub(crate) const MOST_TEXT: usize = 1 << 20;
/// Bytes of all schemas together.
pub const MOST_BYTES: usize = 256 << 20;
/// What a schema or a version counts for, besides its texts.
const OVERHEAD: usize = 512;
/// The schemas that one may need, and the length of a chain of them.
const MOST_REFERENCES: usize = 1000;
const MOST_DEPTH: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("{0}")]
    Invalid(String),
    /// The text says what, and what the limit is.
    #[error("kbo takes no {0}")]
    BeyondLimit(&'static str),
    #[error("it refers to version {version} of the subject {subject:?}, which is not there")]
    MissingReference { subject: String, version: i32 },
}

impl SchemaError {
    /// The libraries quote whole schemas in their errors.
    pub(crate) fn invalid(why: impl ToString) -> Self {
        Self::Invalid(clip(&one_line(&why.to_string()), 400).into_owned())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Schemas {
    pub(crate) schemas: BTreeMap<i32, Arc<Schema>>,
    pub(crate) subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    /// By subject. Those of the whole registry have the empty name.
    pub(crate) configs: BTreeMap<String, Config>,
    /// No new schema gets this id or a lower one, because records may name those.
    pub(crate) last_id: i32,
    /// The records of the topic `_schemas` from this offset on are still to be applied.
    pub topic_offset: i64,
    /// What counts against [`MOST_BYTES`].
    #[serde(skip)]
    bytes: usize,
}

impl std::fmt::Debug for Schemas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Schemas").field(&self.schemas.keys()).finish()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) id: i32,
    /// Whether it is hidden from lists. Its id can still be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) deleted: bool,
}

/// A schema, with the names that the API gives its fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Schema {
    /// Protobuf may also be a descriptor in base64.
    #[serde(rename = "schema")]
    pub(crate) text: String,
    #[serde(rename = "schemaType", default, deserialize_with = "or_default")]
    pub(crate) kind: Kind,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<Reference>,
    /// Only clients interpret this and the rules.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) metadata: Value,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) rule_set: Value,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) guid: Uuid,
    #[serde(skip)]
    normal_form: OnceLock<Option<String>>,
    #[serde(skip)]
    parsed: OnceLock<Result<Parsed, SchemaError>>,
}

fn or_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Kind {
    /// kafkajs sends the empty text.
    #[default]
    #[serde(alias = "")]
    Avro,
    Protobuf,
    Json,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// What the schema calls it: a type, a file or a URL.
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    #[serde(default, alias = "compatibility", skip_serializing_if = "Option::is_none")]
    pub(crate) compatibility_level: Option<Level>,
    /// It changes nothing: schemas are always compared by their normal forms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) normalize: Option<bool>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

/// A schema with all that it refers to.
pub(crate) enum Parsed {
    Avro(Avro),
    Protobuf(Protobuf),
    /// Its data are JSON already.
    Json,
}

/// The name and the text of a schema that another one needs.
pub(crate) type Import<'a> = (&'a str, &'a str);

impl Schema {
    fn size(&self) -> usize {
        let rest = json!([self.references, self.metadata, self.rule_set]).to_string();
        self.text.len() + rest.len()
    }

    pub(crate) fn check_size(&self) -> Result<(), SchemaError> {
        if self.size() > MOST_TEXT {
            return Err(SchemaError::BeyondLimit("schema of more than 1 MiB"));
        }
        Ok(())
    }
}

impl Schemas {
    /// Reads the file of a capture.
    pub fn from_json(bytes: &[u8]) -> Result<Self, SchemaError> {
        serde_json::from_slice::<Self>(bytes)
            .map_err(SchemaError::invalid)?
            .checked()
    }

    pub fn to_json(&self) -> Vec<u8> {
        // All its keys are texts or numbers.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// The same, if it is within the limits and each version has its schema.
    pub fn checked(self) -> Result<Self, SchemaError> {
        let mut checked = Self {
            configs: self.configs,
            last_id: self.last_id.max(0),
            topic_offset: self.topic_offset,
            ..Self::default()
        };
        for (id, schema) in self.schemas {
            checked.add_shared(id, schema)?;
        }
        for (subject, versions) in self.subjects {
            for (number, version) in versions {
                checked.add_version(&subject, number, version)?;
            }
        }
        Ok(checked)
    }

    pub fn len(&self) -> usize {
        self.schemas.len()
    }

    pub fn is_empty(&self) -> bool {
        self.schemas.is_empty()
    }

    pub fn has_settings(&self) -> bool {
        !self.configs.is_empty()
    }

    /// Adds a schema, unless the id has one. Registries before Confluent's 8.0 have no GUIDs, so it gets one that follows from it.
    pub(crate) fn add(&mut self, id: i32, mut schema: Schema) -> Result<(), SchemaError> {
        if schema.guid.is_nil() {
            let sum = kbo_disk::hash::of(json!([id, schema]).to_string().as_bytes()).0;
            schema.guid = Uuid::from_bytes(std::array::from_fn(|at| sum[at]));
        }
        self.add_shared(id, Arc::new(schema))
    }

    fn add_shared(&mut self, id: i32, schema: Arc<Schema>) -> Result<(), SchemaError> {
        self.last_id = self.last_id.max(id);
        if !self.schemas.contains_key(&id) {
            schema.check_size()?;
            self.reserve(schema.size())?;
            self.schemas.insert(id, schema);
        }
        Ok(())
    }

    pub(crate) fn add_version(&mut self, subject: &str, number: i32, version: Version) -> Result<(), SchemaError> {
        if !self.schemas.contains_key(&version.id) {
            return Err(SchemaError::invalid(format!(
                "version {number} of the subject {subject:?} has no schema"
            )));
        }
        self.reserve(subject.len())?;
        self.subjects
            .entry(subject.to_owned())
            .or_default()
            .insert(number, version);
        Ok(())
    }

    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), SchemaError> {
        if self.bytes + bytes + OVERHEAD > MOST_BYTES {
            return Err(SchemaError::BeyondLimit("registry with more than 256 MiB of schemas"));
        }
        self.bytes += bytes + OVERHEAD;
        Ok(())
    }

    /// Removes a version for good. Its schema stays.
    pub(crate) fn remove_version(&mut self, subject: &str, number: i32) -> Option<Version> {
        let versions = self.subjects.get_mut(subject)?;
        let removed = versions.remove(&number);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        removed
    }

    pub(crate) fn id_of(&self, name: SchemaName) -> Option<i32> {
        match name {
            SchemaName::Id(id) => self.schemas.contains_key(&id).then_some(id),
            SchemaName::Guid(guid) => self.schemas.iter().find(|(_, one)| one.guid == guid).map(|(id, _)| *id),
        }
    }

    /// The ids of the latest schemas for the keys and the values of a topic.
    pub fn of_topic(&self, topic: &str) -> [Option<i32>; 2] {
        Side::BOTH.map(|side| {
            let versions = self.subjects.get(&format!("{topic}-{}", side.name()))?;
            versions
                .values()
                .rfind(|version| !version.deleted)
                .map(|version| version.id)
        })
    }

    /// All versions, with their subjects and numbers.
    pub(crate) fn versions(&self) -> impl Iterator<Item = (&str, i32, Version)> {
        let subjects = self.subjects.iter();
        subjects.flat_map(|(subject, all)| all.iter().map(|(number, one)| (subject.as_str(), *number, *one)))
    }

    /// The number and the version that a reference means; -1 is the latest.
    pub(crate) fn referred(&self, reference: &Reference) -> Result<(i32, Version), SchemaError> {
        let versions = self.subjects.get(&reference.subject);
        let found = versions.and_then(|all| match reference.version {
            -1 => all.iter().rfind(|(_, version)| !version.deleted),
            number => all.get_key_value(&number),
        });
        let found = found.map(|(number, version)| (*number, *version));
        found.ok_or_else(|| SchemaError::MissingReference {
            subject: reference.subject.clone(),
            version: reference.version,
        })
    }

    /// All that a schema needs, each after what it needs itself.
    pub(crate) fn imports<'a>(&'a self, schema: &'a Schema) -> Result<Vec<Import<'a>>, SchemaError> {
        let mut imports = vec![];
        self.collect_imports(schema, 0, &mut BTreeSet::new(), &mut imports)?;
        if imports.iter().map(|(_, text)| text.len()).sum::<usize>() > 8 * MOST_TEXT {
            return Err(SchemaError::BeyondLimit("schema whose references have more than 8 MiB"));
        }
        Ok(imports)
    }

    fn collect_imports<'a>(
        &'a self,
        schema: &'a Schema,
        depth: usize,
        seen: &mut BTreeSet<(&'a str, i32)>,
        imports: &mut Vec<Import<'a>>,
    ) -> Result<(), SchemaError> {
        for reference in &schema.references {
            let id = self.referred(reference)?.1.id;
            if !seen.insert((&reference.name, id)) {
                continue;
            }
            if depth == MOST_DEPTH || seen.len() > MOST_REFERENCES {
                return Err(SchemaError::BeyondLimit(
                    "schema with more than 1,000 references, or with a chain of more than 32",
                ));
            }
            self.collect_imports(&self.schemas[&id], depth + 1, seen, imports)?;
            imports.push((&reference.name, &self.schemas[&id].text));
        }
        Ok(())
    }

    pub(crate) fn parsed<'a>(&self, schema: &'a Schema) -> Result<&'a Parsed, SchemaError> {
        let parse = || match schema.kind {
            Kind::Avro => Avro::parse(&schema.text, &self.imports(schema)?).map(Parsed::Avro),
            Kind::Protobuf => Protobuf::parse(&schema.text, &self.imports(schema)?).map(Parsed::Protobuf),
            Kind::Json => Ok(Parsed::Json),
        };
        schema.parsed.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    /// Refuses what a registry would not take today. Those that it has may be older than its rules.
    pub(crate) fn validate(&self, schema: &Schema) -> Result<(), SchemaError> {
        schema.check_size()?;
        if schema.text.trim().is_empty() {
            return Err(SchemaError::invalid("it is empty"));
        }
        match schema.kind {
            Kind::Avro => avro::validate(&schema.text, &self.imports(schema)?),
            Kind::Protobuf => self.parsed(schema).map(drop),
            Kind::Json => Validator::new(&schema.text, &self.imports(schema)?).map(drop),
        }
    }

    /// A text that all spellings of a schema share; `None` if it cannot be parsed.
    pub(crate) fn normal_form<'a>(&self, schema: &'a Schema) -> Option<&'a str> {
        let normalise = || match schema.kind {
            Kind::Avro => avro::normal_form(&schema.text, &self.imports(schema).ok()?),
            Kind::Protobuf => Some(Protobuf::parse(&schema.text, &self.imports(schema).ok()?).ok()?.text()),
            Kind::Json => Some(serde_json::from_str::<Value>(&schema.text).ok()?.to_string()),
        };
        schema.normal_form.get_or_init(normalise).as_deref()
    }

    /// Whether two of its schemas differ only in their spelling, their metadata and their rules.
    pub(crate) fn are_equal(&self, one: &Schema, other: &Schema) -> bool {
        one.kind == other.kind
            && one.references.len() == other.references.len()
            && one
                .references
                .iter()
                .all(|reference| other.references.contains(reference))
            && (one.text == other.text
                || self
                    .normal_form(one)
                    .is_some_and(|form| Some(form) == self.normal_form(other)))
    }

    /// Whether a schema of its own and one of another registry are equal, with all that they refer to.
    pub(crate) fn agree(&self, own: &Schema, registry: &Self, other: &Schema) -> bool {
        let mut pairs = vec![(own, other)];
        let mut seen = BTreeSet::new();
        while let Some((own, other)) = pairs.pop() {
            let is_equal = own.text == other.text
                || self
                    .normal_form(own)
                    .is_some_and(|form| Some(form) == registry.normal_form(other));
            if !is_equal || own.kind != other.kind || own.references.len() != other.references.len() {
                return false;
            }
            for reference in &own.references {
                let theirs = other.references.iter().find(|theirs| theirs.name == reference.name);
                let (Ok((_, ours)), Some(Ok((_, theirs)))) =
                    (self.referred(reference), theirs.map(|theirs| registry.referred(theirs)))
                else {
                    return false;
                };
                if seen.insert((ours.id, theirs.id)) {
                    pairs.push((&self.schemas[&ours.id], &registry.schemas[&theirs.id]));
                }
            }
        }
        true
    }
}

/// Whether a subject is in a context of its own, which has ids of its own.
pub(crate) fn has_context(subject: &str) -> bool {
    subject.starts_with(":.") && !subject.starts_with(":.:")
}
