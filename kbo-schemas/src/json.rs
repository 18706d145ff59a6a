//! JSON as text. A tree would lose the order of keys, and the digits of numbers.

use std::borrow::Cow;
use std::fmt;
use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kbo_core::text::{clip, one_line};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// What is wrong with something that a person has typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// Such as `value.lines[2].price`; empty for the whole.
    pub field: String,
    pub why: String,
}

impl Mistake {
    pub fn new(why: impl Into<String>) -> Self {
        Self {
            field: String::new(),
            why: why.into(),
        }
    }

    pub(crate) fn expected(what: &str, found: &RawValue) -> Self {
        Self::new(format!(
            "it must be {what}, and is {}",
            clip(&one_line(found.get()), 40)
        ))
    }

    /// The same, seen from the object that has it under this key.
    #[must_use]
    pub fn within(mut self, key: &str) -> Self {
        let dot = if self.field.is_empty() || self.field.starts_with('[') {
            ""
        } else {
            "."
        };
        self.field = format!("{}{dot}{}", clip(&one_line(key), 100), self.field);
        self
    }

    pub(crate) fn at(self, position: usize) -> Self {
        self.within(&format!("[{position}]"))
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "field {}: ", self.field)?;
        }
        f.write_str(&self.why)
    }
}

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The keys and values of an object, in their order.
pub(crate) struct Object<'a>(pub(crate) Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Object<'a> {
    pub(crate) fn of(json: &'a RawValue) -> Result<Self, Mistake> {
        serde_json::from_str(json.get()).map_err(|_| Mistake::expected("an object", json))
    }

    /// Removes a key.
    pub(crate) fn take(&mut self, key: &str) -> Option<&'a RawValue> {
        let at = self.0.iter().position(|(own, _)| own == key)?;
        Some(self.0.remove(at).1)
    }

    /// Fails if a key is left.
    pub(crate) fn finish(self, known: impl FnOnce() -> String) -> Result<(), Mistake> {
        self.0.first().map_or(Ok(()), |(key, _)| {
            Err(Mistake::new(format!("it is unknown, or there twice; the fields are {}", known())).within(key))
        })
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(Vec::with_capacity(8)))
    }
}

impl<'de> Visitor<'de> for Object<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some((Text(key), value)) = entries.next_entry()? {
            self.0.push((key, value));
        }
        Ok(self)
    }
}

pub(crate) fn is_null(json: &RawValue) -> bool {
    json.get() == "null"
}

pub(crate) fn items(json: &RawValue) -> Result<Vec<&RawValue>, Mistake> {
    serde_json::from_str(json.get()).map_err(|_| Mistake::expected("an array", json))
}

pub(crate) fn text(json: &RawValue) -> Result<Cow<'_, str>, Mistake> {
    let text = serde_json::from_str(json.get()).map_err(|_| Mistake::expected("a text", json));
    text.map(|Text(text)| text)
}

pub(crate) fn bytes(json: &RawValue) -> Result<Vec<u8>, Mistake> {
    let bytes = text(json).ok().and_then(|text| STANDARD.decode(&*text).ok());
    bytes.ok_or_else(|| Mistake::expected("a text in base64", json))
}

/// A number or a boolean. `what` names its type.
pub(crate) fn literal<T: std::str::FromStr>(json: &RawValue, what: &str) -> Result<T, Mistake> {
    json.get().parse().map_err(|_| Mistake::expected(what, json))
}

pub(crate) fn float<T: std::str::FromStr + Into<f64> + Copy>(json: &RawValue) -> Result<T, Mistake> {
    let is_special = ["\"NaN\"", "\"Infinity\"", "\"-Infinity\""].contains(&json.get());
    let number = if is_special {
        json.get().trim_matches('"')
    } else {
        json.get()
    };
    let number = number
        .parse()
        .ok()
        .filter(|number: &T| is_special || (*number).into().is_finite());
    number.ok_or_else(|| Mistake::expected("a number", json))
}

/// Appends a text or a number.
pub(crate) fn put<T: Serialize + ?Sized>(json: &mut Vec<u8>, value: &T) {
    // Neither they nor a vector can fail.
    let _ = serde_json::to_writer(json, value);
}

/// The same for a text. Many are JSON themselves, with a quotation mark every few bytes, and the library would stop at each.
pub(crate) fn put_text(json: &mut Vec<u8>, text: &str) {
    // Without an early end, the compiler looks at many bytes at once.
    if text
        .bytes()
        .fold(false, |is_odd, byte| is_odd | (byte < b' ') | (byte == b'\\'))
    {
        return put(json, text);
    }
    json.push(b'"');
    put_with_quotes_marked(json, text.as_bytes(), b'\\');
    json.push(b'"');
}

/// Appends bytes, with a mark before each quotation mark.
pub(crate) fn put_with_quotes_marked(line: &mut Vec<u8>, bytes: &[u8], mark: u8) {
    for piece in bytes.chunks(128) {
        if !piece.contains(&b'"') {
            line.extend_from_slice(piece);
            continue;
        }
        // It is full of marks, so one is there wherever a byte is left out. No branch depends on the bytes.
        let (mut marked, mut length) = ([mark; 256], 0);
        for &byte in piece {
            length += usize::from(byte == b'"');
            marked[length % 256] = byte;
            length += 1;
        }
        line.extend_from_slice(&marked[..length]);
    }
}

pub(crate) fn put_base64(json: &mut Vec<u8>, bytes: &[u8]) {
    let _ = write!(json, "\"{}\"", STANDARD.encode(bytes));
}

/// JSON has no numbers for these three, so they are the texts that Avro and Protobuf have for them.
pub(crate) fn put_float<T: Serialize + Into<f64> + Copy>(json: &mut Vec<u8>, number: T) {
    match number.into() {
        wide if wide.is_nan() => put(json, "NaN"),
        f64::INFINITY => put(json, "Infinity"),
        f64::NEG_INFINITY => put(json, "-Infinity"),
        _ => put(json, &number),
    }
}

/// With a line for each item of what is too long for one.
pub(crate) fn indented(json: &RawValue, depth: usize) -> String {
    let (brackets, parts): (_, Vec<_>) = match (Object::of(json), items(json)) {
        (Ok(Object(entries)), _) if depth < 32 => {
            let entry = |(key, value): &(Cow<'_, str>, &RawValue)| {
                format!("{}: {}", serde_json::json!(key), indented(value, depth + 1))
            };
            (['{', '}'], entries.iter().map(entry).collect())
        }
        (_, Ok(items)) if depth < 32 => (['[', ']'], items.iter().map(|item| indented(item, depth + 1)).collect()),
        _ => return json.get().to_owned(),
    };
    let ([open, close], line, margin) = (brackets, parts.join(", "), "  ".repeat(depth));
    if line.len() <= 100 && !line.contains('\n') {
        format!("{open}{line}{close}")
    } else {
        format!(
            "{open}\n{margin}  {}\n{margin}{close}",
            parts.join(&format!(",\n{margin}  "))
        )
    }
}
