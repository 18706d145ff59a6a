//! Avro's data as JSON. A union is its value, a decimal is a number, bytes are base64, and times stay the numbers that they are.
//!
//! The library reads the bytes, and each value is written as it comes. So maps keep their order, and no tree is built.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Name, NamesRef};
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::Avro;
use crate::json::{put, put_base64, put_float};
use crate::schemas::SchemaError;

/// Levels of data. The library has one limit for the whole process, and by default a list of 16 records would pass it.
pub(super) const MOST_DEPTH: usize = 256;
/// Longer decimals stay bytes. Printing takes the square of their length.
pub(super) const MOST_DIGITS: usize = 1000;

pub(crate) struct AvroReader<'a> {
    reader: GenericDatumReader<'a>,
    shapes: Arc<[Shape]>,
    root: usize,
}

/// What the JSON of a type needs besides its values. Other types are named by their positions in a list.
enum Shape {
    Plain,
    /// With its scale.
    Decimal(i64),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    /// The JSON before each field's value, and its type.
    Record(Vec<(String, usize)>),
}

thread_local! {
    /// The library takes a type to read into, and no value. So [`Datum`] finds its work here.
    static WORK: RefCell<Option<Work>> = const { RefCell::new(None) };
}

struct Work {
    shapes: Arc<[Shape]>,
    root: usize,
    json: Vec<u8>,
    most: usize,
}

impl<'a> AvroReader<'a> {
    pub(crate) fn new(avro: &'a Avro) -> Result<Self, SchemaError> {
        let resolved = avro.resolved()?;
        let (shapes, root) = shapes(avro.root(), resolved.get_names());
        let reader = GenericDatumReader::builder(avro.root()).resolved_writer_schemata(resolved);
        Ok(Self {
            reader: reader.build().map_err(SchemaError::invalid)?,
            shapes: shapes.into(),
            root,
        })
    }

    /// `None` unless the payload is exactly one value, with which `json` stays within `most` bytes.
    pub(crate) fn write_json(&self, mut payload: &[u8], json: &mut Vec<u8>, most: usize) -> Option<()> {
        WORK.set(Some(Work {
            shapes: self.shapes.clone(),
            root: self.root,
            json: std::mem::take(json),
            most,
        }));
        let read = self.reader.read_deser::<Datum>(&mut payload);
        *json = WORK.take()?.json;
        (read.is_ok() && payload.is_empty()).then_some(())
    }
}

/// The named types come first, so that a use of one needs no look at its definition.
fn shapes(root: &Schema, names: &NamesRef<'_>) -> (Vec<Shape>, usize) {
    let positions = HashMap::from_iter(names.keys().zip(0..));
    let mut all = Vec::from_iter(names.keys().map(|_| Shape::Plain));
    for (name, schema) in names {
        all[positions[name]] = shape(schema, &positions, &mut all);
    }
    let root = position(root, &positions, &mut all);
    (all, root)
}

fn position(schema: &Schema, positions: &HashMap<&Name, usize>, all: &mut Vec<Shape>) -> usize {
    schema
        .name()
        .and_then(|name| positions.get(name).copied())
        .unwrap_or_else(|| {
            let shape = shape(schema, positions, all);
            all.push(shape);
            all.len() - 1
        })
}

fn shape(schema: &Schema, positions: &HashMap<&Name, usize>, all: &mut Vec<Shape>) -> Shape {
    let mut position = |schema| position(schema, positions, all);
    match schema {
        Schema::Decimal(decimal) if decimal.scale <= MOST_DIGITS => Shape::Decimal(decimal.scale as i64),
        Schema::Array(array) => Shape::Array(position(&array.items)),
        Schema::Map(map) => Shape::Map(position(&map.types)),
        Schema::Union(union) => Shape::Union(union.variants().iter().map(position).collect()),
        // The library takes no name that JSON would have to escape.
        Schema::Record(record) => {
            let fields = record.fields.iter().enumerate();
            let key = |at, name| format!("{}\"{name}\":", if at == 0 { "" } else { "," });
            Shape::Record(
                fields
                    .map(|(at, field)| (key(at, &field.name), position(&field.schema)))
                    .collect(),
            )
        }
        _ => Shape::Plain,
    }
}

struct Datum;

impl<'de> Deserialize<'de> for Datum {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        WORK.with_borrow_mut(|work| {
            let work = work.as_mut().ok_or_else(|| de::Error::custom("there is no work"))?;
            let writer = Writer {
                shapes: &work.shapes,
                shape: &work.shapes[work.root],
                json: &mut work.json,
                most: work.most,
            };
            writer.deserialize(from).map(|()| Self)
        })
    }
}

/// Writes one value.
struct Writer<'w> {
    shapes: &'w [Shape],
    shape: &'w Shape,
    json: &'w mut Vec<u8>,
    most: usize,
}

impl Writer<'_> {
    fn of(&mut self, position: usize) -> Writer<'_> {
        Writer {
            shapes: self.shapes,
            shape: &self.shapes[position],
            json: self.json,
            most: self.most,
        }
    }

    fn plain(&mut self) -> Writer<'_> {
        Writer {
            shapes: self.shapes,
            shape: &Shape::Plain,
            json: self.json,
            most: self.most,
        }
    }

    /// Ends an array or a map, each of whose items has a comma behind it.
    fn close(self, bracket: u8) {
        self.json.pop_if(|last| *last == b',');
        self.json.push(bracket);
    }
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        match self.shape {
            _ if self.json.len() > self.most => Err(de::Error::custom("its JSON is too long")),
            Shape::Union(_) => from.deserialize_enum("", &[], self),
            _ => from.deserialize_any(self),
        }
    }
}

macro_rules! scalars {
    ($($visit:ident($type:ty) by $put:expr;)*) => {$(
        fn $visit<E: de::Error>(self, value: $type) -> Result<(), E> {
            $put(self.json, value);
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of the schema")
    }

    scalars! {
        visit_bool(bool) by |json, value| put(json, &value);
        visit_i64(i64) by |json, value| put(json, &value);
        visit_f32(f32) by put_float;
        visit_f64(f64) by put_float;
        visit_str(&str) by put;
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.json.extend_from_slice(b"null");
        Ok(())
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<(), E> {
        match self.shape {
            Shape::Decimal(scale) if bytes.len() <= MOST_DIGITS / 2 => {
                let number = BigDecimal::new(BigInt::from_signed_bytes_be(bytes), *scale);
                self.json.extend_from_slice(number.to_plain_string().as_bytes());
            }
            _ => put_base64(self.json, bytes),
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let Shape::Array(item) = *self.shape else {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        };
        self.json.push(b'[');
        while items.next_element_seed(self.of(item))?.is_some() {
            self.json.push(b',');
        }
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        self.json.push(b'{');
        match self.shape {
            Shape::Record(fields) => {
                for (key, field) in fields {
                    self.json.extend_from_slice(key.as_bytes());
                    entries.next_value_seed(self.of(*field))?;
                }
            }
            Shape::Map(value) => {
                while entries.next_key_seed(self.plain())?.is_some() {
                    self.json.push(b':');
                    entries.next_value_seed(self.of(*value))?;
                    self.json.push(b',');
                }
            }
            _ => return Err(de::Error::invalid_type(de::Unexpected::Map, &self)),
        }
        self.close(b'}');
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(mut self, choice: A) -> Result<(), A::Error> {
        let Shape::Union(variants) = self.shape else {
            return choice.variant_seed(self.plain())?.1.unit_variant();
        };
        let (Variant(number), value) = choice.variant()?;
        let variant = variants
            .get(number)
            .ok_or_else(|| de::Error::custom("the union has no such type"))?;
        value.newtype_variant_seed(self.of(*variant))
    }
}

/// The position of a type in its union.
struct Variant(usize);

impl<'de> Deserialize<'de> for Variant {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_identifier(Self(0))
    }
}

impl Visitor<'_> for Variant {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a position in a union")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self, E> {
        Ok(Self(number as usize))
    }
}
