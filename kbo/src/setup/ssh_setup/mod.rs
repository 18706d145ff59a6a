//! Sets up SSH logins: confirms host keys, installs the key on every host, and proves that it logs in.
//!
//! [`SshSetup::plan`] takes the hosts from [`hosts_of`] or [`Hosts::resolve`], and [`SetupPlan::apply`] works through them. Nothing is
//! sent to a host before its key is trusted. An [`Operator`] answers the questions.

mod passwords;
mod targets;

use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::counted;
use kbo_transport::carriers::ssh::setup::{HostKey, NoLogin, PublicKey};
use kbo_transport::carriers::ssh::{SshSettings, setup};
use passwords::Passwords;
use serde::Serialize;
pub use targets::{Hosts, hosts_of};
pub(crate) use targets::{add_key, usual_key};

use crate::access::transports::blocking;
use crate::{Error, Outcome, Secret};

/// Options of a set-up.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SshSetup {
    /// The private key, which is created if it is missing; `None` for that of each host, or else `~/.ssh/id_ed25519`.
    pub key: Option<PathBuf>,
    /// Trusts only the host keys in this file, and asks about none.
    pub known_hosts: Option<PathBuf>,
    /// A file whose first line is tried as the password before the operator is asked.
    pub password_file: Option<PathBuf>,
    /// Checks host keys and logins, and changes nothing.
    pub dry_run: bool,
}

/// Answers the questions of a set-up. `None` means that nobody can be asked, and an error ends the set-up.
pub trait Operator: Sync {
    /// Whether to add a host key to `known_hosts`. `key` is a sentence with host, port and fingerprint.
    fn trusts(&self, key: &str, known_hosts: &Path) -> impl Future<Output = Result<Option<bool>, Error>> + Send;
    /// The password with which to install the key; an empty one skips the host. `again` if the host has just refused one.
    fn password(
        &self,
        user: &str,
        host: &str,
        again: bool,
    ) -> impl Future<Output = Result<Option<Secret>, Error>> + Send;
    /// Receives the result of a host before the next one is contacted.
    fn host_done(&self, _host: &HostReport) {}
}

/// The hosts of a set-up. None has been contacted yet.
pub struct SetupPlan {
    request: SshSetup,
    /// Each with the private key that has to log in there.
    targets: Vec<(SshSettings, PathBuf)>,
}

/// The result of a set-up.
#[derive(Serialize)]
#[non_exhaustive]
pub struct SetupReport {
    /// The keys that were needed.
    pub keys: Vec<KeyReport>,
    /// Jump hosts come before the hosts behind them.
    pub hosts: Vec<HostReport>,
    /// `Refused` if no host key was accepted, `Failed` if some host has failed otherwise.
    #[serde(skip)]
    pub outcome: Outcome,
    /// The result in one sentence.
    pub verdict: String,
}

/// A key to log in with.
#[derive(Serialize)]
#[non_exhaustive]
pub struct KeyReport {
    /// The file of its private half.
    pub path: PathBuf,
    /// Whether the key was created, or would be in a dry run.
    pub made: bool,
    /// SHA-256, if the key exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    #[serde(skip)]
    public: Option<PublicKey>,
}

/// The result for one host.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct HostReport {
    /// Its name or address, after `~/.ssh/config` was applied.
    pub host: String,
    /// The port of its SSH server.
    pub port: u16,
    /// The login name.
    pub user: String,
    /// Type and fingerprint of the key that it has shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_key: Option<String>,
    /// Whether that key is trusted.
    pub host_key_state: HostKeyState,
    /// Whether kbo's key logs in.
    pub login: LoginState,
    /// Why the host has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// What became of a host key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HostKeyState {
    /// The host was not reached.
    #[default]
    Unseen,
    /// known_hosts had it.
    Known,
    /// It was added to known_hosts.
    Added,
    /// It is unknown, and this is a dry run.
    WouldAdd,
    /// It is not trusted, so nothing was sent.
    Refused,
}

/// What became of a login.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LoginState {
    /// The key does not log in.
    #[default]
    Failed,
    /// It did so before.
    Works,
    /// It does so now.
    Installed,
    /// It was not seen to log in, and this is a dry run.
    WouldInstall,
}

impl SetupPlan {
    /// Sets up one host after the other. A host that fails is in the report, and the others go on.
    ///
    /// # Errors
    /// Fails if a file of the request cannot be read, or with the operator's error.
    pub async fn apply(&self, operator: &impl Operator) -> Result<SetupReport, Error> {
        let request = &self.request;
        let mut passwords = Passwords::new(request)?;
        if let Some(file) = &request.known_hosts {
            kbo_disk::regular::open_given(file).map_err(|error| {
                Error::usage(format!("--known-hosts: cannot read {}: {error}", file.display())).caused_by(error)
            })?;
        }
        let (mut keys, mut hosts) = (vec![], Vec::<HostReport>::new());
        for (settings, key) in &self.targets {
            let mut report = HostReport {
                host: settings.host.clone(),
                port: settings.port,
                user: settings.user.clone(),
                ..HostReport::default()
            };
            // A dry run does not log in to the jump host, so the hosts behind it cannot be examined.
            let is_hidden = hosts.iter().any(|seen| {
                seen.login == LoginState::WouldInstall
                    && settings.jump.as_deref().map(targets::address) == Some((&seen.host, seen.port, &seen.user))
            });
            let login = async {
                if is_hidden {
                    return Ok(LoginState::WouldInstall);
                }
                let (host, vouchers) = (settings.clone(), request.known_hosts.clone());
                let host_key = blocking(move || setup::look(&host, vouchers.as_deref())).await??;
                report.host_key = Some(format!("{} {}", host_key.key_type, host_key.fingerprint));
                report.host_key_state = self.trust(settings, &host_key, operator).await?;
                match self.public_key(key, &mut keys)? {
                    Some(key) if report.host_key_state != HostKeyState::WouldAdd => {
                        self.log_in(settings, &key, &mut passwords, operator).await
                    }
                    _ => Ok(LoginState::WouldInstall),
                }
            };
            match login.await {
                Ok(login) => report.login = login,
                Err(Failure::Host(error)) => {
                    if error.kind == NodeErrorKind::Refused && report.host_key_state == HostKeyState::Unseen {
                        report.host_key_state = HostKeyState::Refused;
                    }
                    (report.error, report.hint) = (Some(error.message), error.hint);
                }
                Err(Failure::Fatal(error)) => return Err(error),
            }
            operator.host_done(&report);
            hosts.push(report);
        }
        Ok(self.report(keys, hosts))
    }

    /// Decides on a host key by the given file, by known_hosts or by the operator, and adds it to known_hosts.
    async fn trust(
        &self,
        host: &SshSettings,
        key: &HostKey,
        operator: &impl Operator,
    ) -> Result<HostKeyState, Failure> {
        let shown = format!(
            "{} port {} shows the host key {} {}",
            host.host, host.port, key.key_type, key.fingerprint
        );
        let refuse = |why: String, hint: &str| {
            let error = NodeError::new(NodeErrorKind::Refused, format!("{why}; nothing was sent"));
            Err(error.hint(hint).into())
        };
        // If a file is given, only that file counts, even for known hosts.
        if let Some(file) = &self.request.known_hosts {
            if !setup::is_vouched_for(host, key, file)? {
                let why = format!("{shown}, which is not in {}", file.display());
                return refuse(why, "verify it on the host itself, and add it to that file");
            }
        } else if !key.known && !self.request.dry_run {
            let Some(is_trusted) = operator.trusts(&shown, &host.known_hosts).await? else {
                let why = format!("{shown}, which is unknown, and there is no terminal to ask on");
                return refuse(why, "pass the trusted host keys with --known-hosts FILE");
            };
            if !is_trusted {
                let hint = "compare the fingerprint with the output of `ssh-keygen -lf` for /etc/ssh/ssh_host_*_key.pub on the host";
                return refuse(format!("{}: the host key was not accepted", host.host), hint);
            }
        }
        Ok(match (key.known, self.request.dry_run) {
            (true, _) => HostKeyState::Known,
            (false, true) => HostKeyState::WouldAdd,
            (false, false) => setup::trust(host, key).map(|()| HostKeyState::Added)?,
        })
    }

    /// The public half of a key, which is created if it is missing. `None` if a dry run would create it.
    fn public_key(&self, path: &Path, keys: &mut Vec<KeyReport>) -> Result<Option<PublicKey>, NodeError> {
        if let Some(known) = keys.iter().find(|key| key.path == path) {
            return Ok(known.public.clone());
        }
        let made = !setup::is_there(path);
        let key = match (made, self.request.dry_run) {
            (true, true) => None,
            (true, false) => Some(setup::make(path, "kbo")?),
            (false, _) => Some(setup::public_half(path)?),
        };
        keys.push(KeyReport {
            path: path.to_owned(),
            made,
            fingerprint: key.as_ref().map(|key| key.fingerprint.clone()),
            public: key.clone(),
        });
        Ok(key)
    }

    /// Tries to log in with the key. If that fails, installs the key and tries again.
    async fn log_in(
        &self,
        settings: &SshSettings,
        key: &PublicKey,
        passwords: &mut Passwords,
        operator: &impl Operator,
    ) -> Result<LoginState, Failure> {
        let prove = |settings: SshSettings| blocking(move || setup::prove(&settings));
        let added = match prove(settings.clone()).await? {
            Ok(()) => return Ok(LoginState::Works),
            Err(NoLogin::Failed(error)) => return Err(error.into()),
            Err(NoLogin::NotAccepted(_)) if self.request.dry_run => return Ok(LoginState::WouldInstall),
            Err(NoLogin::NotAccepted(_)) => passwords.install(settings, key, operator).await?,
        };
        // On a new connection and with the key alone, since its presence in the file proves nothing.
        let proof = prove(settings.clone()).await?;
        proof.map_err(|no| {
            let state = if added { "was added to" } else { "is in" };
            let text = format!("the key {state} ~/.ssh/authorized_keys, but login still fails: {}", NodeError::from(no).message);
            NodeError::new(NodeErrorKind::Io, text).hint(
                "check AuthorizedKeysFile in sshd's configuration; the home directory, .ssh and the file must belong to the user and be writable by nobody else",
            )
        })?;
        Ok(LoginState::Installed)
    }

    fn report(&self, keys: Vec<KeyReport>, hosts: Vec<HostReport>) -> SetupReport {
        let (all, failed) = (hosts.len(), hosts.iter().filter(|host| host.error.is_some()).count());
        let outcome = match failed {
            0 => Outcome::Done,
            // A key is created only after a host key was accepted, so nothing was touched.
            _ if hosts.iter().all(|host| host.host_key_state == HostKeyState::Refused) => Outcome::Refused,
            _ => Outcome::Failed,
        };
        let changed =
            |host: &HostReport| host.login == LoginState::Installed || host.host_key_state == HostKeyState::Added;
        let (logins, of_hosts) = (counted(all, "login works|logins work"), counted(all, "host"));
        let verdict = match (failed, hosts.iter().any(changed)) {
            (0, _) if self.request.dry_run => "dry run; nothing was changed".to_owned(),
            (0, false) => format!("{all} of {logins}; nothing to do"),
            (0, true) => format!("{all} of {logins}"),
            (_, true) => format!("{failed} of {of_hosts} failed, see above; completed changes are kept"),
            (_, false) => format!("{failed} of {of_hosts} failed, see above"),
        };
        SetupReport {
            keys,
            hosts,
            outcome,
            verdict,
        }
    }
}

/// Why a host was not completed: an error of the host, or one that ends the set-up.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
enum Failure {
    Host(#[from] NodeError),
    Fatal(#[from] Error),
}

#[cfg(test)]
mod tests {
    fn _the_future_is_send(plan: &super::SetupPlan, operator: &impl super::Operator) -> impl Send {
        plan.apply(operator)
    }
}
