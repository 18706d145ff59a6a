//! Chooses the engine of a rehearsal.

use std::path::PathBuf;

use kbo_core::config::ssh_config::HostText;
use kbo_core::config::{Access, Config, Ssh, WantedSsh, clear_tcp};

use super::{Drill, Engine};
use crate::access::transports::ssh_settings;
use crate::setup::ssh_config;
use crate::{Error, Outcome, Passphrases};

impl Drill {
    /// A rehearsal as `[drill]` of kbo.toml describes it. `on` names another engine: `local`, a node, an SSH host, or an address.
    ///
    /// # Errors
    /// Fails if the backup would cross the network without encryption, or if the login to the host cannot be worked out.
    pub fn configured(config: &Config, on: Option<&str>, passphrases: &mut Passphrases) -> Result<Self, Error> {
        Ok(Self {
            on: engine(config, on.unwrap_or(&config.drill.on), passphrases)?,
            sample: config.drill.sample,
            ..Self::default()
        })
    }
}

fn engine(config: &Config, on: &str, passphrases: &mut Passphrases) -> Result<Engine, Error> {
    if on.contains("://") {
        if clear_tcp(on, false).is_err() {
            return Err(Error::new(
                Outcome::Usage,
                format!("--on {on}: the backup would cross the network without encryption"),
            )
            .hint("name the host instead, and kbo logs in with SSH"));
        }
        return Ok(Engine::At(on.to_owned()));
    }
    let is_meant = |name: &str, access: &Access| name == on || matches!(access, Access::Ssh(ssh) if ssh.host == on);
    let node = config
        .access
        .iter()
        .find(|(name, access)| is_meant(name.as_str(), access));
    let ssh = match node.map(|(_, access)| access) {
        _ if on == "local" => return Ok(Engine::Local),
        Some(Access::Local) => return Ok(Engine::Local),
        Some(Access::Docker { host, .. }) => return Ok(Engine::At(host.clone())),
        Some(Access::Ssh(ssh)) => (**ssh).clone(),
        Some(Access::Pod(_)) => {
            let text = format!("--on {on}: this node is a pod, and a rehearsal needs Docker or Podman");
            return Err(Error::new(Outcome::Usage, text)
                .hint("use --on local, or name a machine with an engine, such as --on ops@10.0.0.21"));
        }
        None => login(config, on)?,
    };
    Ok(Engine::Ssh(Box::new(ssh_settings(&ssh, passphrases)?)))
}

/// How to log in to a host that is no node: as to the nodes, or else as `~/.ssh/config` says.
fn login(config: &Config, on: &str) -> Result<Ssh, Error> {
    let wrong = |why: &dyn std::fmt::Display| {
        Error::new(Outcome::Usage, format!("--on {on}: {why}")).hint("such as local, ops@10.0.0.21, spare:2222")
    };
    let HostText { user, name, port } = on.parse().map_err(|error| wrong(&error))?;
    let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"));
    let wanted = WantedSsh {
        port,
        user: user.clone(),
        ..WantedSsh::new(&name, home.join(".ssh/known_hosts"))
    };
    let mut own = wanted
        .decide(&ssh_config::read(Some(&home))?)
        .map_err(|error| wrong(&error))?;
    let of_nodes = config.access.iter().find_map(|(name, access)| match access {
        Access::Ssh(ssh) if config.cluster.node(name).is_some() => Some(ssh),
        _ => None,
    });
    match of_nodes {
        Some(ssh) => Ok(Ssh {
            openssh: ssh.openssh.clone().map(|mut given| {
                (given.name, given.port, given.user) = (name, port, user.clone().or(given.user));
                given.key = given.key.or_else(|| ssh.keys.first().cloned());
                given.jump = given.jump.or_else(|| ssh.jump_text());
                given
            }),
            host: own.host,
            port: own.port,
            user: user.unwrap_or_else(|| ssh.user.clone()),
            host_key_alias: own.host_key_alias,
            ..(**ssh).clone()
        }),
        None => {
            own.keys
                .extend(Some(home.join(".ssh/id_ed25519")).filter(|key| key.exists()));
            Ok(own)
        }
    }
}
