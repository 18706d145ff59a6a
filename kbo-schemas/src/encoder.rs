//! Keys and values from JSON.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde_json::value::RawValue;

use crate::avro::AvroWriter;
use crate::json::Mistake;
use crate::json_schema::Validator;
use crate::protobuf::Messages;
use crate::schemas::{Parsed, SchemaError, Schemas};

pub(crate) struct Encoder<'a> {
    schemas: &'a Schemas,
    writers: BTreeMap<i32, Writer<'a>>,
}

enum Writer<'a> {
    Avro(AvroWriter<'a>),
    Protobuf(Messages),
    /// It is compiled when it is first needed.
    Json(Option<Box<Validator>>),
}

/// How data are to be written.
pub(crate) struct Encoding<'e> {
    pub(crate) id: i32,
    /// For Protobuf, unless it is the first one of its file.
    pub(crate) message: Option<&'e str>,
    /// Otherwise a header names the schema.
    pub(crate) has_prefix: bool,
    /// Whether JSON must fit its JSON Schema. Serialisers do not check that by default, so a source may have data that do not.
    pub(crate) validates: bool,
}

impl<'a> Encoder<'a> {
    pub(crate) fn new(schemas: &'a Schemas) -> Self {
        Self {
            schemas,
            writers: BTreeMap::new(),
        }
    }

    pub(crate) fn write(&mut self, json: &RawValue, how: &Encoding<'_>, bytes: &mut Vec<u8>) -> Result<(), Mistake> {
        let (id, schemas) = (how.id, self.schemas);
        let schema = schemas
            .schemas
            .get(&id)
            .ok_or_else(|| Mistake::new(format!("the seed has no schema with the id {id}")))?;
        let unusable = |error: SchemaError| Mistake::new(format!("schema {id} cannot be used: {error}"));
        let writer = match self.writers.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(match schemas.parsed(schema).map_err(unusable)? {
                Parsed::Avro(avro) => Writer::Avro(AvroWriter::new(avro).map_err(unusable)?),
                Parsed::Protobuf(protobuf) => Writer::Protobuf(Messages::of(protobuf).map_err(unusable)?),
                Parsed::Json => Writer::Json(None),
            }),
        };
        if how.has_prefix {
            bytes.push(0);
            bytes.extend(id.to_be_bytes());
        }
        match writer {
            Writer::Protobuf(messages) => messages.write(json, how.message, how.has_prefix, bytes),
            _ if how.message.is_some() => Err(Mistake::new("only Protobuf has messages to choose from")),
            Writer::Avro(avro) => avro.write(json, bytes),
            Writer::Json(validator) => {
                if how.validates && validator.is_none() {
                    let compiled = schemas
                        .imports(schema)
                        .and_then(|imports| Validator::new(&schema.text, &imports));
                    *validator = Some(Box::new(compiled.map_err(unusable)?));
                }
                bytes.extend_from_slice(json.get().as_bytes());
                validator
                    .iter()
                    .filter(|_| how.validates)
                    .try_for_each(|validator| validator.check(json))
            }
        }
    }
}
