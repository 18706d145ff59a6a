//! Avro's data from JSON, as `reader` writes it. A field may be left out if it has a default, a date or a time may be a text, and the value
//! of a union may name its type.
//!
//! The library cannot write this: its values lose the order of maps, and its serialiser takes only symbols that are known at compile time.

use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, NamesRef, RecordSchema, SchemaKind};
use bigdecimal::BigDecimal;
use jiff::Timestamp;
use kbo_core::text::some_of;
use kbo_kafka::files::encoding::put_signed;
use serde_json::value::{RawValue, to_raw_value};

use super::reader::{MOST_DEPTH, MOST_DIGITS};
use super::{Avro, DEFAULT};
use crate::json::{self, Mistake, Object};
use crate::schemas::SchemaError;

pub(crate) struct AvroWriter<'a> {
    root: &'a Schema,
    names: NamesRef<'a>,
}

/// The writing of one value.
struct Datum<'w> {
    names: &'w NamesRef<'w>,
    bytes: &'w mut Vec<u8>,
    depth: usize,
    /// Unions are tried, and defaults may have defaults, so the work could grow without end.
    steps_left: usize,
    most_bytes: usize,
    /// A default has one character for each byte.
    is_default: bool,
}

impl<'a> AvroWriter<'a> {
    pub(crate) fn new(avro: &'a Avro) -> Result<Self, SchemaError> {
        Ok(Self {
            root: avro.root(),
            names: avro.resolved()?.get_names().clone(),
        })
    }

    pub(crate) fn write(&self, json: &RawValue, bytes: &mut Vec<u8>) -> Result<(), Mistake> {
        let mut datum = Datum {
            names: &self.names,
            most_bytes: bytes.len() + (1 << 20) + 64 * json.get().len(),
            bytes,
            depth: 0,
            steps_left: 100_000 + 64 * json.get().len(),
            is_default: false,
        };
        datum.write(self.root, json)
    }
}

impl<'w> Datum<'w> {
    fn definition(&self, schema: &'w Schema) -> &'w Schema {
        match schema {
            Schema::Ref { name } => self.names.get(name).copied().unwrap_or(schema),
            _ => schema,
        }
    }

    fn write(&mut self, schema: &'w Schema, json: &RawValue) -> Result<(), Mistake> {
        if self.depth == MOST_DEPTH || self.steps_left == 0 {
            return Err(Mistake::new("it is nested too deeply"));
        } else if self.bytes.len() > self.most_bytes {
            return Err(Mistake::new("its defaults add more than 1 MiB"));
        }
        (self.depth, self.steps_left) = (self.depth + 1, self.steps_left - 1);
        let written = self.write_defined(self.definition(schema), json);
        self.depth -= 1;
        written
    }

    fn write_defined(&mut self, schema: &'w Schema, json: &RawValue) -> Result<(), Mistake> {
        match schema {
            Schema::Null if json::is_null(json) => {}
            Schema::Boolean => self.bytes.push(json::literal::<bool>(json, "true or false")?.into()),
            Schema::Date | Schema::TimestampMillis | Schema::TimestampMicros if json.get().starts_with('"') => {
                put_signed(self.bytes, time(schema, json)?);
            }
            Schema::Int | Schema::Date => put_signed(self.bytes, json::literal::<i32>(json, "an int")?.into()),
            Schema::Long | Schema::TimestampMillis | Schema::TimestampMicros => {
                put_signed(self.bytes, json::literal(json, "a long")?);
            }
            Schema::Float => self.bytes.extend(json::float::<f32>(json)?.to_le_bytes()),
            Schema::Double => self.bytes.extend(json::float::<f64>(json)?.to_le_bytes()),
            Schema::String => self.write_bytes(json::text(json)?.as_bytes(), None)?,
            Schema::Bytes => self.write_bytes(&self.bytes_of(json)?, None)?,
            Schema::Fixed(fixed) => self.write_bytes(&self.bytes_of(json)?, Some(fixed.size))?,
            Schema::Decimal(decimal) => self.write_decimal(decimal, json)?,
            Schema::Enum(symbols) => {
                let symbol = json::text(json).unwrap_or_default();
                let position = symbols.symbols.iter().position(|own| *own == symbol);
                let expected = || Mistake::expected(&format!("one of {}", some_of(&symbols.symbols)), json);
                self.write_count(position.ok_or_else(expected)?);
            }
            Schema::Array(array) => {
                let items = json::items(json)?;
                self.write_count(items.len());
                for (position, item) in items.iter().enumerate() {
                    self.write(&array.items, item).map_err(|mistake| mistake.at(position))?;
                }
                self.bytes.extend(items.first().map(|_| 0));
            }
            Schema::Map(map) => {
                let Object(entries) = Object::of(json)?;
                self.write_count(entries.len());
                for (key, value) in &entries {
                    self.write_bytes(key.as_bytes(), None)?;
                    self.write(&map.types, value).map_err(|mistake| mistake.within(key))?;
                }
                self.bytes.extend(entries.first().map(|_| 0));
            }
            Schema::Record(record) => self.write_record(record, json)?,
            Schema::Union(union) => self.write_union(union.variants(), json)?,
            _ => return Err(Mistake::expected("null", json)),
        }
        Ok(())
    }

    fn write_count(&mut self, count: usize) {
        put_signed(self.bytes, count as i64);
    }

    fn write_bytes(&mut self, bytes: &[u8], size: Option<usize>) -> Result<(), Mistake> {
        match size {
            Some(size) if size != bytes.len() => {
                return Err(Mistake::new(format!(
                    "it must have {size} bytes, and has {}",
                    bytes.len()
                )));
            }
            Some(_) => {}
            None => self.write_count(bytes.len()),
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn bytes_of(&self, json: &RawValue) -> Result<Vec<u8>, Mistake> {
        if self.is_default {
            Ok(json::text(json)?.chars().map(|letter| letter as u8).collect())
        } else {
            json::bytes(json)
        }
    }

    fn write_decimal(&mut self, decimal: &DecimalSchema, json: &RawValue) -> Result<(), Mistake> {
        let size = match &decimal.inner {
            InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
            InnerDecimalSchema::Bytes => None,
        };
        if self.is_default {
            return self.write_bytes(&self.bytes_of(json)?, size);
        }
        let (DecimalSchema { precision, scale, .. }, digits) = (decimal, json.get().trim_matches('"'));
        let number = Some(digits).filter(|digits| digits.len().max(*scale).max(size.unwrap_or(0)) <= MOST_DIGITS);
        let number = number.and_then(|digits| digits.parse::<BigDecimal>().ok());
        let number = number.filter(|number| number.fractional_digit_count().unsigned_abs() <= MOST_DIGITS as u64);
        let scaled =
            number.and_then(|number| Some(number.with_scale(*scale as i64)).filter(|scaled| *scaled == number));
        let scaled = scaled
            .filter(|scaled| scaled.digits() <= precision.get() as u64)
            .ok_or_else(|| {
                Mistake::expected(
                    &format!("a number of {precision} digits at most, {scale} of them behind the point"),
                    json,
                )
            })?;
        let mut bytes = scaled.into_bigint_and_exponent().0.to_signed_bytes_be();
        let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
        bytes.splice(..0, vec![sign; size.unwrap_or(0).saturating_sub(bytes.len())]);
        self.write_bytes(&bytes, size)
    }

    fn write_record(&mut self, record: &'w RecordSchema, json: &RawValue) -> Result<(), Mistake> {
        let mut object = Object::of(json)?;
        let fields = Vec::from_iter(record.fields.iter().map(|field| (field, object.take(&field.name))));
        // The names come before the values, so that a union rules a type out at once. A misspelt field is both unknown and missing, and
        // the first tells more.
        object.finish(|| some_of(&Vec::from_iter(record.fields.iter().map(|field| field.name.clone()))))?;
        if let Some((field, _)) = fields
            .iter()
            .find(|(field, value)| value.is_none() && !field.custom_attributes.contains_key(DEFAULT))
        {
            return Err(Mistake::new("it is missing, and has no default").within(&field.name));
        }
        for (field, value) in fields {
            let written = match value {
                Some(value) => self.write(&field.schema, value),
                None => {
                    let default = to_raw_value(&field.custom_attributes[DEFAULT])
                        .map_err(|error| Mistake::new(error.to_string()))?;
                    let was_default = std::mem::replace(&mut self.is_default, true);
                    let written = self.write(&field.schema, &default);
                    self.is_default = was_default;
                    written
                }
            };
            written.map_err(|mistake| mistake.within(&field.name))?;
        }
        Ok(())
    }

    /// Takes the first type that fits. A whole number would fit a float too, so those come last, and one that loses digits very last.
    fn write_union(&mut self, variants: &'w [Schema], json: &RawValue) -> Result<(), Mistake> {
        let loses_digits = || {
            json.get()
                .parse::<f32>()
                .is_ok_and(|short| short.to_string().parse::<f64>() != json.get().parse())
        };
        let mut ordered = Vec::from_iter(
            variants
                .iter()
                .enumerate()
                .filter(|(_, one)| matches!(one, Schema::Null) == json::is_null(json)),
        );
        ordered.sort_by_key(|(_, one)| match one {
            Schema::Float if loses_digits() => 2,
            Schema::Float | Schema::Double => 1,
            _ => 0,
        });
        let (before, mut closest) = (self.bytes.len(), None::<Mistake>);
        for (position, variant) in ordered {
            self.write_count(position);
            let Err(mistake) = self.write(variant, json) else {
                return Ok(());
            };
            self.bytes.truncate(before);
            closest = closest
                .filter(|closest| closest.field.len() >= mistake.field.len())
                .or(Some(mistake));
        }
        if let Ok(Object(entries)) = Object::of(json)
            && let [(name, value)] = &entries[..]
            && let Some(position) = variants.iter().position(|variant| is_named(variant, name))
        {
            self.write_count(position);
            return self
                .write(&variants[position], value)
                .map_err(|mistake| mistake.within(name));
        }
        Err(closest.unwrap_or_else(|| Mistake::expected("of another type", json)))
    }
}

fn is_named(schema: &Schema, name: &str) -> bool {
    match (schema.name(), schema) {
        (Some(own), _) => name.rsplit('.').next() == Some(own.name()),
        (_, Schema::Date) => name == "int",
        (_, Schema::TimestampMillis | Schema::TimestampMicros) => name == "long",
        (_, Schema::Decimal(_)) => name == "bytes",
        _ => format!("{:?}", SchemaKind::from(schema)).eq_ignore_ascii_case(name),
    }
}

fn time(schema: &Schema, json: &RawValue) -> Result<i64, Mistake> {
    let text = json::text(json)?;
    let number = match schema {
        Schema::Date => format!("{text}T00:00Z")
            .parse()
            .map(|time: Timestamp| time.as_second() / 86_400),
        Schema::TimestampMillis => text.parse().map(Timestamp::as_millisecond),
        _ => text.parse().map(Timestamp::as_microsecond),
    };
    number.map_err(|_| {
        Mistake::expected(
            "a number, a date such as 2026-11-22 or a time such as 2026-11-22T03:00:00Z",
            json,
        )
    })
}
