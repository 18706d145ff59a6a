//! Properties that refer to stores and passwords, with access to the files they name.

use std::path::Path;
use std::sync::Arc;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use zeroize::Zeroizing;

use crate::settings::properties::SecretProperties;
use crate::settings::surroundings::{EngineFiles, Surroundings, read};
use crate::settings::{properties, provider};

/// Size limit in bytes. Properties files have a few KiB.
const MAX_PROPERTIES: u64 = 1024 * 1024;

/// The properties of a client, or of the node's own Kafka.
#[derive(Debug, Clone)]
pub(super) struct Source {
    what: String,
    properties: SecretProperties,
    surroundings: Surroundings,
    /// Prefix for keys. A key with the prefix takes precedence over the same key without it.
    prefix: Option<String>,
}

impl Source {
    pub(super) fn new(what: String, properties: SecretProperties, surroundings: Surroundings) -> Self {
        Self {
            what,
            properties,
            surroundings,
            prefix: None,
        }
    }

    /// Properties that name the files and variables of this process.
    pub(super) fn here(what: String, properties: SecretProperties) -> Self {
        let env = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let here = Surroundings {
            config_dir: None,
            env: env.collect(),
            locate: Arc::new(|path| Some(path.into())),
            lent: EngineFiles::default(),
        };
        Self::new(what, properties, here)
    }

    pub(super) fn of_command_line() -> Self {
        Self::here("the command line".to_owned(), SecretProperties::default())
    }

    /// The chosen ones of the keys with its prefix, without that, and the providers of their values.
    pub(super) fn below_prefix(&self, is_chosen: impl Fn(&str) -> bool) -> Self {
        let entries = self.properties.entries().filter_map(|(key, value)| {
            let own = key.strip_prefix(self.prefix.as_deref()?).filter(|key| is_chosen(key));
            let key = own.or(key.starts_with("config.providers").then_some(key))?;
            Some((key.to_owned(), value.to_owned()))
        });
        self.beside(SecretProperties::new(entries.collect()))
    }

    pub(super) fn with_prefix(mut self, prefix: String) -> Self {
        self.prefix = Some(prefix);
        self
    }

    /// Reads a properties file; `None` if it does not exist.
    pub(super) fn read(path: &Path, surroundings: &Surroundings) -> Result<Option<Self>, NodeError> {
        let Some(bytes) = read(path, MAX_PROPERTIES)? else {
            return Ok(None);
        };
        let properties = as_saved(&bytes);
        Ok(Some(Self::new(
            path.display().to_string(),
            properties,
            surroundings.clone(),
        )))
    }

    /// Name of the source, for error messages.
    pub(super) fn what(&self) -> &str {
        &self.what
    }

    /// Those that have a value.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let set = self.properties.entries().filter(|(_, value)| !value.trim().is_empty());
        set.map(|(key, _)| key)
    }

    /// Sets a key, unless it is set.
    pub(super) fn add(&mut self, key: &str, value: &str) {
        if !self.has(key) {
            self.properties.put(key.to_owned(), value.to_owned());
        }
    }

    /// Other settings that name files in the same places, such as the options of a JAAS entry.
    pub(super) fn beside(&self, properties: SecretProperties) -> Self {
        Self::new(self.what.clone(), properties, self.surroundings.clone())
    }

    pub(super) fn surroundings(&self) -> &Surroundings {
        &self.surroundings
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.raw(key).is_some()
    }

    fn raw(&self, key: &str) -> Option<&str> {
        let prefixed = self
            .prefix
            .as_ref()
            .and_then(|prefix| self.properties.get(&format!("{prefix}{key}")));
        prefixed.or_else(|| self.properties.get(key))
    }

    /// The value of a key with all `${provider:path:key}` references resolved; `None` if the key is not set.
    pub(super) fn get(&self, key: &str) -> Result<Option<Zeroizing<String>>, NodeError> {
        let Some(value) = self.raw(key) else { return Ok(None) };
        let value = provider::expand(value, &self.properties, &self.surroundings).map_err(|mut error| {
            error.message = format!("{key} in {}: {}", self.what, error.message);
            error
        })?;
        let trimmed = value.trim();
        Ok((!trimmed.is_empty()).then(|| Zeroizing::new(trimmed.to_owned())))
    }

    /// Whether it has its own key pair for client certificates.
    pub(super) fn has_keystore(&self) -> bool {
        self.has("ssl.keystore.location") || self.has("ssl.keystore.key")
    }

    /// Whether the check of host names is disabled, which means that the key is empty, or `none` as in librdkafka.
    pub(super) fn skips_hostname_check(&self) -> Result<bool, NodeError> {
        const KEY: &str = "ssl.endpoint.identification.algorithm";
        Ok(self.has(KEY) && self.get(KEY)?.is_none_or(|name| name.eq_ignore_ascii_case("none")))
    }

    /// Reads the file to which `key` refers.
    pub(super) fn file(&self, key: &str, path: &str) -> Result<Zeroizing<Vec<u8>>, NodeError> {
        let named = format!("{key} in {} names {path}", self.what);
        let lacking = |why: &str| Err(NodeError::new(NodeErrorKind::State, format!("{named}, which {why}")));
        match self.surroundings.file(path) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) if self.surroundings.knows(path) => lacking("is not a file"),
            Ok(None) => lacking("is not mounted in the container"),
            Err(error) => Err(NodeError::new(error.kind, format!("{named}: {}", error.message))),
        }
    }

    /// Asks for the files that its settings for TLS and SASL refer to.
    pub(super) fn touch(&self) {
        for (key, _) in self
            .properties
            .entries()
            .filter(|(key, _)| key.contains("ssl.") || key.contains("sasl."))
        {
            if let Ok(Some(path)) = self.get(key)
                && key.ends_with("store.location")
            {
                drop(self.surroundings.file(&path));
            }
        }
    }
}

/// Reads properties as Java does, but without the marks of an editor.
pub(super) fn as_saved(bytes: &[u8]) -> SecretProperties {
    let text = kbo_disk::regular::decoded(bytes).map(Zeroizing::new);
    properties::parse_bytes(text.as_ref().map_or(bytes, |text| text.as_bytes()))
}
