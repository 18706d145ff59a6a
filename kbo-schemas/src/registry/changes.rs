//! The calls that register, delete and configure.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Call, Refusal, State};
use crate::schemas::{Config, Schema, SchemaError, Version};

impl State {
    pub(super) fn register(&mut self, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        let schema = self.schemas.offered(call)?;
        let (number, version) = match self.schemas.find(subject, &schema, false) {
            Some(known) => known,
            None => self.add(subject, schema, &call.json()?)?,
        };
        Ok(json!({ "id": version.id, "version": number, "guid": self.schemas.schemas[&version.id].guid }))
    }

    fn add(&mut self, subject: &str, mut schema: Schema, body: &Value) -> Result<(i32, Version), Refusal> {
        self.check_writable(subject)?;
        let (known, full) = (
            &*self.schemas,
            SchemaError::BeyondLimit("id or version above 2,147,483,647"),
        );
        let last = known.subjects.get(subject).and_then(|all| all.keys().next_back());
        let number = last.unwrap_or(&0).checked_add(1).ok_or(full.clone())?;
        let asked = |key: &str| body[key].as_i64().filter(|number| *number > 0);
        if asked("id").is_some() || asked("version").is_some_and(|asked| asked != i64::from(number)) {
            return Err(Refusal::Unsupported("a choice of the id or the version".to_owned()));
        }
        known.validate(&schema)?;
        let earlier = known.subject(subject, false).unwrap_or_default();
        let objections = known.objections(&schema, &earlier, known.level(subject))?;
        if !objections.is_empty() {
            return Err(Refusal::Incompatible(subject.to_owned(), objections.join("; ")));
        }
        if let Some((_, latest)) = earlier.last() {
            let latest = &known.schemas[&latest.id];
            for (own, inherited) in [
                (&mut schema.metadata, &latest.metadata),
                (&mut schema.rule_set, &latest.rule_set),
            ] {
                if own.is_null() {
                    own.clone_from(inherited);
                }
            }
        }
        let equal = known.schemas.iter().find(|(_, other)| {
            (&other.metadata, &other.rule_set) == (&schema.metadata, &schema.rule_set)
                && known.are_equal(other, &schema)
        });
        let id = equal.map(|(id, _)| *id).or(known.last_id.checked_add(1)).ok_or(full)?;
        let (version, schemas) = (Version { id, deleted: false }, Arc::make_mut(&mut self.schemas));
        schemas.add(id, schema)?;
        schemas.add_version(subject, number, version)?;
        Ok((number, version))
    }

    pub(super) fn delete_subject(&mut self, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        let (all, live) = (
            self.schemas.subject(subject, true)?,
            self.schemas.subject(subject, false),
        );
        let versions = match (call.has("permanent"), live) {
            (true, Ok(_)) => return Err(Refusal::SubjectNotDeleted(subject.to_owned())),
            (false, Err(_)) => return Err(Refusal::SubjectDeleted(subject.to_owned())),
            (_, live) => live.unwrap_or(all),
        };
        self.delete(subject, &versions)?;
        Ok(versions.into_iter().map(|(number, _)| number).collect())
    }

    pub(super) fn delete_version(&mut self, subject: &str, name: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        let (number, version) = self.schemas.version(subject, name, true)?;
        match (call.has("permanent"), version.deleted) {
            (true, false) => Err(Refusal::VersionNotDeleted(number)),
            (false, true) => Err(Refusal::VersionDeleted(number)),
            _ => self.delete(subject, &[(number, version)]).map(|()| number.into()),
        }
    }

    /// Hides versions, and removes those that are hidden already.
    fn delete(&mut self, subject: &str, versions: &[(i32, Version)]) -> Result<(), Refusal> {
        self.check_writable(subject)?;
        let referrers = versions
            .iter()
            .flat_map(|(number, one)| self.schemas.referrers(subject, *number, one.deleted));
        let referrers = Vec::from_iter(referrers.filter(|id| versions.iter().all(|(_, one)| one.id != *id)));
        if !referrers.is_empty() {
            return Err(Refusal::Referenced(referrers));
        }
        let schemas = Arc::make_mut(&mut self.schemas);
        for &(number, Version { id, deleted }) in versions {
            if deleted {
                schemas.remove_version(subject, number);
                if schemas.versions().all(|(_, _, other)| other.id != id) {
                    schemas.schemas.remove(&id);
                }
            } else {
                schemas.add_version(subject, number, Version { id, deleted: true })?;
            }
        }
        if schemas.subject(subject, false).is_err() {
            schemas.configs.remove(subject);
            self.modes.remove(subject);
        }
        Ok(())
    }

    /// `subject` is empty for the whole registry.
    pub(super) fn config(&mut self, method: &str, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        let own = self.schemas.configs.get(subject).copied();
        let mut config = own.unwrap_or_default();
        if method != "GET" {
            self.check_writable(subject)?;
        }
        if method == "PUT" {
            let body = call.json()?;
            let is_known = |key: &str| ["compatibility", "compatibilityLevel", "normalize"].contains(&key);
            let mut keys = body.as_object().into_iter().flatten();
            if let Some((key, _)) = keys.find(|(key, value)| !is_known(key) && !value.is_null()) {
                return Err(Refusal::Unsupported(format!("the setting {key}")));
            }
            let level = body["compatibility"].as_str().or(body["compatibilityLevel"].as_str());
            let level = level.map(|level| Deserialize::deserialize(Value::from(level.to_uppercase())));
            let level = level.transpose().map_err(|_| Refusal::InvalidLevel)?;
            if level.is_none() && !body["normalize"].is_boolean() {
                return Err(Refusal::InvalidLevel);
            }
            config = Config {
                compatibility_level: level.or(config.compatibility_level),
                normalize: body["normalize"].as_bool().or(config.normalize),
            };
            let schemas = Arc::make_mut(&mut self.schemas);
            schemas.reserve(subject.len())?;
            schemas.configs.insert(subject.to_owned(), config);
            return Ok(body);
        }
        if own.is_none() && !subject.is_empty() && !call.has("defaultToGlobal") {
            return Err(Refusal::NoConfig(subject.to_owned()));
        }
        config.compatibility_level = Some(self.schemas.level(subject));
        if method == "DELETE" {
            Arc::make_mut(&mut self.schemas).configs.remove(subject);
        }
        Ok(json!(config))
    }

    pub(super) fn mode(&mut self, method: &str, subject: &str, call: &Call<'_>) -> Result<Value, Refusal> {
        if method == "PUT" {
            let is_read_only = match &*call.json()?["mode"].as_str().unwrap_or_default().to_uppercase() {
                "READWRITE" => false,
                "READONLY" => true,
                mode @ ("IMPORT" | "READONLY_OVERRIDE") => {
                    return Err(Refusal::Unsupported(format!("the mode {mode}")));
                }
                _ => return Err(Refusal::InvalidMode),
            };
            self.modes.insert(subject.to_owned(), is_read_only);
        }
        if !self.modes.contains_key(subject) && !subject.is_empty() && !call.has("defaultToGlobal") {
            return Err(Refusal::NoMode(subject.to_owned()));
        }
        let mode = self.check_writable(subject).map_or("READONLY", |()| "READWRITE");
        if method == "DELETE" {
            self.modes.remove(subject);
        }
        Ok(json!({ "mode": mode }))
    }

    fn check_writable(&self, subject: &str) -> Result<(), Refusal> {
        match self.modes.get(subject).or(self.modes.get("")) {
            Some(true) => Err(Refusal::ReadOnly(subject.to_owned())),
            _ => Ok(()),
        }
    }
}
