//! The hosts to set up: given ones or the nodes of kbo.toml, with the jump hosts on the way.

use std::path::{Path, PathBuf};

use kbo_core::config::ssh_config::HostText;
use kbo_core::config::{Access, Config, Ssh, WantedSsh};
use kbo_transport::carriers::ssh::SshSettings;

use super::{SetupPlan, SshSetup};
use crate::access::transports::ssh_settings;
use crate::setup::ssh_config;
use crate::{Error, Passphrases};

/// Hosts that no kbo.toml describes. What is not set here is taken from `~/.ssh/config`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Hosts {
    /// Each as `[USER@]HOST[:PORT]`.
    pub names: Vec<String>,
    /// The user for those that name none.
    pub user: Option<String>,
    /// The port for those that name none.
    pub port: Option<u16>,
    /// The private key to log in with.
    pub key: Option<PathBuf>,
    /// Jump hosts in the syntax of `ssh -J`.
    pub jump: Option<String>,
    /// Whether to become root with `sudo -n`.
    pub r#become: bool,
}

impl Hosts {
    /// Works out how to log in to each.
    ///
    /// # Errors
    /// Fails if `~/.ssh/config` cannot be used, or if a host or jump host is not valid.
    pub fn resolve(&self) -> Result<Vec<Ssh>, Error> {
        self.resolve_with(|_| {})
    }

    /// `adjust` sets further options, before the jump hosts inherit them.
    pub(crate) fn resolve_with(&self, adjust: impl Fn(&mut WantedSsh)) -> Result<Vec<Ssh>, Error> {
        let ssh_config = ssh_config::read(Some(&home()))?;
        let resolve = |text: &String| {
            let HostText { user, name, port } = text.parse().map_err(|error| {
                Error::usage(format!("--host {text}: {error}"))
                    .hint("such as ops@10.0.0.21, kafka-1:2222, [fe80::1]:22")
            })?;
            let mut wanted = WantedSsh {
                port: port.or(self.port),
                user: user.or_else(|| self.user.clone()),
                key: self.key.clone(),
                jump: self.jump.clone(),
                r#become: self.r#become,
                ..WantedSsh::new(&name, home().join(".ssh/known_hosts"))
            };
            adjust(&mut wanted);
            wanted.decide(&ssh_config).map_err(|error| {
                Error::usage(format!("the way to {text}: {error}"))
                    .hint("--jump takes [USER@]HOST[:PORT], several separated by commas, or `none`")
            })
        };
        self.names.iter().map(resolve).collect()
    }
}

/// The hosts of these nodes and companions, or of all if none is named. `file` is the kbo.toml, for messages.
///
/// # Errors
/// Fails if a node is unknown, or if none is reached over SSH.
pub fn hosts_of(config: &Config, file: &Path, nodes: &[String]) -> Result<Vec<Ssh>, Error> {
    let file = file.display();
    let is_known = |name: &str| config.cluster.members().any(|member| member.name().as_str() == name);
    if let Some(stranger) = nodes.iter().find(|name| !is_known(name)) {
        let text = format!("{file} has no node {stranger}");
        return Err(Error::usage(text).hint("use --host for a host that is not in it"));
    }
    let mut hosts = vec![];
    for member in config.cluster.members() {
        let is_meant = nodes.is_empty() || nodes.contains(&member.name().to_string());
        if is_meant && let Some(Access::Ssh(ssh)) = config.access.get(member.name()) {
            hosts.push((**ssh).clone());
        }
    }
    if hosts.is_empty() {
        let text = format!("no node of {file} is reached over SSH");
        return Err(Error::usage(text).hint("give hosts with --host USER@HOST"));
    }
    Ok(hosts)
}

impl SshSetup {
    /// Chooses the key of each host, and drops duplicates. Jump hosts come before the hosts behind them.
    ///
    /// # Errors
    /// Fails if the passphrase of a key cannot be read.
    pub fn plan(self, hosts: Vec<Ssh>, mut passphrases: Passphrases) -> Result<SetupPlan, Error> {
        let mut targets = vec![];
        for mut host in hosts {
            if let Some(key) = &self.key {
                host.keys = vec![key.clone()];
            }
            let key = host.keys.first().cloned().unwrap_or_else(usual_key);
            add_key(&mut host, &key);
            let way: Vec<&Ssh> = host.way().collect();
            for host in way.into_iter().rev() {
                let settings = ssh_settings(host, &mut passphrases)?;
                if !targets.iter().any(|(known, _)| address(known) == address(&settings)) {
                    targets.push((settings, key.clone()));
                }
            }
        }
        Ok(SetupPlan { request: self, targets })
    }
}

/// Offers a key to a host and to the jump hosts on its way.
pub(crate) fn add_key(host: &mut Ssh, key: &PathBuf) {
    // The login has to work with this key, not with one that an ssh-agent happens to hold.
    host.identities_only = true;
    host.openssh.iter_mut().for_each(|given| given.key = Some(key.clone()));
    let mut hop = Some(host);
    while let Some(host) = hop {
        if !host.keys.contains(key) {
            host.keys.push(key.clone());
        }
        hop = host.jump.as_deref_mut();
    }
}

pub(super) fn address(settings: &SshSettings) -> (&str, u16, &str) {
    (&settings.host, settings.port, &settings.user)
}

pub(crate) fn usual_key() -> PathBuf {
    home().join(".ssh/id_ed25519")
}

fn home() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"))
}
