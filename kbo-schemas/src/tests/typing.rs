//! Lines and files as a person types them.

use super::{avro_record, framed};
use crate::{Decoder, LineReader, LineWriter, RegistryEntry, SchemaEntry, SchemaFile, Schemas, file_names};

fn schemas(files: &[(&str, &str)]) -> Result<Schemas, String> {
    let files = files.iter().map(|(name, text)| SchemaFile {
        name: (*name).to_owned(),
        text: (*text).to_owned(),
        entry: SchemaEntry::default(),
    });
    Schemas::from_files(&Vec::from_iter(files), &RegistryEntry::default())
        .map_err(|(name, error)| format!("{name}: {error}"))
}

/// The bytes of the value of a line in the topic `a`, and the JSON that gives the same bytes again.
fn typed(schemas: &Schemas, value: &str) -> Result<(Vec<u8>, String), String> {
    let (lines, mut line) = (
        LineReader::read(schemas, "a", format!("{{\"value\":{value}}}").as_bytes()),
        vec![],
    );
    let record = lines.iter().next().unwrap().1.map_err(ToString::to_string)?.record;
    LineWriter::new(Some(Decoder::exact(schemas))).write(&mut line, 0, &record);
    let line = String::from_utf8(line).unwrap();
    let json = line
        .split_once(r#""value":"#)
        .unwrap()
        .1
        .split(r#","value_schema_id""#)
        .next()
        .unwrap();
    Ok((record.value.unwrap().to_vec(), json.to_owned()))
}

#[test]
fn avro_takes_defaults_dates_decimals_and_the_types_of_other_files() {
    let fields = [
        ("price", r#""shop.Money""#),
        ("day", r#"{"type":"int","logicalType":"date"}"#),
        ("count", r#"["null","double","long"],"default":null"#),
        ("tags", r#"{"type":"map","values":"int"},"default":{}"#),
    ];
    let money = avro_record(
        "shop.Money",
        &[(
            "sum",
            r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#,
        )],
    );
    let schemas = schemas(&[
        ("a-value.avsc", &avro_record("shop.A", &fields)),
        ("money.avsc", &money),
    ])
    .unwrap();
    let (bytes, json) = typed(&schemas, r#"{"day":"1970-01-03","price":{"sum":1.5}}"#).unwrap();
    assert_eq!(bytes, framed(1, b"\x04\x00\x96\x04\x00\x00"));
    assert_eq!(json, r#"{"price":{"sum":1.50},"day":2,"count":null,"tags":{}}"#);
    for (count, expected) in [
        ("3", &b"\x04\x06"[..]),
        (r#"{"long":3}"#, b"\x04\x06"),
        ("2.0", b"\x02\0\0\0\0\0\0\0\x40"),
    ] {
        let (bytes, _) = typed(
            &schemas,
            &format!(r#"{{"day":0,"price":{{"sum":0}},"count":{count},"tags":{{"z":1,"a":1}}}}"#),
        )
        .unwrap();
        assert_eq!(
            bytes,
            framed(1, &[b"\x02\x00\x00", expected, b"\x04\x02z\x02\x02a\x02\x00"].concat()),
            "{count}"
        );
    }
    for (value, expected) in [
        (
            r#"{"day":0,"price":{"sum":1.234}}"#,
            "field value.price.sum: it must be a number of 5 digits",
        ),
        (r#"{"day":0,"prize":{}}"#, "field value.prize: it is unknown"),
        (r#""text""#, "\"value_schema_id\":null"),
    ] {
        let mistake = typed(&schemas, value).unwrap_err();
        assert!(mistake.contains(expected), "{mistake}");
    }
}

#[test]
fn protobuf_takes_imports_by_their_paths_and_any_of_its_messages() {
    let text = "syntax = 'proto3'; import 'shop/money.proto'; message A { shop.Money price = 1; } message B { map<string, int32> n = 1; }";
    let money = "syntax = 'proto3'; package shop; message Money { int64 minor_units = 1; }";
    let schemas = schemas(&[("a-value.proto", text), ("shop/money.proto", money)]).unwrap();
    for value in [r#"{"price":{"minor_units":7}}"#, r#"{"price":{"minorUnits":"7"}}"#] {
        assert_eq!(typed(&schemas, value).unwrap().0, framed(1, b"\x00\x0a\x02\x08\x07"));
    }
    let (bytes, json) = typed(&schemas, r#"{"n":{"z":1,"a":2}},"value_message":"B""#).unwrap();
    assert_eq!(
        bytes,
        framed(1, b"\x02\x02\x0a\x05\x0a\x01z\x10\x01\x0a\x05\x0a\x01a\x10\x02")
    );
    assert_eq!(json, r#"{"n":{"z":1,"a":2}}"#);
    let mistake = typed(&schemas, r#"{"price":{"major":1}}"#).unwrap_err();
    assert!(mistake.contains("major"), "{mistake}");
    assert!(
        self::schemas(&[("a-value.proto", text)])
            .unwrap_err()
            .contains("shop/money.proto")
    );
}

#[test]
fn json_must_fit_its_schema() {
    let schemas = schemas(&[
        ("a-value.json", r#"{"properties":{"n":{"$ref":"n.json"}}}"#),
        ("n.json", r#"{"type":"integer"}"#),
    ])
    .unwrap();
    assert_eq!(typed(&schemas, r#"{"n": 1}"#).unwrap().0, framed(1, br#"{"n": 1}"#));
    let mistake = typed(&schemas, r#"{"n":"1"}"#).unwrap_err();
    assert!(mistake.starts_with("field value.n"), "{mistake}");
}

#[test]
fn no_name_leaves_its_folder_or_is_like_another() {
    let stems = [
        "orders",
        "a",
        "A",
        "../x",
        "/x",
        ".",
        "",
        "NUL",
        "é",
        "e\u{301}",
        &"x".repeat(300),
    ];
    let names = file_names(&stems.map(|stem| (stem, ".avsc".to_owned())));
    assert_eq!(names[0], "orders.avsc");
    assert_eq!(
        std::collections::BTreeSet::from_iter(names.iter().map(|name| name.to_lowercase())).len(),
        stems.len()
    );
    assert!(
        names
            .iter()
            .all(|name| name.is_ascii() && name.len() < 255 && !name.contains('/') && !name.starts_with('.'))
    );
}

#[test]
fn a_union_keeps_digits_and_takes_avros_own_json_and_deep_data() {
    let of = |text: &str| schemas(&[("a-value.avsc", text)]).unwrap();
    assert_eq!(
        typed(&of(r#"["float","double"]"#), "0.123456789012345").unwrap().1,
        "0.123456789012345"
    );
    let time = of(r#"["null",{"type":"long","logicalType":"timestamp-millis"}]"#);
    assert_eq!(typed(&time, r#"{"long":7}"#).unwrap().1, "7");
    let inner = avro_record("B", &[("next", r#"["null","A","B"]"#), ("b", r#""int""#)]);
    let lists = of(&avro_record(
        "A",
        &[("next", &format!(r#"["null","A",{inner}],"default":null"#))],
    ));
    let deep = format!(
        r#"{{"next":{}null{}}}"#,
        r#"{"next":"#.repeat(40),
        r#","b":1}"#.repeat(40)
    );
    assert_eq!(typed(&lists, &deep).unwrap().1, deep);
}

#[test]
fn defaults_do_not_fill_the_memory() {
    let item = avro_record(
        "A",
        &[("text", &format!(r#""string","default":"{}""#, "x".repeat(500_000)))],
    );
    let schemas = schemas(&[("a-value.avsc", &format!(r#"{{"type":"array","items":{item}}}"#))]).unwrap();
    assert!(
        typed(&schemas, &format!("[{}{{}}]", "{},".repeat(1000)))
            .unwrap_err()
            .contains("1 MiB")
    );
}
