//! The hosts to set up: given ones or the nodes of kbo.toml, with the jump hosts on the way.

use std::path::PathBuf;

use kbo::{config, ssh_config, ssh_settings};
use kbo_core::config::{Access, Ssh, WantedSsh};
use kbo_core::inventory::Node;
use kbo_core::ssh_config::{HostText, SshConfig};
use kbo_transport::ssh::SshSettings;

use crate::args::{Global, SshSetupArgs};
use crate::{logging, passphrases};
use kbo::{Error, Outcome};

/// A host to set up.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) settings: SshSettings,
    /// The private key that has to log in there.
    pub(super) key: PathBuf,
}

impl Target {
    fn address(&self) -> (&str, u16, &str) {
        (&self.settings.host, self.settings.port, &self.settings.user)
    }
}

/// The hosts to set up, without duplicates. Jump hosts come before the hosts behind them.
pub(super) fn targets(args: &SshSetupArgs, global: &Global) -> Result<Vec<Target>, Error> {
    let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"));
    let mut hosts: Vec<Ssh> = vec![];
    if global.containers().is_some() {
        return Err(Error::new(
            Outcome::Usage,
            "the containers of --compose and --container need no SSH login",
        ));
    }
    if args.hosts.is_empty() {
        let (config, file) = config::load(global.config.as_deref())
            .map_err(|error| error.hint("without a kbo.toml, give the hosts with --host USER@HOST"))?;
        logging::start(global.verbose, global.quiet, config.log_file.as_deref())?;
        let order = config.cluster.start_order();
        let is_known = |name: &&String| order.iter().any(|node| node.name.as_str() == name.as_str());
        if let Some(stranger) = args.nodes.iter().find(|name| !is_known(name)) {
            return Err(
                Error::new(Outcome::Usage, format!("{} has no node {stranger}", file.display()))
                    .hint("use --host for a host that is not in it"),
            );
        }
        let is_meant =
            |node: &&Node| args.nodes.is_empty() || args.nodes.iter().any(|name| node.name.as_str() == name.as_str());
        for node in order.iter().filter(is_meant) {
            if let Some(Access::Ssh(ssh)) = config.access.get(&node.name) {
                hosts.push((**ssh).clone());
            }
        }
        if hosts.is_empty() {
            let text = format!("no node of {} is reached over SSH", file.display());
            return Err(Error::new(Outcome::Usage, text).hint("give hosts with --host USER@HOST"));
        }
    } else {
        logging::start(global.verbose, global.quiet, None)?;
        let ssh_config = ssh_config::read(Some(&home))?;
        let asked = WantedSsh {
            user: args.user.clone(),
            jump: args.jump.clone(),
            ..WantedSsh::new("", home.join(".ssh/known_hosts"))
        };
        for text in &args.hosts {
            hosts.push(named(text, &asked, &ssh_config)?);
        }
    }
    let mut passphrases = passphrases::asking(global.passphrases.as_deref());
    let mut targets: Vec<Target> = vec![];
    for mut host in hosts {
        let known = host
            .keys
            .first()
            .cloned()
            .unwrap_or_else(|| home.join(".ssh/id_ed25519"));
        let key = args.key.clone().unwrap_or(known);
        if args.key.is_some() {
            host.keys.clear();
        }
        // The login has to work with this key, not with one that an ssh-agent happens to hold.
        host.identities_only = true;
        let mut hop = Some(&mut host);
        while let Some(host) = hop {
            if !host.keys.contains(&key) {
                host.keys.push(key.clone());
            }
            hop = host.jump.as_deref_mut();
        }
        let way: Vec<&Ssh> = host.way().collect();
        for host in way.into_iter().rev() {
            let settings = ssh_settings(host, &mut passphrases)?;
            let target = Target {
                settings,
                key: key.clone(),
            };
            if !targets.iter().any(|known| known.address() == target.address()) {
                targets.push(target);
            }
        }
    }
    Ok(targets)
}

/// Parses a host given on the command line. `asked` holds the options that apply to all hosts.
pub(in crate::commands) fn named(text: &str, asked: &WantedSsh, ssh_config: &SshConfig) -> Result<Ssh, Error> {
    let HostText { user, name, port } = text.parse().map_err(|error| {
        Error::new(Outcome::Usage, format!("--host {text}: {error}"))
            .hint("such as ops@10.0.0.21, kafka-1:2222, [fe80::1]:22")
    })?;
    let wanted = WantedSsh {
        host: name,
        port: port.or(asked.port),
        user: user.or_else(|| asked.user.clone()),
        ..asked.clone()
    };
    wanted.decide(ssh_config).map_err(|error| {
        Error::new(Outcome::Usage, format!("the way to {text}: {error}"))
            .hint("--jump takes [USER@]HOST[:PORT], several separated by commas, or `none`")
    })
}
