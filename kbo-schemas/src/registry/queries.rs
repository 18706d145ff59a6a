//! The calls that change nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Call, Refusal};
use crate::frame::SchemaName;
use crate::protobuf::as_descriptor;
use crate::schemas::{Kind, Level, Parsed, Schema, SchemaError, Schemas, Version};

impl Call<'_> {
    fn shows(&self, version: Version) -> bool {
        // Python spells it with an underscore.
        if self.has("deletedOnly") || self.has("deleted_only") {
            version.deleted
        } else {
            !version.deleted || self.has("deleted")
        }
    }

    /// `:*:` stands for all contexts.
    fn matches(&self, subject: &str) -> bool {
        let prefix = self.parameter("subjectPrefix").unwrap_or_default();
        subject.starts_with(prefix.trim_start_matches(":*:").trim_start_matches(":.:"))
    }

    pub(super) fn json(&self) -> Result<Value, Refusal> {
        serde_json::from_slice(self.body).map_err(|error| Refusal::Malformed(error.to_string()))
    }
}

impl Schemas {
    pub(super) fn id_by(&self, by: &str, name: &str) -> Result<i32, Refusal> {
        let found = if by == "ids" {
            name.parse().ok().filter(|id| self.schemas.contains_key(id))
        } else {
            name.parse().ok().and_then(|guid| self.id_of(SchemaName::Guid(guid)))
        };
        found.ok_or_else(|| Refusal::NoSchema(name.to_owned()))
    }

    pub(super) fn shown(&self, id: i32, call: &Call<'_>) -> Result<Value, Refusal> {
        let schema = &self.schemas[&id];
        let mut shown = json!(schema);
        match (schema.kind, call.parameter("format").unwrap_or_default()) {
            (Kind::Avro, "resolved") if !schema.references.is_empty() => {
                return Err(Refusal::Unsupported("format=resolved".to_owned()));
            }
            (Kind::Avro, _) => _ = shown.as_object_mut().map(|fields| fields.remove("schemaType")),
            (Kind::Protobuf, format) if (format == "serialized") != as_descriptor(&schema.text).is_some() => {
                match (self.parsed(schema), format) {
                    (Ok(Parsed::Protobuf(file)), "serialized") => shown["schema"] = file.descriptor().into(),
                    (Ok(Parsed::Protobuf(file)), _) => shown["schema"] = file.text().into(),
                    (Err(error), "serialized") => return Err(error.into()),
                    // Java's client reads a descriptor too.
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(shown)
    }

    fn entry(&self, subject: &str, (number, version): (i32, Version), call: &Call<'_>) -> Result<Value, Refusal> {
        let mut entry = self.shown(version.id, call)?;
        (entry["subject"], entry["version"], entry["id"]) = (subject.into(), number.into(), version.id.into());
        if version.deleted {
            entry["deleted"] = true.into();
        }
        Ok(entry)
    }

    pub(super) fn list(&self, call: &Call<'_>) -> Result<Value, Refusal> {
        let mut entries = vec![];
        for (subject, versions) in self.subjects.iter().filter(|(subject, _)| call.matches(subject)) {
            let shown = Vec::from_iter(versions.iter().filter(|(_, version)| call.shows(**version)));
            let skipped = if call.has("latestOnly") {
                shown.len().saturating_sub(1)
            } else {
                0
            };
            for (number, version) in shown.into_iter().skip(skipped) {
                entries.push(self.entry(subject, (*number, *version), call)?);
            }
        }
        Ok(call.page(entries))
    }

    pub(super) fn subject_names(&self, call: &Call<'_>) -> Value {
        // A subject counts as deleted once all its versions are.
        let is_shown = |versions: &BTreeMap<i32, Version>| {
            let deleted = versions.values().all(|version| version.deleted);
            call.shows(Version { id: 0, deleted })
        };
        let shown = self
            .subjects
            .iter()
            .filter(|(name, versions)| call.matches(name) && is_shown(versions));
        call.page(shown.map(|(name, _)| name.as_str()))
    }

    pub(super) fn subjects_with(&self, id: i32, call: &Call<'_>) -> Value {
        let found = self
            .versions()
            .filter(|(_, _, version)| version.id == id && call.shows(*version));
        call.page(BTreeSet::from_iter(found.map(|(subject, ..)| subject)))
    }

    pub(super) fn versions_with(&self, id: i32, call: &Call<'_>) -> Value {
        let found = self
            .versions()
            .filter(|(_, _, version)| version.id == id && call.shows(*version));
        call.page(found.map(|(subject, number, _)| json!({ "subject": subject, "version": number })))
    }

    pub(super) fn version_numbers(&self, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        let has_deleted = ["deleted", "deletedOnly", "deleted_only"]
            .iter()
            .any(|name| call.has(name));
        let shown = self
            .subject(subject, has_deleted)?
            .into_iter()
            .filter(|(_, version)| call.shows(*version));
        Ok(call.page(shown.map(|(number, _)| number)))
    }

    /// Its versions, oldest first. There is at least one.
    pub(super) fn subject(&self, subject: &str, has_deleted: bool) -> Result<Vec<(i32, Version)>, Refusal> {
        let all = self.subjects.get(subject).into_iter().flatten();
        let shown = all.filter(|(_, version)| has_deleted || !version.deleted);
        let shown = Vec::from_iter(shown.map(|(number, version)| (*number, *version)));
        if shown.is_empty() {
            return Err(Refusal::NoSubject(subject.to_owned()));
        }
        Ok(shown)
    }

    pub(super) fn version(&self, subject: &str, name: &str, has_deleted: bool) -> Result<(i32, Version), Refusal> {
        let number = match name.parse::<i32>() {
            Ok(number @ 1..) => Some(number),
            _ if name == "-1" || name.eq_ignore_ascii_case("latest") => None,
            _ => return Err(Refusal::InvalidVersion(name.to_owned())),
        };
        let mut versions = self.subject(subject, has_deleted)?;
        // The latest one is deleted only if all are.
        versions.sort_by_key(|(_, version)| !version.deleted);
        let found = versions
            .into_iter()
            .rfind(|(own, _)| number.is_none_or(|number| number == *own));
        found.ok_or_else(|| Refusal::NoVersion(name.to_owned()))
    }

    pub(super) fn shown_version(&self, subject: &str, name: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        self.entry(subject, self.version(subject, name, call.has("deleted"))?, call)
    }

    /// The ids of the schemas that refer to a version.
    pub(super) fn referrers(&self, subject: &str, number: i32, has_deleted: bool) -> BTreeSet<i32> {
        let ids = self
            .versions()
            .filter(|(_, _, one)| has_deleted || !one.deleted)
            .map(|(_, _, one)| one.id);
        let refers = |id: &i32| {
            let mut references = self.schemas[id].references.iter();
            references.any(|reference| reference.subject == subject && reference.version == number)
        };
        ids.filter(refers).collect()
    }

    /// The schema in the body of a request.
    pub(super) fn offered(&self, call: &Call<'_>) -> Result<Schema, Refusal> {
        let mut body = call.json()?;
        body.as_object_mut().map(|fields| fields.remove("guid"));
        let mut schema = Schema::deserialize(body).map_err(SchemaError::invalid)?;
        schema.check_size()?;
        for reference in &mut schema.references {
            reference.version = self.referred(reference)?.0;
        }
        Ok(schema)
    }

    /// The latest version with this schema. A client need not repeat its metadata and rules.
    pub(super) fn find(&self, subject: &str, schema: &Schema, has_deleted: bool) -> Option<(i32, Version)> {
        self.subject(subject, has_deleted)
            .ok()?
            .into_iter()
            .rfind(|(_, version)| {
                let known = &self.schemas[&version.id];
                (schema.metadata.is_null() || schema.metadata == known.metadata)
                    && (schema.rule_set.is_null() || schema.rule_set == known.rule_set)
                    && self.are_equal(known, schema)
            })
    }

    pub(super) fn look_up(&self, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        self.subject(subject, call.has("deleted"))?;
        let found = self.find(subject, &self.offered(call)?, call.has("deleted"));
        self.entry(
            subject,
            found.ok_or_else(|| Refusal::NoSchema(format!("of subject '{subject}'")))?,
            call,
        )
    }

    pub(super) fn level(&self, subject: &str) -> Level {
        let mut levels = [subject, ""]
            .into_iter()
            .filter_map(|name| self.configs.get(name)?.compatibility_level);
        levels.next().unwrap_or_default()
    }

    /// Checks a schema against one version, or as a registration would.
    pub(super) fn check(&self, subject: &str, version: Option<&str>, call: &Call<'_>) -> Result<Value, Refusal> {
        let schema = self.offered(call)?;
        self.validate(&schema)?;
        if schema.kind != Kind::Avro {
            return Err(Refusal::Unchecked("Protobuf and JSON Schema".to_owned()));
        }
        let earlier = match version.map(|name| (name, self.version(subject, name, false))) {
            None | Some(("latest" | "-1", Err(Refusal::NoSubject(_)))) => {
                self.subject(subject, false).unwrap_or_default()
            }
            Some((name, Err(Refusal::NoSubject(_)))) => return Err(Refusal::NoVersion(name.to_owned())),
            Some((_, found)) => vec![found?],
        };
        let objections = self.objections(&schema, &earlier, self.level(subject))?;
        let mut answer = json!({ "is_compatible": objections.is_empty() });
        if call.has("verbose") {
            answer["messages"] = objections.into();
        }
        Ok(answer)
    }

    /// Why a schema cannot follow these versions. Of Protobuf and JSON Schema only the type is checked.
    pub(super) fn objections(
        &self,
        schema: &Schema,
        earlier: &[(i32, Version)],
        level: Level,
    ) -> Result<Vec<String>, Refusal> {
        let (is_backward, is_forward, count) = match level {
            Level::None => (false, false, 0),
            Level::Backward => (true, false, 1),
            Level::Forward => (false, true, 1),
            Level::Full => (true, true, 1),
            Level::BackwardTransitive => (true, false, usize::MAX),
            Level::ForwardTransitive => (false, true, usize::MAX),
            Level::FullTransitive => (true, true, usize::MAX),
        };
        let mut objections = vec![];
        for (number, version) in earlier.iter().rev().take(count) {
            let (old, unchecked) = (&self.schemas[&version.id], |error| {
                Refusal::Unchecked(format!(
                    "this schema with version {number}: {error}; set the subject's compatibility to NONE"
                ))
            });
            if old.kind != schema.kind {
                objections.push(format!("version {number} is of another type"));
            } else if let Parsed::Avro(new) = self.parsed(schema)?
                && let Parsed::Avro(old) = self.parsed(old).map_err(unchecked)?
            {
                if is_backward && let Some(why) = new.objection_to(old).map_err(unchecked)? {
                    objections.push(format!("it cannot read the data of version {number}: {why}"));
                }
                if is_forward && let Some(why) = old.objection_to(new).map_err(unchecked)? {
                    objections.push(format!("version {number} cannot read its data: {why}"));
                }
            }
        }
        Ok(objections)
    }
}
