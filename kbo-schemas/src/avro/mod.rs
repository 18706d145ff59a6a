//! Avro's schemas.
//!
//! The library is stricter than registries have been, with defaults and with hyphens in namespaces. It also cannot take references that
//! define a type twice. So it gets each schema as one record of all its parts, without what the encoding does not depend on.

mod compatibility;
mod reader;
mod writer;

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::Schema;
use apache_avro::schema::ResolvedSchema;
pub(crate) use reader::AvroReader;
use serde_json::{Map, Value, json};
pub(crate) use writer::AvroWriter;

use crate::schemas::{Import, SchemaError};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMED: [&str; 4] = ["record", "error", "enum", "fixed"];
/// The logical types whose JSON can differ from that of the types below them.
const LOGICAL: [&str; 4] = ["decimal", "date", "timestamp-millis", "timestamp-micros"];
/// The keys under which the library carries defaults and aliases along, without looking at them.
const DEFAULT: &str = "kbo.default";
const ALIASES: &str = "kbo.aliases";
/// Each name is repeated for all types in its namespace.
const MOST_NAME: usize = 1000;

pub(crate) struct Avro {
    /// A record with a field for each import, and a last one for the schema itself.
    whole: Schema,
}

impl Avro {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, SchemaError> {
        Self::new(text, imports, false)
    }

    fn new(text: &str, imports: &[Import<'_>], checks_defaults: bool) -> Result<Self, SchemaError> {
        // The first use fixes it, and a check of defaults is one.
        apache_avro::util::max_decode_recursion_depth(reader::MOST_DEPTH);
        let (mut fields, mut definitions) = (vec![], BTreeMap::new());
        for (number, mut part) in normalised(text, imports)?.into_iter().enumerate() {
            reduce(&mut part, checks_defaults && number == imports.len(), &mut definitions)?;
            fields.push(json!({ "name": format!("part{number}"), "type": part }));
        }
        let whole = Schema::parse(json!({ "type": "record", "name": "kbo", "fields": fields }));
        let avro = Self {
            whole: whole.map_err(SchemaError::invalid)?,
        };
        avro.resolved()?;
        Ok(avro)
    }

    fn root(&self) -> &Schema {
        match &self.whole {
            Schema::Record(record) => record.fields.last().map_or(&Schema::Null, |field| &field.schema),
            other => other,
        }
    }

    fn resolved(&self) -> Result<ResolvedSchema<'_>, SchemaError> {
        ResolvedSchema::new(&self.whole).map_err(SchemaError::invalid)
    }
}

pub(crate) fn validate(text: &str, imports: &[Import<'_>]) -> Result<(), SchemaError> {
    Avro::new(text, imports, true).map(drop)
}

pub(crate) fn normal_form(text: &str, imports: &[Import<'_>]) -> Option<String> {
    Some(normalised(text, imports).ok()?.pop()?.to_string())
}

/// The full name of the type that a schema is.
pub(crate) fn own_name(text: &str) -> Option<String> {
    Some(definition(&mut normalised(text, &[]).ok()?.pop()?)?.0)
}

/// Those of these names that a schema uses and does not define.
pub(crate) fn foreign_names(text: &str, names: &BTreeSet<String>) -> Result<BTreeSet<String>, SchemaError> {
    let mut schema = serde_json::from_str(text).map_err(SchemaError::invalid)?;
    normalise(&mut schema, "", &mut names.clone())?;
    let (mut left, mut used, mut own) = (vec![&mut schema], BTreeSet::new(), BTreeSet::new());
    while let Some(part) = left.pop() {
        used.extend(part.as_str().filter(|name| names.contains(*name)).map(str::to_owned));
        own.extend(definition(part).map(|(name, _)| name));
        left.extend(parts(part));
    }
    Ok(&used - &own)
}

/// The imports, and then the schema.
fn normalised(text: &str, imports: &[Import<'_>]) -> Result<Vec<Value>, SchemaError> {
    let (texts, mut defined) = (imports.iter().map(|(_, text)| *text).chain([text]), BTreeSet::new());
    let parse = |text| {
        let mut schema = serde_json::from_str(text).map_err(SchemaError::invalid)?;
        normalise(&mut schema, "", &mut defined).map(|()| schema)
    };
    texts.map(parse).collect()
}

/// Writes every name in full, and `{"type":"int"}` as `"int"`.
fn normalise(schema: &mut Value, namespace: &str, defined: &mut BTreeSet<String>) -> Result<(), SchemaError> {
    let mut inner = namespace.to_owned();
    if let Value::String(name) = schema
        && !PRIMITIVES.contains(&name.as_str())
        && defined.contains(&qualified(name, namespace))
    {
        *name = qualified(name, namespace);
    }
    if let Some((name, fields)) = definition(schema) {
        let own = fields.remove("namespace");
        let name = qualified(&name, own.as_ref().and_then(Value::as_str).unwrap_or(namespace));
        if name.len() > MOST_NAME {
            return Err(SchemaError::BeyondLimit("name of more than 1,000 characters"));
        }
        name.rsplit_once('.').unwrap_or_default().0.clone_into(&mut inner);
        fields.insert("name".to_owned(), name.clone().into());
        defined.insert(name);
    }
    for part in parts(schema) {
        normalise(part, &inner, defined)?;
    }
    if schema.as_object().is_some_and(|fields| fields.len() == 1) && schema.get("type").is_some() {
        *schema = schema["type"].take();
    }
    Ok(())
}

fn qualified(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

/// The name and the keys of a schema that defines a named type.
fn definition(schema: &mut Value) -> Option<(String, &mut Map<String, Value>)> {
    let is_named = NAMED.contains(&schema.get("type")?.as_str()?);
    let name = schema.get("name")?.as_str().filter(|_| is_named)?.to_owned();
    Some((name, schema.as_object_mut()?))
}

/// The schemas directly within one.
fn parts(schema: &mut Value) -> Vec<&mut Value> {
    let key = match schema.get("type").and_then(Value::as_str) {
        Some("record" | "error") => return fields(schema).filter_map(|field| field.get_mut("type")).collect(),
        Some("enum" | "fixed") => return vec![],
        Some("array") => "items",
        Some("map") => "values",
        _ => "type",
    };
    match schema {
        Value::Array(variants) => variants.iter_mut().collect(),
        _ => Vec::from_iter(schema.get_mut(key)),
    }
}

fn fields(record: &mut Value) -> impl Iterator<Item = &mut Map<String, Value>> {
    let fields = record.get_mut("fields").and_then(Value::as_array_mut);
    fields.into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Leaves of a normalised schema what the library needs. `definitions` has each named type so far.
fn reduce(
    schema: &mut Value,
    checks_defaults: bool,
    definitions: &mut BTreeMap<String, String>,
) -> Result<(), SchemaError> {
    const KEPT: &str = "type name fields items values symbols default size precision scale";
    if let Some((name, _)) = definition(schema) {
        let text = schema.to_string();
        match definitions.insert(name.clone(), text.clone()) {
            Some(earlier) if earlier == text => *schema = name.into(),
            Some(_) => return Err(SchemaError::invalid(format!("it has two different types named {name}"))),
            None => {}
        }
    }
    if let Value::String(name) = schema
        && !PRIMITIVES.contains(&name.as_str())
    {
        *name = for_library(name);
    }
    for part in parts(schema) {
        reduce(part, checks_defaults, definitions)?;
    }
    for field in fields(schema) {
        field.retain(|key, _| ["name", "type", "aliases", "default"].contains(&key.as_str()));
        if let Some(default) = field.remove("default") {
            field.extend(checks_defaults.then(|| ("default".to_owned(), default.clone())));
            field.insert(DEFAULT.to_owned(), default);
        }
    }
    if let Some((name, keys)) = definition(schema) {
        keys.insert("name".to_owned(), for_library(&name).into());
    }
    if let Value::Object(keys) = schema {
        let aliases = keys.remove("aliases");
        // Defaults are those of the type below a logical one.
        let logical = keys.get("logicalType").and_then(Value::as_str);
        let is_known = !checks_defaults && logical.is_some_and(|kind| LOGICAL.contains(&kind));
        keys.retain(|key, _| KEPT.split(' ').any(|kept| kept == key) || is_known && key == "logicalType");
        keys.extend(aliases.map(|aliases| (ALIASES.to_owned(), aliases)));
        if let Some(kind) = keys.get_mut("type").filter(|kind| *kind == "error") {
            *kind = "record".into();
        }
    }
    Ok(())
}

/// The library would put a name without a namespace into that of the record around it.
fn for_library(name: &str) -> String {
    let (namespace, name) = name.rsplit_once('.').unwrap_or(("_", name));
    format!("{}.{name}", namespace.replace('-', "_"))
}
