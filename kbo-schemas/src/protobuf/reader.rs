//! Protobuf's data as JSON. It follows Protobuf's own mapping, but fields keep the names of the file, those with default values are
//! shown, integers of 64 bits are numbers, and maps are sorted.

use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, SerializeOptions, Value};

use super::Protobuf;
use crate::frame::Frame;
use crate::line::{put, put_base64, put_float};

impl Protobuf {
    /// `None` unless the payload is a message that has only known fields, with which `json` stays within `most` bytes.
    pub(crate) fn write_json(&self, frame: &Frame<'_>, json: &mut Vec<u8>, most: usize) -> Option<()> {
        let ((path, payload), before) = (frame.message()?, json.len());
        // Java's serialiser does not count the entries of maps among the nested messages, and the others do.
        [true, false].into_iter().find_map(|counts_entries| {
            json.truncate(before);
            let message = DynamicMessage::decode(self.message(&path, counts_entries)?, payload).ok()?;
            write_message(&message, json, most)
        })
    }

    fn message(&self, path: &[usize], counts_entries: bool) -> Option<MessageDescriptor> {
        let (first, rest) = path.split_first()?;
        let found = rest
            .iter()
            .try_fold(self.file.messages().nth(*first)?, |outer, position| {
                outer
                    .child_messages()
                    .filter(|inner| counts_entries || !inner.is_map_entry())
                    .nth(*position)
            });
        found.filter(|message| !message.is_map_entry())
    }
}

fn write_message(message: &DynamicMessage, json: &mut Vec<u8>, most: usize) -> Option<()> {
    let descriptor = message.descriptor();
    if json.len() > most || message.unknown_fields().next().is_some() {
        return None;
    }
    if descriptor.package_name() == "google.protobuf" {
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .stringify_64_bit_integers(false);
        // The tree sorts the keys of a `Struct`.
        put(
            json,
            &message
                .serialize_with_options(serde_json::value::Serializer, &options)
                .ok()?,
        );
        return Some(());
    }
    let fields = descriptor
        .fields()
        .filter(|field| !field.supports_presence() || message.has_field(field));
    let fields = fields.map(|field| (field.name().to_owned(), field.kind(), message.get_field(&field)));
    let extensions = message.extensions();
    let extensions = extensions.map(|(field, value)| {
        (
            field.json_name().to_owned(),
            field.kind(),
            std::borrow::Cow::Borrowed(value),
        )
    });
    write_all(json, *b"{}", fields.chain(extensions), |json, (name, kind, value)| {
        put(json, &name);
        json.push(b':');
        write_value(&value, &kind, json, most)
    })
}

fn write_value(value: &Value, kind: &Kind, json: &mut Vec<u8>, most: usize) -> Option<()> {
    match value {
        Value::Bool(is) => put(json, is),
        Value::I32(number) => put(json, number),
        Value::I64(number) => put(json, number),
        Value::U32(number) => put(json, number),
        Value::U64(number) => put(json, number),
        Value::F32(number) => put_float(json, *number),
        Value::F64(number) => put_float(json, *number),
        Value::String(text) => put(json, text),
        Value::Bytes(bytes) => put_base64(json, bytes),
        Value::EnumNumber(number) => match kind.as_enum()?.get_value(*number) {
            Some(symbol) => put(json, symbol.name()),
            None => put(json, number),
        },
        Value::Message(message) => write_message(message, json, most)?,
        Value::List(items) => write_all(json, *b"[]", items, |json, item| write_value(item, kind, json, most))?,
        Value::Map(entries) => {
            let (mut entries, kind) = (
                Vec::from_iter(entries),
                kind.as_message()?.map_entry_value_field().kind(),
            );
            entries.sort_by_key(|(key, _)| *key);
            write_all(json, *b"{}", entries, |json, (key, value)| {
                match key {
                    MapKey::String(text) => put(json, text),
                    other => put(json, &Value::from(other.clone()).to_string()),
                }
                json.push(b':');
                write_value(value, &kind, json, most)
            })?;
        }
    }
    Some(())
}

fn write_all<T>(
    json: &mut Vec<u8>,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T) -> Option<()>,
) -> Option<()> {
    json.push(open);
    for item in items {
        write(json, item)?;
        json.push(b',');
    }
    json.pop_if(|last| *last == b',');
    json.push(close);
    Some(())
}
