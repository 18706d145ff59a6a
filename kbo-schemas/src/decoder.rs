//! Keys and values as JSON.

use std::collections::BTreeMap;

use kbo_kafka::files::records::Record;
use serde::de::IgnoredAny;

use crate::avro::AvroReader;
use crate::encoder::{Encoder, Encoding};
use crate::frame::{Frame, SchemaName, Side};
use crate::protobuf::Messages;
use crate::schemas::{Parsed, SchemaError, Schemas};

/// The JSON of a payload may have so many bytes, and so many more for each byte of its own. Avro's nulls take no bytes at all.
const ROOM: usize = 1 << 20;
const GROWTH: usize = 64;
/// JSON has these only between its tokens.
const BREAKS: [char; 3] = ['\n', '\r', '\t'];

pub struct Decoder<'a> {
    pub(crate) schemas: &'a Schemas,
    /// With one, a payload is decoded only if its JSON gives the same bytes again.
    encoder: Option<Encoder<'a>>,
    /// The message of Protobuf that was decoded last, unless it is the first one of its file.
    pub(crate) message: Option<String>,
    /// With the id of each schema that has been named.
    readers: BTreeMap<SchemaName, (i32, Result<Reader<'a>, SchemaError>)>,
    /// The id of each GUID.
    ids: BTreeMap<SchemaName, i32>,
    /// Why the first payload that names a schema was not decoded.
    pub first_failure: Option<String>,
}

enum Reader<'a> {
    Avro(Box<AvroReader<'a>>),
    Protobuf(Messages),
    Json,
}

/// What has become of a key or a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rendered<'r> {
    Null,
    Text(&'r str),
    /// An object or an array that is a line of JSON as it is.
    Json(&'r str),
    /// The JSON is written, by the schema with this id.
    Decoded(i32),
    Bytes(&'r [u8]),
}

impl<'r> Rendered<'r> {
    /// Without any decoding.
    pub fn plain(bytes: Option<&'r [u8]>) -> Self {
        bytes.map_or(Self::Null, |bytes| {
            str::from_utf8(bytes).map_or(Self::Bytes(bytes), Self::Text)
        })
    }
}

impl<'a> Decoder<'a> {
    pub fn new(schemas: &'a Schemas) -> Self {
        let ids = schemas.schemas.iter();
        Self {
            schemas,
            encoder: None,
            message: None,
            readers: BTreeMap::new(),
            ids: ids.map(|(id, schema)| (SchemaName::Guid(schema.guid), *id)).collect(),
            first_failure: None,
        }
    }

    /// One that decodes only what a [`LineReader`](crate::LineReader) turns into the same bytes again.
    pub fn exact(schemas: &'a Schemas) -> Self {
        Self {
            encoder: Some(Encoder::new(schemas)),
            ..Self::new(schemas)
        }
    }

    /// The id of the schema with this name, if there is one.
    pub fn id(&self, name: SchemaName) -> Option<i32> {
        match name {
            SchemaName::Id(id) => self.schemas.schemas.contains_key(&id).then_some(id),
            SchemaName::Guid(_) => self.ids.get(&name).copied(),
        }
    }

    /// Appends to `json` only if the result is [`Rendered::Decoded`].
    pub fn render<'r>(&mut self, record: &Record<'r>, side: Side, json: &mut Vec<u8>) -> Rendered<'r> {
        let bytes = side.of(record);
        if let Some(frame) = Frame::of(record, side) {
            let before = json.len();
            let id = self.decode(&frame, json);
            return id
                .filter(|id| self.is_exact(*id, &frame, &json[before..], bytes))
                .map_or_else(
                    || {
                        json.truncate(before);
                        Rendered::Bytes(bytes.unwrap_or_default())
                    },
                    Rendered::Decoded,
                );
        }
        match Rendered::plain(bytes) {
            Rendered::Text(text) if text.starts_with('\0') => Rendered::Bytes(text.as_bytes()),
            Rendered::Text(text) if is_line_of_json(text) => Rendered::Json(text),
            plain => plain,
        }
    }

    fn is_exact(&mut self, id: i32, frame: &Frame<'_>, json: &[u8], bytes: Option<&[u8]>) -> bool {
        let Some(encoder) = &mut self.encoder else { return true };
        let how = Encoding {
            id,
            message: self.message.as_deref(),
            has_prefix: frame.header.is_none(),
            validates: false,
        };
        let mut again = vec![];
        serde_json::from_slice(json).is_ok_and(|json| encoder.write(json, &how, &mut again).is_ok())
            && Some(&*again) == bytes
    }

    fn decode(&mut self, frame: &Frame<'_>, json: &mut Vec<u8>) -> Option<i32> {
        let name = frame.name;
        if !self.readers.contains_key(&name) {
            let Some(id) = self.id(name) else {
                self.first_failure
                    .get_or_insert_with(|| format!("there is no schema {name}"));
                return None;
            };
            let reader = self
                .schemas
                .parsed(&self.schemas.schemas[&id])
                .and_then(|parsed| match parsed {
                    Parsed::Avro(avro) => Ok(Reader::Avro(Box::new(AvroReader::new(avro)?))),
                    Parsed::Protobuf(protobuf) => Messages::of(protobuf).map(Reader::Protobuf),
                    Parsed::Json => Ok(Reader::Json),
                });
            self.readers.insert(name, (id, reader));
        }
        let (id, reader) = self.readers.get(&name)?;
        let most = json.len() + ROOM + GROWTH * frame.payload.len();
        self.message = None;
        let decoded = match reader {
            Ok(Reader::Avro(avro)) => avro.write_json(frame.payload, json, most),
            Ok(Reader::Protobuf(messages)) => messages.write_json(frame, json, most).map(|name| self.message = name),
            Ok(Reader::Json) => write_on_one_line(frame.payload, json),
            Err(error) => {
                self.first_failure
                    .get_or_insert_with(|| format!("schema {id} cannot be used: {error}"));
                return None;
            }
        };
        if decoded.is_none() {
            self.first_failure
                .get_or_insert_with(|| format!("the data do not fit schema {id}"));
        }
        decoded.map(|()| *id)
    }
}

fn is_line_of_json(text: &str) -> bool {
    text.starts_with(['{', '['])
        && text.ends_with(['}', ']'])
        && BREAKS.iter().all(|mark| !text.contains(*mark))
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// The text is copied, so its numbers keep their digits.
fn write_on_one_line(payload: &[u8], json: &mut Vec<u8>) -> Option<()> {
    let text = str::from_utf8(payload).ok()?;
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    for line in text.split(BREAKS) {
        json.extend_from_slice(line.trim_ascii().as_bytes());
    }
    Some(())
}
