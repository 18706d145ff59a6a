//! JSON Schema.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use boon::{Compiler, Draft, SchemaIndex, UrlLoader, ValidationError};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::json::Mistake;
use crate::schemas::{Import, SchemaError};

/// Where a schema without an `$id` is.
const BASE: &str = "registry://schemas/";
const PATIENCE: Duration = Duration::from_secs(5);

/// Finds documents among the references of a schema, and nowhere else.
struct Loader(BTreeMap<String, Value>);

impl UrlLoader for Loader {
    /// A name is relative to the schema that has it, wherever that says it is.
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        let is_meant = |name: &str| {
            let name = name.trim_start_matches(['.', '/']).trim_end_matches('#');
            url.strip_suffix(name)
                .is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
        };
        let named = self.0.iter().filter(|(name, _)| is_meant(name));
        let found = named.max_by_key(|(name, _)| name.len()).map(|(_, document)| document);
        let found = found.or_else(|| self.0.values().find(|document| document["$id"] == url));
        Ok(found.ok_or("it is none of the schema's references")?.clone())
    }
}

/// A valid schema.
pub(crate) struct Validator {
    compiled: Arc<boon::Schemas>,
    root: SchemaIndex,
    has_references: bool,
}

impl Validator {
    pub(crate) fn new(text: &str, imports: &[Import<'_>]) -> Result<Self, SchemaError> {
        let documents = imports
            .iter()
            .map(|(name, text)| Ok(((*name).to_owned(), document(text)?)));
        let mut compiler = Compiler::new();
        compiler.set_default_draft(Draft::V7);
        compiler.use_loader(Box::new(Loader(documents.collect::<Result<_, SchemaError>>()?)));
        let invalid = |error| SchemaError::invalid(format!("{error:#}").replace(BASE, ""));
        compiler.add_resource(BASE, document(text)?).map_err(invalid)?;
        let mut compiled = boon::Schemas::new();
        let root = compiler.compile(BASE, &mut compiled).map_err(invalid)?;
        Ok(Self {
            compiled: compiled.into(),
            root,
            has_references: ["$ref", "Ref\""].iter().any(|key| text.contains(key)),
        })
    }

    pub(crate) fn check(&self, json: &RawValue) -> Result<(), Mistake> {
        let data: Value = serde_json::from_str(json.get()).map_err(|error| Mistake::new(error.to_string()))?;
        let (compiled, root) = (Arc::clone(&self.compiled), self.root);
        let check = move || compiled.validate(&data, root).map_err(first_mistake);
        if !self.has_references {
            return check();
        }
        // References can double the work at each level, and the library cannot be stopped. Its thread is left behind then.
        let (sender, result) = channel();
        let thread = std::thread::Builder::new()
            .stack_size(16 << 20)
            .spawn(move || sender.send(check()));
        thread.map_err(|error| Mistake::new(error.to_string()))?;
        result
            .recv_timeout(PATIENCE)
            .unwrap_or_else(|_| Err(Mistake::new("its schema takes more than 5 s to check it")))
    }
}

fn first_mistake(mut error: ValidationError<'_, '_>) -> Mistake {
    while !error.causes.is_empty() {
        error = error.causes.swap_remove(0);
    }
    let place = error.instance_location.to_string();
    Mistake {
        field: place.trim_start_matches('/').replace('/', "."),
        why: SchemaError::invalid(error.kind).to_string(),
    }
}

/// The documents that a schema names in a `$ref`.
pub(crate) fn referred_names(text: &str) -> BTreeSet<String> {
    let (document, mut names) = (serde_json::from_str::<Value>(text).unwrap_or_default(), BTreeSet::new());
    let mut values = vec![&document];
    while let Some(value) = values.pop() {
        names.extend(
            value["$ref"]
                .as_str()
                .and_then(|target| target.split('#').next())
                .map(str::to_owned),
        );
        values.extend(value.as_object().into_iter().flat_map(|fields| fields.values()));
        values.extend(value.as_array().into_iter().flatten());
    }
    names
}

fn document(text: &str) -> Result<Value, SchemaError> {
    let mut document = serde_json::from_str(text).map_err(SchemaError::invalid)?;
    drop_lookarounds(&mut document);
    Ok(document)
}

/// Patterns may look ahead, behind and back, which the library's cannot.
fn drop_lookarounds(value: &mut Value) {
    let looks = |pattern: &str| ["(?=", "(?!", "(?<", "\\1"].iter().any(|mark| pattern.contains(mark));
    match value {
        Value::Object(fields) => fields.retain(|key, value| {
            drop_lookarounds(value);
            !looks(key) && (key != "pattern" || !value.as_str().is_some_and(looks))
        }),
        Value::Array(items) => items.iter_mut().for_each(drop_lookarounds),
        _ => {}
    }
}
