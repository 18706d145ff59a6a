//! The passphrases of SSH keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::config::{Access, Config};
use kbo_core::secret::Secret;
use kbo_transport::carriers::ssh::{agent_has, key_is_encrypted, read_passphrase};

use crate::error::Error;

/// Asks for the passphrase of a key. Returns `None` if nobody can be asked.
type Ask = Arc<dyn Fn(&Path) -> Result<Option<Secret>, Error> + Send + Sync>;

/// Passphrases of SSH keys: the known ones, and a callback that asks for the others.
///
/// The callback is not used for a key without a passphrase, a key held by an ssh-agent, or a host with a
/// `passphrase_file` in kbo.toml.
///
/// ```
/// use kbo::{Passphrases, Secret};
///
/// let passphrases = Passphrases::asking(|key| {
///     let from_a_vault = std::env::var("DEPLOY_KEY_PASSPHRASE").ok();
///     Ok(from_a_vault.filter(|_| key.ends_with("deploy_ed25519")).map(Secret::new))
/// });
/// # let _ = passphrases;
/// ```
#[derive(Clone, Default)]
pub struct Passphrases {
    known: BTreeMap<PathBuf, Option<Secret>>,
    ask: Option<Ask>,
}

impl Passphrases {
    /// Starts with none. `ask` is called once per key, on the thread that opens the cluster, and may block it.
    pub fn asking(ask: impl Fn(&Path) -> Result<Option<Secret>, Error> + Send + Sync + 'static) -> Self {
        Self {
            known: BTreeMap::new(),
            ask: Some(Arc::new(ask)),
        }
    }

    /// Records a key's passphrase, or that none is available.
    #[doc(hidden)]
    pub fn note(&mut self, key: PathBuf, passphrase: Option<Secret>) {
        self.known.insert(key, passphrase);
    }

    /// Forgets all of them, after a node has rejected one.
    #[doc(hidden)]
    pub fn forget(&mut self) {
        self.known.clear();
    }

    /// The keys with a known passphrase.
    #[doc(hidden)]
    pub fn known(&self) -> impl Iterator<Item = (&Path, &Secret)> {
        let known = self.known.iter();
        known.filter_map(|(key, secret)| Some((key.as_path(), secret.as_ref()?)))
    }

    /// Encrypted keys in a configuration for which a person still has to be asked.
    #[doc(hidden)]
    pub fn lacking(&self, config: &Config) -> BTreeSet<PathBuf> {
        let hosts = config.access.values().filter_map(|access| match access {
            Access::Ssh(ssh) if ssh.passphrase_file.is_none() => Some(ssh.way()),
            _ => None,
        });
        let keys: BTreeSet<PathBuf> = hosts.flatten().flat_map(|host| host.keys.clone()).collect();
        let lacks = |key: &PathBuf| !self.known.contains_key(key) && key_is_encrypted(key) && !agent_has(key);
        keys.into_iter().filter(lacks).collect()
    }

    /// The passphrase of a key: as known, from its file, or from the callback.
    pub(crate) fn of(&mut self, key: &Path, file: Option<&Path>) -> Result<Option<Secret>, Error> {
        if let Some(known) = self.known.get(key) {
            return Ok(known.clone());
        }
        let secret = match (file, &self.ask) {
            (Some(file), _) => Some(read_secret(file, "passphrase")?),
            // If nobody answers, the later error of the key itself says what is missing.
            (None, Some(ask)) if key_is_encrypted(key) && !agent_has(key) => ask(key)?,
            (None, _) => None,
        };
        self.known.insert(key.to_owned(), secret.clone());
        Ok(secret)
    }
}

/// The first line of a file that only its owner may read.
pub(crate) fn read_secret(file: &Path, what: &str) -> Result<Secret, Error> {
    read_passphrase(file, what).map_err(|error| {
        Error::usage(&error.message)
            .maybe_hint(error.hint.clone())
            .caused_by(error)
    })
}
