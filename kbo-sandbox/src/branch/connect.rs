//! Recognises the records in which Kafka Connect keeps its configurations.

use kbo_kafka::files::records::Record;

/// How the keys in the config topic of Kafka Connect begin, each with a field of its value.
const CONNECT_RECORDS: [(&str, &str); 5] = [
    ("connector-", "properties"),
    ("task-", "properties"),
    ("commit-", "tasks"),
    ("target-state-", "state"),
    ("session-key", "creation-timestamp"),
];

/// Whether a record is one of the config topic of Kafka Connect. A key such as `task-1` alone may be anybody's.
pub fn is_record_of_connect(record: &Record<'_>) -> bool {
    let (Some(key), Some(value)) = (record.key, record.value) else {
        return false;
    };
    let Some((start, field)) = CONNECT_RECORDS
        .iter()
        .find(|(start, _)| key.starts_with(start.as_bytes()))
    else {
        return false;
    };
    let Ok(serde_json::Value::Object(fields)) = serde_json::from_slice(value) else {
        return false;
    };
    // A session key and a target state have up to three fields, and the others only one.
    let most = if matches!(*start, "session-key" | "target-state-") {
        3
    } else {
        1
    };
    fields.len() <= most
        && fields
            .get(*field)
            .is_some_and(|found| *field != "properties" || found.is_object())
}

#[test]
fn connects_records_are_known_by_key_and_value() {
    let is_connects = |key: &str, value: &str| {
        is_record_of_connect(&Record {
            offset: 0,
            timestamp: None,
            key: Some(key.as_bytes()),
            value: Some(value.as_bytes()),
            headers: vec![],
        })
    };
    assert!(is_connects("connector-sink", r#"{"properties":{"password":"x"}}"#));
    assert!(is_connects(
        "target-state-sink",
        r#"{"state":"PAUSED","state.v2":"PAUSED"}"#
    ));
    assert!(!is_connects("task-1", r#"{"title":"buy milk"}"#));
    assert!(!is_connects("task-1", r#"{"id":1,"properties":{}}"#));
    assert!(!is_connects("connector-7", "HDMI"));
}
