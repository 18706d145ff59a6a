use serde_json::json;

use super::{Client, avro_record};
use crate::{SchemaRegistry, Schemas};

/// Has most of what a file can say.
const ELABORATE: &str = r#"
    syntax = "proto2"; package shop.v1; // a comment
    import "confluent/meta.proto"; import public "google/type/money.proto"; import "google/protobuf/descriptor.proto";
    option java_package = "org.example"; option optimize_for = CODE_SIZE;
    extend google.protobuf.FieldOptions { repeated string labels = 50000; }
    message Order {
      option deprecated = true;
      message First {}
      map<string, First> by_name = 2;
      message Second { enum Size { option allow_alias = true; BIG = 3; LARGE = 3; TINY = -1; reserved 7 to 9; } }
      required string id = 1 [default = "a\"b\n", json_name = "ID", (labels) = "x", (labels) = "y"];
      optional Second.Size size = 3 [default = TINY, (confluent.field_meta) = { doc: "d" tags: ["PII"] }];
      oneof payment { google.type.Money cash = 4; group Card = 5 { optional bytes pin = 1 [default = "\377"]; } }
      repeated sint64 steps = 6 [packed = true];
      optional double rate_of_tax = 7 [default = -inf];
      extensions 100 to max; reserved 8, 10 to 12; reserved "old";
    }
    service Orders { rpc Watch(Order) returns (stream Order) { option deprecated = true; } }
"#;

#[test]
fn an_equal_schema_keeps_its_id_whatever_its_spelling() {
    let client = Client::new();
    for (id, kind, one, other, different) in [
        (
            1,
            "AVRO",
            r#"{"type":"record","name":"a.B","fields":[{"name":"next","type":["null","a.B"]},{"name":"n","type":"int"}]}"#,
            r#"{ "namespace": "a", "name": "B", "type": "record",
                 "fields": [{"name":"next","type":["null","B"]}, {"type":{"type":"int"},"name":"n"}] }"#,
            r#"{"type":"record","name":"a.B","doc":"d","fields":[{"name":"next","type":["null","a.B"]},{"name":"n","type":"int"}]}"#,
        ),
        (
            3,
            "PROTOBUF",
            "syntax = \"proto3\"; package a; message B { B next = 1; }",
            "syntax='proto3';\r\npackage a;\r\n// why\r\nmessage B {\r\n  .a.B next = 1;\r\n}",
            "syntax = \"proto3\"; package a; message B { B next = 2; }",
        ),
        (
            5,
            "JSON",
            r#"{"type":"object","title":"B"}"#,
            r#"{ "title": "B", "type": "object" }"#,
            r#"{"type":"object"}"#,
        ),
    ] {
        let ids = [(kind, one), (kind, other), ("more", other), (kind, different)]
            .map(|(subject, text)| client.register(&format!("{subject}{id}"), kind, text, &[]));
        assert_eq!(ids, [id, id, id, id + 1].map(Ok));
        let found = client.call(
            &format!("POST /subjects/{kind}{id}"),
            &json!({ "schemaType": kind, "schema": other }),
        );
        assert_eq!(found.unwrap()["version"], 1);
    }
}

#[test]
fn branches_of_one_seed_share_nothing_that_they_change() {
    let seed = Client::new();
    seed.avro("a", r#""int""#).unwrap();
    let mut schemas = Schemas::from_json(&seed.0.schemas().to_json()).unwrap();
    schemas.last_id = 40;
    let one = Client::of(schemas);
    let other = Client(SchemaRegistry::new(one.0.schemas()).into());
    assert_eq!([one.avro("a", r#""long""#), one.avro("b", r#""int""#)], [Ok(41), Ok(1)]);
    assert_eq!(other.ask("GET /schemas/ids/41"), Err(40403));
    assert_eq!(other.ask("GET /schemas/ids/1"), seed.ask("GET /schemas/ids/1"));
}

#[test]
fn an_invalid_schema_is_refused() {
    let (client, file) = (
        Client::new(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/../kbo-cli/testdata/0.5/kbo.schema.json"),
    );
    let deep = |open: &str, close: &str| open.repeat(20_000) + &close.repeat(20_000);
    for (kind, text) in [
        ("AVRO", String::new()),
        ("AVRO", r#""nothing""#.to_owned()),
        ("AVRO", avro_record("A", &[("n", r#""int","default":"one""#)])),
        ("AVRO", avro_record("A", &[("n", r#""int""#), ("n", r#""int""#)])),
        ("AVRO", avro_record(&"A".repeat(1001), &[])),
        ("AVRO", format!(r#"{{"type":"int","doc":"{}"}}"#, " ".repeat(1 << 20))),
        ("AVRO", deep("[", "]")),
        ("PROTOBUF", "message A { int32 a = 1 }".to_owned()),
        ("PROTOBUF", "syntax = 'proto3'; message A { B a = 1; }".to_owned()),
        ("PROTOBUF", "syntax = 'proto3'; import 'other.proto';".to_owned()),
        ("PROTOBUF", deep("message A {", "}")),
        ("PROTOBUF", format!("package {}a;", "a.".repeat(20_000))),
        ("PROTOBUF", format!("option (a) = {};", deep("{a", "}"))),
        ("JSON", r#"{"type":"nonsense"}"#.to_owned()),
        ("JSON", "[]".to_owned()),
        ("JSON", format!(r#"{{"$ref":"file://{file}"}}"#)),
        ("XML", "<a/>".to_owned()),
    ] {
        assert_eq!(client.register("a", kind, &text, &[]), Err(42201), "{text:.80}");
    }
    assert_eq!(client.register("a", "AVRO", r#""B""#, &[("B", "missing")]), Err(42201));
    assert_eq!(client.ask("GET /subjects"), Ok(json!([])));
}

#[test]
fn schemas_that_registries_take_are_taken() {
    let client = Client::new();
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2},"default":"\u0000""#;
    client
        .avro("a", &avro_record("my-shop.A", &[("price", decimal)]))
        .unwrap();
    let address = r#"{"$id":"https://example.org/types/address.json","properties":{"zip":{"pattern":"^(?!0)\\d+$"}}}"#;
    client.register("address", "JSON", address, &[]).unwrap();
    for id in [r#""$id":"https://example.org/order.json","#, ""] {
        let text = format!(r#"{{{id}"properties":{{"to":{{"$ref":"address.json"}}}}}}"#);
        client
            .register("order", "JSON", &text, &[("address.json", "address")])
            .unwrap();
    }
    let builtin = "calendar_period color date datetime dayofweek decimal expr fraction latlng money month postal_address quaternion timeofday";
    let files = builtin.split(' ').map(|name| format!("google/type/{name}"));
    let files = files.chain(["confluent/types/decimal", "confluent/type/variant"].map(str::to_owned));
    let imports = String::from_iter(files.map(|file| format!("import '{file}.proto';")));
    client.register("all", "PROTOBUF", &imports, &[]).unwrap();
}

#[test]
fn a_protobuf_file_is_one_schema_as_text_and_as_descriptor() {
    let (client, other) = (Client::new(), Client::new());
    let text_of = |client: &Client, query: &str| {
        let answer = client.ask(&format!("GET /schemas/ids/1{query}")).unwrap();
        answer["schema"].as_str().unwrap().to_owned()
    };
    assert_eq!(client.register("a", "PROTOBUF", ELABORATE, &[]), Ok(1));
    assert_eq!(text_of(&client, ""), ELABORATE);
    let descriptor = text_of(&client, "?format=serialized");
    assert_eq!(client.register("a", "PROTOBUF", &descriptor, &[]), Ok(1));

    assert_eq!(other.register("a", "PROTOBUF", &descriptor, &[]), Ok(1));
    let (printed, third) = (text_of(&other, ""), Client::new());
    assert_eq!(third.register("a", "PROTOBUF", &printed, &[]), Ok(1), "{printed}");
    assert_eq!(text_of(&third, "?format=serialized"), descriptor, "{printed}");
}

#[test]
fn avro_is_checked_by_the_level_of_its_subject() {
    let (id, note) = (("id", r#""int""#), ("note", r#""string""#));
    let optional = ("note", r#"["null","string"],"default":null"#);
    let colours = |symbols: &str| format!(r#"{{"type":"enum","name":"C","symbols":[{symbols}]}}"#);
    let (few, more, inner) = (colours(r#""A""#), colours(r#""A","B""#), avro_record("In", &[id]));
    let a = |fields: &[(&str, &str)]| avro_record("A", fields);
    for (level, versions, expected) in [
        ("BACKWARD", vec![a(&[id]), a(&[id, note])], false),
        ("BACKWARD", vec![a(&[id]), a(&[id, optional])], true),
        ("BACKWARD", vec![a(&[("c", &more)]), a(&[("c", &few)])], false),
        (
            "BACKWARD",
            vec![a(&[("x", &inner), ("y", r#""In""#)]), a(&[("y", &inner)])],
            true,
        ),
        (
            "BACKWARD",
            vec![a(&[id]), avro_record(r#"B","aliases":["A"],"doc":""#, &[id])],
            true,
        ),
        ("FORWARD", vec![a(&[id]), a(&[id, note])], true),
        ("FULL", vec![a(&[id, note]), a(&[id])], false),
        (
            "BACKWARD",
            vec![a(&[id]), a(&[]), a(&[("id", r#""string","default":"""#)])],
            true,
        ),
        (
            "BACKWARD_TRANSITIVE",
            vec![a(&[id]), a(&[]), a(&[("id", r#""string","default":"""#)])],
            false,
        ),
        ("NONE", vec![a(&[id]), a(&[note])], true),
    ] {
        let (client, (last, earlier)) = (Client::new(), versions.split_last().unwrap());
        client
            .call("PUT /config/a", &json!({ "compatibility": level }))
            .unwrap();
        earlier.iter().for_each(|text| _ = client.avro("a", text).unwrap());
        let checked = client.call("POST /compatibility/subjects/a/versions", &json!({ "schema": last }));
        assert_eq!(
            checked,
            Ok(json!({ "is_compatible": expected })),
            "{level} {versions:?}"
        );
        assert_eq!(client.avro("a", last).err(), (!expected).then_some(409));
    }
}

#[test]
fn a_change_in_a_referenced_type_counts_for_compatibility() {
    let client = Client::new();
    client.avro("old", &avro_record("In", &[("id", r#""int""#)])).unwrap();
    client
        .avro("new", &avro_record("In", &[("id", r#""string""#)]))
        .unwrap();
    let outer = avro_record("A", &[("in", r#""In""#)]);
    let ids = ["old", "new"].map(|subject| client.register("a", "AVRO", &outer, &[("In", subject)]));
    assert_eq!(ids, [Ok(3), Err(409)]);
    assert_eq!(client.ask("GET /subjects/old/versions/1/referencedby"), Ok(json!([3])));
    assert_eq!(client.ask("DELETE /subjects/old"), Err(42206));
}

#[test]
fn a_version_is_hidden_first_and_removed_then_and_its_id_is_not_used_again() {
    let client = Client::new();
    assert_eq!(
        [r#""int""#, r#""long""#].map(|text| client.avro("a%2Fb", text)),
        [Ok(1), Ok(2)]
    );
    for (line, expected) in [
        ("DELETE /subjects/a%2Fb/versions/2?permanent=true", Err(40407)),
        ("DELETE /subjects/a%2Fb/versions/latest", Ok(json!(2))),
        ("DELETE /subjects/a%2Fb/versions/2", Err(40406)),
        ("GET /subjects/a%2Fb/versions", Ok(json!([1]))),
        ("GET /subjects/a%2Fb/versions?deleted=True", Ok(json!([1, 2]))),
        ("GET /subjects/a%2Fb/versions/2", Err(40402)),
        ("GET /subjects/a%2Fb/versions/0", Err(42202)),
        ("GET /schemas/ids/2/schema", Ok(json!("long"))),
        ("DELETE /subjects/a%2Fb?permanent=true", Err(40405)),
        ("DELETE /subjects/a%2Fb", Ok(json!([1]))),
        ("GET /subjects", Ok(json!([]))),
        ("GET /subjects?deleted=true&offset=0&limit=-1", Ok(json!(["a/b"]))),
        ("GET /subjects/a%2Fb/versions/latest", Err(40401)),
        ("DELETE /subjects/a%2Fb?permanent=true", Ok(json!([1, 2]))),
        ("GET /schemas/ids/2", Err(40403)),
    ] {
        assert_eq!(client.ask(line), expected, "{line}");
    }
    assert_eq!(client.avro("c", r#""string""#), Ok(3));
}

#[test]
fn what_is_not_served_is_an_error() {
    let (client, proto) = (
        Client::new(),
        json!({ "schemaType": "PROTOBUF", "schema": "message A {}" }),
    );
    client.call("POST /subjects/a/versions", &proto).unwrap();
    for (line, body, code) in [
        ("POST /compatibility/subjects/a/versions/latest", proto, 501),
        (
            "POST /subjects/b/versions",
            json!({ "schema": "\"int\"", "id": 7 }),
            501,
        ),
        ("POST /subjects/:.other:b/versions", json!({ "schema": "\"int\"" }), 501),
        ("POST /subjects/a/versions", json!({ "schema": "\"int\"" }), 409),
        ("PUT /config", json!({ "alias": "a" }), 501),
        ("PUT /config", json!({ "compatibility": "SOME" }), 42203),
        ("PUT /mode", json!({ "mode": "IMPORT" }), 501),
        ("GET /config/a", json!(null), 40408),
        ("GET /associations/resources/-/a", json!(null), 404),
    ] {
        assert_eq!(client.call(line, &body), Err(code), "{line}");
    }
    client.call("PUT /mode", &json!({ "mode": "READONLY" })).unwrap();
    assert_eq!(client.avro("b", r#""int""#), Err(42205));
}
