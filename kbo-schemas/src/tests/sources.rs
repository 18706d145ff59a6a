use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;

use kbo_core::run::cancel::Cancel;
use kbo_kafka::client::credentials::ClientFile;
use kbo_kafka::files::records::Record;
use serde_json::json;

use super::{Client, avro_record, framed, record};
use crate::{RegistryClient, SchemaName, Schemas, Usage};

/// Serves a registry for the rest of the tests, and connects to it.
fn connect(client: &Client) -> RegistryClient {
    let (listener, registry) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(&client.0));
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (client, registry) in listener.incoming().flatten().zip(std::iter::repeat(registry)) {
            std::thread::spawn(move || registry.serve(client, &|| false));
        }
    });
    RegistryClient::connect(
        ClientFile::default().registry(Some(&url)).unwrap().unwrap(),
        Cancel::default(),
    )
    .unwrap()
}

fn usage(topics: &[(&str, Vec<i32>)]) -> Usage {
    let mut usage = Usage::default();
    for (topic, ids) in topics {
        let mut take = usage.of(topic);
        ids.iter().for_each(|id| take(&record(Some(&framed(*id, b"a")))));
    }
    usage
}

#[test]
fn a_copy_has_the_subjects_of_its_topics_and_what_their_records_name() {
    let source = Client::new();
    source.avro("shop%2Faddress", &avro_record("Address", &[])).unwrap();
    let order = avro_record("Order", &[("to", r#""Address""#)]);
    source
        .register("orders-value", "AVRO", &order, &[("Address", "shop/address")])
        .unwrap();
    for subject in ["orders-shop.Refund", "orders-dlq-value", "shop.Named", "secret-value"] {
        source
            .avro(subject, &avro_record(subject.rsplit(['-', '.']).next().unwrap(), &[]))
            .unwrap();
    }
    source.ask("DELETE /subjects/shop.Named").unwrap();
    source
        .call("PUT /config/orders-value", &json!({ "compatibility": "FULL" }))
        .unwrap();
    let random = Vec::from_iter((1..12_000).map(|number| i32::MAX - number * 1000));

    for noise in [vec![], random] {
        let usage = usage(&[("orders", vec![2, 5, 77]), ("keys", noise)]);
        let copied = connect(&source).copy(&["orders".to_owned()], &usage).unwrap();
        assert!(
            copied.warnings.concat().contains("does not have (77)"),
            "{:?}",
            copied.warnings
        );
        let copy = Client::of(copied.schemas);
        let subjects = json!(["orders-shop.Refund", "orders-value", "shop.Named", "shop/address"]);
        assert_eq!(copy.ask("GET /subjects?deleted=true"), Ok(subjects));
        for path in [
            "subjects/orders-value/versions/1",
            "subjects/shop.Named/versions",
            "schemas/ids/5",
            "config/orders-value",
        ] {
            assert_eq!(copy.ask(&format!("GET /{path}")), source.ask(&format!("GET /{path}")));
        }
        assert_eq!(copy.avro("new", r#""int""#), Ok(78));
    }
}

#[test]
fn numbers_and_random_bytes_do_not_look_like_schemas() {
    let mut usage = usage(&[("orders", vec![1]), ("random", vec![1 << 25])]);
    usage.of("longs")(&record(Some(&1_797_553_781_012_i64.to_be_bytes())));
    assert_eq!(usage.framed_topics(), ["orders"]);
}

#[test]
fn a_schema_differs_if_it_or_one_that_it_refers_to_does() {
    let [own, target] = [r#""int""#, r#""long""#].map(|kind| {
        let client = Client::new();
        client.avro("in", &avro_record("In", &[("id", kind)])).unwrap();
        client
            .register("out", "AVRO", r#"["null","In"]"#, &[("In", "in")])
            .unwrap();
        client
    });
    own.avro("same", r#"{"type":"string"}"#).unwrap();
    target.avro("other", r#""string""#).unwrap();
    own.avro("missing", r#""bytes""#).unwrap();
    let differences = connect(&target).differences(&own.0.schemas(), &BTreeSet::from([1, 2, 3, 4].map(SchemaName::Id)));
    assert_eq!(differences.unwrap(), [1, 2, 4].map(SchemaName::Id));
}

#[test]
fn the_topic_is_replayed_with_its_deletions_and_without_what_cannot_be_read() {
    let key =
        |kind: &str, subject: &str, version: i32| json!({ "keytype": kind, "subject": subject, "version": version });
    let schema = |id: i32, text: &str| Some(json!({ "id": id, "schema": text, "deleted": false, "references": null }));
    // Registries have taken such a default.
    let lax = avro_record("A", &[("n", r#""int","default":null"#)]);
    let (mut schemas, mut failed) = (Schemas::default(), vec![]);
    let records = [
        (json!({ "keytype": "NOOP", "magic": 0 }), None),
        (key("SCHEMA", "a", 1), schema(1, &lax)),
        (key("SCHEMA", "b", 1), schema(2, r#""int""#)),
        (key("SCHEMA", "c", 1), schema(9, r#""long""#)),
        (json!("no key"), None),
        (key("SCHEMA", ":.other:a", 1), schema(1, r#""long""#)),
        (key("SCHEMA", "d", 1), schema(1, r#""long""#)),
        (
            key("DELETE_SUBJECT", "b", 0),
            Some(json!({ "subject": "b", "version": 1 })),
        ),
        (key("SCHEMA", "c", 1), None),
        (
            json!({ "keytype": "CONFIG", "subject": null }),
            Some(json!({ "compatibilityLevel": "FULL" })),
        ),
    ];
    for ((key, value), offset) in records.into_iter().zip(0..) {
        let (key, value) = (key.to_string(), value.map(|value| value.to_string()));
        let record = Record {
            offset,
            key: Some(key.as_bytes()),
            ..record(value.as_deref().map(str::as_bytes))
        };
        failed.extend(schemas.apply(&record).err().map(|_| offset));
    }
    assert_eq!((failed, schemas.topic_offset), (vec![4, 5, 6], 10));
    let client = Client::of(schemas);
    assert_eq!(client.ask("GET /subjects"), Ok(json!(["a"])));
    assert_eq!(client.ask("GET /subjects?deleted=true"), Ok(json!(["a", "b"])));
    assert_eq!(client.ask("GET /config"), Ok(json!({ "compatibilityLevel": "FULL" })));
    assert_eq!(client.decoded(1, &[2]).unwrap(), r#"{"n":1}"#);
    assert_eq!(
        [client.avro("a", &lax), client.avro("e", r#""bytes""#)],
        [Ok(1), Ok(10)]
    );
}

#[test]
fn references_that_go_in_a_circle_or_too_deep_end() {
    let stored = |count: i32, next: &dyn Fn(i32) -> i32| {
        let (mut schemas, mut subjects) = (json!({}), json!({}));
        for id in 1..=count {
            let references = json!([{ "name": "a", "subject": next(id).to_string(), "version": 1 }]);
            schemas[id.to_string()] = json!({ "schema": "\"int\"", "references": references });
            subjects[id.to_string()] = json!({ "1": { "id": id } });
        }
        let file = json!({ "schemas": schemas, "subjects": subjects, "configs": {}, "last_id": 0, "topic_offset": 0 });
        Client::of(Schemas::from_json(file.to_string().as_bytes()).unwrap()).decoded(1, &[2])
    };
    assert_eq!(stored(2, &|id| 3 - id).unwrap(), "1");
    assert_eq!(stored(10_000, &|id| id % 10_000 + 1), None);
}
