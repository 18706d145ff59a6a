//! The topic in which the registries of Confluent and Redpanda, and Karapace, keep their schemas.

use kbo_kafka::files::records::Record;
use serde::Deserialize;
use serde_json::Value;

use crate::schemas::{Schema, SchemaError, Schemas, Version, has_context};

pub const TOPIC: &str = "_schemas";

#[derive(Deserialize)]
struct Key {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
}

impl Schemas {
    /// Applies a record of the topic.
    ///
    /// # Errors
    /// Fails for one that cannot be applied. Later ones still can.
    pub fn apply(&mut self, record: &Record<'_>) -> Result<(), SchemaError> {
        self.topic_offset = record.offset.saturating_add(1);
        let key: Key = serde_json::from_slice(record.key.unwrap_or_default()).map_err(SchemaError::invalid)?;
        let subject = key.subject.unwrap_or_default();
        if has_context(&subject) && key.keytype == "SCHEMA" {
            return Err(SchemaError::invalid(format!(
                "the subject {subject} is in a context, and kbo has only the default one"
            )));
        }
        let value = record.value.filter(|value| !value.is_empty());
        let read = |value| serde_json::from_slice::<Value>(value).map_err(SchemaError::invalid);
        match (&*key.keytype, value) {
            ("SCHEMA", Some(value)) => self.apply_schema(&subject, key.version, &read(value)?)?,
            ("SCHEMA", None) => _ = self.remove_version(&subject, key.version.unwrap_or(0)),
            ("CONFIG", Some(value)) => {
                let config = Deserialize::deserialize(read(value)?).map_err(SchemaError::invalid)?;
                self.reserve(subject.len())?;
                self.configs.insert(subject, config);
            }
            ("CONFIG", None) => _ = self.configs.remove(&subject),
            ("DELETE_SUBJECT", Some(value)) => {
                let last = read(value)?["version"].as_i64().unwrap_or(i64::MAX);
                let versions = self.subjects.get_mut(&subject).into_iter().flatten();
                for (_, version) in versions.filter(|(number, _)| i64::from(**number) <= last) {
                    version.deleted = true;
                }
            }
            ("CLEAR_SUBJECT", Some(_)) => self.subjects.retain(|name, versions| {
                versions.retain(|_, version| !version.deleted || !subject.is_empty() && *name != subject);
                !versions.is_empty()
            }),
            // A source that is read-only would keep tests from registering, so modes are not taken over either.
            _ => {}
        }
        Ok(())
    }

    fn apply_schema(&mut self, subject: &str, number: Option<i32>, value: &Value) -> Result<(), SchemaError> {
        let version = Version::deserialize(value).map_err(SchemaError::invalid)?;
        self.last_id = self.last_id.max(version.id);
        let number = number.or_else(|| value["version"].as_i64()?.try_into().ok());
        let number = number.ok_or_else(|| SchemaError::invalid("it has no version"))?;
        let schema = Schema::deserialize(value).map_err(SchemaError::invalid)?;
        if let Some(known) = self.schemas.get(&version.id)
            && !self.are_equal(known, &schema)
        {
            let id = version.id;
            if self.versions().any(|(_, _, one)| one.id == id && !one.deleted) {
                return Err(SchemaError::invalid(format!("it gives the id {id} to a second schema")));
            }
            // An import can use the ids of deleted schemas again.
            self.schemas.remove(&id);
        }
        self.add(version.id, schema)?;
        self.add_version(subject, number, version)
    }
}
