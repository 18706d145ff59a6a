use kbo_kafka::files::encoding::zigzag;
use kbo_kafka::files::records::Record;

use super::{Client, avro_record, framed, record};
use crate::LineWriter;

#[test]
fn avro_keeps_all_digits_and_the_order_of_maps() {
    let client = Client::new();
    let colour = r#"{"type":"enum","name":"shop.Colour","symbols":["RED","BLUE"]}"#;
    client.avro("colour", colour).unwrap();
    let fields = [
        ("id", r#""long""#),
        (
            "price",
            r#"["null",{"type":"bytes","logicalType":"decimal","precision":38,"scale":4}]"#,
        ),
        (
            "colours",
            r#"{"type":"map","values":{"type":"array","items":"Colour"}}"#,
        ),
        ("ratio", r#""float""#),
        ("odd", r#""double""#),
        ("raw", r#"{"type":"fixed","name":"Raw","size":2}"#),
        ("at", r#"{"type":"long","logicalType":"timestamp-millis"}"#),
    ];
    let id = client
        .register(
            "a",
            "AVRO",
            &avro_record("shop.A", &fields),
            &[("shop.Colour", "colour")],
        )
        .unwrap();
    let payload = [
        &zigzag(i64::MAX)[..],
        &[2, 32],
        &(-123_456_789_012_345_678_901_234_567_890_i128).to_be_bytes(),
        b"\x04\x02z\x04\x02\x00\x00\x02\"\x00\x00",
        &0.1_f32.to_le_bytes(),
        &f64::NAN.to_le_bytes(),
        b"\xff\x00\x0e",
    ]
    .concat();
    assert_eq!(
        client.decoded(id, &payload).unwrap(),
        r#"{"id":9223372036854775807,"price":-12345678901234567890123456.7890,"colours":{"z":["BLUE","RED"],"\"":[]},"ratio":0.1,"odd":"NaN","raw":"/wA=","at":7}"#
    );
    for length in 0..payload.len() {
        assert_eq!(client.decoded(id, &payload[..length]), None);
    }
    assert_eq!(client.decoded(id, &[&payload[..], &[0]].concat()), None);
}

#[test]
fn avro_that_unfolds_without_end_stays_base64() {
    let client = Client::new();
    let nulls = client.avro("a", r#"{"type":"array","items":"null"}"#).unwrap();
    assert_eq!(client.decoded(nulls, &[4, 0]).unwrap(), "[null,null]");
    assert_eq!(client.decoded(nulls, &[zigzag(i64::MAX), vec![0]].concat()), None);
    let list = client
        .avro("b", &avro_record("L", &[("next", r#"["null","L"]"#)]))
        .unwrap();
    let of_length = |length| client.decoded(list, &[vec![2; length], vec![0]].concat());
    assert_eq!([of_length(100).is_some(), of_length(100_000).is_some()], [true, false]);
    let endless = client.avro("c", &avro_record("E", &[("next", r#""E""#)])).unwrap();
    assert_eq!(client.decoded(endless, &[]), None);
}

#[test]
fn protobuf_finds_its_message_by_the_path_and_shows_nothing_that_it_does_not_know() {
    let client = Client::new();
    let money = "syntax = 'proto3'; package shop; message Money { uint64 minor_units = 1; }";
    client.register("money", "PROTOBUF", money, &[]).unwrap();
    let text = "syntax = 'proto3'; import 'shop/money.proto'; import 'google/protobuf/timestamp.proto';
        message First { bool on = 1; }
        message Second { map<int32, string> notes = 1; message Line { shop.Money price = 1; google.protobuf.Timestamp at = 2; } }";
    let id = client
        .register("a", "PROTOBUF", text, &[("shop/money.proto", "money")])
        .unwrap();
    let line = b"\x0a\x0b\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x12\x02\x08\x01";
    let shown = r#"{"price":{"minor_units":18446744073709551615},"at":"1970-01-01T00:00:01Z"}"#;
    for (path, data, expected) in [
        (&[0][..], &b""[..], Some(r#"{"on":false}"#)),
        (
            &[2, 2],
            b"\x0a\x02\x08\x09\x0a\x05\x08\x01\x12\x01a",
            Some(r#"{"notes":{"9":"","1":"a"}}"#),
        ),
        (&[4, 2, 2], line, Some(shown)),
        (&[4, 2, 0], line, Some(shown)),
        (&[2, 4], b"", None),
        (&[0], b"\x10\x01", None),
    ] {
        assert_eq!(
            client.decoded(id, &[path, data].concat()).as_deref(),
            expected,
            "{path:?}"
        );
    }
}

#[test]
fn json_is_copied_onto_one_line() {
    let client = Client::new();
    let id = client.register("a", "JSON", "{}", &[]).unwrap();
    let decoded = client.decoded(id, b"{\r\n\t\"n\": 12345678901234567890.1234567890\n}");
    assert_eq!(decoded.unwrap(), r#"{"n": 12345678901234567890.1234567890}"#);
    assert_eq!(client.decoded(id, b"{"), None);
}

#[test]
fn what_names_no_schema_stays_text_json_or_base64() {
    let client = Client::new();
    for (value, expected) in [
        (&b"12"[..], r#""12"}"#),
        (br#"{"a": 1.0}"#, r#"{"a": 1.0}}"#),
        (b"{a}", r#""{a}"}"#),
        (b"{\n}", r#""{\n}"}"#),
        (b"\0\0\0\0\x07a", r#"null,"value_base64":"AAAAAAdh"}"#),
    ] {
        assert_eq!(client.line(&record(Some(value))), expected);
    }
}

#[test]
fn the_last_header_wins_over_a_prefix() {
    let client = Client::new();
    let (id, other) = (client.avro("a", r#""string""#).unwrap(), framed(9, &[]));
    let guid = [&[1][..], client.0.schemas().schemas[&id].guid.as_bytes()].concat();
    let record = Record {
        headers: vec![
            (b"__value_schema_id", Some(&other)),
            (b"__value_schema_id", Some(&guid)),
        ],
        ..record(Some(b"\x04hi"))
    };
    assert!(
        client
            .line(&record)
            .starts_with(r#""hi","value_schema_id":1,"headers""#)
    );
}

#[test]
fn without_a_decoder_bytes_that_are_no_text_are_in_base64() {
    let line = |timestamp, value| {
        let (headers, mut line) = (vec![(&b"h"[..], Some(&b"1"[..])), (b"h", None)], vec![]);
        let record = Record {
            timestamp: Some(timestamp),
            key: Some(b"{}"),
            headers,
            ..record(value)
        };
        LineWriter::new(None).write(&mut line, 3, &record);
        String::from_utf8(line).unwrap()
    };
    assert_eq!(
        line(1_797_553_781_012, Some(b"\0")),
        r#"{"partition":3,"offset":0,"timestamp":"2026-12-18T00:29:41.012Z","key":"{}","value":"\u0000","headers":[{"name":"h","value":"1"},{"name":"h","value":null}]}"#
    );
    assert!(line(0, Some(b"\xff")).contains(r#""value":null,"value_base64":"/w==""#));
    assert!(line(i64::MAX, None).contains(r#""9223372036854775807 ms","key":"{}","value":null,"headers""#));
    for time in 0..1001 {
        assert!(line(time, None).contains(&format!("\"{}\"", jiff::Timestamp::from_millisecond(time).unwrap())));
    }
}
