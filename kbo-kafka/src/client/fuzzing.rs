//! Entry points for the fuzz targets only.

use super::{jaas, messages, sasl};

/// Reads `body` as the answer to every question that may have been asked in `version`.
pub fn decode_answers(body: &[u8], version: i16) {
    drop(messages::ApiVersions::decode(body, version.min(3)));
    drop(messages::Quorum::decode(body, version.min(2)));
    drop(messages::Metadata::decode(body, version.max(1)));
    drop(messages::Registered::decode(body, version.clamp(0, 2)));
}

/// Reads `data` as what a server says in a login.
pub fn read_scram_server(data: &[u8]) {
    sasl::read_server(data);
}

/// Reads a `sasl.jaas.config` and adds up what it holds.
pub fn read_jaas(text: &str) -> Option<usize> {
    let jaas = jaas::parse(text).ok()?;
    let options = jaas.options.iter().map(|(key, value)| key.len() + value.expose().len());
    Some(jaas.module.len() + options.sum::<usize>())
}
