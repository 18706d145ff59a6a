//! The schemas of a Schema Registry, and the records that name them. All of it follows Confluent's API and wire format.
//!
//! | Module | Holds |
//! |---|---|
//! | `schemas`, `topic` | what a registry has, as a seed stores it; the same from the topic `_schemas` |
//! | `avro`, `protobuf`, `json_schema` | each type of schema: whether one is valid, when two are equal, and its data as JSON |
//! | `files` | the same as the files in a seed's folder |
//! | `frame`, `decoder`, `encoder` | how a record names its schema; its key and value as JSON, and back |
//! | `line`, `json` | the whole record as a line, and back; JSON as text |
//! | `registry` | the registry that a branch serves |
//! | `source` | a client of somebody's registry, and what a capture takes from it |
//!
//! Schemas are stored as their registry gave them, and parsed when they are first needed. So one that kbo cannot parse is still served.
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

mod avro;
mod decoder;
mod encoder;
mod files;
mod frame;
mod json;
mod json_schema;
mod line;
mod protobuf;
mod registry;
mod schemas;
mod source;
#[cfg(test)]
mod tests;
mod topic;

pub use decoder::{Decoder, Rendered};
pub use files::{RegistryEntry, SchemaEntry, SchemaFile, file_names};
pub use frame::{Frame, SchemaName, Side};
pub use json::Mistake;
pub use line::{Cells, CsvWriter, Line, LineReader, LineWriter, Lines};
pub use registry::SchemaRegistry;
pub use schemas::{MOST_BYTES, SchemaError, Schemas};
pub use source::{Copied, RegistryClient, Usage};
pub use topic::TOPIC;
