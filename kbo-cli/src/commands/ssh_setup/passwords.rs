//! Passwords for installing keys on hosts.

use std::collections::BTreeMap;

use kbo::{Error, Outcome};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use kbo_transport::ssh::SshSettings;
use kbo_transport::ssh::setup::{self, NoLogin, PublicKey};

use super::Failure;
use crate::args::SshSetupArgs;
use crate::{output, terminal};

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
    pub(super) fn new(args: &SshSetupArgs) -> Result<Self, Error> {
        let given = match &args.password_file {
            None => None,
            Some(file) => {
                let read = kbo_transport::ssh::read_passphrase(file);
                Some(read.map_err(|error| {
                    let text = error.message.replace("passphrase file", "password file");
                    Error::new(Outcome::Usage, text).maybe_hint(error.hint)
                })?)
            }
        };
        Ok(Self {
            given,
            is_file_refused: false,
            accepted: BTreeMap::new(),
        })
    }

    /// Installs the key with the first password that the host accepts. Returns false if the key was already there.
    pub(super) async fn put_there(&mut self, settings: &SshSettings, key: &PublicKey) -> Result<bool, Failure> {
        let mut known = self.accepted.get(&settings.user).or(self.given.as_ref()).cloned();
        let mut refusal = None;
        for _ in 0..TRIES + usize::from(known.is_some()) {
            let password = match known.take() {
                Some(password) => password,
                None => match Passwords::typed(settings, refusal.is_some()).await? {
                    Some(password) => password,
                    None => break,
                },
            };
            let (settings, key, secret) = (settings.clone(), key.clone(), password.clone());
            let user = settings.user.clone();
            match terminal::blocking(move || setup::install(&settings, &secret, &key)).await? {
                Ok(added) => {
                    self.accepted.insert(user, password);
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
        let was_accepted = self.accepted.values().any(|known| known.expose() == password.expose());
        let is_given = self
            .given
            .as_ref()
            .is_some_and(|given| given.expose() == password.expose());
        if is_given && !was_accepted {
            self.given = None;
            self.is_file_refused = true;
        }
    }

    /// Prompts for a password. Returns `None` without a terminal or if nothing was typed.
    async fn typed(settings: &SshSettings, is_again: bool) -> Result<Option<Secret>, Error> {
        let (user, host) = (&settings.user, &settings.host);
        if is_again && output::has_terminal() {
            output::error_line(&format!("{host} did not accept the password of {user}."));
        }
        let question = format!("Password of {user} on {host} (not stored; Enter skips this host): ");
        let typed = terminal::password(question).await?;
        Ok(typed.filter(|password| !password.expose().is_empty()))
    }
}
