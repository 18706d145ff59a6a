mod decoding;
mod logins;
mod registry;
mod sources;
mod typing;

use std::sync::Arc;

use kbo_kafka::files::records::Record;
use serde_json::{Value, json};

use crate::{Decoder, LineWriter, SchemaRegistry, Schemas};

/// A registry as a client sees it.
struct Client(Arc<SchemaRegistry>);

impl Client {
    fn new() -> Self {
        Self::of(Schemas::default())
    }

    fn of(schemas: Schemas) -> Self {
        Self(Arc::new(SchemaRegistry::new(Arc::new(schemas))))
    }

    /// The answer to a line such as `GET /subjects`, or the code of its error.
    fn call(&self, line: &str, body: &Value) -> Result<Value, u64> {
        let (method, target) = line.split_once(' ').unwrap();
        let (status, text) = self.0.answer(method, target, body.to_string().as_bytes());
        let answer: Value = serde_json::from_str(&text).unwrap_or_else(|_| text.into());
        if status == 200 {
            Ok(answer)
        } else {
            Err(answer["error_code"].as_u64().unwrap())
        }
    }

    fn ask(&self, line: &str) -> Result<Value, u64> {
        self.call(line, &Value::Null)
    }

    /// Each reference is a name and a subject, whose first version it means.
    fn register(&self, subject: &str, kind: &str, text: &str, references: &[(&str, &str)]) -> Result<i32, u64> {
        let references = references
            .iter()
            .map(|(name, subject)| json!({ "name": name, "subject": subject, "version": 1 }));
        let body = json!({ "schemaType": kind, "schema": text, "references": Vec::from_iter(references) });
        let answer = self.call(&format!("POST /subjects/{subject}/versions?normalize=False"), &body)?;
        Ok(serde_json::from_value(answer["id"].clone()).unwrap())
    }

    fn avro(&self, subject: &str, text: &str) -> Result<i32, u64> {
        self.register(subject, "AVRO", text, &[])
    }

    /// The line of a record from its key on, as `kbo cat --decode` prints it.
    fn line(&self, record: &Record<'_>) -> String {
        let (schemas, mut line) = (self.0.schemas(), vec![]);
        LineWriter::new(Some(Decoder::new(&schemas))).write(&mut line, 0, record);
        let line = String::from_utf8(line).unwrap();
        serde_json::from_str::<serde::de::IgnoredAny>(&line).unwrap();
        line.split_once(r#""key":null,"value":"#).unwrap().1.to_owned()
    }

    /// The JSON of a payload behind this id.
    fn decoded(&self, id: i32, payload: &[u8]) -> Option<String> {
        let line = self.line(&record(Some(&framed(id, payload))));
        Some(line.split_once(&format!(r#","value_schema_id":{id}"#))?.0.to_owned())
    }
}

fn record(value: Option<&[u8]>) -> Record<'_> {
    Record {
        offset: 0,
        timestamp: None,
        key: None,
        value,
        headers: vec![],
    }
}

fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// An Avro record. Each field is its name, and the JSON of its type with any further keys.
fn avro_record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields = Vec::from_iter(
        fields
            .iter()
            .map(|(name, rest)| format!(r#"{{"name":"{name}","type":{rest}}}"#)),
    );
    format!(r#"{{"type":"record","name":"{name}","fields":[{}]}}"#, fields.join(","))
}
