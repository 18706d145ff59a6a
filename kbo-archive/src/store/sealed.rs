//! Small documents of the store and journal lines, each with its own checksum. They are not in SHA256SUMS, so this is how
//! changes are detected.
//!
//! The checksum is the last field and covers every byte before it, as written. So it does not depend on fields that a
//! later kbo adds, or on how numbers are parsed.

use std::path::Path;

use kbo_core::flaw::Defect;
use kbo_core::manifest::Sha256;
use kbo_core::ports::store::StoreError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use sha2::Digest;

use super::durable::{format, replace};

/// The bytes before and after the checksum.
struct Form {
    mark: &'static [u8],
    close: &'static [u8],
}

/// A journal entry: one line without its line feed.
const LINE: Form = Form {
    mark: b",\"sha256\":\"",
    close: b"\"}",
};

/// A document that is formatted for people too.
const PAGE: Form = Form {
    mark: b",\n  \"sha256\": \"",
    close: b"\"\n}\n",
};

const HEX: usize = 64;

/// The result of comparing a text with its checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Seal {
    /// The text is unchanged.
    Whole,
    /// The text has no checksum: kbo 0.1.0 wrote it.
    Missing,
    /// The text has been changed or is damaged.
    Broken,
}

impl Form {
    /// Appends the checksum. `body` is the text without its closing brace.
    fn seal(&self, mut body: Vec<u8>) -> Vec<u8> {
        let sum = hex(&body);
        body.extend([self.mark, sum.as_bytes(), self.close].concat());
        body
    }

    /// Splits off the checksum and compares it.
    fn look<'a>(&self, text: &'a [u8]) -> (&'a [u8], Seal) {
        let Some(at) = text.len().checked_sub(self.mark.len() + HEX + self.close.len()) else {
            return (text, Seal::Missing);
        };
        let (body, seal) = text.split_at(at);
        let (mark, rest) = seal.split_at(self.mark.len());
        // With one changed byte in the mark, the text must not pass for an old one without a checksum.
        let changed = mark.iter().zip(self.mark).filter(|(one, other)| one != other).count();
        let seal = match changed {
            0 if rest == [hex(body).as_bytes(), self.close].concat() => Seal::Whole,
            0 | 1 => Seal::Broken,
            _ => Seal::Missing,
        };
        (body, seal)
    }

    /// # Errors
    /// Fails if the text does not match its checksum or does not parse.
    fn unseal<T: DeserializeOwned>(&self, text: &[u8]) -> Result<T, Defect> {
        let read = match self.look(text) {
            (body, Seal::Whole) => serde_json::from_slice(&[body, b"}"].concat()),
            (_, Seal::Missing) => serde_json::from_slice(text),
            (_, Seal::Broken) => {
                return Err("the checksum does not match: the file was changed or is damaged".into());
            }
        };
        read.map_err(|error| Defect(error.to_string()))
    }
}

/// Creates or replaces a document. It is first written as `temp`.
pub(super) fn write(path: &Path, temp: &Path, document: &impl Serialize) -> Result<(), StoreError> {
    let text = seal(document).map_err(|why| format(path, why))?;
    replace(path, temp, text.as_bytes())
}

/// Serialises a document with its checksum.
pub(super) fn seal<T: Serialize>(document: &T) -> Result<String, Defect> {
    let mut text = serde_json::to_vec_pretty(document).map_err(|error| error.to_string())?;
    if !text.ends_with(b"\n}") {
        return Err("not a JSON object with fields".into());
    }
    text.truncate(text.len() - 2);
    String::from_utf8(PAGE.seal(text)).map_err(|error| Defect(error.to_string()))
}

/// Parses a document and checks it.
///
/// # Errors
/// Fails if the text does not parse or does not match its checksum. Documents of kbo 0.1.0 have no checksum; only their
/// content is checked.
pub(super) fn unseal<T: Serialize + DeserializeOwned>(text: &[u8]) -> Result<T, Defect> {
    if let Some(document) = unseal_values(text) {
        return Ok(document);
    }
    let document: T = PAGE.unseal(text)?;
    if PAGE.look(text).1 == Seal::Missing {
        // An unknown field may be a known one whose name is damaged.
        let read: Map<String, Value> = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        let known = serde_json::to_value(&document).map_err(|error| error.to_string())?;
        if let Some(key) = read.keys().find(|key| known.get(key.as_str()).is_none()) {
            return Err(format!("unknown field {key:?}").into());
        }
    }
    Ok(document)
}

/// Reads documents of the builds just after 0.1.0, whose checksum covered their values as compact JSON. The next write
/// replaces it.
fn unseal_values<T: DeserializeOwned>(text: &[u8]) -> Option<T> {
    let mut values: Map<String, Value> = serde_json::from_slice(text).ok()?;
    let is_as_written = text == (serde_json::to_string_pretty(&values).ok()? + "\n").as_bytes();
    let sum = values.remove("sha256")?;
    let is_whole = is_as_written && sum == hex(&serde_json::to_vec(&values).ok()?);
    is_whole.then(|| serde_json::from_value(Value::Object(values)).ok())?
}

/// Serialises a journal entry with its checksum, without a line feed.
pub(super) fn seal_line<T: Serialize>(entry: &T) -> Result<Vec<u8>, Defect> {
    let mut line = serde_json::to_vec(entry).map_err(|error| error.to_string())?;
    if line.pop() != Some(b'}') || line.len() < 2 {
        return Err("not a JSON object with fields".into());
    }
    Ok(LINE.seal(line))
}

/// Checks the checksum of a line, given without its line feed.
pub(super) fn line(text: &[u8]) -> Seal {
    LINE.look(text).1
}

/// Parses a line and checks it.
///
/// # Errors
/// Fails if the line does not match its checksum or does not parse.
pub(super) fn unseal_line<T: DeserializeOwned>(text: &[u8]) -> Result<T, Defect> {
    LINE.unseal(text)
}

fn hex(text: &[u8]) -> String {
    Sha256(sha2::Sha256::digest(text).into()).to_string()
}

#[cfg(test)]
mod tests {
    use kbo_core::ports::store::Pin;

    use super::*;

    #[test]
    fn every_byte_of_a_sealed_document_counts_and_one_without_a_seal_is_read() {
        let pin = Pin {
            name: None,
            reason: Some("before the upgrade".to_owned()),
            since: "2026-11-22T03:00:00Z".parse().unwrap(),
            by: None,
        };
        let text = seal(&pin).unwrap().into_bytes();
        assert_eq!(unseal::<Pin>(&text).unwrap(), pin);
        for at in 0..text.len() {
            for bit in 0..8 {
                let mut turned = text.clone();
                turned[at] ^= 1 << bit;
                assert!(unseal::<Pin>(&turned).is_err(), "byte {at}, bit {bit}");
            }
            assert!(unseal::<Pin>(&text[..at]).is_err(), "cut at {at}");
        }
        let plain = serde_json::to_vec_pretty(&pin).unwrap();
        assert_eq!(unseal::<Pin>(&plain).unwrap(), pin);
    }

    #[test]
    fn every_bit_of_a_sealed_line_counts_and_one_without_a_seal_is_told_from_it() {
        let entry = serde_json::json!({"entry": "failed", "error": "disk \"full\" }"});
        let sealed = seal_line(&entry).unwrap();
        assert_eq!(line(&sealed), Seal::Whole);
        assert_eq!(unseal_line::<Value>(&sealed).unwrap(), entry);
        for at in 0..sealed.len() {
            for bit in 0..8 {
                let mut turned = sealed.clone();
                turned[at] ^= 1 << bit;
                assert_eq!(line(&turned), Seal::Broken, "byte {at}, bit {bit}");
            }
        }
        for old in [
            "",
            "{}",
            "{\"entry\":\"end\"}",
            &format!("{{\"error\":\"{}\"}}", "a".repeat(90)),
        ] {
            assert_eq!(line(old.as_bytes()), Seal::Missing, "{old}");
        }
        for no_object in [
            serde_json::json!({}),
            serde_json::json!("after"),
            serde_json::json!([1]),
        ] {
            assert!(seal_line(&no_object).is_err(), "{no_object}");
        }
    }
}
