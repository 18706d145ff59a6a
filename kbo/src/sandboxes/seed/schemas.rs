//! Where the schemas of a capture come from.

use kbo_core::text::some_of;
use kbo_schemas::{RegistryClient, Schemas, TOPIC, Usage};

use super::Capture;
use super::selection::Selection;
use crate::access::brokers::schema_registry;
use crate::records::replay::of_kafka;
use crate::{Error, Outcome};

pub(super) enum SchemaSource {
    /// At most the topic `_schemas` has them.
    None,
    Registry(Box<RegistryClient>),
    /// The client's file names a registry that cannot be read. That matters only if records name schemas.
    Unreadable(Error),
    Branch(Schemas),
}

/// A client's file may name a registry that has nothing to do with this capture.
fn is_excusable(capture: &Capture, error: &Error) -> bool {
    capture.schema_registry.is_none() && error.outcome != Outcome::Interrupted
}

impl SchemaSource {
    pub(super) fn of(capture: &Capture) -> Result<Self, Error> {
        if let Some(settled) = &capture.branch {
            return Ok(Self::Branch(settled.schemas.clone()));
        }
        if capture.no_schemas {
            return Ok(Self::None);
        }
        let url = capture.schema_registry.as_deref();
        match schema_registry(&capture.client_file()?, url, &capture.cancel) {
            Ok(client) => Ok(client.map_or(Self::None, |client| Self::Registry(Box::new(client)))),
            Err(error) if is_excusable(capture, &error) => Ok(Self::Unreadable(error)),
            Err(error) => Err(error),
        }
    }

    /// Whether it has to know the names in all records. Otherwise a sample is enough for a warning.
    pub(super) fn needs_all_names(&self) -> bool {
        matches!(self, Self::Registry(_))
    }

    /// The schemas for the file, if there are any.
    pub(super) fn take(&self, selection: &mut Selection<'_>, usage: &Usage) -> Result<Option<Schemas>, Error> {
        let own_topic = selection.topics.get(TOPIC);
        let mut framed = usage.framed_topics();
        framed.retain(|topic| own_topic.is_none() && selection.topics.contains_key(topic));
        match self {
            Self::Registry(client) => {
                let topics = Vec::from_iter(selection.topics.keys().cloned());
                let mut copied = match client.copy(&topics, usage).map_err(of_kafka) {
                    Err(error) if is_excusable(selection.capture, &error) => return Self::Unreadable(error).take(selection, usage),
                    copied => copied?,
                };
                // The topic may be what an earlier registry has left.
                let end = own_topic.and_then(|topic| topic.partitions.get(&0));
                copied.schemas.topic_offset = end.map_or(0, |offsets| offsets.end);
                selection.warn("the schemas are not complete", copied.warnings);
                return Ok(Some(copied.schemas).filter(|schemas| !schemas.is_empty() || schemas.topic_offset > 0));
            }
            Self::Branch(schemas) if !schemas.is_empty() || schemas.has_settings() => return Ok(Some(schemas.clone())),
            Self::Branch(_) => selection.warn(
                "the seed has no schemas; register them at SCHEMA_REGISTRY_URL, or capture the source with --schema-registry URL, \
                 because the records of these topics seem to name some",
                framed,
            ),
            Self::Unreadable(error) if framed.is_empty() => {
                selection.warn("no schemas are taken from the registry", [error.message.clone()]);
            }
            Self::Unreadable(error) => {
                let hint = error.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
                let error = error.clone().of(format!("the records of {} name schemas", some_of(&framed)));
                return Err(error.hint(hint + "--no-schemas captures the records alone"));
            }
            Self::None if selection.capture.no_schemas => {}
            Self::None => selection.warn(
                "the seed has no schemas; add --schema-registry URL, or --topic _schemas if the cluster has that topic, \
                 because the records of these topics seem to name some",
                framed,
            ),
        }
        Ok(None)
    }
}
