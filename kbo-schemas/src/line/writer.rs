//! Writes a line.

use jiff::Timestamp;
use kbo_kafka::files::records::Record;

use crate::decoder::{Decoder, Rendered};
use crate::frame::Side;
use crate::json::{put, put_base64, put_text};

/// Writes records one after the other.
pub struct LineWriter<'a> {
    /// Without one, nothing is decoded.
    pub decoder: Option<Decoder<'a>>,
    /// The records of which a key or a value has stayed in base64.
    pub undecoded: u64,
    /// The JSON that begins each line.
    head: Vec<u8>,
    /// Whether the topic has a schema for keys, and one for values.
    has_schemas: [bool; 2],
    /// The last second that was written, and its text without the zone.
    second: (i64, String),
}

impl<'a> LineWriter<'a> {
    pub fn new(decoder: Option<Decoder<'a>>) -> Self {
        Self {
            decoder,
            undecoded: 0,
            head: b"{".to_vec(),
            has_schemas: [false; 2],
            second: (i64::MIN, String::new()),
        }
    }

    /// The next records are of this topic. With `is_named`, their lines say so.
    pub fn begin_topic(&mut self, topic: &str, is_named: bool) {
        self.head.truncate(1);
        if is_named {
            self.head.extend_from_slice(b"\"topic\":");
            put(&mut self.head, topic);
            self.head.push(b',');
        }
        let usual = self.decoder.as_ref().map(|decoder| decoder.schemas.of_topic(topic));
        self.has_schemas = usual.unwrap_or_default().map(|id| id.is_some());
    }

    /// Appends a record, without the end of its line.
    pub fn write(&mut self, line: &mut Vec<u8>, partition: i32, record: &Record<'_>) {
        line.extend_from_slice(&self.head);
        line.extend_from_slice(b"\"partition\":");
        put(line, &partition);
        line.extend_from_slice(b",\"offset\":");
        put(line, &record.offset);
        line.extend_from_slice(b",\"timestamp\":");
        if let Some(milliseconds) = record.timestamp {
            line.push(b'"');
            self.write_time(line, milliseconds);
            line.push(b'"');
        } else {
            line.extend_from_slice(b"null");
        }
        let mut is_undecoded = false;
        for side in Side::BOTH {
            put_key(line, side, "");
            let rendered = self.render(record, side, line);
            is_undecoded |= matches!(rendered, Rendered::Bytes(_));
            put_rendered(line, side, rendered);
            match (rendered, &mut self.decoder) {
                // Otherwise the line would mean data for the topic's schema.
                (Rendered::Text(_) | Rendered::Json(_), _) if self.has_schemas[side as usize] => {
                    put_key(line, side, "_schema_id");
                    line.extend_from_slice(b"null");
                }
                (
                    Rendered::Decoded(_),
                    Some(Decoder {
                        message: Some(name), ..
                    }),
                ) => {
                    put_key(line, side, "_message");
                    put(line, name);
                }
                _ => {}
            }
        }
        self.undecoded += u64::from(is_undecoded);
        for (at, (name, value)) in record.headers.iter().enumerate() {
            line.extend_from_slice(if at == 0 {
                b",\"headers\":[{\"name\":"
            } else {
                b",{\"name\":"
            });
            if self.decoder.is_some() && str::from_utf8(name).is_err() {
                line.extend_from_slice(b"null,\"name_base64\":");
                put_base64(line, name);
            } else {
                put(line, &String::from_utf8_lossy(name));
            }
            put_key(line, Side::Value, "");
            put_rendered(line, Side::Value, Rendered::plain(*value));
            line.push(b'}');
        }
        line.extend_from_slice(if record.headers.is_empty() { b"}" } else { b"]}" });
    }

    /// As [`Decoder::render`], if it has a decoder.
    pub fn render<'r>(&mut self, record: &Record<'r>, side: Side, json: &mut Vec<u8>) -> Rendered<'r> {
        match &mut self.decoder {
            Some(decoder) => decoder.render(record, side, json),
            None => Rendered::plain(side.of(record)),
        }
    }

    /// Appends a time in RFC 3339, or in milliseconds if it is beyond the year 9999.
    pub fn write_time(&mut self, line: &mut Vec<u8>, milliseconds: i64) {
        let (second, fraction) = (milliseconds.div_euclid(1000), milliseconds.rem_euclid(1000));
        if second != self.second.0 {
            let Ok(time) = Timestamp::from_second(second) else {
                return line.extend_from_slice(format!("{milliseconds} ms").as_bytes());
            };
            self.second = (second, time.to_string().replace('Z', ""));
        }
        line.extend_from_slice(self.second.1.as_bytes());
        if fraction > 0 {
            let digits = [fraction / 100, fraction / 10 % 10, fraction % 10].map(|digit| b'0' + digit as u8);
            line.push(b'.');
            line.extend_from_slice(&digits[..3 - usize::from(fraction % 10 == 0) - usize::from(fraction % 100 == 0)]);
        }
        line.push(b'Z');
    }
}

#[inline(always)]
fn put_key(line: &mut Vec<u8>, side: Side, suffix: &str) {
    for part in [",\"", side.name(), suffix, "\":"] {
        line.extend_from_slice(part.as_bytes());
    }
}

fn put_rendered(line: &mut Vec<u8>, side: Side, rendered: Rendered<'_>) {
    match rendered {
        Rendered::Null => line.extend_from_slice(b"null"),
        Rendered::Text(text) => put_text(line, text),
        Rendered::Json(json) => line.extend_from_slice(json.as_bytes()),
        Rendered::Decoded(id) => {
            put_key(line, side, "_schema_id");
            put(line, &id);
        }
        Rendered::Bytes(bytes) => {
            line.extend_from_slice(b"null");
            put_key(line, side, "_base64");
            put_base64(line, bytes);
        }
    }
}
