//! Protobuf's data as JSON, and back. It follows Protobuf's own mapping, but fields keep the names of the file, those with default values
//! are shown, and integers of 64 bits are numbers.
//!
//! The library's maps have no order. So it gets each map as the list of entries that it is on the wire.

use std::borrow::Cow;
use std::collections::BTreeSet;

use kbo_core::text::some_of;
use kbo_kafka::files::encoding::put_signed;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorSet, OneofDescriptorProto};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, ReflectMessage,
    SerializeOptions, Value,
};
use serde_json::value::{RawValue, to_raw_value};

use super::{NAME, Protobuf};
use crate::frame::Frame;
use crate::json::{self, Mistake, Object, put, put_base64, put_float};
use crate::schemas::SchemaError;

/// As in the library's reader.
const MOST_DEPTH: usize = 100;
/// Its messages have forms of their own in JSON.
const WELL_KNOWN: &str = "google.protobuf";

/// The messages of a file.
pub(crate) struct Messages {
    file: FileDescriptor,
    /// The full names of the entries of maps.
    entries: BTreeSet<String>,
}

/// Clients write the key and the value of an entry even if they are the defaults, as they do for the member of a `oneof`.
fn unmap(messages: &mut [DescriptorProto]) {
    for message in messages {
        unmap(&mut message.nested_type);
        if message.options.as_mut().and_then(|options| options.map_entry.take()) == Some(true) {
            for (field, position) in message.field.iter_mut().zip(0..) {
                field.oneof_index = Some(position);
                message.oneof_decl.push(OneofDescriptorProto {
                    name: Some(format!("has_{}", field.name())),
                    options: None,
                });
            }
        }
    }
}

impl Messages {
    pub(crate) fn of(protobuf: &Protobuf) -> Result<Self, SchemaError> {
        let pool = protobuf.file.parent_pool();
        let mut files = Vec::from_iter(pool.file_descriptor_protos().cloned());
        files.iter_mut().for_each(|file| unmap(&mut file.message_type));
        let lists = DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file: files });
        let file = lists.map_err(SchemaError::invalid)?.get_file_by_name(NAME);
        let entries = pool.all_messages().filter(MessageDescriptor::is_map_entry);
        Ok(Self {
            file: file.ok_or_else(|| SchemaError::invalid("it has no file"))?,
            entries: entries.map(|entry| entry.full_name().to_owned()).collect(),
        })
    }

    fn is_entry(&self, message: &MessageDescriptor) -> bool {
        self.entries.contains(message.full_name())
    }

    /// The fields for the key and the value, if this is the type of a map.
    fn entry(&self, kind: &Kind) -> Option<[FieldDescriptor; 2]> {
        let entry = kind.as_message().filter(|message| self.is_entry(message))?;
        Some([entry.get_field(1)?, entry.get_field(2)?])
    }

    /// `None` unless the payload is a message that has only known fields, with which `json` stays within `most` bytes. Otherwise it has the
    /// name of the message, unless that is the file's first.
    pub(crate) fn write_json(&self, frame: &Frame<'_>, json: &mut Vec<u8>, most: usize) -> Option<Option<String>> {
        let ((path, payload), before) = (frame.message()?, json.len());
        // Java's serialiser does not count the entries of maps among the nested messages, and the others do.
        [true, false].into_iter().find_map(|counts_entries| {
            json.truncate(before);
            let message = DynamicMessage::decode(self.at(&path, counts_entries)?, payload).ok()?;
            self.put_message(&message, json, most)?;
            Some((path != [0]).then(|| message.descriptor().full_name().to_owned()))
        })
    }

    fn at(&self, path: &[usize], counts_entries: bool) -> Option<MessageDescriptor> {
        let (first, rest) = path.split_first()?;
        let found = rest
            .iter()
            .try_fold(self.file.messages().nth(*first)?, |outer, position| {
                outer
                    .child_messages()
                    .filter(|inner| counts_entries || !self.is_entry(inner))
                    .nth(*position)
            });
        found.filter(|message| !self.is_entry(message))
    }

    fn put_message(&self, message: &DynamicMessage, json: &mut Vec<u8>, most: usize) -> Option<()> {
        let descriptor = message.descriptor();
        if json.len() > most || message.unknown_fields().next().is_some() {
            return None;
        }
        if descriptor.package_name() == WELL_KNOWN {
            let options = SerializeOptions::new()
                .use_proto_field_name(true)
                .stringify_64_bit_integers(false);
            return message
                .serialize_with_options(&mut serde_json::Serializer::new(json), &options)
                .ok();
        }
        let fields = descriptor
            .fields()
            .filter(|field| !field.supports_presence() || message.has_field(field));
        let fields = fields.map(|field| (field.name().to_owned(), field.kind(), message.get_field(&field)));
        let extensions = message.extensions();
        let extensions =
            extensions.map(|(field, value)| (field.json_name().to_owned(), field.kind(), Cow::Borrowed(value)));
        put_all(json, *b"{}", fields.chain(extensions), |json, (name, kind, value)| {
            put(json, &name);
            json.push(b':');
            self.put_value(&value, &kind, json, most)
        })
    }

    fn put_value(&self, value: &Value, kind: &Kind, json: &mut Vec<u8>, most: usize) -> Option<()> {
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
            Value::Message(message) => self.put_message(message, json, most)?,
            Value::List(entries) if let Some([key, value]) = self.entry(kind) => {
                put_all(json, *b"{}", entries, |json, entry| {
                    let entry = entry.as_message()?;
                    match &*entry.get_field(&key) {
                        Value::String(text) => put(json, text),
                        other => put(json, &other.to_string()),
                    }
                    json.push(b':');
                    self.put_value(&entry.get_field(&value), &value.kind(), json, most)
                })?
            }
            Value::List(items) => put_all(json, *b"[]", items, |json, item| self.put_value(item, kind, json, most))?,
            Value::Map(_) => return None,
        }
        Some(())
    }

    /// Appends the message with this name, or else the file's first. `has_path` is false if a header has its position.
    pub(crate) fn write(
        &self,
        json: &RawValue,
        name: Option<&str>,
        has_path: bool,
        bytes: &mut Vec<u8>,
    ) -> Result<(), Mistake> {
        let named = |name| {
            let names = [format!("{}.{name}", self.file.package_name()), String::from(name)];
            names
                .iter()
                .find_map(|name| self.file.parent_pool().get_message_by_name(name))
        };
        let descriptor = name.map_or_else(|| self.file.messages().next(), named);
        let descriptor = descriptor.filter(|message| message.parent_file() == self.file && !self.is_entry(message));
        let descriptor = descriptor
            .ok_or_else(|| Mistake::new(format!("its schema has no message {}", name.unwrap_or("at all"))))?;
        match &Vec::from_iter(
            descriptor
                .path()
                .iter()
                .skip(1)
                .step_by(2)
                .map(|position| i64::from(*position)),
        )[..]
        {
            _ if !has_path => {}
            [0] => bytes.push(0),
            path => [path.len() as i64]
                .iter()
                .chain(path)
                .for_each(|number| put_signed(bytes, *number)),
        }
        bytes.extend(self.message(descriptor, json, 0)?.encode_to_vec());
        Ok(())
    }

    fn message(&self, descriptor: MessageDescriptor, json: &RawValue, depth: usize) -> Result<DynamicMessage, Mistake> {
        if depth == MOST_DEPTH {
            return Err(Mistake::new("it is nested too deeply"));
        }
        if descriptor.package_name() == WELL_KNOWN {
            let what = format!("a {}", descriptor.full_name());
            let message = DynamicMessage::deserialize(descriptor, &mut serde_json::Deserializer::from_str(json.get()));
            return message.map_err(|_| Mistake::expected(&what, json));
        }
        let (mut object, mut message) = (Object::of(json)?, DynamicMessage::new(descriptor.clone()));
        for field in descriptor.fields() {
            let value = object.take(field.name()).or_else(|| object.take(field.json_name()));
            let takes_null = || {
                !field.is_list()
                    && field
                        .kind()
                        .as_message()
                        .is_some_and(|kind| kind.full_name() == "google.protobuf.Value")
            };
            let value = match value.filter(|value| !json::is_null(value) || takes_null()) {
                Some(_)
                    if field
                        .containing_oneof()
                        .is_some_and(|oneof| oneof.fields().any(|one| message.has_field(&one))) =>
                {
                    Err(Mistake::new("another field of its oneof is set too"))
                }
                Some(value) => self.field(&field, value, depth),
                None if field.is_required() => Err(Mistake::new("it is required")),
                None => continue,
            };
            message.set_field(&field, value.map_err(|mistake| mistake.within(field.name()))?);
        }
        object.finish(|| {
            some_of(&Vec::from_iter(
                descriptor.fields().map(|field| field.name().to_owned()),
            ))
        })?;
        Ok(message)
    }

    fn field(&self, field: &FieldDescriptor, json: &RawValue, depth: usize) -> Result<Value, Mistake> {
        let kind = field.kind();
        if let Some(parts @ [first, _]) = &self.entry(&kind).filter(|_| field.is_list()) {
            let entries = Object::of(json)?.0.into_iter().map(|(name, value)| {
                let mut entry = DynamicMessage::new(first.parent_message().clone());
                let key = to_raw_value(&name).map_err(|error| Mistake::new(error.to_string()))?;
                for (part, json) in parts.iter().zip([&*key, value]) {
                    entry.set_field(
                        part,
                        self.value(&part.kind(), json, depth)
                            .map_err(|mistake| mistake.within(&name))?,
                    );
                }
                Ok(Value::Message(entry))
            });
            return entries.collect::<Result<_, _>>().map(Value::List);
        }
        if !field.is_list() {
            return self.value(&kind, json, depth);
        }
        let items = json::items(json)?.into_iter().enumerate();
        let items =
            items.map(|(position, item)| self.value(&kind, item, depth).map_err(|mistake| mistake.at(position)));
        items.collect::<Result<_, _>>().map(Value::List)
    }

    fn value(&self, kind: &Kind, json: &RawValue, depth: usize) -> Result<Value, Mistake> {
        Ok(match kind {
            Kind::Bool => Value::Bool(literal(json, "true or false")?),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(literal(json, "an int32")?),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(literal(json, "an int64")?),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(literal(json, "a uint32")?),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(literal(json, "a uint64")?),
            Kind::Float => Value::F32(json::float(json)?),
            Kind::Double => Value::F64(json::float(json)?),
            Kind::String => Value::String(json::text(json)?.into_owned()),
            Kind::Bytes => Value::Bytes(json::bytes(json)?.into()),
            Kind::Enum(symbols) => {
                let named = json::text(json).ok().and_then(|name| symbols.get_value_by_name(&name));
                let names = || some_of(&Vec::from_iter(symbols.values().map(|one| one.name().to_owned())));
                let number = named.map(|symbol| symbol.number()).or_else(|| json.get().parse().ok());
                Value::EnumNumber(number.ok_or_else(|| Mistake::expected(&format!("one of {}", names()), json))?)
            }
            Kind::Message(descriptor) => Value::Message(self.message(descriptor.clone(), json, depth + 1)?),
        })
    }
}

/// The keys of maps are in quotation marks, and so are long numbers in Protobuf's own mapping.
fn literal<T: std::str::FromStr>(json: &RawValue, what: &str) -> Result<T, Mistake> {
    json.get()
        .trim_matches('"')
        .parse()
        .map_err(|_| Mistake::expected(what, json))
}

fn put_all<T>(
    json: &mut Vec<u8>,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T) -> Option<()>,
) -> Option<()> {
    json.push(open);
    for item in items {
        put(json, item)?;
        json.push(b',');
    }
    json.pop_if(|last| *last == b',');
    json.push(close);
    Some(())
}
