//! Whether one schema reads the data of another.
//!
//! The library takes two uses of a name to be compatible without looking at their types, and ignores the aliases of types. So it gets
//! both schemas with each type written out wherever it is used.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::schema::{Name, NamesRef, UnionSchema};
use apache_avro::schema_compatibility::{Compatibility, SchemaCompatibility};
use kbo_core::run::report::chain;

use super::{ALIASES, Avro, DEFAULT};
use crate::schemas::SchemaError;

const MOST_TYPES: usize = 200_000;
const MOST_DEPTH: usize = 128;

impl Avro {
    /// Why it cannot read all data of `writer`; `None` if it can.
    pub(crate) fn objection_to(&self, writer: &Self) -> Result<Option<String>, SchemaError> {
        let mut renamed = BTreeMap::new();
        for (name, schema) in self.resolved()?.get_names() {
            let aliases = schema
                .custom_attributes()
                .and_then(|keys| keys.get(ALIASES)?.as_array());
            for alias in aliases.into_iter().flatten().filter_map(|alias| alias.as_str()) {
                renamed.insert(alias.rsplit('.').next().unwrap_or(alias).to_owned(), name.clone());
            }
        }
        let (reader, writer) = (self.expanded(&renamed)?, writer.expanded(&renamed)?);
        Ok(match SchemaCompatibility::can_read(&writer, &reader) {
            Ok(Compatibility::Full) => None,
            Ok(Compatibility::Partial) => Some("the reader lacks a symbol of an enum or a type of a union".to_owned()),
            Err(error) => Some(SchemaError::invalid(chain(&error)).to_string()),
        })
    }

    fn expanded(&self, renamed: &BTreeMap<String, Name>) -> Result<Schema, SchemaError> {
        let resolved = self.resolved()?;
        let mut expansion = Expansion {
            names: resolved.get_names(),
            renamed,
            around: vec![],
            types: 0,
        };
        let mut schema = self.root().clone();
        expansion.expand(&mut schema, 0).map(|()| schema)
    }
}

struct Expansion<'a> {
    names: &'a NamesRef<'a>,
    /// The reader's types, by their aliases.
    renamed: &'a BTreeMap<String, Name>,
    /// The records that are being written out. Within themselves they stay names.
    around: Vec<Name>,
    types: usize,
}

impl Expansion<'_> {
    fn expand(&mut self, schema: &mut Schema, depth: usize) -> Result<(), SchemaError> {
        self.types += 1;
        if self.types > MOST_TYPES || depth > MOST_DEPTH {
            return Err(SchemaError::BeyondLimit(
                "schema into a check of compatibility that unfolds into more than 200,000 types or 128 levels",
            ));
        }
        if let Schema::Ref { name } = schema
            && !self.around.contains(name)
            && let Some(definition) = self.names.get(name)
        {
            *schema = (*definition).clone();
        }
        match schema {
            Schema::Array(array) => self.expand(&mut array.items, depth + 1)?,
            Schema::Map(map) => self.expand(&mut map.types, depth + 1)?,
            Schema::Union(union) => {
                let mut variants = union.variants().to_vec();
                variants.iter_mut().try_for_each(|one| self.expand(one, depth + 1))?;
                *union = UnionSchema::new(variants).map_err(SchemaError::invalid)?;
            }
            Schema::Record(record) => {
                self.around.push(record.name.clone());
                for field in &mut record.fields {
                    field.default = field.custom_attributes.remove(DEFAULT);
                    self.expand(&mut field.schema, depth + 1)?;
                }
                self.around.pop();
                self.rename(&mut record.name);
            }
            Schema::Enum(symbols) => self.rename(&mut symbols.name),
            Schema::Fixed(fixed) => self.rename(&mut fixed.name),
            Schema::Ref { name } => self.rename(name),
            _ => {}
        }
        Ok(())
    }

    fn rename(&self, name: &mut Name) {
        if let Some(new) = self.renamed.get(name.name()) {
            name.clone_from(new);
        }
    }
}
