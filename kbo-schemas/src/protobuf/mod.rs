//! Protobuf's schemas. Clients send and ask for a file either as its text, or as its descriptor in base64.

mod builtin;
mod data;
mod printer;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(crate) use data::Messages;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::schemas::{Import, SchemaError};

/// The name of the file itself, as Confluent's clients have it.
const NAME: &str = "default";
/// Each name is repeated in the full names of all that is within it.
const MOST_NAME: usize = 255;
/// The library follows the levels of an option without a limit.
const MOST_OPTION_PARTS: usize = 100;

pub(crate) struct Protobuf {
    file: FileDescriptor,
}

impl Protobuf {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, SchemaError> {
        let mut files = BTreeMap::new();
        for (name, text) in imports.iter().chain([&(NAME, text)]) {
            let file = file(name, text).map_err(invalid)?;
            if exceeds_limits(&file.file_descriptor_proto().transcode_to_dynamic()) {
                return Err(SchemaError::BeyondLimit(
                    "name of more than 255 characters, and no option of more than 100 parts",
                ));
            }
            files.insert((*name).to_owned(), file);
        }
        let mut compiler = Compiler::with_file_resolver(Files(files));
        compiler.open_file(NAME).map_err(invalid)?;
        let file = compiler.descriptor_pool().get_file_by_name(NAME);
        Ok(Self {
            file: file.ok_or_else(|| SchemaError::invalid("it has no file"))?,
        })
    }

    /// Without comments, and the same for all spellings.
    pub(crate) fn text(&self) -> String {
        printer::print(&self.file)
    }

    /// In base64.
    pub(crate) fn descriptor(&self) -> String {
        let mut file = DynamicMessage::new(FileDescriptorProto::default().descriptor());
        // These bytes have just been made of a file.
        let _ = file.merge(&*self.file.encode_to_vec());
        file.clear_field_by_name("source_code_info");
        STANDARD.encode(file.encode_to_vec())
    }
}

/// The bytes of a descriptor in base64. No text of a file is base64.
pub(crate) fn as_descriptor(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.trim()).ok()
}

/// None if the text cannot be parsed.
pub(crate) fn imported_names(text: &str) -> Vec<String> {
    file(NAME, text)
        .map(|file| file.file_descriptor_proto().dependency.clone())
        .unwrap_or_default()
}

/// Only this form of the error has its line.
fn invalid(error: protox::Error) -> SchemaError {
    SchemaError::invalid(format!("{error:?}").replacen(&format!("{NAME}:"), "line ", 1))
}

fn file(name: &str, text: &str) -> Result<File, protox::Error> {
    let Some(mut bytes) = as_descriptor(text) else {
        return File::from_source(name, text.trim_start_matches('\u{feff}'));
    };
    // It is imported by the name of its reference. Of two names the last one counts.
    let renaming = FileDescriptorProto {
        name: Some(name.to_owned()),
        ..FileDescriptorProto::default()
    };
    bytes.extend(renaming.encode_to_vec());
    File::decode_file_descriptor_proto(&*bytes).map_err(protox::Error::new)
}

fn exceeds_limits(descriptor: &DynamicMessage) -> bool {
    let is_option = descriptor.descriptor().name() == "UninterpretedOption";
    descriptor.fields().any(|(field, value)| match (field.name(), value) {
        ("source_code_info", _) => false,
        ("name" | "package", Value::String(name)) => name.len() > MOST_NAME,
        ("aggregate_value", Value::String(text)) => text.matches(['{', '<']).count() > MOST_OPTION_PARTS,
        (_, Value::List(parts)) if is_option => parts.len() > MOST_OPTION_PARTS,
        (_, Value::List(items)) => items.iter().filter_map(Value::as_message).any(exceeds_limits),
        (_, value) => value.as_message().is_some_and(exceeds_limits),
    })
}

/// Finds imports among the references and the files that every registry has, and nowhere else.
struct Files(BTreeMap<String, File>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        GoogleFileResolver::new()
            .open_file(name)
            .or_else(|missing| match self.0.get(name) {
                Some(file) => Ok(file.clone()),
                None => File::from_source(name, &builtin::text(name).ok_or(missing)?),
            })
    }
}
