//! What a capture takes from a registry, and what a replay asks of one.
//!
//! A subject is always copied whole, so that `latest` and the numbers of new versions are those of the source.

use std::collections::BTreeSet;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::some_of;
use serde::Deserialize;
use serde_json::Value;

use super::client::{RegistryClient, encoded};
use super::usage::Usage;
use crate::frame::SchemaName;
use crate::schemas::{Config, Schema, SchemaError, Schemas, Version, has_context};

/// Most names that are asked for one by one. One in 256 random keys looks like a name, so with more all subjects are searched.
const MOST_QUESTIONS: usize = 1000;
const MOST_SUBJECTS: usize = 1_000_000;

#[derive(Default)]
pub struct Copied {
    pub schemas: Schemas,
    pub warnings: Vec<String>,
}

struct Copier<'a> {
    client: &'a RegistryClient,
    schemas: Schemas,
    /// The subjects that have been asked for.
    asked: BTreeSet<String>,
}

impl RegistryClient {
    /// The subjects of these topics, the schemas that their records name, and all that those refer to.
    pub fn copy(&self, topics: &[String], usage: &Usage) -> Result<Copied, NodeError> {
        let (mut copier, all, topics) = (Copier::new(self), self.subjects()?, BTreeSet::from_iter(topics));
        // A subject may also be named after a topic and a record, whose name has no hyphen. A list may lack some.
        let is_of_topic = |subject: &&String| {
            subject
                .rsplit_once('-')
                .is_some_and(|(topic, _)| topics.contains(&topic.to_owned()))
        };
        let usual = topics
            .iter()
            .flat_map(|topic| [format!("{topic}-key"), format!("{topic}-value")]);
        let unlisted = BTreeSet::from_iter(usual.filter(|subject| !all.contains(subject)));
        copier.add_subjects(all.iter().filter(is_of_topic).cloned().collect())?;
        match copier.add_subjects(unlisted.clone()) {
            // A registry with rights for each subject refuses also those that do not exist.
            Err(error) if error.kind == NodeErrorKind::Refused => copier.asked = &copier.asked - &unlisted,
            added => added?,
        }
        let mut names = copier.unknown(usage.names());
        if names.len() > MOST_QUESTIONS {
            let mut whole = Copier::new(self);
            whole.add_subjects(all)?;
            let found = &names - &whole.unknown(names.clone());
            let likely = copier.unknown(usage.likely_names()).into_iter().take(MOST_QUESTIONS);
            names = found.into_iter().chain(likely).collect();
        }
        copier.add_named(&names)?;

        let mut warnings = Vec::from_iter(copier.add_configs()?);
        let missing = copier.unknown(usage.likely_names());
        if !missing.is_empty() {
            let names = some_of(&Vec::from_iter(missing.iter().map(ToString::to_string)));
            warnings.push(format!(
                "records seem to name schemas that {} does not have ({names}); is it the registry of this cluster?",
                self.url()
            ));
        }
        let mut schemas = copier.schemas;
        if let Some(SchemaName::Id(last)) = missing.into_iter().rfind(|name| matches!(name, SchemaName::Id(_))) {
            schemas.last_id = schemas.last_id.max(last);
        }
        let references = schemas
            .schemas
            .iter()
            .flat_map(|(id, one)| one.references.iter().map(move |to| (id, to)));
        let broken = references.filter_map(|(id, to)| Some((id, schemas.referred(to).err()?)));
        warnings.extend(
            broken
                .map(|(id, why)| format!("schema {id} cannot be used: {why}"))
                .take(5),
        );
        Ok(Copied { schemas, warnings })
    }

    /// Those of these names by which the registry has no schema, or another one than `own`.
    pub fn differences(&self, own: &Schemas, names: &BTreeSet<SchemaName>) -> Result<Vec<SchemaName>, NodeError> {
        let (mut copier, mut differences) = (Copier::new(self), vec![]);
        for name in names {
            let theirs = self
                .get(&path_of(*name))?
                .map(|answer| copier.schema(&answer))
                .transpose()?;
            let subjects = theirs
                .iter()
                .flat_map(|theirs| &theirs.references)
                .map(|to| to.subject.clone());
            copier.add_subjects(subjects.collect())?;
            let ours = own.id_of(*name).map(|id| &own.schemas[&id]);
            let agrees = ours.zip(theirs).is_some_and(|(ours, mut theirs)| {
                // Apicurio tells no type by an id.
                theirs.kind = ours.kind;
                own.agree(ours, &copier.schemas, &theirs)
            });
            differences.extend((!agrees).then_some(*name));
        }
        Ok(differences)
    }

    /// Registries limit their lists, and some ignore the offset.
    fn subjects(&self) -> Result<BTreeSet<String>, NodeError> {
        let mut all = BTreeSet::new();
        loop {
            let (before, path) = (all.len(), format!("subjects?deleted=true&offset={}", all.len()));
            all.extend(self.listed::<String>(&path, self.get(&path)?)?);
            if all.len() == before || all.len() > MOST_SUBJECTS {
                all.retain(|subject| !has_context(subject));
                return Ok(all);
            }
        }
    }

    fn listed<T: serde::de::DeserializeOwned>(&self, path: &str, answer: Option<Value>) -> Result<Vec<T>, NodeError> {
        answer.map_or(Ok(vec![]), |list| {
            Vec::deserialize(list).map_err(|_| self.foreign(path))
        })
    }
}

fn path_of(name: SchemaName) -> String {
    match name {
        SchemaName::Id(id) => format!("schemas/ids/{id}"),
        SchemaName::Guid(guid) => format!("schemas/guids/{guid}"),
    }
}

impl<'a> Copier<'a> {
    fn new(client: &'a RegistryClient) -> Self {
        Self {
            client,
            schemas: Schemas::default(),
            asked: BTreeSet::new(),
        }
    }

    fn unknown(&self, mut names: BTreeSet<SchemaName>) -> BTreeSet<SchemaName> {
        names.retain(|name| self.schemas.id_of(*name).is_none());
        names
    }

    fn schema(&self, answer: &Value) -> Result<Schema, NodeError> {
        Schema::deserialize(answer).map_err(|error| self.unusable("a schema", &SchemaError::invalid(error)))
    }

    fn unusable(&self, what: &str, error: &SchemaError) -> NodeError {
        let text = format!("cannot take {what} from {}: {error}", self.client.url());
        NodeError::new(NodeErrorKind::Declined, text).hint("leave out the topics that use it")
    }

    /// Also adds the subjects that their schemas refer to.
    fn add_subjects(&mut self, mut subjects: BTreeSet<String>) -> Result<(), NodeError> {
        loop {
            subjects.retain(|subject| self.asked.insert(subject.clone()));
            if subjects.is_empty() {
                return Ok(());
            }
            let path = |subject: &str| format!("subjects/{}/versions", encoded(subject));
            let paths = subjects
                .iter()
                .flat_map(|subject| [path(subject), path(subject) + "?deleted=true"]);
            let (mut lists, mut versions) = (self.client.get_all(paths)?.into_iter(), vec![]);
            for subject in &subjects {
                let mut next = || self.client.listed::<i32>(&path(subject), lists.next().flatten());
                let (live, all) = (BTreeSet::from_iter(next()?), BTreeSet::from_iter(next()?));
                versions.extend(
                    live.union(&all)
                        .map(|number| (subject, *number, !live.contains(number))),
                );
            }
            let paths = versions
                .iter()
                .map(|(subject, number, _)| format!("{}/{number}?deleted=true", path(subject)));
            let (client, mut referred) = (self.client, BTreeSet::new());
            client.get_each(paths, |at, answer| {
                let ((subject, number, deleted), Some(answer)) = (versions[at], answer) else {
                    return Ok(());
                };
                let id = Version::deserialize(&answer)
                    .map_err(|_| client.foreign(&path(subject)))?
                    .id;
                let schema = self.schema(&answer)?;
                referred.extend(schema.references.iter().map(|reference| reference.subject.clone()));
                let added = self.schemas.add(id, schema);
                let added = added.and_then(|()| self.schemas.add_version(subject, number, Version { id, deleted }));
                added.map_err(|error| self.unusable(&format!("version {number} of the subject {subject:?}"), &error))
            })?;
            subjects = referred;
        }
    }

    /// Adds the schemas with these names, with their subjects. An id can outlast those.
    fn add_named(&mut self, names: &BTreeSet<SchemaName>) -> Result<(), NodeError> {
        let (mut ids, mut subjects) = (vec![], BTreeSet::new());
        for name in names {
            match name {
                SchemaName::Id(id) => ids.push(*id),
                SchemaName::Guid(_) => {
                    let path = path_of(*name) + "/ids";
                    let places = self.client.listed::<Value>(&path, self.client.get(&path)?)?;
                    let own = places
                        .iter()
                        .filter(|place| place["context"].as_str().is_none_or(|one| one == "."));
                    ids.extend(own.filter_map(|place| i32::try_from(place["id"].as_i64()?).ok()));
                }
            }
        }
        let (client, mut found) = (self.client, vec![]);
        client.get_each(ids.iter().map(|id| path_of(SchemaName::Id(*id))), |at, answer| {
            found.extend(
                answer
                    .map(|answer| self.schema(&answer))
                    .transpose()?
                    .map(|schema| (ids[at], schema)),
            );
            Ok(())
        })?;
        let paths = found
            .iter()
            .map(|(id, _)| format!("schemas/ids/{id}/versions?deleted=true"));
        for versions in client.get_all(paths)? {
            let versions = client.listed::<Value>("schemas/ids", versions)?;
            subjects.extend(
                versions
                    .iter()
                    .filter_map(|one| Some(one["subject"].as_str()?.to_owned())),
            );
        }
        subjects.extend(
            found
                .iter()
                .flat_map(|(_, schema)| &schema.references)
                .map(|to| to.subject.clone()),
        );
        subjects.retain(|subject| !has_context(subject));
        self.add_subjects(subjects)?;
        found.into_iter().try_for_each(|(id, schema)| {
            self.schemas
                .add(id, schema)
                .map_err(|error| self.unusable(&format!("schema {id}"), &error))
        })
    }

    /// Returns a warning if the user may read subjects, and not all their settings.
    fn add_configs(&mut self) -> Result<Option<String>, NodeError> {
        let (own, mut warning) = (Vec::from_iter(self.schemas.subjects.keys().cloned()), None);
        for subjects in [&[String::new()][..], &own] {
            let paths = subjects.iter().map(|subject| format!("config/{}", encoded(subject)));
            let paths = paths.map(|path| path.trim_end_matches('/').to_owned());
            let read = self.client.get_each(paths, |at, answer| {
                let config = answer.and_then(|answer| Config::deserialize(answer).ok());
                self.schemas
                    .configs
                    .extend(config.map(|config| (subjects[at].clone(), config)));
                Ok(())
            });
            match read {
                Err(error) if error.kind == NodeErrorKind::Refused => {
                    warning = Some(format!(
                        "{}; without its setting, a branch checks BACKWARD compatibility",
                        error.message
                    ));
                }
                read => read?,
            }
        }
        Ok(warning)
    }
}
