//! Schemas as the files of a seed's folder. `orders-value.avsc` is the latest version of its subject, and `orders-value.v1.avsc` the first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::protobuf::as_descriptor;
use crate::schemas::{Config, Kind, Level, MOST_TEXT, Parsed, Reference, Schema, SchemaError, Schemas, Version};
use crate::{avro, json, json_schema, protobuf};

const EXTENSIONS: [(Kind, &str); 3] = [(Kind::Avro, "avsc"), (Kind::Protobuf, "proto"), (Kind::Json, "json")];

/// What `seed.toml` says of the file of a schema. A person need say none of it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaEntry {
    /// Empty if it has only an id.
    subject: Option<String>,
    version: Option<u32>,
    id: Option<u32>,
    guid: Option<Uuid>,
    deleted: Option<bool>,
    /// Its source has taken it, and kbo would not.
    unchecked: Option<bool>,
    references: Option<Vec<Reference>>,
    /// Both are JSON.
    metadata: Option<String>,
    rules: Option<String>,
}

/// What `seed.toml` says of the registry.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryEntry {
    compatibility: Option<Level>,
    last_id: Option<u32>,
    topic_offset: Option<i64>,
    /// The compatibility of each.
    subjects: Option<BTreeMap<String, Level>>,
}

pub struct SchemaFile {
    /// Its path below the folder of the schemas.
    pub name: String,
    pub text: String,
    pub entry: SchemaEntry,
}

/// The kind, the subject and the version that a file has by its name.
fn by_name(name: &str) -> Option<(Kind, &str, Option<u32>)> {
    let (stem, extension) = name.rsplit_once('.')?;
    let (kind, _) = EXTENSIONS
        .into_iter()
        .find(|(_, own)| own.eq_ignore_ascii_case(extension))?;
    let versioned = stem
        .rsplit_once(".v")
        .and_then(|(subject, number)| Some((subject, Some(number.parse().ok()?))));
    Some(match versioned.unwrap_or((stem, None)) {
        (path, version) if path.ends_with("-key") || path.ends_with("-value") => {
            (kind, path.rsplit('/').next()?, version)
        }
        // Confluent's serialisers register an import under its path.
        (_, None) if kind == Kind::Protobuf => (kind, name, None),
        (subject, version) => (kind, subject, version),
    })
}

/// Names for files, each from a stem and an ending, that stay in their folder and differ even where case is ignored.
pub fn file_names(wanted: &[(&str, String)]) -> Vec<String> {
    const DEVICES: &str = "con prn aux nul com1 com2 com3 com4 lpt1 lpt2 lpt3";
    let folded = |(stem, ending): &(&str, String)| format!("{stem}{ending}").to_lowercase();
    let mut uses = BTreeMap::<_, usize>::new();
    wanted
        .iter()
        .for_each(|name| *uses.entry(folded(name)).or_default() += 1);
    let name = |name @ (stem, ending): &(&str, String)| {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let first = stem.split('.').next().unwrap_or_default().to_lowercase();
        let is_safe = !first.is_empty() && !DEVICES.split(' ').any(|device| device == first) && !stem.starts_with('-');
        if is_safe && stem.len() <= 200 && stem.chars().all(is_plain) && uses[&folded(name)] == 1 {
            return format!("{stem}{ending}");
        }
        let plain = stem
            .chars()
            .take(100)
            .map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' });
        let sum = kbo_disk::hash::of(format!("{stem}/{ending}").as_bytes()).to_string();
        format!("{}+{sum:.16}{ending}", String::from_iter(plain))
    };
    wanted.iter().map(name).collect()
}

impl SchemaFile {
    /// Whether kbo has written its entry, which then says all.
    pub fn is_captured(&self) -> bool {
        self.entry.guid.is_some()
    }

    /// The subject that it has only by its name.
    pub fn implied_subject(&self) -> Option<&str> {
        by_name(&self.name)
            .filter(|_| self.entry.subject.is_none() && !self.is_captured())
            .map(|(_, subject, _)| subject)
    }

    /// Whether a file in the folder of the schemas is one.
    pub fn is_name(name: &str) -> bool {
        by_name(name).is_some()
    }
}

/// A file with its place in the registry.
struct Placed<'f> {
    file: &'f SchemaFile,
    kind: Kind,
    subject: &'f str,
    version: i32,
}

/// What a file can refer to.
#[derive(Default)]
struct Catalog<'p> {
    files: BTreeMap<&'p str, &'p Placed<'p>>,
    /// By the last part of its name, each type that a file is.
    avro_types: BTreeMap<String, BTreeMap<String, &'p Placed<'p>>>,
}

/// The name of a file, and what is wrong with it.
type Flaw = (String, SchemaError);

impl Placed<'_> {
    fn flaw(&self, error: SchemaError) -> Flaw {
        (self.file.name.clone(), error)
    }

    /// Unless they are given, its references are the other files that have what it names.
    fn schema(&self, others: &Catalog<'_>) -> Result<Schema, SchemaError> {
        let SchemaFile { entry, text, name } = self.file;
        let beside = |path: &str| format!("{}{path}", name.trim_end_matches(|letter| letter != '/'));
        let file = |path: String| {
            let bare = path.trim_start_matches("./");
            let found = others.files.get(bare).or_else(|| others.files.get(&*beside(bare)))?;
            Some((path, *found))
        };
        let found = match self.kind {
            _ if entry.references.is_some() || self.file.is_captured() => vec![],
            Kind::Avro => {
                let words = BTreeSet::from_iter(text.split(['"', '.']));
                let types = words
                    .into_iter()
                    .filter_map(|word| others.avro_types.get(word))
                    .flatten();
                let types = BTreeMap::from_iter(types.map(|(name, file)| (name.clone(), *file)));
                let names = avro::foreign_names(text, &types.keys().cloned().collect())?;
                names.into_iter().map(|name| (name.clone(), types[&name])).collect()
            }
            Kind::Protobuf => protobuf::imported_names(text).into_iter().filter_map(file).collect(),
            Kind::Json => json_schema::referred_names(text).into_iter().filter_map(file).collect(),
        };
        let reference = |(name, to): (String, &Placed<'_>)| Reference {
            name,
            subject: to.subject.to_owned(),
            version: to.version,
        };
        let parsed = |json: &Option<String>| {
            json.as_deref()
                .map_or(Ok(Value::Null), serde_json::from_str)
                .map_err(SchemaError::invalid)
        };
        let mut schema = Schema::default();
        (schema.kind, schema.text, schema.guid) =
            (self.kind, text.trim_end().to_owned(), entry.guid.unwrap_or_default());
        schema.references = entry
            .references
            .clone()
            .unwrap_or_else(|| found.into_iter().map(reference).collect());
        (schema.metadata, schema.rule_set) = (parsed(&entry.metadata)?, parsed(&entry.rules)?);
        Ok(schema)
    }
}

/// Gives each file its subject and version.
fn place(files: &[SchemaFile]) -> Result<Vec<Placed<'_>>, Flaw> {
    let named = files.iter().filter_map(|file| {
        let (kind, subject, version) = by_name(&file.name)?;
        Some((
            file,
            kind,
            file.entry.subject.as_deref().unwrap_or(subject),
            file.entry.version.or(version),
        ))
    });
    let (mut named, mut taken) = (Vec::from_iter(named), BTreeMap::<&str, BTreeSet<i32>>::new());
    named.sort_by_key(|(.., version)| version.unwrap_or(u32::MAX));
    let mut placed = vec![];
    for (file, kind, subject, version) in named {
        let taken = taken.entry(subject).or_default();
        let version = version.map_or(taken.last().unwrap_or(&0).checked_add(1), |version| {
            version.try_into().ok()
        });
        let version = version.filter(|version| subject.is_empty() || *version > 0 && taken.insert(*version));
        let wrong = || {
            SchemaError::invalid(format!(
                "its version is not above 0, or another file has it for the subject {subject}"
            ))
        };
        placed.push(Placed {
            file,
            kind,
            subject,
            version: version.ok_or_else(|| (file.name.clone(), wrong()))?,
        });
    }
    placed.sort_by_key(|one| (one.subject, one.version));
    Ok(placed)
}

impl Schemas {
    /// A file without an id gets one above all that are given.
    pub fn from_files(files: &[SchemaFile], registry: &RegistryEntry) -> Result<Self, Flaw> {
        let (placed, mut schemas) = (place(files)?, Self::default());
        let mut others = Catalog::default();
        for one in placed.iter().filter(|one| !one.subject.is_empty()) {
            others.files.insert(&one.file.name, one);
            if let Some(name) = (one.kind == Kind::Avro)
                .then(|| avro::own_name(&one.file.text))
                .flatten()
            {
                let short = name.rsplit('.').next().unwrap_or_default().to_owned();
                others.avro_types.entry(short).or_default().insert(name, one);
            }
        }
        let mut last_id = files
            .iter()
            .map(|file| file.entry.id)
            .chain([registry.last_id])
            .flatten()
            .max()
            .unwrap_or(0);
        let mut added = vec![];
        for one in &placed {
            let (entry, flaw) = (&one.file.entry, |error| one.flaw(error));
            last_id = last_id.saturating_add(entry.id.is_none().into());
            let id = i32::try_from(entry.id.unwrap_or(last_id)).ok().filter(|id| *id > 0);
            let id = id.ok_or_else(|| flaw(SchemaError::invalid("its id is not between 1 and 2,147,483,647")))?;
            let schema = one.schema(&others).map_err(flaw)?;
            if schemas.schemas.get(&id).is_some_and(|other| other.text != schema.text) {
                return Err(flaw(SchemaError::invalid(format!(
                    "another file has its id, {id}, and a different text"
                ))));
            }
            schemas.add(id, schema).map_err(flaw)?;
            if !one.subject.is_empty() {
                let deleted = entry.deleted == Some(true);
                schemas
                    .add_version(one.subject, one.version, Version { id, deleted })
                    .map_err(flaw)?;
            }
            added.extend((entry.unchecked != Some(true)).then(|| (one, Arc::clone(&schemas.schemas[&id]))));
        }
        // A mistake also shows in the files that refer to its own.
        added.sort_by_cached_key(|(_, schema)| schemas.imports(schema).map_or(0, |imports| imports.len()));
        for (one, schema) in added {
            schemas.validate(&schema).map_err(|error| one.flaw(error))?;
        }
        let levels = registry
            .subjects
            .iter()
            .flatten()
            .map(|(subject, level)| (subject.clone(), *level));
        for (subject, level) in levels.chain(registry.compatibility.map(|level| (String::new(), level))) {
            let config = Config {
                compatibility_level: Some(level),
                normalize: None,
            };
            schemas.configs.insert(subject, config);
        }
        schemas.last_id = last_id.try_into().unwrap_or(i32::MAX);
        schemas.topic_offset = registry.topic_offset.unwrap_or(0);
        Ok(schemas)
    }

    pub fn to_files(&self) -> (Vec<SchemaFile>, RegistryEntry) {
        let versions = self
            .versions()
            .map(|(subject, number, version)| (subject, Some(number), version));
        let in_subjects = BTreeSet::from_iter(self.versions().map(|(_, _, version)| version.id));
        let alone = self.schemas.keys().filter(|id| !in_subjects.contains(id));
        let all = Vec::from_iter(versions.chain(alone.map(|&id| ("", None, Version { id, deleted: false }))));
        let wanted = all.iter().map(|&(subject, number, Version { id, .. })| {
            let kind = self.schemas[&id].kind;
            let extension = EXTENSIONS
                .iter()
                .find(|(own, _)| *own == kind)
                .map_or("", |(_, extension)| extension);
            match number {
                None => ("id", format!("-{id}.{extension}")),
                Some(number) if self.subjects[subject].keys().next_back() != Some(&number) => {
                    (subject, format!(".v{number}.{extension}"))
                }
                Some(_) => {
                    let stem = subject
                        .strip_suffix(".proto")
                        .filter(|stem| kind == Kind::Protobuf && !self.subjects.contains_key(*stem));
                    (stem.unwrap_or(subject), format!(".{extension}"))
                }
            }
        });
        let wanted = Vec::from_iter(wanted);
        let files = all
            .iter()
            .zip(file_names(&wanted))
            .map(|(&(subject, number, version), name)| {
                let (schema, json) = (&self.schemas[&version.id], |value: &Value| {
                    (!value.is_null()).then(|| value.to_string())
                });
                let entry = SchemaEntry {
                    subject: by_name(&name)
                        .is_none_or(|(_, own, _)| own != subject)
                        .then(|| subject.to_owned()),
                    version: number.map(i32::unsigned_abs),
                    id: Some(version.id.unsigned_abs()),
                    guid: Some(schema.guid),
                    deleted: version.deleted.then_some(true),
                    unchecked: self.validate(schema).is_err().then_some(true),
                    references: Some(schema.references.clone()).filter(|references| !references.is_empty()),
                    metadata: json(&schema.metadata),
                    rules: json(&schema.rule_set),
                };
                SchemaFile {
                    name,
                    text: self.readable(schema) + "\n",
                    entry,
                }
            });
        let levels = self
            .configs
            .iter()
            .filter_map(|(subject, config)| Some((subject.clone(), config.compatibility_level?)));
        let mut levels = BTreeMap::from_iter(levels);
        let registry = RegistryEntry {
            compatibility: levels.remove(""),
            last_id: (self.last_id > self.schemas.keys().next_back().copied().unwrap_or(0))
                .then(|| self.last_id.unsigned_abs()),
            topic_offset: (self.topic_offset > 0).then_some(self.topic_offset),
            subjects: Some(levels).filter(|levels| !levels.is_empty()),
        };
        (files.collect(), registry)
    }

    /// What a comparison shows of each schema and each compatibility level, by name.
    pub fn outline(&self) -> BTreeMap<String, String> {
        let (files, registry) = self.to_files();
        let schemas = files.into_iter().map(|SchemaFile { name, text, entry }| {
            let sum = kbo_disk::hash::of(serde_json::json!([text, entry]).to_string().as_bytes()).to_string();
            (name, format!("id {}, digest {sum:.8}", entry.id.unwrap_or(0)))
        });
        let levels = registry
            .subjects
            .into_iter()
            .flatten()
            .chain(registry.compatibility.map(|level| ("all".to_owned(), level)));
        schemas
            .chain(levels.map(|(subject, level)| {
                (
                    format!("compatibility of {subject}"),
                    serde_json::json!(level).to_string(),
                )
            }))
            .collect()
    }

    /// Its text for people, unless that would be beyond the limit.
    fn readable(&self, schema: &Schema) -> String {
        let text = match self.parsed(schema) {
            Ok(Parsed::Protobuf(file)) if as_descriptor(&schema.text).is_some() => Some(file.text()),
            _ => serde_json::from_str(&schema.text)
                .ok()
                .map(|json| json::indented(json, 0)),
        };
        let text = text
            .filter(|text| text.len() < MOST_TEXT / 2)
            .unwrap_or_else(|| schema.text.clone());
        kbo_disk::regular::plain(text).trim_end().to_owned()
    }
}
