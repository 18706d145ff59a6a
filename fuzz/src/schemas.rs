//! Schemas, and the data that name them.

use std::sync::Arc;

use kbo_kafka::files::records::Record;
use kbo_schemas::{Decoder, LineReader, LineWriter, SchemaRegistry, Schemas};
use serde_json::json;

/// The text of a schema of any type, and from the first zero byte on a value. What is registered is served, a line is always JSON,
/// and the line of a folder gives the same bytes again. What follows the id is also read as a typed line.
pub fn schemas(data: &[u8]) {
    let (text, value) = data.split_at(data.iter().position(|byte| *byte == 0).unwrap_or(data.len()));
    for kind in ["AVRO", "PROTOBUF", "JSON"] {
        let registry = SchemaRegistry::new(Arc::default());
        let body = json!({ "schemaType": kind, "schema": String::from_utf8_lossy(text) }).to_string();
        if registry.answer("POST", "/subjects/a-value/versions", body.as_bytes()).0 != 200 {
            continue;
        }
        assert_eq!(registry.answer("GET", "/schemas/ids/1?format=serialized", &[]).0, 200);
        registry.answer("POST", "/compatibility/subjects/a-value/versions", body.as_bytes());
        let schemas = registry.schemas();
        decode(&schemas, value, vec![]);
        // The id may be in a header instead.
        if let Some((id, rest)) = value.split_at_checked(5) {
            decode(&schemas, rest, vec![(b"__value_schema_id", Some(id))]);
        }
        LineReader::read(&schemas, "a", value.get(5..).unwrap_or_default());
    }
}

fn decode(schemas: &Schemas, value: &[u8], headers: Vec<(&[u8], Option<&[u8]>)>) {
    let mut line = vec![];
    let record = Record {
        offset: 0,
        timestamp: None,
        key: None,
        value: Some(value),
        headers,
    };
    LineWriter::new(Some(Decoder::new(schemas))).write(&mut line, 0, &record);
    assert!(serde_json::from_slice::<serde::de::IgnoredAny>(&line).is_ok());
    line.clear();
    let mut writer = LineWriter::new(Some(Decoder::exact(schemas)));
    writer.begin_topic("a", false);
    writer.write(&mut line, 0, &record);
    let again = LineReader::read(schemas, "a", &line);
    assert!(
        again
            .iter()
            .map(|(_, line)| line.map(|line| line.record.value))
            .eq([Ok(Some(value))])
    );
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let avro = br#"{"type":"record","name":"a.B","fields":[{"name":"next","type":["null","B"],"default":null},
        {"name":"sums","type":{"type":"map","values":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}}}]}"#;
    let protobuf = b"syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
        message A { map<string, A> more = 1; oneof one { google.protobuf.Timestamp at = 2; sint64 n = 3; } }";
    let json = br##"{"properties":{"next":{"$ref":"#"},"n":{"type":"number"}}}"##;
    let seeds: [(&[u8], &[u8]); 5] = [
        (avro, b"\x00\x02\x02a\x02\x07\x00"),
        (protobuf, b"\x00\x0a\x07\x0a\x01a\x12\x02\x18\x03"),
        (json, br#"{"n":1.5}"#),
        (
            avro,
            br#"{"key":"k","value":{"next":{"sums":{}},"sums":{"a":1.5}},"headers":{"h":"1"}}"#,
        ),
        (
            protobuf,
            br#"{"offset":3,"timestamp":0,"value":{"more":{"a":{"n":-2}}},"value_message":"A"}"#,
        ),
    ];
    seeds
        .map(|(schema, data)| [schema, b"\0\0\0\0\x01", data].concat())
        .into()
}
