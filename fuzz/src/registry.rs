//! What a Schema Registry is made of, and what it is asked.

use std::sync::Arc;

use kbo_kafka::files::records::Record;
use kbo_schemas::{SchemaRegistry, Schemas};
use serde_json::json;

/// Lines with the key and the value of a record of `_schemas`, or with the method, the target and the body of a request; tabs separate
/// them. The registry begins with the records. What it has in the end can be stored and read again.
pub fn registry(data: &[u8]) {
    let _ = Schemas::from_json(data);
    let stored = served(data).0.to_json();
    let again = Schemas::from_json(&stored).expect("the output can be read back");
    let (files, entry) = again.to_files();
    let _ = Schemas::from_files(&files, &entry);
}

/// Also returns how many lines were refused.
pub(crate) fn served(data: &[u8]) -> (Arc<Schemas>, usize) {
    let text = String::from_utf8_lossy(data);
    let lines = Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.splitn(3, '\t'))));
    let (mut schemas, mut refused) = (Schemas::default(), 0);
    for (offset, line) in (0..).zip(&lines) {
        if let [key, value] = line[..] {
            let record = Record {
                offset,
                timestamp: None,
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                headers: vec![],
            };
            refused += usize::from(schemas.apply(&record).is_err());
        }
    }
    let registry = SchemaRegistry::new(Arc::new(schemas));
    for line in &lines {
        if let [method, target, body] = line[..] {
            refused += usize::from(registry.answer(method, target, body.as_bytes()).0 != 200);
        }
    }
    (registry.schemas(), refused)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let money = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#;
    let avro = |kind: &str| {
        let fields = json!([{ "name": "sum", "type": "Money" }, { "name": "n", "type": kind, "default": 0 }]);
        let schema = json!({ "type": "record", "name": "Order", "fields": fields }).to_string();
        json!({ "schema": schema, "references": [{ "name": "Money", "subject": "money", "version": 1 }] })
    };
    let protobuf = |kind: &str| json!({ "schemaType": "PROTOBUF", "schema": format!("syntax = 'proto3'; message A {{ {kind} n = 1; }}") });
    let json_schema = |kind: &str| json!({ "schemaType": "JSON", "schema": json!({ "type": kind }).to_string() });
    let first = json!({ "subject": "money", "version": 1, "id": 4, "schema": money, "deleted": false });
    let requests = |[old, new]: [serde_json::Value; 2]| {
        format!(
            "{{\"keytype\":\"SCHEMA\",\"subject\":\"money\",\"version\":1}}\t{first}\n\
             {{\"keytype\":\"CONFIG\"}}\t{{\"compatibilityLevel\":\"BACKWARD\"}}\n\
             {{\"keytype\":\"DELETE_SUBJECT\",\"subject\":\"b\"}}\t{{\"version\":1}}\n\
             {{\"keytype\":\"CLEAR_SUBJECT\",\"subject\":\"b\"}}\t{{}}\n\
             PUT\t/config/a\t{{\"compatibility\":\"NONE\"}}\n\
             POST\t/subjects/a/versions?normalize=true\t{old}\n\
             POST\t/subjects/a/versions\t{new}\n\
             POST\t/subjects/a\t{old}\n\
             GET\t/schemas?offset=1&limit=2\t\n\
             GET\t/schemas/ids/5/versions\t\n\
             GET\t/subjects/money/versions/1/referencedby\t\n\
             DELETE\t/subjects/a/versions/1\t\n\
             DELETE\t/subjects/a/versions/1?permanent=true\t\n\
             PUT\t/mode/a\t{{\"mode\":\"READONLY\"}}\n"
        )
    };
    let pairs = [
        ["int", "long"].map(avro),
        ["int32", "int64"].map(protobuf),
        ["integer", "number"].map(json_schema),
    ];
    let mut seeds = Vec::from(pairs.map(|pair| requests(pair).into_bytes()));
    // Only Avro is checked for compatibility.
    let [old, new] = ["int", "long"].map(avro);
    let checks = format!(
        "POST\t/subjects/c/versions\t{old}\nPOST\t/compatibility/subjects/c/versions/latest?verbose=true\t{new}\n"
    );
    seeds[0].extend(checks.bytes());
    seeds.push(served(&seeds[0]).0.to_json());
    seeds
}
