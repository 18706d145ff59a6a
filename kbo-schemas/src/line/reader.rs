//! Reads a line, of which all but the key or the value may be left out.

use std::ops::Range;

use jiff::Timestamp;
use kbo_kafka::files::records::Record;
use serde_json::value::RawValue;

use crate::encoder::{Encoder, Encoding};
use crate::frame::{Frame, Side};
use crate::json::{self, Mistake, Object};
use crate::schemas::Schemas;

const FIELDS: &str =
    "key, value, headers, partition, offset and timestamp; for key and value also _base64, _schema_id and _message";

/// Reads the lines of a topic.
pub struct LineReader<'a> {
    schemas: &'a Schemas,
    encoder: Encoder<'a>,
    topic: &'a str,
    /// The ids of its schemas for keys and for values.
    usual: [Option<i32>; 2],
    /// All that the records consist of.
    bytes: Vec<u8>,
}

/// The records of some lines, up to the first mistake.
pub struct Lines {
    bytes: Vec<u8>,
    /// Each with the number of the lines before it.
    entries: Vec<(u64, Result<Entry, Mistake>)>,
    /// With the empty ones.
    pub count: u64,
    /// The bytes of their text.
    pub length: usize,
}

struct Entry {
    partition: Option<i32>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    pair: [Place; 2],
    headers: Vec<[Place; 2]>,
}

impl Lines {
    pub fn iter(&self) -> impl Iterator<Item = (u64, Result<Line<'_>, &Mistake>)> {
        let line = |entry: &Entry| Line {
            partition: entry.partition,
            offset: entry.offset,
            record: Record {
                timestamp: entry.timestamp,
                ..record(&self.bytes, &entry.pair, &entry.headers)
            },
        };
        self.entries
            .iter()
            .map(move |(before, entry)| (*before, entry.as_ref().map(line)))
    }
}

fn record<'l>(bytes: &'l [u8], [key, value]: &[Place; 2], headers: &[[Place; 2]]) -> Record<'l> {
    let at = |place: &Place| place.clone().map(|range| &bytes[range]);
    Record {
        offset: 0,
        timestamp: None,
        key: at(key),
        value: at(value),
        headers: headers
            .iter()
            .map(|[name, value]| (at(name).unwrap_or_default(), at(value)))
            .collect(),
    }
}

pub struct Line<'l> {
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    /// Its own offset is 0.
    pub record: Record<'l>,
}

/// Where something is in the reader's bytes; `None` for null.
type Place = Option<Range<usize>>;

/// The fields of a line for its key or its value.
#[derive(Default)]
struct Payload<'j> {
    json: Option<&'j RawValue>,
    base64: Option<&'j RawValue>,
    schema_id: Option<&'j RawValue>,
    message: Option<&'j RawValue>,
}

impl<'a> LineReader<'a> {
    /// The time of a record that has none in its line: 2026-01-01T00:00:00Z.
    pub const USUAL_TIME: i64 = 1_767_225_600_000;

    /// `text` ends with a whole line. Defaults can make records far larger than their lines, and then it leaves a rest.
    pub fn read(schemas: &'a Schemas, topic: &'a str, text: &[u8]) -> Lines {
        const NO_TEXT: &str =
            "it is not in UTF-8; save the file as that, and put bytes that are no text into value_base64";
        let (encoder, usual, bytes) = (
            Encoder::new(schemas),
            schemas.of_topic(topic),
            Vec::with_capacity(text.len()),
        );
        let (mut reader, mut entries, mut count) = (
            Self {
                schemas,
                encoder,
                topic,
                usual,
                bytes,
            },
            vec![],
            0,
        );
        let mut rest = text;
        while !rest.is_empty() && reader.bytes.len() < 4 << 20 && !matches!(entries.last(), Some((_, Err(_)))) {
            let (line, behind) = rest.split_at(memchr::memchr(b'\n', rest).map_or(rest.len(), |end| end + 1));
            // Files that were joined have a byte order mark in their middle.
            match str::from_utf8(line).map(|line| line.trim_start_matches('\u{feff}').trim_ascii_end()) {
                Ok("") => {}
                Ok(line) => entries.push((count, reader.entry(line))),
                Err(_) => entries.push((count, Err(Mistake::new(NO_TEXT)))),
            }
            (rest, count) = (behind, count + 1);
        }
        Lines {
            bytes: reader.bytes,
            length: text.len() - rest.len(),
            entries,
            count,
        }
    }

    fn entry(&mut self, line: &str) -> Result<Entry, Mistake> {
        let mut object: Object<'_> = serde_json::from_str(line).map_err(|error| {
            let why = error.to_string().replace(" at line 1 column", " at column");
            Mistake::new(format!(
                "it is no JSON object, and each record must be one on a line of its own: {why}"
            ))
        })?;
        let mut field = |name| object.take(name).filter(|value| !json::is_null(value));
        let partition = field("partition").map(|json| count(json).map_err(|mistake| mistake.within("partition")));
        let offset = field("offset").map(|json| count(json).map_err(|mistake| mistake.within("offset")));
        let (partition, offset, headers) = (partition.transpose()?, offset.transpose()?, field("headers"));
        if let Some(topic) = field("topic").filter(|topic| json::text(topic).ok().as_deref() != Some(self.topic)) {
            return Err(Mistake::expected(&format!("{}, the topic of its file", self.topic), topic).within("topic"));
        }
        let timestamp = object.take("timestamp").map_or(Ok(Some(Self::USUAL_TIME)), time);
        let timestamp = timestamp.map_err(|mistake| mistake.within("timestamp"))?;
        let payloads = Side::BOTH.map(|side| Payload::take(&mut object, side.name()));
        object.finish(|| FIELDS.to_owned())?;
        if payloads.iter().all(|payload| payload.json.or(payload.base64).is_none()) {
            return Err(Mistake::new("it has neither a key nor a value"));
        }
        let headers = headers.map_or(Ok(vec![]), |json| self.headers(json));
        let headers = headers.map_err(|mistake| mistake.within("headers"))?;
        let key = self.payload(&payloads[0], Side::Key, &headers)?;
        let value = self.payload(&payloads[1], Side::Value, &headers)?;
        Ok(Entry {
            partition,
            offset,
            timestamp,
            pair: [key, value],
            headers,
        })
    }

    /// A list as `kbo cat` prints it, or an object of names and values.
    fn headers(&mut self, json: &RawValue) -> Result<Vec<[Place; 2]>, Mistake> {
        if let Ok(Object(entries)) = Object::of(json) {
            let header = |(name, json): (std::borrow::Cow<'_, str>, _)| {
                let payload = Payload {
                    json: Some(json),
                    ..Payload::default()
                };
                Ok([self.push(name.as_bytes()), self.plain(&payload, &name)?])
            };
            return entries.into_iter().map(header).collect();
        }
        let mut header = |json| {
            let mut object = Object::of(json)?;
            let [name, value] = ["name", "value"].map(|name| Payload::take(&mut object, name));
            object.finish(|| "name, value and value_base64".to_owned())?;
            let name = self
                .plain(&name, "name")?
                .ok_or_else(|| Mistake::new("it is missing").within("name"))?;
            Ok::<_, Mistake>([Some(name), self.plain(&value, "value")?])
        };
        let items = json::items(json)?.into_iter().enumerate();
        items
            .map(|(position, item)| header(item).map_err(|mistake| mistake.at(position)))
            .collect()
    }

    fn payload(&mut self, payload: &Payload<'_>, side: Side, headers: &[[Place; 2]]) -> Result<Place, Mistake> {
        let (name, wrong) = (side.name(), |mistake: Mistake, suffix| {
            mistake.within(&format!("{}{suffix}", side.name()))
        });
        let in_header = Frame::of(&record(&self.bytes, &[Some(0..0), Some(0..0)], headers), side)
            .map(|frame| self.schemas.id_of(frame.name));
        let (id, json) = match (payload.schema_id, payload.json) {
            (Some(id), Some(json)) if !json::is_null(id) => {
                (Some(count(id).map_err(|mistake| wrong(mistake, "_schema_id"))?), json)
            }
            (None, Some(json)) if !json::is_null(json) => (in_header.unwrap_or(self.usual[side as usize]), json),
            _ => return self.plain(payload, name),
        };
        let Some(id) = id.filter(|_| payload.base64.is_none()) else {
            return self.plain(payload, name);
        };
        if in_header.is_some_and(|other| other != Some(id)) {
            return Err(wrong(
                Mistake::new("a header of the record names another schema"),
                "_schema_id",
            ));
        }
        let message = payload
            .message
            .map(json::text)
            .transpose()
            .map_err(|mistake| wrong(mistake, "_message"))?;
        let how = Encoding {
            id,
            message: message.as_deref(),
            has_prefix: in_header.is_none(),
            validates: payload.schema_id.is_none(),
        };
        let begin = self.bytes.len();
        self.encoder.write(json, &how, &mut self.bytes).map_err(|mut mistake| {
            if mistake.field.is_empty() && payload.schema_id.is_none() {
                mistake.why += &format!("; to write it without the topic's schema, add \"{name}_schema_id\":null");
            }
            mistake.within(name)
        })?;
        Ok(Some(begin..self.bytes.len()))
    }

    /// A text is its characters, and any other JSON is itself.
    fn plain(&mut self, payload: &Payload<'_>, name: &str) -> Result<Place, Mistake> {
        let wrong = |mistake: Mistake, suffix| mistake.within(&format!("{name}{suffix}"));
        let is_set = |json: &&RawValue| !json::is_null(json);
        if payload.message.is_some() || payload.schema_id.is_some_and(|id| is_set(&id)) {
            return Err(wrong(
                Mistake::new(format!("it needs a schema, and JSON in the field {name}")),
                payload.message.map_or("_schema_id", |_| "_message"),
            ));
        }
        Ok(match (payload.json.filter(is_set), payload.base64.filter(is_set)) {
            (Some(_), Some(_)) => return Err(wrong(Mistake::new(format!("the field {name} is set too")), "_base64")),
            (None, Some(json)) => self.push(&json::bytes(json).map_err(|mistake| wrong(mistake, "_base64"))?),
            (Some(json), None) if json.get().starts_with('"') => {
                self.push(json::text(json).map_err(|mistake| wrong(mistake, ""))?.as_bytes())
            }
            (Some(json), None) => self.push(json.get().as_bytes()),
            (None, None) => None,
        })
    }

    fn push(&mut self, bytes: &[u8]) -> Place {
        self.bytes.extend_from_slice(bytes);
        Some(self.bytes.len() - bytes.len()..self.bytes.len())
    }
}

impl<'j> Payload<'j> {
    fn take(object: &mut Object<'j>, name: &str) -> Self {
        let mut payload = Self::default();
        object.0.retain(|(key, value)| {
            let field = match key.strip_prefix(name) {
                Some("") => &mut payload.json,
                Some("_base64") => &mut payload.base64,
                Some("_schema_id") => &mut payload.schema_id,
                Some("_message") => &mut payload.message,
                _ => return true,
            };
            field.replace(value).is_some()
        });
        payload
    }
}

fn count<T: TryFrom<u64>>(json: &RawValue) -> Result<T, Mistake> {
    let number = json.get().parse::<u64>().ok().filter(|number| *number < 1 << 62);
    number
        .and_then(|number| number.try_into().ok())
        .ok_or_else(|| Mistake::expected("a whole number from 0 on", json))
}

fn time(json: &RawValue) -> Result<Option<i64>, Mistake> {
    if json::is_null(json) {
        return Ok(None);
    }
    let text = json.get().trim_matches('"');
    let time = text
        .strip_suffix(" ms")
        .unwrap_or(json.get())
        .parse()
        .ok()
        .or_else(|| text.parse().ok().map(Timestamp::as_millisecond));
    let expected = || {
        Mistake::expected(
            "a time with its zone, such as 2026-11-22T03:00:00Z, or milliseconds since 1970",
            json,
        )
    };
    time.filter(|time| *time >= 0).map(Some).ok_or_else(expected)
}
