//! Passwords for installing keys on hosts.

use std::collections::BTreeMap;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::carriers::ssh::setup::{NoLogin, PublicKey};
use kbo_transport::carriers::ssh::{SshSettings, setup};

use super::{Failure, Operator, SshSetup};
use crate::access::passphrases::read_secret;
use crate::access::transports::blocking;
use crate::{Error, Secret};

/// Number of attempts to type the password of a host, as with ssh.
const TRIES: usize = 3;

/// The passwords of this run, which are never stored. A password that one host has refused is not tried on others,
/// since failed logins can lock accounts.
pub(super) struct Passwords {
    /// The password from `--password-file`, used for all hosts until one refuses it.
    given: Option<Secret>,
    is_file_refused: bool,
    /// The last accepted password, by user.
    accepted: BTreeMap<String, Secret>,
}

impl Passwords {
    pub(super) fn new(request: &SshSetup) -> Result<Self, Error> {
        let given = request
            .password_file
            .as_deref()
            .map(|file| read_secret(file, "password"))
            .transpose()?;
        Ok(Self {
            given,
            is_file_refused: false,
            accepted: BTreeMap::new(),
        })
    }

    /// Installs the key with the first password that the host accepts. Returns false if the key was already there.
    pub(super) async fn install(
        &mut self,
        settings: &SshSettings,
        key: &PublicKey,
        operator: &impl Operator,
    ) -> Result<bool, Failure> {
        let (user, host) = (&settings.user, &settings.host);
        let mut known = self.accepted.get(&settings.user).or(self.given.as_ref()).cloned();
        let mut refusal = None;
        for _ in 0..TRIES + usize::from(known.is_some()) {
            let password = match known.take() {
                Some(password) => password,
                None => match operator.password(user, host, refusal.is_some()).await? {
                    Some(password) if !password.expose().is_empty() => password,
                    _ => break,
                },
            };
            let (settings, key, secret) = (settings.clone(), key.clone(), password.clone());
            match blocking(move || setup::install(&settings, &secret, &key)).await? {
                Ok(added) => {
                    self.accepted.insert(user.clone(), password);
                    return Ok(added);
                }
                Err(NoLogin::NotAccepted(error)) => {
                    self.refused(&password);
                    refusal = Some(error);
                }
                Err(NoLogin::Failed(error)) => return Err(error.into()),
            }
        }
        let error = refusal.unwrap_or_else(|| {
            let text = match self.is_file_refused {
                true => "the key does not log in yet; the password from the file was refused by another host, so it is not tried here",
                false => "the key does not log in yet, and there is no password to install it with",
            };
            NodeError::new(NodeErrorKind::Io, text).hint("run it on a terminal, or use --password-file")
        });
        Err(error.into())
    }

    fn refused(&mut self, password: &Secret) {
        if self.given.as_ref() == Some(password) && !self.accepted.values().any(|known| known == password) {
            self.given = None;
            self.is_file_refused = true;
        }
    }
}
