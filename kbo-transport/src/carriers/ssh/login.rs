//! Logs in with certificates, keys, and the contents of an ssh-agent.
//!
//! Servers allow only a few attempts (MaxAuthTries, default six). So configured keys come first, and keys from kbo.toml
//! are the only ones that are tried.

use std::io;
use std::time::Duration;

use jiff::Timestamp;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use ssh2::ErrorCode;

use super::agent_keys::AgentKeys;
use super::certificate::{Certificate, UserCertificate};
use super::connect::Connection;
use super::key_file::KeyFile;
use super::new_key::known_half;
use super::quote::quote;
use super::{Identity, SshSettings};

/// libssh2: the server did not accept the key.
const AUTHENTICATION_FAILED: ErrorCode = ErrorCode::Session(-18);
/// libssh2: the key was accepted, but not the signature. Or the server has closed the connection.
const PUBLICKEY_UNVERIFIED: ErrorCode = ErrorCode::Session(-19);
/// libssh2: timeout.
pub(super) const TIMED_OUT: ErrorCode = ErrorCode::Session(-9);
/// Time in which a closed connection is noticed after the server has announced the end. A jump host forwards the close
/// after two seconds.
const PARTING: Duration = Duration::from_secs(3);

/// Why the login failed.
#[derive(Debug)]
pub enum NoLogin {
    /// The host rejected the credentials.
    NotAccepted(NodeError),
    /// The host did not answer, or no credentials could be offered.
    Failed(NodeError),
}

impl From<NodeError> for NoLogin {
    fn from(error: NodeError) -> Self {
        Self::Failed(error)
    }
}

impl From<NoLogin> for NodeError {
    fn from(no: NoLogin) -> Self {
        match no {
            NoLogin::NotAccepted(error) | NoLogin::Failed(error) => error,
        }
    }
}

/// Logs in. The error lists what was tried and which methods the server accepts.
pub(super) fn log_in(connection: &Connection, settings: &SshSettings) -> Result<(), NoLogin> {
    let session = &connection.session;
    // Requests the list of methods by authenticating without credentials, which a server may accept.
    let offered = match session.auth_methods(&settings.user) {
        Ok(methods) => methods.to_owned(),
        Err(_) if session.authenticated() => String::new(),
        Err(error) => return Err(lost(settings, &error).into()),
    };
    if session.authenticated() {
        return Ok(());
    }
    let mut login = Login {
        connection,
        settings,
        offered,
        tried: vec![],
        problems: vec![],
        hint: None,
    };
    for identity in &settings.identities {
        if login.with(identity)? {
            return Ok(());
        }
    }
    if (settings.identities.is_empty() || !settings.identities_only) && login.with_agent()? {
        return Ok(());
    }
    Err(login.refused())
}

struct Login<'a> {
    connection: &'a Connection,
    settings: &'a SshSettings,
    /// Authentication methods that the server accepts, separated by commas.
    offered: String,
    /// Descriptions of the keys that the server has rejected.
    tried: Vec<String>,
    /// Keys that could not be offered at all.
    problems: Vec<NodeError>,
    /// How to correct a certificate, if one was tried.
    hint: Option<String>,
}

impl Login<'_> {
    /// Tries a key: first its certificates, then the plain key. Returns whether one was accepted.
    fn with(&mut self, identity: &Identity) -> Result<bool, NoLogin> {
        let path = &identity.file;
        let half = known_half(path);
        let key = match KeyFile::read(path) {
            Ok(key) if !key.encrypted || identity.passphrase.is_some() => key,
            unusable => {
                // The ssh-agent may hold the key even if the file is unusable.
                if let Some(half) = &half
                    && let Ok(agent) = AgentKeys::open(&self.connection.session, self.settings.auth_sock.as_deref())
                {
                    let held = agent.of(half);
                    if !held.is_empty() {
                        return self.with_held(&agent, &held);
                    }
                }
                self.problems.push(unusable.err().unwrap_or_else(|| {
                    refused(format!(
                        "the SSH key {} is encrypted, and no passphrase was given",
                        path.display()
                    ))
                    .hint("give its passphrase, or load the key into an ssh-agent (ssh-add)")
                }));
                return Ok(false);
            }
        };
        let beside = UserCertificate::beside(path);
        let others = self
            .settings
            .certificates
            .iter()
            .filter_map(|file| UserCertificate::read(file));
        let is_of_key =
            |certificate: &UserCertificate| half.as_ref().is_none_or(|half| *half == certificate.certificate.key);
        for certificate in beside.into_iter().chain(others).filter(is_of_key) {
            if self.with_certificate(identity, &key, &certificate)? {
                return Ok(true);
            }
        }
        self.with_file(identity, &key, format!("the key {}", path.display()), None)
    }

    fn with_certificate(
        &mut self,
        identity: &Identity,
        key: &KeyFile,
        certificate: &UserCertificate,
    ) -> Result<bool, NoLogin> {
        let name = format!("the certificate {}", certificate.path.display());
        let user = &self.settings.user;
        // Offer the certificate despite the flaw, since the server may have its own rules for principals.
        let name = match certificate
            .certificate
            .flaw_for_user(user, Timestamp::now().as_second())
        {
            Some(flaw) => {
                self.hint = Some(format!(
                    "sign the key again: ssh-keygen -s CA -I {1} -n {1} -V +52w {0}.pub",
                    quote(&identity.file.to_string_lossy()),
                    quote(user)
                ));
                format!("{name} ({flaw})")
            }
            None => {
                self.hint = Some(format!(
                    "check that the host trusts the certificate's authority, {} (TrustedUserCAKeys in its sshd_config), and has \
                     not revoked the certificate",
                    certificate.authority()
                ));
                name
            }
        };
        self.with_file(identity, key, name, Some(certificate))
    }

    fn with_file(
        &mut self,
        identity: &Identity,
        key: &KeyFile,
        name: String,
        certificate: Option<&UserCertificate>,
    ) -> Result<bool, NoLogin> {
        let path = identity.file.display();
        let passphrase = identity.passphrase.as_ref().filter(|_| key.encrypted);
        let tried = self.connection.session.userauth_pubkey_memory(
            &self.settings.user,
            certificate.map(|certificate| certificate.line.as_str()),
            key.text.expose(),
            passphrase.map(|secret| secret.expose()),
        );
        let Err(error) = tried else { return Ok(true) };
        if matches!(error.code(), AUTHENTICATION_FAILED | PUBLICKEY_UNVERIFIED) || is_lost(&error) {
            return self.not_accepted(name, &error);
        }
        self.problems.push(match key.encrypted {
            true => refused(format!("the passphrase does not decrypt the SSH key {path}"))
                .caused_by(Cause::WrongPassphrase)
                .hint(format!(
                    "test it with: ssh-keygen -y -f {}",
                    quote(&identity.file.to_string_lossy())
                )),
            false => refused(format!("the SSH key {path} cannot be used: {}", error.message()))
                .hint("create a key of a current type: ssh-keygen -t ed25519"),
        });
        Ok(false)
    }

    /// Tries the keys in the ssh-agent that are not configured explicitly.
    fn with_agent(&mut self) -> Result<bool, NoLogin> {
        let agent = match AgentKeys::open(&self.connection.session, self.settings.auth_sock.as_deref()) {
            Ok(agent) => agent,
            // With configured keys, the ssh-agent is optional.
            Err(_) if !self.settings.identities.is_empty() => return Ok(false),
            Err(what) => {
                let text = format!("ssh {}: no key is configured, and {what}", self.settings.peer());
                let error = refused(text).hint(
                    "set a private key in kbo.toml ([ssh] key), or start an ssh-agent and add a key with ssh-add",
                );
                return Err(error.into());
            }
        };
        let named: Vec<Vec<u8>> = self
            .settings
            .identities
            .iter()
            .filter_map(|identity| known_half(&identity.file))
            .collect();
        let named: Vec<usize> = named.iter().flat_map(|half| agent.of(half)).collect();
        let others: Vec<usize> = (0..agent.keys.len()).filter(|at| !named.contains(at)).collect();
        self.with_held(&agent, &others)
    }

    /// Tries the ssh-agent's keys at these indices.
    fn with_held(&mut self, agent: &AgentKeys, which: &[usize]) -> Result<bool, NoLogin> {
        for key in which.iter().map(|at| &agent.keys[*at]) {
            let Err(error) = agent.agent.userauth(&self.settings.user, key) else {
                return Ok(true);
            };
            let mut name = format!("ssh-agent's key {}", key.comment());
            if let Some(certificate) = Certificate::read(key.blob()) {
                name = format!("ssh-agent's certificate {}", key.comment());
                if let Some(flaw) = certificate.flaw_for_user(&self.settings.user, Timestamp::now().as_second()) {
                    name.push_str(&format!(" ({flaw})"));
                    self.hint = Some("sign the key again, and add it to the ssh-agent again with ssh-add".to_owned());
                }
            }
            self.not_accepted(name, &error)?;
        }
        Ok(false)
    }

    /// Records a rejected key. Fails if the server has closed the connection afterwards.
    fn not_accepted(&mut self, name: String, error: &ssh2::Error) -> Result<bool, NoLogin> {
        tracing::debug!(key = name, %error, "not accepted");
        self.tried.push(name);
        let socket = &self.connection.socket;
        let was_ended = error.code() == PUBLICKEY_UNVERIFIED && socket.is_closed_within(PARTING);
        if !was_ended && !is_lost(error) {
            // libssh2 reports a partial success like a wrong signature. After one, the server offers the methods that are still due.
            if error.code() == PUBLICKEY_UNVERIFIED
                && let Ok(due) = self.connection.session.auth_methods(&self.settings.user)
                && !due.split(',').any(|method| method == "publickey")
            {
                return Err(self.settings.second_factor(due).into());
            }
            return Ok(false);
        }
        if let Some(failure) = socket.failure() {
            return Err(NodeError::new(NodeErrorKind::Unreachable, failure.to_string()).into());
        }
        let tries = self.tried.len();
        if !was_ended && tries == 1 || error.code() == TIMED_OUT {
            return Err(lost(self.settings, error).into());
        }
        if tries == 1 {
            return Err(self.refused());
        }
        let text = format!(
            "ssh {}: login refused: the host ended the connection after {tries} keys, the limit of its MaxAuthTries: {}",
            self.settings.peer(),
            self.tried.join(", ")
        );
        let error = refused(text)
            .caused_by(Cause::LoginRefused)
            .hint("set the right key as the only one: key = \"~/.ssh/id_ed25519\" under [ssh] or for the node");
        Err(NoLogin::NotAccepted(error))
    }

    fn refused(&self) -> NoLogin {
        let Self { settings, offered, .. } = self;
        if self.tried.is_empty()
            && let Some(problem) = self.problems.first()
        {
            return NoLogin::Failed(problem.clone());
        }
        let takes = if offered.is_empty() {
            String::new()
        } else {
            format!("; it accepts: {offered}")
        };
        let problems: String = self
            .problems
            .iter()
            .map(|problem| format!("; {}", problem.message))
            .collect();
        let text = format!(
            "ssh {}: login refused: the host does not accept {}{takes}{problems}",
            settings.peer(),
            self.tried.join(", ")
        );
        let hint = match &self.hint {
            _ if !offered.is_empty() && !offered.split(',').any(|method| method == "publickey") => {
                "the server does not accept keys: set PubkeyAuthentication yes in its sshd_config, and see that its AuthenticationMethods demand no other factor first".to_owned()
            }
            Some(hint) => hint.clone(),
            None => format!(
                "is the public key in the authorized_keys of {}? `ssh-copy-id` adds it",
                settings.user
            ),
        };
        NoLogin::NotAccepted(NodeError {
            cause: self
                .problems
                .iter()
                .find_map(|problem| problem.cause)
                .or(Some(Cause::LoginRefused)),
            ..refused(text).hint(hint)
        })
    }
}

fn refused(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::Refused, text)
}

fn lost(settings: &SshSettings, error: &ssh2::Error) -> NodeError {
    let text = format!("the connection was lost during the login: {}", error.message());
    settings.error(NodeErrorKind::Unreachable, text)
}

/// Whether the error means a lost connection instead of a rejected login.
fn is_lost(error: &ssh2::Error) -> bool {
    // Receive, send, disconnect, timeout.
    matches!(error.code(), ErrorCode::Session(-43 | -7 | -13 | -9)) || {
        let kind = io::Error::from(ssh2::Error::from_errno(error.code())).kind();
        kind == io::ErrorKind::TimedOut || kind == io::ErrorKind::ConnectionReset
    }
}
